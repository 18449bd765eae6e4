"""Deadlines on a clock that counts only the time in which this process was awake.

After a process was stopped, swapped out or busy in a long turn, all its deadlines have passed at once. The answers that
it waited for may have arrived meanwhile, or may be late for the same reason. If these deadlines counted, the process
would accuse healthy members. So the clock stops during a pause: if the earliest deadline is more than `late_s` past, the
time since the last event does not count. That moves every deadline by the length of the pause.
"""

import heapq
from collections.abc import Callable
from typing import Any

# [deadline, a serial number, the action or None if cancelled, its argument]
Timer = list[Any]

# Adding and subtracting the length of pauses causes rounding errors. So a call exactly at `next_clock` may seem a little
# early, and must still find its timer due.
_ROUNDING_S = 1e-6


class Timers:
    """A heap of timers. All methods but `observe` and `next_clock` use awake time in seconds. `clock` is the caller's
    clock at the start. A timer that is overdue by more than `late_s` seconds means that the process was paused."""

    __slots__ = ("_armed", "_forgave", "_heap", "_late_s", "_slept_s", "now")

    def __init__(self, clock: float, late_s: float) -> None:
        self.now = clock
        self._slept_s = 0.0
        self._late_s = late_s
        self._heap: list[Timer] = []
        self._armed = 0
        # Whether a pause was left out since the last timer fired. From the next pause only the part after the earliest
        # deadline is then left out. Otherwise no timer would ever fire in a loop that is always late.
        self._forgave = False

    def observe(self, clock: float) -> float:
        """Advance `now` to `clock`, the caller's monotonic seconds, less the pauses of this process.

        If the earliest timer is overdue by more than `late_s`, that is a new pause: return by how many seconds the
        timer is overdue. Otherwise return 0.
        """
        awake = clock - self._slept_s
        heap = self._heap
        late = 0.0
        if heap and awake - heap[0][0] > self._late_s:
            self._drop_cancelled()
            if heap and awake - heap[0][0] > self._late_s:
                late = awake - heap[0][0]
                pause = awake - (max(self.now, heap[0][0]) if self._forgave else self.now)
                self._forgave = True
                self._slept_s += pause
                awake -= pause
        if awake > self.now:
            self.now = awake
        return late

    def at(self, deadline: float, action: Callable[[Any], None], argument: object = None) -> Timer:
        """Arm a timer for `deadline`, in awake time, and return it for `cancel`. The caller of `pop_due` runs
        `action(argument)`."""
        self._armed += 1
        timer: Timer = [deadline, self._armed, action, argument]
        heapq.heappush(self._heap, timer)
        return timer

    @staticmethod
    def cancel(timer: Timer) -> None:
        """Cancel a timer. It stays in the heap until it would be the next one to run."""
        timer[2] = timer[3] = None

    def pop_due(self) -> Timer | None:
        """Remove and return the earliest timer whose deadline has come by `now`, skipping cancelled ones; None if there
        is none. The caller runs its action."""
        self._drop_cancelled()
        if not self._heap or self._heap[0][0] > self.now + _ROUNDING_S:
            return None
        self._forgave = False
        timer = heapq.heappop(self._heap)
        self.now = max(self.now, timer[0])
        return timer

    def next_clock(self) -> float:
        """When `pop_due` will next return a timer, on the caller's clock; infinity if no timer is armed."""
        self._drop_cancelled()
        return self._heap[0][0] + self._slept_s if self._heap else float("inf")

    def _drop_cancelled(self) -> None:
        """Remove cancelled timers from the top of the heap only."""
        heap = self._heap
        while heap and heap[0][2] is None:
            heapq.heappop(heap)
