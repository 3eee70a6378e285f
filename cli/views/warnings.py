"""The warnings of the cluster's nodes, as `raftchaos status` and `raftchaos analytics insights` print them."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos.analytics.results.recorded_metrics import base_name
from raftchaos.analytics.results.views import (
    LISTED_NEXT_LIMITS,
    InsightStatus,
    InsightWarning,
    UncheckedCause,
    UncheckedNode,
)
from raftchaos.cli.views.output import escape, format_duration
from raftchaos.common.text import format_names
lazy from raftchaos.client.messages.cluster import ClusterStatus
lazy from raftchaos.client.next_limits import next_limits_note

_MAX_SEPARATE_WARNINGS: Final = 6
"""If there are more warnings than this, those with the same metric and urgency are shown as one."""
_STYLES: Final = {InsightStatus.BREACHED: "red", InsightStatus.APPROACHING: "yellow"}
_CAUSE_TEXTS: Final = {
    UncheckedCause.FAILED: "declared failed",
    UncheckedCause.UNREACHABLE: "no response",
    UncheckedCause.ANALYST_DOWN: "the analyst process is restarting or stuck",
}


class WarningGroup(NamedTuple):
    """A warning to show, and the similar ones for which it stands."""

    first: InsightWarning
    others: Sequence[InsightWarning] = ()

    def lines(self) -> Iterator[str]:
        """Yield the warning with its node and age, and a line that names the nodes of the others."""
        first = self.first
        yield insight_line(first.node, first.age_seconds, first.status, first.summary)
        if self.others:
            nodes = list(dict.fromkeys(warning.node for warning in self.others))
            yield f"  {len(self.others)} more of this kind, at {escape(format_names(nodes))}."


def group_warnings(warnings: Sequence[InsightWarning]) -> list[WarningGroup]:
    """Return a short list in which a problem that many nodes share cannot hide that of a single node."""
    if len(warnings) <= _MAX_SEPARATE_WARNINGS or len({warning.node for warning in warnings}) == 1:
        return [WarningGroup(warning) for warning in warnings]
    by_kind: dict[tuple[InsightStatus, str], list[InsightWarning]] = {}
    for warning in warnings:
        by_kind.setdefault((warning.status, base_name(warning.metric)), []).append(warning)
    return [WarningGroup(first, others) for first, *others in by_kind.values()]


def insight_line(node: str, age_seconds: float, status: InsightStatus, summary: str) -> str:
    """Return the markup of an insight's summary, after its node and age."""
    return f"[bold]{escape(node)}[/] ({format_duration(age_seconds)} ago) {_styled(summary, status)}"


def _styled(text: str, status: InsightStatus) -> str:
    return f"[{_STYLES[status]}]{escape(text)}[/]" if status in _STYLES else escape(text)


def next_limit_lines(status: ClusterStatus) -> list[str]:
    """Return the markup of a line for each resource that will run out next, and of one for those that are left out."""
    next_limits = status.next_limits[:LISTED_NEXT_LIMITS]
    lines = []
    for next_limit in next_limits:
        insight = next_limit.insight
        text = insight.outlook if insight.objective else f"{next_limit.node}: {insight.outlook}"
        lines.append(_styled(text, insight.status))
    note = status.next_limits_note or next_limits_note(status)
    return lines if note is None else [*lines, escape(note)]


def report_ages_text(ages: Mapping[str, float]) -> str:
    """Return the markup that says how old the other nodes' reports are. `ages` has at least one, in seconds."""
    oldest = format_duration(max(ages.values()))
    if len(ages) == 1:
        return f"from {escape(next(iter(ages)))}, {oldest} old"
    return f"from {len(ages)} other nodes, at most {oldest} old"


def unchecked_lines(unchecked_nodes: Sequence[UncheckedNode]) -> Iterator[str]:
    """Yield a line for each reason why the warnings of some nodes are unknown."""
    for cause, text in _CAUSE_TEXTS.items():
        nodes = [unchecked for unchecked in unchecked_nodes if unchecked.cause is cause]
        if nodes:
            names = format_names([unchecked.node for unchecked in nodes])
            detail = f" ({escape(nodes[0].detail)})" if len(nodes) == 1 and nodes[0].detail else ""
            yield f"[yellow]The warnings of {escape(names)} are unknown[/]: {text}{detail}."
