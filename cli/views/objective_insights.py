"""The state of the objectives, as `raftchaos status` and `raftchaos analytics insights` print it."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

lazy from rich.console import RenderableType

from raftchaos.analytics.results.collection import LeftOutSeries, QueryFindings
from raftchaos.analytics.results.recorded_metrics import format_quantity
from raftchaos.analytics.results.views import NoInsightReason, ObjectiveSummary
from raftchaos.cli.views.output import escape, format_duration, table
from raftchaos.cli.views.warnings import insight_line
from raftchaos.common.text import format_names
lazy from raftchaos.analytics.results.objectives import ObjectiveAnalysisResponse, SeriesAnalysis

_DAY: Final = 86_400
_MAX_LISTED: Final = 10  # Of the objectives without a warning, and of the distinct problems.
_REASONS: Final = {
    NoInsightReason.NO_RECENT_READINGS: "Prometheus has no current value",
    NoInsightReason.READINGS_DELAYED: (
        "no new readings have reached the analyst; unless `raftchaos objective list` shows a problem, "
        "its host is overloaded"
    ),
    NoInsightReason.HISTORY_CUT: "a changed label or a long gap has cut the history short",
    NoInsightReason.TOO_FEW_READINGS: "the history is too short for a forecast",
    NoInsightReason.FAULT_ACTIVE: "injected faults may have affected the readings",
    NoInsightReason.MODEL_PENDING: "the first forecast is being computed",
    NoInsightReason.MODEL_FAILED: "the forecast failed, and the peer's log says why",
}


def objectives_text(summaries: Sequence[ObjectiveSummary]) -> str:
    """Return the markup that counts the objectives, their series, and those that need attention."""
    parts = [f"{len(summaries)} with {sum(summary.series_count for summary in summaries):,} series"]
    if warning_count := sum(summary.warning_count for summary in summaries):
        parts.append(f"[red]{warning_count:,} series with a warning[/]")
    if unknown := [summary.name for summary in summaries if summary.is_unknown]:
        parts.append(f"[yellow]not fully known: {escape(format_names(unknown))}[/]")
    return "; ".join(parts)


def unknown_lines(summaries: Sequence[ObjectiveSummary]) -> Iterator[str]:
    """Yield a line for each reason why objectives, or some of their series, are unknown."""
    names_by_problem: dict[str, list[str]] = {}
    counts_by_reason: dict[NoInsightReason, Counter[str]] = {}
    for summary in summaries:
        if summary.problem is not None:
            names_by_problem.setdefault(summary.problem, []).append(summary.name)
            continue
        for reason, count in summary.unknown_counts.items():
            counts_by_reason.setdefault(reason, Counter())[summary.name] = count
    for problem, names in list(names_by_problem.items())[:_MAX_LISTED]:
        yield f"[yellow]The state of {escape(format_names(names))} is unknown[/]: {escape(problem)}."
    if len(names_by_problem) > _MAX_LISTED:
        yield "More objectives are unknown. `raftchaos objective list` says why."
    for reason, counts in counts_by_reason.items():
        subject = f"{counts.total():,} series of {escape(format_names(list(counts)))}"
        yield f"[yellow]The state of {subject} is unknown[/]: {_REASONS.get(reason, reason)}."
    for warning in [summary.last_warning for summary in summaries if summary.last_warning][:_MAX_LISTED]:
        yield f'[red]The last warning before the readings stopped[/]: "{escape(warning)}"'


def left_out_line(left_out: LeftOutSeries) -> str:
    """Return the markup that names the infinite series of an objective."""
    names = ", ".join(left_out.names)
    if other_count := left_out.count - len(left_out.names):
        names += f" and {other_count:,} more"
    return f"Left out for being infinite, as when a resource has no limit: {escape(names)}."


def findings_lines(objective: str, findings: QueryFindings) -> Iterator[str]:
    """Yield what the check of an objective's query has found."""
    if (left_out := findings.left_out) is not None:
        yield left_out_line(LeftOutSeries(left_out.count, tuple(objective + labels for labels in left_out.names)))
    if findings.changed_labels:
        labels = escape(", ".join(findings.changed_labels))
        subject = f"the label {labels} seems" if len(findings.changed_labels) == 1 else f"the labels {labels} seem"
        yield (
            f"[yellow]In {escape(objective)}, {subject} to have changed[/], which cuts the history of a series and "
            f"leaves it unknown for up to three days. Use `max without ({labels}) (QUERY)` to keep the history."
        )


def overview_lines(summaries: Sequence[ObjectiveSummary], now: float) -> Iterator[str]:
    """Yield what the warnings do not say: the totals, what is unknown, and the worst series of the other objectives."""
    if not summaries:
        return
    yield f"Objectives: {objectives_text(summaries)}."
    yield from unknown_lines(summaries)
    yield from [left_out_line(summary.left_out) for summary in summaries if summary.left_out][:_MAX_LISTED]
    others = [summary for summary in summaries if not (summary.warning_count or summary.problem)]
    for summary in others[:_MAX_LISTED]:
        if (worst := summary.worst) is not None and summary.node is not None:
            yield insight_line(summary.node, max(0.0, now - worst.made_at), worst.status, worst.summary)
    if len(others) > _MAX_LISTED:
        yield f"Also without a warning: {escape(format_names([summary.name for summary in others[_MAX_LISTED:]]))}."
    yield f"`raftchaos analytics insights {escape(summaries[0].name)}` lists all series of that objective."


def analysis_parts(response: ObjectiveAnalysisResponse) -> list[RenderableType]:
    """Return a table of an objective's series, followed by the advice for the worst one."""
    now = response.now_ms / 1000
    summary = response.analysis.summary(response.node)
    if not summary.series_count:
        return [
            f"{escape(summary.name)} has no readings, so its state is unknown. `raftchaos objective list` says why."
        ]
    numbers = ("now", "trend per day", "in a day", "anomaly")
    rows = table("series", "state", "limit in", *numbers, right=numbers)
    for series in response.analysis.series:
        rows.add_row(*_series_row(series, response.analysis.unit, now))
    parts: list[RenderableType] = [rows, *unknown_lines([summary])]
    if summary.left_out is not None:
        parts.append(left_out_line(summary.left_out))
    if (worst := summary.worst) is not None:
        parts.append(insight_line(response.node, max(0.0, now - worst.made_at), worst.status, worst.summary))
        if worst.recommendation:
            parts.append(f"  {escape(worst.recommendation)}")
    return parts


def _series_row(series: SeriesAnalysis, unit: str, now: float) -> list[str]:
    def number(value: float | None) -> str:
        return "" if value is None else format_quantity(value, unit)

    seconds_to_limit = None if series.insight is None else series.insight.seconds_to_limit(now)
    return [
        escape(series.metric),
        "unknown" if series.insight is None else series.insight.status,
        format_duration(seconds_to_limit) if seconds_to_limit else "",
        number(series.current),
        number(None if series.trend_per_hour is None else 24 * series.trend_per_hour),
        number(next((point.value for point in series.outlook if point.seconds_ahead == _DAY), None)),
        _anomaly_cell(series.anomaly_severity),
    ]


def _anomaly_cell(severity: float | None) -> str:
    if severity is None:
        return "unknown"
    return f"{severity:.2f}" if severity else ""
