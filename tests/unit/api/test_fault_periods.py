"""Tests of the period in which the faults of a task were active."""

from typing import Any

import pytest

from raftchaos.api.fault_periods import fault_period
from raftchaos.common.errors import Refused
from raftchaos.verdicts.results.tasks import RunView, TaskView
from tests.support.api import task_views


def run(active: int, ended: int) -> RunView:
    return task_views.run(status="succeeded", grantedMs=active, activeMs=active, endedMs=ended, attempt=1)


def task(*runs: RunView, **fields: Any) -> TaskView:
    steps = [task_views.step(*runs, durationSeconds=2.0)]
    return task_views.task(startedMs=500, endedMs=9000, steps=steps, **fields)


def test_the_period_lasts_from_the_first_injection_to_the_last_revert() -> None:
    assert fault_period(task(run(1000, 3100), run(1500, 4000)), 0) == (1.0, 4.0)
    assert fault_period(task(run(1000, 0)), 7000) == (1.0, 7.0)
    assert fault_period(task(omittedFields=["runs"]), 0) == (0.5, 9.0)
    assert fault_period(task(omittedFields=["runs"], recoveryStartedMs=4000), 0) == (0.5, 4.0), (
        "the recovery is not part of the period"
    )
    for task_without_faults in (task(), task(run(0, 0)), task(omittedFields=["steps"])):
        with pytest.raises(Refused, match="no fault of t was active"):
            fault_period(task_without_faults, 0)
