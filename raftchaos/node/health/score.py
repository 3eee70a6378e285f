"""Computes this node's health score, which is reported to the cluster's leader, in the API and in the metrics.

This code runs in the node's main process.
"""

import logging
import math
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.analytics.health import MAX_HEALTH_SAMPLES, HealthReading, HealthTracker
from raftchaos.analytics.recording.host_metrics import HostSampler
from raftchaos.analytics.results.analyst_report import ProxyLatency
from raftchaos.analytics.results.recorded_metrics import FULL_PERCENT
from raftchaos.analytics.results.views import HealthScore
from raftchaos.cluster.state.runs import ENDED_RUN_STATUSES
from raftchaos.common import limits
from raftchaos.common.events import Event, EventType
from raftchaos.common.runs import RunStatus
from raftchaos.common.system.clock import Clock
from raftchaos.measurements.traffic_bucket import decode_proxy_totals

_REVERT_HISTORY_SECONDS: Final = 3600.0  # Older reverts do not affect the score.
_RESOURCES: Final = ("cpu_percent", "memory_percent", "disk_percent")

LOGGER = logging.getLogger(__name__)
_ENDED_STATUSES = frozenset(map(str, ENDED_RUN_STATUSES))


class _Revert(NamedTuple):
    """A recent revert of a run's faults."""

    ended_at: float
    """The time at which the revert ended, in seconds since boot."""
    has_failed: bool
    """Whether at least one attempt failed."""


class NodeHealth:
    """A health score that combines proxy traffic, machine load, and the success of recent reverts.

    The inputs are aggregated in *spans* of `limits.HEALTH_SAMPLE_SECONDS` seconds. The *analyst*, the child process
    that detects anomalies, supplies three more inputs in its latest report: the usual latency of each proxy, the
    factor of its lasting slowdown, and the severity of the worst anomaly that no fault explains. While the analyst is
    not running, the last usual latencies remain in use and the other two are unknown.
    """

    def __init__(
        self, node: str, folder: Path, *, clock: Clock, analyst: AnalystProcess, reverting: Callable[[], Sequence[str]]
    ) -> None:
        """Start tracking the health of a node.

        Args:
            folder: A directory on the disk whose utilization is measured.
            reverting: Returns the IDs of the runs whose revert has failed and is being retried.
        """
        self._node = node
        self._clock = clock
        self._analyst = analyst
        self._reverting = reverting
        self._host_sampler = HostSampler(folder)
        self._saturation = math.nan
        self._recent_utilizations: deque[dict[str, float]] = deque(maxlen=MAX_HEALTH_SAMPLES)
        self._latencies: dict[str, ProxyLatency] = {}
        self._spans = HealthTracker(node)
        self._span_ends_at = clock.boot() + limits.HEALTH_SAMPLE_SECONDS
        self._active_runs: set[str] = set()
        self._fault_in_span = False  # Whether any run was active during the current span.
        self._retried_reverts: set[str] = set()  # The active runs whose revert has failed at least once.
        self._reverts: deque[_Revert] = deque()

    @property
    def sample(self) -> HealthReading:
        """The latest health sample, which this node reports to the leader."""
        return self._spans.reading

    def score(self, *, exclude_faults: bool = False) -> HealthScore | None:
        """Return the score of the worst proxy in the last minute, or else that of the host, or None without data.

        Args:
            exclude_faults: Whether to count only spans without active faults, so that the score shows only problems
                that no fault explains.
        """
        if not self._recent_utilizations:
            return None
        spans = self._spans.without_faults() if exclude_faults else self._spans
        inputs = self._non_traffic_inputs()
        utilization = self._host_utilization()
        inputs["saturation"] = max(utilization.values(), default=math.nan)
        health = spans.score(self._latencies, inputs)
        if health is None or not utilization:
            return health
        return replace(health, most_used_resource=max(utilization, key=lambda metric: utilization[metric]))

    def forget(self, run: str) -> None:
        """Forget a run that has ended with an unknown outcome."""
        self._active_runs.discard(run)
        self._retried_reverts.discard(run)

    def on_bucket(self, bucket: bytes) -> None:
        """Record one second of proxy traffic. Raises `UsageError` if the bucket is invalid."""
        self._spans.add(decode_proxy_totals(bucket))

    def tick(self) -> None:
        """Close the current span if it is over. Call this about once per second."""
        now = self._clock.boot()
        self._retried_reverts |= set(self._reverting()) & self._active_runs
        if now < self._span_ends_at:
            # A saturated host must not pass for a healthy one until its first span ends.
            if not self._recent_utilizations:
                self._recent_utilizations.append(self._read_utilization())
            return
        self._span_ends_at = now + limits.HEALTH_SAMPLE_SECONDS
        utilization = self._read_utilization()
        self._saturation = max(utilization.values(), default=math.nan)
        self._recent_utilizations.append(utilization)
        self._latencies = self._analyst.report.latencies or {
            proxy: ProxyLatency(usual_ms=latency.usual_ms) for proxy, latency in self._latencies.items()
        }
        while self._reverts and now - self._reverts[0].ended_at > _REVERT_HISTORY_SECONDS:
            self._reverts.popleft()
        self._spans.close_span(self._latencies, self._non_traffic_inputs(), fault_active=self._fault_in_span)
        self._fault_in_span = bool(self._active_runs)

    def on_event(self, event: Event) -> None:
        """Track the runs of this node, and ignore all other events."""
        if event.type is not EventType.RUN_STATUS or event.node != self._node:
            return
        status = str(event.data["to"])
        if status == RunStatus.ACTIVE:
            self._active_runs.add(event.run)
            self._fault_in_span = True
        elif status in _ENDED_STATUSES and event.run in self._active_runs:
            self._active_runs.discard(event.run)
            has_failed = status == RunStatus.REVERT_FAILED or event.run in self._retried_reverts
            self._retried_reverts.discard(event.run)
            self._reverts.append(_Revert(self._clock.boot(), has_failed))

    def _host_utilization(self) -> dict[str, float]:
        """Return the mean utilizations in the last minute and the current one of each file system, by metric."""
        means = {}
        if samples := [sample for sample in self._recent_utilizations if sample]:
            means = {metric: sum(sample[metric] for sample in samples) / len(samples) for metric in _RESOURCES}
        disk_percents = self._analyst.disk_percents
        return means | {metric: percent / FULL_PERCENT for metric, percent in disk_percents.items()}

    def _read_utilization(self) -> dict[str, float]:
        """Return the utilization of CPU, memory and disk, from 0 to 1, or nothing if it cannot be read."""
        try:
            readings = self._host_sampler.read()
        except OSError as error:
            LOGGER.warning("cannot read the machine's load: %s", error)
            return {}
        return {metric: readings[metric] / FULL_PERCENT for metric in _RESOURCES}

    def _non_traffic_inputs(self) -> dict[str, float]:
        """Return the inputs that do not come from proxy traffic. `revert` is the fraction of recent reverts that
        failed.
        """
        failed_count = sum(1 for _, has_failed in self._reverts if has_failed) + len(self._retried_reverts)
        revert_count = len(self._reverts) + len(self._retried_reverts)
        return {
            "saturation": self._saturation,
            "anomalies": self._analyst.report.max_unexpected_severity,
            "revert": failed_count / revert_count if revert_count else math.nan,
        }
