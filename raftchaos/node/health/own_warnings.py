"""Computes this node's warnings from the latest results of its analyst, its objectives and its health score."""

from collections.abc import Callable, Iterable, Mapping
from typing import Final, Protocol

from raftchaos.analytics.health import SATURATED_SHARE
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.collection import CollectionState
from raftchaos.analytics.results.objectives import ObjectiveAnalysis
from raftchaos.analytics.results.recorded_metrics import FULL_PERCENT, base_name
from raftchaos.analytics.results.views import (
    LISTED_NEXT_LIMITS,
    HealthScore,
    Insight,
    InsightStatus,
    NodeWarnings,
    SaturatedResource,
)
from raftchaos.analytics.spec.objective import ObjectiveKind
from raftchaos.cluster.state.objectives import StoredObjective

MAX_WARNINGS_PER_NODE: Final = 40
"""A node's worst warnings come first. The limit bounds its report, and what a broken peer adds to a response."""


def warning_urgency(status: InsightStatus, seconds_to_limit: float | None) -> tuple[int, float]:
    """Return a key that sorts the most urgent warning first."""
    return list(InsightStatus).index(status), seconds_to_limit or 0.0


class AnalystResults(Protocol):
    """The latest results of the peer's analyst."""

    @property
    def report(self) -> AnalystReport:
        """The latest report. Reading it does not start the analyst."""
        ...

    @property
    def objectives(self) -> Mapping[str, ObjectiveAnalysis]:
        """The latest results of this peer's objectives, by name."""
        ...

    @property
    def is_down(self) -> bool:
        """Whether the current warnings are unknown, because the analyst is stuck or is being restarted."""
        ...


class HealthScorer(Protocol):
    """A function that scores the health of this node's services in the last minute."""

    def __call__(self, *, exclude_faults: bool = False) -> HealthScore | None:
        """Return the score, or None without data. `exclude_faults` counts only the time without an active fault."""
        ...


class OwnWarnings:
    """The source of what this node says about itself, to the API's callers and to the other nodes."""

    def __init__(
        self,
        name: str,
        analyst: AnalystResults,
        *,
        health_score: HealthScorer,
        objectives: Callable[[], Mapping[str, StoredObjective]],
        collection_states: Callable[[], dict[str, CollectionState]],
        wall_clock: Callable[[], float],
    ) -> None:
        """Create the source for the node `name`. `objectives` returns those of the whole cluster."""
        self._name = name
        self._analyst = analyst
        self._health_score = health_score
        self._objectives = objectives
        self._collection_states = collection_states
        self._wall_clock = wall_clock

    def current(self, insights: Iterable[Insight] | None = None) -> NodeWarnings:
        """Return this node's warnings and health, without starting its analyst or waiting for it.

        Args:
            insights: Those that the analyst has just returned. The default is those of its last periodic report.
        """
        health = self._health_score()
        fault_free_health = self._health_score(exclude_faults=True)
        if fault_free_health is not None and not fault_free_health.covers_service:
            fault_free_health = None  # A busy moment of the host is no reason to wait. A lasting one causes a warning.
        analyst = self._analyst
        now_ms = int(1000 * self._wall_clock())
        now = now_ms / 1000
        current = list(analyst.report.insights if insights is None else insights)
        # The analyst learns a moment later that an objective has been removed, or has moved to another node.
        own_names = {name for name, stored in self._objectives().items() if stored.node == self._name}
        analyses = [analysis for analysis in analyst.objectives.values() if analysis.name in own_names]
        representatives = [insight for analysis in analyses for insight in analysis.representative_insights()]
        warnings = [insight for insight in (*current, *representatives) if insight.is_alerting]
        warnings.sort(key=lambda insight: warning_urgency(insight.status, insight.seconds_to_limit(now)))
        series_insights = [insight for analysis in analyses for insight in analysis.insights]
        return NodeWarnings(
            node=self._name,
            now_ms=now_ms,
            warnings=tuple(warnings[:MAX_WARNINGS_PER_NODE]),
            next_limits=_first_to_run_out([*current, *series_insights]),
            objectives=tuple(analysis.summary(self._name) for analysis in analyses),
            collection=self._collection_states(),
            has_forecasts=bool(current),
            unknown_resources=analyst.report.unknown_resources if current else (),
            saturated_resource=None if health is None else _saturated_resource(health, current),
            has_traffic=health is not None and health.covers_service,
            is_analyst_down=insights is None and analyst.is_down,
            health_score=None if health is None else health.score,
            fault_free_health_score=None if fault_free_health is None else fault_free_health.score,
            fault_free_health_proxy=None if fault_free_health is None else fault_free_health.proxy,
        )


def _first_to_run_out(insights: Iterable[Insight]) -> tuple[Insight, ...]:
    """Return the insights of the few resources with the earliest expected crossings. A CPU does not run out."""
    expected = [
        (insight.crossing.expected, insight)
        for insight in insights
        if insight.kind is ObjectiveKind.SATURATION
        and insight.resource != "cpu"
        and insight.crossing is not None
        and insight.crossing.expected is not None
    ]
    expected.sort(key=lambda pair: pair[0])
    return tuple(insight for _, insight in expected[:LISTED_NEXT_LIMITS])


def _saturated_resource(health: HealthScore, insights: Iterable[Insight]) -> SaturatedResource | None:
    """Return the host's most used resource if it is saturated, and no insight judges resources of its kind."""
    metric = health.most_used_resource
    if metric is None or any(base_name(insight.metric) == base_name(metric) for insight in insights):
        return None
    share = next((factor.value for factor in health.factors if factor.component == "saturation"), 0.0)
    return SaturatedResource(metric, FULL_PERCENT * share) if share >= SATURATED_SHARE else None
