"""Histograms of durations: how many fell into each class.

They are plain integers, so counting a duration takes a fraction of a microsecond. `peer.gateway.metrics` turns them into
Prometheus histograms when it is asked.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import accumulate

REQUEST_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0)
"""Classes for requests of clients. A read from memory takes half a millisecond. A peer answers within 5 s; large bodies take
longer."""
DISK_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""Classes for operations of a disk, of which half a second counts as slow (`storage.monitor`)."""
LAG_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""Classes for delays of the event loop, of which a second counts as a standstill (`status.looplag`)."""


class Durations:
    """A histogram. `bounds_s`: the upper bound of each class in seconds, ascending; a last class counts longer durations.

    Not thread-safe: callers in several threads hold a lock around `observe`.
    """

    __slots__ = ("bounds_s", "counts", "total_s")

    def __init__(self, bounds_s: tuple[float, ...]) -> None:
        """Make an empty histogram."""
        self.bounds_s = bounds_s
        self.counts = [0] * (len(bounds_s) + 1)
        self.total_s = 0.0

    def observe(self, took_s: float) -> None:
        """Count one duration. One that equals a bound belongs to the class below it, as with Prometheus' `le`."""
        self.counts[bisect_left(self.bounds_s, took_s)] += 1
        self.total_s += took_s

    @property
    def count(self) -> int:
        """The number of durations counted, in all classes together."""
        return sum(self.counts)

    def cumulative(self) -> Iterator[tuple[str, int]]:
        """Pairs of a bound in seconds, as text, and the number of durations up to it; the last bound is +Inf."""
        names = [*map(str, self.bounds_s), "+Inf"]
        return zip(names, accumulate(self.counts), strict=True)


def quantile_s(bounds_s: Sequence[float], counts: Sequence[int], part: float) -> float | None:
    """Estimate a quantile of a histogram: `part` 0.99 is the 99th percentile. `counts` are by class, not cumulative.
    None if nothing was counted.

    Durations are assumed to be spread evenly within a class, as by Prometheus' histogram_quantile. For a quantile in
    the last class, which has no upper bound, the result is the lower bound.
    """
    left = part * sum(counts)
    below_s = 0.0
    for bound_s, count in zip(bounds_s, counts, strict=False):
        if count and left <= count:
            return below_s + (bound_s - below_s) * left / count
        left -= count
        below_s = bound_s
    return below_s if any(counts) else None
