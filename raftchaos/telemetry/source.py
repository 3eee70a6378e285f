"""The interface through which the metrics exporter reads the current values of a peer at a scrape.

A *peer* is a running `raftchaos peer`: a main process and its child processes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from raftchaos.core.fsm.state import ClusterState, HaltRecord
from raftchaos.core.ports.analyst_report import AnalystReport
from raftchaos.core.ports.api_backend import DriftReport, PeerHealth
from raftchaos.core.ports.components import Lease, ReplicaMetrics, ReplicaStatus
from raftchaos.core.stats.traffic_totals import TrafficTotals
from raftchaos.model.api.analytics import HealthScore
from raftchaos.model.api.faults import ActiveFault


@dataclass(frozen=True, slots=True)
class ProcessUsage:
    """The current resource usage of a process."""

    cpu_seconds: float
    resident_bytes: int
    open_fds: int
    started_at: float
    """The start time of the process, in seconds since the epoch."""


class MetricsSource(Protocol):
    """A peer as the exporter sees it. Every member is cheap, does no I/O, and runs in the event loop's thread."""

    @property
    def name(self) -> str: ...

    @property
    def insecure(self) -> bool:
        """Whether the peer was started with `--insecure`."""
        ...

    @property
    def certificate_expiry(self) -> float:
        """The expiry of the peer's certificate in seconds since the epoch, or 0 if it has none."""
        ...

    @property
    def state(self) -> ClusterState: ...

    @property
    def checkpoint(self) -> tuple[int, str]:
        """The Raft index and the hash of the most recently hashed state."""
        ...

    @property
    def lease(self) -> Lease:
        """The time until which this peer may keep its faults active without hearing from the leader."""
        ...

    @property
    def analytics(self) -> AnalystReport:
        """The latest report of the analyst, the child process that detects anomalies and makes forecasts."""
        ...

    @property
    def traffic(self) -> TrafficTotals:
        """The traffic that the peer's proxies have relayed."""
        ...

    @property
    def drift_report(self) -> DriftReport:
        """The latest drift check, which compares the recorded faults with those that are really active."""
        ...

    def health_score(self) -> HealthScore | None: ...

    def status(self) -> ReplicaStatus: ...

    def replica_metrics(self) -> ReplicaMetrics:
        """Return the measurements of this peer's Raft replica."""
        ...

    def replication_lag(self) -> Mapping[str, int]:
        """Return the number of committed entries that each member has not yet confirmed to this leader."""
        ...

    def health(self) -> PeerHealth: ...

    def active_faults(self) -> Sequence[ActiveFault]: ...

    def local_halts(self) -> Sequence[HaltRecord]:
        """Return the emergency stops that this peer obeys, but that are not in the replicated state yet."""
        ...

    def processes(self) -> Mapping[str, ProcessUsage | None]:
        """Return the resource usage of each process by component, or None for one that is down."""
        ...

    def restarts(self) -> Mapping[str, int]:
        """Return the number of restarts of each child process, by component."""
        ...
