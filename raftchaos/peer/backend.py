"""The backend of the HTTP API: a facade that delegates each operation to a component of the peer.

The cluster state records each peer as a node.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.analytics.results.collection import CollectionState
from raftchaos.api.events import EventFeed
from raftchaos.client.messages.cluster import StateDifference
from raftchaos.cluster.leases.interface import Lease
from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.common import limits
from raftchaos.common.http_server.fair_queue import SingleFlight
from raftchaos.common.system.clock import Clock
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.leader.members.admission import Admission
from raftchaos.leader.members.membership import MembershipManager
from raftchaos.measurements.traffic_totals import TrafficTotals
from raftchaos.monitoring.audit_file import AuditFile
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.metrics.exposition import MetricsExporter
from raftchaos.monitoring.peer_health import DriftReport
from raftchaos.node.agent.agent import Agent
from raftchaos.node.agent.halts import LocalHalts
from raftchaos.node.agent.revert_check import RevertChecker
from raftchaos.node.agent.state_comparison import StateComparison
from raftchaos.node.backups import encode_state
from raftchaos.node.context import PeerContext
from raftchaos.node.fanout import PeerFanout
from raftchaos.node.health.drift_check import DriftChecker
from raftchaos.node.health.own_warnings import OwnWarnings
from raftchaos.node.health.processes import PeerProcesses
from raftchaos.node.health.readiness import ReadinessMonitor
from raftchaos.node.health.reports import HealthReports
from raftchaos.node.health.score import NodeHealth
from raftchaos.node.joining.peer_replica import PeerReplica
from raftchaos.node.kubernetes.account_review import AccountReviewer
from raftchaos.node.kubernetes.user_review import UserReviewer
from raftchaos.node.objectives.collector import Collector
from raftchaos.node.observation.analytics_feed import AnalyticsFeed
from raftchaos.node.observation.public_traffic import PublicTraffic
from raftchaos.node.observation.report_collector import ReportCollector
from raftchaos.node.observation.report_store import ReportStore
from raftchaos.node.proxies.proxy_config import ProxyRecord
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.node.security.access import AccessManager
from raftchaos.node.security.identity import PeerIdentity
from raftchaos.node.services.discovery import Discovery
from raftchaos.node.services.service_mapping import ServiceMapper
from raftchaos.node.submissions import Submissions
from raftchaos.peer.lifecycle.reload import Reloader
from raftchaos.probes.runtime.query_process import QueryProcess


@dataclass
class PeerBackend:
    """The implementation of the `PeerServices` protocol. See that protocol for the details of each operation."""

    peer: PeerContext
    replica: PeerReplica
    agent: Agent
    halts: LocalHalts
    revert_checker: RevertChecker
    proxy_manager: ProxyManager
    membership: MembershipManager
    state_comparison: StateComparison
    submissions: Submissions
    report_exchange: HealthReports
    executor: FaultExecutor
    feed: EventFeed
    readiness: ReadinessMonitor
    children: PeerProcesses
    clock: Clock
    counts: PeerCounters
    analyst: AnalystProcess
    collector: Collector
    analytics_feed: AnalyticsFeed
    public_traffic: PublicTraffic
    node_health: NodeHealth
    audit_file: AuditFile
    identity: PeerIdentity | None
    """The peer's TLS credentials, or None with `--insecure`."""
    lease: Lease
    """This peer's time-limited permission to keep faults active. It is renewed when the leader answers a ping."""
    drift_checker: DriftChecker
    records: ReportStore
    """The stored data from which reports are built."""
    reports: ReportCollector
    peers: PeerFanout
    warnings: OwnWarnings
    queries: QueryProcess
    reloader: Reloader
    discovery: Discovery
    service_mapper: ServiceMapper
    service_accounts: AccountReviewer | None
    kubernetes_users: UserReviewer | None

    def __post_init__(self) -> None:
        # The following members of `PeerServices` need no wrapper method. `SingleFlight` lets concurrent callers share
        # one call.
        self.name = self.peer.name
        self.cluster = self.replica.config.cluster_id
        self.insecure = self.identity is None
        self.access = AccessManager(self.peer, self.identity)
        self.admission = Admission(self.access, self.replica, self.membership)
        self.metrics = MetricsExporter(self, self.clock, self.counts)
        self.resolve_pods = self.submissions.resolve_pods
        self.check_targets = self.submissions.check_targets
        self.preview_metrics = self.submissions.preview_metrics
        self.submit = self.submissions.submit
        self.status = self.replica.status
        self.replication_lag = self.replica.replication_lag
        self.replica_metrics = self.replica.replica_metrics
        self.processes = self.children.resource_usage
        self.restarts = self.children.restarts
        self.health = self.readiness.health
        self.health_score = self.node_health.score
        self.own_warnings = self.warnings.current
        self.health_reports = self.report_exchange.current
        self.active_faults = self.agent.active_faults
        self.observed_faults = SingleFlight(self.executor.inventory)
        self.read_audit_trail = self.audit_file.read
        self.events = self.feed.stream
        self.execute = self.peer.write
        self.halt = self.halts.halt
        self.resume = self.halts.resume
        self.confirm_reverts = self.revert_checker.confirm
        self.remove_node = self.membership.remove
        self.promote_node = self.membership.promote
        self.confirm_move = self.replica.confirm_move
        self.proxies = SingleFlight(self.proxy_manager.records)
        self.remove_proxy = self.proxy_manager.remove
        self.temporary_proxies = self.proxy_manager.temporary

    # ---- Reads

    @property
    def dropped_analyst_messages(self) -> int:
        """The number of messages for the analyst that were dropped, because it or this process fell behind."""
        return self.analytics_feed.dropped

    def collection_states(self) -> Mapping[str, CollectionState]:
        """Return whether the readings arrive, for the objectives that are assigned to this peer or to none."""
        return self.collector.states()

    @property
    def state_difference(self) -> StateDifference | None:
        """The nodes whose replicated states differ, according to the leader's latest comparison."""
        return self.state_comparison.difference

    @property
    def traffic(self) -> TrafficTotals:
        """The traffic that the proxy process has relayed."""
        return self.public_traffic.totals()

    @property
    def drift_report(self) -> DriftReport:
        """The result of the latest scan of the machine for faults."""
        return self.drift_checker.latest

    @property
    def certificate_expiry(self) -> float:
        """The Unix time at which this peer's certificate expires, or 0 without TLS."""
        return self.identity.validity.not_after if self.identity is not None else 0.0

    @property
    def last_confirmed_at(self) -> float:
        """The Unix time at which this peer sent the latest ping that a leader answered, or 0 if there is none."""
        clock = self.peer.clock
        ping_sent_at = self.lease.confirmed_at
        return clock.wall() - clock.boot() + ping_sent_at if ping_sent_at else 0.0

    @property
    def state(self) -> ClusterState:
        """The latest applied cluster state."""
        return self.peer.state

    @property
    def applied_index(self) -> int:
        """The index of the latest applied log entry."""
        return self.peer.machine.applied_index

    def state_hash(self) -> str:
        """Return a hash of the applied state."""
        return self.peer.machine.state_hash()

    @property
    def unsupported_faults(self) -> Mapping[str, str]:
        """The fault types that this node cannot inject, each with the reason."""
        return self.executor.unsupported

    def local_halts(self) -> Sequence[HaltRecord]:
        """Return the halts that are in effect on this peer but are not yet committed to the Raft log."""
        return self.halts.uncommitted

    async def read_barrier(self) -> int:
        """Wait until the local state includes every write that was committed before this call."""
        return await self.replica.read_barrier(timeout=limits.WRITE_TIMEOUT)

    def backup(self) -> bytes:
        """Return an encoded backup of the applied state, without the secret values of experiments."""
        return encode_state(self.peer, self.cluster)

    # ---- Writes

    async def reload(self) -> int:
        """Begin to restart this peer in place, and return the incarnation that ends."""
        await self.reloader.request(self.temporary_proxies.names)
        return self.peer.incarnation

    # ---- Proxies

    async def add_proxy(self, name: str, listen: str, upstream: str, *files: str, cluster: str = "") -> ProxyRecord:
        """Add a proxy to this node and return its record. `files` holds the proxy's TLS settings."""
        return (await self.proxy_manager.add(name, listen, upstream, *files, cluster=cluster)).to_record()
