"""`raftchaos node`: inspect and manage the nodes in the cluster's registry.

If a majority of the voters is lost, `force-new-cluster` creates a new cluster from one surviving node.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import click

from raftchaos.cli.completion import complete_node
from raftchaos.cli.options import CommandGroup, client_options, output_option
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.ca import exposed_key_lines
from raftchaos.cli.views.nodes import nodes_table, start_advice
from raftchaos.cli.views.output import escape, format_value, show, split_camel_case, table, to_builtins
from raftchaos.cli.views.reverts import unconfirmed_exit_code, unconfirmed_parts
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state.unconfirmed import of_ended_runs
from raftchaos.common.errors import NoQuorum, NotFound, OutcomeUnknown, RaftchaosError, Refused, Unreachable
from raftchaos.common.hints import RunCommand
from raftchaos.common.system.files import absolute_path
lazy from raftchaos.cli.peers.data_dirs import only_data_dir
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.messages.cluster import NodeRemovalResponse, NodeView
lazy from raftchaos.common.subprocesses import spawn
lazy from raftchaos.node.config import default_data_dir
lazy from raftchaos.peer.recovery.offline import RecoveryCandidate, force_new_cluster, inspect_directory

_STDERR_DESCRIPTOR: Final = 2
_RESTART_TIMEOUT_SECONDS: Final = 60.0
_DRAIN_POLL_SECONDS: Final = 0.5
NODE_ARGUMENT = click.argument("name", metavar="NAME", shell_complete=complete_node)


@click.command("force-new-cluster")
@click.option(
    "--data-dir",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Data directory of the survivor; optional if this machine has only one.",
)
@click.option("--name", metavar="NAME", help="Name of the survivor, for the default of --data-dir.")
@click.option("--yes-i-understand", "confirmed", is_flag=True, help="Do not ask for confirmation.")
@output_option
def force_new_cluster_command(data_dir: Path | None, name: str | None, confirmed: bool, output: str) -> None:
    """Create a new cluster from one survivor, when the majority of the voters is lost for good.

    Choose the survivor with the highest `lastTerm` in `raftchaos status -o json`, and among equals the highest
    `lastIndex`. Stop its peer, back up its data directory, and run this command on its machine; the command rewrites
    that directory. The new cluster has a new id, so it refuses the old members. Empty their data directories before you
    start them again, or they continue as the old cluster.

    \b
    Example:
      raftchaos node force-new-cluster --data-dir /var/lib/raftchaos
    """
    folder = absolute_path(data_dir or (default_data_dir(name) if name else only_data_dir()))
    candidate = inspect_directory(folder)
    if not confirmed:
        _confirm_data_loss(candidate)
    cluster_id = force_new_cluster(folder)
    summary = candidate.log_summary
    data: dict[str, Any] = {
        "name": candidate.name,
        "dataDir": str(folder),
        "cluster": cluster_id,
        "previous": {"cluster": summary.cluster_id, "members": sorted(summary.members)},
        "commitIndex": summary.commit_index,
        "lastTerm": summary.last_term,
        "lastIndex": summary.last_index,
    }
    show(
        output,
        data,
        f"{escape(candidate.name)} is the only voter of the new cluster {cluster_id}, which begins with entry "
        f"{summary.last_index + 1}",
        start_advice(candidate.name, folder),
        "then remove the lost nodes, and let new peers join with empty data directories",
    )


def _confirm_data_loss(candidate: RecoveryCandidate) -> None:
    """Explain what may be lost, and raise `Refused` unless the user confirms twice."""
    summary = candidate.log_summary
    name = candidate.name
    other_members = ", ".join(sorted(set(summary.members) - {name})) or "no other members"
    click.echo(f"{name} is a member of the cluster {summary.cluster_id} with {other_members}.", err=True)
    click.echo(
        f"Its log ends with entry {summary.last_index} of term {summary.last_term}; entries up to "
        f"{summary.commit_index} are known to be committed. Later entries are kept, but may not have been committed. "
        "Committed entries that are missing from this log are lost for good, even if they were confirmed.",
        err=True,
    )
    try:
        confirmed = click.confirm("Are the others lost for good?", err=True)
        if confirmed:
            typed_name = click.prompt(f"Type the name of the survivor, {name}, to continue with it alone", err=True)
            confirmed = typed_name == name
    except click.Abort:  # There is no user to answer.
        confirmed = False
    if not confirmed:
        raise Refused("nothing was changed", hint="--yes-i-understand skips the confirmation")


@click.group("node", cls=CommandGroup)
def command() -> None:
    """List, show, drain, uncordon, promote and remove nodes; recover a lost quorum."""


command.add_command(force_new_cluster_command)


@command.command("list")
@client_options
def list_(peers: str, output: str) -> None:
    """List the nodes.

    \b
    Example:
      raftchaos node list -o json
    """

    async def request(client: Client) -> tuple[NodeView, ...]:
        return (await client.status()).with_reachability(await client.nodes())

    nodes = call_peer(peers, request)
    faults = [fault for node in nodes for fault in node.unconfirmed_faults]
    show(output, {"nodes": nodes}, nodes_table(nodes), *unconfirmed_parts(faults))


@command.command("show")
@NODE_ARGUMENT
@client_options
def show_(name: str, peers: str, output: str) -> None:
    """Show everything about the node NAME.

    \b
    Example:
      raftchaos node show node-2
    """

    async def request(client: Client) -> tuple[NodeView, ...]:
        return (await client.status()).with_reachability([await client.node(name)])

    (node,) = call_peer(peers, request)
    rows = table("", "")
    rows.show_header = False
    for key, value in {**to_builtins(node), "status": node.status_label}.items():
        if key != "unconfirmedFaults":
            rows.add_row(escape(split_camel_case(key)), escape(format_value(value)))
    show(output, node, rows, *unconfirmed_parts(node.unconfirmed_faults))


@command.command("drain")
@NODE_ARGUMENT
@click.argument("maintenance", metavar="[-- COMMAND...]", nargs=-1)
@click.option("--wait", is_flag=True, help="Wait until the node has no runs, so that its peer can be stopped.")
@client_options
def drain(name: str, maintenance: tuple[str, ...], wait: bool, peers: str, output: str) -> int:
    """Stop giving the node NAME new runs; its current runs continue.

    With a COMMAND, wait for those runs, run the command, and then lift the drain, unless the node was drained before.
    If the command fails, the node stays drained, and the exit code is 1.

    The exit code is 6 if a run of the node has ended without a confirmed revert.

    \b
    Examples:
      raftchaos node drain node-2 --wait
      raftchaos node drain node-2 -- systemctl reload raftchaos
    """
    if maintenance:
        return _maintain(name, maintenance, peers, output)
    node = call_peer(peers, lambda client: _drain(client, name, wait=wait))
    suffix = ""
    if wait and not of_ended_runs(node.unconfirmed_faults):
        # The cluster ends the runs of a failed node without hearing from it.
        has_failed = node.status is NodeStatus.FAILED
        suffix = ", but has failed, so its faults are unknown" if has_failed else ", and has no active runs"
    show(output, node, f"{escape(name)} accepts no new runs{suffix}", *unconfirmed_parts(node.unconfirmed_faults))
    return unconfirmed_exit_code(node.unconfirmed_faults)


async def _drain(client: Client, name: str, *, wait: bool) -> NodeView:
    node = await client.drain(name)
    while wait and node.live_runs:
        await asyncio.sleep(_DRAIN_POLL_SECONDS)
        node = await client.node(name)
    return node


def _maintain(name: str, maintenance: Sequence[str], peers: str, output: str) -> int:
    """Run a command while a node is drained. A drain from before protects the host, so it stays."""
    was_drained = call_peer(peers, lambda client: client.node(name)).drained
    node = call_peer(peers, lambda client: _drain(client, name, wait=True))
    try:
        _run_maintenance(maintenance)
        if not was_drained:
            node = _uncordon_after_restart(name, peers)
    except RaftchaosError as error:
        error.message += f", so {name} stays drained"
        if not was_drained:
            error.hint = RunCommand("once its peer works, give it runs again", f"raftchaos node uncordon {name}")
        raise
    summary = f"{name} stays drained, as it was before" if was_drained else f"{name} is no longer drained"
    show(output, node, escape(summary), *unconfirmed_parts(node.unconfirmed_faults))
    return unconfirmed_exit_code(node.unconfirmed_faults)


def _run_maintenance(command: Sequence[str]) -> None:
    """Run the user's command, whose output must not mix with the result. Raises `RaftchaosError` if it fails."""
    hint = "correct the command, and run it again"
    try:
        exit_code = spawn.start_user_command(
            [*map(os.fsencode, command)], os.environb, stdout=_STDERR_DESCRIPTOR
        ).wait()
    except OSError as error:
        raise RaftchaosError(f"cannot run {command[0]}: {error.strerror}", hint=hint) from None
    if exit_code:
        raise RaftchaosError(f"{command[0]} exited with {exit_code}", hint=hint)


