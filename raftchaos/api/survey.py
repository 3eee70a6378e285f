"""Collects the warnings and health scores of all nodes, each of which computes its own analytics.

The other nodes are not asked: the survey consists of what they have reported (`raftchaos.node.health.reports`).
An insight may be minutes old, so its sentences are made again, with times that count from the present.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.health import SATURATED_SHARE
from raftchaos.analytics.insights.wording import worded_for
from raftchaos.analytics.results.collection import CollectionState, CollectionStatus
from raftchaos.analytics.results.recorded_metrics import FULL_PERCENT, base_name
from raftchaos.analytics.results.views import (
    LISTED_NEXT_LIMITS,
    HealthScore,
    Insight,
    InsightStatus,
    InsightWarning,
    NextLimit,
    NodeWarnings,
    ObjectiveSummary,
    SaturatedResource,
    UncheckedCause,
    UncheckedNode,
)
from raftchaos.analytics.spec.objective import ObjectiveKind
from raftchaos.api.interface import PeerServices
from raftchaos.cluster.state.objectives import StoredObjective
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.node.health.reports import ReportedWarnings

_MAX_WARNINGS_PER_NODE: Final = 40
"""A node's worst warnings come first. The limit bounds its report, and what a broken peer adds to a response."""


@dataclass
class Survey:
    """The reports of the nodes, and the nodes whose warnings are unknown."""

    answers: list[NodeWarnings] = field(default_factory=list)
    unanswered: list[UncheckedNode] = field(default_factory=list)
    report_ages: dict[str, float] = field(default_factory=dict)
    """The age of each other node's report, in seconds."""
    unchecked_objectives: list[ObjectiveSummary] = field(default_factory=list)
    """The objectives that have a limit, and could be beyond it without a warning."""

    @property
    def warnings(self) -> tuple[InsightWarning, ...]:
        """The warnings of all nodes, most urgent first."""
        warnings = (
            InsightWarning.of(worded_for(insight, answer.now), answer.node, answer.now)
            for answer in self.answers
            for insight in answer.warnings[:_MAX_WARNINGS_PER_NODE]
        )
        return tuple(
            sorted(warnings, key=lambda warning: (_urgency(warning.status, warning.seconds_to_limit), warning.node))
        )

    @property
    def next_limits(self) -> tuple[NextLimit, ...]:
        """The few resources in the cluster that will run out first, and the first of each other node, in that order."""
        candidates = [
            NextLimit(answer.node, answer.now, insight)
            for answer in self.answers
            for insight in answer.next_limits[:LISTED_NEXT_LIMITS]
        ]
        candidates.sort(key=lambda candidate: (candidate.seconds_left, candidate.node))
        next_limits: list[NextLimit] = []
        listed_nodes = set()
        for candidate in candidates:
            if len(next_limits) < LISTED_NEXT_LIMITS or candidate.node not in listed_nodes:
                next_limits.append(replace(candidate, insight=worded_for(candidate.insight, candidate.now)))
                listed_nodes.add(candidate.node)
        return tuple(next_limits)

    @property
    def unchecked_nodes(self) -> tuple[UncheckedNode, ...]:
        """The nodes whose warnings are unknown, sorted by name."""
        without_analyst = [
            UncheckedNode(answer.node, UncheckedCause.ANALYST_DOWN) for answer in self.answers if answer.is_analyst_down
        ]
        return tuple(sorted([*self.unanswered, *without_analyst], key=lambda unchecked: unchecked.node))

    def collection_state(self, stored: StoredObjective) -> CollectionState:
        """Return whether the readings of an objective arrive, according to this node or else the objective's own."""
        own_answer, *_ = self.answers
        if stored.name in own_answer.collection:
            return own_answer.collection[stored.name]
        for answer in self.answers:
            if answer.node == stored.node:
                return answer.collection.get(stored.name, CollectionState(CollectionStatus.LOADING))
        return CollectionState(CollectionStatus.UNASSIGNED, f"its node {stored.node} has not reported")

    def objectives(self, objectives: Iterable[StoredObjective]) -> tuple[ObjectiveSummary, ...]:
        """Return the state of each objective: first those with a warning, and then those that are partly unknown."""
        reported = {
            (answer.node, summary.name): replace(summary, worst=summary.worst and worded_for(summary.worst, answer.now))
            for answer in self.answers
            for summary in answer.objectives
        }
        summaries = []
        for stored in objectives:
            summary = ObjectiveSummary(name=stored.name, node=stored.node)
            if stored.node is not None:
                summary = reported.get((stored.node, stored.name), summary)
            state = self.collection_state(stored)
            if state.status is not CollectionStatus.OK or not summary.series_count:
                summary = replace(summary, problem=state.problem or "its readings are being fetched")
            summaries.append(summary)
        return tuple(sorted(summaries, key=_objective_urgency))


