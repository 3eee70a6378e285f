"""`raftchaos analytics`: anomalies, health, forecasts and trends of recorded metrics or of a CSV file.

- `anomalies`, `insights` and `health` show what a peer has computed from its recorded metrics.
- `impact` shows how a task changed these metrics.
- `decompose`, `trend`, `forecast` and `anomalies` analyze series; see `raftchaos.cli.series.source`.
- `detect` gives each row of a CSV file an anomaly score.
"""

import dataclasses
import math
import os
import shlex
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import click
from msgspec.structs import replace

from raftchaos.analytics.results.recorded_metrics import format_number, is_recorded, metric_label, unit_of
from raftchaos.analytics.results.views import AnomalyType, InsightStatus, Limit, NoInsightReason
from raftchaos.cli.completion import complete_task, with_task_id
from raftchaos.cli.options import CommandGroup, client_options
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.series.notation_options import notation_options
from raftchaos.cli.series.results import SeriesResult, analyze_each
from raftchaos.cli.series.source import NODE_OPTION, SeriesSource, series_options
from raftchaos.cli.timeparse import format_span, span_seconds
from raftchaos.cli.views.objective_insights import analysis_parts, overview_lines
from raftchaos.cli.views.output import checked_stdout, escape, format_utc, show, table, to_builtins
from raftchaos.cli.views.series import (
    anomaly_table,
    crossing_of,
    decomposition_csv,
    decomposition_parts,
    forecast_parts,
    trend_parts,
    unit_note,
)
from raftchaos.cli.views.warnings import group_warnings, insight_line, unchecked_lines
from raftchaos.common.errors import UsageError
from raftchaos.common.text import format_names
lazy from raftchaos.analytics.anomalies.retrospective import rank
lazy from raftchaos.analytics.external import AnomalySearch, recorded_anomalies
lazy from raftchaos.analytics.inputs.csv_files.cells import Notation
lazy from raftchaos.analytics.results.views import (
    AnalyticsResponse,
    Anomalies,
    Anomaly,
    Decomposition,
    Forecast,
    HealthScore,
    Impact,
    Trend,
)
lazy from raftchaos.cli.series.csv_files import read_file, require_single_series
lazy from raftchaos.cli.series.csv_scores import write_scores
lazy from raftchaos.cli.views.output import TableContent

_MISSING_DATA_LABELS = {"latency": "latency (needs requests older than 5 minutes)"}
"""Labels that explain why a component of the health score has no data. Other components are shown by name alone."""
_NO_INSIGHT_EXPLANATIONS = {
    NoInsightReason.TOO_FEW_READINGS: "the first one needs about six minutes of readings without faults",
    NoInsightReason.NO_RECENT_READINGS: "nothing was recorded in the last ten minutes",
    NoInsightReason.READINGS_DELAYED: "no new readings have reached the analyst",
    NoInsightReason.HISTORY_CUT: "no crossing is in sight, but a long gap has left too little history to rely on that",
    NoInsightReason.FAULT_ACTIVE: "injected faults may have affected all recent readings",
    NoInsightReason.UNKNOWN_ENDPOINT: "no request to this endpoint was recorded, so check its name in the objective",
    NoInsightReason.UNKNOWN_FILE_SYSTEM: "an objective names it, but it is not among the recorded mount points",
    NoInsightReason.UNKNOWN_PROXY: "no open proxy of this name has had traffic, so check the name in the objective",
    NoInsightReason.MODEL_PENDING: "the first forecast is being computed",
    NoInsightReason.MODEL_FAILED: "the forecast failed, and the peer's log says why",
}


@click.command("anomalies")
@series_options(required=False)
@click.option("--hours", type=click.FloatRange(0.02, 720), help="How far to look back, instead of --since.")
@click.option("--all", "with_minor", is_flag=True, help="Also list the minor incidents of a series.")
@client_options
def anomalies(sources: Sequence[SeriesSource], hours: float | None, with_minor: bool, peers: str, output: str) -> None:
    """Show the incidents that a peer has detected, or the important incidents of some series.

    Without an argument, the incidents of the last hour are listed: first those that no injected fault explains, and
    among them the open ones. Series are given as for `decompose`. Their incidents are ranked by a score, which is the
    deviation as a multiple of the series' usual peaks.

    \b
    Example:
      raftchaos analytics anomalies --hours 24 --peer 127.0.0.1:7482
      raftchaos analytics anomalies requests.csv errors.csv --all
      raftchaos analytics anomalies 'rate(http_requests_total[5m])' --since 7d --prometheus http://localhost:9090
    """
    source = sources[0]
    if hours is not None and source.start is not None:
        raise UsageError("found both --hours and --since, expected one of them")
    end = time.time() if source.end is None else source.end
    start = source.start if hours is None else end - 3600 * hours
    if source.name:
        in_range = [dataclasses.replace(source, start=start) for source in sources]
        _show_series_anomalies(in_range, peers, output, with_minor=with_minor)
    else:
        _show_incidents(end - 3600 if start is None else start, source.end, source.node, peers, output)


