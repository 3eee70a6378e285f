"""The declaration of a metric, including the values that its labels can take.

An *operation* is a kind of database or broker request that passes through a proxy, such as `GET` or `update orders`.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Final, Literal

from raftchaos.common import limits

OTHER: Final = "other"
"""The label value that stands for all values that the catalog does not list."""


class DynamicLabel(Enum):
    """A label whose values are known only at run time.

    The string of each member describes the label's values for the documentation. Each label value names an object, such
    as a node or a task. When that object is removed, its series is no longer exported.
    """

    NODES = "names of the registered nodes; an observer exports only its own"
    """For a metric that every peer exports."""
    MEMBERS = "names of the registered nodes; exported only by the leader"
    """The same values as `NODES`, but for a metric that only the Raft leader exports."""
    VOTERS = "names of the other voters"
    SELF = "the name of this peer"
    RUNNING = f"ids of running, paused, reverting or recovering tasks (the newest {limits.MAX_TASK_SERIES})"
    TASKS = f"{RUNNING} and of the last {limits.MAX_TASK_SERIES} finished tasks"
    ENDPOINTS = f"the first {limits.MAX_ENDPOINT_SERIES} endpoints that are still in use, and `{OTHER}`"
    OPERATIONS = f"the first {limits.MAX_OPERATION_NAMES} commands and queries that are still in use, and `{OTHER}`"
    PROXY = "the proxy of the operation"
    RECORDED_PROXIES = f"the first {limits.MAX_EVENT_PROXIES} open proxies, and `{OTHER}`"
    OBJECTIVES = "names of the objectives"
    OBJECTIVE_STATUS = "`ok`, or why the objective is [unknown](../guides/runbooks.md#raftchaosobjectiveunknown)"
    SERIES = "its name in `raftchaos analytics`"
    SERIES_METRIC = "its recorded metric, if any"
    SERIES_PROXY = "its proxy, if any"
    SERIES_OBJECTIVE = "its objective in PromQL, if any"
    SERIES_ALERT = "`true` if the objective asks for alerts on anomalies, else `false`"
    CELLS = "names of the experiments whose cells fail or are weaker"
    CELL_SERVICE = "its service"
    CELL_DEPENDENCY = "its dependency, if any"
    CELL_FAULT = "its column in the result matrix"
    CELL_ENVIRONMENT = "its environment, if any"
    SCHEDULES = "names of the schedules that are being skipped"
    SUITES = "names of the suites"
    OVERDUE_CAUSE = "`skipped`, `notStarted`, `stuck`, `revoked` or `restored`"
    BROKEN_SERVICES = "names of the services that were left broken"
    NAMESPACES = "namespaces of the experiments in Kubernetes that have not ended"
    RESOURCES = f"names of the experiments in Kubernetes that have not ended (the newest {limits.MAX_TASK_SERIES})"
    """The names of the ChaosOrchestration resources, each of which defines an experiment in Kubernetes."""
    RELEASE = "the release"
    """The version of raftchaos that this peer runs."""
    PYTHON = "the version of Python"

    def max_values(self, nodes: int, running: int, ended: int, voters: int) -> int:
        """Return the maximum number of values that this label can take.

        The arguments are the numbers of nodes, running tasks, ended tasks and Raft voters.
        """
        return {
            DynamicLabel.NODES: nodes,
            DynamicLabel.MEMBERS: nodes,
            DynamicLabel.VOTERS: voters,
            DynamicLabel.RUNNING: min(running, limits.MAX_TASK_SERIES),
            DynamicLabel.TASKS: min(running, limits.MAX_TASK_SERIES) + min(ended, limits.MAX_TASK_SERIES),
            DynamicLabel.ENDPOINTS: limits.MAX_ENDPOINT_SERIES + 1,
            DynamicLabel.OPERATIONS: limits.MAX_OPERATION_NAMES + 1,
            DynamicLabel.RECORDED_PROXIES: limits.MAX_EVENT_PROXIES + 1,
            # These do not depend on the size of the cluster, and are counted separately.
            DynamicLabel.OBJECTIVES: 0,
            DynamicLabel.SERIES: 0,
            DynamicLabel.CELLS: 0,
            DynamicLabel.SCHEDULES: 0,
            DynamicLabel.SUITES: 0,
            DynamicLabel.BROKEN_SERVICES: 0,
        }.get(self, 1)


LabelValues = tuple[str, ...] | DynamicLabel
"""The values of a label: either a complete list, or a description of those that occur at run time."""


@dataclass(frozen=True, slots=True)
class Metric:
    """The declaration of a metric family."""

    name: str
    type: Literal["gauge", "counter", "histogram"]
    unit: str
    description: str
    labels: Mapping[str, LabelValues] = field(default_factory=dict)
    cluster_wide: bool = False
    """Whether the metric describes the whole cluster rather than one peer.

    Every peer exports its own copy of such a metric. To merge the copies, query it with `max by (job, …)`, where `…`
    stands for the metric's labels. The copies of a counter can differ, because each starts from zero when its peer
    starts.
    """
    buckets: tuple[float, ...] = ()

    def max_series(self, nodes: int, running: int, ended: int, voters: int) -> int:
        """Return the maximum number of series, given the same arguments as `DynamicLabel.max_values`.

        For each combination of label values, a histogram has one series per bucket, plus `+Inf`, `_count` and `_sum`.
        """
        value_counts = (
            values.max_values(nodes, running, ended, voters) if isinstance(values, DynamicLabel) else len(values)
            for values in self.labels.values()
        )
        series_per_label_set = len(self.buckets) + 3 if self.buckets else 1
        return math.prod(value_counts) * series_per_label_set
