"""Runs the anomaly detectors once on each completed minute of a recording, and collects their incidents.

Steps last ten seconds for the cascade detector, and a minute for all others.
"""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.anomalies.cascade import CascadeDetector, RequestCounts
from raftchaos.analytics.anomalies.counts import WARMUP_MINUTES as COUNT_WARMUP_MINUTES
from raftchaos.analytics.anomalies.counts import CountDetector
from raftchaos.analytics.anomalies.drift import Degradation, DriftDetector, ErrorRatio, Latency, Measure
from raftchaos.analytics.anomalies.errors import ErrorRateDetector
from raftchaos.analytics.anomalies.exhaustion import ExhaustionDetector
from raftchaos.analytics.anomalies.incidents import IncidentTracker
from raftchaos.analytics.anomalies.latency import WARMUP_MINUTES as LATENCY_WARMUP_MINUTES
from raftchaos.analytics.anomalies.latency import LatencyDetector
from raftchaos.analytics.anomalies.signal import Signal
from raftchaos.analytics.anomalies.warm_up import WarmUpDetector
from raftchaos.analytics.recording.faults import TimeRange
from raftchaos.analytics.recording.metrics import CLUSTER_EVENT_METRICS
from raftchaos.analytics.recording.recovery import AffectedPeriods
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.analytics.results.recorded_metrics import FULL_PERCENT, storage_of, with_endpoint, with_proxy
from raftchaos.analytics.results.views import Anomaly, AnomalyType
from raftchaos.analytics.series import Floats
from raftchaos.common import limits

MINUTE: Final = 60
CASCADE_STEP_SECONDS: Final = 10
HOUR: Final = 3600
MAX_BACKLOG_SECONDS: Final = 2 * 86_400
"""The recording keeps per-minute data for only this long, so older minutes cannot be analyzed."""
REQUEST_EVENTS_METRIC: Final = "events.request"
_LATENCY_METRIC: Final = "latency_p95"
_DRIFT_MEASURES: Final[Mapping[str, Measure]] = {_LATENCY_METRIC: Latency(), "error_ratio": ErrorRatio()}


class _Scope(NamedTuple):
    """A part of the traffic: that of one proxy, that of one endpoint, or all traffic if it names neither."""

    proxy: str | None = None
    endpoint: str = ""

    def metric(self, name: str) -> str:
        """Return the name of a metric for this part of the traffic."""
        return with_endpoint(name, self.endpoint) if self.endpoint else with_proxy(name, self.proxy)

    @property
    def request_metric(self) -> str:
        """The metric that counts the requests of this part."""
        return self.metric("requests") if self.proxy or self.endpoint else REQUEST_EVENTS_METRIC