def _show_series_anomalies(sources: Sequence[SeriesSource], peers: str, output: str, *, with_minor: bool) -> None:
    def ask_peer(source: SeriesSource) -> SeriesResult[AnomalySearch]:
        decomposed = _decompose_at_peer(peers, source)
        return SeriesResult(decomposed.name, recorded_anomalies(decomposed.value, source.periods))

    outcome = analyze_each(sources, peers, ask_peer, lambda series: series.anomalies())
    found = [(result.name, anomaly) for result in outcome.results for anomaly in result.value.anomalies]
    listed = [(name, anomaly) for name, anomaly in found if with_minor or anomaly.important]
    listed.sort(key=lambda entry: rank(entry[1]))
    first = outcome.results[0].value
    if outcome.has_several:
        scope = f"{len(outcome.results)} series"
    else:
        scope = f"{first.step_count:,} steps of {format_span(first.step_seconds)}"
    summary = f"{'Incidents' if with_minor else 'Important incidents'} in {scope}: {len(listed) or 'none'}."
    if omitted := len(found) - len(listed):
        summary += f" Minor ones, which --all lists: {omitted}."
    document = {"anomalies": [{"metric": name, **to_builtins(anomaly)} for name, anomaly in listed], "omitted": omitted}
    tables = [anomaly_table(listed, with_names=outcome.has_several)] if listed else []
    outcome.show(output, document, [*tables, summary, *([] if outcome.has_several else unit_note(first.unit))])


def _show_incidents(start: float, end: float | None, node: str | None, peers: str, output: str) -> None:
    response = call_peer(peers, lambda client: client.anomalies(start, node=node))
    empty_message = _no_anomalies_message(response, round((time.time() - start) / 3600, 2))
    if end is not None:
        in_range = tuple(anomaly for anomaly in response.anomalies if anomaly.opened_at < end)
        response = replace(response, anomalies=in_range)
        empty_message = f"no anomalies were recorded from {format_utc(start)} to {format_utc(end)}"
    pending = [name for name, is_analyzed in response.analyzed_objectives.items() if not is_analyzed]
    if not response.is_recording_analyzed:
        pending.insert(0, f"the metrics of {response.node}")
    pending_notes = [f"Not analyzed yet: {escape(format_names(pending))}."] if pending else []
    if pending:
        has_analyzed = response.is_recording_analyzed or any(response.analyzed_objectives.values())
        empty_message = "nothing was found in the part that is analyzed" if has_analyzed else "nothing is analyzed yet"
    rows = table("id", "type", "metric", "node", "severity", "expected", "since", "until", "explained by")
    for anomaly in response.anomalies:
        expected = "yes" if anomaly.expected else "[red]no[/]"
        until = format_utc(anomaly.closed_at) if anomaly.closed_at else "open"
        # A run's ID begins with its task's ID and a slash.
        task_ids = (run_id.partition("/")[0] for run_id in anomaly.explained_by)
        causes = escape(", ".join(dict.fromkeys(task_ids)))
        severity = f"{anomaly.severity:.2f}"
        rows.add_row(
            anomaly.id,
            anomaly.type,
            _affected_metrics(anomaly),
            escape(anomaly.node),
            severity,
            expected,
            format_utc(anomaly.opened_at),
            until,
            causes,
        )
    notes = [
        f"[yellow]The anomalies of the objectives at {escape(unchecked.node)} are unknown[/]: no response."
        for unchecked in response.unchecked_nodes
    ]
    if response.omitted_until is not None:
        notes.append(
            f"The objectives had too many anomalies, so some up to {format_utc(response.omitted_until)} are left out."
        )
    _show_table_or_message(output, response, rows, empty_message, *pending_notes, *notes)


def _no_anomalies_message(response: Anomalies, hours: float) -> str:
    """Return the message for an empty list of anomalies.

    If the peer has recorded for less than `hours`, the message gives the length of the recording.
    """
    if response.recorded_since is not None:
        seconds = max(0.0, response.now_ms / 1000 - response.recorded_since)
        if seconds < hours * 3600:
            return f"no anomalies in the {seconds / 60:.0f} min recorded"
    return f"no anomalies in the last {hours:g} h"


