"""What the other rooms are told of a replica, read from Raft as it is now."""

from __future__ import annotations

import functools

import msgspec

from raftchaos.consensus.handshake import NOT_A_MEMBER
from raftchaos.consensus.raft import Raft
from raftchaos.consensus.seams import CANDIDATE, LEADER
from raftchaos.consensus.transport import TcpTransport
from raftchaos.core.interfaces import LogFigures, ReplicaStatus
from raftchaos.model.api.cluster import Quorum


def status(raft: Raft, *, stopped: bool) -> ReplicaStatus:
    """See `ReplicatedLog.status`. A replica that has stopped reaches nobody."""
    state = raft.state
    leader = state.leader.name if state.leader is not None and not stopped else None
    return ReplicaStatus(
        name=state.me.name,
        role="follower" if stopped else _role(raft),
        term=state.term,
        leader=leader,
        commit_index=state.commit_index,
        applied_index=state.applied_index,
        last_index=state.log.last_index,
        quorum=_quorum(raft, stopped=stopped),
        ready=state.caught_up and leader is not None and not removed(raft),
        leader_ready=state.leader_ready and not stopped,
        observers=tuple(raft.members.configuration.observers),
    )


def _quorum(raft: Raft, *, stopped: bool) -> Quorum:
    state = raft.state
    reachable = [node.name for node in state.others if state.is_connected(node)] if not stopped else []
    if state.is_voter and not stopped:
        reachable.append(state.me.name)
    quorum = _count(state.voters, tuple(reachable))
    if not raft.doubts.by_voter or state.leader is not None or stopped:
        return quorum
    return _sure(raft, quorum)


def _sure(raft: Raft, quorum: Quorum) -> Quorum:
    """Without a leader, voters in doubt elect none, unless they are the majority: then they continue by themselves."""
    doubtful = tuple(name for name in quorum.reachable if name in raft.doubts.by_voter)
    missing = max(quorum.missing, raft.doubts.sure_needed - len(quorum.reachable) + len(doubtful))
    if 2 * len(doubtful) > len(quorum.voters) or missing == quorum.missing:
        return quorum
    return msgspec.structs.replace(quorum, has_quorum=False, missing=missing, doubtful=doubtful)


@functools.lru_cache(64)
def _count(voters: frozenset[str], connected: tuple[str, ...]) -> Quorum:
    """Cached: it is asked for many times a second, and changes only with members and connections."""
    reachable = tuple(sorted(name for name in connected if name in voters))
    missing = max(0, len(voters) // 2 + 1 - len(reachable))
    return Quorum(tuple(sorted(voters)), reachable, missing == 0, missing)


def _role(raft: Raft) -> str:
    state = raft.state
    if state.role == LEADER:
        return "leader"
    if state.role == CANDIDATE:
        return "candidate"
    return "observer" if state.is_member and not state.is_voter else "follower"


def figures(raft: Raft) -> LogFigures:
    """See `LogFigures`."""
    state = raft.state
    log, told = state.log, max(state.commit_index, state.leader_commit)
    return LogFigures(
        entries=log.last_index - log.first_index + 1,
        apply_lag=max(0, told - state.applied_index),
        election_timeout=state.timings.election_min,
        links={node.name: state.is_connected(node) for node in state.others},
    )


def behind(raft: Raft) -> dict[str, int]:
    """See `ReplicatedLog.behind`."""
    state = raft.state
    if state.role != LEADER:
        return {}
    members, commit, match = (*state.others, *state.observers), state.commit_index, state.match_index
    return {node.name: max(0, commit - match.get(node, 0)) for node in members}


def removed(raft: Raft) -> bool:
    """This peer was removed: its log says so, or most of the other voters say that it is not a member.

    Its log may hold the removal, but it may never learn that it is committed.
    """
    return raft.members.removed or refused(raft)


def refused(raft: Raft) -> bool:
    """Most of the other voters that this peer knows say that it is not a member.

    A voter with an older configuration than this peer's does not count: it does not know yet that this peer joined.
    """
    transport = raft.state.transport
    if not isinstance(transport, TcpTransport) or not transport.refused_by:
        return False
    others = set(raft.members.configuration.voters) - {raft.state.me.name}
    refusals = [transport.refused_by[name] for name in others if name in transport.refused_by]
    told = [
        each for each in refusals if each.why == NOT_A_MEMBER and each.configuration >= raft.members.configuration_index
    ]
    return 2 * len(told) > len(others)
