"""The views of a `RaftNode` that other packages read: its status, its quorum and its metrics.

Each peer runs one `RaftNode`.
"""

from collections.abc import Mapping

from raftchaos.raft.protocol.node import RaftNode
from raftchaos.raft.quorum import Quorum
from raftchaos.raft.replicated_log import ReplicaMetrics, ReplicaStatus
from raftchaos.raft.transport.handshake import Refusal


def replica_status(node: RaftNode, *, stopped: bool, removed: bool) -> ReplicaStatus:
    """Return the node's status.

    Args:
        node: The node to describe.
        stopped: Whether the node has stopped. It is then reported as having no leader and no reachable voters.
        removed: Whether this peer was removed from the cluster. It is then reported as not ready.
    """
    state = node.state
    leader = None if stopped else state.leader
    if stopped:
        role = "follower"
    elif state.name in state.configuration.observers:
        role = "observer"
    else:
        role = state.role.name.lower()
    last_term, _ = state.journal.last_position
    return ReplicaStatus(
        name=state.name,
        role=role,
        term=state.term,
        leader=leader,
        commit_index=state.library.commit_index,
        applied_index=state.library.applied_index,
        # Queued entries have been accepted by the leader, but not yet appended to its log.
        last_index=state.journal.last_index + node.leader.queued_entries,
        last_term=last_term,
        stopped=stopped,
        recovering=state.journal.recovering,
        quorum=_quorum(node, stopped=stopped),
        ready=node.caught_up and leader is not None and not removed,
        leader_ready=state.leader_ready and not stopped,
        observers=tuple(sorted(state.configuration.observers)),
    )


def _quorum(node: RaftNode, *, stopped: bool) -> Quorum:
    state = node.state
    voters = tuple(sorted(state.configuration.voters))
    reachable: tuple[str, ...] = ()
    recovering: tuple[str, ...] = ()
    disk_full: tuple[str, ...] = ()
    if not stopped:
        reachable = tuple(name for name in voters if name in state.connected or name == state.name)
        if state.recovering_peers or state.journal.recovering:
            recovering = tuple(sorted(node.recovery.recovering_voters()))
        disk_full = tuple(sorted(state.full_disk_peers | ({state.name} if state.journal.disk_full else set())))
    available_count = len(set(reachable).difference(recovering, disk_full))
    missing_count = max(0, state.configuration.majority - available_count)
    return Quorum(
        voters=voters,
        reachable=reachable,
        has_quorum=missing_count == 0,
        missing=missing_count,
        recovering=recovering,
        disk_full=disk_full,
        moved=tuple(sorted(node.recovery.moved_voters())) if recovering else (),
    )


def replica_metrics(node: RaftNode) -> ReplicaMetrics:
    """Return the values that are exported as Raft metrics."""
    state = node.state
    commit_index = max(state.library.commit_index, node.follower.leader_commit_index)
    return ReplicaMetrics(
        entries=len(state.journal),
        apply_lag=max(0, commit_index - state.library.applied_index),
        election_timeout=state.timeouts.election_min,
        links={name: name in state.connected for name in sorted(node.peer_tracker.voters) if name != state.name},
    )


def replication_lag(node: RaftNode) -> dict[str, int]:
    """Return how many committed entries each other member has not acknowledged, or {} if this peer does not lead.

    The log of a member that has acknowledged nothing to this leader is unknown, and not empty. Only the entries of
    the present term count for it.
    """
    state = node.state
    if not state.is_leader:
        return {}
    commit_index = state.library.commit_index
    return {
        name: max(0, commit_index - (node.flow_control.match_index(name) or state.no_op_index - 1))
        for name in sorted(state.configuration.members)
        if name != state.name
    }


def incompatible_voters(node: RaftNode, refused_by: Mapping[str, Refusal]) -> tuple[str, ...]:
    """Return the sorted names of the voters with another protocol, or nothing if the others are a majority."""
    voters = node.peer_tracker.voters
    names = sorted(name for name, refusal in refused_by.items() if name in voters and refusal.is_about_protocol)
    has_majority = len(voters) - len(names) > len(voters) // 2
    return () if has_majority else tuple(names)


def is_refused_as_member(node: RaftNode, refused_by: Mapping[str, Refusal]) -> bool:
    """Return whether most of the other voters refuse this peer's connections on the grounds that it is not a member.

    A refusal is ignored if the voter's configuration is older than this peer's, because that voter might not know yet
    that this peer has joined.
    """
    if not refused_by:
        return False
    other_voters = node.peer_tracker.voters.keys() - {node.state.name}
    refusing_voters = [
        name
        for name, refusal in refused_by.items()
        if name in other_voters
        and refusal.denies_membership
        and refusal.configuration_index >= node.state.configuration.index
    ]
    return 2 * len(refusing_voters) > len(other_voters)
