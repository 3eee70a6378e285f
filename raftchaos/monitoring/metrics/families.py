"""Builders of prometheus_client's metric families.

The builders look up the type, labels and description of each metric by its name in the `catalog` package.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily

from raftchaos.common.counters.histogram import FixedBucketHistogram, LogHistogram
from raftchaos.monitoring.metrics.catalog import BY_NAME

Family = GaugeMetricFamily | CounterMetricFamily | HistogramMetricFamily
"""A Prometheus metric with all of its series."""
Sample = tuple[Sequence[str], float]
"""The label values of one series, and its value."""


def family(name: str, samples: Iterable[Sample]) -> Family:
    """Return a counter or gauge with the given samples. Raise KeyError if the name is not in the catalog."""
    metric = BY_NAME[name]
    family_class = CounterMetricFamily if metric.type == "counter" else GaugeMetricFamily
    metric_family = family_class(name, metric.description, labels=list(metric.labels))
    for labels, value in samples:
        metric_family.add_metric(list(labels), float(value))
    return metric_family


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
    metric_family = _empty_histogram(name)
    for labels, series_histogram in values.items():
        _add_histogram(
            metric_family, labels, series_histogram.bounds, series_histogram.cumulative(), series_histogram.total
        )
    return metric_family


def histogram_from_ms(name: str, histogram_ms: LogHistogram) -> Family:
    """Return an unlabeled histogram in seconds, converted from a histogram in milliseconds."""
    return histograms_from_ms(name, {(): histogram_ms})


def histograms_from_ms(name: str, values: Mapping[Sequence[str], LogHistogram]) -> Family:
    """Return a family of histograms in seconds.

    `values` maps each combination of label values to a histogram in milliseconds.
    """
    metric_family = _empty_histogram(name)
    bounds = BY_NAME[name].buckets
    for labels, histogram_ms in values.items():
        _add_histogram(
            metric_family,
            labels,
            bounds,
            histogram_ms.cumulative_counts([1000 * bound for bound in bounds]),
            histogram_ms.total / 1000,
        )
    return metric_family


def _empty_histogram(name: str) -> HistogramMetricFamily:
    return HistogramMetricFamily(name, BY_NAME[name].description, labels=list(BY_NAME[name].labels))


def _add_histogram(
    metric_family: HistogramMetricFamily,
    labels: Sequence[str],
    bounds: Sequence[float],
    cumulative_counts: Sequence[int],
    total: float,
) -> None:
    bucket_labels = [*(str(bound) for bound in bounds), "+Inf"]
    metric_family.add_metric(list(labels), list(zip(bucket_labels, map(float, cumulative_counts), strict=True)), total)
