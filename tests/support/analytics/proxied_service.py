"""A generated service whose traffic takes the path of live traffic, from the counters of its proxies to anomalies."""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import numpy as np

from raftchaos import ChaosAnalytics
from raftchaos.analytics.incident_detector import CASCADE_STEP_SECONDS, IncidentDetector
from raftchaos.analytics.recording.histogram import bucket_indices
from raftchaos.analytics.recording.uptime import MAX_DELAY_SECONDS
from raftchaos.analytics.results.views import Anomaly
from raftchaos.analytics.series import Floats
from raftchaos.measurements.traffic_bucket import TrafficBucket
from raftchaos.proxy.measurement.counters import OPAQUE_SUCCESS_STATUS, STATUS_STRIDE, OutcomeCounts
from raftchaos.proxy.runtime.aggregator import TrafficAggregator
from tests.support.analytics.traffic import START
from tests.support.fakes.fake_clock import FakeClock

CALLS_PER_REQUEST: Final = 5
_CALL_LATENCY_MS: Final = 0.5
_LATENCY_SIGMA: Final = 0.4
_MAX_ANALYSIS_INTERVAL_SECONDS: Final = 1_800  # The cascade detector reads seconds, which are kept for an hour.


@dataclass(kw_only=True)
class Conditions:
    """The state of a service in one second. Each array has one value for each endpoint."""

    requests_per_second: Floats
    error_ratio: Floats
    median_latency_ms: Floats
    calling_share: float = 1.0
    """The calls to the dependency, relative to `CALLS_PER_REQUEST` for each request."""
    memory_percent: float = 40.0


def endpoint_name(index: int) -> str:
    """Return the name of a generated service's endpoint."""
    return f"GET /page-{index}"


class ProxiedService:
    """A service behind the proxy `web`, which may call a dependency through the proxy `redis`.

    `conditions_at` is called with ascending seconds since `START`.
    """

    def __init__(self, conditions_at: Callable[[int], Conditions], *, has_dependency: bool, seed: int) -> None:
        self._conditions_at = conditions_at
        self._has_dependency = has_dependency
        self._generator = np.random.default_rng(seed)
        self._aggregator = TrafficAggregator()
        self._clock = FakeClock(START)
        self._recording = ChaosAnalytics(self._clock)
        self._detector = IncidentDetector(self._recording)
        self._second = 0

    def run_until(self, second: float, bucket_seconds: int = CASCADE_STEP_SECONDS) -> list[Anomaly]:
        """Record and analyze the traffic until `second`, and return the anomalies that changed.

        A proxy closes a bucket every second. To save time, a bucket here holds the finest step that a detector reads.
        With `bucket_seconds=60` it is faster still, but the cascade detector sees nothing.
        """
        changed: dict[str, Anomaly] = {}
        while self._second < second:
            self._record_bucket(bucket_seconds)
            self._second += bucket_seconds
            if self._second >= second or self._second % _MAX_ANALYSIS_INTERVAL_SECONDS == 0:
                changed |= {anomaly.id: anomaly for anomaly in self._detector.advance()}
        return list(changed.values())

    def _record_bucket(self, seconds: int) -> None:
        # Conditions are sampled within the bucket, so that a change need not coincide with its start.
        states = [self._conditions_at(self._second + offset) for offset in range(0, seconds, seconds // 5)]
        requests = self._generator.poisson([state.requests_per_second * seconds / len(states) for state in states])
        errors = self._generator.binomial(requests, [state.error_ratio for state in states])
        latest = states[-1]
        web = self._aggregator.counters_for("web")
        for index, (total, failed) in enumerate(zip(requests.sum(axis=0), errors.sum(axis=0), strict=True)):
            if total:
                statuses = np.where(np.arange(total) < failed, 500, 200)
                web.by_endpoint[endpoint_name(index)] = self._outcomes(statuses, latest.median_latency_ms[index])
        if self._has_dependency:
            calls = round(CALLS_PER_REQUEST * requests.sum(axis=1) @ [state.calling_share for state in states])
            outcomes = self._outcomes(np.full(calls, OPAQUE_SUCCESS_STATUS), _CALL_LATENCY_MS)
            self._aggregator.counters_for("redis").opaque["tcp"] = outcomes
        self._clock.now = START + self._second + seconds + MAX_DELAY_SECONDS
        bucket = self._aggregator.close_second(START + self._second, {})
        if seconds > CASCADE_STEP_SECONDS:
            bucket.step = seconds
        self._recording.record_bucket(TrafficBucket.decode(bucket.encode()))
        if bucket.step == 1:
            # Without these empty seconds, the recording would take the rest of the time for a gap.
            for offset in (seconds // 2, seconds - 1):
                self._recording.record_bucket(self._aggregator.close_second(bucket.at + offset, {}))
        self._recording.record_reading(bucket.at + seconds - 1, memory_percent=latest.memory_percent)

    def _outcomes(self, statuses: np.typing.NDArray[np.int_], median_ms: float) -> OutcomeCounts:
        """Return what a proxy counts for responses with these statuses and with log-normal latencies."""
        deviations = self._generator.normal(size=len(statuses))
        # Each distinct latency costs time, and those far below the 95th percentile need not be exact.
        deviations = np.where(deviations < 1, np.round(2 * deviations) / 2, deviations)
        latencies = median_ms * np.exp(_LATENCY_SIGMA * deviations)
        keys, counts = np.unique(statuses * STATUS_STRIDE + bucket_indices(latencies), return_counts=True)
        return defaultdict(int, zip(keys.tolist(), counts.tolist(), strict=True))
