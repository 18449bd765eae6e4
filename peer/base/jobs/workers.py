"""The framework for background work: a `Worker` does one kind of work in small steps, and `Workers` runs all workers of
a peer.

Each worker runs in a task of its own, so a step that waits does not delay the others.

WORK-1  A step is short: some 50 ms of work, and a few seconds of waiting. The next step may come at any later time.
WORK-2  If a step fails, `last_error` says why, and the step is retried after pauses that grow to a minute. Other
    workers go on.
WORK-3  A paused worker does only what requests depend on (`step_while_paused`), and that unthrottled. The pause survives a
    restart, as does a limit set with `Workers.limit`.
WORK-4  Clients have priority (`throttle`). Together the workers move at most `bytes_per_s`. While clients keep the peer
    busy, each worker works half of the time and does half as many things at once. On a disk for which reads
    wait, any client is enough for that, and each worker does one thing at a time.
WORK-5  While nothing changes and nothing is due, no worker but scrub writes, or reads rows of objects or chunks. So the
    disk can spin down.
WORK-6  `start` is answered by a pass that begins after it. One that is under way may be past what the caller wants done,
    so another follows it at once, and only one, however many starts came.
WORK-7  The workers of a machine together keep to the operator's limit on bytes between machines (`bandwidth`). A step
    may then wait for long, but holds nothing that clients need.
"""

import asyncio
import logging
import math
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, fields
from functools import partial
from typing import Any, Protocol, cast

from atoll.base.backoff import Backoff
from atoll.errors import AtollError, Conflict, NotFound
from peer.base.failures import caught
from peer.base.jobs.env import Env
from peer.base.jobs.throttle import Throttle
from peer.base.pace import Pace, is_telling
from peer.base.reports.report import WorkerReport

log = logging.getLogger("peer.jobs.workers")

RETRY = Backoff(1.0, 60.0)
PACE_MOST_S = 60.0
PASS_AGAIN_S = 300.0
"""The pause of a `PassWorker` after a pass in which something failed."""
NOTE_EVERY_S = 1.0
RATE_OVER_S = 30.0
RESTED_S = 2 * RATE_OVER_S
"""After this time without a finished item a worker's rate is 0, because the rate of earlier work says nothing about
later work."""
MAX_PART = 0.99
NEAR = 0.8
"""If a worker's rate is at least this part of its limit, the limit counts as what slows the worker."""
_PAUSED, _RATES = b"workers/paused", b"workers/rates"


@dataclass(frozen=True, slots=True)
class Status:
    """A worker's state, for operators. `oldest_s` is the age of the oldest item in its queue; None if that is unknown."""

    name: str
    state: str  # idle, busy, paused, failing
    queue: int
    oldest_s: float | None
    done: int  # items since the start
    rate: float  # items a second, over the last half minute
    bytes: int
    last_error: str
    per_second: float | None = None  # items a second at most
    detail: dict[str, int] = field(default_factory=dict)
    slowed_by: str = ""
    """What slows the worker while it has something to do, in words; "" if nothing does."""
    part: float | None = None
    """How much of the present pass is done, from 0 to 1; None if there is no pass now."""
    pass_s: float = 0.0
    """How long the present pass has taken so far."""
    queue_s: float | None = None
    """How long the queue will last, by how fast it has shrunk; None while that is not known."""
    first_part: float = 0.0
    """What was done before `pass_s` began to count, as before a restart or a pause."""
    queue_part: float = 0.0
    """How much of the queue is done. It is shown in place of `part`, but the time left stays `queue_s`."""

    @property
    def left_s(self) -> float | None:
        """Estimated seconds until the pass ends or the queue is empty, at the present rate. None if that cannot be
        estimated, for example while the worker is paused."""
        if self.part:
            done = self.part - self.first_part
            known = self.state in ("busy", "idle") and done > 0 and is_telling(done, self.pass_s)
            return self.pass_s * (1.0 - self.part) / done if known else None
        return self.queue_s if self.state in ("busy", "idle") else None

    def to_map(self) -> WorkerReport:
        """A dict of all fields and `left_s`."""
        report = {name: getattr(self, name) for name in _TOLD}  # `asdict` would copy each value
        # Clients show an idle worker with a `part` as busy, which is wrong if it waits for a dead peer.
        if self.queue_part and (self.state != "idle" or self.queue_s):
            report["part"] = min(self.queue_part, MAX_PART)
        return cast(WorkerReport, report)


