"""The API's answer to the question whether faults are reverted, after a halt or after a task was stopped."""

from __future__ import annotations

from enum import StrEnum

from raftchaos.common.schema.api_body import ApiObject, ApiResponse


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
    """Whether every node that may have had faults has confirmed. Nothing else justifies the word "reverted"."""
    confirmed_nodes: tuple[str, ...]
    unconfirmed_nodes: tuple[UnconfirmedNode, ...]
    knows_all_nodes: bool
    """False if the responding peer's state may be out of date, so that nodes may be missing from both lists."""
