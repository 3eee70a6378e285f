"""Runs the anomaly detectors once on each completed minute of a recording, and collects their incidents.

A *recording* (`ChaosAnalytics`) stores the history of all metrics. A *step* is the time that one value covers: ten
seconds for the cascade detector, and a minute for all others. A detector emits a *signal* for each anomalous step.
Consecutive signals of the same kind form an *incident*, which the API calls an anomaly.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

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
from raftchaos.analytics.results.recorded_metrics import EXHAUSTIBLE_RESOURCES, with_endpoint
from raftchaos.analytics.results.views import Anomaly, AnomalyType
from raftchaos.analytics.series import Floats
from raftchaos.common import limits

MINUTE: Final = 60
CASCADE_STEP_SECONDS: Final = 10
HOUR: Final = 3600
MAX_BACKLOG_SECONDS: Final = 2 * 86_400
"""The recording keeps per-minute data for only this long, so older minutes cannot be analyzed."""
REQUEST_EVENTS_METRIC: Final = "events.request"
RESOURCE_LIMITS: Final = dict.fromkeys(EXHAUSTIBLE_RESOURCES, 100.0)
"""The limit, in percent, of each resource that can run out."""
_LATENCY_METRIC: Final = "latency_p95"
_DRIFT_MEASURES: Final[Mapping[str, Measure]] = {_LATENCY_METRIC: Latency(), "error_ratio": ErrorRatio()}


class IncidentDetector:
    """Online anomaly detection for one recording. Each minute is analyzed once, without waiting for later data.

    The following are monitored:

    - the number of events, in total and by type, for spikes and unexpected quiet;
    - the 95th percentile of latency and the error ratio, overall and for each of the busiest endpoints, for sudden and
      for gradual rises;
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
        self._error_detectors: dict[str, ErrorRateDetector] = {}
        self._warm_up_detectors: dict[tuple[str, str], WarmUpDetector] = {}
        self._drift_detectors: dict[tuple[str, str], DriftDetector] = {}
        self.affected_periods = AffectedPeriods(analytics)
        """The periods that injected faults affected. The search for gradual rises leaves them out."""
        self._resource_detectors = {
            metric: ExhaustionDetector(metric, limit) for metric, limit in RESOURCE_LIMITS.items()
        }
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

    @property
    def latency_degradation(self) -> Degradation | None:
        """The lasting rise of the overall latency in the last analyzed minute, if there is one.

        The overall latency also rises when slow endpoints get a larger share of the requests. That is no degradation,
        so if endpoints are known, at least one of them must have become slower too.
        """
        by_endpoint = {
            endpoint: detector.degradation
            for (metric, endpoint), detector in self._drift_detectors.items()
            if metric == _LATENCY_METRIC
        }
        overall = by_endpoint.pop("", None)
        return overall if not by_endpoint or any(by_endpoint.values()) else None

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
        detectors = self._refresh_detectors()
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
        request_counts = self._request_counts(start, end)
        self._error_detectors = {
            endpoint: self._error_detectors.get(endpoint) or ErrorRateDetector(with_endpoint("error_ratio", endpoint))
            for endpoint in request_counts
        }
        drift_inputs = self._drift_inputs(start, end, excluded)
        for index in range(round((end - start) / MINUTE)):
            time = start + index * MINUTE
            for metric, (update, service) in detectors.items():
                yield from self._record_signal(update(time, float(values_by_metric[metric][index])), service)
            for (metric, endpoint), detector in self._warm_up_detectors.items():
                _, requests = request_counts[endpoint]
                signal = detector.update(time, float(values_by_metric[metric][index]), float(requests[index]))
                yield from self._record_signal(signal, endpoint)
            for endpoint, (error_counts, requests) in request_counts.items():
                yield from self._record_signal(
                    self._error_detectors[endpoint].update(time, float(error_counts[index]), float(requests[index])),
                    endpoint,
                )
            for (metric, endpoint), (values, requests) in drift_inputs.items():
                drift_detector = self._drift_detectors[metric, endpoint]
                signal = drift_detector.update(time, float(values[index]), float(requests[index]))
                yield from self._record_signal(signal, endpoint)
            yield from self.incidents.advance(time)

    def _refresh_detectors(self) -> Mapping[str, tuple[Callable[[float, float], Signal | None], str]]:
        """Update the set of detectors that take one value per minute.

        Return a mapping from each monitored metric to its detector's `update` method and its endpoint. The endpoint is
        "" for a metric that covers all endpoints. Incidents report the endpoint as their service.
        """
        event_type_metrics = [
            metric
            for metric in self._analytics.metrics()
            if metric.startswith("events.") and metric not in CLUSTER_EVENT_METRICS
        ]
        endpoint_by_metric = {
            with_endpoint(_LATENCY_METRIC, endpoint): endpoint
            for endpoint in ["", *self._analytics.busiest_endpoints()]
        }
        self._count_detectors = {
            name: self._count_detectors.get(name) or CountDetector(name)
            for name in ["total_events", *event_type_metrics]
        }
        self._latency_detectors = {
            name: self._latency_detectors.get(name) or LatencyDetector(name) for name in endpoint_by_metric
        }
        self._warm_up_detectors = {
            (name, endpoint): self._warm_up_detectors.get((name, endpoint)) or _warm_up_detector(name)
            for name, endpoint in {REQUEST_EVENTS_METRIC: "", **endpoint_by_metric}.items()
        }
        self._drift_detectors = {
            (metric, endpoint): self._drift_detectors.get((metric, endpoint))
            or DriftDetector(with_endpoint(metric, endpoint), measure)
            for metric, measure in _DRIFT_MEASURES.items()
            for endpoint in endpoint_by_metric.values()
        }
        detectors = self._count_detectors | self._latency_detectors | self._resource_detectors
        return {name: (detector.update, endpoint_by_metric.get(name, "")) for name, detector in detectors.items()}

    def _drift_inputs(
        self, start: float, end: float, excluded: Sequence[TimeRange]
    ) -> dict[tuple[str, str], tuple[Floats, Floats]]:
        """Return each drift detector's values and numbers of requests per minute, without the `excluded` periods.

        The number of requests is NaN only where faults hide the traffic, and 0 where nothing was recorded.
        """

        def read(metric: str, endpoint: str, periods: Sequence[TimeRange]) -> Floats:
            return self._analytics.series(with_endpoint(metric, endpoint), start, end, MINUTE, excluded=periods).values

        requests = {
            endpoint: np.where(read("requests", endpoint, ()) > 0, read("requests", endpoint, excluded), 0.0)
            for endpoint in {endpoint for _, endpoint in self._drift_detectors}
        }
        return {
            (metric, endpoint): (read(metric, endpoint, excluded), requests[endpoint])
            for metric, endpoint in self._drift_detectors
        }

    def _request_counts(self, start: float, end: float, step: int = MINUTE) -> dict[str, tuple[Floats, Floats]]:
        """Return the numbers of failed and total requests per step, by endpoint.

        The keys are the busiest endpoints, and "" for the sum over all endpoints.
        """
        if REQUEST_EVENTS_METRIC not in self._analytics.metrics():
            return {}
        counts = {}
        for endpoint in ["", *self._analytics.busiest_endpoints()]:
            requests = self._analytics.series(with_endpoint("requests", endpoint), start, end, step).values
            error_ratios = self._analytics.series(with_endpoint("error_ratio", endpoint), start, end, step).values
            counts[endpoint] = (np.nan_to_num(error_ratios * requests), np.nan_to_num(requests))
        return counts

    def _analyze_cascades(self) -> Iterable[Anomaly]:
        """Detect errors that spread from endpoint to endpoint, in steps of ten seconds."""
        start, end = self._take_pending_range(CASCADE_STEP_SECONDS)
        if start >= end:
            return
        request_counts = {
            name: counts for name, counts in self._request_counts(start, end, CASCADE_STEP_SECONDS).items() if name
        }
        for index in range(round((end - start) / CASCADE_STEP_SECONDS)):
            time = start + index * CASCADE_STEP_SECONDS
            counts = {
                endpoint: RequestCounts(float(error_counts[index]), float(requests[index]))
                for endpoint, (error_counts, requests) in request_counts.items()
                if requests[index] > 0
            }
            yield from self._record_signal(self._cascade_detector.update(time, counts), "")

    def _record_signal(self, signal: Signal | None, service: str) -> Iterable[Anomaly]:
        if signal is not None:
            yield from self.incidents.observe(signal, self._analytics.faults, node=self.node, service=service)


def _warm_up_detector(metric: str) -> WarmUpDetector:
    if metric == REQUEST_EVENTS_METRIC:
        return WarmUpDetector(AnomalyType.EVENT_SPIKE, metric, COUNT_WARMUP_MINUTES)
    return WarmUpDetector(AnomalyType.LATENCY, metric, LATENCY_WARMUP_MINUTES)
