"""Timers that do not count pauses of the process. A slow event loop only delays them."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.timers import Timers
from tests.support.effort import examples


def fire(timers: Timers) -> list[object]:
    """Return the arguments of all timers that are due, in order."""
    fired = []
    while (timer := timers.pop_due()) is not None:
        fired.append(timer[3])
    return fired


def nothing(_: object) -> None:
    """The callback of all timers here, which the tests never call."""


def test_timers_fire_in_order() -> None:
    """Goal: timers fire by deadline, and then in the order in which they were set. Cancelled ones do not fire."""
    timers = Timers(100.0, 0.1)
    for deadline, name in ((102.0, "c"), (101.0, "a"), (101.0, "b")):
        timers.at(deadline, nothing, name)
    Timers.cancel(timers.at(100.5, nothing, "x"))
    assert timers.next_clock() == 101.0
    assert timers.observe(101.05) == 0.0
    assert fire(timers) == ["a", "b"]
    timers.observe(102.0)
    assert fire(timers) == ["c"]
    assert timers.next_clock() == float("inf")


def test_a_pause_postpones_every_deadline_by_its_length() -> None:
    """Goal: a pause of the process postpones all deadlines by its length."""
    timers = Timers(0.0, 0.1)
    timers.at(0.5, nothing, "probe")
    timers.at(4.0, nothing, "suspicion")
    timers.observe(0.2)
    assert timers.observe(60.2) > 59.0
    assert timers.now == pytest.approx(0.2)
    assert fire(timers) == []
    assert timers.next_clock() == pytest.approx(60.5)
    timers.observe(timers.next_clock())
    assert fire(timers) == ["probe"]
    assert timers.next_clock() == pytest.approx(64.0)


def test_timers_fire_even_if_the_event_loop_is_always_late() -> None:
    """Goal: timers fire even if every turn of the event loop is late enough to count as a pause."""
    timers = Timers(0.0, 0.1)
    clock, fired = 0.0, 0
    timers.at(1.0, nothing, None)
    for _ in range(40):
        clock = max(clock, timers.next_clock()) + 0.5
        timers.observe(clock)
        for _timer in fire(timers):
            fired += 1
            timers.at(timers.now + 1.0, nothing, None)
    assert fired >= 15


@settings(deadline=None, max_examples=examples(100))
@given(st.lists(st.floats(0.0, 30.0), min_size=1, max_size=40), st.floats(0.0, 1e6))
def test_time_without_pauses_never_runs_backwards_or_ahead_of_the_clock(
    steps: list[float], start: float
) -> None:
    """Goal: the time without pauses never goes back and never exceeds the clock. Calling at `next_clock` always makes the
    next timer fire."""
    timers = Timers(start, 0.1)
    clock, before = start, timers.now
    timers.at(start + 1.0, nothing, None)
    for step in steps:
        clock += step
        timers.observe(clock)
        assert before <= timers.now <= clock + 1e-6
        before = timers.now
        for _timer in fire(timers):
            timers.at(timers.now + 1.0, nothing, None)
        before = timers.now
    for _ in range(5):
        clock = max(clock, timers.next_clock())
        timers.observe(clock)
        assert fire(timers) == [None]
        timers.at(timers.now + 1.0, nothing, None)