@click.command("insights")
@click.argument("objective", required=False)
@NODE_OPTION
@client_options
def insights(objective: str | None, node: str | None, peers: str, output: str) -> None:
    """Show whether traffic, errors, latency and resources will stay within their limits, and what to do if not.

    The warnings of all nodes come first, then the objectives, and then the other forecasts of the peer that responds.
    With --node, only those of that node are shown. With OBJECTIVE, all series of that objective are listed.

    \b
    Examples:
      raftchaos analytics insights
      raftchaos analytics insights --node node-2
      raftchaos analytics insights checkout-errors
    """
    if objective is not None:
        if node is not None:
            raise UsageError("found both an objective and --node, expected one of them")
        analysis = call_peer(peers, lambda client: client.objective_analysis(objective))
        show(output, analysis, *analysis_parts(analysis))
        return
    response = call_peer(peers, lambda client: client.insights(node=node))
    lines = []
    for group in group_warnings(response.warnings):
        warning = group.first
        node_option = [] if warning.objective else ["--node", warning.node]
        trend_command = shlex.join(["raftchaos", "analytics", "trend", warning.metric, *node_option])
        lines += [*group.lines(), f"  {escape(warning.recommendation)}"]
        lines.append(f"  `{escape(trend_command)}` shows how it has changed.")
    lines += unchecked_lines(response.unchecked_nodes)
    if node is None and not response.warnings:
        lines.append("No other node has a warning." if response.unchecked_nodes else "No node has a warning.")
    lines += overview_lines(response.objectives, response.now_ms / 1000)
    for insight in response.insights:
        if not insight.status.is_warning:
            age_seconds = max(0.0, response.now_ms / 1000 - insight.made_at)
            lines.append(insight_line(response.node, age_seconds, insight.status, insight.summary))
            if insight.status is InsightStatus.UNCERTAIN and insight.recommendation:
                lines.append(f"  {escape(insight.recommendation)}")
    for reason, explanation in _NO_INSIGHT_EXPLANATIONS.items():
        if metrics := [metric_label(metric) for metric in response.missing if response.missing[metric] == reason]:
            lines.append(escape(f"No forecast for {', '.join(metrics)} at {response.node}: {explanation}."))
    if error_ratios := [insight.error_ratio for insight in response.past if insight.error_ratio is not None]:
        within_interval = sum(error_ratio <= 1 for error_ratio in error_ratios)
        counts = f"{within_interval} of {len(error_ratios)}"
        lines.append(f"{counts} past forecasts at {escape(response.node)} were within their 95 % interval.")
    show(output, response, *lines)


@click.command("health")
@NODE_OPTION
@client_options
def health(node: str | None, peers: str, output: str) -> None:
    """Show the health score of a peer's node in the last minute, which is that of its worst proxy, and what lowers it.

    \b
    Example:
      raftchaos analytics health
    """
    response = call_peer(peers, lambda client: client.health(node=node))
    rows = table("component", "measured", "points", "weight", "impact")
    if health_score := response.health:
        for factor in health_score.factors:
            points = f"{factor.points:.0f}"
            weight = f"{100 * factor.weight:.0f} %"
            component = factor.component
            if component == "saturation" and health_score.most_used_resource:
                component += f" ({escape(metric_label(health_score.most_used_resource))})"
            rows.add_row(component, format_number(factor.value), points, weight, f"{factor.impact:+z.1f}")
        without_data = ", ".join(_MISSING_DATA_LABELS.get(name, name) for name in health_score.unmeasured_components)
        rows.title = f"{escape(health_score.target)}: {format_health(health_score)}"
        if health_score.proxy:
            rows.title += f"; worst proxy: {escape(health_score.proxy)}"
        if without_data:
            rows.title += f"; no data: {without_data}"
    _show_table_or_message(output, response, rows, "no health score yet: nothing is recorded")


def format_health(health_score: HealthScore) -> str:
    """Format a health score. If requests arrive but get no response, add how long they have been waiting."""
    if not health_score.covers_service:
        return f"{health_score.score:.0f} of 100, but no request came through its proxies"
    value_by_component = {factor.component: factor.value for factor in health_score.factors}
    if value_by_component.get("availability") == 0:
        return f"{health_score.score:.0f} of 100, no responses for {value_by_component['waiting']:.0f} s"
    # The text says "in the last minute" to explain why a service that has just recovered still has a low score. The
    # phrase is omitted if every request fails, because the score then covers the time since the failures began.
    period_suffix = "" if value_by_component.get("errors") == 1 else " in the last minute"
    return f"{health_score.score:.0f} of 100{period_suffix}"


