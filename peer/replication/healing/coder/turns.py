"""Which run of misplaced rows the coder takes next. Nothing here is needed for safety.

Several peers could code a chunk, so each has a rank for its run, and takes runs of a lower rank first. The first begins at
once; the others are usually told that it is done (CODED) before their patience ends.

Runs take turns, a few chunks each. A disk gains fragments in all its partitions, but frees copies only in those that it
owns: coding whole partitions in a row would need room for a partition on every disk.
"""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass

from peer.base.backoff import Backoff
from peer.errors import AtollError, Full
from peer.replication.chunks.rows import chunk_partition
from peer.replication.healing.coder.forms import Form
from peer.replication.healing.coder.misplaced import Misplaced, is_copies
from peer.replication.replica import Replica

BEGIN_S = 1.0
"""The put that left a copy may still be running."""
PATIENCE_S = 10.0
LAST_RANK = 3
AGAIN = Backoff(2.0, 3600.0, factor=1.5)
"""The pause of a run in which something is left."""
REFUSED = Backoff(1.0, 60.0)
"""The pause before a member that refused bytes is tried again."""

Taker = tuple[str, bool]
"""A member, and whether it owns the partition. A nearly full disk may take only what frees its copies."""


@dataclass(slots=True)
class Turn:
    """The coder's state in one run."""

    run: bytes
    rank: int = 0
    due_s: float = math.inf
    cursor: bytes = b""
    pause_s: float = 0.0
    """The last pause; 0 if anything was cleared since."""
    why: str = ""
    """What is wrong, for operators."""
    waits_for: Taker | None = None
    missing: int = 0
    """How many of its chunks, as far as it was read, have too few fragments and are needed."""


@dataclass(slots=True)
class _Refusal:
    why: str
    pause_s: float
    until_s: float


class Turns:
    """The order of the listed runs, and the members that take no bytes now."""

    def __init__(self, replica: Replica, misplaced: Misplaced) -> None:
        self._replica = replica
        self._env = replica.env
        self._misplaced = misplaced
        self._all: dict[bytes, Turn] = {}
        self._round: deque[Turn] = deque()
        self._refusals: dict[Taker, _Refusal] = {}
        self._situation: tuple[int, list[str]] | None = None

    def why(self) -> str:
        """Why some run cannot be finished; "" if that only takes time."""
        for turn in self._all.values():
            waits = turn.why and (turn.waits_for is None or turn.waits_for in self._refusals)
            if waits and turn.run in self._misplaced.runs:
                return turn.why
        return ""

    def missing(self) -> int:
        return sum(turn.missing for turn in self._all.values() if turn.run in self._misplaced.runs)

    def follow(self, form: Form) -> None:
        """End all pauses if the epoch or the living members have changed. Begin a round if the last is over."""
        replica = self._replica
        situation = form.tag, [one.id for one in form.epoch.everybody if replica.may_be_alive(one.id)]
        if situation != self._situation:
            self._situation = situation
            self._refusals.clear()
            self._round.clear()
            for turn in self._all.values():
                self._plan(turn, form)
        if not self._round:
            self._begin_round(form)

    def try_again(self) -> None:
        self._situation = None

    def of(self, run: bytes) -> Turn:
        return self._all.get(run) or Turn(run)

    def next(self, form: Form) -> Turn | None:
        """The next run of this round, which gets a new chance."""
        while self._round:
            if (turn := self._round.popleft()).run in self._misplaced.runs:
                turn.why, turn.waits_for = self._absence(turn.run, form) or "", None
                return turn
        return None

    def due_s(self) -> float:
        times = [turn.due_s for turn in self._all.values()]
        times += [one.until_s for one in self._refusals.values() if one.until_s > self._env.now()]
        return min(times, default=math.inf)

    def _begin_round(self, form: Form) -> None:
        now, known = self._env.now(), self._all
        self._all = {run: known.get(run) or self._plan(Turn(run), form) for run in self._misplaced.runs}
        if not self._all:
            self._refusals.clear()
        trials = {taker for taker, refusal in self._refusals.items() if refusal.until_s <= now}
        for turn in self._all.values():
            if turn.waits_for is not None and (
                turn.waits_for in trials or turn.waits_for not in self._refusals
            ):
                trials.discard(turn.waits_for)  # one run is enough to try the member
                turn.due_s, turn.waits_for = now, None
        due = [turn for turn in self._all.values() if turn.due_s <= now]
        rank = min((turn.rank for turn in due), default=0)
        self._round += sorted(
            (turn for turn in due if turn.rank == rank), key=lambda _: self._env.rng.random()
        )

    def _plan(self, turn: Turn, form: Form) -> Turn:
        """Copies are safe while a place is absent, and are not even read. Fragments may need rescue."""
        absence = self._absence(turn.run, form)
        turn.rank, turn.pause_s, turn.waits_for = self._rank(turn.run, form), 0.0, None
        turn.why = absence or ""
        if absence is not None and is_copies(turn.run):
            turn.due_s = math.inf
        else:
            turn.due_s = min(turn.due_s, self._env.now() + BEGIN_S + turn.rank * PATIENCE_S)
        return turn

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

    def pause(self, turn: Turn) -> None:
        """Let a run wait, each time longer. The wait for a member that refuses ends when it takes bytes again."""
        if turn.waits_for is None:
            turn.pause_s = AGAIN.after(turn.pause_s)
        turn.due_s = self._env.now() + (turn.pause_s if turn.waits_for is None else AGAIN.most_s)

    # --- members that refuse bytes

    def is_doubtful(self, taker: Taker) -> bool:
        return taker in self._refusals

    def refuses(self, taker: Taker) -> str:
        """Why this member is sent nothing now; "" if it may be tried."""
        refusal = self._refusals.get(taker)
        return refusal.why if refusal is not None and self._env.now() < refusal.until_s else ""

    def refused(self, taker: Taker, error: AtollError) -> None:
        """Leave the member alone for a while."""
        if not self.refuses(taker):
            last = self._refusals.get(taker)
            pause_s = REFUSED.after(last.pause_s if last else 0.0)
            self._refusals[taker] = _Refusal(
                self.failure(taker[0], error), pause_s, self._env.now() + pause_s
            )

    def took(self, taker: Taker) -> None:
        self._refusals.pop(taker, None)

    # --- words

    def failure(self, member: str, error: AtollError) -> str:
        if isinstance(error, Full):
            return (
                f"waits for room on {self._name(member)}, whose disk is full; free space there, or add a disk"
            )
        return f"waits for {self._name(member)}: {error}"

    def _absence(self, run: bytes, form: Form) -> str | None:
        """None if no place is absent."""
        absent = form.absent(chunk_partition(run))
        if not absent:
            return None
        if (place := absent[0]) is None:
            return "waits for a holder, as the erasure code is wider than the cluster; add a disk, or set a narrower one"
        if self._replica.may_be_alive(place):
            return ""  # a change of the ring removes it
        return f"waits for {self._name(place)}, which is down"

    def _name(self, member: str) -> str:
        return next(
            (one.name for one in self._replica.epoch.everybody if one.id == member and one.name), member
        )
