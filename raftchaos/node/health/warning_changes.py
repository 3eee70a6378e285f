"""Decides which of this node's warnings have begun, changed or ended, compared with the replicated state.

A warning begins at once, but ends only after it has stayed away for a while, like an alert with Prometheus'
`keep_firing_for`. If it returns soon after its end, it next has to stay away for twice as long as it was gone. So a
warning that flaps at a steady pace causes three messages, and one more when it stops.
"""

from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.analytics.insights.wording import worded_for
from raftchaos.analytics.results.recorded_metrics import endpoint_of
from raftchaos.analytics.results.views import Insight, InsightStatus
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.open_warnings import (
    MAX_LABEL_BYTES,
    MAX_METRIC_BYTES,
    MAX_SENTENCE_BYTES,
    EndCause,
    OpenWarning,
    Urgency,
    WarningReport,
    WordedWarning,
    fitting_warnings,
    needs_announcement,
    warning_key,
)
from raftchaos.common.text import shorten_message
from raftchaos.node.health.own_warnings import warning_urgency

QUIET_SECONDS: Final = 120
"""How long a warning has to stay away before it ends, unless it has been flapping."""
MAX_FLAP_SECONDS: Final = 3600.0
"""A warning that returns after a longer time is not flapping."""
MAX_UNKNOWN_SECONDS: Final = 3600.0
"""A warning ends once its running node has not been able to analyze the metric for this long."""
_MIN_UPDATE_SECONDS: Final = 60.0
"""The record of an objective's warning follows its forecast at most this often."""
_MATERIAL_SHIFT_SHARE: Final = 0.25  # Of the time that is left. An estimate is hardly more precise.
_MIN_MATERIAL_SHIFT_SECONDS: Final = 300.0


class WarningChanges(NamedTuple):
    """What the replicated state lacks."""

    changed: list[WordedWarning]
    ended: dict[str, EndCause]


@dataclass(slots=True)
class _Absence:
    """Since when an open or recently ended warning has been away, on the boot clock."""

    since: float
    resolved_since: float | None = None
    """Since when its metric has been analyzed without a break. None while the state of the metric is unknown."""