@click.command("impact")
@click.argument("task", shell_complete=complete_task)
@NODE_OPTION
@client_options
def impact(task: str, node: str | None, peers: str, output: str) -> None:
    """Show what a task did to latency and errors, as a peer recorded it.

    \b
    Example:
      raftchaos analytics impact checkout-latency-1a2b3c4d
    """
    response = call_peer(peers, lambda client: with_task_id(client, task, partial(client.impact, node=node)))
    rows = table("metric", "during the task", "afterwards")
    for metric_impact in response.impact:
        rows.add_row(
            escape(metric_label(metric_impact.metric)),
            escape(metric_impact.summary),
            escape(format_lasting_effect(metric_impact)),
        )
    empty_message = "no requests were recorded during the task, or there is no fault-free baseline before it"
    _show_table_or_message(output, response, rows, empty_message)


def format_lasting_effect(metric_impact: Impact) -> str:
    """Format the effect that remained after a task, with its confidence interval.

    The interval usually contains 0. Without the interval, the estimate would suggest an effect that may not exist.
    """
    if metric_impact.lasting_effect is None:
        return ""
    estimate = f"{metric_impact.lasting_effect.value:+.3g} {metric_impact.unit}"
    low = metric_impact.lasting_effect.low
    high = metric_impact.lasting_effect.high
    if low is None or high is None:
        return f"{estimate} (too little data for an interval)"
    return f"{estimate} (95 % CI: {low:.3g} to {high:.3g})"


def _show_table_or_message(
    output: str, response: AnalyticsResponse, rows: TableContent, empty_message: str, *notes: str
) -> None:
    """Show the table, or `empty_message` if it has no rows."""
    show(output, response, rows if rows.row_count else f"{escape(response.node)}: {empty_message}", *notes)


def _affected_metrics(anomaly: Anomaly) -> str:
    """Return the path of a cascading failure, or the metrics of any other anomaly."""
    separator = " → " if anomaly.type is AnomalyType.CASCADING_FAILURE else ", "
    return escape(separator.join(map(metric_label, anomaly.affected or (anomaly.metric,))))


def _horizon_seconds(text: str) -> float:
    return span_seconds(f"{text}m" if text[-1:].isdigit() else text)


@click.command("forecast")
@series_options()
@click.option(
    "--horizon",
    type=_horizon_seconds,
    metavar="SPAN",
    help="How far ahead: minutes, or a span such as 2d or 12mo (default: 30 minutes for a recorded metric, "
    "a day for an objective, otherwise a seventh of the history).",
)
@click.option("--below", type=float, metavar="LIMIT", help="Say when the series will no longer be below this limit.")
@click.option("--above", type=float, metavar="LIMIT", help="Say when the series will no longer be above this limit.")
@client_options
def forecast(
    sources: Sequence[SeriesSource],
    horizon: float | None,
    below: float | None,
    above: float | None,
    peers: str,
    output: str,
) -> None:
    """Forecast a series, with 80 % and 95 % prediction intervals. The series is given as for `decompose`.

    A series that `analytics insights` lists gets the same forecast as there, on which its alert is based.

    \b
    Example:
      raftchaos analytics forecast latency_p95 --horizon 60
      raftchaos analytics forecast disk.csv --horizon 30d --below 100
    """
    minutes = None if horizon is None else math.ceil(horizon / 60)

    def ask_peer(source: SeriesSource) -> SeriesResult[Forecast]:
        response = call_peer(
            peers,
            lambda client: client.forecast(
                source.name,
                minutes,
                start=source.start,
                end=source.end,
                step=source.step,
                periods=source.periods,
                node=source.node,
            ),
        )
        return SeriesResult(response.forecast.metric, response.forecast, response)

    limits = []
    if below is not None:
        limits.append(Limit(value=below, side="upper", source="objective"))
    if above is not None:
        limits.append(Limit(value=above, side="lower", source="objective"))

    def crossings(prediction: Forecast) -> dict[str, object]:
        documents = []
        for limit in limits:
            crossing = crossing_of(prediction, limit)
            times = {name: crossing and getattr(crossing, name) for name in ("earliest", "expected", "latest")}
            documents.append({"limit": limit.value, **times})
        return {"crossings": documents}

    outcome = analyze_each(sources, peers, ask_peer, lambda series: series.forecast(horizon, limits))
    outcome.show_each(output, "forecast", lambda result: forecast_parts(result.value, limits), crossings)


