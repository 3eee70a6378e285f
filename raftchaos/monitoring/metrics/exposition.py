"""Rendering of all metrics of a peer in the Prometheus text format.

The `catalog` package declares every family.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common.system.clock import Clock
from raftchaos.monitoring.metrics.analytics_series import analytics_families
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.metrics.families import Family, render
from raftchaos.monitoring.metrics.fault_series import fault_families, traffic_families
from raftchaos.monitoring.metrics.insight_series import insight_families, objective_families
from raftchaos.monitoring.metrics.matrix_series import MatrixSeries
from raftchaos.monitoring.metrics.peer_series import (
    coordination_families,
    process_families,
    raft_families,
    reporting_families,
)
from raftchaos.monitoring.metrics.problem_series import problem_families
from raftchaos.monitoring.metrics.source import MetricsSource
from raftchaos.monitoring.metrics.task_series import TaskSeries, task_counter_families

_REPLICATED_COUNTERS: Final = frozenset({"raftchaos_task_completed_total", "raftchaos_notifications_dropped_total"})
"""The counters that are read from the replicated state, and have no series until a new process has caught up with it.

Prometheus would take their earlier values for a reset, and count all that they have ever counted once more.
"""


class MetricsExporter:
    """The exporter of a peer's metrics, including those of its child processes."""

    def __init__(self, source: MetricsSource, clock: Clock, counts: PeerCounters) -> None:
        self._source = source
        self._clock = clock
        self._counts = counts
        self._tasks = TaskSeries()
        self._matrix = MatrixSeries()
        self._has_caught_up = False
        self._rendered: dict[str, tuple[Family, bytes]] = {}
        """The latest form of each family and its text, by name. Few families change between two scrapes."""

    def capture(self) -> Callable[[], str]:
        """Copy the present values, and return a function that renders all metrics in the Prometheus text format 0.0.4.

        Call this method on the event loop, which changes the counters. The function does the larger part of the work,
        and may run in another thread. Its calls must not overlap, because they share a cache.
        """
        source = self._source
        counts = self._counts
        report = source.analyst.report
        analyses = dict(source.analyst.objectives)
        # The last results of a stuck analyst keep their alerts firing, but do not show that an objective is assessed.
        current_analyses = {} if report.is_stuck else analyses
        copied_families = [
            *coordination_families(source, counts, self._clock.boot()),
            *raft_families(source, counts),
            *task_counter_families(counts),
            *fault_families(source, counts),
            *traffic_families(source.traffic),
            *analytics_families(report, source.health_score(), counts, source.dropped_analyst_messages),
            *objective_families(source.state, source.collection_states(), current_analyses),
            *reporting_families(source, counts),
            *process_families(source, counts),
        ]
        now = self._clock.wall()
        insights = partial(insight_families, report, analyses, source.state, now)
        now_ms = int(now * 1000)
        role = source.status().role
        problems = partial(
            problem_families, source.state, now_ms, is_leader=role == "leader", is_voter=role != "observer"
        )
        matrix = partial(self._matrix.families, source.state, now_ms, is_leader=role == "leader")
        self._has_caught_up = self._has_caught_up or source.health().ready
        unknown_names = frozenset() if self._has_caught_up else _REPLICATED_COUNTERS
        return partial(self._render, copied_families, [insights, problems, matrix], source.state, now_ms, unknown_names)

    def _render(
        self,
        copied_families: list[Family],
        builders: Iterable[Callable[[], Iterable[Family]]],
        state: ClusterState,
        now_ms: int,
        unknown_names: frozenset[str],
    ) -> str:
        built_families = [family for build in builders for family in build()]
        all_families = [*copied_families, *built_families, *self._tasks.families(state, now_ms)]
        families = [Family(family.name) if family.name in unknown_names else family for family in all_families]
        return b"".join(map(self._text_of, families)).decode()

    def _text_of(self, family: Family) -> bytes:
        previous_family, text = self._rendered.get(family.name, (None, b""))
        if previous_family != family:
            text = render(family)
            self._rendered[family.name] = family, text
        return text