@dataclass(slots=True)
class WarningTracker:
    """Follows the warnings of the host, the proxies and the objectives of one node."""

    node: str
    _absences: dict[str, _Absence] = field(default_factory=dict)

    def changes(
        self,
        state: ClusterState,
        insights: Iterable[Insight],
        analyzed_objectives: Set[str],
        *,
        boot_time: float,
        wall_time: float,
    ) -> WarningChanges:
        """Return what the node should report. It is returned again until the state has it.

        Args:
            insights: The node's current insights. The state of a metric without one is unknown.
            analyzed_objectives: The objectives whose records need not stand in for an analysis any longer.
        """
        by_key = {
            warning_key(self.node, insight.objective, _one_line(insight.metric, MAX_METRIC_BYTES)): insight
            for insight in insights
            if insight.objective is None or self._analyzes(state, insight.objective)
        }
        alerting = {key: insight for key, insight in by_key.items() if insight.is_alerting}
        changes = WarningChanges([], {})
        is_host_analyzed = any(insight.objective is None and not insight.is_alerting for insight in by_key.values())
        own_warnings = self._own_warnings(state)
        for key, known in own_warnings.items():
            if key in alerting:
                self._absences.pop(key, None)
                continue
            report = known.report
            # An endpoint has an insight only while it has a warning.
            is_endpoint = report.objective is None and endpoint_of(report.metric) is not None
            is_resolved = key in by_key or (is_endpoint and is_host_analyzed)
            is_superseded = report.objective is not None and (is_resolved or report.objective in analyzed_objectives)
            if cause := self._end_cause(known, boot_time, is_resolved=is_resolved):
                changes.ended[key] = cause
            elif is_superseded and report.is_present:
                changes.changed.append(WordedWarning(replace(report, node=self.node, is_present=False)))
        self._absences = {
            key: absence
            for key, absence in self._absences.items()
            if key in own_warnings or boot_time - absence.since <= MAX_FLAP_SECONDS
        }
        changes.changed.extend(self._news(state, alerting, boot_time, wall_time))
        return changes

    def _analyzes(self, state: ClusterState, objective: str) -> bool:
        return objective in state.objectives and state.objectives[objective].node == self.node

    def _own_warnings(self, state: ClusterState) -> dict[str, OpenWarning]:
        """Return the open warnings on which this node decides."""
        own = {}
        for key, known in state.open_warnings.items():
            objective = known.report.objective
            if known.report.node == self.node if objective is None else self._analyzes(state, objective):
                own[key] = known
        return own

    def _end_cause(self, known: OpenWarning, now: float, *, is_resolved: bool) -> EndCause | None:
        """Note that a warning is away, and return the cause of its end once that is due."""
        absence = self._absences.setdefault(known.key, _Absence(now))
        quiet_seconds = known.report.quiet_seconds
        if not is_resolved:
            absence.resolved_since = None
            return EndCause.UNKNOWN if now - absence.since >= max(MAX_UNKNOWN_SECONDS, quiet_seconds) else None
        if absence.resolved_since is None:
            absence.resolved_since = now
        return EndCause.RESOLVED if now - absence.resolved_since >= quiet_seconds else None

    def _news(
        self, state: ClusterState, alerting: Mapping[str, Insight], boot_time: float, wall_time: float
    ) -> list[WordedWarning]:
        """Return the present warnings that the state should learn of, most urgent first."""
        has_receivers = bool(alerting) and any(node.notifiers for node in state.nodes.values())
        insights = {}
        news = []
        for key, insight in sorted(
            alerting.items(), key=lambda item: warning_urgency(item[1].status, item[1].seconds_to_limit(wall_time))
        ):
            known = state.open_warnings.get(key)
            quiet_seconds = self._first_quiet_seconds(key, boot_time) if known is None else known.report.quiet_seconds
            report = self._report(insight, quiet_seconds, wall_time)
            is_news = has_receivers and needs_announcement(None if known is None else known.announced, report)
            if is_news or (report.objective is not None and _is_outdated(known, report, wall_time)):
                insights[key] = insight
                news.append(WordedWarning(report))
        # Only the warnings that fit are worded, since hundreds may be waiting for room.
        fitting = fitting_warnings(state.open_warnings, news)
        return [_with_sentences(warning.report, insights[warning.report.key], wall_time) for warning in fitting]

    def _first_quiet_seconds(self, key: str, now: float) -> int:
        absence = self._absences.get(key)
        return QUIET_SECONDS if absence is None else max(QUIET_SECONDS, round(2 * (now - absence.since)))

    def _report(self, insight: Insight, quiet_seconds: int, now: float) -> WarningReport:
        is_breach = insight.status is InsightStatus.BREACHED
        seconds_left = None if is_breach else insight.seconds_to_limit(now)
        return WarningReport(
            node=self.node,
            objective=insight.objective,
            metric=_one_line(insight.metric, MAX_METRIC_BYTES),
            label=_one_line(insight.label, MAX_LABEL_BYTES),
            urgency=Urgency.URGENT if insight.is_imminent else Urgency.EARLY,
            is_breach=is_breach,
            limit_ms=None if seconds_left is None else round(1000 * (now + seconds_left)),
            quiet_seconds=quiet_seconds,
        )


def _is_outdated(known: OpenWarning | None, report: WarningReport, now: float) -> bool:
    """Return whether the record of an objective's warning would mislead if this node failed now."""
    if known is None or known.report.node != report.node or not known.report.is_present:
        return True
    if abs(now - known.reported_ms / 1000) < _MIN_UPDATE_SECONDS:
        return False
    recorded = known.report
    if recorded.limit_ms is None or report.limit_ms is None:
        return (recorded.is_breach, recorded.limit_ms) != (report.is_breach, report.limit_ms)
    shift_seconds = abs(report.limit_ms - recorded.limit_ms) / 1000
    return shift_seconds > max(_MIN_MATERIAL_SHIFT_SECONDS, _MATERIAL_SHIFT_SHARE * (report.limit_ms / 1000 - now))


def _with_sentences(report: WarningReport, insight: Insight, now: float) -> WordedWarning:
    worded = worded_for(insight, now)
    return WordedWarning(
        report, _one_line(worded.summary, MAX_SENTENCE_BYTES), _one_line(worded.recommendation, MAX_SENTENCE_BYTES)
    )


def _one_line(text: str, max_bytes: int) -> str:
    """Return a text of bounded size without control characters, with which a name could forge a line of a message."""
    if not text.isprintable():
        text = "".join(character if character.isprintable() else " " for character in text)
    return shorten_message(text, max_bytes)
