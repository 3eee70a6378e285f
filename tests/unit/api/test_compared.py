"""The period in which the faults of a task were active."""

from __future__ import annotations

from typing import Any

import pytest

from raftchaos.api.fault_periods import fault_period
from raftchaos.errors import Refused
from raftchaos.model.api.tasks import RunView, TaskView
from tests.support.api import task_views


def run(active: int, ended: int) -> RunView:
    return task_views.run(status="succeeded", grantedMs=active, activeMs=active, endedMs=ended, attempt=1)


def task(*runs: RunView, **more: Any) -> TaskView:
    steps = [task_views.step(*runs, durationSeconds=2.0)]
    return task_views.task(startedMs=500, endedMs=9000, steps=steps, **more)


def test_the_time_of_a_task_is_from_its_first_fault_on_to_its_last_one_off() -> None:
    assert fault_period(task(run(1000, 3100), run(1500, 4000)), 0) == (1.0, 4.0)
    assert fault_period(task(run(1000, 0)), 7000) == (1.0, 7.0)
    assert fault_period(task(shed=["runs"]), 0) == (0.5, 9.0)
    assert fault_period(task(shed=["runs"], recoveringMs=4000), 0) == (0.5, 4.0), "its service was watched after that"
    for nothing in (task(), task(run(0, 0)), task(shed=["steps"])):
        with pytest.raises(Refused, match="no fault of t was active"):
            fault_period(nothing, 0)
