"""What the leader knows about each member when it decides on a change.

The node registry notices a dead host only after some seconds, and an open connection proves just as little. Before
each change, the leader therefore *polls* the members, and counts only on those that report back at once.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.common.records.record import Count, PeerMessage
from raftchaos.raft.replicated_log import ReplicaStatus

ZONE_LABEL: Final = "zone"
MAX_LAG_ENTRIES: Final = 250
"""A member that lacks more committed entries is not up to date. It can fetch that many in one round trip."""


class Departure(StrEnum):
    """Why a peer is shutting down."""

    STOP = "stop"
    RELOAD = "reload"


class MemberReport(PeerMessage, frozen=True):
    """A member's answer to a poll."""

    poll: Count
    """The number of the poll."""
    applied_index: Count
    can_vote: bool
    """False while the member's disk is full, or it recovers from a loss of data."""
    has_ca_key: bool
    """Whether the member can sign certificates. It is true in a cluster that has no CA of its own."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """A voter or an observer, as the rules see it."""

    name: str
    is_voter: bool
    is_leader: bool = False
    is_healthy: bool = True
    """Whether a majority could count on the member now: it has answered the poll, is up to date, and can vote."""
    has_ca_key: bool = True
    departure: Departure | None = None
    status: NodeStatus = NodeStatus.ACTIVE
    observer_only: bool = False
    drained: bool = False
    zone: str | None = None
    failed_index: int = 0
    """The log index at which the node was last declared failed, or 0 if it never was."""


def describe_members(
    replica: ReplicaStatus,
    nodes: Mapping[str, Node],
    departures: Mapping[str, Departure],
    reports: Mapping[str, MemberReport] | None,
) -> list[Member]:
    """Return all voters and observers.

    Args:
        departures: The members that have announced a stop or a reload.
        reports: The answers to a poll. With None, each member that has not failed is taken for healthy. That tells
            whether a poll is worthwhile, but no change may be based on it.
    """
    members = []
    for name in (*replica.quorum.voters, *replica.observers):
        node = nodes.get(name)
        # A member without a node is being removed.
        status = NodeStatus.FAILED if node is None else node.status
        if reports is None:
            is_healthy = status is not NodeStatus.FAILED
            has_ca_key = True
        elif (report := reports.get(name)) is None:
            is_healthy = False
            has_ca_key = False
        else:
            is_healthy = report.can_vote and replica.commit_index - report.applied_index <= MAX_LAG_ENTRIES
            has_ca_key = report.has_ca_key
        members.append(
            Member(
                name=name,
                is_voter=name in replica.quorum.voters,
                is_leader=name == replica.leader,
                is_healthy=is_healthy,
                has_ca_key=has_ca_key,
                departure=departures.get(name),
                status=status,
                observer_only=node is None or node.observer_only,
                drained=node is not None and node.drained,
                zone=None if node is None else node.labels.get(ZONE_LABEL),
                failed_index=0 if node is None else node.failed_index,
            )
        )
    return members
