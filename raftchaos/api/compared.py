"""What is compared: when the faults of a task were active, where, and how long their revert took."""

from __future__ import annotations

import contextlib
import math

from raftchaos.api.tasks_view import find_task
from raftchaos.core.service_records import Side
from raftchaos.core.state import ClusterState
from raftchaos.errors import Refused, UsageError
from raftchaos.model.api.tasks import TaskView
from raftchaos.model.runs import RunStatus
from raftchaos.model.statuses import FINAL

LATEST = 2**35  # seconds since the epoch: no time is later


def side_of(state: ClusterState, name: str, now_ms: int) -> Side:
    """The task with this id, or the span of time `START..END` at all peers.

    Raises NotFound, Refused for a task that has not ended or whose faults were never on, UsageError for an invalid
    time.
    """
    if ".." in name and name not in state.tasks and name not in state.finished:
        return _time(name)
    task = find_task(state, name, now_ms)
    if task.status not in FINAL:
        raise Refused(
            f"found the task {name} {task.status}, expected one that has ended",
            hint=f"`raftchaos task watch {name}`",
        )
    start, end = faults_on(task, now_ms)
    runs = [run for step in task.steps for run in step.runs if run.active_ms]
    return Side(name, start, end, tuple(reverts(task)), frozenset(run.node for run in runs) or None)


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


def reverts(task: TaskView) -> list[float]:
    """For each run that lasted its full time, the seconds from there until its faults were reported as off. Runs that
    were cut short are left out: the start of their revert was not recorded."""
    return [
        max(0.0, (run.ended_ms - run.active_ms) / 1000 - step.duration_seconds)
        for step in task.steps
        for run in step.runs
        if run.status is RunStatus.SUCCEEDED and run.active_ms and run.attempt == 1 and step.duration_seconds
        if task.exploration is None
    ]


def _time(text: str) -> Side:
    first, _, last = text.partition("..")
    try:
        start, end = float(first), float(last)
    except ValueError:
        start = end = math.nan
    if not 0 <= start < end < LATEST:
        raise UsageError(f"found {text[:100]!r}, expected START..END in seconds since 1970-01-01 UTC, START before END")
    return Side(text, start, end)
