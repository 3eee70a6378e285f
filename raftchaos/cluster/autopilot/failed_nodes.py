"""Decides when a failed node is removed, whether a new host may take its name, and whether it may rejoin."""

from collections.abc import Collection
from enum import Enum, auto
from typing import Final

from raftchaos.cluster.autopilot.members import Departure
from raftchaos.cluster.state.autopilot import RejoinOutcome
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.unconfirmed import UnconfirmedStatus
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common import limits

_RETURN_AFTER_OUTAGE_SECONDS: Final = 600.0
"""The time that a new leader gives failed nodes to return, because the whole cluster may have been down."""


def removal_times(state: ClusterState, voters: Collection[str]) -> dict[str, float]:
    """Return when each failed node is due for removal, in seconds since the Unix epoch.

    Voters are left out, since they are demoted first. So are nodes with an unconfirmed fault, which only they can
    confirm.
    """
    remove_after = state.autopilot.settings.remove_after_seconds
    earliest_time = state.leader_ms / 1000 + min(remove_after, _RETURN_AFTER_OUTAGE_SECONDS)
    nodes_with_faults = nodes_with_open_faults(state)
    times = {}
    for name, node in sorted(state.nodes.items()):
        if node.status is NodeStatus.FAILED and name not in voters and name not in nodes_with_faults:
            times[name] = max(earliest_time, node.failed_ms / 1000 + remove_after, _joined_by(node))
    return times


def nodes_with_open_faults(state: ClusterState) -> set[str]:
    """Return the names of the nodes from which the confirmation of a revert is still expected."""
    return {
        fault.node
        for fault in unconfirmed_faults(state)
        if fault.status is not UnconfirmedStatus.DISMISSED and not fault.is_node_removed
    }


class NameClaim(Enum):
    """The decision about a new host that asks for the name of an existing node."""

    GRANTED = auto()
    IN_USE = auto()
    """The node is alive."""
    UNDECIDED = auto()
    """The node is silent, but it is too early to call it failed."""


def claim_name(node: Node, *, has_answered: bool, departure: Departure | None, now: float) -> NameClaim:
    """Decide whether a new host may take the name of a node.

    Args:
        has_answered: Whether the node has just answered a poll.
        departure: The stop or reload that the node has announced, if any.
        now: The time in seconds since the Unix epoch.
    """
    if has_answered or departure is Departure.RELOAD:
        return NameClaim.IN_USE
    if node.status is not NodeStatus.FAILED or now < _joined_by(node):
        return NameClaim.UNDECIDED
    return NameClaim.GRANTED


def _joined_by(node: Node) -> float:
    """Return the time until which a node may still be joining, or 0. It has the status `FAILED` until it registers."""
    return 0.0 if node.incarnation else node.failed_ms / 1000 + limits.MEMBERSHIP_TIMEOUT


def judge_rejoin(state: ClusterState, name: str, directory: str, *, is_certificate_expired: bool) -> RejoinOutcome:
    """Decide about a peer that has lost contact with its cluster, and has proved that it is `name`.

    A removed node may rejoin only while it is listed among the former nodes. Its certificate alone would not do, since
    the list of revocations is bounded too. This is the one place where peers check the dates of the cluster's own
    certificates.

    Args:
        directory: The ID of the peer's data directory.
    """
    node = state.nodes.get(name)
    if node is not None and node.data_directory_id == directory:
        return RejoinOutcome.ACCEPTED
    former_node = state.autopilot.former_nodes.get(directory)
    is_revoked = directory in state.access.revoked_directories
    if former_node is None or former_node.name != name:
        return RejoinOutcome.REMOVED if is_revoked else RejoinOutcome.UNKNOWN
    if is_revoked:
        return RejoinOutcome.NAME_TAKEN
    return RejoinOutcome.CERTIFICATE_EXPIRED if is_certificate_expired else RejoinOutcome.ACCEPTED
