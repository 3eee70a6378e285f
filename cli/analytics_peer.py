"""`anomalies`, `insights`, `health` and `impact` show what a peer has computed from its recordings."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import click

from raftchaos.cli.connection import call_peer
from raftchaos.cli.names import complete_task, with_task_id
from raftchaos.cli.options import client_options
from raftchaos.cli.output import escape, format_utc, show, table

if TYPE_CHECKING:
    from raftchaos.cli.output import TableContent
    from raftchaos.model.api.analytics import AnalyticsResponse, Anomalies, Anomaly, HealthScore, Impact

HOURS_OPTION = click.option(
    "--hours", type=click.FloatRange(0.02, 720), default=1.0, show_default=True, help="How far to look back."
)
_MISSING_DATA_LABELS = {"latency": "latency (needs requests older than 5 minutes)"}
"""Labels for components of the health score that have no data, where the name alone would not explain why."""
_FIRST_ANALYSIS_SECONDS = 130.0
"""The recording time after which at least one full minute has been analyzed."""
_MAX_INSIGHT_ROWS = 50


@click.command("anomalies")
@HOURS_OPTION
@client_options
def anomalies(hours: float, peers: str, output: str) -> None:
    """Show the anomalies at a peer: those that no fault explains first, then the worst first.

    \b
    Example:
      raftchaos analytics anomalies --hours 24 --peer 127.0.0.1:7482
    """
    response = call_peer(peers, lambda client: client.anomalies(time.time() - hours * 3600))
    rows = table("id", "type", "metric", "node", "severity", "expected", "since", "until", "explained by")
    for anomaly in response.anomalies:
        expected = "yes" if anomaly.expected else "[red]no[/]"
        until = format_utc(anomaly.closed_at) if anomaly.closed_at else "open"
        causes = escape(", ".join(dict.fromkeys(run.partition("/")[0] for run in anomaly.explained_by)))
        node = escape(anomaly.node)
        severity = f"{anomaly.severity:.2f}"
        rows.add_row(
            anomaly.id,
            anomaly.type,
            _affected_metrics(anomaly),
            node,
            severity,
            expected,
            format_utc(anomaly.opened_at),
            until,
            causes,
        )
    _show_table_or_message(output, response, rows, _no_anomalies_message(response, hours))


def _no_anomalies_message(response: Anomalies, hours: float) -> str:
    """Return the message for an empty list of anomalies, limited to the period that was really recorded."""
    if response.recorded_since is not None:
        seconds = max(0.0, response.now_ms / 1000 - response.recorded_since)
        if seconds < _FIRST_ANALYSIS_SECONDS:
            return (
                f"no anomalies yet, but only {seconds:.0f} s are recorded: each minute is analyzed once it is complete"
            )
        if seconds < hours * 3600:
            return f"no anomalies in the {seconds / 60:.0f} min recorded"
    return f"no anomalies in the last {hours:g} h"


@click.command("insights")
@client_options
def insights(peers: str, output: str) -> None:
    """Show what a peer predicts for its metrics, what to do about it, and how accurate it was before.

    \b
    Example:
      raftchaos analytics insights
    """
    response = call_peer(peers, lambda client: client.insights())
    rows = table("node", "metric", "for", "predicted", "95 %", "actual", "error", "recommendation")
    for insight in response.insights[:_MAX_INSIGHT_ROWS]:
        rows.add_row(
            escape(response.node),
            escape(insight.metric),
            format_utc(insight.due_at),
            f"{insight.predicted:.4g}",
            f"{insight.low:.4g} to {insight.high:.4g}",
            "" if insight.actual is None else f"{insight.actual:.4g}",
            "" if insight.error_ratio is None else f"{insight.error_ratio:.2f}",
            escape(insight.recommendation),
        )
    _show_table_or_message(output, response, rows, "no predictions yet: they need half an hour of recording")


@click.command("health")
@client_options
def health(peers: str, output: str) -> None:
    """Show the health score of a peer's node in the last minute, and what lowers it.

    \b
    Example:
      raftchaos analytics health
    """
    response = call_peer(peers, lambda client: client.health())
    rows = table("component", "measured", "points", "weight", "impact")
    if health_score := response.health:
        for factor in health_score.factors:
            points = f"{factor.points:.0f}"
            weight = f"{100 * factor.weight:.0f} %"
            rows.add_row(factor.component, f"{factor.value:.4g}", points, weight, f"{factor.impact:+.2f}")
        unknown = ", ".join(_MISSING_DATA_LABELS.get(name, name) for name in health_score.unknown)
        rows.title = f"{escape(health_score.target)}: {format_health(health_score)}" + (
            f"; no data: {unknown}" if unknown else ""
        )
    _show_table_or_message(output, response, rows, "no health score yet: nothing is recorded")


def format_health(health_score: HealthScore) -> str:
    """Format a health score. If no request is being answered, add how long that has lasted."""
    if health_score.score is None:
        return "unknown, because no request came through its proxies"
    measured = {factor.component: factor.value for factor in health_score.factors}
    if measured.get("availability") == 0:
        return f"{health_score.score:.2f} of 100, no responses for {measured['waiting']:.0f} s"
    # A service that has just recovered still has a low score, so the text names the period. If every request fails, the
    # score covers the time since the failures began instead.
    return f"{health_score.score:.2f} of 100{' in the last minute' if measured.get('errors') != 1 else ''}"


@click.command("impact")
@click.argument("task", shell_complete=complete_task)
@client_options
def impact(task: str, peers: str, output: str) -> None:
    """Show what a task did to latency and errors, as a peer recorded it.

    \b
    Example:
      raftchaos analytics impact checkout-latency-1a2b3c4d
    """
    response = call_peer(peers, lambda client: with_task_id(client, task, client.impact))
    rows = table("metric", "during the task", "afterwards")
    for metric_impact in response.impact:
        rows.add_row(
            escape(metric_impact.metric), escape(metric_impact.sentence), escape(format_lasting_effect(metric_impact))
        )
    empty_message = "no requests were recorded during the task, or none before it without a fault"
    _show_table_or_message(output, response, rows, empty_message)


def format_lasting_effect(metric_impact: Impact) -> str:
    """Format the effect that remained after a task, with its confidence interval.

    The interval usually contains 0, so the number alone would suggest an effect that is not there.
    """
    if metric_impact.lasting is None:
        return ""
    estimate = f"{metric_impact.lasting.value:+.3g} {metric_impact.unit}"
    low = metric_impact.lasting.low
    high = metric_impact.lasting.high
    if low is None or high is None:
        return f"{estimate} (too little data for an interval)"
    return f"{estimate} (95 % {low:.3g} to {high:.3g})"


def _show_table_or_message(output: str, response: AnalyticsResponse, rows: TableContent, empty_message: str) -> None:
    """Show the table, or `empty_message` if it has no rows."""
    show(output, response, rows if rows.row_count else f"{escape(response.node)}: {empty_message}")


def _affected_metrics(anomaly: Anomaly) -> str:
    return escape(" → ".join(anomaly.affected) if len(anomaly.affected) > 2 else anomaly.metric)
