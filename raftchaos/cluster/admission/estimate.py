"""Estimates a task's progress for progress bars and metrics. No decision depends on the estimate.

A slot may need more than one run, for example after a failure or a pause.
"""

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import NamedTuple

from raftchaos.cluster.state.progress import FAILING_STATES, UNSETTLED_STATES, Progress, SlotState, slots
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.statuses import TaskStatus

_MIN_DURATION_SECONDS = 0.001  # Steps without a duration must not cause a division by zero.


class StepStatus(StrEnum):
    """The status of a step across all nodes."""

    WAITING = "waiting"
    """No run of the step has been planned yet."""
    RUNNING = "running"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    """On at least one node, the step failed or the node was lost. The step may still be running on other nodes."""
    SKIPPED = "skipped"


class ProgressEstimate(NamedTuple):
    """The progress of a task and the status of its steps."""

    fraction: float
    """The completed part of the task, from 0 to 1, with steps weighted by their duration."""
    steps: tuple[StepStatus, ...]


def completed_fraction(task: Task, runs: Iterable[Run], now_ms: int) -> float:
    """Return the completed part of a task, from 0 to 1."""
    return estimate_progress(task, runs, now_ms).fraction


def estimate_progress(task: Task, runs: Iterable[Run], now_ms: int) -> ProgressEstimate:
    """Estimate a task's progress from its runs, and determine the status of each step in the current iteration.

    Only slots that have runs are visited, so the cost depends on the number of runs rather than the number of slots.
    """
    progress = Progress(task, runs)
    slot_counts = [len(slots(task, index, progress.iteration)) for index in range(len(task.orchestration.steps))]
    weights = [
        max(step.duration_seconds + step.delay_before_seconds, _MIN_DURATION_SECONDS)
        for step in task.orchestration.steps
    ]
    completed_weight = 0.0
    slot_states_by_step: list[list[SlotState]] = [[] for _ in weights]
    for index, slot in progress.started_slots:
        state = progress.state(index, slot)
        slot_states_by_step[index].append(state)
        completed_weight += (
            weights[index] * _slot_fraction(state, progress.attempts(index, slot), now_ms) / slot_counts[index]
        )
    completed_iterations = progress.iteration - 1
    fraction = 1.0
    if task.targets:
        iteration_fraction = min(completed_weight / sum(weights), 1.0)
        fraction = (completed_iterations + iteration_fraction) / task.iterations
    return ProgressEstimate(fraction, tuple(map(step_status, slot_states_by_step, slot_counts, strict=False)))


def step_status(states: Sequence[SlotState], slot_count: int) -> StepStatus:
    """Return a step's status, given the states of its started slots and its total number of slots."""
    if not states:
        return StepStatus.WAITING
    if not FAILING_STATES.isdisjoint(states):
        return StepStatus.FAILED
    if len(states) < slot_count or not UNSETTLED_STATES.isdisjoint(states):
        return StepStatus.RUNNING
    return StepStatus.SUCCEEDED if SlotState.SUCCEEDED in states else StepStatus.SKIPPED


def current_step(task: Task, runs: Iterable[Run]) -> int:
    """Return the number of the task's current step, starting at 1, or 0 before any run is planned."""
    if task.status in (TaskStatus.PENDING, TaskStatus.AWAITING_APPROVAL):
        return 0
    iteration_runs = list(runs)
    iteration = max((run.id.iteration for run in iteration_runs), default=1)
    iteration_runs = [run for run in iteration_runs if run.id.iteration == iteration]
    open_steps = [run.id.step for run in iteration_runs if not run.ended]
    return max(open_steps or [run.id.step for run in iteration_runs], default=-1) + 1


def _slot_fraction(state: SlotState, attempts: Sequence[Run], now_ms: int) -> float:
    """Return the completed fraction of a slot.

    An attempt that resumes an interrupted one, as after a pause, is credited with the time already spent. A retry after
    a failure gets no credit for the failed attempt.
    """
    if state not in UNSETTLED_STATES:
        return 1.0
    if state is SlotState.EMPTY:
        return 0.0
    last_attempt = attempts[-1]
    full_seconds = max(attempts[0].duration_seconds, _MIN_DURATION_SECONDS)
    earlier_seconds = max(full_seconds - last_attempt.duration_seconds, 0.0)
    if last_attempt.status is RunStatus.REVERTING:
        return 1.0
    active_seconds = (
        max((last_attempt.ended_ms or now_ms) - last_attempt.active_ms, 0) / 1000 if last_attempt.active_ms else 0.0
    )
    return min((earlier_seconds + min(active_seconds, last_attempt.duration_seconds)) / full_seconds, 1.0)
