"""The faults that may still be active, as the API presents them.

`raftchaos.cluster.state_machine.unconfirmed_faults` computes them, and `unconfirmed_text` describes them.
"""

from collections.abc import Iterable
from enum import StrEnum

from raftchaos.common.schema.api_body import ApiObject


class UnconfirmedStatus(StrEnum):
    """The reason why the revert of a fault is not confirmed."""

    LIVE = "live"
    """The run has not ended, so its faults are expected to be active, or are being reverted."""
    REVERT_FAILED = "revertFailed"
    """The node has reported that it cannot revert the fault."""
    NODE_LOST = "nodeLost"
    """The cluster has ended the run because it lost contact with the node, which has not reported a revert since."""
    DISMISSED = "dismissed"
    """An operator has taken over the responsibility for the fault. It is not known to be reverted."""


class UnconfirmedFault(ApiObject, frozen=True):
    """The faults of a run, whose revert no node has confirmed."""

    run: str
    task: str
    node: str
    status: UnconfirmedStatus
    faults: tuple[str, ...] = ()
    """The fault types. The list is empty if they are unknown."""
    targets: tuple[str, ...] = ()
    problem: str | None = None
    """The reason why the revert has failed, or null if no failure was reported."""
    is_node_removed: bool = False
    """Whether the node has left the cluster, so that it can no longer confirm the revert."""
    dismissed_by: str | None = None
    """The name of the caller who has dismissed the fault, or null."""

    @property
    def is_left_behind(self) -> bool:
        """Whether the fault needs attention: its run has ended, and no one has dismissed it."""
        return self.status in (UnconfirmedStatus.REVERT_FAILED, UnconfirmedStatus.NODE_LOST)


def left_behind(faults: Iterable[UnconfirmedFault]) -> list[UnconfirmedFault]:
    """Return the faults that need attention."""
    return [fault for fault in faults if fault.is_left_behind]


def of_ended_runs(faults: Iterable[UnconfirmedFault]) -> list[UnconfirmedFault]:
    """Return the faults that need attention, followed by the dismissed ones."""
    ended = [fault for fault in faults if fault.status is not UnconfirmedStatus.LIVE]
    return sorted(ended, key=lambda fault: not fault.is_left_behind)


def node_names(faults: Iterable[UnconfirmedFault]) -> list[str]:
    """Return the sorted names of the nodes that these faults are on."""
    return sorted({fault.node for fault in faults})
