"""The decision whether faults may be called reverted.

Only a node itself can confirm this, by a report that lists no fault and says that it will inject none. Silence confirms
nothing: the lease of a silent node may have been renewed on the other side of a partition, or its revert may have
failed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct

from raftchaos.cluster.messages.reverts import RevertConfirmation, RevertObstacle, UnconfirmedNode, UnrevertedFault
from raftchaos.cluster.state_machine.state import ClusterState
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.experiments.results.unconfirmed import UnconfirmedFault, UnconfirmedStatus, left_behind, of_ended_runs

MAX_LISTED_FAULTS: Final = 20
"""The number of faults that are listed for each node. It keeps the messages between peers small."""


class NodeReport(Struct, frozen=True, rename="camel"):
    """A node's account of its own faults, or of those of one task."""

    is_stopped: bool
    """Whether the node knows of the halt, or that the task may inject no faults."""
    faults: tuple[UnrevertedFault, ...] = ()
    faults_omitted: int = 0

    @classmethod
    def of(cls, faults: Iterable[UnrevertedFault], *, is_stopped: bool) -> NodeReport:
        """Return a report of bounded size, which lists failed reverts first."""
        ordered = sorted(faults, key=lambda fault: fault.problem is None)
        return cls(is_stopped, tuple(ordered[:MAX_LISTED_FAULTS]), len(ordered[MAX_LISTED_FAULTS:]))

    @property
    def obstacle(self) -> RevertObstacle | None:
        """The reason why this report is no confirmation, or None if it is one."""
        if any(fault.problem is not None for fault in self.faults):
            return RevertObstacle.REVERT_FAILED
        if not self.is_stopped:
            return RevertObstacle.NOT_STOPPED
        return RevertObstacle.REVERTING if self.faults else None


def nodes_to_confirm(state: ClusterState, task: str | None) -> dict[str, list[UnrevertedFault]]:
    """Return the nodes that must confirm that their faults are reverted, each with the faults that it is known to have.

    For a task, these are the members that have an unconfirmed fault of it. Without a task, they are all members that
    have ever started, because the state does not list the faults of the toxiproxy API.
    """
    nodes: dict[str, list[UnrevertedFault]] = {}
    if task is None:
        nodes = {name: [] for name, node in state.nodes.items() if node.incarnation}
    for fault in unconfirmed_faults(state, task=task):
        if not _is_unchecked(fault):
            nodes.setdefault(fault.node, []).append(
                UnrevertedFault(fault.run, ", ".join(fault.faults) or None, ", ".join(fault.targets) or None)
            )
    return nodes


def unchecked_faults(state: ClusterState, task: str | None) -> list[UnconfirmedFault]:
    """Return the unconfirmed faults about which no node is asked, with the dismissed ones last."""
    return of_ended_runs(filter(_is_unchecked, unconfirmed_faults(state, task=task)))


def _is_unchecked(fault: UnconfirmedFault) -> bool:
    return fault.is_node_removed or fault.status is UnconfirmedStatus.DISMISSED


def decide(
    known_faults: Mapping[str, Sequence[UnrevertedFault]],
    reports: Mapping[str, NodeReport],
    unchecked: Sequence[UnconfirmedFault],
    *,
    knows_all_nodes: bool,
) -> RevertConfirmation:
    """Decide which nodes have confirmed that their faults are reverted.

    Args:
        known_faults: The result of `nodes_to_confirm`.
        reports: The latest report of each node that has responded.
        unchecked: The result of `unchecked_faults`.
        knows_all_nodes: Whether those results come from a state that is up to date.
    """
    confirmed = []
    unconfirmed = []
    for name, faults in known_faults.items():
        report = reports.get(name)
        if report is None:
            known = NodeReport.of(faults, is_stopped=False)
            unconfirmed.append(UnconfirmedNode(name, RevertObstacle.UNREACHABLE, known.faults, known.faults_omitted))
        elif report.obstacle is None:
            confirmed.append(name)
        else:
            unconfirmed.append(UnconfirmedNode(name, report.obstacle, report.faults, report.faults_omitted))
    return _confirmation(confirmed, unconfirmed, unchecked, knows_all_nodes=knows_all_nodes)


