"""Lets the writers of a hard disk share their flushes. It only delays; no sync or commit stands in for another.

RHYTHM-1  Syncs of segments and commits of rows take turns, so that each collects writers while the other runs.
RHYTHM-2  A turn begins with a pause only if writers kept arriving during the last turns. So a lone writer does not wait.
RHYTHM-3  On a disk that has ever flushed fast, nothing waits: load makes an SSD look slow, but no hard disk fast.
RHYTHM-4  Large writes queue here and not in the device, where each read and each step of a sync would wait for them all.
    Those that are synced at once have a queue of their own, so that a photo does not wait for the chunks of films.
"""

import math
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from statistics import median_high
from typing import Literal

SLOW_FLUSH_S = 0.006
"""Less than one revolution of a hard disk."""
SAMPLES = 8
MAX_PAUSE_S = 0.02
MAX_TURN_S = 0.1
"""A longer turn no longer holds up the next."""
LARGE_BYTES = 512 << 10
WRITES_AT_ONCE = 2
"""Of each queue: one that the disk works on, and the next."""
MAX_QUEUED_S = 5.0

Kind = Literal["commit", "sync"]
PAUSES: dict[Kind, float] = {"commit": 0.5, "sync": 1.0}
"""In flushes: half of what each takes. The sync of a segment also commits the file system's journal."""


@dataclass(eq=False, slots=True)
class _Turn:
    kind: Kind
    users: int = 0
    begun: threading.Event = field(default_factory=threading.Event)


class Rhythm:
    """One disk. Every method may be called from any thread."""

    def __init__(
        self, now: Callable[[], float] = time.monotonic, sleep: Callable[[float], None] = time.sleep
    ) -> None:
        self._now, self._sleep = now, sleep
        self._changed = threading.Condition()
        self._samples: list[float] = []
        self._flush_s = math.inf  # the least median of SAMPLES syncs in a row
        self._turns: deque[_Turn] = deque()  # the first one runs
        self._busy_since_s = 0.0
        self._has_company = False
        self._had_company: deque[bool] = deque(maxlen=SAMPLES)  # for each of the last turns
        self._writes = {sync: threading.Semaphore(WRITES_AT_ONCE) for sync in (False, True)}

    @property
    def is_slow(self) -> bool:
        """Whether flushes take as long as on a hard disk (RHYTHM-3). False until that is measured."""
        return SLOW_FLUSH_S <= self._flush_s < math.inf

    def measured(self, sync_s: float) -> None:
        """Report the duration of a sync or a commit that succeeded."""
        with self._changed:
            self._samples.append(sync_s)
            if len(self._samples) == SAMPLES:
                self._flush_s = min(self._flush_s, median_high(self._samples))
                self._samples.clear()

    def arrived(self) -> None:
        """Report a writer that needs a flush. Those that come at the same moment count as one."""
        if self._turns and self._now() - self._busy_since_s > SLOW_FLUSH_S / 2:
            self._has_company = True

    @contextmanager
    def writing(self, size: int, *, sync: bool) -> Iterator[None]:
        """Block until the caller should write so many bytes in the context (RHYTHM-4), for MAX_QUEUED_S at most."""
        admitted = self.is_slow and size >= LARGE_BYTES and self._writes[sync].acquire(timeout=MAX_QUEUED_S)
        try:
            yield
        finally:
            if admitted:
                self._writes[sync].release()

    @contextmanager
    def turn(self, kind: Kind) -> Iterator[None]:
        """Block until the caller should collect what is waiting, and sync or commit it in the context. Callers of one kind
        share a turn that has not begun."""
        if not self.is_slow:
            yield
            return
        with self._changed:
            if not self._turns:
                self._busy_since_s = self._now()
            waiting = [turn for turn in self._turns if turn.kind == kind and not turn.begun.is_set()]
            turn = waiting[0] if waiting else _Turn(kind)
            turn.users += 1
            if not waiting:
                self._turns.append(turn)
        try:
            turn.begun.wait() if waiting else self._begin(turn)
            yield
        finally:
            self._leave(turn)

    def _begin(self, turn: _Turn) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self._turns[0] is turn, MAX_TURN_S)
            is_crowded = sum(self._had_company) >= SAMPLES // 2
        if is_crowded:
            self._sleep(min(MAX_PAUSE_S, PAUSES[turn.kind] * self._flush_s))
        turn.begun.set()

    def _leave(self, turn: _Turn) -> None:
        with self._changed:
            turn.users -= 1
            if not turn.users:
                self._turns.remove(turn)
                self._had_company.append(self._has_company)
                self._has_company = False
                self._changed.notify_all()
