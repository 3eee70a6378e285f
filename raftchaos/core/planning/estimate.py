"""The progress of a task: an estimate for progress bars and metrics, never the basis of a decision."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import NamedTuple

from raftchaos.core.progress import FAILING, UNSETTLED, Progress, SlotState, slots
from raftchaos.model.runs import Run, RunStatus
from raftchaos.model.statuses import TaskStatus
from raftchaos.model.tasks import Task


class StepStatus(StrEnum):
    """Where a step is, on all nodes together."""

    WAITING = "waiting"
    """Nothing of it was planned yet."""
    RUNNING = "running"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    """It failed, or was lost, somewhere; it may still run elsewhere."""
    SKIPPED = "skipped"


class Overview(NamedTuple):
    """How far a task is."""

    share: float
    """The progress of the task, from 0 to 1; longer steps weigh more."""
    steps: tuple[StepStatus, ...]


def share_behind(task: Task, runs: Iterable[Run], now_ms: int) -> float:
    """The progress of the task; see `overview`."""
    return overview(task, runs, now_ms).share


def overview(task: Task, runs: Iterable[Run], now_ms: int) -> Overview:
    """How far a task is, and each step in the present iteration. `runs` are the runs of this task, `now_ms` is the wall
    clock in milliseconds.

    Looks only at slots with runs, so the cost grows with their number.
    """
    progress = Progress(task, runs)
    places = [len(slots(task, index, progress.iteration)) for index in range(len(task.orchestration.steps))]
    weights = [max(step.duration_seconds + step.delay_before_seconds, 0.001) for step in task.orchestration.steps]
    behind = 0.0
    states: list[list[SlotState]] = [[] for _ in weights]
    for index, slot in progress.begun:
        state = progress.state(index, slot)
        states[index].append(state)
        behind += weights[index] * _share(state, progress.attempts(index, slot), now_ms) / places[index]
    before = progress.iteration - 1
    share = (before + min(behind / sum(weights), 1.0)) / task.iterations if task.targets else 1.0
    findings = task.searched.findings
    if findings.remaining_seconds is not None and findings.seconds:  # most searches end long before their deadline
        share = max(share, findings.seconds / (findings.seconds + max(findings.remaining_seconds, 0.0)))
    return Overview(share, tuple(map(step_status, states, places)))


def step_status(states: Sequence[SlotState], places: int) -> StepStatus:
    """The status of a step with these states of its begun slots, out of `places` slots."""
    if not states:
        return StepStatus.WAITING
    if not FAILING.isdisjoint(states):
        return StepStatus.FAILED
    if len(states) < places or not UNSETTLED.isdisjoint(states):
        return StepStatus.RUNNING
    return StepStatus.SUCCEEDED if SlotState.SUCCEEDED in states else StepStatus.SKIPPED


def current_step(task: Task, runs: Iterable[Run]) -> int:
    """The number of the step that the task is at, counted from 1; 0 before the first run is planned."""
    if task.status in (TaskStatus.PENDING, TaskStatus.AWAITING_APPROVAL):
        return 0
    known = list(runs)
    newest = max((run.id.iteration for run in known), default=1)
    known = [run for run in known if run.id.iteration == newest]
    moving = [run.id.step for run in known if not run.ended]
    return max(moving or [run.id.step for run in known], default=-1) + 1


def _share(state: SlotState, attempts: Sequence[Run], now_ms: int) -> float:
    """The progress of a slot; a new attempt continues after a pause, or starts again."""
    if state not in UNSETTLED:
        return 1.0
    if state is SlotState.EMPTY:
        return 0.0
    last = attempts[-1]
    first = max(attempts[0].duration_seconds, 0.001)
    before = max(first - last.duration_seconds, 0.0)
    if last.status is RunStatus.REVERTING:
        return 1.0
    active = max((last.ended_ms or now_ms) - last.active_ms, 0) / 1000 if last.active_ms else 0.0
    return min((before + min(active, last.duration_seconds)) / first, 1.0)
