"""The modes and statuses of tasks, with the values that the API uses.

This module needs no library, so that clients can use it.
"""

from enum import StrEnum

from raftchaos.common.verdict import EXIT_CODES, Verdict


class CoordinationMode(StrEnum):
    """The way in which the steps of an experiment are distributed among its target nodes."""

    PARALLEL = "parallel"
    """All nodes run each step together."""
    SEQUENTIAL = "sequential"
    """The nodes take turns, and each runs all steps."""
    LEADER_ASSIGNED = "leaderAssigned"
    """The Raft leader assigns each step to the least loaded node."""
    PEER_TO_PEER = "peerToPeer"
    """The nodes claim steps themselves."""


class ConcurrencyPolicy(StrEnum):
    """The policy for a schedule that is due while its previous task is unfinished."""

    FORBID = "Forbid"
    """No new task starts this time."""
    ALLOW = "Allow"
    """Another task starts alongside the old one."""
    REPLACE = "Replace"
    """The old task is cancelled, and the new one starts once the old faults are reverted."""


class TaskStatus(StrEnum):
    """The status of a task. The values appear in the API and in metrics."""

    AWAITING_APPROVAL = "awaitingApproval"
    PENDING = "pending"
    RUNNING = "running"
    PAUSED = "paused"
    REVERTING = "reverting"
    RECOVERING = "recovering"
    """All runs have ended, and the task is waiting for the service to recover."""
    COMPLETED = "completed"
    FAILED = "failed"
    ABORTED = "aborted"
    CANCELLED = "cancelled"
    HALTED = "halted"
    REVERT_FAILED = "revertFailed"


FINAL_TASK_STATUSES = frozenset(
    {
        TaskStatus.COMPLETED,
        TaskStatus.FAILED,
        TaskStatus.ABORTED,
        TaskStatus.CANCELLED,
        TaskStatus.HALTED,
        TaskStatus.REVERT_FAILED,
    }
)


class RedirectPhase(StrEnum):
    """The phase of a task's redirects. The first and the last include the wait for the service to recover."""

    STARTING = "starting"
    ACTIVE = "active"
    ENDING = "ending"


def exit_code(status: TaskStatus, verdict: Verdict | None) -> int:
    """Return the exit code of a command that has waited for a task which has left no fault behind.

    The code is 0 if the verdict is `passed` or `observed`, and 1 if it is `failed`. It is 4 if the verdict is
    `inconclusive` or absent, or if the task was cancelled or halted.
    """
    if status in (TaskStatus.CANCELLED, TaskStatus.HALTED) or verdict is None:
        return 4
    return EXIT_CODES[verdict]


class InterruptReason(StrEnum):
    """The reason why a run was ended early."""

    LEASE = "leaseEnded"  # The node did not hear from the leader in time, so it reverted its faults.
    HALT = "halted"
    CANCEL = "cancelled"
    PAUSE = "paused"
    NODE_FAILED = "nodeFailed"
    RESTART = "peerRestarted"
    DEADLINE = "deadline"
    STEP_FAILED = "stepFailed"
    STEADY_STATE = "steadyState"
    UNHEALTHY_BASELINE = "unhealthyBaseline"  # The service was unhealthy before the first fault.
    UNKNOWN = "unknown"  # The health of the service could not be determined.
    BROKE = "broke"  # The service broke during a search for the strongest fault that it survives.


NODE_DRAINED = "nodeDrained"
"""The reason recorded for a run that did not take place because its node was drained."""
NODE_REMOVED = "nodeRemoved"
"""The reason recorded for a run that did not take place because its node was removed."""
NOT_REQUESTED = "no peer requested it in time"
"""The reason recorded for a run that was skipped because its node never asked to start it."""


class ReasonCategory(StrEnum):
    """The kind of problem with which a task ended.

    Programs can test this value. The details are in the task's explanation.
    """

    STEADY_STATE = "steadyState"
    """The service did not keep its steady state."""
    UNHEALTHY_BASELINE = "unhealthyBaseline"
    """The service was unhealthy before the first fault."""
    UNKNOWN = "unknown"
    """The health of the service could not be determined."""
    ASSERTION = "assertion"
    """An assertion does not hold."""
    UNDECIDED = "undecided"
    """An assertion could not be decided."""
    NO_EVIDENCE = "noEvidence"
    """A step did not take place, or a fault had too little effect."""
    STEP_FAILED = "stepFailed"
    """A failed step ended the task early."""
    DEADLINE = "deadline"
    """The task did not end in time."""
    HOOK = "hook"
    """A hook (a request or command that the experiment defines) failed before the first fault."""
