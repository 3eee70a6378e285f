"""A record also totals the *operations* (commands and queries) that passed the node's proxies before, during and after
the faults.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.core.measures.operations import Operation, sort_by_requests
from raftchaos.core.measures.operations import merge_operations as together
from raftchaos.model.api.faults import OperationView
from raftchaos.model.api.report import TaskPeriod
from raftchaos.model.runs import Run
from raftchaos.records.record import Count, Record

_TASK_PERIODS: Final[tuple[TaskPeriod, ...]] = ("before", "faults", "after")


class RecordedOperation(Record, frozen=True, array_like=True):
    """The totals of an `Operation` in one period of a task."""

    phase: TaskPeriod
    proxy: str
    name: str
    requests: Count
    failed: Count
    latencies: tuple[Count, ...]
    """The packed histogram."""


class TaskOperations:
    """Running totals of the operations of one task on one node.

    Operations are added up as they arrive, because hours of histograms for each name would not fit in memory.
    """

    def __init__(self, before: Iterable[Sequence[Operation]]) -> None:
        """Start with the operations of each second before the task."""
        self._totals: dict[TaskPeriod, list[Operation]] = {"before": together(*before), "faults": [], "after": []}

    def add(self, operations: Sequence[Operation], at_ms: int, runs: Iterable[Run]) -> None:
        """Add the operations of the second that began at `at_ms`. Gaps between faults count as time under faults."""
        by_period = self._totals
        started_runs = [run for run in runs if 0 < run.active_ms < at_ms + 1000]
        if any(not run.ended_ms or run.ended_ms > at_ms for run in started_runs):
            by_period["faults"] = together(by_period["faults"], by_period["after"], operations)
            by_period["after"] = []
        else:
            period: TaskPeriod = "after" if started_runs or by_period["faults"] else "before"
            by_period[period] = together(by_period[period], operations)

    def to_records(self) -> tuple[RecordedOperation, ...]:
        """Return the totals in the form that a task record stores."""
        return tuple(
            RecordedOperation(
                period,
                operation.proxy,
                operation.name,
                operation.requests,
                operation.failed,
                tuple(operation.latencies.pack()),
            )
            for period, operations in self._totals.items()
            for operation in operations
        )


def merge_operations(recorded: Iterable[RecordedOperation]) -> dict[TaskPeriod, tuple[OperationView, ...]]:
    """Merge the operations of all nodes, busiest first, for each period that had any."""
    by_period: dict[TaskPeriod, list[Operation]] = {period: [] for period in _TASK_PERIODS}
    for stored in recorded:
        latencies = LogHistogram()
        latencies.merge_packed(stored.latencies)
        by_period[stored.phase].append(Operation(stored.proxy, stored.name, stored.requests, stored.failed, latencies))
    return {
        period: tuple(operation.view() for operation in sort_by_requests(together(sort_by_requests(operations))))
        for period, operations in by_period.items()
        if operations
    }
