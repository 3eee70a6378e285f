"""`raftchaos analytics`: anomalies, health, forecasts and trends of recorded metrics or of a CSV file.

Each *peer* (a running `raftchaos peer`) records metrics of its machine and of the traffic through its proxies.

- `anomalies`, `insights` and `health` show what a peer has computed from these metrics.
- `impact` shows how a *task* (a submitted experiment) changed these metrics.
- `forecast` and `trend` analyze a single recorded metric.
- `decompose` splits a recorded metric or a CSV file into trend, seasons and remainder.
- `detect` gives each row of a CSV file an anomaly score.
"""

from __future__ import annotations

import itertools
import math
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

import click

from raftchaos.cli.completion import complete_task, with_task_id
from raftchaos.cli.connection import call_peer
from raftchaos.cli.csv_readings import HEADER, Reading, parse_readings
from raftchaos.cli.files import open_input
from raftchaos.cli.options import CommandGroup, client_options, duration_seconds
from raftchaos.cli.timeparse import parse_time_option
from raftchaos.cli.views.output import checked_stdout, escape, format_utc, show, table
from raftchaos.errors import UsageError
from raftchaos.model.api.analytics import AnomalyType, NoInsightReason

if TYPE_CHECKING:
    from raftchaos.cli.views.output import TableContent
    from raftchaos.model.api.analytics import AnalyticsResponse, Anomalies, Anomaly, Decomposition, HealthScore, Impact

HOURS_OPTION = click.option(
    "--hours", type=click.FloatRange(0.02, 720), default=1.0, show_default=True, help="How far to look back."
)
_MISSING_DATA_LABELS = {"latency": "latency (needs requests older than 5 minutes)"}
"""Labels that explain why a component of the health score has no data. Other components are shown by name alone."""
_FIRST_ANALYSIS_SECONDS = 130.0
"""How long a peer must record metrics before it has analyzed at least one full minute of them."""
_NO_INSIGHT_EXPLANATIONS = {
    NoInsightReason.TOO_FEW_READINGS: "the first one needs about six minutes of steady traffic without faults",
    NoInsightReason.NO_RECENT_READINGS: "nothing without faults was recorded in the last ten minutes",
    NoInsightReason.UNKNOWN_ENDPOINT: "no request to this endpoint was recorded, so check its name in the objective",
    NoInsightReason.MODEL_FAILED: "the forecast failed, and the peer's log says why",
}
_DEFAULT_TREND_SECONDS = 3600.0
_MAX_FORECAST_ROWS = 24
_MAX_DECOMPOSITION_ROWS = 24  # This many rows fit on a screen.
# The suffixes that `--period` accepts, with their lengths in seconds.
_PERIOD_UNITS = (("d", 86_400), ("h", 3_600), ("m", 60))
METRIC_ARGUMENT = click.argument("metric", metavar="METRIC")


@click.command("anomalies")
@HOURS_OPTION
@client_options
def anomalies(hours: float, peers: str, output: str) -> None:
    """Show the anomalies at a peer. Those that no injected fault explains come first, followed by the rest.

    Each of the two groups is sorted by decreasing severity.

    \b
    Example:
      raftchaos analytics anomalies --hours 24 --peer 127.0.0.1:7482
    """
    response = call_peer(peers, lambda client: client.anomalies(time.time() - hours * 3600))
    rows = table("id", "type", "metric", "node", "severity", "expected", "since", "until", "explained by")
    for anomaly in response.anomalies:
        expected = "yes" if anomaly.expected else "[red]no[/]"
        until = format_utc(anomaly.closed_at) if anomaly.closed_at else "open"
        # `explained_by` holds the IDs of the active faults. Each ID begins with its task's ID and a slash.
        task_ids = (run_id.partition("/")[0] for run_id in anomaly.explained_by)
        causes = escape(", ".join(dict.fromkeys(task_ids)))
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
    """Return the message for an empty list of anomalies.

    If the peer has recorded for less than `hours`, the message gives the length of the recording.
    """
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
    """Show whether traffic, errors, latency and resources will stay within their limits, and what to do if not.

    \b
    Example:
      raftchaos analytics insights
    """
    response = call_peer(peers, lambda client: client.insights())
    lines = []
    for insight in response.insights:
        text = escape(insight.recommendation)
        lines.append(f"[red]{text}[/]" if insight.status.is_warning else text)
    for reason, explanation in _NO_INSIGHT_EXPLANATIONS.items():
        if metrics := [metric for metric in response.missing if response.missing[metric] == reason]:
            lines.append(escape(f"No insight for {', '.join(metrics)} at {response.node}: {explanation}."))
    if error_ratios := [insight.error_ratio for insight in response.past if insight.error_ratio is not None]:
        within_interval = sum(error_ratio <= 1 for error_ratio in error_ratios)
        lines.append(f"{within_interval} of {len(error_ratios)} past forecasts were within their 95 % interval.")
    show(output, response, *lines)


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
        # `unknown` names the components that could not be measured.
        without_data = ", ".join(_MISSING_DATA_LABELS.get(name, name) for name in health_score.unknown)
        rows.title = f"{escape(health_score.target)}: {format_health(health_score)}"
        if without_data:
            rows.title += f"; no data: {without_data}"
    _show_table_or_message(output, response, rows, "no health score yet: nothing is recorded")


