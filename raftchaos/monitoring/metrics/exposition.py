"""Rendering of all metrics of a peer in the Prometheus text format.

A *family* is a metric with all of its series. The `catalog` package declares every family.
"""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.registry import Collector

from raftchaos.common.system.clock import Clock
from raftchaos.monitoring.metrics.analytics_series import analytics_families
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.metrics.families import Family
from raftchaos.monitoring.metrics.fault_series import fault_families, traffic_families
from raftchaos.monitoring.metrics.peer_series import (
    coordination_families,
    process_families,
    raft_families,
    reporting_families,
)
from raftchaos.monitoring.metrics.source import MetricsSource
from raftchaos.monitoring.metrics.task_series import TaskSeries


class MetricsExporter:
    """The exporter of a peer's metrics, including those of its child processes. Use it in the event loop's thread."""

    def __init__(self, source: MetricsSource, clock: Clock, counts: PeerCounters) -> None:
        self._registry = CollectorRegistry(auto_describe=False)
        self._registry.register(_PeerCollector(source, clock, counts))

    def text(self) -> str:
        """Return all metrics in the Prometheus text format 0.0.4."""
        return generate_latest(self._registry).decode()


class _PeerCollector(Collector):
    """The prometheus_client collector that computes the metric families at each scrape."""

    def __init__(self, source: MetricsSource, clock: Clock, counts: PeerCounters) -> None:
        self._source = source
        self._clock = clock
        self._counts = counts
        self._tasks = TaskSeries()

    def collect(self) -> Iterator[Family]:
        """Yield every family of the catalog exactly once."""
        source = self._source
        counts = self._counts
        yield from coordination_families(source, counts, self._clock.boot())
        yield from raft_families(source, counts)
        yield from self._tasks.families(source.state, int(self._clock.wall() * 1000), counts)
        yield from fault_families(source, counts)
        yield from traffic_families(source.traffic)
        yield from analytics_families(source.analytics, source.health_score(), counts)
        yield from reporting_families(source, counts)
        yield from process_families(source, counts)