_INTERNAL = ("queue_s", "first_part", "queue_part")
_TOLD = (*(one.name for one in fields(Status) if one.name not in _INTERNAL), "left_s")


class Worker(ABC):
    """One kind of background work. Subclasses implement `step`, and report finished work with `did`."""

    name = "?"
    every_s = 5.0  # the pause after a step that found nothing to do, unless `wake` ends it
    rest_most_s = 5.0
    """The longest pause of a worker that knows when something is due (`due_s`)."""
    per_second: float | None = None
    """Items a second at most; None: no limit."""
    paused = False
    """For a worker whose tasks go on between its steps."""
    uses_bandwidth = False
    """Whether the limit between machines can slow it (WORK-7)."""
    queue_is_pass = False
    """Whether its queue is the rest of a pass, and so shows its progress."""

    def __init__(self, env: Env) -> None:
        self.env = env
        self.done = 0
        self.bytes = 0
        self.last_error = ""
        self.detail: dict[str, int] = {}
        self.pace = Pace()
        self._part: float | None = None
        self.first_part = self._first_part_s = 0.0
        self._longest_queue = 0
        self._noted_s = env.now()
        self._wake: asyncio.Future[Any] | None = None
        self._woken = False
        self._requested = False
        self._rate = 0.0
        self._rated_s = self._did_s = env.now()
        self._busy_since_s = env.now()  # when `_rate` began to build up

    @abstractmethod
    async def step(self) -> bool:
        """Do one short piece of work (WORK-1). Return True if there is more to do at once."""

    async def step_while_paused(self) -> bool:
        """As `step`, for work without which clients' requests would fail (WORK-3)."""
        return False

    def start(self) -> None:
        """Begin now what would begin by itself later (WORK-6)."""
        self._requested = True
        self.wake()

    def _take_request(self) -> bool:
        """Whether `start` was called since the last call. Call it only where a pass can begin (WORK-6)."""
        requested, self._requested = self._requested, False
        return requested

    def queue(self) -> int:
        """The number of known items that wait."""
        return 0

    def queue_s(self) -> float | None:
        """How long the queue will last, by how fast it has shrunk between calls; None while that is not known."""
        return self.pace.left_s(self.env.now(), 0 if self.paused else self.queue())

    def queue_part(self) -> float:
        """How far the queue has shrunk, from 0 to 1, from its greatest length since a call found it empty."""
        queue = self.queue() if self.queue_is_pass else 0
        self._longest_queue = max(self._longest_queue, queue) if queue else 0
        return 1 - queue / self._longest_queue if queue else 0.0

    def forget_pace(self) -> None:
        """Begin the estimate anew, because the speed so far says nothing about the rest."""
        self.pace = Pace()
        self.first_part, self._first_part_s = self._part or 0.0, self.env.now()

    def set_progress(self, part: float | None) -> None:
        """Show how much of a pass is done, from 0 to 1; None when it has ended. The time left follows from the speed
        since the first call, so a pass may resume in its middle."""
        before, self._part = self._part, None if part is None else min(part, MAX_PART)
        if (before is None) != (part is None) or (part or 0.0) < self.first_part:
            self.forget_pace()

    def note_progress(self, *, at_once: bool = False) -> None:
        """Keep the estimate current, so that there is one when somebody asks for the first time."""
        if at_once or self.env.now() >= self._noted_s + NOTE_EVERY_S:
            self._noted_s = self.env.now()
            self.queue_s()
            self.queue_part()

    def oldest_s(self) -> float | None:
        """The age of the oldest item in the queue; None if there is none, or it is unknown."""
        return None

    def passing(self) -> tuple[float, float] | None:
        """How much of the present pass is done, from 0 to 1, and the seconds it has taken; None if there is none."""
        return None if self._part is None else (self._part, self.env.now() - self._first_part_s)

    def slowed_by(self) -> str:
        """The worker's own limit in words, if its rate has reached the fraction NEAR of `per_second`; else ""."""
        if self.per_second and self.rate() >= NEAR * self.per_second:
            return f"its limit of {self.per_second:g} a second"
        return ""

    def due_s(self) -> float | None:
        """The time of the next scheduled work, on the clock of `env.now()`; None if the worker does not know. Work that
        `wake` announces does not count."""
        return None

    def rest_s(self) -> float:
        """How long to pause after a step that found nothing to do: until something is due, but between `every_s` and
        `rest_most_s`. `every_s` if the worker does not know when."""
        due_s = self.due_s()
        if due_s is None:
            return self.every_s
        return min(max(due_s - self.env.now(), self.every_s), self.rest_most_s)

    def wake(self) -> None:
        """End the worker's `rest`, because there is something to do. An operator's pause stays. If the worker is not
        resting, its next `rest` returns at once."""
        self._woken = True
        if self._wake is not None and not self._wake.done():
            self._wake.set_result(None)

    def did(self, items: int = 1, size: int = 0) -> None:
        """Count `items` as finished and `size` bytes as moved. The items count towards the worker's rate and its limit."""
        if not (items or size):
            return
        self.done += items
        self.bytes += size
        self._decay()
        if not self._rate:
            self._busy_since_s = self.env.now() - 1.0
        self._did_s = self.env.now()
        self._rate += items / RATE_OVER_S

    def rate(self) -> float:
        """Items a second since work began, as a moving average that decays with the time constant RATE_OVER_S; 0 after
        RESTED_S without an item."""
        self._decay()
        return self._rate / (1.0 - math.exp((self._busy_since_s - self._rated_s - 0.001) / RATE_OVER_S))

    def _decay(self) -> None:
        """Let the rate decay exponentially for the time since the last call; set it to 0 after RESTED_S without
        work."""
        now = self.env.now()
        if now - self._did_s > RESTED_S:
            self._rate = 0.0
        self._rate *= math.exp((self._rated_s - now) / RATE_OVER_S)
        self._rated_s = now

    async def rest(self, for_s: float) -> None:
        """Wait until `wake` is called, at most `for_s` seconds. Returns at once if `wake` was called since the last
        rest."""
        if not self._woken:
            self._wake = self.env.future()
            timer = self.env.call_later(for_s, self.wake)
            try:
                await self._wake
            finally:
                timer.cancel()
                self._wake = None
        self._woken = False


