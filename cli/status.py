"""`raftchaos status`: an overview of the cluster."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final

import click

from raftchaos.cli.connection import ask
from raftchaos.cli.nodes_table import nodes_table
from raftchaos.cli.options import client_options
from raftchaos.cli.output import builtins, plain, show, table
from raftchaos.errors import Unreachable

if TYPE_CHECKING:
    from raftchaos.client import Client
    from raftchaos.model.api.cluster import NodeView, Status

_STARTING: Final = 60.0
_POLL: Final = 0.2


@click.command("status")
@click.option("--strong", is_flag=True, help="Wait for the leader's state instead of showing the peer's local copy.")
@click.option("--wait", is_flag=True, help="Wait for a peer that is starting, at most a minute.")
@client_options
def command(strong: bool, wait: bool, peers: str, output: str) -> None:
    """Show the leader, the quorum, the nodes and halts, as the first reachable peer sees them.

    \b
    Examples:
      raftchaos status --peer 127.0.0.1:7482
      raftchaos status --wait
    """

    async def request(client: Client) -> tuple[Status, tuple[NodeView, ...]]:
        return await client.status(strong=strong), await client.nodes()

    deadline = time.monotonic() + (_STARTING if wait else 0)
    while True:
        try:
            status, nodes = ask(peers, request, warn_if_stale=False)
            break
        except Unreachable:
            if time.monotonic() > deadline:
                raise
        time.sleep(_POLL)
    show(output, {**builtins(status), "nodeList": nodes}, *summary(status), nodes_table(nodes))


def summary(status: Status) -> list[Any]:
    """Return the table and the notes that describe the cluster as one peer sees it."""
    quorum = status.quorum
    reachable = f"{len(quorum.reachable)} of {len(quorum.voters)} voters reachable"
    unreachable = sorted(set(quorum.voters) - set(quorum.reachable))
    reachable += f", not [yellow]{plain(', '.join(unreachable))}[/]" if unreachable else ""
    rows = table("", "")
    rows.show_header = False
    rows.add_row("cluster", plain(status.cluster))
    rows.add_row("peer", f"{plain(status.name)} ({plain(status.role)}, {plain(status.version)})")
    if status.insecure:
        rows.add_row("insecure", "[red]yes: no TLS, and anyone who can connect to a peer controls it[/]")
    rows.add_row("leader", f"{plain(status.leader)} in term {status.term}")
    missing = "" if quorum.has_quorum else f", [red]no quorum: {quorum.missing} more needed[/]"
    rows.add_row("quorum", reachable + missing)
    if quorum.recovering:
        rows.add_row("restored", f"{plain(', '.join(quorum.recovering))}: no vote until caught up with a leader")
    if status.observers:
        rows.add_row("observers", str(len(status.observers)))
    rows.add_row("tasks", f"{status.tasks_unfinished} unfinished, {status.tasks_finished} finished")
    notices = status.notices
    if notices.waiting or notices.dropped:
        rows.add_row("notices", f"{notices.waiting} waiting for their receivers, {notices.dropped} lost")
    rows.add_row("index", f"{status.index}{_stale(status)}")
    safe = "[green]yes[/]" if not status.unsafe else f"[red]no[/]: {plain('; '.join(status.unsafe))}"
    rows.add_row("safe to start", safe)
    rows.add_row("halted", "[red]yes[/]" if status.halted else "no")
    return [rows, *notes(status)]


def notes(status: Status) -> list[Any]:
    """Return a line for each halt, each problem, and each fault that is active at this peer."""
    parts: list[Any] = []
    parts += [f"[red]halt[/] {plain(halt.id)} by {plain(halt.origin)}: {plain(halt.reason)}" for halt in status.halts]
    if status.halts:
        parts.append("`raftchaos resume` lifts the halt")
    parts += [f"[yellow]note[/] {plain(reason)}" for reason in status.reasons]
    parts += [
        f"active here: {plain(fault.fault)} on {plain(fault.target)} (run {plain(fault.run)})"
        + (f", [red]could not be reverted yet[/]: {plain(fault.problem)}" if fault.problem else "")
        for fault in status.active_faults
    ]
    return parts


def _stale(status: Status) -> str:
    return f", [yellow]may be stale: {plain(status.stale_reason)}[/]" if status.stale else ""