def _uncordon_after_restart(name: str, peers: str) -> NodeView:
    """Lift a drain as soon as the cluster answers. The command may have restarted the peer or the leader."""
    deadline = time.monotonic() + _RESTART_TIMEOUT_SECONDS
    while True:
        try:
            return call_peer(peers, lambda client: client.uncordon(name))
        except Unreachable, NoQuorum, OutcomeUnknown:
            if time.monotonic() > deadline:
                raise
            time.sleep(_DRAIN_POLL_SECONDS)


@command.command("uncordon")
@NODE_ARGUMENT
@client_options
def uncordon(name: str, peers: str, output: str) -> int:
    """Give the drained node NAME runs again.

    The exit code is 6 if a run of the node has ended without a confirmed revert.

    \b
    Example:
      raftchaos node uncordon node-2
    """
    node = call_peer(peers, lambda client: client.uncordon(name))
    if node.status is NodeStatus.ACTIVE:
        summary = f"{name} accepts runs again"
    else:
        summary = f"{name} is no longer drained, but accepts no runs while it is {node.status}"
        if node.reasons:
            summary += f": {'; '.join(node.reasons)}"
    show(output, node, escape(summary), *unconfirmed_parts(node.unconfirmed_faults))
    return unconfirmed_exit_code(node.unconfirmed_faults)


