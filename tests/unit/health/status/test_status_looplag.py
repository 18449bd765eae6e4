"""Standstills of the event loop: they are measured, reported for a while, and distinguished from a stopped process."""

import asyncio
import logging
import threading
import time
from types import SimpleNamespace

import pytest

from peer.health.status.local.looplag import BEAT_S, LATE_S, SHOWN_FOR_S, LoopLag, Standstill


class WatchedLoop:
    """An event loop and its watching thread on a simulated clock."""

    def __init__(self) -> None:
        self.now_s = 500.0
        self.seen: list[Standstill] = []
        self.lag = LoopLag(self.seen.append, lambda: self.now_s)

    def run(self, seconds: float, *, loop: bool = True, thread: bool = True) -> list[bool]:
        """Let time pass. Return, for each check of the thread, whether it logged where the loop is blocked."""
        told = []
        for _ in range(round(seconds / BEAT_S)):
            self.now_s += BEAT_S
            if thread:
                told.append(self.lag.check())
            if loop:
                self.lag.beat()
        return told


def test_a_lag_below_the_threshold_is_not_reported() -> None:
    """Goal: a loop that is less than LATE_S late is not reported."""
    bench = WatchedLoop()
    bench.run(60)
    bench.now_s += LATE_S * 0.9
    bench.lag.check()
    bench.lag.beat()
    assert not bench.seen and bench.lag.info() is None


def test_a_blocked_loop_is_logged_once_and_reported_for_a_while(caplog: pytest.LogCaptureFixture) -> None:
    """Goal: while the loop is blocked the thread logs once where. Afterwards the duration is reported for SHOWN_FOR_S."""
    bench = WatchedLoop()
    bench.run(5)
    with caplog.at_level(logging.WARNING):
        told = bench.run(3, loop=False)
        assert told.count(True) == 1
        bench.run(BEAT_S)
    assert [record.getMessage().split("\n")[0] for record in caplog.records] == [
        "the event loop has been blocked for 1.0 s, here:",
        "the event loop was blocked for 3.0 s",
    ]
    assert [(one.lasted_s, one.stopped) for one in bench.seen] == [(pytest.approx(3.0), False)]
    bench.run(4)
    assert bench.lag.info() == {"lasted_s": 3.0, "ago_s": 4.0, "stopped": False}
    bench.run(SHOWN_FOR_S)
    assert bench.lag.info() is None and bench.lag.count == 1 and bench.lag.longest_s == pytest.approx(3.0)


@pytest.mark.parametrize("thread_first", [True, False])
def test_a_standstill_of_loop_and_watcher_counts_as_a_stopped_process(thread_first: bool) -> None:
    """Goal: if the watching thread did not run either, the standstill counts as a stopped process, whichever of the two runs
    first."""
    bench = WatchedLoop()
    bench.run(5)
    bench.now_s += 8.0
    for act in (bench.lag.check, bench.lag.beat) if thread_first else (bench.lag.beat, bench.lag.check):
        assert not act()
    assert [one.stopped for one in bench.seen] == [True]
    bench.run(1)
    bench.run(2, loop=False)
    bench.run(BEAT_S)
    assert [one.stopped for one in bench.seen] == [True, False]


def test_the_log_names_the_function_that_blocks_a_real_loop(caplog: pytest.LogCaptureFixture) -> None:
    """Goal: with a real loop, the log names the function that blocks it."""
    ended = asyncio.Event()
    lag = LoopLag(lambda _: ended.set())

    def culprit() -> None:
        deadline_s = time.monotonic() + 30
        while not any("culprit" in record.getMessage() for record in caplog.records):
            assert time.monotonic() < deadline_s

    async def main() -> None:
        lag.start(asyncio.get_running_loop())
        await asyncio.sleep(2 * BEAT_S)
        culprit()
        async with asyncio.timeout(30):
            await ended.wait()
        lag.stop()

    with caplog.at_level(logging.WARNING):
        asyncio.run(main())
    assert lag.longest_s >= LATE_S
    assert all(thread.name != "loop-lag" or thread.daemon for thread in threading.enumerate())


def test_beats_are_counted_by_how_late_they_came() -> None:
    """Goal: the histogram for /metrics counts every beat. Standstills are counted by their cause."""
    bench = WatchedLoop()
    bench.run(10)
    bench.now_s += 3.0
    bench.lag.check()
    bench.lag.beat()
    assert (bench.lag.count, bench.lag.stops) == (1, 1), "the thread was as late: the process was stopped"
    assert bench.lag.late.count == 10 / BEAT_S + 1
    assert dict(bench.lag.late.cumulative())["1.0"] == 10 / BEAT_S


def watch(pause: range, *, stopped: bool = False) -> tuple[list[int], list[int], list[Standstill]]:
    """Run the thread's own loop for 20 simulated seconds. The event loop stands still in the milliseconds of `pause`, and
    if `stopped` the thread does, too. Returns when the thread woke, when it logged, and the standstills."""
    woke, logged, seen = [], [], []
    now_ms, beat_ms = 0, 500
    lag = LoopLag(seen.append, lambda: now_ms / 1000)

    def wait(pause_s: float) -> bool:
        nonlocal now_ms, beat_ms
        if lag._has_logged_stack:
            logged.append(now_ms)
        wake_ms = now_ms + round(pause_s * 1000)
        if stopped and wake_ms in pause:
            wake_ms = pause.stop
        while (now_ms := pause.stop if beat_ms in pause else beat_ms) < wake_ms:
            lag.beat()
            beat_ms = now_ms // 500 * 500 + 500
        woke.append(now_ms := wake_ms)
        return now_ms > 20_000

    lag._watch(SimpleNamespace(wait=wait))
    return woke[:-1], logged, seen


def test_the_thread_wakes_once_a_second_while_the_loop_runs() -> None:
    woke, logged, seen = watch(range(0))
    assert len(woke) == 20 and not logged and not seen


@pytest.mark.parametrize("beat_ms", [5000, 5500])
def test_the_thread_notices_a_blocked_loop_and_a_short_stop_after_either_beat(beat_ms: int) -> None:
    _, logged, seen = watch(range(beat_ms, 9000))
    assert logged[0] - beat_ms <= 1000 * LATE_S + 10 and [one.stopped for one in seen] == [False]
    _, logged, seen = watch(range(beat_ms, beat_ms + 1050), stopped=True)
    assert not logged and [one.stopped for one in seen] == [True]
