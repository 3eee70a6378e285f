"""The interface through which the metrics exporter reads a peer's current values when Prometheus scrapes them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.collection import CollectionState
from raftchaos.analytics.results.objectives import ObjectiveAnalysis
from raftchaos.analytics.results.views import HealthScore
from raftchaos.client.messages.cluster import StateDifference
from raftchaos.client.messages.faults import ActiveFault
from raftchaos.cluster.leases.interface import Lease
from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.measurements.traffic_totals import TrafficTotals
from raftchaos.monitoring.peer_health import DriftReport, PeerHealth
from raftchaos.raft.replicated_log import ReplicaMetrics, ReplicaStatus


@dataclass(frozen=True, slots=True)
class ProcessUsage:
    """The current resource usage of a process."""

    cpu_seconds: float
    resident_bytes: int
    open_fds: int
    started_at: float
    """The start time of the process, in seconds since the epoch."""


class AnalystResults(Protocol):
    """What the analyst has last sent to the main process."""

    @property
    def report(self) -> AnalystReport:
        """The latest report on the host and its proxies."""
        ...

    @property
    def objectives(self) -> Mapping[str, ObjectiveAnalysis]:
        """The latest results of this peer's objectives, by name."""
        ...


class MetricsSource(Protocol):
    """The exporter's view of a peer.

    All properties and methods are cheap, do no I/O, and are called in the event loop's thread.
    """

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
    def state_difference(self) -> StateDifference | None:
        """The nodes whose replicated states differ, according to the leader's latest comparison."""
        ...

    @property
    def lease(self) -> Lease:
        """This peer's lease, which says how long the peer may keep faults active without hearing from the leader."""
        ...

    @property
    def analyst(self) -> AnalystResults:
        """The analyst, the child process that detects anomalies and makes forecasts."""
        ...

    @property
    def dropped_analyst_messages(self) -> int:
        """The number of messages for the analyst that were dropped, because it or the main process fell behind."""
        ...

    @property
    def traffic(self) -> TrafficTotals:
        """The traffic that the peer's proxies have relayed."""
        ...

    @property
    def drift_report(self) -> DriftReport:
        """The result of the latest drift check, which compares the faults that should be active with those that are."""
        ...

    def collection_states(self) -> Mapping[str, CollectionState]:
        """Return whether the readings arrive, for the objectives that are assigned to this peer or to none."""
        ...

    def health_score(self) -> HealthScore | None: ...

    def status(self) -> ReplicaStatus: ...

    def replica_metrics(self) -> ReplicaMetrics:
        """Return the measurements of this peer's Raft replica."""
        ...

    def replication_lag(self) -> Mapping[str, int]:
        """Return the number of committed entries that each Raft member has not yet acknowledged.

        Only the leader has this information.
        """
        ...

    def health(self) -> PeerHealth: ...

    def active_faults(self) -> Sequence[ActiveFault]: ...

    def local_halts(self) -> Sequence[HaltRecord]:
        """Return the emergency stops that this peer obeys, but that are not in the replicated state yet."""
        ...

    def processes(self) -> Mapping[str, ProcessUsage | None]:
        """Return the resource usage of each process by name, such as `main`. A process that is down maps to None."""
        ...

    def restarts(self) -> Mapping[str, int]:
        """Return the number of restarts of each child process, by name."""
        ...
