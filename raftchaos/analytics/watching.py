"""Runs the anomaly detectors once on each completed minute of a recording, and collects their incidents."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import numpy as np

from raftchaos import limits
from raftchaos.analytics.anomalies.cascade import CascadeWatch
from raftchaos.analytics.anomalies.counts import CountWatch
from raftchaos.analytics.anomalies.errors import ErrorWatch
from raftchaos.analytics.anomalies.exhaustion import ExhaustionWatch
from raftchaos.analytics.anomalies.incidents import Incidents
from raftchaos.analytics.anomalies.latency import LatencyWatch
from raftchaos.analytics.anomalies.signal import Signal
from raftchaos.analytics.recording.analytics import ChaosAnalytics
from raftchaos.analytics.recording.metrics import OWN
from raftchaos.analytics.series import Floats
from raftchaos.core.foretold import LIMITED
from raftchaos.model.api.analytics import Anomaly

MINUTE: Final = 60
CASCADE_STEP: Final = 10
HOUR: Final = 3600
LONGEST: Final = 2 * 86_400
"""Minutes are stored for only this long, so older ones are skipped."""
REQUESTS: Final = "events.request"
FULL: Final = dict.fromkeys(LIMITED, 100.0)
"""The limit of each resource that can run out."""


class Watching:
    """Online anomaly detection for one recording. Each minute is analyzed once, without waiting for later data.

    The following are monitored:

    - the number of events, in total and by type, for spikes and unexpected quiet;
    - the 95th percentile of latency and the error ratio, overall and for each of the busiest endpoints;
    - the host's resources;
    - the spread of errors from one endpoint to another.

    The cluster's own events (`CLUSTER_EVENT_METRICS`) are excluded, because starting an experiment is not a spike.
    """

    def __init__(self, analytics: ChaosAnalytics, node: str = "") -> None:
        self._analytics = analytics
        self.node = node
        self._until: dict[int, float] = {}
        self._counts: dict[str, CountWatch] = {}
        self._latencies: dict[str, LatencyWatch] = {}
        self._errors: dict[str, ErrorWatch] = {}
        self._resources = {metric: ExhaustionWatch(metric, limit) for metric, limit in FULL.items()}
        self._cascade = CascadeWatch("error_ratio", CASCADE_STEP)
        self.incidents = Incidents()

    def advance(self) -> list[Anomaly]:
        """Analyze the steps that have completed since the last call, and return the incidents that changed."""
        changed: dict[str, Anomaly] = {}
        present = self._analytics.present
        # The clock was set back.
        if any(until > present + limits.EVENT_AHEAD for until in self._until.values()):
            self._until = {step: math.floor(present / step) * step for step in self._until}
            changed.update({incident.id: incident for incident in self.incidents.put_back(present)})
        changed.update({incident.id: incident for incident in self._minutes()})
        changed.update({incident.id: incident for incident in self._spread()})
        return list(changed.values())

    @property
    def examined(self) -> float:
        """The end of the last analyzed minute, or 0 if there is none."""
        return self._until.get(MINUTE, 0.0)

    # ---- Internals

    def _due(self, step: int) -> tuple[float, float]:
        """Return the start and end of the completed steps that have not been analyzed, and mark them as analyzed."""
        end = self._analytics.over(step)
        start = self._until.get(step, math.floor(self._analytics.began / step) * step)
        start = max(start, end - LONGEST if step == MINUTE else end - HOUR)
        self._until[step] = max(start, end)
        return start, end

    def _minutes(self) -> Iterable[Anomaly]:
        start, end = self._due(MINUTE)
        # Work in hours, because the cache of decompressed histograms holds an hour of minutes.
        while start < end:
            yield from self._hour(start, min(end, start + HOUR))
            start += HOUR

    def _hour(self, start: float, end: float) -> Iterable[Anomaly]:
        detectors = self._looks()
        values_by_metric = {
            metric: self._analytics.series(metric, start, end, MINUTE, whole=metric in self._counts).values
            for metric in detectors
        }
        for metric in OWN.intersection(self._analytics.metrics()):
            values_by_metric["total_events"] = (
                values_by_metric["total_events"] - self._analytics.series(metric, start, end, MINUTE).values
            )
        request_counts = self._ratios(start, end)
        self._errors = {
            endpoint: self._errors.get(endpoint) or ErrorWatch(_of("error_ratio", endpoint))
            for endpoint in request_counts
        }
        for index in range(round((end - start) / MINUTE)):
            time = start + index * MINUTE
            for metric, (update, service) in detectors.items():
                yield from self._tell(update(time, float(values_by_metric[metric][index])), service)
            for endpoint, (failed, requests) in request_counts.items():
                yield from self._tell(
                    self._errors[endpoint].update(time, float(failed[index]), float(requests[index])), endpoint
                )
            yield from self.incidents.advance(time)

    def _looks(self) -> Mapping[str, tuple[Callable[[float, float], Signal | None], str]]:
        """Update the set of detectors that take one value per minute.

        Return the `update` method and the service name for each of their metrics.
        """
        types = [metric for metric in self._analytics.metrics() if metric.startswith("events.") and metric not in OWN]
        services = {_of("latency_p95", endpoint): endpoint for endpoint in ["", *self._analytics.busiest()]}
        self._counts = {name: self._counts.get(name) or CountWatch(name) for name in ["total_events", *types]}
        self._latencies = {name: self._latencies.get(name) or LatencyWatch(name) for name in services}
        detectors = self._counts | self._latencies | self._resources
        return {name: (detector.update, services.get(name, "")) for name, detector in detectors.items()}

    def _ratios(self, start: float, end: float, step: int = MINUTE) -> dict[str, tuple[Floats, Floats]]:
        """Return the failed and total requests per step, for all endpoints ("") and for each of the busiest."""
        if REQUESTS not in self._analytics.metrics():
            return {}
        counts = {}
        for endpoint in ["", *self._analytics.busiest()]:
            requests = self._analytics.series(_of("requests", endpoint), start, end, step).values
            error_ratios = self._analytics.series(_of("error_ratio", endpoint), start, end, step).values
            counts[endpoint] = (np.nan_to_num(error_ratios * requests), np.nan_to_num(requests))
        return counts

    def _spread(self) -> Iterable[Anomaly]:
        """Detect errors that spread from endpoint to endpoint, in steps of ten seconds."""
        start, end = self._due(CASCADE_STEP)
        if start >= end:
            return
        request_counts = {name: pair for name, pair in self._ratios(start, end, CASCADE_STEP).items() if name}
        for index in range(round((end - start) / CASCADE_STEP)):
            time = start + index * CASCADE_STEP
            error_ratios = {
                endpoint: float(failed[index] / requests[index])
                for endpoint, (failed, requests) in request_counts.items()
                if requests[index] > 0
            }
            yield from self._tell(self._cascade.update(time, error_ratios), "")

    def _tell(self, signal: Signal | None, service: str) -> Iterable[Anomaly]:
        if signal is not None:
            yield from self.incidents.observe(signal, self._analytics.faults, node=self.node, service=service)


def _of(metric: str, endpoint: str) -> str:
    return f'{metric}{{endpoint="{endpoint}"}}' if endpoint else metric
