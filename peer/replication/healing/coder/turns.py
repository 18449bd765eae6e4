"""Chooses the run of misplaced rows that the coder takes next. Nothing here is needed for safety.

Several peers could code a chunk, so each has a rank for its run, and takes runs of a lower rank first. The first begins at
once. The others wait RANK_DELAY_S for each rank, and usually learn before then that the work is done (CODED).

Runs take turns, a few chunks each. A disk gains fragments in all its partitions, but frees copies only in those that it
owns: coding whole partitions in a row would need room for a partition on every disk.
"""

import math
from collections import deque
from dataclasses import dataclass
from typing import NamedTuple

from atoll.base.backoff import Backoff
from atoll.errors import AtollError, Full
from peer.replication.chunks.rows import chunk_partition
from peer.replication.healing.coder.forms import Form
from peer.replication.healing.coder.misplaced import Misplaced, is_copies
from peer.replication.replica import Replica

BEGIN_S = 1.0
"""The delay before a new run is taken, because the put that left a copy may still be running."""
RANK_DELAY_S = 10.0
LAST_RANK = 3
RETRY = Backoff(2.0, 3600.0, factor=1.5)
"""The pause before a run with leftovers is tried again."""
REFUSED = Backoff(1.0, 60.0)
"""The pause before a member that refused bytes is tried again."""

Recipient = tuple[str, bool]
"""A member, and whether it owns the partition. A nearly full disk may take only what frees its copies."""


class Obstacle(NamedTuple):
    """What blocks a run, for operators."""

    text: str = ""
    is_wait: bool = True
    """Whether the coder is held back, and does not fail. The text then begins with "waits"."""


NO_OBSTACLE = Obstacle()


@dataclass(slots=True)
class RunState:
    """The coder's state in one run."""

    run: bytes
    rank: int = 0
    due_s: float = math.inf
    cursor: bytes = b""
    pause_s: float = 0.0
    """The last pause; 0 if anything was cleared since."""
    why: Obstacle = NO_OBSTACLE
    waits_for: Recipient | None = None
    missing: int = 0
    """How many of the chunks read so far are needed, but have too few fragments."""


@dataclass(slots=True)
class _Refusal:
    why: str
    pause_s: float
    until_s: float


