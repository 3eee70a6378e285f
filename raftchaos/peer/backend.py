"""The backend of the HTTP API: a facade that delegates each operation to a component of the peer.

The cluster state records each peer as a node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos._version import VERSION
from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.analytics.results.collection import CollectionState
from raftchaos.api.events import EventFeed
from raftchaos.api.metric_preview import preview_metric_probes
from raftchaos.client.messages.cluster import StateDifference
from raftchaos.cluster.admission.admission import admit
from raftchaos.cluster.leases.interface import Lease
from raftchaos.cluster.secrets import state_without_secrets
from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.cluster.state.dedup import submission_request_id
from raftchaos.cluster.state.results import raise_for_result
from raftchaos.cluster.state_machine.apply.tasks import existing_task_result
from raftchaos.cluster.state_machine.backup import Backup
from raftchaos.cluster.state_machine.backup import encode as encode_backup
from raftchaos.cluster.state_machine.commands import Resume, SubmitTask
from raftchaos.common import limits
from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.http_server.fair_queue import SingleFlight
from raftchaos.common.system.clock import Clock
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.interface import DryRunDetails
from raftchaos.leader.members.admission import Admission
from raftchaos.leader.members.membership import MembershipManager
from raftchaos.measurements.traffic_totals import TrafficTotals
from raftchaos.monitoring.audit_file import AuditFile
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.metrics.exposition import MetricsExporter
from raftchaos.monitoring.peer_health import DriftReport
from raftchaos.node.agent.agent import Agent
from raftchaos.node.agent.capability_check import CapabilityChecker
from raftchaos.node.agent.halts import LocalHalts
from raftchaos.node.agent.revert_check import RevertChecker
from raftchaos.node.agent.state_comparison import StateComparison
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
from raftchaos.node.kubernetes.pod_lookup import resolve_pods
from raftchaos.node.objectives.collector import Collector
from raftchaos.node.observation.analytics_feed import AnalyticsFeed
from raftchaos.node.observation.probe_manager import ProbeMultiplexer
from raftchaos.node.observation.public_traffic import PublicTraffic
from raftchaos.node.observation.report_collector import ReportCollector
from raftchaos.node.observation.report_store import ReportStore
from raftchaos.node.proxies.proxy_config import ProxyRecord
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.node.security.access import AccessManager
from raftchaos.node.security.identity import PeerIdentity
from raftchaos.node.services.discovery import Discovery
from raftchaos.node.services.service_lookup import ServiceLookup
from raftchaos.peer.lifecycle.reload import Reloader
from raftchaos.probes.runtime.query_process import QueryProcess
from raftchaos.raft.replicated_log import ProposalResult
from raftchaos.verdicts.results.tasks import PlannedMetricProbe

_REGISTRATION_TIMEOUT_SECONDS: Final = 2.0
"""Registering a proxy takes one write. If that takes longer, the submission fails with its own, clearer error."""
_REGISTRATION_POLL_SECONDS: Final = 0.005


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
    capability_checker: CapabilityChecker
    service_lookup: ServiceLookup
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
    probes: ProbeMultiplexer
    queries: QueryProcess
    reloader: Reloader
    discovery: Discovery
    service_accounts: AccountReviewer | None

    def __post_init__(self) -> None:
        # The following members of `PeerServices` need no wrapper method. `SingleFlight` lets concurrent callers share
        # one call.
        self.name = self.peer.name
        self.cluster = self.replica.config.cluster_id
        self.insecure = self.identity is None
        self.access = AccessManager(self.peer, self.identity)
        self.admission = Admission(self.access, self.replica, self.membership)
        self.metrics = MetricsExporter(self, self.clock, self.counts)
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
        machine = self.peer.machine
        wall_ms = int(self.peer.clock.wall() * 1000)
        backup = Backup(
            cluster=self.cluster,
            peer=self.name,
            release=VERSION,
            index=machine.applied_index,
            wall_ms=wall_ms,
            state=machine.snapshot(state_without_secrets(machine.state)),
        )
        return encode_backup(backup)

    # ---- Writes

    async def resolve_pods(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        """Return the experiment with the pods that its selectors match now, or the nodes that run its services."""
        return await resolve_pods(await self.service_lookup.resolve_nodes(orchestration), self.state.nodes)

    async def check_targets(self, task: str, orchestration: ResolvedOrchestration) -> DryRunDetails:
        """Dry-run a task on its target nodes, and return the actions that each step would take.

        The result is empty if the task is already accepted, or if its submission will be refused anyway.

        Raises:
            Refused: If the nodes cannot run the task.
        """
        if self._is_accepted(task):
            return ()  # The dry run would conflict with the task's own running steps.
        await self._wait_until_proxies_are_registered()
        pod_nodes = [node for step in orchestration.steps for node in step.nodes]
        await self.capability_checker.wait_until_healthy(pod_nodes or orchestration.targets.names)
        admission = admit(self.state, task, orchestration, int(self.peer.clock.wall() * 1000))
        # If the only problem is that nodes lack capabilities, do the dry run anyway, because it gives a detailed
        # reason.
        if admission.task is None or (admission.refusals and not admission.only_lacks_capabilities):
            return ()  # The submission itself will be refused.
        try:
            return await self.capability_checker.check(orchestration, admission.task.targets)
        # This request may be a retry of a submission that the cluster has already accepted. Catch up with the log, and
        # ignore the refusal if that is the case.
        except Refused:
            await self.read_barrier()
            if not self._is_accepted(task):
                raise
            return ()

    async def preview_metrics(self, orchestration: ResolvedOrchestration) -> tuple[PlannedMetricProbe, ...]:
        """Run the `prometheus` probes of an experiment once, unless this node is reserved for another environment."""
        node = self.state.nodes.get(self.name)
        if node is None or node.environment not in ("", orchestration.environment):
            return ()
        return await preview_metric_probes(orchestration, self.name, self.probes.check_once)

    async def _wait_until_proxies_are_registered(self) -> None:
        """Wait briefly until the node registry lists this node's proxies, so that a task can name a new one at once."""
        deadline = self.peer.clock.boot() + _REGISTRATION_TIMEOUT_SECONDS
        while (node := self.state.nodes.get(self.name)) and self.peer.clock.boot() < deadline:
            if set(node.proxies).issuperset(self.proxy_manager.names()):
                return
            await asyncio.sleep(_REGISTRATION_POLL_SECONDS)

    def _is_accepted(self, task: str) -> bool:
        return task in self.state.tasks or task in self.state.finished_tasks

    async def submit(self, task: str, orchestration: ResolvedOrchestration) -> ProposalResult:
        """Submit a task. Repeating the same submission has no further effect."""
        outcome = await self.peer.write(SubmitTask(task, orchestration), submission_request_id(task))
        # A concurrent submission with the same task ID shares this request ID, so `outcome` may belong to that other
        # submission. Check that the stored task matches this experiment.
        existing_result = existing_task_result(self.state, task, orchestration)
        raise_for_result(existing_result or outcome.result)
        return outcome

    async def resume(self, halts: Sequence[str] | None) -> Sequence[str]:
        """Lift the given halts, or all halts if `halts` is None, and return the IDs of the lifted ones.

        Raises:
            NotFound: If a halt is unknown.
        """
        active_ids = {*self.state.halts, *(halt.id for halt in self.halts.uncommitted)}
        ids_to_lift = sorted(active_ids) if halts is None else sorted(set(halts))
        unknown_ids = [halt for halt in ids_to_lift if halt not in active_ids]
        if unknown_ids:
            raise NotFound(f"there is no halt {unknown_ids[0]!r}; in force: {', '.join(sorted(active_ids)) or 'none'}")
        outcome = await self.peer.write(Resume(ids_to_lift))
        lifted_ids: Sequence[str] = outcome.result["lifted"]
        return lifted_ids

    async def reload(self) -> int:
        """Begin to restart this peer in place, and return the incarnation that ends."""
        await self.reloader.request(self.temporary_proxies.names)
        return self.peer.incarnation

    # ---- Proxies

    async def add_proxy(self, name: str, listen: str, upstream: str, *files: str, cluster: str = "") -> ProxyRecord:
        """Add a proxy to this node and return its record. `files` holds the proxy's TLS settings."""
        return (await self.proxy_manager.add(name, listen, upstream, *files, cluster=cluster)).to_record()