@click.command("trend")
@series_options()
@client_options
def trend(sources: Sequence[SeriesSource], peers: str, output: str) -> None:
    """Show how a series has changed, whether it is now rising, falling, flat or oscillating, and how fast.

    The series is given as for `decompose`, but the default range of a recorded metric is the last hour.

    \b
    Example:
      raftchaos analytics trend error_ratio --since 2026-01-31T10:00:00Z
    """

    def ask_peer(source: SeriesSource) -> SeriesResult[Trend]:
        response = call_peer(
            peers,
            lambda client: client.trend(
                source.name, source.start, source.end, source.step, source.periods, node=source.node
            ),
        )
        return SeriesResult(response.trend.metric, response.trend, response)

    outcome = analyze_each(sources, peers, ask_peer, lambda series: series.trend())
    outcome.show_each(
        output,
        "trend",
        lambda result: trend_parts(
            result.value, unit_of(result.name) if result.response and is_recorded(result.name) else ""
        ),
    )


@click.command("decompose")
@series_options()
@click.option(
    "--output-file", metavar="FILE", type=click.Path(path_type=Path), help="Also write every step to this CSV file."
)
@client_options
def decompose(sources: Sequence[SeriesSource], output_file: Path | None, peers: str, output: str) -> None:
    """Split a series into trend, seasons and remainder. A season needs more than two of its periods.

    The series is one of a peer's metrics (by default its last week), a .csv file with a column of times (`-` is
    standard input), or with --prometheus a PromQL query (by default its last four weeks). Only the first needs a peer.
    You can name several, and a file or a query may have up to 100.

    A peer also accepts an objective: NAME selects all of its series, and NAME{label="value"} some of them.

    \b
    Example:
      raftchaos analytics decompose latency_p95
      raftchaos analytics decompose requests.csv --period 24h --period 7d --output-file components.csv
      raftchaos analytics decompose 'sum(rate(http_requests_total[5m]))' --prometheus http://localhost:9090
    """
    outcome = analyze_each(sources, peers, partial(_decompose_at_peer, peers), lambda series: series.decompose())
    if output_file is not None:
        if outcome.has_several:
            raise UsageError("found several series, expected one for --output-file", hint="select one, or use -o json")
        _write_csv(outcome.results[0].value, output_file)
    outcome.show_each(output, "decomposition", lambda result: decomposition_parts(result.value))


def _decompose_at_peer(peers: str, source: SeriesSource) -> SeriesResult[Decomposition]:
    response = call_peer(
        peers,
        lambda client: client.decompose(
            source.name, source.start, source.end, source.step, source.periods, node=source.node
        ),
    )
    return SeriesResult(response.decomposition.metric, response.decomposition, response)


def _write_csv(result: Decomposition, file: Path) -> None:
    try:
        file.write_text(decomposition_csv(result), encoding="utf-8")
    except OSError as error:
        raise UsageError(
            f"cannot write {file}: {error.strerror}", hint="name another file with --output-file"
        ) from error


@click.group("analytics", cls=CommandGroup)
def command() -> None:
    """Analyze the traffic and metrics that peers have recorded.

    \b
    Example:
      raftchaos analytics anomalies --hours 24
      raftchaos analytics trend latency_p95
    """


for _command in (anomalies, insights, health, impact, forecast, trend, decompose):
    command.add_command(_command)


@command.command("detect")
@click.argument("file", metavar="FILE.csv", type=click.Path(path_type=Path))
@click.option(
    "--output-file",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Write the scores into this file instead of stdout.",
)
@notation_options
def detect(file: Path, output_file: Path | None, notation: Notation) -> None:
    """Score every reading of FILE.csv from 0 to 1, where 0.5 and above is an anomaly.

    Writes `timestamp,value,anomaly_score`, one row for each reading, in the file's order. If the file has several
    series, a fourth column names them. No score depends on a later time, so the scores of a growing file do not change.
    The first 100 readings only teach it what is usual; for a shorter file, use `anomalies`. An incident raises one
    alarm, and another only if it gets clearly worse. `-` reads standard input.

    \b
    Example:
      raftchaos analytics detect requests.csv --output-file scores.csv
    """
    all_series = read_file(str(file), notation)
    for series in all_series:
        require_single_series(
            series.name, series.readings, hint="give each series its own column, and each row its own time"
        )
    if output_file is None:
        with checked_stdout() as target:
            write_scores(all_series, target)
        return
    temporary_file = output_file.with_name(f".{output_file.name}.{os.getpid()}")
    try:
        with open(temporary_file, "w", encoding="utf-8") as target:
            write_scores(all_series, target)
        os.replace(temporary_file, output_file)
    except OSError as error:
        raise UsageError(
            f"cannot write {output_file}: {error.strerror}", hint="name another file with --output-file"
        ) from error
    finally:
        temporary_file.unlink(missing_ok=True)
