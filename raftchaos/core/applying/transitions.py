"""The state transition tables of runs and tasks, which list every status change that `apply` may make.

The *cause* of a transition is the kind of the command that makes it. `docs/statuses.md` is generated from the tables.
"""

from __future__ import annotations

from typing import NamedTuple

from raftchaos.core import commands
from raftchaos.model.runs import LIVE, RunStatus
from raftchaos.model.statuses import TaskStatus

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

JUDGE = commands.JudgeStep.kind
END_SEARCH = commands.EndSearch.kind

STOPPING = (CANCEL, PAUSE, WIND_DOWN, HALT, JUDGE, END_SEARCH)
"""The commands that end or interrupt a task or one of its stages. They skip planned runs and revert live ones."""


class RunMove(NamedTuple):
    """An allowed change of a run's status. `before` is None when the run is created."""

    before: RunStatus | None
    cause: str
    after: RunStatus


class TaskMove(NamedTuple):
    """An allowed change of a task's status. `before` is None when the task is created."""

    before: TaskStatus | None
    cause: str
    after: TaskStatus


REPORTED = (
    RunStatus.SUCCEEDED,
    RunStatus.DONE,
    RunStatus.FAILED,
    RunStatus.INTERRUPTED,
    RunStatus.REVERT_FAILED,
)
"""The final statuses that a node may report for one of its runs."""

_SKIPPING = (SKIP, START, *STOPPING, NODE_FAILED, REMOVE, OMIT)
_LIVE = tuple(status for status in RunStatus if status in LIVE)

RUN_MOVES: tuple[RunMove, ...] = (
    RunMove(None, PLAN, RunStatus.PLANNED),
    RunMove(RunStatus.PLANNED, START, RunStatus.GRANTED),
    RunMove(RunStatus.GRANTED, ACTIVE, RunStatus.ACTIVE),
    *(RunMove(RunStatus.PLANNED, cause, RunStatus.SKIPPED) for cause in _SKIPPING),
    *(
        RunMove(before, cause, RunStatus.REVERTING)
        for before in (RunStatus.GRANTED, RunStatus.ACTIVE)
        for cause in STOPPING
    ),
    *(RunMove(before, FINISHED, after) for before in _LIVE for after in REPORTED),
    *(RunMove(before, cause, RunStatus.INTERRUPTED) for before in _LIVE for cause in (NODE_FAILED, REGISTER)),
)

TASK_MOVES: tuple[TaskMove, ...] = (
    TaskMove(None, SUBMIT, TaskStatus.PENDING),
    TaskMove(None, SUBMIT, TaskStatus.AWAITING_APPROVAL),
    TaskMove(TaskStatus.AWAITING_APPROVAL, APPROVE, TaskStatus.PENDING),
    TaskMove(TaskStatus.PENDING, SUBMIT, TaskStatus.COMPLETED),
    TaskMove(TaskStatus.PENDING, PLAN, TaskStatus.RUNNING),
    TaskMove(TaskStatus.PENDING, PAUSE, TaskStatus.PAUSED),
    TaskMove(TaskStatus.RUNNING, PAUSE, TaskStatus.PAUSED),
    TaskMove(TaskStatus.PAUSED, RESUME, TaskStatus.PENDING),
    TaskMove(TaskStatus.PAUSED, RESUME, TaskStatus.RUNNING),
    *(
        TaskMove(before, cause, TaskStatus.REVERTING)
        for before in (TaskStatus.AWAITING_APPROVAL, TaskStatus.PENDING, TaskStatus.RUNNING, TaskStatus.PAUSED)
        for cause in (CANCEL, WIND_DOWN, HALT)
    ),
    *(TaskMove(before, RECOVER, TaskStatus.RECOVERING) for before in (TaskStatus.RUNNING, TaskStatus.REVERTING)),
    *(TaskMove(TaskStatus.RECOVERING, cause, TaskStatus.REVERTING) for cause in (CANCEL, HALT)),
    *(
        TaskMove(before, FINISH, after)
        for before in (TaskStatus.RUNNING, TaskStatus.RECOVERING)
        for after in (TaskStatus.COMPLETED, TaskStatus.FAILED, TaskStatus.REVERT_FAILED)
    ),
    TaskMove(TaskStatus.RECOVERING, FINISH, TaskStatus.ABORTED),
    *(
        TaskMove(TaskStatus.REVERTING, FINISH, after)
        for after in (
            TaskStatus.FAILED,
            TaskStatus.ABORTED,
            TaskStatus.CANCELLED,
            TaskStatus.HALTED,
            TaskStatus.REVERT_FAILED,
        )
    ),
)

_RUN_MOVES = frozenset(RUN_MOVES)
_TASK_MOVES = frozenset(TASK_MOVES)


class IllegalMove(Exception):
    """A transition is not in the tables. This is a bug in a handler, which should have refused the command."""


def run_may(before: RunStatus | None, cause: str, after: RunStatus) -> bool:
    """Return whether a run may make this transition."""
    return RunMove(before, cause, after) in _RUN_MOVES


def task_may(before: TaskStatus | None, cause: str, after: TaskStatus) -> bool:
    """Return whether a task may make this transition."""
    return TaskMove(before, cause, after) in _TASK_MOVES


def check_run(before: RunStatus | None, cause: str, after: RunStatus) -> None:
    """Raise `IllegalTransitionError` unless a run may make this transition."""
    if not run_may(before, cause, after):
        raise IllegalMove(f"a run cannot go from {before} to {after} because of {cause}")


def check_task(before: TaskStatus | None, cause: str, after: TaskStatus) -> None:
    """Raise `IllegalTransitionError` unless a task may make this transition."""
    if not task_may(before, cause, after):
        raise IllegalMove(f"a task cannot go from {before} to {after} because of {cause}")
