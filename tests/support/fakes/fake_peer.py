"""A fake peer for tests of the API: the real state machine over an in-memory log, with injectable errors."""

import json
from collections.abc import AsyncGenerator, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec
from msgspec.structs import replace

from raftchaos._version import VERSION
from raftchaos.analytics.health import compute_health
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.collection import CollectionState, QueryCheck
from raftchaos.analytics.results.objectives import ObjectiveAnalysis
from raftchaos.analytics.results.resources import SeriesValue
from raftchaos.analytics.results.views import HealthScore, Insight, Insights, NodeWarnings
from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.api.events import EventFeed
from raftchaos.api.interface import AnalystServices, EventGap, EventId, KubernetesUserServices, ServiceAccountServices
from raftchaos.api.server import ApiServer
from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.client.messages.access import IssuedToken
from raftchaos.client.messages.autopilot import RejoinBody
from raftchaos.client.messages.cluster import HaltResponse, JoinBody, JoinResponse
from raftchaos.client.messages.faults import ActiveFault
from raftchaos.client.messages.reverts import RevertConfirmation, UnrevertedFault
from raftchaos.client.messages.temporary_proxies import TemporaryProxyBody
from raftchaos.client.reverts.confirmation import NodeReport, decide, nodes_to_confirm, unchecked_faults
from raftchaos.cluster.autopilot.failed_nodes import judge_rejoin
from raftchaos.cluster.state.autopilot import RejoinOutcome
from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.cluster.state.results import raise_for_result
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.audit import AuditLine
from raftchaos.cluster.state_machine.backup import Backup
from raftchaos.cluster.state_machine.backup import encode as encode_backup
from raftchaos.cluster.state_machine.commands import Command
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import AnalystUnavailable, Conflict, NoQuorum, NotFound, RaftchaosError, Refused
from raftchaos.common.events import Event
from raftchaos.common.identity.callers import CALLER, Caller
from raftchaos.common.identity.tokens import new_api_token, new_join_token
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.faults.runtime.interface import DryRunDetails
from raftchaos.measurements.traffic_totals import TrafficTotals
from raftchaos.monitoring.peer_health import PeerHealth
from raftchaos.node.fanout import FanoutResult
from raftchaos.node.health.own_warnings import OwnWarnings
from raftchaos.node.health.reports import ReportedWarnings
from raftchaos.node.objectives.collector import uncollected_states
from raftchaos.node.observation.report_collector import ReportCollector
from raftchaos.node.proxies.proxy_config import ProxyRecord
from raftchaos.node.services.discovery import Discovery
from raftchaos.node.services.service_mapping import ServiceMapper
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.raft.quorum import Quorum
from raftchaos.raft.replicated_log import CommittedEntry, ProposalResult, ReplicaStatus
from raftchaos.verdicts.results.tasks import PlannedMetricProbe
from raftchaos.verdicts.task_records.task_history import TaskRecord
from tests.support.core.state_machine_driver import finish_command

TERM = 3
DIRECTORY = "d" * 32
Document = dict[str, Any]
FAULTS = ["http_error", "latency", "reset_peer"]


class SharedLog:
    """The log that the fake peers of a test share: each applies the same commands at the same index."""

    def __init__(self, nodes: Sequence[str] = ("node-1", "node-2", "node-3")) -> None:
        self.commands: list[tuple[Command, int, Caller | None]] = []
        self.peers: list[FakePeer] = []
        self.now_ms = 1_700_000_000_000
        self.nodes = tuple(nodes)
        self.append(commands.LeaderStarted(TERM, nodes[0]))
        for number, name in enumerate(nodes):
            self.append(
                commands.RegisterNode(
                    name=name,
                    incarnation=1,
                    directory=DIRECTORY,
                    raft_address=f"127.0.0.1:{7481 + 10 * number}",
                    api_address=f"127.0.0.1:{7480 + 10 * number}",
                    capabilities=FAULTS,
                    proxies=["payments"],
                    version=VERSION,
                )
            )

    def newest_state(self) -> ClusterState:
        """Return the state after all commands, which a lagging peer does not have."""
        return max(self.peers, key=lambda peer: peer.machine.applied_index).machine.state

    def append(self, command: Command) -> None:
        self.now_ms += 10
        self.commands.append((command, self.now_ms, CALLER.get()))
        for peer in self.peers:
            if not peer.lagging:
                peer.catch_up()


