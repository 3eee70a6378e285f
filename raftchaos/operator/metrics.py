"""The operator's Prometheus metrics."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, Protocol

from prometheus_client import CollectorRegistry, Counter, Histogram, disable_created_metrics, generate_latest
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from raftchaos.common import limits
from raftchaos.monitoring.metrics.catalog.metric import OTHER
from raftchaos.monitoring.metrics.catalog.operator import DURATION_BUCKETS, ERROR_TYPES, EVENTS, METRICS
from raftchaos.operator.reconcile import ExperimentResource
from raftchaos.operator.suite_status import SuiteStatus

_PREFIX: Final = "raftchaos_operator_"
_METRICS_BY_NAME: Final = {metric.name: metric for metric in METRICS}


class _Suite(Protocol):
    """A ChaosSuite resource."""

    @property
    def status(self) -> SuiteStatus:
        """The parsed `status` field."""


class OperatorMetrics:
    """The operator's metrics: counters that accumulate from its start, and gauges for the current experiments."""

    def __init__(self) -> None:
        # Omit the `_created` series, for consistency with the metrics of raftchaos peers.
        disable_created_metrics()  # type: ignore[no-untyped-call]
        self._registry = CollectorRegistry(auto_describe=False)
        self._reconciliations = self._create_metric(Counter, "reconciliations_total")
        self._errors = self._create_metric(Counter, "reconciliation_errors_total")
        self._durations = self._create_metric(Histogram, "reconciliation_duration_seconds", buckets=DURATION_BUCKETS)
        self._events = self._create_metric(Counter, "crd_events_total")
        # Create every labeled series now, so that it is exported with the value 0 before its first increment.
        for code in ERROR_TYPES:
            self._errors.labels(code)
        for event in EVENTS:
            self._events.labels(event)

    def register_gauges(
        self,
        experiments: Callable[[], Iterable[ExperimentResource]],
        suites: Callable[[], Iterable[_Suite]],
        is_leader: Callable[[], bool],
    ) -> None:
        """Register the gauges. Their values are computed at each scrape by calling these functions."""
        self._registry.register(_GaugeCollector(experiments, suites, is_leader))

    def record_reconciliation(self, seconds: float) -> None:
        """Count one attempt to reconcile a resource, and record its duration."""
        self._reconciliations.inc()
        self._durations.observe(seconds)

    def record_error(self, code: str) -> None:
        """Count a failed reconciliation under its error code."""
        self._errors.labels(code if code in ERROR_TYPES else OTHER).inc()

    def record_watch_event(self, event_type: str) -> None:
        """Count a watch event from the API server under its type."""
        if event_type in EVENTS:
            self._events.labels(event_type).inc()

    def render(self) -> bytes:
        """Return all metrics in the Prometheus text format."""
        return generate_latest(self._registry)

    def _create_metric[M: (Counter, Histogram)](self, metric_class: type[M], name: str, **options: Any) -> M:
        metric = _METRICS_BY_NAME[_PREFIX + name]
        return metric_class(metric.name, metric.description, list(metric.labels), registry=self._registry, **options)


class _GaugeCollector(Collector):
    """Computes the gauges at each scrape, so that the series of an experiment disappear when it ends."""

    def __init__(
        self,
        experiments: Callable[[], Iterable[ExperimentResource]],
        suites: Callable[[], Iterable[_Suite]],
        is_leader: Callable[[], bool],
    ) -> None:
        self._experiments = experiments
        self._suites = suites
        self._is_leader = is_leader

    def collect(self) -> Iterator[GaugeMetricFamily]:
        active_resources = [
            resource
            for resource in self._experiments()
            if resource.status.phase is None or not resource.status.phase.is_final
        ]
        newest_resources = sorted(active_resources, key=lambda resource: resource.created_at, reverse=True)[
            : limits.MAX_TASK_SERIES
        ]
        yield _gauge("leader", [((), self._is_leader())])
        yield _gauge("active_orchestrations", [((), len(active_resources))])
        yield _gauge("refused_suites", [((), sum(suite.status.phase == "Refused" for suite in self._suites()))])
        yield _gauge(
            "orchestration_progress",
            [(resource.namespaced_name, (resource.status.progress or 0) / 100) for resource in newest_resources],
        )
        yield _gauge(
            "orchestration_step",
            [(resource.namespaced_name, resource.status.current_step or 0) for resource in newest_resources],
        )
        yield _gauge(
            "orchestration_failed_steps",
            [(resource.namespaced_name, len(resource.status.failed_steps or ())) for resource in newest_resources],
        )


def _gauge(name: str, samples: Iterable[tuple[tuple[str, ...], float]]) -> GaugeMetricFamily:
    metric = _METRICS_BY_NAME[_PREFIX + name]
    gauge = GaugeMetricFamily(metric.name, metric.description, labels=list(metric.labels))
    for labels, value in samples:
        gauge.add_metric(labels, float(value))
    return gauge
