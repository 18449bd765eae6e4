"""Periodic work shares its wake-ups, and is never later for it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.base.ticks import EARLY_S, until_tick_s

NOW_S = st.floats(0, 1e8)


@given(NOW_S, st.floats(0.001, 1e5))
def test_a_pause_is_only_shortened_and_never_to_nothing(now_s: float, pause_s: float) -> None:
    assert 0 < until_tick_s(now_s, pause_s) <= pause_s + EARLY_S + 1e-6


@given(NOW_S, st.sampled_from([0.5, 1.0, 2.0, 3.0, 5.0, 10.0, 60.0]), st.floats(-0.001, 0.3))
def test_a_loop_keeps_its_period_and_meets_the_others(now_s: float, pause_s: float, late_s: float) -> None:
    first_s = now_s + until_tick_s(now_s, pause_s)
    assert first_s == pytest.approx(round(2 * first_s) / 2, abs=1e-6)
    assert late_s + until_tick_s(first_s + late_s, pause_s) == pytest.approx(pause_s, abs=1e-6)
