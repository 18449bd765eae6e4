"""Random schedules of the model in `model`: a few operations on one key at the same time, one step after the other.

Judged: all answers are linearizable (`versioned`), where a listing counts as one answer about each version; the versions
that remain at the end follow from the answers; and a version that garbage collection called dead is never seen again.
"""

import math
import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

from tools.lab.sim.batch import Totals
from tools.lab.sim.judges.linear import Undecided
from tools.lab.sim.judges.versioned import (
    NULL_NAME,
    Act,
    Op,
    Read,
    ReadAll,
    Remove,
    Retag,
    State,
    Write,
    check,
)
from tools.lab.sim.judges.versioned import Version as Judged
from tools.lab.sim.machine.result import Result
from tools.lab.sim.machine.story import Story
from tools.lab.sim.versions.model import FIRST_STEP, NULL, STANDS, Coordinator, Key, Lost, Steps, Version

MIX = {
    "write_any": 25, "remove": 30, "find": 13, "read": 8, "list_all": 8, "ask_garbage": 8, "retag": 8, "upkeep": 6,
}  # fmt: skip
"""How often each operation is drawn."""
EXPECTED_FAULTS = ("crash", "purge", "late accept", "wrong clock")
EXPECTED_SAFEGUARDS = {
    "place renewed": "a version took a new place, above what it found in the head",
    "row too young": "a row of history was left alone, as it was younger than the reading of the head",
    "row changed first": "a row that was to become current was removed or changed just before",
    "settled by another": "an unsettled head was left to who had replaced it",
    "absence confirmed": "the head was read once more before a null version was called absent",
}
ENOUGH_VERSION_SEEDS = 2_000  # from here on, a zero is a failure

CLOCKS = (0, 0, 0, 4000, -4000)
"""How far the clocks of coordinators are ahead, each value equally likely. A step takes 16."""
MOST_STEPS = 5_000
"""Limit of a run. Usual runs take some dozens or some hundreds."""


class Endless(Exception):
    """An operation does not end."""


Schedule = Callable[["VersionWorld"], list["Call"]]


@dataclass(frozen=True)
class VersionOptions:
    """The parameters of a run, except its seed. Shares are between 0 and 1."""

    mix: dict[str, int] = field(default_factory=lambda: MIX)
    most: int = 7
    """The highest number of operations at the same time."""
    null: float = 0.35
    """Share of the writes that write null versions, in half of the runs."""
    late: float = 0.15
    """Share of the accepts that arrive late or never, in half of the runs."""
    crashes: float = 0.015
    """Share of the steps after which the coordinator dies."""
    schedule: Schedule | None = None
    """Runs operations in an order of its own, instead of random ones."""


@dataclass
class Call:
    """An operation in progress. `act` is its effect, which may happen with or without an answer."""

    client: str
    coordinator: Coordinator
    steps: Steps[None] = field(default_factory=lambda: iter(()))  # type: ignore[arg-type,return-value]
    act: Act | None = None
    listed: list[Version] | None = None
    start: float = math.inf
    end: float = math.inf


