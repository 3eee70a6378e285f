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


def decide(
    known_faults: Mapping[str, Sequence[UnrevertedFault]], reports: Mapping[str, NodeReport], *, knows_all_nodes: bool
) -> RevertConfirmation:
    """Decide which nodes have confirmed that their faults are reverted.

    Args:
        known_faults: Each node that must confirm, with the faults that the replicated state lists for it.
        reports: The latest report of each node that has responded.
        knows_all_nodes: Whether `known_faults` comes from a state that is up to date.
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
    return _confirmation(confirmed, unconfirmed, knows_all_nodes=knows_all_nodes)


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
    return _confirmation(confirmed, unconfirmed.values(), knows_all_nodes=knows_all_nodes)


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
    return _confirmation(confirmed, unconfirmed.values(), knows_all_nodes=knows_all_nodes)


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
    if not open_runs:
        return merge([confirmation, _confirmation([node], [], knows_all_nodes=False)])
    report = NodeReport.of(map(UnrevertedFault, open_runs), is_stopped=True)
    down_node = UnconfirmedNode(node, RevertObstacle.PEER_DOWN, report.faults, report.faults_omitted)
    return merge([confirmation, _confirmation([], [down_node], knows_all_nodes=False)])


def _evidence(node: UnconfirmedNode) -> tuple[bool, int]:
    """Rank the accounts of one node: its own report beats its silence, and a longer list of faults a shorter one."""
    return node.obstacle is not RevertObstacle.UNREACHABLE, len(node.faults)


def _confirmation(
    confirmed: Iterable[str], unconfirmed: Iterable[UnconfirmedNode], *, knows_all_nodes: bool
) -> RevertConfirmation:
    unconfirmed_nodes = tuple(sorted(unconfirmed, key=lambda node: node.name))
    return RevertConfirmation(
        reverted=knows_all_nodes and not unconfirmed_nodes,
        confirmed_nodes=tuple(sorted(confirmed)),
        unconfirmed_nodes=unconfirmed_nodes,
        knows_all_nodes=knows_all_nodes,
    )
