"""The operator's Prometheus metrics."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, TypeVar

from prometheus_client import CollectorRegistry, Counter, Histogram, disable_created_metrics, generate_latest
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from raftchaos import limits
from raftchaos.operator.deciding import Resource
from raftchaos.telemetry.catalogue.metric import OTHER
from raftchaos.telemetry.catalogue.operator import DURATION_BUCKETS, ERROR_TYPES, EVENTS, METRICS

_PREFIX: Final = "raftchaos_operator_"
_CATALOGUE: Final = {metric.name: metric for metric in METRICS}

M = TypeVar("M", Counter, Histogram)


class OperatorMetrics:
    """The counters of this operator since it started, and the gauges of its current experiments."""

    def __init__(self) -> None:
        # The metrics of peers have no `_created` series either.
        disable_created_metrics()  # type: ignore[no-untyped-call]
        self._registry = CollectorRegistry(auto_describe=False)
        self._tries = self._made(Counter, "reconciliations_total")
        self._errors = self._made(Counter, "reconciliation_errors_total")
        self._seconds = self._made(Histogram, "reconciliation_duration_seconds", buckets=DURATION_BUCKETS)
        self._events = self._made(Counter, "crd_events_total")
        for code in ERROR_TYPES:
            self._errors.labels(code)
        for event in EVENTS:
            self._events.labels(event)

    def show(self, experiments: Callable[[], Iterable[Resource]], is_leader: Callable[[], bool]) -> None:
        """Add the gauges, which call these functions at each scrape."""
        self._registry.register(_Now(experiments, is_leader))

    def tried(self, seconds: float) -> None:
        """Count one attempt to reconcile a resource, and its duration."""
        self._tries.inc()
        self._seconds.observe(seconds)

    def failed(self, code: str) -> None:
        """Count a failed reconciliation under its error code."""
        self._errors.labels(code if code in ERROR_TYPES else OTHER).inc()

    def told(self, event_type: str) -> None:
        """Count a watch event from the API server under its type."""
        if event_type in EVENTS:
            self._events.labels(event_type).inc()

    def text(self) -> bytes:
        """Return all metrics in the Prometheus text format."""
        return generate_latest(self._registry)

    def _made(self, metric_class: type[M], name: str, **options: Any) -> M:
        metric = _CATALOGUE[_PREFIX + name]
        return metric_class(metric.name, metric.meaning, list(metric.labels), registry=self._registry, **options)


class _Now(Collector):
    """Computes the gauges at each scrape, so that the series of an experiment disappear when it ends."""

    def __init__(self, experiments: Callable[[], Iterable[Resource]], is_leader: Callable[[], bool]) -> None:
        self._experiments = experiments
        self._leads = is_leader

    def collect(self) -> Iterator[GaugeMetricFamily]:
        active = [
            resource
            for resource in self._experiments()
            if resource.status.phase is None or not resource.status.phase.ended
        ]
        newest = sorted(active, key=lambda resource: resource.created, reverse=True)[: limits.TASK_SERIES]
        yield _gauge("leader", [((), self._leads())])
        yield _gauge("active_orchestrations", [((), len(active))])
        yield _gauge(
            "orchestration_progress", [(resource.place, (resource.status.progress or 0) / 100) for resource in newest]
        )
        yield _gauge("orchestration_step", [(resource.place, resource.status.current_step or 0) for resource in newest])
        yield _gauge(
            "orchestration_failed_steps",
            [(resource.place, len(resource.status.failed_steps or ())) for resource in newest],
        )


def _gauge(name: str, samples: Iterable[tuple[tuple[str, ...], float]]) -> GaugeMetricFamily:
    metric = _CATALOGUE[_PREFIX + name]
    gauge = GaugeMetricFamily(metric.name, metric.meaning, labels=list(metric.labels))
    for labels, value in samples:
        gauge.add_metric(labels, float(value))
    return gauge