def merge(confirmations: Sequence[RevertConfirmation]) -> RevertConfirmation:
    """Combine what several peers have found out about the same halt, such as one on each side of a partition."""
    confirmed = {name for confirmation in confirmations for name in confirmation.confirmed_nodes}
    unconfirmed: dict[str, UnconfirmedNode] = {}
    for confirmation in confirmations:
        for node in confirmation.unconfirmed_nodes:
            earlier = unconfirmed.get(node.name)
            if node.name not in confirmed and (earlier is None or _evidence(node) > _evidence(earlier)):
                unconfirmed[node.name] = node
    knows_all_nodes = any(confirmation.knows_all_nodes for confirmation in confirmations)
    # A peer that is up to date knows of the latest dismissals, so its entry for a run replaces those of the others.
    unchecked = {
        fault.run: fault
        for confirmation in sorted(confirmations, key=lambda confirmation: confirmation.knows_all_nodes)
        for fault in confirmation.unchecked_faults
    }
    return _confirmation(confirmed, unconfirmed.values(), list(unchecked.values()), knows_all_nodes=knows_all_nodes)


def combine_tasks(confirmations: Sequence[RevertConfirmation]) -> RevertConfirmation:
    """Combine the confirmations of several tasks. A node has confirmed only if no task still waits for it."""
    unconfirmed: dict[str, UnconfirmedNode] = {}
    for confirmation in confirmations:
        for node in confirmation.unconfirmed_nodes:
            earlier = unconfirmed.get(node.name, UnconfirmedNode(node.name, node.obstacle))
            unconfirmed[node.name] = UnconfirmedNode(
                name=node.name,
                obstacle=min(earlier.obstacle, node.obstacle, key=list(RevertObstacle).index),
                faults=earlier.faults + node.faults,
                faults_omitted=earlier.faults_omitted + node.faults_omitted,
            )
    confirmed = {name for confirmation in confirmations for name in confirmation.confirmed_nodes} - unconfirmed.keys()
    knows_all_nodes = all(confirmation.knows_all_nodes for confirmation in confirmations)
    unchecked = [fault for confirmation in confirmations for fault in confirmation.unchecked_faults]
    return _confirmation(confirmed, unconfirmed.values(), unchecked, knows_all_nodes=knows_all_nodes)


def with_undo_journal(confirmation: RevertConfirmation, node: str, open_runs: Sequence[str]) -> RevertConfirmation:
    """Add the evidence of the undo journal of a peer that is not running.

    Such a peer injects nothing, and each of its faults has an open record until it is reverted. If the node has
    responded after all, its own report counts: the journal may be that of an earlier peer with the same name.

    Args:
        open_runs: The runs that have an open record.
    """
    if any(
        other.name == node and other.obstacle is not RevertObstacle.UNREACHABLE
        for other in confirmation.unconfirmed_nodes
    ):
        return confirmation
    dismissed_runs = {fault.run for fault in confirmation.unchecked_faults if not fault.is_left_behind}
    open_runs = [run for run in open_runs if run not in dismissed_runs]
    if not open_runs:
        return merge([confirmation, _confirmation([node], [], [], knows_all_nodes=False)])
    report = NodeReport.of(map(UnrevertedFault, open_runs), is_stopped=True)
    down_node = UnconfirmedNode(node, RevertObstacle.PEER_DOWN, report.faults, report.faults_omitted)
    return merge([confirmation, _confirmation([], [down_node], [], knows_all_nodes=False)])


def _evidence(node: UnconfirmedNode) -> tuple[bool, int]:
    """Rank the accounts of one node: its own report beats its silence, and a longer list of faults a shorter one."""
    return node.obstacle is not RevertObstacle.UNREACHABLE, len(node.faults)


def _confirmation(
    confirmed: Iterable[str],
    unconfirmed: Iterable[UnconfirmedNode],
    unchecked: Sequence[UnconfirmedFault],
    *,
    knows_all_nodes: bool,
) -> RevertConfirmation:
    unconfirmed_nodes = tuple(sorted(unconfirmed, key=lambda node: node.name))
    settled = knows_all_nodes and not unconfirmed_nodes and not left_behind(unchecked)
    return RevertConfirmation(
        reverted=settled and not unchecked,
        settled=settled,
        confirmed_nodes=tuple(sorted(confirmed)),
        unconfirmed_nodes=unconfirmed_nodes,
        knows_all_nodes=knows_all_nodes,
        unchecked_faults=tuple(unchecked),
    )
