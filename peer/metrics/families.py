"""Makes Prometheus' metric families from numbers that other parts of the peer have counted.

Names follow Prometheus' rules: base units (seconds, bytes), and `_total` at the end of counters.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily

from peer.base.durations import Durations

if TYPE_CHECKING:
    from prometheus_client import Metric

Families = Iterator["Metric"]
Sample = tuple[tuple[str, ...], float]
"""One sample: the values of the family's labels, in their order, and the number."""


def gauge(name: str, text: str, value: float) -> Metric:
    """A family without labels, for a value that can rise and fall. `text` is its HELP line."""
    return GaugeMetricFamily(name, text, value=value)


def gauges(name: str, text: str, labels: Iterable[str], samples: Iterable[Sample]) -> Metric:
    """A family with labels, for values that can rise and fall. `text` is its HELP line, `labels` the labels' names."""
    family = GaugeMetricFamily(name, text, labels=list(labels))
    for values, number in samples:
        family.add_metric(values, number)
    return family


def counter(name: str, text: str, value: float) -> Metric:
    """A family without labels, for a number that only grows. `text` is its HELP line. `name` has no `_total`; the
    sample's name gets it."""
    return CounterMetricFamily(name, text, value=value)


def counters(name: str, text: str, labels: Iterable[str], samples: Iterable[Sample]) -> Metric:
    """A family with labels, for numbers that only grow. `text` is its HELP line, `labels` the labels' names. `name` has
    no `_total`; the samples' names get it."""
    family = CounterMetricFamily(name, text, labels=list(labels))
    for values, number in samples:
        family.add_metric(values, number)
    return family


def histogram(
    name: str, text: str, labels: Iterable[str], samples: Iterable[tuple[tuple[str, ...], Durations]]
) -> Metric:
    """A family with labels, for histograms of durations in seconds. `text` is its HELP line, `labels` the labels'
    names. Each sample is (the labels' values, the histogram)."""
    family = HistogramMetricFamily(name, text, labels=list(labels))
    for values, took in samples:
        family.add_metric(values, list(took.cumulative()), took.total_s)
    return family


def each(numbers: Mapping[str, float]) -> Iterator[Sample]:
    """The samples of a family with one label, from a mapping of label value -> number."""
    return (((name,), number) for name, number in numbers.items())


def one_of(states: Iterable[str], present: str) -> Iterator[Sample]:
    """The samples of a family whose one label is a state: 1 for the present state, 0 for the others."""
    return (((state,), float(state == present)) for state in states)
