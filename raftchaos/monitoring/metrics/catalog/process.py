"""Metrics about the resource usage of the processes of a peer."""

from typing import Final

from raftchaos.monitoring.metrics.catalog.metric import DynamicLabel, Metric
from raftchaos.monitoring.metrics.catalog.raft import LATE_BUCKETS

COMPONENTS: Final = ("main", "proxy", "reaper", "analyst", "probes", "load", "queries")
"""The values of the `component` label, which name the peer's main process and its children.

- `proxy` runs the proxies.
- `reaper` reverts all faults if the main process dies.
- `analyst` analyzes metrics.
- `probes` checks the health of the services under test.
- `load` sends generated requests to those services.
"""

METRICS: Final = (
    Metric(
        name="raftchaos_process_cpu_seconds_total",
        type="counter",
        unit="seconds",
        description="CPU time of a process of this peer since it started",
        labels={"component": COMPONENTS},
    ),
    Metric(
        name="raftchaos_process_resident_memory_bytes",
        type="gauge",
        unit="bytes",
        description="Resident memory of a process of this peer; 0 while the process is down",
        labels={"component": COMPONENTS},
    ),
    Metric(
        name="raftchaos_process_open_fds",
        type="gauge",
        unit="descriptors",
        description="Open file descriptors of a process of this peer; 0 while the process is down",
        labels={"component": COMPONENTS},
    ),
    Metric(
        name="raftchaos_process_start_time_seconds",
        type="gauge",
        unit="seconds",
        description="Unix time at which a process of this peer started; 0 while the process is down",
        labels={"component": COMPONENTS},
    ),
    Metric(
        name="raftchaos_process_restarts_total",
        type="counter",
        unit="restarts",
        description="Restarts of this peer's child processes by its main process",
        labels={"component": COMPONENTS[1:]},
    ),
    Metric(
        "raftchaos_event_loop_lag_seconds",
        "histogram",
        "seconds",
        "How late the main process's event loop ran its timers",
        buckets=LATE_BUCKETS,
    ),
    Metric(
        name="raftchaos_build_info",
        type="gauge",
        unit="always 1",
        description="Name and release of this peer",
        labels={"node": DynamicLabel.SELF, "version": DynamicLabel.RELEASE, "python": DynamicLabel.PYTHON},
    ),
)
