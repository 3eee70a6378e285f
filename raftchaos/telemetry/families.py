"""Families of the catalogue, made from samples."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily

from raftchaos.core.measures.buckets import Buckets
from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.telemetry.catalogue import BY_NAME

Family = GaugeMetricFamily | CounterMetricFamily | HistogramMetricFamily
Sample = tuple[Sequence[str], float]


def family(name: str, samples: Iterable[Sample]) -> Family:
    """The family of this name in the catalogue, with these samples. Raises KeyError for another name."""
    metric = BY_NAME[name]
    kind = CounterMetricFamily if metric.type == "counter" else GaugeMetricFamily
    made = kind(name, metric.meaning, labels=list(metric.labels))
    for labels, value in samples:
        made.add_metric(list(labels), float(value))
    return made


def single(name: str, value: float) -> Family:
    """A family without labels."""
    return family(name, [((), value)])


def by_label(name: str, values: Mapping[str, float]) -> Family:
    """A family with one label."""
    return family(name, [((key,), value) for key, value in values.items()])


def histogram(name: str, buckets: Buckets) -> Family:
    """A histogram without labels."""
    return histograms(name, {(): buckets})


def histograms(name: str, values: Mapping[Sequence[str], Buckets]) -> Family:
    """A histogram for each set of values of its labels."""
    made = _empty(name)
    for labels, buckets in values.items():
        _add(made, labels, buckets.bounds, buckets.cumulative(), buckets.total)
    return made


def milliseconds(name: str, counted: LogHistogram) -> Family:
    """A histogram in seconds, from one that another process has counted in milliseconds."""
    return labelled_milliseconds(name, {(): counted})


def labelled_milliseconds(name: str, values: Mapping[Sequence[str], LogHistogram]) -> Family:
    """The same for each set of values of its labels."""
    made, bounds = _empty(name), BY_NAME[name].buckets
    for labels, counted in values.items():
        _add(made, labels, bounds, counted.at_most([1000 * bound for bound in bounds]), counted.total / 1000)
    return made


def _empty(name: str) -> HistogramMetricFamily:
    return HistogramMetricFamily(name, BY_NAME[name].meaning, labels=list(BY_NAME[name].labels))


def _add(
    made: HistogramMetricFamily, labels: Sequence[str], bounds: Sequence[float], below: Sequence[int], total: float
) -> None:
    names = [*(str(bound) for bound in bounds), "+Inf"]
    made.add_metric(list(labels), list(zip(names, map(float, below), strict=True)), total)
