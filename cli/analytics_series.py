"""`raftchaos analytics forecast` and `trend`: of a metric that peers recorded."""

from __future__ import annotations

import time

import click

from raftchaos.cli.connection import ask
from raftchaos.cli.moments import moment_of
from raftchaos.cli.options import client_options
from raftchaos.cli.output import moment, plain, show, table
from raftchaos.errors import UsageError

_HOUR = 3600.0
_ROWS = 24  # of a table of expected readings

METRIC = click.argument("metric", metavar="METRIC")


@click.command("forecast")
@METRIC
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
    """Forecast the next minutes of a metric, with intervals that hold 80 and 95 % of its readings.

    \b
    Example:
      raftchaos analytics forecast latency_p95 --horizon 60
    """
    answer = ask(peers, lambda client: client.forecast(metric, horizon))
    found = answer.forecast
    rows = table("time", "expected", "80 %", "95 %", "naive", right=("expected", "naive"))
    every = -(-len(found.expected) // _ROWS)
    for one in found.expected[every - 1 :: every]:
        middle = f"{one.low80:.5g} to {one.high80:.5g}"
        wide = f"{one.low95:.5g} to {one.high95:.5g}"
        rows.add_row(moment(one.at), f"{one.value:.5g}", middle, wide, f"{one.naive:.5g}")
    failed = [f"{name} could not be fitted: {why}" for name, why in found.failures.items()]
    told = [plain(line) for line in (*found.notes, *failed, f"Model: {found.models}")]
    show(output, answer, rows, *told)


@click.command("trend")
@METRIC
@click.option("--until", metavar="TIME", help="Only readings before this time (default: now).")
@click.option(
    "--since",
    metavar="TIME",
    help="Only readings from this time on: ISO 8601, or seconds since the epoch (default: an hour before --until).",
)
@client_options
def trend(metric: str, since: str | None, until: str | None, peers: str, output: str) -> None:
    """Show whether a metric rises, falls, stays or swings, how fast, how certain that is, and where it changed.

    \b
    Example:
      raftchaos analytics trend error_ratio --since 2026-01-31T10:00:00Z
    """
    begin = moment_of(since, "--since")
    end = moment_of(until, "--until")
    end = time.time() if end is None else end
    begin = end - _HOUR if begin is None else begin
    if begin >= end:
        raise UsageError(f"found a time from {begin:.0f} to {end:.0f}, expected a start before its end")
    answer = ask(peers, lambda client: client.trend(metric, begin, end))
    found = answer.trend
    rows = table("direction", "confidence", "an hour", "95 %", "p", "readings", "independent", right=("confidence",))
    interval = f"{found.rate_low:.4g} to {found.rate_high:.4g}"
    rows.add_row(
        found.direction,
        f"{100 * found.confidence:.1f} %",
        f"{found.rate_per_hour:.4g}",
        interval,
        f"{found.p_value:.2g}",
        str(found.readings),
        f"{found.independent:.0f}",
    )
    changes = [
        f"changed at {moment(one.at)}: {one.before:.5g} before, {one.after:.5g} after" for one in found.change_points
    ]
    show(output, answer, rows, *map(plain, (*changes, found.sentence)))
