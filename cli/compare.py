"""`raftchaos compare`: two finished tasks side by side, for people and for CI."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from raftchaos.cli.connection import ask
from raftchaos.cli.names import TASKS, whole_id
from raftchaos.cli.options import client_options
from raftchaos.cli.output import plain, show, table
from raftchaos.errors import UsageError

if TYPE_CHECKING:
    from raftchaos.client import Client
    from raftchaos.model.api.analytics import ComparisonAnswer

WORSE = 1
UNCERTAIN = 4
STYLES = {"worse": "red", "better": "green", "same": "green", "unclear": "yellow"}


@click.command("compare")
@click.argument("first", shell_complete=TASKS)
@click.argument("second", shell_complete=TASKS)
@click.option(
    "--fail-on",
    type=click.Choice(["worse"]),
    help="Exit with 1 if SECOND is worse than FIRST, with 4 if there is no clear answer or a peer did not answer.",
)
@client_options
def command(first: str, second: str, fail_on: str | None, peers: str, output: str) -> int:
    """Compare the tasks FIRST and SECOND: median and 95th percentile of latency, share of errors, and time to revert.

    Each is a finished task (measured on its nodes while its faults were active), or a time START..END at all peers
    (seconds since 1970, or ISO 8601), for example to compare two releases. `worse` means that the whole 95 % interval
    of the change is worse; `same` is within 5 % (for errors, 0.1 % of all requests); `unclear` means too little data.
    Compare within an hour: seconds are kept that long, then only minutes.

    \b
    Example:
      raftchaos compare checkout-latency-1a2b3c4d checkout-latency-5e6f7a8b --fail-on worse
      raftchaos compare 2026-03-01T10:00Z..2026-03-01T11:00Z 2026-03-02T10:00Z..2026-03-02T11:00Z
    """
    found = ask(peers, lambda client: _compare(client, first, second))
    told = found.comparison
    rows = table("measure", plain(first), plain(second), "change", "95 %", "verdict", right=("change", "95 %"))
    for one in told.differences:
        change = one.change
        span = "" if change.low is None else f"{change.low:+.3g} to {change.high:+.3g}"
        values = [f"{side:.4g} {one.unit}".strip() for side in (one.first, one.second)]
        verdict = f"[{STYLES[one.verdict]}]{one.verdict}[/]"
        rows.add_row(one.measure, *values, f"{change.value:+.3g}", span, verdict)
    missing = [f"[yellow]{plain(node.name)} did not answer[/]: {plain(node.reason)}" for node in found.unanswered]
    show(output, found, rows, *missing)
    if fail_on is None:
        return 0
    return WORSE if told.worse else 0 if told.certain else UNCERTAIN


async def _compare(client: Client, *sides: str) -> ComparisonAnswer:
    first, second = [await whole_id(client, _side(side)) for side in sides]
    return await client.comparison(first, second)


def _side(text: str) -> str:
    """A task, or START..END with both in seconds since 1970."""
    from raftchaos.cli.moments import moment_of

    try:
        return "..".join(str(moment_of(end, "time")) for end in text.split("..")) if ".." in text else text
    except UsageError:
        return text  # dots may be of a task's name; if they are not, the peer says what it expected
