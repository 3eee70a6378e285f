"""`raftchaos status`: an overview of the cluster, as one of its peers (servers) sees it.

The overview includes the Raft leader and quorum, the tasks, undelivered notifications, and any halt.
"""

import time
from functools import partial
from typing import Any, Final

import click
from msgspec.structs import replace

from raftchaos.cli.completion import complete_node
from raftchaos.cli.options import scoped_client_options
from raftchaos.cli.peers.connection import call_peer, member_fallback
from raftchaos.cli.views.autopilot import autopilot_text, recent_change_lines
from raftchaos.cli.views.ca import exposed_key_lines
from raftchaos.cli.views.nodes import nodes_summary
from raftchaos.cli.views.objective_insights import objectives_text, unknown_lines
from raftchaos.cli.views.output import escape, show, table, to_builtins
from raftchaos.cli.views.reverts import unconfirmed_parts
from raftchaos.cli.views.warnings import group_warnings, next_limit_lines, report_ages_text, unchecked_lines
from raftchaos.common.errors import Unreachable
from raftchaos.common.text import format_names
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.messages.cluster import ClusterStatus, NodeView
lazy from raftchaos.client.next_limits import next_limits_note
lazy from raftchaos.client.state_difference import describe_difference, difference_remedy
lazy from raftchaos.raft.no_quorum import full_disk_remedy
lazy from raftchaos.raft.quorum import Quorum

_STARTUP_TIMEOUT_SECONDS: Final = 60.0
_POLL_INTERVAL_SECONDS: Final = 0.2


@click.command("status")
@click.option("--strong", is_flag=True, help="Wait for the leader's state instead of showing the peer's local copy.")
@click.option("--wait", is_flag=True, help="Wait until the peer has started and caught up; fail after a minute.")
@click.option("--node", metavar="NAME", shell_complete=complete_node, help="List only this node and its warnings.")
@scoped_client_options
def command(strong: bool, wait: bool, node: str | None, peers: str, output: str) -> None:
    """Show the leader, the quorum, halts, problems, the health and warnings of all nodes, and what will run out next.

    \b
    Examples:
      raftchaos status --peer 127.0.0.1:7482
      raftchaos status --node node-2
      raftchaos status --wait
    """

    async def request(client: Client) -> tuple[ClusterStatus, tuple[NodeView, ...]]:
        status = await client.status(strong=strong)
        if node is None:
            return status, status.with_reachability(await client.nodes())
        return _with_warnings_of(node, status), status.with_reachability([await client.node(node)])

    call_own_peer = partial(call_peer, peers, request, warn_if_stale=False, try_kubernetes=not wait)
    fallback = member_fallback()
    deadline = time.monotonic() + (_STARTUP_TIMEOUT_SECONDS if wait else 0)
    while True:
        try:
            # With --wait, the peer of this machine is expected to be absent at first.
            status, nodes = call_own_peer() if wait else fallback.call_peer_or_members(peers, call_own_peer, request)[0]
            if status.ready or time.monotonic() >= deadline:
                break
        except Unreachable:
            if time.monotonic() > deadline:
                raise
        time.sleep(_POLL_INTERVAL_SECONDS)
    node_parts = nodes_summary(nodes, {warning.node for warning in status.warnings}, status.health_scores)
    if idle_nodes := [name for name in status.nodes_without_traffic if name in status.health_scores]:
        node_parts.append(f"The health of {escape(format_names(idle_nodes))} covers no requests through proxies.")
    node_parts += recent_change_lines(status.autopilot, time.time() * 1000)
    show(output, {**to_builtins(status), "nodeList": nodes}, *status_parts(status), *node_parts)
    if wait and not status.ready:
        reasons = "; ".join(status.reasons)
        raise Unreachable(
            f"{status.name} is not ready after {_STARTUP_TIMEOUT_SECONDS:g} s: {reasons}",
            hint="check that a majority of the voters is running, and read the peer's log",
        )


def _with_warnings_of(node: str, status: ClusterStatus) -> ClusterStatus:
    """Return the status with the warnings of one node. Whether it is safe to start still depends on all nodes."""
    is_note_about_nodes = status.next_limits_note == next_limits_note(status)  # It may say that they are withheld.
    return replace(
        status,
        next_limits_note=None if is_note_about_nodes else status.next_limits_note,
        warnings=tuple(warning for warning in status.warnings if warning.node == node),
        unchecked_nodes=tuple(unchecked for unchecked in status.unchecked_nodes if unchecked.node == node),
        report_ages={name: age for name, age in status.report_ages.items() if name == node},
        objectives=tuple(summary for summary in status.objectives if summary.node == node),
        next_limits=tuple(next_limit for next_limit in status.next_limits if next_limit.node == node),
        nodes_without_traffic=tuple(name for name in status.nodes_without_traffic if name == node),
        nodes_without_forecasts=tuple(name for name in status.nodes_without_forecasts if name == node),
        unknown_resources={name: metrics for name, metrics in status.unknown_resources.items() if name == node},
    )


