"""Finds the periods in which the faults of tasks were active. The analysis of a task's impact uses these periods."""

import contextlib

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common.errors import Refused
from raftchaos.verdicts.assembly.task_views import find_task
from raftchaos.verdicts.results.tasks import TaskView


def fault_period(task: TaskView, now_ms: int) -> tuple[float, float]:
    """Return the start and end of a task's faults, in seconds since the epoch.

    Raises:
        Refused: No fault of the task is known to have been active.
    """
    runs = [run for step in task.steps for run in step.runs if run.active_ms or run.granted_ms]
    omitted_details = task.omitted_fields or ()
    if not runs and "runs" in omitted_details and task.started_ms:
        # There were too many runs to store, so use the times of the whole task.
        return task.started_ms / 1000, (task.recovery_started_ms or task.ended_ms) / 1000
    if not runs:
        raise Refused(f"no fault of {task.id} was active, so it had no impact", hint="try again once it is running")
    start_ms = min(run.active_ms or run.granted_ms for run in runs)
    return start_ms / 1000, max(run.faults_ended_ms or now_ms for run in runs) / 1000


def other_fault_periods(state: ClusterState, task: str, since: float, now_ms: int) -> list[tuple[float, float]]:
    """Return the fault periods of all tasks that had not ended before `since`, except the task whose ID is `task`.

    `since` and the periods are in seconds since the epoch.
    """
    periods = []
    # Visit the unfinished tasks first, then the finished ones from newest to oldest, so that the loop can stop early.
    for other_task_id in [*state.tasks, *reversed(state.finished_tasks)]:
        other_task = find_task(state, other_task_id, now_ms)
        if other_task.ended_ms and other_task.ended_ms / 1000 < since:
            break
        with contextlib.suppress(Refused):  # A task whose faults were never active has no period.
            if other_task_id != task:
                periods.append(fault_period(other_task, now_ms))
    return periods