class Scheduler:
    """Orders the listed runs, and tracks the members that currently refuse bytes."""

    def __init__(self, replica: Replica, misplaced: Misplaced) -> None:
        self._replica = replica
        self._env = replica.env
        self._misplaced = misplaced
        self._runs: dict[bytes, RunState] = {}
        self._round: deque[RunState] = deque()
        self._refusals: dict[Recipient, _Refusal] = {}
        self._situation: tuple[int, list[str]] | None = None

    def why(self) -> Obstacle:
        """Why some run cannot be finished; NO_OBSTACLE if that only takes time."""
        for state in self._runs.values():
            waits = state.why.text and (state.waits_for is None or state.waits_for in self._refusals)
            if waits and state.run in self._misplaced.runs:
                return state.why
        return NO_OBSTACLE

    def missing(self) -> int:
        return sum(state.missing for state in self._runs.values() if state.run in self._misplaced.runs)

    def follow(self, form: Form) -> None:
        """End all pauses if the epoch or the living members have changed. Begin a round if the last is over."""
        replica = self._replica
        situation = form.tag, [m.id for m in form.epoch.everybody if replica.may_be_alive(m.id)]
        if situation != self._situation:
            self._situation = situation
            self._refusals.clear()
            self._round.clear()
            for state in self._runs.values():
                self._plan(state, form)
        if not self._round:
            self._begin_round(form)

    def try_again(self) -> None:
        self._situation = None

    def of(self, run: bytes) -> RunState:
        return self._runs.get(run) or RunState(run)

    def next(self, form: Form) -> RunState | None:
        """The next run of this round, with its last problem reset."""
        while self._round:
            if (state := self._round.popleft()).run in self._misplaced.runs:
                state.why, state.waits_for = Obstacle(self._absence(state.run, form) or ""), None
                return state
        return None

    def due_s(self) -> float:
        times = [state.due_s for state in self._runs.values()]
        times += [r.until_s for r in self._refusals.values() if r.until_s > self._env.now()]
        return min(times, default=math.inf)

    def _begin_round(self, form: Form) -> None:
        now, known = self._env.now(), self._runs
        self._runs = {run: known.get(run) or self._plan(RunState(run), form) for run in self._misplaced.runs}
        if not self._runs:
            self._refusals.clear()
        trials = {target for target, refusal in self._refusals.items() if refusal.until_s <= now}
        for state in self._runs.values():
            if state.waits_for is not None and (
                state.waits_for in trials or state.waits_for not in self._refusals
            ):
                trials.discard(state.waits_for)  # one run is enough to try the member
                state.due_s, state.waits_for = now, None
        due = [state for state in self._runs.values() if state.due_s <= now]
        rank = min((state.rank for state in due), default=0)
        self._round += sorted(
            (state for state in due if state.rank == rank), key=lambda _: self._env.rng.random()
        )

    def _plan(self, state: RunState, form: Form) -> RunState:
        """While a place is absent, copies are safe and are not even read. Fragments may still need to be recoded."""
        absence = self._absence(state.run, form)
        state.rank, state.pause_s, state.waits_for = self._rank(state.run, form), 0.0, None
        state.why = Obstacle(absence or "")
        if absence is not None and is_copies(state.run):
            state.due_s = math.inf
        else:
            state.due_s = min(state.due_s, self._env.now() + BEGIN_S + state.rank * RANK_DELAY_S)
        return state

    def _rank(self, run: bytes, form: Form) -> int:
        partition, me = chunk_partition(run), self._replica.me
        if is_copies(run):
            owners = list(filter(self._replica.may_be_alive, form.epoch.table.owners(partition)))
            rank = (owners.index(me) - partition) % len(owners) if me in owners else LAST_RANK
        elif run[2] == form.k:
            rank = 0  # only this peer has this fragment
        else:
            rank = (run[3] - partition) % run[2] if run[3] < run[2] else LAST_RANK
        return min(rank, LAST_RANK)

    def pause(self, state: RunState) -> None:
        """Let a run wait, each time longer. The wait for a member that refuses ends when it takes bytes again."""
        if state.waits_for is None:
            state.pause_s = RETRY.after(state.pause_s)
        state.due_s = self._env.now() + (state.pause_s if state.waits_for is None else RETRY.most_s)

    # --- members that refuse bytes

    def has_refused(self, target: Recipient) -> bool:
        return target in self._refusals

    def refuses(self, target: Recipient) -> str:
        """Why this member is sent nothing now; "" if it may be tried."""
        refusal = self._refusals.get(target)
        return refusal.why if refusal is not None and self._env.now() < refusal.until_s else ""

    def refused(self, target: Recipient, error: AtollError) -> None:
        """Back off from a member that refused bytes."""
        if not self.refuses(target):
            last = self._refusals.get(target)
            pause_s = REFUSED.after(last.pause_s if last else 0.0)
            self._refusals[target] = _Refusal(
                self.failure(target[0], error), pause_s, self._env.now() + pause_s
            )

    def accepted(self, target: Recipient) -> None:
        self._refusals.pop(target, None)

    # --- messages for operators

    def failure(self, member: str, error: AtollError) -> str:
        if isinstance(error, Full):
            return (
                f"waits for room on {self._name(member)}, whose disk is full; free space there, or add a disk"
            )
        return f"waits for {self._name(member)}: {error}"

    def _absence(self, run: bytes, form: Form) -> str | None:
        """Why a place of this run is absent; None if none is."""
        absent = form.absent(chunk_partition(run))
        if not absent:
            return None
        if (place := absent[0]) is None:
            return "waits for a holder, as the erasure code is wider than the cluster; add a disk, or set a narrower one"
        if self._replica.may_be_alive(place):
            return ""  # a change of the ring removes it
        return f"waits for {self._name(place)}, which is down"

    def _name(self, member: str) -> str:
        return next((m.name for m in self._replica.epoch.everybody if m.id == member and m.name), member)
