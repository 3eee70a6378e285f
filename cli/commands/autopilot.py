"""`raftchaos autopilot`: how the leader replaces voters and removes failed nodes."""

import time

import click

from raftchaos.cli.options import CommandGroup, client_options, duration_seconds
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.autopilot import change_lines, settings_table
from raftchaos.cli.views.output import show
from raftchaos.common import limits
from raftchaos.common.errors import UsageError
lazy from raftchaos.client.messages.autopilot import AutopilotBody


@click.group("autopilot", cls=CommandGroup)
def command() -> None:
    """Show and configure how the leader replaces voters and removes failed nodes.

    The leader keeps three voters, and replaces one that stops or fails with a healthy observer. It removes an observer
    that has been failed for a day, and lets a new host take the name of a failed node.

    \b
    Example:
      raftchaos autopilot show
    """


@command.command("show")
@client_options
def show_autopilot(peers: str, output: str) -> None:
    """Show the settings, and the latest changes of the members with their reasons.

    \b
    Example:
      raftchaos autopilot show -o json
    """
    autopilot = call_peer(peers, lambda client: client.autopilot())
    show(output, autopilot, settings_table(autopilot), *change_lines(autopilot.changes, time.time() * 1000))


@command.command("set")
@click.option("--voters", metavar="3|5|7", type=int, help="The wanted number of voters.")
@click.option(
    "--remove-after",
    metavar="DURATION",
    type=duration_seconds,
    help="Remove an observer once it has been failed for this long, such as 30m or 7d.",
)
@click.option("--on/--off", "enabled", default=None, help="Turn all automatic changes of the members on or off.")
@client_options
def configure(voters: int | None, remove_after: float | None, enabled: bool | None, peers: str, output: str) -> None:
    """Change settings for the whole cluster. Those that you do not give keep their values.

    \b
    Examples:
      raftchaos autopilot set --voters 5 --remove-after 2h
      raftchaos autopilot set --off
    """
    if voters is None and remove_after is None and enabled is None:
        raise UsageError("found no setting to change", hint="give --voters, --remove-after, --on or --off")
    if voters not in (None, *limits.VOTER_COUNTS):
        raise UsageError(f"found --voters {voters}, expected 3, 5 or 7")
    if remove_after is not None and not limits.MIN_REMOVE_AFTER <= remove_after <= limits.MAX_REMOVE_AFTER:
        raise UsageError(f"found --remove-after {remove_after:g} s, expected one second to ten years")
    body = AutopilotBody(enabled=enabled, voters=voters, remove_after_seconds=remove_after)
    autopilot = call_peer(peers, lambda client: client.configure_autopilot(body))
    show(output, autopilot, settings_table(autopilot))