class UnavailableAnalyst:
    """An analyst that is always unavailable."""

    report = AnalystReport()
    objectives: Mapping[str, ObjectiveAnalysis] = {}
    is_down = False

    async def query(self, what: str, **fields: Any) -> bytes:
        raise AnalystUnavailable("it is a fake")


class ReportingAnalyst:
    """An analyst that has the given insights, made two minutes before the time of the fake peers."""

    def __init__(self, served: ServedPeers, peer: FakePeer, *insights: Insight) -> None:
        made_at = served.log.now_ms / 1000 - 120
        self.report = AnalystReport(insights=tuple(replace(insight, made_at=made_at) for insight in insights))
        self.objectives: dict[str, ObjectiveAnalysis] = {}
        self.is_down = False
        self._response = Insights(node=peer.name, now_ms=served.log.now_ms, insights=self.report.insights)
        peer.analyst = self

    async def query(self, what: str, **fields: Any) -> bytes:
        return msgspec.json.encode(self._response)


class FakeCollector:
    """A collector for which every query has one series. `own_states` are those of its peer's objectives."""

    def __init__(self, log: SharedLog, machine: ReplicatedState, node: str) -> None:
        self.own_states: dict[str, CollectionState] = {}
        self._log = log
        self._machine = machine
        self._node = node

    async def check(self, source: PrometheusSource, objective_limits: Mapping[str, float]) -> QueryCheck:
        return QueryCheck(self._node, series_count=1)

    async def read_values(self, source: PrometheusSource) -> tuple[SeriesValue, ...]:
        return (SeriesValue({}, 1.0),)

    def states(self) -> dict[str, CollectionState]:
        return self.own_states | uncollected_states(self._machine.state)