def format_health(health_score: HealthScore) -> str:
    """Format a health score. If requests arrive but get no response, add how long they have been waiting."""
    if health_score.score is None:
        return "unknown, because no request came through its proxies"
    value_by_component = {factor.component: factor.value for factor in health_score.factors}
    if value_by_component.get("availability") == 0:
        return f"{health_score.score:.2f} of 100, no responses for {value_by_component['waiting']:.0f} s"
    # The text says "in the last minute" to explain why a service that has just recovered still has a low score. The
    # phrase is omitted if every request fails, because the score then covers the time since the failures began.
    period_suffix = "" if value_by_component.get("errors") == 1 else " in the last minute"
    return f"{health_score.score:.2f} of 100{period_suffix}"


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
    empty_message = "no requests were recorded during the task, or there is no fault-free baseline before it"
    _show_table_or_message(output, response, rows, empty_message)


def format_lasting_effect(metric_impact: Impact) -> str:
    """Format the effect that remained after a task, with its confidence interval.

    The interval usually contains 0. Without the interval, the estimate would suggest an effect that may not exist.
    """
    if metric_impact.lasting is None:
        return ""
    estimate = f"{metric_impact.lasting.value:+.3g} {metric_impact.unit}"
    low = metric_impact.lasting.low
    high = metric_impact.lasting.high
    if low is None or high is None:
        return f"{estimate} (too little data for an interval)"
    return f"{estimate} (95 % CI: {low:.3g} to {high:.3g})"


def _show_table_or_message(output: str, response: AnalyticsResponse, rows: TableContent, empty_message: str) -> None:
    """Show the table, or `empty_message` if it has no rows."""
    show(output, response, rows if rows.row_count else f"{escape(response.node)}: {empty_message}")


def _affected_metrics(anomaly: Anomaly) -> str:
    """Return the path of a cascading failure, or the metrics of any other anomaly."""
    separator = " → " if anomaly.type is AnomalyType.CASCADING_FAILURE else ", "
    return escape(separator.join(anomaly.affected) or anomaly.metric)


@click.command("forecast")
@METRIC_ARGUMENT
@click.option(
    "--horizon",
    type=click.IntRange(1, 10_080),
    metavar="N",
    default=30,
    show_default=True,
    help="How many minutes to forecast.",
)
@client_options
def forecast(metric: str, horizon: int, peers: str, output: str) -> None:
    """Forecast the next minutes of a metric, with 80 % and 95 % prediction intervals.

    \b
    Example:
      raftchaos analytics forecast latency_p95 --horizon 60
    """
    response = call_peer(peers, lambda client: client.forecast(metric, horizon))
    prediction = response.forecast
    rows = table("time", "expected", "80 %", "95 %", "naive", right=("expected", "naive"))
    stride = math.ceil(len(prediction.expected) / _MAX_FORECAST_ROWS)
    for point in prediction.expected[stride - 1 :: stride]:
        interval_80 = f"{point.low80:.5g} to {point.high80:.5g}"
        interval_95 = f"{point.low95:.5g} to {point.high95:.5g}"
        # `point.naive` is a baseline for comparison: the value one season earlier, or else the last value.
        rows.add_row(format_utc(point.at), f"{point.value:.5g}", interval_80, interval_95, f"{point.naive:.5g}")
    failures = [f"{name} could not be fitted: {reason}" for name, reason in prediction.failures.items()]
    notes = [escape(line) for line in (*prediction.notes, *failures, f"Model: {prediction.models}")]
    show(output, response, rows, *notes)


