"""The three ways to ask a `Backoff` for its pauses agree."""

from itertools import islice

from atoll.base.backoff import Backoff


def test_pauses_grow_to_their_bound_and_stay_there() -> None:
    backoff, expected = Backoff(0.5, 5.0, factor=3.0), [0.5, 1.5, 4.5, 5.0, 5.0]
    assert list(islice(backoff.pauses(), 5)) == expected
    assert [backoff.pause_s(earlier) for earlier in range(5)] == expected
    assert [backoff.after(last_s) for last_s in (0.0, *expected[:-1])] == expected
    assert backoff.pause_s(10**9) == 5.0


def test_each_pause_takes_one_random_number_and_jitter_does_not_add_up() -> None:
    draws = iter([0.0, 1.0, 0.5, 0.25])
    pauses = Backoff(1.0, jitter=(0.5, 1.5)).pauses(draws.__next__)
    assert list(islice(pauses, 3)) == [0.5, 3.0, 4.0]
    assert list(draws) == [0.25]
