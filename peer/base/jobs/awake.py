"""A clock that leaves out the time in which this process was paused, as in a suspended VM or by swapping.

Use it for deadlines that only limit how long a request waits for others: they are not to blame for the pause. Never use it
for a deadline on which another peer relies, or for the age of what is cached.
"""

import math
from collections.abc import Callable

from peer.base.ticks import until_tick_s

BEAT_S = 0.5
LATE_S = 0.5
"""A beat that is later than this shows a pause."""
IN_USE_S = 10.0
"""The beats end when the clock was not read for this long, so that an idle peer sleeps."""


class AwakeClock:
    def __init__(
        self, now: Callable[[], float], call_later: Callable[[float, Callable[[], None]], object]
    ) -> None:
        self._now = now
        self._call_later = call_later
        self._due_s = math.inf  # of the next beat
        self._read_s = self._paused_s = 0.0
        self._resumed_s = -math.inf

    def now(self) -> float:
        """Monotonic seconds without the pauses. They advance also in a process that is always late."""
        return self._read() - self._paused_s

    def resumed_s(self) -> float:
        """When the last pause ended, on the ordinary monotonic clock."""
        self._read()
        return self._resumed_s

    def _read(self) -> float:
        now_s = self._read_s = self._now()
        if self._due_s == math.inf:
            self._schedule(now_s)
        elif now_s > self._due_s + LATE_S:  # after a pause, other callbacks may run before the beat
            self._note_pause(now_s)
        return now_s

    def _note_pause(self, now_s: float) -> None:
        self._paused_s += now_s - self._due_s
        self._due_s = self._resumed_s = now_s

    def _schedule(self, now_s: float) -> None:
        delay_s = until_tick_s(now_s, BEAT_S)
        self._due_s = now_s + delay_s
        self._call_later(delay_s, self._beat)

    def _beat(self) -> None:
        now_s = self._now()
        if now_s > self._due_s + LATE_S:
            self._note_pause(now_s)
        if now_s < max(self._read_s, self._resumed_s) + IN_USE_S:
            self._schedule(now_s)
        else:
            self._due_s = math.inf
