"""Metric families as plain values, and their rendering with prometheus_client.

Plain values are far cheaper to build and to compare than the library's objects, which only a changed family needs. The
type, labels and description of each metric are looked up by its name in the `catalog` package.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from prometheus_client import generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from raftchaos.common.counters.histogram import FixedBucketHistogram, LogHistogram
from raftchaos.monitoring.metrics.catalog import BY_NAME

Sample = tuple[Sequence[str], float]
"""The label values of one series, and its value."""


class HistogramSample(NamedTuple):
    """The label values of one histogram, and its content."""

    labels: Sequence[str]
    bounds: Sequence[float]
    cumulative_counts: Sequence[int]
    """The number of observations up to each bound, followed by the number of all."""
    total: float


class Family(NamedTuple):
    """A Prometheus metric with all of its series."""

    name: str
    samples: Sequence[Sample] = ()
    """The series of a counter or a gauge."""
    histograms: Sequence[HistogramSample] = ()


def family(name: str, samples: Iterable[Sample]) -> Family:
    """Return a counter or gauge with the given samples."""
    return Family(name, list(samples))


def unlabeled(name: str, value: float) -> Family:
    """Return a counter or gauge without labels."""
    return family(name, [((), value)])


def by_label(name: str, values: Mapping[str, float]) -> Family:
    """Return a counter or gauge with one label. `values` maps each label value to the value of its series."""
    return family(name, [((label_value,), value) for label_value, value in values.items()])


def histogram(name: str, buckets: FixedBucketHistogram) -> Family:
    """Return a histogram without labels."""
    return histograms(name, {(): buckets})


def histograms(name: str, values: Mapping[Sequence[str], FixedBucketHistogram]) -> Family:
    """Return a family with one histogram for each combination of label values."""
    samples = [
        HistogramSample(labels, buckets.bounds, buckets.cumulative(), buckets.total)
        for labels, buckets in values.items()
    ]
    return Family(name, histograms=samples)


def histogram_from_ms(name: str, histogram_ms: LogHistogram) -> Family:
    """Return an unlabeled histogram in seconds, converted from a histogram in milliseconds."""
    return histograms_from_ms(name, {(): histogram_ms})


def histograms_from_ms(name: str, values: Mapping[Sequence[str], LogHistogram]) -> Family:
    """Return a family of histograms in seconds.

    `values` maps each combination of label values to a histogram in milliseconds.
    """
    bounds = BY_NAME[name].buckets
    bounds_ms = [1000 * bound for bound in bounds]
    samples = [
        HistogramSample(labels, bounds, histogram_ms.cumulative_counts(bounds_ms), histogram_ms.total / 1000)
        for labels, histogram_ms in values.items()
    ]
    return Family(name, histograms=samples)


def render(values: Family) -> bytes:
    """Return a family in the Prometheus text format. Raise KeyError if its name is not in the catalog."""
    return generate_latest(_FamilyCollector(values))


class _FamilyCollector(Collector):
    """A prometheus_client collector of one family that is already computed."""

    def __init__(self, values: Family) -> None:
        self._values = values

    def collect(self) -> list[Metric]:
        """Return the family as the library's object."""
        name = self._values.name
        metric = BY_NAME[name]
        if metric.type == "histogram":
            histogram_family = HistogramMetricFamily(name, metric.description, labels=list(metric.labels))
            for sample in self._values.histograms:
                bucket_labels = [*map(str, sample.bounds), "+Inf"]
                buckets = list(zip(bucket_labels, map(float, sample.cumulative_counts), strict=True))
                histogram_family.add_metric(sample.labels, buckets, sample.total)
            return [histogram_family]
        family_class = CounterMetricFamily if metric.type == "counter" else GaugeMetricFamily
        metric_family = family_class(name, metric.description, labels=list(metric.labels))
        for labels, value in self._values.samples:
            metric_family.add_metric(labels, float(value))
        return [metric_family]
