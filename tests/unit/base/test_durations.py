"""Durations are counted in the right class of a histogram, as Prometheus defines it."""

from peer.base.durations import DISK_S, LAG_S, REQUEST_S, Durations
from peer.gateway.api.context import OPERATIONS
from peer.gateway.http.accounting import GONE, Requests


def test_a_duration_equal_to_a_bound_counts_in_that_bounds_class() -> None:
    """Goal: a duration equal to a bound counts in that bound's class (`le`), longer ones in the last class. The sum is
    exact."""
    took = Durations((0.1, 1.0))
    for seconds in (0.0, 0.1, 0.25, 1.0, 7.5):
        took.observe(seconds)
    assert list(took.cumulative()) == [("0.1", 2), ("1.0", 4), ("+Inf", 5)]
    assert took.count == 5 and took.total_s == 8.85


def test_histogram_bounds_are_strictly_increasing() -> None:
    """Goal: all sets of bounds are sorted, as the binary search needs."""
    for bounds in (REQUEST_S, DISK_S, LAG_S):
        assert list(bounds) == sorted(set(bounds))


def test_requests_are_summed_by_kind() -> None:
    """Goal: the summary counts requests by kind and errors by status. It leaves out health checks and clients that
    disconnected."""
    requests = Requests("api", OPERATIONS)
    for operation, code in (
        ("put_object", 200), ("put_object", 503), ("get_bucket", 200), ("put_bucket", 201), ("health", 503),
        ("get_object", GONE),
    ):  # fmt: skip
        requests.begun += 1
        requests.end(operation, code, 0.01)
    requests.begun += 1
    assert requests.summary() == {"PUT": 2, "bucket": 2, "GET": 1, "status 503": 1}
    assert requests.in_flight == 1
    assert set(requests.operations) == set(OPERATIONS)
