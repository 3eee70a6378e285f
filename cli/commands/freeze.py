"""`raftchaos freeze`: manage the periods in which no experiment may start."""

from datetime import UTC, datetime

import click

from raftchaos.cli.options import CommandGroup, client_options
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import escape, format_local, show, table
from raftchaos.common.errors import UsageError
lazy from raftchaos.cli.views.output import TableContent
lazy from raftchaos.client.messages.schedules import FreezeView

LOCAL_TIME = click.DateTime(["%Y-%m-%dT%H:%M", "%Y-%m-%d %H:%M", "%Y-%m-%d", "%Y-%m-%dT%H:%M:%S"])


def _parse_end(context: click.Context, parameter: click.Parameter, text: str) -> datetime:
    """Return the end of a freeze. A date without a time is its last day, since "to 3 January" includes that day."""
    end: datetime = LOCAL_TIME.convert(text, parameter, context)
    return end if ":" in text else end.replace(hour=23, minute=59, second=59)


@click.group("freeze", cls=CommandGroup)
def command() -> None:
    """Add, list and remove periods in which no experiment starts; running ones continue."""


@command.command("add")
@click.option("--from", "begin", type=LOCAL_TIME, metavar="TIME", help="Start, in local time; default: now.")
@click.option(
    "--to",
    "end",
    callback=_parse_end,
    metavar="TIME",
    required=True,
    help="End, in local time, such as 2027-01-02T08:00, or the last day.",
)
@click.option("--reason", default="", help="The reason, which is shown to anyone who submits an experiment.")
@client_options
def add(begin: datetime | None, end: datetime, reason: str, peers: str, output: str) -> None:
    """Prevent experiments from starting during a period.

    \b
    Example:
      raftchaos freeze add --from 2026-12-24 --to 2027-01-02T08:00 --reason "Christmas sale"
    """
    from_ms = _epoch_ms(begin or datetime.now(UTC), "--from")
    to_ms = _epoch_ms(end, "--to")
    freezes = call_peer(peers, lambda client: client.freeze(from_ms, to_ms, reason=reason))
    show(output, {"freezes": freezes}, _freezes_table(freezes))


@command.command("list")
@client_options
def list_(peers: str, output: str) -> None:
    """List the periods in which no experiment starts.

    \b
    Example:
      raftchaos freeze list
    """
    freezes = call_peer(peers, lambda client: client.freezes())
    show(output, {"freezes": freezes}, _freezes_table(freezes))


@command.command("remove")
@click.argument("id_", metavar="ID")
@client_options
def remove(id_: str, peers: str, output: str) -> None:
    """End the freeze ID early.

    \b
    Example:
      raftchaos freeze remove freeze-1a2b3c4d
    """
    call_peer(peers, lambda client: client.remove_freeze(id_))
    show(output, {"removed": id_}, f"removed {escape(id_)}")


def _epoch_ms(moment: datetime, option: str) -> int:
    try:
        return int(moment.timestamp() * 1000)
    except ValueError:
        raise UsageError(f"found {moment} for {option}, expected a time from 1970 to 9999-12-30") from None


def _freezes_table(freezes: tuple[FreezeView, ...]) -> TableContent:
    rows = table("id", "from", "to", "reason", no_wrap=["id", "from", "to"])
    for freeze in freezes:
        rows.add_row(escape(freeze.id), format_local(freeze.from_ms), format_local(freeze.to_ms), escape(freeze.reason))
    return rows
