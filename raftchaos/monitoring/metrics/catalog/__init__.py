"""The catalog of all metrics, with their names, types, units, labels and descriptions.

The module `metric` defines the classes that describe a metric. Each of the other modules declares the metrics of one
subject. To add a metric, declare it in the module for its subject, and compute its value in one of
`monitoring/metrics/*_series.py`.

`make pages` generates docs/reference/metrics.md from the catalog. Tests check that this page and the output of
`/metrics` both agree with the catalog.
"""

from typing import Final

from raftchaos.monitoring.metrics.catalog import (
    analytics,
    coordination,
    faults,
    operator,
    orchestration,
    process,
    raft,
    reporting,
    traffic,
)
from raftchaos.monitoring.metrics.catalog.metric import Metric

METRICS: Final[tuple[Metric, ...]] = (
    *coordination.METRICS,
    *raft.METRICS,
    *orchestration.METRICS,
    *faults.METRICS,
    *traffic.METRICS,
    *analytics.METRICS,
    *reporting.METRICS,
    *process.METRICS,
)
"""The metrics that a `raftchaos peer` process exports, in order."""

BY_NAME: Final = {metric.name: metric for metric in (*METRICS, *operator.METRICS)}
"""All metrics by name, including those of the Kubernetes operator."""


def max_series(nodes: int, running: int, ended: int, voters: int) -> int:
    """Return the maximum number of series that one `raftchaos peer` exports, without objectives and analyzed series.

    The arguments are the numbers of nodes, running tasks, ended tasks and Raft voters.
    """
    return sum(metric.max_series(nodes, running, ended, voters) for metric in METRICS)
