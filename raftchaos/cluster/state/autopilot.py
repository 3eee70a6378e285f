"""The replicated state of the autopilot: its settings, its latest changes, and the nodes that it has removed.

`raftchaos.cluster.autopilot` has the rules by which the leader changes the members.
"""

from enum import StrEnum
from typing import Final

from msgspec import field

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Finite, Record

MAX_RECORDED_CHANGES: Final = 20
"""The number of changes that the state keeps for the status. The audit trail has all of them."""
MAX_FORMER_NODES: Final = limits.MAX_NODES
"""The number of automatically removed nodes that can rejoin. Beyond this, the oldest is forgotten."""


class RejoinOutcome(StrEnum):
    """The cluster's answer to a peer that asks to rejoin."""

    ACCEPTED = "accepted"
    """The peer is a node, still or again, and the leader will connect to it."""
    REMOVED = "removed"
    """A user has removed the peer."""
    NAME_TAKEN = "nameTaken"
    CERTIFICATE_EXPIRED = "certificateExpired"
    UNKNOWN = "unknown"
    """The peer was removed too long ago, or belongs to another cluster."""

    @property
    def is_removed_for_good(self) -> bool:
        """Whether the cluster knows the peer, and will never admit its data directory again."""
        return self in (RejoinOutcome.REMOVED, RejoinOutcome.NAME_TAKEN, RejoinOutcome.CERTIFICATE_EXPIRED)


class AutopilotSettings(Record, frozen=True):
    """What the user wants of the autopilot."""

    enabled: bool = True
    """Whether the leader changes the members by itself."""
    voters: Count = limits.VOTER_COUNTS[0]
    """The wanted number of voters."""
    remove_after_seconds: Finite = 24 * 3600.0
    """The time for which an observer must have been failed before it is removed."""


class ChangeAction(StrEnum):
    """What has happened to a member."""

    PROMOTED = "promoted"
    DEMOTED = "demoted"
    REMOVED = "removed"
    REJOINED = "rejoined"


class ChangeReason(StrEnum):
    """Why a member was changed."""

    TOO_FEW_VOTERS = "tooFewVoters"
    TOO_MANY_VOTERS = "tooManyVoters"
    FAILED = "failed"
    STOPPING = "stopping"
    REPLACES_STOPPING_VOTER = "replacesStoppingVoter"
    REQUESTED = "requested"
    """A user has promoted the node."""
    FAILED_TOO_LONG = "failedTooLong"
    NAME_TAKEN = "nameTaken"
    """The node had failed, and a new host has joined with its name."""
    RETURNED = "returned"


class RecordedChange(Record, frozen=True):
    """A change of one member."""

    node: str
    action: ChangeAction
    reason: ChangeReason
    wall_ms: Count


class FormerNode(Record, frozen=True):
    """A node that was removed automatically, with what it gets back if it rejoins."""

    name: str
    directory: str
    """The ID of the node's data directory."""
    key_hash: str
    """The hash of the key with which the node joined, or empty if none was recorded."""
    drained: bool
    observer_only: bool
    removed_index: Count
    """The log index of the removal."""
    exposed_ca_ms: Count | None = None
    """The time of the removal if the node may have had the CA's key, and otherwise None."""


class AutopilotState(Record, frozen=True):
    """All replicated state of the autopilot."""

    settings: AutopilotSettings = AutopilotSettings()
    changes: tuple[RecordedChange, ...] = ()
    """The latest changes, oldest first."""
    former_nodes: dict[str, FormerNode] = field(default_factory=dict)
    """The nodes that were removed automatically, by data directory ID.

    One whose name has been taken is also in `Access.revoked_directories`, and cannot rejoin. It stays here, so that
    its peer is not told to exit as if a user had removed it.
    """