@command.command("promote")
@NODE_ARGUMENT
@client_options
def promote(name: str, peers: str, output: str) -> None:
    """Make the observer NAME a voter, even if it was started with --observer.

    While the autopilot is on, this is refused if the cluster has all the voters that it wants. To get more, run
    `raftchaos autopilot set --voters 5`, which promotes observers by itself.

    \b
    Example:
      raftchaos node promote node-4
    """
    show(output, call_peer(peers, lambda client: client.promote(name)), f"{escape(name)} votes")


@command.command("confirm-move")
@client_options
def confirm_move(peers: str, output: str) -> None:
    """Let voters that have returned with new addresses vote again, if the cluster has no quorum without them.

    A voter cannot tell whether its host has moved, or is a copy of a disk whose original still runs elsewhere. This
    command says that they have moved. Run it once, at any voter, when `raftchaos status` asks for it. If the originals
    exist and can start again, you get two clusters that both inject faults.

    \b
    Example:
      raftchaos node confirm-move
    """
    voters = call_peer(peers, lambda client: client.confirm_move())
    text = f"confirmed the move of {', '.join(voters)}" if voters else "no voter that this peer reaches waits for that"
    show(output, {"voters": voters}, escape(text))


@command.command("remove")
@NODE_ARGUMENT
@client_options
def remove(name: str, peers: str, output: str) -> int:
    """Remove the node NAME from the cluster. Refused while it is alive and has runs; drain it first.

    Its peer exits, which closes its proxies. Disable the peer's service afterward, or it is restarted in vain.
    A node that the autopilot has already removed can no longer rejoin after this command.
    A voter erases the CA's key. If it is down, the cluster replaces the CA.

    If the node has not confirmed the revert of a fault, it is removed, but the exit code is 6. The fault stays listed
    until `raftchaos fault dismiss`.

    \b
    Example:
      raftchaos node remove node-2
    """

    async def remove_node(client: Client) -> tuple[NodeView | None, NodeRemovalResponse]:
        node = None
        with contextlib.suppress(NotFound):  # The autopilot may have removed it. Otherwise the next call says so.
            node = await client.node(name)
        return node, await client.remove_node(name)

    node, response = call_peer(peers, remove_node)
    had_failed = node is None or node.status is NodeStatus.FAILED
    exit_code = unconfirmed_exit_code(response.unconfirmed_faults)
    lines = [f"{escape(name)} is no longer a member of the cluster", *unconfirmed_parts(response.unconfirmed_faults)]
    if node is not None and node.recently_used_proxies and not had_failed:
        lines.append(
            f"its peer exits, and closes these proxies in use: {escape(', '.join(node.recently_used_proxies))}"
        )
    if had_failed and not exit_code:  # The cluster does not list the faults of the toxiproxy API.
        lines.append(
            "if its machine still runs, run `raftchaos fault revert --all` there to revert any remaining faults"
        )
    data: dict[str, object] = {"removed": name, "unconfirmedFaults": response.unconfirmed_faults}
    if response.exposed_ca_key is not None:
        data["exposedCaKey"] = response.exposed_ca_key
    show(output, data, *lines, *exposed_key_lines(response.exposed_ca_key))
    return exit_code
