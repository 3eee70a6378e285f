"""What a metric is, and what its labels may be."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Final, Literal

from raftchaos import limits

OTHER: Final = "other"
"""Stands for every value that is not in the catalogue."""


class Names(Enum):
    """Values of a label that the catalogue cannot list. Their series end with the thing that they name."""

    NODES = "names of the registered nodes"
    MEMBERS = "names of the registered nodes; only at the leader"
    VOTERS = "names of the other voters"
    SELF = "the name of this peer"
    RUNNING = f"ids of tasks that run, pause, revert or recover (the newest {limits.TASK_SERIES})"
    TASKS = f"{RUNNING} and of the last {limits.TASK_SERIES} that ended"
    ENDPOINTS = f"the first {limits.ENDPOINT_SERIES} endpoints that are still in use, and `{OTHER}`"
    OPERATIONS = f"the first {limits.OPERATIONS} commands and queries that are still in use, and `{OTHER}`"
    PROXY = "the proxy of the operation"
    NAMESPACES = "namespaces of the experiments in Kubernetes that have not ended"
    RESOURCES = f"names of the experiments in Kubernetes that have not ended (the newest {limits.TASK_SERIES})"
    RELEASE = "the release"
    PYTHON = "the version of Python"

    def count(self, nodes: int, running: int, ended: int, voters: int) -> int:
        """How many there are at most, with this many nodes, running and ended tasks, and voters."""
        return {
            Names.NODES: nodes,
            Names.MEMBERS: nodes,
            Names.VOTERS: voters,
            Names.RUNNING: min(running, limits.TASK_SERIES),
            Names.TASKS: min(running, limits.TASK_SERIES) + min(ended, limits.TASK_SERIES),
            Names.ENDPOINTS: limits.ENDPOINT_SERIES + 1,
            Names.OPERATIONS: limits.OPERATIONS + 1,
        }.get(self, 1)


Values = tuple[str, ...] | Names
"""The values of a label: all of them, or the kind of names that they are."""


@dataclass(frozen=True, slots=True)
class Metric:
    """One family."""

    name: str
    type: Literal["gauge", "counter", "histogram"]
    unit: str
    meaning: str
    labels: Mapping[str, Values] = field(default_factory=dict)
    cluster_wide: bool = False
    """It describes the cluster, and every peer exports it: read it with `max by (job, …)` and its labels. Counters
    count since their peer started."""
    buckets: tuple[float, ...] = ()

    def series_most(self, nodes: int, running: int, ended: int, voters: int) -> int:
        """How many series it has at most; those of a histogram are its buckets, +Inf, the count and the sum."""
        sizes = (
            values.count(nodes, running, ended, voters) if isinstance(values, Names) else len(values)
            for values in self.labels.values()
        )
        return math.prod(sizes) * (len(self.buckets) + 3 if self.buckets else 1)
