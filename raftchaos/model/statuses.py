"""The modes, statuses and verdicts of tasks, in the words of the API. Clients know these, and need no library."""

from __future__ import annotations

from enum import StrEnum


class CoordinationMode(StrEnum):
    """How the targets of an orchestration share its steps."""

    PARALLEL = "parallel"
    SEQUENTIAL = "sequential"
    LEADER_ASSIGNED = "leaderAssigned"
    PEER_TO_PEER = "peerToPeer"


class ConcurrencyPolicy(StrEnum):
    """What happens if a schedule is due while a task of it is unfinished."""

    FORBID = "Forbid"
    """Nothing: the next time counts."""
    ALLOW = "Allow"
    """One more task starts."""
    REPLACE = "Replace"
    """The old one is cancelled, and the new one starts once its faults are reverted."""


class TaskStatus(StrEnum):
    """Where a task is. The words are those of the API and of the metrics."""

    AWAITING_APPROVAL = "awaitingApproval"
    PENDING = "pending"
    RUNNING = "running"
    PAUSED = "paused"
    REVERTING = "reverting"
    RECOVERING = "recovering"
    """Its faults are reverted; it waits for the service to recover."""
    COMPLETED = "completed"
    FAILED = "failed"
    ABORTED = "aborted"
    CANCELLED = "cancelled"
    HALTED = "halted"
    REVERT_FAILED = "revertFailed"


FINAL = frozenset(
    {
        TaskStatus.COMPLETED,
        TaskStatus.FAILED,
        TaskStatus.ABORTED,
        TaskStatus.CANCELLED,
        TaskStatus.HALTED,
        TaskStatus.REVERT_FAILED,
    }
)


class Verdict(StrEnum):
    """What a finished task says about the service."""

    PASSED = "passed"
    """The service survived every fault, and recovered."""
    FAILED = "failed"
    """It did not."""
    INCONCLUSIVE = "inconclusive"
    """Nobody can tell: a fault touched nothing, a step did not take place, or nobody saw the service."""
    OBSERVED = "observed"
    """Each fault touched something, and nobody asked whether the service is healthy."""


EXIT_CODES = {Verdict.PASSED: 0, Verdict.OBSERVED: 0, Verdict.FAILED: 1, Verdict.INCONCLUSIVE: 4}


def exit_code(status: TaskStatus, verdict: Verdict | None) -> int:
    """The exit code of a command that waited for a task.

    0 passed or observed, 1 failed, 4 no verdict (inconclusive, cancelled, halted), 6 something was not reverted.
    """
    if status is TaskStatus.REVERT_FAILED:
        return 6
    if status in (TaskStatus.CANCELLED, TaskStatus.HALTED) or verdict is None:
        return 4
    return EXIT_CODES[verdict]


class InterruptReason(StrEnum):
    """Why a run was ended before its time."""

    LEASE = "leaseEnded"
    HALT = "halted"
    CANCEL = "cancelled"
    PAUSE = "paused"
    NODE_FAILED = "nodeFailed"
    RESTART = "peerRestarted"
    DEADLINE = "deadline"
    STEP_FAILED = "stepFailed"
    STEADY_STATE = "steadyState"
    NOT_WELL = "notWell"
    UNKNOWN = "unknown"
    BROKE = "broke"


NODE_DRAINED = "nodeDrained"
NODE_REMOVED = "nodeRemoved"
"""Why a run did not take place."""
NOT_REQUESTED = "no peer requested it in time"
"""The reason of a run that was skipped because its node never asked to start it."""
SEARCHED = "the search has ended"
"""That of the runs of a search for weak spots that has nothing more to do, or has reached its deadline."""


class ReasonCategory(StrEnum):
    """The kind of problem with which a task ended. Callers branch on it; the task's reasons give the details."""

    STEADY_STATE = "steadyState"
    """The service did not keep its steady state."""
    NOT_WELL = "notWell"
    """The service was unhealthy before the first fault."""
    UNKNOWN = "unknown"
    """The health of the service could not be determined."""
    ASSERTION = "assertion"
    """An assertion does not hold."""
    UNDECIDED = "undecided"
    """An assertion could not be decided."""
    NO_EVIDENCE = "no evidence"
    """A step did not take place, or a fault had too little effect."""
    STEP_FAILED = "stepFailed"
    """A failed step ended the task early."""
    DEADLINE = "deadline"
    """The task did not end in time."""
    HOOK = "hook"
    """A hook failed before the first fault."""
