"""`raftchaos audit`: the audit trail, which records who changed the cluster's state, and with what outcome.

Each record is identified by its index in the Raft log.
"""

import click

from raftchaos.cli.options import CommandGroup, client_options
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import escape, format_utc, format_value, show, table
from raftchaos.common import limits
from raftchaos.common.text import clip

_MAX_COMMAND_BYTES = 100


@click.group("audit", cls=CommandGroup)
def command() -> None:
    """Show the audit trail of a peer.

    \b
    Example:
      raftchaos audit show --limit 20
    """


@command.command("show")
@click.option(
    "--limit",
    type=click.IntRange(1, limits.MAX_PAGE_SIZE),
    default=limits.DEFAULT_PAGE_SIZE,
    show_default=True,
    help="Maximum number of audit records.",
)
@click.option(
    "--after", metavar="INDEX", type=click.IntRange(0), help="Start after this Raft index (default: the newest)."
)
@client_options
def show_trail(limit: int, after: int | None, peers: str, output: str) -> None:
    """Show what callers did, from where, and with what outcome, oldest first.

    The table shortens long commands; `-o json` has all their fields.

    \b
    Example:
      raftchaos audit show --after 1200
    """
    trail = call_peer(peers, lambda client: client.audit(limit=limit, after=after))
    rows = table("index", "when", "who", "from", "command", "outcome", right=["index"], no_wrap=["when"])
    for line in trail.lines:
        # A line without a caller (`by`) or an outcome is not a command. It may mark a gap: a range of missing records.
        if line.by is None or line.outcome is None:
            if line.gap is not None:
                rows.add_row(str(line.gap.first), "", "", "", f"records are missing up to {line.gap.last}", "")
            continue
        caller = line.by
        outcome = line.outcome
        command_text = f"{line.kind} {format_value(line.fields)}"
        timestamp = format_utc(line.wall_ms / 1000)
        outcome_text = outcome.code if outcome.code == "ok" else f"{outcome.code}: {outcome.error}"
        caller_text = f"{caller.name} ({caller.role})"
        auth_method = caller.auth_method
        origin = " ".join(part for part in (caller.address, auth_method) if part)
        rows.add_row(
            str(line.index),
            timestamp,
            escape(caller_text),
            escape(origin),
            escape(clip(command_text, _MAX_COMMAND_BYTES)),
            escape(outcome_text),
        )
    show(output, trail, rows)
