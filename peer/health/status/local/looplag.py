"""Detects that this peer's event loop stands still. While it does, the peer answers nothing.

The loop runs a timer, the **beat**, every BEAT_S seconds, and a thread watches the beats. When a beat is LATE_S overdue, the
thread logs the stack of the loop's thread at that moment. The next beat logs how long the loop stood still. If the watching
thread was itself late by more than half as much, the loop is not the cause: the whole process did not run (SIGSTOP, or a
machine that was suspended or overloaded).
"""

import asyncio
import logging
import sys
import threading
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass

from peer.base.durations import LAG_S, Durations
from peer.base.failures import caught
from peer.base.reports import records
from peer.base.ticks import until_tick_s

log = logging.getLogger("peer.status.looplag")

BEAT_S = 0.5
LATE_S = 1.0
AFTER_BEAT_S = 0.01
"""The thread wakes this long after a beat is due, so that it sees that beat."""
SHOWN_FOR_S = 10.0
"""Status shows a standstill for this long after its end, because a loop that was blocked once is often blocked again."""
STACK_DEPTH = 12


@dataclass(frozen=True, slots=True)
class Standstill:
    """The loop stood still for `lasted_s` seconds, until `ended_s` (monotonic). `stopped`: the whole process did not run."""

    lasted_s: float
    ended_s: float
    stopped: bool


class LoopLag:
    """Watches one loop from `start` to `stop`, and calls `on_standstill` on that loop after each standstill."""

    def __init__(
        self,
        on_standstill: Callable[[Standstill], None],
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        self.on_standstill = on_standstill
        self.count = 0  # of all standstills
        self.stops = 0  # of the standstills in which the whole process was stopped
        self.late = Durations(LAG_S)  # a histogram of the delays of all beats; LAG_S has its bucket limits
        self.longest_s = 0.0
        self._now = now
        self._last: Standstill | None = None
        self._beat_s = now()
        self._check_due_s = self._beat_s + BEAT_S
        self._thread_delay_s = 0.0  # the watching thread's own longest delay since the last beat
        self._has_logged_stack = False
        self._timer: asyncio.TimerHandle | None = None
        self._stop_event = threading.Event()
        self._loop_thread = 0

    def start(self, loop: asyncio.AbstractEventLoop) -> None:
        """Start the beat and the watching thread. Call this on the loop's thread."""
        self._loop_thread, self._stop_event = threading.get_ident(), threading.Event()
        self._beat_s = self._now()
        self._check_due_s = self._beat_s + BEAT_S
        threading.Thread(target=self._watch, args=(self._stop_event,), name="loop-lag", daemon=True).start()
        self._beat_repeatedly(loop)

    def stop(self) -> None:
        """Does not wait for the watching thread to exit."""
        self._stop_event.set()
        if self._timer is not None:
            self._timer.cancel()

    def recent(self) -> Standstill | None:
        last = self._last
        return last if last is not None and self._now() - last.ended_s < SHOWN_FOR_S else None

    def info(self) -> records.Standstill | None:
        """The result of `recent`, for other peers."""
        last = self.recent()
        if last is None:
            return None
        return {
            "lasted_s": round(last.lasted_s, 1),
            "ago_s": round(self._now() - last.ended_s, 1),
            "stopped": last.stopped,
        }

    # --- on the loop

    def _beat_repeatedly(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer = loop.call_later(until_tick_s(loop.time(), BEAT_S), self._beat_repeatedly, loop)
        self.beat()

    def beat(self) -> None:
        """Note that the loop runs. A beat that is at least LATE_S late ends a standstill, which is logged and passed to
        `on_standstill`. Called on the loop every BEAT_S."""
        now = self._now()
        late_s = now - self._beat_s - BEAT_S
        # After the process was stopped, the loop may wake before the thread has noted its own delay.
        thread_delay_s = self._longest_thread_delay_s(now)
        self._beat_s, self._thread_delay_s, self._has_logged_stack = now, 0.0, False
        self.late.observe(max(0.0, late_s))
        if late_s < LATE_S:
            return
        standstill = self._last = Standstill(
            lasted_s=late_s, ended_s=now, stopped=_was_process_stopped(late_s, thread_delay_s)
        )
        self.count += 1
        if standstill.stopped:
            self.stops += 1
        self.longest_s = max(self.longest_s, late_s)
        cause = "this process was stopped" if standstill.stopped else "the event loop was blocked"
        log.warning("%s for %.1f s", cause, late_s)
        self.on_standstill(standstill)

    def _longest_thread_delay_s(self, now: float) -> float:
        return max(self._thread_delay_s, now - self._check_due_s)

    # --- in the thread

    def _watch(self, stop_event: threading.Event) -> None:
        while not stop_event.wait(max(BEAT_S, self._check_due_s - self._now())):
            try:
                self.check()
            except Exception as error:  # noqa: BLE001 - the thread must keep watching
                caught("a look at the event loop failed", error)

    def check(self) -> bool:
        """Log the loop's stack if a beat is LATE_S overdue, once for each standstill, unless the whole process was
        stopped. Returns whether it has logged. The watching thread calls this after every second beat, and every BEAT_S
        while beats are missing. It also records that thread's delay, for `beat`."""
        now = self._now()
        self._thread_delay_s = self._longest_thread_delay_s(now)
        # With a longer pause, the thread's delay could not show that the process was stopped for LATE_S.
        self._check_due_s = max(now + BEAT_S, self._beat_s + 2 * BEAT_S + AFTER_BEAT_S)
        overdue_s = now - self._beat_s - BEAT_S
        if (
            self._has_logged_stack
            or overdue_s < LATE_S
            or _was_process_stopped(overdue_s, self._thread_delay_s)
        ):
            return False
        self._has_logged_stack = True
        frame = sys._current_frames().get(self._loop_thread)
        stack = "".join(traceback.format_stack(frame, STACK_DEPTH)) if frame is not None else "  ?\n"
        log.warning("the event loop has been blocked for %.1f s, here:\n%s", overdue_s, stack.rstrip())
        return True


def _was_process_stopped(loop_delay_s: float, thread_delay_s: float) -> bool:
    return thread_delay_s > loop_delay_s / 2
