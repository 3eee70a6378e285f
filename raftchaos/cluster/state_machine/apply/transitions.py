"""The state transition tables of tasks and runs, which list every status change that a command may make.

The *cause* of a transition is the command that triggers it, identified by the command's `kind` string.
`docs/reference/statuses.md` is generated from the tables.
"""

from typing import NamedTuple

from raftchaos.cluster.state.runs import LIVE_RUN_STATUSES
from raftchaos.cluster.state_machine import commands
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.statuses import TaskStatus

# The causes of transitions.
SUBMIT = commands.SubmitTask.kind
PLAN = commands.PlanRuns.kind
OMIT = commands.OmitRuns.kind
SKIP = commands.SkipRun.kind
START = commands.StartRun.kind
ACTIVE = commands.RunActive.kind
FINISHED = commands.RunFinished.kind
CANCEL = commands.CancelTask.kind
PAUSE = commands.PauseTask.kind
RESUME = commands.ResumeTask.kind
APPROVE = commands.ApproveTask.kind
WIND_DOWN = commands.WindDownTask.kind
FINISH = commands.FinishTask.kind
RECOVER = commands.WatchRecovery.kind
HALT = commands.Halt.kind
NODE_FAILED = commands.NodeFailed.kind
REGISTER = commands.RegisterNode.kind
REMOVE = commands.RemoveNode.kind

EVALUATE_STEP = commands.RecordStepEvaluation.kind
"""The command that records the evaluation of a step."""
END_REDIRECTS = commands.EndRedirects.kind

STOPPING_CAUSES = (CANCEL, PAUSE, WIND_DOWN, HALT, EVALUATE_STEP, END_REDIRECTS, FINISHED)
"""The commands that can stop a task's runs: they skip the planned runs and revert the live ones."""


class RunTransition(NamedTuple):
    """An allowed change of a run's status. `before` is None when the run is created."""

    before: RunStatus | None
    cause: str
    after: RunStatus


class TaskTransition(NamedTuple):
    """An allowed change of a task's status. `before` is None when the task is created."""

    before: TaskStatus | None
    cause: str
    after: TaskStatus


REPORTABLE_STATUSES = (
    RunStatus.SUCCEEDED,
    RunStatus.DONE,
    RunStatus.FAILED,
    RunStatus.INTERRUPTED,
    RunStatus.REVERT_FAILED,
)
"""The final statuses that a node may report for one of its runs."""

_SKIPPING_CAUSES = (SKIP, START, *STOPPING_CAUSES, NODE_FAILED, REMOVE, OMIT)
_LIVE_STATUSES = tuple(status for status in RunStatus if status in LIVE_RUN_STATUSES)

RUN_TRANSITIONS: tuple[RunTransition, ...] = (
    RunTransition(None, PLAN, RunStatus.PLANNED),
    RunTransition(RunStatus.PLANNED, START, RunStatus.GRANTED),
    RunTransition(RunStatus.GRANTED, ACTIVE, RunStatus.ACTIVE),
    *(RunTransition(RunStatus.PLANNED, cause, RunStatus.SKIPPED) for cause in _SKIPPING_CAUSES),
    *(
        RunTransition(before, cause, RunStatus.REVERTING)
        for before in (RunStatus.GRANTED, RunStatus.ACTIVE)
        for cause in STOPPING_CAUSES
    ),
    *(RunTransition(before, FINISHED, after) for before in _LIVE_STATUSES for after in REPORTABLE_STATUSES),
    *(
        RunTransition(before, cause, RunStatus.INTERRUPTED)
        for before in _LIVE_STATUSES
        for cause in (NODE_FAILED, REGISTER)
    ),
)

TASK_TRANSITIONS: tuple[TaskTransition, ...] = (
    TaskTransition(None, SUBMIT, TaskStatus.PENDING),
    TaskTransition(None, SUBMIT, TaskStatus.AWAITING_APPROVAL),
    TaskTransition(TaskStatus.AWAITING_APPROVAL, APPROVE, TaskStatus.PENDING),
    TaskTransition(TaskStatus.PENDING, FINISH, TaskStatus.COMPLETED),
    TaskTransition(TaskStatus.PENDING, PLAN, TaskStatus.RUNNING),
    TaskTransition(TaskStatus.PENDING, PAUSE, TaskStatus.PAUSED),
    TaskTransition(TaskStatus.RUNNING, PAUSE, TaskStatus.PAUSED),
    TaskTransition(TaskStatus.PAUSED, RESUME, TaskStatus.PENDING),
    TaskTransition(TaskStatus.PAUSED, RESUME, TaskStatus.RUNNING),
    *(
        TaskTransition(before, cause, TaskStatus.REVERTING)
        for before in (TaskStatus.AWAITING_APPROVAL, TaskStatus.PENDING, TaskStatus.RUNNING, TaskStatus.PAUSED)
        for cause in (CANCEL, WIND_DOWN, HALT)
    ),
    *(TaskTransition(before, RECOVER, TaskStatus.RECOVERING) for before in (TaskStatus.RUNNING, TaskStatus.REVERTING)),
    *(TaskTransition(TaskStatus.RECOVERING, cause, TaskStatus.REVERTING) for cause in (CANCEL, WIND_DOWN, HALT)),
    *(
        TaskTransition(before, FINISH, after)
        for before in (TaskStatus.RUNNING, TaskStatus.RECOVERING)
        for after in (TaskStatus.COMPLETED, TaskStatus.FAILED, TaskStatus.REVERT_FAILED)
    ),
    TaskTransition(TaskStatus.RECOVERING, FINISH, TaskStatus.ABORTED),
    *(
        TaskTransition(TaskStatus.REVERTING, FINISH, after)
        for after in (
            TaskStatus.FAILED,
            TaskStatus.ABORTED,
            TaskStatus.CANCELLED,
            TaskStatus.HALTED,
            TaskStatus.REVERT_FAILED,
        )
    ),
)

_RUN_TRANSITION_SET = frozenset(RUN_TRANSITIONS)
_TASK_TRANSITION_SET = frozenset(TASK_TRANSITIONS)


class IllegalTransitionError(Exception):
    """A transition is not in the tables. This is a bug in a handler, which should have refused the command."""


def is_legal_for_run(before: RunStatus | None, cause: str, after: RunStatus) -> bool:
    """Return whether a run may make this transition."""
    return RunTransition(before, cause, after) in _RUN_TRANSITION_SET


def is_legal_for_task(before: TaskStatus | None, cause: str, after: TaskStatus) -> bool:
    """Return whether a task may make this transition."""
    return TaskTransition(before, cause, after) in _TASK_TRANSITION_SET


def check_run(before: RunStatus | None, cause: str, after: RunStatus) -> None:
    """Raise `IllegalTransitionError` unless a run may make this transition."""
    if not is_legal_for_run(before, cause, after):
        raise IllegalTransitionError(f"a run cannot go from {before} to {after} because of {cause}")


def check_task(before: TaskStatus | None, cause: str, after: TaskStatus) -> None:
    """Raise `IllegalTransitionError` unless a task may make this transition."""
    if not is_legal_for_task(before, cause, after):
        raise IllegalTransitionError(f"a task cannot go from {before} to {after} because of {cause}")
