"""The periods in which the faults of tasks were active, for the analysis of their impact."""

from __future__ import annotations

import contextlib

from raftchaos.api.tasks_view import find_task
from raftchaos.core.state import ClusterState
from raftchaos.errors import Refused
from raftchaos.model.api.tasks import TaskView


def faults_on(task: TaskView, now_ms: int) -> tuple[float, float]:
    """When the faults of a task were active, seconds since the epoch. Raises Refused if none was, or nothing is
    known."""
    runs = [run for step in task.steps for run in step.runs if run.active_ms or run.granted_ms]
    if not runs and "runs" in (task.shed or ()) and task.started_ms:
        return task.started_ms / 1000, (task.recovering_ms or task.ended_ms) / 1000  # too many runs to keep their times
    if not runs:
        raise Refused(f"no fault of {task.id} was active, so that it had no impact", hint="look again once it runs")
    begun = min(run.active_ms or run.granted_ms for run in runs)
    return begun / 1000, max(run.ended_ms or now_ms for run in runs) / 1000


def other_faults(state: ClusterState, task: str, since: float, now_ms: int) -> list[tuple[float, float]]:
    """When faults of other tasks were active, anywhere in the cluster, for tasks that had not ended by `since`; all
    times are seconds since the epoch."""
    found = []
    for other in [*state.tasks, *reversed(state.finished)]:  # the latest end first
        view = find_task(state, other, now_ms)
        if view.ended_ms and view.ended_ms / 1000 < since:
            break
        with contextlib.suppress(Refused):  # none of its faults was active
            if other != task:
                found.append(faults_on(view, now_ms))
    return found
