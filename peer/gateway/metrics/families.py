"""Makes Prometheus' metric families from numbers that other parts of the peer have counted.

Names follow Prometheus' rules: base units (seconds, bytes), and `_total` at the end of counters.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily

from peer.base.durations import Durations

if TYPE_CHECKING:
    from prometheus_client import Metric

Families = Iterator["Metric"]
Samples = Mapping[str, float] | Iterable[tuple[tuple[str, ...], float]]
"""Pairs of the labels' values, in their order, and the number. With one label, also a mapping from its values."""


def gauge(name: str, text: str, value: float) -> Metric:
    """A family without labels, for a value that can rise and fall. `text` is its HELP line."""
    return GaugeMetricFamily(name, text, value=value)


def gauges(name: str, text: str, labels: Iterable[str], samples: Samples) -> Metric:
    """A family with labels, for values that can rise and fall. `text` is its HELP line, `labels` the labels' names."""
    return _filled(GaugeMetricFamily(name, text, labels=list(labels)), samples)


def counter(name: str, text: str, value: float) -> Metric:
    """A family without labels, for a number that only grows. `text` is its HELP line. `name` has no `_total`; the
    sample's name gets it."""
    return CounterMetricFamily(name, text, value=value)


def counters(name: str, text: str, labels: Iterable[str], samples: Samples) -> Metric:
    """A family with labels, for numbers that only grow. `text` is its HELP line, `labels` the labels' names. `name` has
    no `_total`; the samples' names get it."""
    return _filled(CounterMetricFamily(name, text, labels=list(labels)), samples)


def histogram(
    name: str, text: str, labels: Iterable[str], samples: Iterable[tuple[tuple[str, ...], Durations]]
) -> Metric:
    """A family with labels, for histograms of durations in seconds. `text` is its HELP line, `labels` the labels'
    names. Each sample is (the labels' values, the histogram)."""
    family = HistogramMetricFamily(name, text, labels=list(labels))
    for values, took in samples:
        family.add_metric(values, list(took.cumulative()), took.total_s)
    return family


def _filled(family: GaugeMetricFamily | CounterMetricFamily, samples: Samples) -> Metric:
    pairs = [((one,), number) for one, number in samples.items()] if isinstance(samples, Mapping) else samples
    for values, number in pairs:
        family.add_metric(values, number)
    return family
