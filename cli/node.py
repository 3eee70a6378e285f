"""`raftchaos node`: inspect and manage the nodes in the cluster's registry."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import click

from raftchaos.cli.connection import call_peer
from raftchaos.cli.names import complete_node
from raftchaos.cli.nodes_table import nodes_table
from raftchaos.cli.options import CommandGroup, client_options
from raftchaos.cli.output import escape, format_value, show, split_camel_case, table, to_builtins
from raftchaos.cli.survivor import force_new_cluster_command
from raftchaos.errors import UsageError

if TYPE_CHECKING:
    from raftchaos.client import Client
    from raftchaos.model.api.cluster import NodeView

_DRAIN_POLL_SECONDS: Final = 0.5
NODE_ARGUMENT = click.argument("name", metavar="NAME", shell_complete=complete_node)


@click.group("node", cls=CommandGroup)
def command() -> None:
    """List, show, drain, promote and remove nodes; create a cluster from a survivor."""


command.add_command(force_new_cluster_command)


@command.command("list")
@client_options
def list_(peers: str, output: str) -> None:
    """List the nodes.

    \b
    Example:
      raftchaos node list -o json
    """
    nodes = call_peer(peers, lambda client: client.nodes())
    show(output, {"nodes": nodes}, nodes_table(nodes))


@command.command("show")
@NODE_ARGUMENT
@client_options
def show_(name: str, peers: str, output: str) -> None:
    """Show everything about the node NAME.

    \b
    Example:
      raftchaos node show node-2
    """
    node = call_peer(peers, lambda client: client.node(name))
    rows = table("", "")
    rows.show_header = False
    for key, value in to_builtins(node).items():
        rows.add_row(escape(split_camel_case(key)), escape(format_value(value)))
    show(output, node, rows)


@command.command("drain")
@NODE_ARGUMENT
@click.option("--undo", is_flag=True, help="Allow new runs again.")
@click.option("--wait", is_flag=True, help="Return when its last run has ended, so that its peer can be stopped.")
@client_options
def drain(name: str, undo: bool, wait: bool, peers: str, output: str) -> None:
    """Stop giving the node NAME new runs; its current runs continue.

    \b
    Example:
      raftchaos node drain node-2 --wait
      raftchaos node drain node-2 --undo
    """
    if undo and wait:
        raise UsageError("found --undo and --wait, expected one of them")

    async def request(client: Client) -> NodeView:
        if undo:
            return await client.undrain(name)
        node = await client.drain(name)
        while wait and node.live_runs:
            await asyncio.sleep(_DRAIN_POLL_SECONDS)
            node = await client.node(name)
        return node

    node = call_peer(peers, request)
    if undo:
        allowance = "runs again"
    elif wait:
        allowance = "no new runs, and has no active runs"
    else:
        allowance = "no new runs"
    show(output, node, f"{escape(name)} accepts {allowance}")


@command.command("promote")
@NODE_ARGUMENT
@client_options
def promote(name: str, peers: str, output: str) -> None:
    """Make the observer NAME a voter. Refused if there are seven voters.

    \b
    Example:
      raftchaos node promote node-8
    """
    show(output, call_peer(peers, lambda client: client.promote(name)), f"{escape(name)} votes")


@command.command("remove")
@NODE_ARGUMENT
@client_options
def remove(name: str, peers: str, output: str) -> None:
    """Remove the node NAME from the cluster. Refused while it is alive and has runs; drain it first.

    \b
    Example:
      raftchaos node remove node-2
    """
    from raftchaos.model.state.nodes import NodeStatus

    async def remove_node(client: Client) -> bool:
        had_failed = (await client.node(name)).status is NodeStatus.FAILED
        await client.remove_node(name)
        return had_failed

    lines = [f"{escape(name)} is no longer a member of the cluster"]
    had_failed = call_peer(peers, remove_node)
    if had_failed:
        lines.append(
            "if its machine still runs, run `raftchaos fault revert --all` there to revert any remaining faults"
        )
    show(output, {"removed": name}, *lines)
