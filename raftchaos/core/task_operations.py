"""The commands and queries that passed the proxies of a node before, under and after the faults of a task.

They are added up as they come: hours of histograms by name would not fit the memory.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.core.measures.operations import Operation, busiest, together
from raftchaos.model.api.faults import OperationView
from raftchaos.model.api.report import TaskPeriod
from raftchaos.model.runs import Run
from raftchaos.records.record import Count, Record

_PHASES: Final[tuple[TaskPeriod, ...]] = ("before", "faults", "after")


class SeenOperation(Record, frozen=True, array_like=True):
    """An `Operation` in one part of the time."""

    phase: TaskPeriod
    proxy: str
    name: str
    requests: Count
    failed: Count
    latencies: tuple[Count, ...]
    """The packed histogram."""


class TaskOperations:
    """The sums of one task on one node."""

    def __init__(self, before: Iterable[Sequence[Operation]]) -> None:
        """`before` are the seconds before the task."""
        self._sums: dict[TaskPeriod, list[Operation]] = {"before": together(*before), "faults": [], "after": []}

    def add(self, operations: Sequence[Operation], at_ms: int, runs: Iterable[Run]) -> None:
        """Those of the second that began at this time. The time between two faults belongs to the faults."""
        sums = self._sums
        begun = [run for run in runs if 0 < run.active_ms < at_ms + 1000]
        if any(not run.ended_ms or run.ended_ms > at_ms for run in begun):
            sums["faults"], sums["after"] = together(sums["faults"], sums["after"], operations), []
        else:
            phase: TaskPeriod = "after" if begun or sums["faults"] else "before"
            sums[phase] = together(sums[phase], operations)

    def seen(self) -> tuple[SeenOperation, ...]:
        """For the record of the task."""
        return tuple(
            SeenOperation(phase, one.proxy, one.name, one.requests, one.failed, tuple(one.latencies.packed()))
            for phase, operations in self._sums.items()
            for one in operations
        )


def of_all_nodes(seen: Iterable[SeenOperation]) -> dict[TaskPeriod, tuple[OperationView, ...]]:
    """What the nodes have seen together, the busiest first, by the parts of the time that had any."""
    found: dict[TaskPeriod, list[Operation]] = {phase: [] for phase in _PHASES}
    for one in seen:
        latencies = LogHistogram()
        latencies.merge_packed(one.latencies)
        found[one.phase].append(Operation(one.proxy, one.name, one.requests, one.failed, latencies))
    return {
        phase: tuple(one.view() for one in busiest(together(busiest(part)))) for phase, part in found.items() if part
    }
