"""The API's answer to the question whether faults are reverted, after a halt or after a task was stopped."""

from enum import StrEnum
from typing import Annotated

from msgspec import Meta, field

from raftchaos.cluster.state.unconfirmed import UnconfirmedFault
from raftchaos.common import limits
from raftchaos.common.schema.api_body import ApiObject, ApiRequestBody, ApiResponse, Reason


class UnrevertedFault(ApiObject, frozen=True):
    """A fault that may still be active."""

    run: str
    fault: str | None = None
    """The fault type, or null if only the run is known."""
    target: str | None = None
    problem: str | None = None
    """The reason why the latest attempt to revert the fault failed, or null if none has failed."""


class RevertObstacle(StrEnum):
    """The reason why a node has not confirmed that its faults are reverted."""

    REVERT_FAILED = "revertFailed"
    """A revert has failed. The node keeps trying."""
    REVERTING = "reverting"
    """A revert has not finished yet."""
    NOT_STOPPED = "notStopped"
    """The node knows of no halt and of no end of the task, so it may inject faults."""
    PEER_DOWN = "peerDown"
    """The node's peer is not running, and its undo journal lists faults. Only a command on its machine can tell."""
    UNREACHABLE = "unreachable"
    """The node did not respond."""


class UnconfirmedNode(ApiObject, frozen=True):
    """A node on which faults may still be active."""

    name: str
    obstacle: RevertObstacle
    faults: tuple[UnrevertedFault, ...] = ()
    """The faults that the node has named. For an unreachable node, those last known, so it may have others."""
    faults_omitted: int = 0
    """The number of further faults."""


class RevertConfirmation(ApiResponse, frozen=True):
    """The nodes that have confirmed that their faults are reverted, and those that have not."""

    reverted: bool
    """Whether the revert of every fault is confirmed. Nothing else justifies the word "reverted"."""
    settled: bool
    """Whether nothing is left to do: no fault is known to remain unless it is dismissed, and no node must confirm."""
    confirmed_nodes: tuple[str, ...]
    unconfirmed_nodes: tuple[UnconfirmedNode, ...]
    knows_all_nodes: bool
    """False if the responding peer's state may be out of date, so that nodes may be missing from both lists."""
    unchecked_faults: tuple[UnconfirmedFault, ...] = ()
    """The faults about which no node was asked, because they are dismissed or their node was removed."""
    exempt_nodes: tuple[str, ...] = ()
    """The nodes that have not confirmed a halt and need not, because the halt is in the log and they have no run with
    an unconfirmed revert. The log does not list the toxics of the toxiproxy API, so theirs are unknown.
    """
    directory_ids: dict[str, str] = field(default_factory=dict)
    """The ID of each named node's data directory, if it is known. It tells a node from an earlier one of its name."""


class DismissalBody(ApiRequestBody, frozen=True):
    """A request to stop waiting for the confirmation that the faults of an ended run are reverted."""

    run: Annotated[str, Meta(min_length=1, max_length=limits.MAX_REASON_LENGTH, description="the ID of a run")]
    reason: Reason = ""


class DismissalResponse(ApiResponse, frozen=True):
    """The run whose faults were dismissed."""

    dismissed: str
