"""`forecast` and `trend` analyze a single recorded metric."""

from __future__ import annotations

import time

import click

from raftchaos.cli.connection import call_peer
from raftchaos.cli.moments import parse_time_option
from raftchaos.cli.options import client_options
from raftchaos.cli.output import escape, format_utc, show, table
from raftchaos.errors import UsageError

_DEFAULT_TREND_SECONDS = 3600.0
_MAX_FORECAST_ROWS = 24

METRIC_ARGUMENT = click.argument("metric", metavar="METRIC")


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
    stride = -(-len(prediction.expected) // _MAX_FORECAST_ROWS)  # The division rounds up.
    for point in prediction.expected[stride - 1 :: stride]:
        interval_80 = f"{point.low80:.5g} to {point.high80:.5g}"
        interval_95 = f"{point.low95:.5g} to {point.high95:.5g}"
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
        raise UsageError(f"found a time from {start:.0f} to {end:.0f}, expected a start before its end")
    response = call_peer(peers, lambda client: client.trend(metric, start, end))
    estimate = response.trend
    rows = table("direction", "confidence", "an hour", "95 %", "p", "readings", "independent", right=("confidence",))
    interval = f"{estimate.rate_low:.4g} to {estimate.rate_high:.4g}"
    rows.add_row(
        estimate.direction,
        f"{100 * estimate.confidence:.1f} %",
        f"{estimate.rate_per_hour:.4g}",
        interval,
        f"{estimate.p_value:.2g}",
        str(estimate.readings),
        f"{estimate.independent:.0f}",
    )
    changes = [
        f"changed at {format_utc(change.at)}: {change.before:.5g} before, {change.after:.5g} after"
        for change in estimate.change_points
    ]
    show(output, response, rows, *map(escape, (*changes, estimate.sentence)))