class IncidentDetector:
    """Online anomaly detection for one recording. Each minute is analyzed once, without waiting for later data.

    The following are monitored:

    - the number of events, in total and by type, and the requests of each proxy, for spikes and unexpected quiet;
    - the 95th percentile of latency and the error ratio of each proxy and of the busiest endpoints, for sudden and for
      gradual rises. The sum over all proxies is not used, because calls to dependencies would dilute it;
    - the host's resources;
    - the spread of errors from one endpoint to another.

    Events of the raftchaos cluster itself (`CLUSTER_EVENT_METRICS`) are excluded, so that starting an experiment is not
    reported as a spike.
    """

    def __init__(self, analytics: ChaosAnalytics, node: str = "") -> None:
        self._analytics = analytics
        self.node = node
        self._analyzed_until_by_step: dict[int, float] = {}
        self._count_detectors: dict[str, CountDetector] = {}
        self._latency_detectors: dict[str, LatencyDetector] = {}
        self._error_detectors: dict[_Scope, ErrorRateDetector] = {}
        self._warm_up_detectors: dict[tuple[str, _Scope], WarmUpDetector] = {}
        self._drift_detectors: dict[tuple[str, _Scope], DriftDetector] = {}
        self.affected_periods = AffectedPeriods(analytics)
        """The periods that injected faults affected. The search for gradual rises leaves them out."""
        self._resource_detectors: dict[str, ExhaustionDetector] = {}
        self._cascade_detector = CascadeDetector("error_ratio", CASCADE_STEP_SECONDS)
        self.incidents = IncidentTracker()

    def advance(self) -> list[Anomaly]:
        """Analyze the steps that have completed since the last call, and return the incidents that changed."""
        changed: dict[str, Anomaly] = {}
        present = self._analytics.present
        latest_plausible = present + limits.MAX_EVENT_CLOCK_SKEW
        clock_was_set_back = any(until > latest_plausible for until in self._analyzed_until_by_step.values())
        if clock_was_set_back:
            self._analyzed_until_by_step = {
                step: math.floor(present / step) * step for step in self._analyzed_until_by_step
            }
            changed.update({incident.id: incident for incident in self.incidents.on_clock_set_back(present)})
        changed.update({incident.id: incident for incident in self._analyze_minutes()})
        changed.update({incident.id: incident for incident in self._analyze_cascades()})
        return list(changed.values())

    @property
    def analyzed_until(self) -> float:
        """The end of the last analyzed minute, or 0 if there is none."""
        return self._analyzed_until_by_step.get(MINUTE, 0.0)

    def latency_degradation(self, proxy: str | None = None) -> Degradation | None:
        """Return the lasting rise of a proxy's latency in the last analyzed minute, if there is one.

        That latency also rises when slow endpoints get a larger share of the requests. That is no degradation, so if
        the proxy has monitored endpoints, at least one of them must have become slower too.

        Args:
            proxy: One of the recording's `traffic_sources`.
        """
        by_scope = {
            scope: detector.degradation
            for (metric, scope), detector in self._drift_detectors.items()
            if metric == _LATENCY_METRIC
        }
        of_endpoints = [
            degradation
            for scope, degradation in by_scope.items()
            if scope.endpoint and proxy in (None, self._analytics.proxy_of(scope.endpoint))
        ]
        return by_scope.get(_Scope(proxy)) if not of_endpoints or any(of_endpoints) else None

    # ---- Internals

    def _take_pending_range(self, step: int) -> tuple[float, float]:
        """Return the start and end of the completed steps that have not been analyzed, and mark them as analyzed."""
        end = self._analytics.complete_until(step)
        start = self._analyzed_until_by_step.get(step, math.floor(self._analytics.start_time / step) * step)
        start = max(start, end - MAX_BACKLOG_SECONDS if step == MINUTE else end - HOUR)
        self._analyzed_until_by_step[step] = max(start, end)
        return start, end

    def _analyze_minutes(self) -> Iterable[Anomaly]:
        start, end = self._take_pending_range(MINUTE)
        excluded = self.affected_periods.measure() if start < end else []
        # Analyze one hour at a time, because the recording's cache of decompressed latency histograms holds 60 minutes.
        while start < end:
            yield from self._analyze_hour(start, min(end, start + HOUR), excluded)
            start += HOUR

    def _analyze_hour(self, start: float, end: float, excluded: Sequence[TimeRange]) -> Iterable[Anomaly]:
        sources = [_Scope(proxy) for proxy in self._analytics.traffic_sources()]
        scopes = [*sources, *self._endpoint_scopes()]
        detectors = self._refresh_detectors(sources, scopes)
        # The counts of partly recorded minutes would be too low.
        values_by_metric = {
            metric: self._analytics.series(
                metric, start, end, MINUTE, complete_steps_only=metric in self._count_detectors
            ).values
            for metric in detectors
        }
        for metric in CLUSTER_EVENT_METRICS.intersection(self._analytics.metrics()):
            values_by_metric["total_events"] = (
                values_by_metric["total_events"] - self._analytics.series(metric, start, end, MINUTE).values
            )
        request_counts = self._request_counts(scopes, start, end, MINUTE)
        drift_inputs = self._drift_inputs(start, end, excluded)
        for index in range(round((end - start) / MINUTE)):
            time = start + index * MINUTE
            for metric, (update, service) in detectors.items():
                yield from self._record_signal(update(time, float(values_by_metric[metric][index])), service)
            for (metric, scope), detector in self._warm_up_detectors.items():
                _, requests = request_counts[scope]
                signal = detector.update(time, float(values_by_metric[metric][index]), float(requests[index]))
                yield from self._record_signal(signal, scope.endpoint)
            for scope, (error_counts, requests) in request_counts.items():
                signal = self._error_detectors[scope].update(time, float(error_counts[index]), float(requests[index]))
                yield from self._record_signal(signal, scope.endpoint)
            for (metric, scope), (values, requests) in drift_inputs.items():
                signal = self._drift_detectors[metric, scope].update(time, float(values[index]), float(requests[index]))
                yield from self._record_signal(signal, scope.endpoint)
            yield from self.incidents.advance(time)

    def _endpoint_scopes(self) -> list[_Scope]:
        return [_Scope(endpoint=endpoint) for endpoint in self._analytics.busiest_endpoints()]

    def _refresh_detectors(
        self, sources: Sequence[_Scope], scopes: Sequence[_Scope]
    ) -> Mapping[str, tuple[Callable[[float, float], Signal | None], str]]:
        """Create the missing detectors for the requests of `sources` and the quality of `scopes`, and drop the others.

        For the detectors that take one value per minute, return a mapping from the metric to the `update` method and
        the endpoint, which is "" unless the metric is that of one. Incidents report the endpoint as their service.
        """
        other_event_metrics = [
            metric
            for metric in self._analytics.metrics()
            if metric.startswith("events.") and metric not in (REQUEST_EVENTS_METRIC, *CLUSTER_EVENT_METRICS)
        ]
        request_metrics = {source.request_metric: source for source in sources}
        latency_metrics = {scope.metric(_LATENCY_METRIC): scope for scope in scopes}
        self._count_detectors = {
            name: self._count_detectors.get(name) or CountDetector(name)
            for name in ["total_events", *request_metrics, *other_event_metrics]
        }
        self._latency_detectors = {
            name: self._latency_detectors.get(name) or LatencyDetector(name) for name in latency_metrics
        }
        self._error_detectors = {
            scope: self._error_detectors.get(scope) or ErrorRateDetector(scope.metric("error_ratio"))
            for scope in scopes
        }
        self._warm_up_detectors = {
            (name, scope): self._warm_up_detectors.get((name, scope)) or WarmUpDetector(anomaly_type, name, minutes)
            for metrics, anomaly_type, minutes in (
                (request_metrics, AnomalyType.EVENT_SPIKE, COUNT_WARMUP_MINUTES),
                (latency_metrics, AnomalyType.LATENCY, LATENCY_WARMUP_MINUTES),
            )
            for name, scope in metrics.items()
        }
        self._drift_detectors = {
            (metric, scope): self._drift_detectors.get((metric, scope)) or DriftDetector(scope.metric(metric), measure)
            for metric, measure in _DRIFT_MEASURES.items()
            for scope in scopes
        }
        self._resource_detectors = {
            metric: self._resource_detectors.get(metric) or ExhaustionDetector(metric, FULL_PERCENT)
            for metric in self._analytics.resources()
        }
        endpoint_by_metric = {name: scope.endpoint for name, scope in latency_metrics.items()}
        detectors = self._count_detectors | self._latency_detectors | self._resource_detectors
        return {name: (detector.update, endpoint_by_metric.get(name, "")) for name, detector in detectors.items()}

    def _drift_inputs(
        self, start: float, end: float, excluded: Sequence[TimeRange]
    ) -> dict[tuple[str, _Scope], tuple[Floats, Floats]]:
        """Return each drift detector's values and numbers of requests per minute, without the `excluded` periods.

        The number of requests is NaN only where faults hide the traffic, and 0 where nothing was recorded.
        """

        def read(metric: str, scope: _Scope, periods: Sequence[TimeRange]) -> Floats:
            return self._analytics.series(scope.metric(metric), start, end, MINUTE, excluded=periods).values

        requests = {
            scope: np.where(read("requests", scope, ()) > 0, read("requests", scope, excluded), 0.0)
            for scope in {scope for _, scope in self._drift_detectors}
        }
        return {
            (metric, scope): (read(metric, scope, excluded), requests[scope]) for metric, scope in self._drift_detectors
        }

    def _request_counts(
        self, scopes: Iterable[_Scope], start: float, end: float, step: int
    ) -> dict[_Scope, tuple[Floats, Floats]]:
        """Return the numbers of failed and of all requests per step, for each scope."""
        counts = {}
        for scope in scopes:
            requests = self._analytics.series(scope.metric("requests"), start, end, step).values
            error_ratios = self._analytics.series(scope.metric("error_ratio"), start, end, step).values
            counts[scope] = (np.nan_to_num(error_ratios * requests), np.nan_to_num(requests))
        return counts

    def _analyze_cascades(self) -> Iterable[Anomaly]:
        """Detect errors that spread from endpoint to endpoint, in steps of ten seconds."""
        start, end = self._take_pending_range(CASCADE_STEP_SECONDS)
        if start >= end:
            return
        request_counts = self._request_counts(self._endpoint_scopes(), start, end, CASCADE_STEP_SECONDS)
        for index in range(round((end - start) / CASCADE_STEP_SECONDS)):
            time = start + index * CASCADE_STEP_SECONDS
            counts = {
                scope.endpoint: RequestCounts(float(error_counts[index]), float(requests[index]))
                for scope, (error_counts, requests) in request_counts.items()
                if requests[index] > 0
            }
            yield from self._record_signal(self._cascade_detector.update(time, counts), "")

    def _record_signal(self, signal: Signal | None, service: str) -> Iterable[Anomaly]:
        if signal is not None:
            suspects = [fault for fault in self._analytics.faults if fault.can_move(storage_of(signal.metric))]
            yield from self.incidents.observe(signal, suspects, node=self.node, service=service)
