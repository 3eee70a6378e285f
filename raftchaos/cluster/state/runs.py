"""The replicated state of a run, which is one step of a task on one node.

The Raft leader *plans* a run, and grants it to a node as soon as the limits on simultaneous faults permit.
`raftchaos.cluster.state_machine.apply.transitions` lists the allowed status changes.
"""

from enum import StrEnum

from raftchaos.cluster.state.obstacles import RunObstacle
from raftchaos.common.records.record import MAX_INT64, Count, Finite, Integer, Record
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.faults.results.target_loss import TargetLoss

ANY_NODE = "*"
"""The placeholder for the node of a run that has not been granted yet and that any eligible node may claim.

Such runs exist only in the coordination mode `peerToPeer`.
"""


class Survival(StrEnum):
    """Whether the service survived a step."""

    SURVIVED = "survived"
    BROKE = "broke"
    UNCLEAR = "unclear"
    """The outcome could not be determined."""


LIVE_RUN_STATUSES = frozenset({RunStatus.GRANTED, RunStatus.ACTIVE, RunStatus.REVERTING})
"""The statuses in which a run's faults may be active.

Such a run counts toward the limits on simultaneous faults, and occupies its targets.
"""

ENDED_RUN_STATUSES = frozenset(
    {
        RunStatus.SUCCEEDED,
        RunStatus.DONE,
        RunStatus.FAILED,
        RunStatus.INTERRUPTED,
        RunStatus.REVERT_FAILED,
        RunStatus.SKIPPED,
    }
)

Effect = dict[str, Integer]
"""The counters that measure the effect of one fault of a run. They are collected where the fault acted.

`raftchaos.proxy.results.coverage` classifies the counters for the verdict.
"""


class Run(Record, frozen=True, array_like=True):
    """A run in the replicated state. All times are wall-clock milliseconds, as stamped by a leader."""

    id: RunId
    status: RunStatus
    node: str
    """The node that executes the run, or `ANY_NODE` until a node has claimed the run."""
    incarnation: Count = 0
    """The node's incarnation when the run was granted, or 0 before the grant. Each restart of a node increases it."""
    targets: tuple[str, ...] = ()
    """The targets that the node found for the step's faults, such as `proxy:payments`."""
    planned_ms: Count = 0
    deferred_ms: Count = 0
    """The last time that a node asked to start the run but had to wait because of a limit, or 0 if it never had to."""
    granted_ms: Count = 0
    active_ms: Count = 0
    ended_ms: Count = 0
    duration_seconds: Finite = 0.0
    """The time for which the run is to be active: the step's duration, or the remainder after a pause."""
    reason: str = ""
    """The reason why the run was interrupted, failed or was skipped."""
    effects: tuple[Effect, ...] = ()
    """The counters of each of the step's faults, in order. Empty until the run has ended."""
    survival: Survival | None = None
    """Whether the service survived the step on all nodes together. None until the step has been evaluated."""
    target_loss: TargetLoss | None = None
    """The loss of a target, such as a pod, or None if the run has kept all its targets."""
    obstacle: RunObstacle | None = None
    """The reason why the last request to start the planned run had to wait, or None."""

    @property
    def faults_ended_ms(self) -> int:
        """The time from which the faults were no longer active on all targets, or 0 if they still are."""
        if self.target_loss is None:
            return self.ended_ms
        lost_ms = self.active_ms + self.target_loss.after_ms
        return min(lost_ms, self.ended_ms or MAX_INT64)

    @property
    def live(self) -> bool:
        """Whether the run's faults may be active, or may become active."""
        return self.status in LIVE_RUN_STATUSES

    @property
    def ended(self) -> bool:
        """Whether the run is over. Only its effects can still change."""
        return self.status in ENDED_RUN_STATUSES


class UnrevertedRun(Record, frozen=True, omit_defaults=True):
    """The record of a run whose revert is not confirmed. It outlives the run's task and the run's node."""

    run: Run
    """The run with its targets, as it was when it ended, except for the status and reason of a late failure."""
    fault_types: tuple[str, ...] = ()
    is_node_removed: bool = False
    dismissed_by: str | None = None
    """The name of the operator who has taken over the responsibility for the faults, or None."""
    is_late_failure: bool = False
    """Whether the node reported its failed revert only after the cluster had lost the node and ended the run."""

    @property
    def id(self) -> RunId:
        """The ID of the run."""
        return self.run.id

    @property
    def is_dismissed(self) -> bool:
        """Whether an operator has dismissed the record."""
        return self.dismissed_by is not None

    @property
    def is_known_active(self) -> bool:
        """Whether the node has reported that the faults remain, and no operator has dismissed them.

        The faults of a lost node are merely unconfirmed: they end with its lease, unless its processes cannot run.
        """
        return self.run.status is RunStatus.REVERT_FAILED and not self.is_dismissed

    def can_be_confirmed_by(self, node: str) -> bool:
        """Return whether the member with this name is the one that executed the run."""
        return self.run.node == node and not self.is_node_removed