def _objective_urgency(summary: ObjectiveSummary) -> tuple[bool, bool, float, str]:
    seconds = None if summary.worst is None else summary.worst.seconds_to_limit(summary.worst.made_at)
    return not summary.warning_count, not summary.is_unknown, math.inf if seconds is None else seconds, summary.name


def _urgency(status: InsightStatus, seconds_to_limit: float | None) -> tuple[int, float]:
    return list(InsightStatus).index(status), seconds_to_limit or 0.0


def own_warnings(services: PeerServices, now_ms: int, insights: Iterable[Insight] | None = None) -> NodeWarnings:
    """Return this node's warnings and health, without starting its analyst or waiting for it.

    Args:
        insights: Those that the analyst has just returned. The default is those of its last periodic report.
    """
    health = services.health_score()
    fault_free_health = services.health_score(exclude_faults=True)
    if fault_free_health is not None and not fault_free_health.covers_service:
        fault_free_health = None  # A busy moment of the host is no reason to wait. A lasting one causes a warning.
    now = now_ms / 1000
    current = list(services.analyst.report.insights if insights is None else insights)
    # The analyst learns a moment later that an objective has been removed, or has moved to another node.
    own_names = {name for name, stored in services.state.objectives.items() if stored.node == services.name}
    analyses = [analysis for analysis in services.analyst.objectives.values() if analysis.name in own_names]
    representatives = [insight for analysis in analyses for insight in analysis.representative_insights()]
    warnings = [insight for insight in (*current, *representatives) if insight.is_alerting]
    warnings.sort(key=lambda insight: _urgency(insight.status, insight.seconds_to_limit(now)))
    series_insights = [insight for analysis in analyses for insight in analysis.insights]
    return NodeWarnings(
        node=services.name,
        now_ms=now_ms,
        warnings=tuple(warnings[:_MAX_WARNINGS_PER_NODE]),
        next_limits=_first_to_run_out([*current, *series_insights]),
        objectives=tuple(analysis.summary(services.name) for analysis in analyses),
        collection=services.collector.states(),
        has_forecasts=bool(current),
        unknown_resources=services.analyst.report.unknown_resources if current else (),
        saturated_resource=None if health is None else _saturated_resource(health, current),
        has_traffic=health is not None and health.covers_service,
        is_analyst_down=insights is None and services.analyst.is_down,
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


async def survey_nodes(services: PeerServices, own: NodeWarnings, *, with_others: bool = True) -> Survey:
    """Return the warnings and health of the nodes, within `limits.HEALTH_REPORTS_TIMEOUT` seconds.

    Args:
        own: The present state of this node.
        with_others: Whether to include the other nodes. Otherwise, those that are not known to be down are left out.
    """
    reports = await services.health_reports() if with_others else {}
    survey = Survey([own])
    quorum = services.status().quorum
    left_out = set()
    for name, node in services.state.nodes.items():
        if name == services.name:
            continue
        if node.status is NodeStatus.FAILED:
            survey.unanswered.append(UncheckedNode(name, UncheckedCause.FAILED))
        elif name in reports:
            survey.answers.append(_as_of_now(reports[name]))
            survey.report_ages[name] = round(reports[name].age_seconds, 1)
        elif with_others or (name in quorum.voters and name not in quorum.reachable):
            survey.unanswered.append(UncheckedNode(name, UncheckedCause.UNREACHABLE))
        else:
            left_out.add(name)
    summaries = survey.objectives(
        stored
        for stored in services.state.objectives.values()
        if stored.objective.has_limit and stored.node not in left_out
    )
    survey.unchecked_objectives = [summary for summary in summaries if summary.is_unchecked]
    return survey


def _as_of_now(report: ReportedWarnings) -> NodeWarnings:
    """Return a report with the time that the clock of its node shows now, which may differ from that of this one."""
    reported, age_seconds = report
    return replace(reported, now_ms=reported.now_ms + round(1000 * age_seconds))