Job = Callable[[], Awaitable[None]]


class PassWorker(Worker):
    """A worker that examines everything in passes. The next pass begins `pass_every_s` after the end of the last one,
    or at most PASS_AGAIN_S after it if something failed."""

    every_s = 0.5
    rest_most_s = 60.0

    def __init__(self, env: Env, pass_every_s: float, *, resumes: bool = False) -> None:
        """The first pass is due at once. `resumes`: it is the rest of one that a restart has interrupted."""
        super().__init__(env)
        self._pass_every_s = pass_every_s
        self._next_s = env.now()
        self._failures = 0
        self._under_way = resumes
        self.detail["passes"] = 0

    def due_s(self) -> float:
        """The time of the next pass, on the clock of `env.now()`."""
        return self.env.now() if self._requested or self._under_way else self._next_s

    def _enter_pass(self) -> bool:
        """Begin a pass if one is due. Return whether one is under way, and the time is known (CLOCK-2)."""
        if not self.env.clocks.known:
            return False
        if not self._under_way and (self._take_request() or self.env.now() >= self._next_s):
            self._under_way = True
            self._begin_pass()
        return self._under_way

    def _begin_pass(self) -> None:
        """For subclasses; not called for a pass that `resumes`."""

    async def _do(self, job: Job) -> None:
        """Do one job that a pass has found. Conflict and NotFound are ignored. Other AtollErrors go to `_failed`, and
        the job is left to the next pass."""
        try:
            await job()
        except Conflict, NotFound:
            pass  # a client was faster
        except AtollError as error:
            self._failed(error)

    def _failed(self, error: AtollError) -> None:
        """Show the error in `last_error`, and have the next pass begin at most PASS_AGAIN_S after this one ends."""
        self._failures += 1
        self.last_error = str(error)

    def _end_pass(self) -> None:
        """Count the pass, and set the time of the next one. Clear `last_error` if nothing failed in this pass."""
        self.detail["passes"] += 1
        pause_s = min(self._pass_every_s, PASS_AGAIN_S) if self._failures else self._pass_every_s
        self._next_s = self.env.now() + pause_s
        self._under_way = False
        self.set_progress(None)
        if not self._failures:
            self.last_error = ""
        self._failures = 0


