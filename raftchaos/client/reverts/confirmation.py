"""The decision whether faults may be called reverted.

Only a node itself can confirm this, by a report that lists no fault and says that it will inject none. Silence confirms
nothing: the lease of a silent node may have been renewed on the other side of a partition, or its revert may have
failed.

A halt that is in the log is different, because the log then lists every run that was granted before it, and grants no
more. A node without such a run is *exempt*: it is asked, since it may have toxics of the toxiproxy API, but its silence
is no obstacle.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec import Struct

from raftchaos.client.messages.reverts import RevertConfirmation, RevertObstacle, UnconfirmedNode, UnrevertedFault
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.unconfirmed import UnconfirmedFault, UnconfirmedStatus, left_behind, of_ended_runs
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults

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
    """Return the nodes that are asked whether their faults are reverted, each with the faults that it is known to have.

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


def exempt_nodes(state: ClusterState) -> list[str]:
    """Return the nodes from which the halt in an up-to-date state needs no confirmation, or none if it has no halt."""
    if not state.halted:
        return []
    return [name for name, faults in nodes_to_confirm(state, None).items() if not faults]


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
    exempt: Collection[str] = (),
    directory_ids: Mapping[str, str] | None = None,
) -> RevertConfirmation:
    """Decide which nodes have confirmed that their faults are reverted.

    Args:
        known_faults: The result of `nodes_to_confirm`.
        reports: The latest report of each node that has responded.
        unchecked: The result of `unchecked_faults`.
        knows_all_nodes: Whether those results come from a state that is up to date.
        exempt: The result of `exempt_nodes`. It does not excuse a fault that the node itself reports.
        directory_ids: The ID of each node's data directory.
    """
    confirmed = []
    unconfirmed = []
    excused = []
    for name, faults in known_faults.items():
        report = reports.get(name)
        if report is None:
            known = NodeReport.of(faults, is_stopped=False)
            node = UnconfirmedNode(name, RevertObstacle.UNREACHABLE, known.faults, known.faults_omitted)
        elif report.obstacle is None:
            confirmed.append(name)
            continue
        else:
            node = UnconfirmedNode(name, report.obstacle, report.faults, report.faults_omitted)
        if name in exempt and not _reports_faults(node):
            excused.append(name)
        else:
            unconfirmed.append(node)
    return _confirmation(
        confirmed, unconfirmed, unchecked, knows_all_nodes=knows_all_nodes, exempt=excused, directory_ids=directory_ids
    )


def merge(confirmations: Sequence[RevertConfirmation]) -> RevertConfirmation:
    """Combine what several peers have found out about the same halt, such as one on each side of a partition.

    One side may still know a node whose name the other has given to a new one. Neither node confirms for the other.
    """
    confirmed: set[_NodeIdentity] = set()
    exempt: set[_NodeIdentity] = set()
    for confirmation in confirmations:
        confirmed.update(_identity(confirmation, name) for name in confirmation.confirmed_nodes)
        exempt.update(_identity(confirmation, name) for name in confirmation.exempt_nodes)
    directory_ids = {name: directory_id for name, directory_id in (*confirmed, *exempt) if directory_id}
    unconfirmed: dict[str, UnconfirmedNode] = {}
    for confirmation in confirmations:
        for node in confirmation.unconfirmed_nodes:
            identity = _identity(confirmation, node.name)
            if identity in confirmed or (identity in exempt and not _reports_faults(node)):
                continue
            earlier = unconfirmed.get(node.name)
            if earlier is None or _evidence(node) > _evidence(earlier):
                unconfirmed[node.name] = node
                if identity.directory_id:
                    directory_ids[node.name] = identity.directory_id
    knows_all_nodes = any(confirmation.knows_all_nodes for confirmation in confirmations)
    # A peer that is up to date knows of the latest dismissals, so its entry for a run replaces those of the others.
    unchecked = {
        fault.run: fault
        for confirmation in sorted(confirmations, key=lambda confirmation: confirmation.knows_all_nodes)
        for fault in confirmation.unchecked_faults
    }
    exempt_names = {identity.name for identity in exempt - confirmed} - unconfirmed.keys()
    return _confirmation(
        {identity.name for identity in confirmed} - unconfirmed.keys() - exempt_names,
        unconfirmed.values(),
        list(unchecked.values()),
        knows_all_nodes=knows_all_nodes,
        exempt=exempt_names,
        directory_ids=directory_ids,
    )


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


def with_undo_journal(
    confirmation: RevertConfirmation, node: str, open_runs: Sequence[str], directory_id: str | None = None
) -> RevertConfirmation:
    """Add the evidence of the undo journal of a peer that is not running.

    Such a peer injects nothing, and each of its faults has an open record until it is reverted. If the node has
    responded after all, its own report counts. The journal of an earlier peer with the same name confirms nothing.

    Args:
        open_runs: The runs that have an open record.
        directory_id: The ID of the data directory that holds the journal.
    """
    if any(
        other.name == node and other.obstacle is not RevertObstacle.UNREACHABLE
        for other in confirmation.unconfirmed_nodes
    ):
        return confirmation
    dismissed_runs = {fault.run for fault in confirmation.unchecked_faults if not fault.is_left_behind}
    open_runs = [run for run in open_runs if run not in dismissed_runs]
    directory_ids = {node: directory_id} if directory_id else {}
    if not open_runs:
        return merge([confirmation, _confirmation([node], [], [], knows_all_nodes=False, directory_ids=directory_ids)])
    report = NodeReport.of(map(UnrevertedFault, open_runs), is_stopped=True)
    down_node = UnconfirmedNode(node, RevertObstacle.PEER_DOWN, report.faults, report.faults_omitted)
    return merge([confirmation, _confirmation([], [down_node], [], knows_all_nodes=False, directory_ids=directory_ids)])


class _NodeIdentity(NamedTuple):
    name: str
    directory_id: str | None


def _identity(confirmation: RevertConfirmation, name: str) -> _NodeIdentity:
    return _NodeIdentity(name, confirmation.directory_ids.get(name))


def _reports_faults(node: UnconfirmedNode) -> bool:
    """Return whether the node itself, or its undo journal, has named a fault."""
    return node.obstacle is not RevertObstacle.UNREACHABLE and bool(node.faults)


def _evidence(node: UnconfirmedNode) -> tuple[bool, int]:
    """Rank the accounts of one node: its own report beats its silence, and a longer list of faults a shorter one."""
    return node.obstacle is not RevertObstacle.UNREACHABLE, len(node.faults)


def _confirmation(
    confirmed: Iterable[str],
    unconfirmed: Iterable[UnconfirmedNode],
    unchecked: Sequence[UnconfirmedFault],
    *,
    knows_all_nodes: bool,
    exempt: Collection[str] = (),
    directory_ids: Mapping[str, str] | None = None,
) -> RevertConfirmation:
    unconfirmed_nodes = tuple(sorted(unconfirmed, key=lambda node: node.name))
    settled = knows_all_nodes and not unconfirmed_nodes and not left_behind(unchecked)
    return RevertConfirmation(
        reverted=settled and not unchecked and not exempt,
        settled=settled,
        confirmed_nodes=tuple(sorted(confirmed)),
        unconfirmed_nodes=unconfirmed_nodes,
        knows_all_nodes=knows_all_nodes,
        unchecked_faults=tuple(unchecked),
        exempt_nodes=tuple(sorted(exempt)),
        directory_ids=dict(sorted((directory_ids or {}).items())),
    )