class FakePeer:
    """Implements `PeerServices`. Writes raise `error` if it is set, and fail if `quorum` is false."""

    def __init__(self, log: SharedLog, name: str) -> None:
        self._log = log
        self._name = name
        self.machine = ReplicatedState()
        self.feed = EventFeed(self.machine.events)
        self.analyst: AnalystServices = UnavailableAnalyst()
        self.collector = FakeCollector(log, self.machine, name)
        self.discovery = Discovery()
        self.service_mapper = ServiceMapper(
            name,
            self.discovery,
            nodes=lambda: self.state.nodes,
            watch_others=lambda seconds, nodes: self.peers.inventories(seconds, nodes),
        )
        self.quorum = True
        self.lagging = False
        self.live = True
        self.frozen = False
        self.report_age_seconds = 0.0
        self.lacking = ""
        self.seen: list[ObservedFault] = []
        self.unreverted: list[UnrevertedFault] = []
        self.error: RaftchaosError | None = None
        self.crash: Exception | None = None
        self.writes = 0
        self.traffic = TrafficTotals()
        self.kept: dict[str, TaskRecord] = {}
        self.asked: list[tuple[str, dict[str, str]]] = []
        self.measured: dict[str, float] = {}
        self.proxy_table: dict[str, ProxyRecord] = {}
        self.temporary_proxies = FakeTemporaryProxies()
        self.halts_held: dict[str, HaltRecord] = {}
        self.last_result: dict[str, Any] = {}
        self.audited: list[AuditLine] = []
        self.machine.audit_sink = lambda _, line: self.audited.append(line)
        self.catch_up()
        log.peers.append(self)

    def catch_up(self) -> None:
        """Apply the new entries of the shared log."""
        for index in range(self.machine.applied_index, len(self._log.commands)):
            command, wall_ms, caller = self._log.commands[index]
            entry = CommittedEntry(index + 1, TERM, f"test:{index}", wall_ms, commands.encode(command, caller))
            self.last_result = self.machine.apply(entry)

    def restore_from_snapshot(self) -> None:
        """Install a snapshot of the latest state, without the events that led to it."""
        current_peer = FakePeer(self._log, self._name)
        self._log.peers.remove(current_peer)
        self.machine.restore(current_peer.machine.snapshot())
        self.lagging = False

    def write(self, command: Command) -> ProposalResult:
        """Append and apply a command. Raise an error if there is no quorum or the command is refused."""
        self.writes += 1
        if self.crash is not None:
            raise self.crash
        if self.error is not None:
            raise self.error
        if not self.quorum:
            raise NoQuorum("no majority")
        self._log.append(command)
        self.catch_up()
        raise_for_result(self.last_result)
        return ProposalResult(self.applied_index, self.last_result)

    # ---- PeerServices

    @property
    def name(self) -> str:
        return self._name

    @property
    def cluster(self) -> str:
        return "c" * 32

    @property
    def insecure(self) -> bool:
        return False

    @property
    def certificate_expiry(self) -> float:
        return 1_800_000_000.0

    @property
    def last_confirmed_at(self) -> float:
        return 1_700_000_000.5

    @property
    def access(self) -> FakeAccess:
        return FakeAccess(self)

    @property
    def state(self) -> ClusterState:
        return self.machine.state

    @property
    def applied_index(self) -> int:
        return self.machine.applied_index

    @property
    def state_difference(self) -> None:
        return None

    def state_hash(self) -> str:
        return self.machine.state_hash()

    def status(self) -> ReplicaStatus:
        voters = self._log.nodes[:3]  # As in a cluster with the default settings, further nodes are observers.
        reachable = voters if self.quorum else (self._name,)
        missing = 0 if self.quorum else len(voters) // 2
        return ReplicaStatus(
            name=self._name,
            role="leader" if self.quorum and self._name == voters[0] else "follower",
            term=TERM,
            leader=voters[0] if self.quorum else None,
            commit_index=self.machine.applied_index,
            applied_index=self.machine.applied_index,
            last_index=self.machine.applied_index,
            quorum=Quorum(voters, reachable, self.quorum, missing),
            ready=self.quorum,
            leader_ready=self.quorum and self._name == voters[0],
        )

    def own_warnings(self, insights: Iterable[Insight] | None = None) -> NodeWarnings:
        warnings = OwnWarnings(
            self.name,
            self.analyst,
            health_score=self.health_score,
            objectives=lambda: self.state.objectives,
            collection_states=self.collector.states,
            wall_clock=lambda: self._log.now_ms / 1000,
        )
        return warnings.current(insights)

    @property
    def reports(self) -> ReportCollector:
        return ReportCollector(self.name, self.records, self.peers)

    def health_score(self, *, exclude_faults: bool = False) -> HealthScore | None:
        health = compute_health(self.name, self.measured)
        return replace(health, most_used_resource="cpu_percent") if health and "saturation" in self.measured else health

    def health(self) -> PeerHealth:
        return PeerHealth(self.live, self.quorum, () if self.quorum else ("it knows no leader",))

    async def observed_faults(self) -> Sequence[ObservedFault]:
        return self.seen

    @property
    def unsupported_faults(self) -> Mapping[str, str]:
        return {"reset_peer": "this machine has no proxy process"}

    def active_faults(self) -> Sequence[ActiveFault]:
        runs = [run for run in self.machine.state.runs.values() if run.live and run.node == self._name]
        return [ActiveFault(str(run.id), "latency", "proxy:payments") for run in runs]

    def local_halts(self) -> Sequence[HaltRecord]:
        return list(self.halts_held.values())

    async def read_barrier(self) -> int:
        if not self.quorum:
            raise NoQuorum("no majority")
        self.catch_up()
        return self.machine.applied_index

    def events(self, after: EventId | None) -> AsyncGenerator[Event | EventGap]:
        return self.feed.stream(after)

    async def reload(self) -> int:
        return 1

    def backup(self) -> bytes:
        return encode_backup(Backup(self.cluster, self.name, "0", self.applied_index, 0, self.machine.snapshot()))

    async def read_audit_trail(self, after: int | None, limit: int) -> Sequence[AuditLine]:
        if after is None:
            return self.audited[-limit:]
        return [line for line in self.audited if line.index > after][:limit]

    @property
    def records(self) -> FakePeer:
        return self

    async def read(self, task: str) -> TaskRecord | None:
        return self.kept.get(task)

    async def read_unfinished(self, task: str, until_ms: int) -> TaskRecord | None:
        return self.kept.get(task) if task in self.state.tasks else None

    @property
    def peers(self) -> FakePeer:
        return self

    async def inventories(self, seconds: int, nodes: Collection[str] | None = None) -> FanoutResult:
        return FanoutResult({}, {})

    async def query_all(
        self, path: str, query: Mapping[str, str], nodes: Collection[str] | None = None
    ) -> FanoutResult:
        self.asked.append((path, dict(query)))
        return FanoutResult({}, dict.fromkeys(sorted({*(nodes or ())} - {self._name}), "it is a fake"))

    async def health_reports(self) -> Mapping[str, ReportedWarnings]:
        self.asked.append(("reports", {}))
        return {
            peer.name: ReportedWarnings(peer.own_warnings(), peer.report_age_seconds)
            for peer in self._log.peers
            if self.quorum and not peer.frozen
        }

    async def forward(self, node: str, method: str, target: str, body: bytes) -> bytes:
        self.asked.append((f"{node}: {method} {target}", json.loads(body or b"{}")))
        if "/faults/active" not in target and "/analytics/" not in target:
            return b"{}"
        async with Client([self.state.nodes[node].api_address], credentials=Credentials(insecure=True)) as client:
            return (await client.relay(method, target, None)).body

    @property
    def metrics(self) -> FakePeer:
        return self

    def capture(self) -> Callable[[], str]:
        return lambda: "# TYPE raftchaos_is_leader gauge\nraftchaos_is_leader 1.0\n"

    async def resolve_pods(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        return orchestration

    async def check_targets(self, task: str, orchestration: ResolvedOrchestration) -> DryRunDetails:
        if self.lacking and task not in self.state.tasks:
            raise Refused(self.lacking)
        return [{"node-1": "disk_fill takes 1 GiB"} for _ in orchestration.steps]

    async def preview_metrics(self, orchestration: ResolvedOrchestration) -> tuple[PlannedMetricProbe, ...]:
        return ()

    async def submit(self, task: str, orchestration: ResolvedOrchestration) -> ProposalResult:
        return self.write(commands.SubmitTask(task, orchestration))

    async def execute(self, command: Command) -> ProposalResult:
        return self.write(command)

    def replication_lag(self) -> Mapping[str, int]:
        return {}

    async def promote_node(self, name: str) -> None:
        if name not in self.machine.state.nodes:
            raise NotFound(f"there is no node {name!r}")

    def confirm_move(self) -> tuple[str, ...]:
        return ()

    async def remove_node(self, name: str) -> None:
        self.write(commands.RemoveNode(name))

    service_accounts: ServiceAccountServices | None = None
    kubernetes_users: KubernetesUserServices | None = None

    @property
    def admission(self) -> FakePeer:
        return self

    async def readmit(self, request: RejoinBody, *, is_certificate_expired: bool) -> RejoinOutcome:
        return judge_rejoin(
            self.machine.state, request.name, request.directory_id, is_certificate_expired=is_certificate_expired
        )

    async def admit(self, request: JoinBody) -> JoinResponse:
        existing_node = self.machine.state.nodes.get(request.name)
        if existing_node is not None and existing_node.data_directory_id != request.directory_id:
            raise Conflict(f"the name {request.name} belongs to another data directory")
        members = {name: node.raft_address for name, node in self.machine.state.nodes.items()}
        return JoinResponse(self.cluster, {**members, request.name: request.raft_address})

    async def halt(self, reason: str, halt_id: str = "") -> HaltResponse:
        halt = halt_id or f"halt-{len(self._log.commands)}"
        self.halts_held[halt] = HaltRecord(halt, reason, self._name, self._log.now_ms)
        if self.quorum:
            self.write(commands.Halt(halt, reason, self._name))
        return HaltResponse(halt, self.quorum, (self._name,))

    async def confirm_reverts(self, task: str | None, timeout: float) -> RevertConfirmation:
        """Decide at once. A peer without a quorum reaches no other, and each reverts all but its `unreverted`."""
        reports = {
            peer.name: NodeReport.of(peer.unreverted, is_stopped=True)
            for peer in self._log.peers
            if peer is self or (self.quorum and peer.quorum)
        }
        known_faults = {self.name: [], **nodes_to_confirm(self.state, task)}
        return decide(known_faults, reports, unchecked_faults(self.state, task), knows_all_nodes=self.quorum)

    async def resume(self, halts: Sequence[str] | None) -> Sequence[str]:
        halt_ids = sorted(self.machine.state.halts) if halts is None else list(halts)
        unknown = [halt for halt in halt_ids if halt not in self.machine.state.halts]
        if unknown:
            raise NotFound(f"no halt {unknown[0]} is in force")
        self.write(commands.Resume(halt_ids))
        for halt in halt_ids:
            self.halts_held.pop(halt, None)
        return halt_ids

    async def proxies(self) -> Sequence[ProxyRecord]:
        return [self.proxy_table[name] for name in sorted(self.proxy_table)]

    async def add_proxy(self, name: str, listen: str, upstream: str, *files: str, cluster: str = "") -> ProxyRecord:
        record = ProxyRecord(
            name, listen, upstream, ProxyStatistics(connections=4, bytes_up=100), *files[:1], cluster_ports=cluster
        )
        if self.proxy_table.setdefault(name, record) != record:
            raise Conflict(f"the proxy {name} exists with other addresses")
        return record

    async def remove_proxy(self, name: str) -> None:
        if name not in self.proxy_table:
            raise NotFound(f"there is no proxy {name!r}")
        del self.proxy_table[name]


class FakeTemporaryProxies:
    """Temporary proxies that are only described, not started."""

    async def open(self, request: TemporaryProxyBody) -> ProxyRecord:
        return await self.set_upstream(request.owner, request.name, request.upstream)

    async def set_upstream(self, owner: str, name: str, upstream: str) -> ProxyRecord:
        return ProxyRecord(name, "127.0.0.1:1", upstream, None, is_temporary=True, listen_ipv6="[::1]:1")

    def renew(self, owner: str) -> tuple[str, ...]:
        return ()

    async def release(self, owner: str) -> None:
        """Do nothing."""


class FakeAccess:
    """An access service that stores tokens in the shared log and returns placeholder certificates."""

    certificate = b"certificate"

    def __init__(self, peer: FakePeer) -> None:
        self._peer = peer
        self.external_authorities: dict[str, str] = {}

    def unvouched_key(self, connection: object) -> None:
        """The fake's CA is never replaced."""

    async def create_token(self, name: str, role: str, seconds: float, replaces: str | None = None) -> IssuedToken:
        token = new_api_token()
        outcome = self._peer.write(commands.CreateToken(token.id, name, role, token.digest, seconds, replaces))
        return IssuedToken(token.id, token.text, outcome.result["expires"])

    async def create_certificate(self, name: str, role: str, seconds: float, request: str) -> tuple[str, str]:
        await self.create_token(name, role, seconds)
        return "certificate", "authorities"

    async def create_join_token(self, seconds: float, single_use: bool) -> IssuedToken:
        token = new_join_token("a" * 64)
        outcome = self._peer.write(commands.CreateJoinToken(token.id, token.public_key, seconds, single_use))
        return IssuedToken(token.id, token.text, outcome.result["expires"])

    async def revoke_token(self, token: str) -> str:
        return str(self._peer.write(commands.RevokeToken(token)).result["id"])

    async def rotate_ca(self) -> str:
        self._peer.write(commands.TrustAuthority("b" * 64, "pem"))
        return "b" * 64


class TaskDriver:
    """Acts as the planner and the nodes for one task in the shared log."""

    def __init__(self, log: SharedLog, task: str) -> None:
        self._log = log
        self._task = task

    def run_id(self, node: str, step: int = 0) -> str:
        return f"{self._task}/1/{step}/{node}/1"

    def plan(self, *nodes: str, step: int = 0, seconds: float = 10.0) -> None:
        self._log.append(commands.PlanRuns(TERM, self._task, [(self.run_id(node, step), seconds) for node in nodes]))

    def start(self, node: str, step: int = 0) -> None:
        run = self.run_id(node, step)
        self._log.append(commands.StartRun(run, node, 1, DIRECTORY, [f"proxy:payments@{node}"]))
        self._log.append(commands.RunActive(run, node, 1))

    def end(self, node: str, step: int = 0, affected: int = 7, status: str = "succeeded") -> None:
        run = self.run_id(node, step)
        self._log.append(commands.RunFinished(run, node, 1, status, "", [{"affected": affected, "requests": affected}]))

    def finish(self) -> None:
        self._log.append(finish_command(self._log.newest_state(), self._task))


@dataclass
class ServedPeers:
    """Three peers that serve their API on the loopback interface, and a client for all of them."""

    log: SharedLog
    peers: list[FakePeer]
    servers: list[ApiServer]
    addresses: list[str]
    client: Client

    async def stop(self, index: int) -> None:
        self.peers[index].feed.close()
        await self.servers[index].stop()
