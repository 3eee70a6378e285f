"""What the recording of a peer shows: anomalies, insights, health, impact of a task."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import click

from raftchaos.cli.connection import ask
from raftchaos.cli.names import TASKS, by_id
from raftchaos.cli.options import client_options
from raftchaos.cli.output import moment, plain, show, table

if TYPE_CHECKING:
    from raftchaos.cli.output import TableContent
    from raftchaos.model.api.analytics import Anomalies, Anomaly, HealthScore, Impact, Recorded

HOURS = click.option(
    "--hours", type=click.FloatRange(0.02, 720), default=1.0, show_default=True, help="How far to look back."
)
_UNKNOWN = {"latency": "latency (needs requests older than 5 minutes)"}
_LOOKED_AT = 130.0
"""Seconds after which one whole minute has been looked at."""


@click.command("anomalies")
@HOURS
@client_options
def anomalies(hours: float, peers: str, output: str) -> None:
    """Show the anomalies at a peer: those that no fault explains first, then the worst first.

    \b
    Example:
      raftchaos analytics anomalies --hours 24 --peer 127.0.0.1:7482
    """
    found = ask(peers, lambda client: client.anomalies(time.time() - hours * 3600))
    rows = table("id", "type", "metric", "node", "severity", "expected", "since", "until", "explained by")
    for one in found.anomalies:
        expected = "yes" if one.expected else "[red]no[/]"
        until = moment(one.closed_at) if one.closed_at else "open"
        causes = plain(", ".join(dict.fromkeys(run.partition("/")[0] for run in one.explained_by)))
        node = plain(one.node)
        severity = f"{one.severity:.2f}"
        rows.add_row(one.id, one.type, _where(one), node, severity, expected, moment(one.opened_at), until, causes)
    _show_or_say(output, found, rows, _nothing_unusual(found, hours))


def _nothing_unusual(found: Anomalies, hours: float) -> str:
    """In words, for the time of which that is known."""
    if found.recorded_since is not None:
        seconds = max(0.0, found.now_ms / 1000 - found.recorded_since)
        if seconds < _LOOKED_AT:
            return f"no anomalies yet, but only {seconds:.0f} s are recorded: each minute is analysed when it is over"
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
    found = ask(peers, lambda client: client.insights())
    rows = table("node", "metric", "for", "predicted", "95 %", "actual", "error", "recommendation")
    for one in found.insights[:50]:
        came = "" if one.actual is None else f"{one.actual:.4g}"
        error = "" if one.error_ratio is None else f"{one.error_ratio:.2f}"
        cells = moment(one.due_at), f"{one.predicted:.4g}", f"{one.low:.4g} to {one.high:.4g}", came, error
        rows.add_row(plain(found.node), plain(one.metric), *cells, plain(one.recommendation))
    _show_or_say(output, found, rows, "no predictions yet: they need half an hour of recording")


@click.command("health")
@client_options
def health(peers: str, output: str) -> None:
    """Show the health score of a peer's node in the last minute, and what lowers it.

    \b
    Example:
      raftchaos analytics health
    """
    found = ask(peers, lambda client: client.health())
    rows = table("component", "measured", "points", "weight", "impact")
    if score := found.health:
        for factor in score.factors:
            points = f"{factor.points:.0f}"
            weight = f"{100 * factor.weight:.0f} %"
            rows.add_row(factor.component, f"{factor.value:.4g}", points, weight, f"{factor.impact:+.2f}")
        unknown = ", ".join(_UNKNOWN.get(name, name) for name in score.unknown)
        rows.title = f"{plain(score.target)}: {health_words(score)}" + (f"; no data: {unknown}" if unknown else "")
    _show_or_say(output, found, rows, "no health score yet: nothing is recorded")


def health_words(score: HealthScore) -> str:
    """In words, with since when nobody was answered."""
    if score.score is None:
        return "unknown, because no request came through its proxies"
    measured = {factor.component: factor.value for factor in score.factors}
    if measured.get("availability") == 0:
        return f"{score.score:.2f} of 100, no answers for {measured['waiting']:.0f} s"
    # a service that has just recovered still has a low score; one that only fails is judged since it began to
    return f"{score.score:.2f} of 100{' in the last minute' if measured.get('errors') != 1 else ''}"


@click.command("impact")
@click.argument("task", shell_complete=TASKS)
@client_options
def impact(task: str, peers: str, output: str) -> None:
    """Show what a task did to latency and errors, as a peer recorded it.

    \b
    Example:
      raftchaos analytics impact checkout-latency-1a2b3c4d
    """
    found = ask(peers, lambda client: by_id(client, task, client.impact))
    rows = table("metric", "during the task", "afterwards")
    for one in found.impact:
        rows.add_row(plain(one.metric), plain(one.sentence), plain(lasting_words(one)))
    otherwise = "no requests were recorded during the task, or none before it without a fault"
    _show_or_say(output, found, rows, otherwise)


def lasting_words(one: Impact) -> str:
    """What stayed, with its interval: most often that holds 0, and the number alone would look like an effect."""
    if one.lasting is None:
        return ""
    told = f"{one.lasting.value:+.3g} {one.unit}"
    low = one.lasting.low
    high = one.lasting.high
    if low is None or high is None:
        return f"{told} (too little data for an interval)"
    return f"{told} (95 % {low:.3g} to {high:.3g})"


def _show_or_say(output: str, found: Recorded, rows: TableContent, otherwise: str) -> None:
    """The table, or in words why it has no row."""
    show(output, found, rows if rows.row_count else f"{plain(found.node)}: {otherwise}")


def _where(one: Anomaly) -> str:
    return plain(" → ".join(one.affected) if len(one.affected) > 2 else one.metric)