class Notes(Protocol):
    """Where a peer keeps small values over a restart (`peer.replication.meta.Notes`)."""

    def load(self, key: bytes, default: Any) -> Any: ...

    async def keep(self, key: bytes, value: Any) -> None:
        """Return once the value is durable. Raises Full or another AtollError."""


class Workers:
    """Runs a peer's workers, which share `throttle`."""

    def __init__(self, env: Env, notes: Notes, throttle: Throttle) -> None:
        """Load the stored pauses and limits. No worker runs before `add`."""
        self._env = env
        self._notes = notes
        self._all: dict[str, Worker] = {}
        self.known: dict[str, Worker] = {}
        """The workers that run, and those that will (`expect`)."""
        self.also_shown: list[Callable[[], Status | None]] = []
        """Long loops that take no commands, but are listed while they run."""
        self._states: dict[str, str] = {}
        self._paced: dict[str, int] = {}
        self._throttle = throttle
        self._setting = asyncio.Lock()  # each change of the settings builds on the durable one before it
        self._paused: set[str] = set(notes.load(_PAUSED, ()))
        self._rates: dict[str, float] = notes.load(_RATES, {})

    def expect(self, *workers: Worker) -> None:
        """Accept commands for these workers before they are added, which may be hours later."""
        self.known |= {worker.name: worker for worker in workers}

    def add(self, worker: Worker) -> None:
        """Run this worker from now on. A pause or limit that is stored for its name applies (WORK-3)."""
        self._all[worker.name] = self.known[worker.name] = worker
        worker.per_second = self._rates.get(worker.name, worker.per_second) or None
        worker.paused = worker.name in self._paused
        self._states[worker.name] = "idle"
        self._env.spawn_loop(partial(self._run, worker), f"worker {worker.name}")

    @property
    def names(self) -> list[str]:
        """The names of all workers, paused ones included."""
        return list(self._all)

    def statuses(self) -> list[Status]:
        """The present state of each worker, for operators."""
        loops = [status for show in self.also_shown if (status := show())]
        return [*map(self._status, self._all.values()), *loops]

    def _status(self, worker: Worker) -> Status:
        """The state of one worker, for operators."""
        state = "paused" if worker.name in self._paused else self._states[worker.name]
        part, pass_s = worker.passing() or (None, 0.0)
        works = state == "busy" or (state == "idle" and part is not None)
        limited = self._throttle.bandwidth.slowed_by() if worker.uses_bandwidth else ""
        slowed_by = (worker.slowed_by() or limited or self._throttle.slowed_by()) if works else ""
        queue, queue_s = worker.queue(), worker.queue_s()
        return Status(
            worker.name, state, queue, worker.oldest_s(), worker.done, worker.rate(), worker.bytes,
            worker.last_error, worker.per_second, dict(worker.detail), slowed_by, part, pass_s, queue_s,
            worker.first_part, worker.queue_part(),
        )  # fmt: skip

    async def pause(self, names: list[str]) -> None:
        """Pause these workers, durably (WORK-3). A step in progress continues, and is not waited for. Raises Full or
        Unavailable; then nothing changed."""
        async with self._setting:
            await self._keep_paused(self._paused | set(names))

    async def resume(self, names: list[str]) -> None:
        """End the pause of these workers durably, and wake them. Raises Full or Unavailable; then nothing changed."""
        async with self._setting:
            await self._keep_paused(self._paused - set(names))
        for name in names:
            if name in self._all:
                self._all[name].wake()

    async def limit(self, names: list[str], per_second: float) -> None:
        """Limit these workers to `per_second` items a second, durably (WORK-3); 0 removes the limit. Raises Full or
        Unavailable; then nothing changed."""
        async with self._setting:
            rates = self._rates | dict.fromkeys(names, per_second)
            await self._notes.keep(_RATES, rates)
            self._rates = rates
        for name in names:
            if name in self._all:
                self._all[name].per_second = per_second or None

    def start(self, names: list[str]) -> None:
        """Have these workers begin now. A paused worker stays paused. Unknown names are ignored."""
        for name in names:
            if name in self.known:
                self.known[name].start()

    def wake(self) -> None:
        """Have all workers try again at once, because what failed may succeed now."""
        for worker in self._all.values():
            worker.wake()

    def bandwidth_changed(self) -> None:
        for worker in self._all.values():
            if worker.uses_bandwidth:
                worker.forget_pace()

    async def _keep_paused(self, paused: set[str]) -> None:
        """Make these the paused workers, once that is durable. Raises as `Notes.keep`."""
        await self._notes.keep(_PAUSED, sorted(paused))
        self._paused = paused
        for name, worker in self._all.items():
            if worker.paused and name not in paused:
                worker.forget_pace()
            worker.paused = name in paused

    async def _run(self, worker: Worker) -> None:
        """The task of one worker: take steps for ever (WORK-3 while it is paused). Between steps, wait as the throttle
        and its limit require, and rest if it has nothing to do. A step's exception is logged and shown in `last_error`;
        the step is retried after a back-off (WORK-2)."""
        pause_s = 0.0
        while True:
            began_s = self._env.now()
            try:
                if worker.name in self._paused:
                    worker.note_progress()
                    await worker.rest(0.0 if await worker.step_while_paused() else worker.every_s)
                    continue
                self._states[worker.name] = "busy"
                more = await worker.step()
                # If the end of a pass were missed, the next one would be measured against it.
                worker.note_progress(at_once=worker.queue_is_pass and not more)
            except Exception as error:  # noqa: BLE001 - WORK-2: whatever it is, healing goes on
                known = isinstance(error, AtollError)
                worker.last_error = str(error) if known else f"an unexpected error: {error!r}"
                self._states[worker.name] = "failing"
                if known:
                    log.info("worker %s: %s", worker.name, error)
                else:
                    caught(f"a step of the worker {worker.name} failed", error)
                pause_s = RETRY.after(pause_s)
                await worker.rest(pause_s)
                continue
            pause_s = 0.0
            await self._throttle.give_way(self._env.now() - began_s)
            await self._pace(worker)
            if more:
                await self._env.sleep(0)  # a step that finds its rows cached waits for nothing
            else:
                self._states[worker.name] = "idle"
                await worker.rest(self._env.until_tick_s(worker.rest_s()))

    async def _pace(self, worker: Worker) -> None:
        """If the worker has a limit, sleep 1 / `per_second` seconds for each item that it has finished since the last
        call, but at most PACE_MOST_S in all (WORK-1)."""
        items, self._paced[worker.name] = worker.done - self._paced.get(worker.name, 0), worker.done
        if items and worker.per_second:
            await self._env.sleep(min(PACE_MOST_S, items / worker.per_second))