def status_parts(status: ClusterStatus) -> list[Any]:
    """Return the table and the notes that describe the cluster as one peer sees it."""
    quorum = status.quorum
    rows = table("", "")
    rows.show_header = False
    rows.add_row("cluster", escape(status.cluster))
    rows.add_row("peer", f"{escape(status.name)} ({escape(status.role)}, {escape(status.version)})")
    if status.insecure:
        rows.add_row("insecure", "[red]yes: no TLS, and anyone who can connect to a peer controls it[/]")
    rows.add_row("leader", f"{escape(status.leader)} in term {status.term}")
    quorum_warning = "" if quorum.has_quorum else f", [red]no quorum: {quorum.missing} more needed[/]"
    rows.add_row("quorum", _voters_text(quorum) + quorum_warning)
    if quorum.restored:
        rows.add_row("restored", f"{escape(', '.join(quorum.restored))}: no vote until caught up with a leader")
    if quorum.moved:
        rows.add_row("new address", f"{escape(', '.join(quorum.moved))}: no vote until the move is confirmed")
    if quorum.disk_full:
        full_peers = ", ".join(quorum.disk_full)
        rows.add_row("disk full", f"[red]{escape(full_peers)}[/]: {escape(full_disk_remedy(full_peers))}")
    if status.observers:
        failed_count = len(status.failed_observers)
        failed_text = f", and [yellow]{failed_count} failed[/]" if failed_count else ""
        rows.add_row("observers", f"{len(status.observers) - failed_count}{failed_text}")
    if (text := autopilot_text(status)) is not None:
        rows.add_row("autopilot", text)
    rows.add_row("tasks", f"{status.tasks_unfinished} unfinished, {status.tasks_finished} finished")
    for label, text in _suite_rows(status):
        rows.add_row(label, text)
    notification_counts = status.notifications
    if notification_counts.pending or notification_counts.dropped:
        rows.add_row(
            "notifications",
            f"{notification_counts.pending} waiting for their receivers, {notification_counts.dropped} lost",
        )
    rows.add_row("index", f"{status.index}{_staleness_suffix(status)}")
    start_blockers = "; ".join(status.unsafe_reasons)
    rows.add_row("safe to start", f"[red]no[/]: {escape(start_blockers)}" if status.unsafe_reasons else "[green]yes[/]")
    for position, line in enumerate(next_limit_lines(status)):
        rows.add_row("" if position else "next to run out", line)
    if status.report_ages:
        rows.add_row("reports", report_ages_text(status.report_ages))
    if status.objectives:
        rows.add_row("objectives", objectives_text(status.objectives))
    rows.add_row("halted", "[red]yes[/]" if status.halted else "no")
    return [rows, *status_notes(status)]


def _suite_rows(status: ClusterStatus) -> list[tuple[str, str]]:
    """Return the label and the text of a row for each unfinished suite run, and of one for the suspended suites."""
    rows = []
    for position, run in enumerate(status.suite_runs):
        activity = "waiting" if run.waiting else "running"
        rows.append(("" if position else "suite runs", f"{escape(run.id)} of {escape(run.suite)}: {activity}"))
    if status.suspended_suites:
        rows.append(("suspended suites", f"[yellow]{escape(format_names(status.suspended_suites))}[/]"))
    return rows


def _voters_text(quorum: Quorum) -> str:
    """Return how many voters count toward a majority, and the names of the others."""
    absent_voters = [name for name in quorum.voters if name not in quorum.available]
    condition = "reachable" if quorum.available == quorum.reachable else "can vote"
    text = f"{len(quorum.available)} of {len(quorum.voters)} voters {condition}"
    return f"{text}, not [yellow]{escape(', '.join(absent_voters))}[/]" if absent_voters else text


def status_notes(status: ClusterStatus) -> list[Any]:
    """Return a line for each halt, problem and warning, and each fault that is active here or was left behind."""
    parts: list[Any] = []
    if (difference := status.state_difference) is not None:
        parts.append(f"[red]error[/] {escape(describe_difference(difference))}")
        parts.append(f"To repair it, {escape(difference_remedy(difference))}.")
    parts += [
        f"[red]halt[/] {escape(halt.id)} (received by {escape(halt.origin)}): {escape(halt.reason)}"
        for halt in status.halts
    ]
    if status.halts:
        parts.append("`raftchaos resume` lifts the halt")
    parts += [f"[red]problem[/] {escape(problem.summary)} {escape(problem.remedy)}" for problem in status.problems]
    parts += exposed_key_lines(status.exposed_ca_key)
    parts += [f"[yellow]note[/] {escape(reason)}" for reason in status.reasons]
    parts += [line for group in group_warnings(status.warnings) for line in group.lines()]
    if status.warnings:
        parts.append("`raftchaos analytics insights` says what to do.")
    parts += unchecked_lines(status.unchecked_nodes)
    parts += unknown_lines(status.objectives)
    parts += [
        f"active here: {escape(fault.fault)} on {escape(fault.target)} (run {escape(fault.run)})"
        + (f", [red]could not be reverted yet[/]: {escape(fault.problem)}" if fault.problem else "")
        for fault in status.active_faults
    ]
    return [*parts, *unconfirmed_parts(status.unconfirmed_faults)]


def _staleness_suffix(status: ClusterStatus) -> str:
    return f", [yellow]may be stale: {escape(status.stale_reason)}[/]" if status.stale else ""
