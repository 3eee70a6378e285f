"""Commands and queries in a report: by the part of the time, of all nodes together."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from raftchaos.core.fsm.task_history import TaskOperations, merge_recorded_operations
from raftchaos.core.stats.histogram import LogHistogram, bucket_index
from raftchaos.core.stats.operations import Operation


def test_the_time_between_two_faults_belongs_to_the_faults() -> None:
    second = [Operation("db", "GET", 10, 1, LogHistogram({bucket_index(5): 9}))]
    runs: list[Any] = [
        SimpleNamespace(active_ms=2_500, ended_ms=4_000),
        SimpleNamespace(active_ms=6_000, ended_ms=7_200),
    ]
    sums = TaskOperations([second] * 3)
    for at in range(9):
        sums.add(second, 1000 * at, runs)
    found = merge_recorded_operations([*sums.to_records(), *sums.to_records()])
    assert {phase: (one.requests, one.failed, round(one.p50 or 0)) for phase, (one,) in found.items()} == {
        "before": (100, 10, 5),
        "faults": (120, 12, 5),
        "after": (20, 2, 5),
    }