@click.command("trend")
@METRIC_ARGUMENT
@click.option("--until", metavar="TIME", help="Only readings before this time (default: now).")
@click.option(
    "--since",
    metavar="TIME",
    help="Only readings from this time on: ISO 8601, or seconds since the epoch (default: an hour before --until).",
)
@client_options
def trend(metric: str, since: str | None, until: str | None, peers: str, output: str) -> None:
    """Show whether a metric is rising, falling, flat or oscillating, with its rate, certainty and change points.

    \b
    Example:
      raftchaos analytics trend error_ratio --since 2026-01-31T10:00:00Z
    """
    start = parse_time_option(since, "--since")
    end = parse_time_option(until, "--until")
    end = time.time() if end is None else end
    start = end - _DEFAULT_TREND_SECONDS if start is None else start
    if start >= end:
        raise UsageError(f"invalid time range {start:.0f} to {end:.0f}: expected a start before its end")
    response = call_peer(peers, lambda client: client.trend(metric, start, end))
    estimate = response.trend
    rows = table(
        "direction", "confidence", "per hour", "95 % CI", "p", "readings", "independent", right=("confidence",)
    )
    interval = f"{estimate.rate_low:.4g} to {estimate.rate_high:.4g}"
    rows.add_row(
        estimate.direction,
        f"{100 * estimate.confidence:.1f} %",
        f"{estimate.rate_per_hour:.4g}",
        interval,
        f"{estimate.p_value:.2g}",
        str(estimate.readings),
        # `independent` is the effective sample size.
        f"{estimate.independent:.0f}",
    )
    changes = [
        f"changed at {format_utc(change.at)}: {change.before:.5g} before, {change.after:.5g} after"
        for change in estimate.change_points
    ]
    show(output, response, rows, *map(escape, (*changes, estimate.sentence)))


@click.command("decompose")
@click.argument("source", metavar="METRIC|FILE.csv")
@click.option("--since", metavar="TIME", help="Start here: ISO 8601, or seconds (default for a metric: a week ago).")
@click.option("--until", metavar="TIME", help="Only readings before this time.")
@click.option(
    "--step", type=duration_seconds, metavar="SPAN", help="Time per reading, such as 5m (default: from the data)."
)
@click.option(
    "--period",
    "periods",
    type=duration_seconds,
    multiple=True,
    metavar="SPAN",
    help="Length of a season, such as 24h; repeatable (default: detected).",
)
@click.option("--out", metavar="FILE", type=click.Path(path_type=Path), help="Also write every step to this CSV file.")
@client_options
def decompose(
    source: str,
    since: str | None,
    until: str | None,
    step: float | None,
    periods: tuple[float, ...],
    out: Path | None,
    peers: str,
    output: str,
) -> None:
    """Split a metric, or a file of `timestamp,value`, into trend, seasons and remainder.

    To find a season, the data must cover more than two of its periods. A name that ends in .csv is read as a file, and
    `-` is standard input; neither needs a peer.

    \b
    Example:
      raftchaos analytics decompose latency_p95
      raftchaos analytics decompose requests.csv --period 24h --period 7d --out components.csv
    """
    start = parse_time_option(since, "--since")
    end = parse_time_option(until, "--until")
    if step is not None and (step < 1 or step % 1):
        raise UsageError("--step must be a whole number of seconds, at least 1")
    data: object
    if source == "-" or source.lower().endswith(".csv"):
        result = _decompose_file(Path(source), start, end, step, periods)
        data = {"decomposition": result}
    else:
        step_seconds = None if step is None else int(step)
        response = call_peer(peers, lambda client: client.decompose(source, start, end, step_seconds, periods))
        result = response.decomposition
        data = response
    if out is not None:
        _write_csv(result, out)
    _show_decomposition(output, data, result)


def _decompose_file(
    file: Path, start: float | None, end: float | None, step: float | None, periods: tuple[float, ...]
) -> Decomposition:
    from raftchaos.analytics.forecasts import decomposition, imputation, results

    start = -math.inf if start is None else start
    end = math.inf if end is None else end
    with open_input(file) as stream:
        in_range = ((row.time, row.value) for row in parse_readings(stream, str(file)) if start <= row.time < end)
        rows = list(itertools.islice(in_range, imputation.MAX_STEPS + 1))
    if len(rows) > imputation.MAX_STEPS:
        raise UsageError(
            f"{file} has more than {imputation.MAX_STEPS:,} rows", hint="select a time range with --since and --until"
        )
    series = imputation.resample([timestamp for timestamp, _ in rows], [value for _, value in rows], step)
    decomposed = decomposition.decompose(series, decomposition.periods_in_steps(periods, series.step))
    return results.to_decomposition(file.name, decomposed)


