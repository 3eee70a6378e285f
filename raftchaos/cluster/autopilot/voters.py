"""Decides which member the leader promotes or demotes next.

The *failure tolerance* is the number of healthy voters beyond a majority. Raft changes one voter at a time, so the
number of voters alternates between odd and even, and the two directions differ:

- From an even number, no change can lower the tolerance. A promotion leaves the majority as it is, and a demotion
  lowers it by one.
- From an odd number, no change can raise it. Such a change is only the first half of a pair, and is begun only if the
  second half is possible too.

A failed voter is therefore demoted before its successor is promoted, as etcd recommends: three voters of which one has
failed need only the other two, but four would also depend on the new one. A voter that is about to stop still counts,
so its successor is promoted first.

A cluster grows by two voters. A second or fourth voter adds no tolerance, and with two, the loss of either host ends
the quorum. The way from one voter to three, or to another one, still passes through two for a moment. Raft's changes of
one member cannot avoid that.

One more voter can also fail for good between the last poll and the change. If that is one failure more than the cluster
tolerates, the return of the demoted voter does not restore the quorum. No order of single changes avoids such a window.
"""

from collections.abc import Sequence
from typing import NamedTuple

from raftchaos.cluster.autopilot.members import Departure, Member
from raftchaos.cluster.state.autopilot import ChangeAction, ChangeReason
from raftchaos.cluster.state.registry import NodeStatus


class VoterChange(NamedTuple):
    """The promotion or demotion of one member."""

    name: str
    action: ChangeAction
    reason: ChangeReason


def next_voter_change(members: Sequence[Member], wanted_voters: int) -> VoterChange | None:
    """Return the change to make now, or None if there is none that is both useful and safe.

    Args:
        wanted_voters: An odd number.
    """
    voters = [member for member in members if member.is_voter]
    if failure_tolerance(voters) < 0:
        return None
    candidates = [member for member in members if is_candidate(member)]
    if len(voters) % 2 == 0:
        return _change_from_even(voters, candidates, wanted_voters)
    return _change_from_odd(voters, candidates, wanted_voters)


def failure_tolerance(voters: Sequence[Member]) -> int:
    """Return how many more of these voters may fail before the quorum is lost, or a negative number if it is."""
    majority = len(voters) // 2 + 1
    return sum(voter.is_healthy for voter in voters) - majority


def has_majority_without(name: str, members: Sequence[Member]) -> bool:
    """Return whether the other voters would have a majority of their own, counting only those that stay."""
    others = [member for member in members if member.is_voter and member.name != name]
    staying_count = sum(voter.is_healthy and voter.departure is None for voter in others)
    return 2 * staying_count > len(others)


def is_candidate(member: Member) -> bool:
    """Return whether the member is an observer that may be promoted automatically."""
    if member.is_voter or member.observer_only:
        return False
    return member.is_healthy and member.status is NodeStatus.ACTIVE and member.departure is None


def is_lost(voter: Member) -> bool:
    """Return whether a voter has failed or stopped. One that reloads is expected back, and one that answers is back."""
    if voter.is_healthy or voter.departure is Departure.RELOAD:
        return False
    return voter.status is NodeStatus.FAILED or voter.departure is Departure.STOP


def _is_leaving(voter: Member) -> bool:
    return is_lost(voter) or voter.departure is Departure.STOP


def _change_from_even(voters: list[Member], candidates: list[Member], wanted_voters: int) -> VoterChange | None:
    if len(voters) < wanted_voters and candidates:
        return _promotion(voters, candidates, ChangeReason.TOO_FEW_VOTERS)
    if len(voters) > wanted_voters or any(map(_is_leaving, voters)):
        return _demotion(voters, among=voters)
    return None


def _change_from_odd(voters: list[Member], candidates: list[Member], wanted_voters: int) -> VoterChange | None:
    if len(voters) > wanted_voters:
        # The user wants fewer voters, and so less tolerance, but only a cluster of healthy voters has any to spare.
        return _demotion(voters, among=[voter for voter in voters if not voter.is_healthy] or voters)
    if not candidates:
        return None
    if any(map(is_lost, voters)):
        return _demotion(voters, among=voters)
    if any(map(_is_leaving, voters)):
        return _promotion(voters, candidates, ChangeReason.REPLACES_STOPPING_VOTER)
    # With an unhealthy voter, the larger majority might depend on the new one.
    if len(voters) < wanted_voters and len(candidates) >= 2 and all(voter.is_healthy for voter in voters):
        return _promotion(voters, candidates, ChangeReason.TOO_FEW_VOTERS)
    return None


def _promotion(voters: list[Member], candidates: list[Member], reason: ChangeReason) -> VoterChange:
    """Return the promotion of the candidate whose zone has the fewest voters, and that has been reliable longest."""
    zones = [voter.zone for voter in voters if not _is_leaving(voter)]

    def rank(candidate: Member) -> tuple[int, bool, int, str]:
        return zones.count(candidate.zone), candidate.drained, candidate.failed_index, candidate.name

    return VoterChange(min(candidates, key=rank).name, ChangeAction.PROMOTED, reason)


def _demotion(voters: list[Member], *, among: list[Member]) -> VoterChange | None:
    """Return the demotion of the voter that is needed least, or None if the CA's key might be lost with it."""
    zones = [voter.zone for voter in voters]

    def rank(voter: Member) -> tuple[bool, bool, bool, int, bool, str]:
        return (
            is_lost(voter),
            _is_leaving(voter),
            not voter.is_healthy,
            zones.count(voter.zone),
            not voter.is_leader,
            voter.name,
        )

    demoted = max(among, key=rank)
    if not _keeps_ca_key([voter for voter in voters if voter is not demoted]):
        return None
    if demoted.departure is Departure.STOP:
        reason = ChangeReason.STOPPING
    elif is_lost(demoted):
        reason = ChangeReason.FAILED
    else:
        reason = ChangeReason.TOO_MANY_VOTERS
    return VoterChange(demoted.name, ChangeAction.DEMOTED, reason)


def _keeps_ca_key(remaining_voters: Sequence[Member]) -> bool:
    """Return whether one of these voters has the CA's key. A demoted voter deletes its copy.

    Without this check, a quick series of replacements could lose the key.
    """
    return any(voter.has_ca_key for voter in remaining_voters)
