"""No estimate of the time left is given until the rate is known."""

import random
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.base.pace import LONG_S, Forecast, Pace
from tools.clikit import progress


def estimates(remaining: Callable[[int], float], end_s: int) -> dict[int, float]:
    pace = Pace()
    return {at: left_s for at in range(end_s) if (left_s := pace.left_s(at, remaining(at))) is not None}


@given(st.integers(30, 20_000))
def test_steady_work_is_estimated_exactly_and_soon(end_s: int) -> None:
    told = estimates(lambda at: end_s - at, min(end_s, 700))
    assert min(told) <= min(LONG_S, max(9, end_s / 20 + 1))
    assert all(left_s == pytest.approx(end_s - at) for at, left_s in told.items())


def test_a_slow_beginning_gives_no_estimate() -> None:
    """Goal: a minute at a sixtieth of the later rate must not announce five hours for five minutes."""
    told = estimates(lambda at: 18_000 - min(at, 60) - 60 * max(0, at - 60), 359)
    assert told and all(left_s < 2 * (360 - at) for at, left_s in told.items())


def test_work_that_stands_still_loses_its_estimate() -> None:
    told = estimates(lambda at: 1000 - min(at, 100), 400)
    assert 100 in told and max(told) < 150


def test_a_transfer_that_begins_with_its_large_files_is_not_estimated_by_their_number(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Goal: 100 large files take 100 s, and 9,000 small ones 30 s more. No line promises a quarter of an hour."""
    now = [0.0]
    monkeypatch.setattr(progress.time, "monotonic", lambda: now[0])

    def lines(sizes: list[tuple[int, float]]) -> str:
        with progress.Transfers("restored") as transfers:
            transfers.expect(len(sizes), sum(size for size, _ in sizes))
            for size, takes_s in sizes:
                now[0] += takes_s
                transfers.advance(None, size)
                transfers.end(None, worked=True)
        return capsys.readouterr().err

    mixed = lines([(10**8, 1.0)] * 100 + [(1000, 1 / 300)] * 9000)
    assert "restored" in mixed and " min left" not in mixed and " h left" not in mixed
    assert "10 s left" in lines([(10**8, 1.0)] * 100)


def test_a_stall_after_hours_ends_the_estimate_within_a_few_steps() -> None:
    told = estimates(lambda at: 4096 - min(at, 7200) // 20, 8000)
    assert set(range(700, 7200)) <= set(told) and max(told) <= 7260


def test_what_was_done_before_a_restart_is_soon_left_out_of_the_rate() -> None:
    told = estimates(lambda at: 100 - at if at else 4096, 100)
    assert min(told) < 15 and all(left_s == pytest.approx(100 - at) for at, left_s in told.items())


SMALL, LARGE = [1000] * 10_000, [50_000_000] * 40


@pytest.mark.parametrize(("bytes_a_s", "files_a_s"), [(100e6, 200), (5e6, 80)])
@pytest.mark.parametrize(
    "sizes", [SMALL, [0] * 9000, LARGE, SMALL + LARGE, LARGE + SMALL, 2 * (SMALL + LARGE)]
)
def test_a_forecast_comes_soon_and_learns_what_files_and_bytes_cost(
    sizes: list[int], bytes_a_s: float, files_a_s: float
) -> None:
    forecast, rng, now_s, moved, total = Forecast(), random.Random(1), 0.0, 0, sum(sizes)
    ratios = []
    for done, size in enumerate(sizes[:-1], 1):
        now_s += (size / bytes_a_s + 1 / files_a_s) * rng.uniform(0.8, 1.2)
        moved += size
        left_s = forecast.left_s(now_s, (moved, done), (total - moved, len(sizes) - done))
        assert left_s or now_s < 20
        if left_s and (true_s := (total - moved) / bytes_a_s + (len(sizes) - done) / files_a_s) > 5:
            ratios.append(left_s / true_s)
    assert 1 / 5 < min(ratios) <= max(ratios) < 5 and 0.7 < ratios[-1] < 1.4


@pytest.mark.parametrize("terminal", [False, True])
def test_a_counted_transfer_of_small_files_before_a_large_one_shows_its_end(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], terminal: bool
) -> None:
    now = [0.0]
    monkeypatch.setattr(progress.time, "monotonic", lambda: now[0])
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr("sys.stderr.isatty", lambda: terminal)
    with progress.Transfers("restored", counted=True) as transfers:
        transfers.expect(60_000, 10**8)
        for _ in range(1100):
            now[0] += 0.01
            with transfers.begin("small", 10) as item:
                item.moved(10)
    assert "about 10 min left" in capsys.readouterr().err