def _show_decomposition(output: str, data: object, result: Decomposition) -> None:
    """Print the decomposition `result` as a table with a summary, or print `data` if the output is JSON or YAML."""
    columns = _column_names(result)
    rows = table("time", *columns, right=columns)
    steps = list(_decomposition_steps(result))
    for timestamp, values in steps[-_MAX_DECOMPOSITION_ROWS:]:
        rows.add_row(format_utc(timestamp), *("" if value is None else f"{value:.5g}" for value in values))
    summary = [
        f"The trend went from {result.trend[0]:.5g} to {result.trend[-1]:.5g} since {format_utc(result.start)}.",
        *(
            f"The season of {_period_name(season.period_seconds)} ranges from {min(season.values):+.5g} to "
            f"{max(season.values):+.5g}; its strength is {season.strength:.2f} of 1."
            for season in result.seasons
        ),
        *result.notes,
    ]
    if len(steps) > _MAX_DECOMPOSITION_ROWS:
        summary.append(
            f"These are the last {_MAX_DECOMPOSITION_ROWS} of {len(steps):,} steps. Use --out or -o json for all."
        )
    show(output, data, rows, *map(escape, summary))


def _write_csv(result: Decomposition, file: Path) -> None:
    lines = [",".join(("timestamp", *_column_names(result)))]
    for timestamp, values in _decomposition_steps(result):
        lines.append(",".join((f"{timestamp:.15g}", *("" if value is None else repr(value) for value in values))))
    try:
        file.write_text("\n".join(lines) + "\n", encoding="utf-8")
    except OSError as error:
        raise UsageError(f"cannot write {file}: {error.strerror}", hint="name another file with --out") from error


def _column_names(result: Decomposition) -> tuple[str, ...]:
    seasons = (f"season_{_period_name(season.period_seconds)}" for season in result.seasons)
    return ("observed", "trend", *seasons, "remainder")


def _decomposition_steps(result: Decomposition) -> Iterator[tuple[float, tuple[float | None, ...]]]:
    """Yield the time of each step, and its values in the order of `_column_names`."""
    columns = (result.observed, result.trend, *(season.values for season in result.seasons), result.remainder)
    for index, values in enumerate(zip(*columns, strict=True)):
        yield result.start + index * result.step_seconds, values


def _period_name(seconds: float) -> str:
    for unit, size in _PERIOD_UNITS:
        if seconds >= size:
            return f"{seconds / size:.3g}{unit}"
    return f"{seconds:.3g}s"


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
    "--out", metavar="FILE", type=click.Path(path_type=Path), help="Write the scores into this file instead of stdout."
)
def detect(file: Path, out: Path | None) -> None:
    """Score every row of FILE.csv (`timestamp,value`) from 0 to 1; 0.5 and above is an anomaly.

    Writes `timestamp,value,anomaly_score`, one row for each input row, in the same order. No score depends on a later
    row, so the scores of a growing file do not change. `-` reads standard input.

    \b
    Example:
      raftchaos analytics detect requests.csv --out scores.csv
    """
    with open_input(file) as source:
        if out is None:
            with checked_stdout() as target:
                write_scores(parse_readings(source, str(file)), target)
            return
        temporary_file = out.with_name(f".{out.name}.{os.getpid()}")
        try:
            with open(temporary_file, "w", encoding="utf-8") as target:
                write_scores(parse_readings(source, str(file)), target)
            os.replace(temporary_file, out)
        except OSError as error:
            raise UsageError(f"cannot write {out}: {error.strerror}", hint="name another file with --out") from error
        finally:
            temporary_file.unlink(missing_ok=True)


def write_scores(rows: Iterator[Reading], target: TextIO) -> None:
    """Write each row with its anomaly score to `target`, and print the number of alarms on stderr."""
    from raftchaos.analytics.anomalies.detector import ALARM_SCORE, Detector

    detector = Detector()
    alarm_count = 0
    row_count = 0
    for row in rows:
        # Write the header with the first row, so that an input without valid rows produces no output.
        if not row_count:
            target.write(f"{HEADER},anomaly_score\n")
        row_count += 1
        anomaly_score = detector.update(row.time, row.value)
        if anomaly_score >= ALARM_SCORE:
            alarm_count += 1
        target.write(f"{row.text},{anomaly_score:.6f}\n")
    print(f"{row_count:,} rows, {alarm_count:,} with a score of {ALARM_SCORE} or more", file=sys.stderr)