class VersionWorld:
    """One key, and all clients and coordinators that use it."""

    def __init__(self, seed: int, options: VersionOptions, story: bool = False) -> None:
        """Begin with an empty key. The seed decides whether the run has null versions. `story` keeps events as lines."""
        self.seed = seed
        self.options = options
        self.rng = random.Random(seed)
        self.story = Story(lambda: self.key.now, story)
        self.key = Key(self.rng, self.story)
        self.null = options.null * self.rng.choice((0, 1))
        self.coordinators = 0
        self.known: list[Version] = []
        """Versions that clients may ask for: their writers have ended."""
        self.dead: list[tuple[float, str]] = []
        """(time, id) of each version that garbage collection called dead."""

    def run(self) -> Result:
        """Run the operations and check their history. A run that exceeds MOST_STEPS becomes a problem, as does a check
        that reaches its bound ("undecided: ...")."""
        calls: list[Call] = []
        try:
            before = self._write_first()
            self.key.late = self.options.late * self.rng.choice((0, 1))
            calls += (self.options.schedule or VersionWorld._schedule_at_random)(self)
            self.key.late = 0.0
            problems = self._judge(before, calls)
        except Endless:
            problems = ["an operation never ends"]
        except Undecided as error:
            problems = [f"undecided: {error}"]
        answered = sum(call.end < math.inf for call in calls)
        return Result(
            seed=self.seed,
            problems=problems,
            operations=answered,
            virtual_s=0.0,
            digest=self.story.digest(),
            faults=self.story.faults,
            safeguards=self.story.safeguards,
            outcomes=Counter({"ok": answered, "unknown": len(calls) - answered}),
            lines=self.story.lines,
        )

    # --- the schedule

    def call(self, client: str, ahead: int = 0) -> Call:
        """A new call with its own coordinator; the caller sets its `steps`. The coordinator's clock is `ahead` ticks
        fast, and each step of the run advances all clocks by 16 ticks."""
        self.coordinators += 1
        if ahead:
            self.story.fault("wrong clock", client, f"{ahead:+}", quiet=True)
        return Call(client, Coordinator(self.key, client, self.coordinators, ahead))

    def _write_first(self) -> State:
        """Write up to three versions or delete markers one after the other, and perhaps purge tombstones, before the
        concurrent operations. Returns the resulting state."""
        state: State = ()
        for _ in range(self.rng.randrange(4)):
            first = self.call("first", self.rng.choice(CLOCKS))
            self.alone(self.write_any(first))
            assert isinstance(first.act, Write)
            state = first.act.after(state) or ()
        if self.rng.random() < 0.3:
            self.key.purge()
        return state

    def alone[T](self, steps: Steps[T]) -> T:
        """Run all steps without any other operation between them, and return the result. Raises Lost and Endless like
        `step`."""
        while True:
            try:
                self._tick()
                next(steps)
            except StopIteration as end:
                return end.value  # type: ignore[no-any-return]

    def step(self, call: Call, times: int = 1) -> None:
        """Run `times` steps of an operation. Raises StopIteration when it has ended, Lost if its outcome cannot be
        known, and Endless if the run exceeds MOST_STEPS."""
        for _ in range(times):
            self._tick()
            call.start = min(call.start, self.key.now)
            next(call.steps)

    def end(self, call: Call) -> None:
        """Run the remaining steps of an operation, without any other one between them. Raises Lost and Endless like
        `step`."""
        try:
            self.step(call, times=MOST_STEPS)
        except StopIteration:
            pass

    def _tick(self) -> None:
        """Advance the clock by one step. Raises Endless after MOST_STEPS."""
        self.key.now += 1
        if self.key.now > FIRST_STEP + MOST_STEPS:
            raise Endless

    def _schedule_at_random(self) -> list[Call]:
        """Run some random operations at the same time, until each has ended or its coordinator has died. The first one
        often gets more turns, so that some end early. Purges and late accepts happen between the steps. Returns all
        calls, answered or not."""
        key, rng = self.key, self.rng
        mix, weights = list(self.options.mix), list(self.options.mix.values())
        calls = [
            self.call(f"c{number}", rng.choice(CLOCKS)) for number in range(rng.randint(2, self.options.most))
        ]
        for call in calls:
            call.steps = getattr(self, rng.choices(mix, weights)[0])(call)
        live, bias = calls.copy(), 0.6 * rng.random()
        while live:
            call = live[0] if rng.random() < bias else rng.choice(live)
            try:
                self.step(call)
            except StopIteration, Lost:
                live.remove(call)
                continue
            chance = rng.random()
            if chance < 0.01:
                key.purge()
            elif chance < 0.1:
                key.arrive()
            elif chance > 1 - self.options.crashes:
                self.story.fault("crash", call.client, "dies")
                live.remove(call)
        return calls

    # --- operations

    def _answer(self, call: Call, act: Act | None) -> None:
        """Mark a call as answered now, with the operation that the client saw; `act` is None if it saw nothing that can
        be checked."""
        call.act, call.end = act, self.key.now
        self.story.event(call.client, f"answers {act}")

    def _row(self) -> int:
        """The row of a random one of the last three versions in `known`; NULL if there is none."""
        return self.rng.choice(self.known[-3:]).row if self.known else NULL

    def write_any(self, call: Call) -> Steps[None]:
        """Write a version or a delete marker, null or not, drawn at random, and record the answer in `call`."""
        return self.write(call, self.rng.random() < 0.35, self.rng.random() < self.null)

    def write(self, call: Call, marker: bool = False, null: bool = False) -> Steps[None]:
        """Write a version, or with `marker` a delete marker; with `null` it is a null version, and replaces the former
        one. The version is added to `known` and the call is answered before the last steps (`Coordinator.tidy`)."""
        mine = yield from call.coordinator.write(marker=marker, null=null)
        self.known.append(mine)
        self._answer(call, Write(judged(mine)))
        yield from call.coordinator.tidy(mine)

    def remove(self, call: Call, row: int | None = None) -> Steps[None]:
        """Remove the version with this row, by default a random recent one (`_row`), and record the answer in `call`."""
        row = self._row() if row is None else row
        call.act = Remove(name_of(row))
        yield from call.coordinator.remove(row)
        self._answer(call, call.act)

    def retag(self, call: Call) -> Steps[None]:
        """Replace the tags of a random recent version, and record the answer in `call`."""
        row, tag = self._row(), call.coordinator.number
        call.act = Retag(name_of(row), f"tag {tag}")
        found = yield from call.coordinator.retag(row, tag)
        self._answer(call, Retag(name_of(row), f"tag {tag}", found))

    def find(self, call: Call) -> Steps[None]:
        """Read a random recent version, and record the answer in `call`."""
        row = self._row()
        found = yield from call.coordinator.find(row)
        self._answer(call, Read(name_of(row), found and judged(found)))

    def read(self, call: Call) -> Steps[None]:
        """Read the current version, and record the answer in `call`."""
        found = yield from call.coordinator.current()
        self._answer(call, Read(None, found and judged(found)))

    def list_all(self, call: Call) -> Steps[None]:
        """List the key's versions into `call.listed`, and mark the call as answered."""
        call.listed = yield from call.coordinator.versions()
        self._answer(call, None)

    def upkeep(self, call: Call) -> Steps[None]:
        """Finish what a dead coordinator has left undone, as far as one random owner's head shows it, and mark the call
        as answered."""
        yield from call.coordinator.upkeep()
        self._answer(call, None)

    def ask_garbage(self, call: Call) -> Steps[None]:
        """Ask garbage collection whether a random version in `known` is dead. Only if it is, the call gets an answer
        and the version is added to `dead`."""
        if self.known:
            version = self.rng.choice(self.known)
            if (yield from call.coordinator.is_dead(version)):
                self.dead.append((self.key.now, judged(version).id))
                self._answer(call, Read(judged(version).id, None))

    # --- the judgement

    def _judge(self, before: State, calls: Iterable[Call]) -> list[str]:
        """Finish what is unsettled, write one more version, read the final state, and check all answers. `before` is
        the state before `calls`. Returns what is wrong."""
        last = self.call("last").coordinator
        self.alone(last.settle())
        _, head = self.alone(last.change(self.key.head, lambda _: STANDS))
        if isinstance(head.value, Version):
            self.alone(last.tidy(head.value))  # finish what a dead writer has left undone
        ops = [op for call in calls for op in self._ops(call)]
        current, read_at = self.alone(last.current()), self.key.now
        over = judged(self.alone(last.write()))  # this puts the version that it replaces into history
        left = self.alone(last.versions())
        now = self.key.now
        ops += [
            Op(Read(None, current and judged(current)), read_at, read_at, "last"),
            Op(Write(over), read_at, now, "last"),
            Op(ReadAll(tuple(judged(version) for version in reversed(left))), now, now, "last"),
        ]
        verdict = check(ops, before)
        problems = [] if verdict.ok else [verdict.explain()]
        for since, name in self.dead:
            seen = [op for op in ops if op.start > since and _shows(op.act, name)]
            problems += [f"garbage collection called version {name} dead, yet {op}" for op in seen]
        return problems

    def _ops(self, call: Call) -> Iterator[Op]:
        """The checker's operations for a call. A listing becomes one read of the current version and one read of each
        version that is known or listed. Any other call gives at most one operation. An unanswered write counts once it
        has chosen its version."""
        if call.listed is not None:
            first = judged(call.listed[0]) if call.listed and not call.listed[0].marker else None
            yield Op(Read(None, first), call.start, call.end, call.client)
            there = {judged(version).id: judged(version) for version in call.listed}
            names = {judged(version).id for version in self.known} | set(there)
            for name in sorted(names):
                yield Op(Read(name, there.get(name)), call.start, call.end, call.client)
            return
        act = call.act
        if act is None and call.coordinator.writing is not None:
            act = Write(judged(call.coordinator.writing))
        if act is not None:
            yield Op(act, call.start, call.end, call.client)


def judged(version: Version) -> Judged:
    """The model's version as a `versioned.Version`."""
    tags = f"tag {version.tag}" if version.tag else ""
    return Judged(f"{version.place:09}", "", tags, version.marker, version.null)


def name_of(row: int) -> str:
    """The version id that the checker uses for a row of history."""
    return NULL_NAME if row == NULL else f"{row:09}"


def _shows(act: Act, name: str) -> bool:
    """Whether the operation is a `Read` that found the version with this id."""
    found = act.found if isinstance(act, Read) else None
    return found is not None and found.id == name


def run_version_seed(seed: int, options: VersionOptions | None = None, story: bool = False) -> Result:
    """Run one seed. With `story` the result has the events as `lines`."""
    return VersionWorld(seed, options or VersionOptions(), story).run()


def version_totals() -> Totals:
    """Empty totals that expect the faults and safeguards of this model."""
    return Totals(expected_faults=EXPECTED_FAULTS, expected_safeguards=EXPECTED_SAFEGUARDS)
