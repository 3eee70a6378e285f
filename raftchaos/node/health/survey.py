"""Collects the warnings and health scores of all nodes, each of which computes its own analytics.

The other nodes are not asked: the survey consists of what they have reported (`raftchaos.node.health.reports`).
An insight may be minutes old, so its sentences are made again, with times that count from the present.

While an objective waits for its first analysis after a failover or a restart, its last warnings are taken from the
replicated state.
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from msgspec.structs import replace

from raftchaos.analytics.insights.wording import worded_for
from raftchaos.analytics.results.collection import CollectionState, CollectionStatus
from raftchaos.analytics.results.views import (
    IMMINENT_SECONDS,
    LISTED_NEXT_LIMITS,
    InsightStatus,
    InsightWarning,
    NextLimit,
    NodeWarnings,
    NoInsightReason,
    ObjectiveSummary,
    UncheckedCause,
    UncheckedNode,
)
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.objectives import StoredObjective
from raftchaos.cluster.state.open_warnings import OpenWarning
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.node.context import PeerContext
from raftchaos.node.health.own_warnings import (
    MAX_WARNINGS_PER_NODE,
    OwnWarnings,
    warning_urgency,
)
from raftchaos.node.health.reports import HealthReports, ReportedWarnings
from raftchaos.raft.quorum import Quorum
from raftchaos.reports.text import format_duration


@dataclass
class Survey:
    """The reports of the nodes, and the nodes whose warnings are unknown."""

    answers: list[NodeWarnings] = field(default_factory=list)
    unanswered: list[UncheckedNode] = field(default_factory=list)
    report_ages: dict[str, float] = field(default_factory=dict)
    """The age of each other node's report, in seconds."""
    unchecked_objectives: list[ObjectiveSummary] = field(default_factory=list)
    """The objectives that have a limit, and could be beyond it without a warning."""
    last_warnings: list[InsightWarning] = field(default_factory=list)
    """The last warnings of the objectives that their present nodes have yet to analyze."""

    @property
    def warnings(self) -> tuple[InsightWarning, ...]:
        """The warnings of all nodes, most urgent first."""
        warnings = [
            InsightWarning.of(worded_for(insight, answer.now), answer.node, answer.now)
            for answer in self.answers
            for insight in answer.warnings[:MAX_WARNINGS_PER_NODE]
        ]
        # An objective shows only its worst series of each status, and a current result takes precedence.
        shown_groups = {(warning.objective, warning.status) for warning in warnings}
        shown_metrics = {warning.metric for warning in warnings if warning.objective is not None}
        for warning in sorted(self.last_warnings, key=_warning_order):
            if (warning.objective, warning.status) not in shown_groups and warning.metric not in shown_metrics:
                shown_groups.add((warning.objective, warning.status))
                warnings.append(warning)
        return tuple(sorted(warnings, key=_warning_order))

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
            held_count = sum(warning.objective == stored.name for warning in self.last_warnings)
            summary = replace(summary, warning_count=max(summary.warning_count, held_count))
            state = self.collection_state(stored)
            if state.status is not CollectionStatus.OK or not summary.series_count:
                summary = replace(summary, problem=state.problem or "its readings are being fetched")
            summaries.append(summary)
        return tuple(sorted(summaries, key=_objective_urgency))


def _warning_order(warning: InsightWarning) -> tuple[tuple[int, float], str]:
    return warning_urgency(warning.status, warning.seconds_to_limit), warning.node


def _objective_urgency(summary: ObjectiveSummary) -> tuple[bool, bool, float, str]:
    seconds = None if summary.worst is None else summary.worst.seconds_to_limit(summary.worst.made_at)
    return not summary.warning_count, not summary.is_unknown, math.inf if seconds is None else seconds, summary.name


async def survey_cluster(peer: PeerContext, own_warnings: OwnWarnings, exchange: HealthReports) -> Survey:
    """Return the warnings and health of all nodes, within `limits.HEALTH_REPORTS_TIMEOUT` seconds."""
    own = own_warnings.current()
    reports = await exchange.current()
    return build_survey(own, reports, peer.state, peer.log.status().quorum)


def build_survey(
    own: NodeWarnings, reports: Mapping[str, ReportedWarnings] | None, state: ClusterState, quorum: Quorum
) -> Survey:
    """Return the warnings and health of the nodes.

    Args:
        own: The present state of this node.
        reports: The reports of the other nodes. With None, those that are not known to be down are left out.
    """
    survey = Survey([own])
    left_out = set()
    for name, node in state.nodes.items():
        if name == own.node:
            continue
        if node.status is NodeStatus.FAILED:
            survey.unanswered.append(UncheckedNode(name, UncheckedCause.FAILED))
        elif reports is not None and name in reports:
            survey.answers.append(_as_of_now(reports[name]))
            survey.report_ages[name] = round(reports[name].age_seconds, 1)
        elif reports is not None or (name in quorum.voters and name not in quorum.reachable):
            survey.unanswered.append(UncheckedNode(name, UncheckedCause.UNREACHABLE))
        else:
            left_out.add(name)
    summaries = survey.objectives(
        stored for stored in state.objectives.values() if stored.objective.has_limit and stored.node not in left_out
    )
    survey.unchecked_objectives = [summary for summary in summaries if summary.is_unchecked]
    unanalyzed = {summary.name for summary in summaries if awaits_analysis(summary)}
    survey.last_warnings = [
        _last_warning(known, own.now)
        for known in state.open_warnings.values()
        if known.report.objective in unanalyzed and known.report.is_present
    ]
    return survey


def awaits_analysis(summary: ObjectiveSummary) -> bool:
    """Return whether an objective has no series yet, or one without its first model."""
    return not summary.series_count or NoInsightReason.MODEL_PENDING in summary.unknown_counts


def _last_warning(known: OpenWarning, now: float) -> InsightWarning:
    """Return the warning for a record in the replicated state, with times that count from `now`."""
    report = known.report
    seconds_left = None if report.limit_ms is None else max(0.0, report.limit_ms / 1000 - now)
    if report.is_breach:
        seconds_left = 0.0
        summary = f"Act now: {report.label} was beyond its limit at its last analysis."
    elif seconds_left is None:
        summary = f"Act soon: {report.label} was approaching its limit at its last analysis."
    elif seconds_left == 0:
        summary = f"Act soon: {report.label} was expected to reach its limit by now."
    else:
        summary = f"Act soon: {report.label} is expected to reach its limit in {format_duration(seconds_left)}."
    return InsightWarning(
        node=report.node,
        metric=report.metric,
        objective=report.objective,
        status=InsightStatus.BREACHED if report.is_breach else InsightStatus.APPROACHING,
        age_seconds=round(max(0.0, now - known.reported_ms / 1000)),
        summary=summary,
        recommendation="This is the objective's last warning. It stays until a node has analyzed the objective again.",
        seconds_to_limit=seconds_left,
        is_imminent=seconds_left is None or seconds_left <= IMMINENT_SECONDS,
    )


def _as_of_now(report: ReportedWarnings) -> NodeWarnings:
    """Return a report with the time that the clock of its node shows now, which may differ from that of this one."""
    reported, age_seconds = report
    return replace(reported, now_ms=reported.now_ms + round(1000 * age_seconds))
