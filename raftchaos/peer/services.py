"""The backend of the HTTP API: a facade that delegates each operation to a component of the peer."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from raftchaos import limits
from raftchaos._version import VERSION
from raftchaos.agent.abilities import Abilities
from raftchaos.agent.agent import Agent
from raftchaos.agent.halts import LocalHalts
from raftchaos.agent.membership import Membership
from raftchaos.agent.proxies import NodeProxies
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.analytics.analyst.process import AnalystProcess
from raftchaos.api.feed import EventFeed
from raftchaos.consensus.replica import Replica
from raftchaos.core.admission import admit
from raftchaos.core.applying.tasks import known_task
from raftchaos.core.backup import Backup
from raftchaos.core.backup import encode as encode_backup
from raftchaos.core.commands import Resume, SubmitTask
from raftchaos.core.foretold import AnalystReport
from raftchaos.core.interfaces import Deeds, Lease, Outcome
from raftchaos.core.measures.traffic import Traffic
from raftchaos.core.request_ids import of_task
from raftchaos.core.service_records import FaultLook, ProxyRecord
from raftchaos.core.services import raise_for_result
from raftchaos.core.state import ClusterState, HaltRecord
from raftchaos.errors import NotFound, Refused
from raftchaos.faults.executor import FaultExecutor
from raftchaos.http_server.shares import Look
from raftchaos.model.api.cluster import JoinAnswer, JoinBody
from raftchaos.model.resolved import ResolvedOrchestration
from raftchaos.peer.access import Access
from raftchaos.peer.fault_look import FaultLooks
from raftchaos.peer.health import NodeHealth
from raftchaos.peer.identity import PeerIdentity
from raftchaos.peer.joining import check_reachable
from raftchaos.peer.peers import Peers
from raftchaos.peer.pod_lookup import with_pods
from raftchaos.peer.processes import Processes
from raftchaos.peer.recorder import Recorder
from raftchaos.peer.task_files import TaskFiles
from raftchaos.peer.vitals import Vitals
from raftchaos.telemetry.audit_file import AuditFile


@dataclass
class Services:
    """The implementation of `PeerServices`, which documents the operations in full."""

    peer: ThisPeer
    replica: Replica
    agent: Agent
    halts: LocalHalts
    node_proxies: NodeProxies
    membership: Membership
    abilities: Abilities
    executor: FaultExecutor
    feed: EventFeed
    vitals: Vitals
    children: Processes
    exposition: Callable[[], str]
    """Returns the metrics as text."""
    analyst: AnalystProcess
    recorder: Recorder
    node_health: NodeHealth
    audit_file: AuditFile
    identity: PeerIdentity | None
    """The peer's TLS credentials, or None with `--insecure`."""
    lease: Lease
    fault_looks: FaultLooks
    records: TaskFiles

    def __post_init__(self) -> None:
        # These members of `PeerServices` are plain values, or are delegated unchanged.
        self.name = self.peer.name
        self.cluster = self.replica.config.cluster_id
        self.insecure = self.identity is None
        self.access = Access(self.peer, self.identity)
        self.peers = Peers(self.peer, self.identity)
        self.status = self.replica.status
        self.behind = self.replica.behind
        self.figures = self.replica.figures
        self.processes = self.children.uses
        self.restarts = self.children.restarts
        self.health = self.vitals.health
        self.health_score = self.node_health.score
        self.active_faults = self.agent.active_faults
        self.seen_faults = Look(self.executor.inventory)
        self.audit = self.audit_file.read
        self.events = self.feed.stream
        self.metrics_text = self.exposition
        self.decide = self.peer.write
        self.halt = self.halts.halt
        self.remove_node = self.membership.remove
        self.promote_node = self.membership.promote
        self.proxies = Look(self.node_proxies.records)
        self.remove_proxy = self.node_proxies.remove

    # ---- Reads

    @property
    def analytics(self) -> AnalystReport:
        """The analyst's last report, for the metrics."""
        report = self.analyst.report
        return replace(report, dropped={**report.dropped, "queue": self.recorder.dropped})

    @property
    def checkpoint(self) -> tuple[int, str]:
        """The log index and state hash of the state machine's latest checkpoint."""
        return self.peer.machine.checkpoint

    @property
    def traffic(self) -> Traffic:
        """The traffic that the proxy process has relayed."""
        return self.children.traffic

    @property
    def fault_look(self) -> FaultLook:
        """The result of the latest scan of the machine for faults."""
        return self.fault_looks.newest

    @property
    def certificate_end(self) -> float:
        """The Unix time at which this peer's certificate expires, or 0 without TLS."""
        return self.identity.valid.ends if self.identity is not None else 0.0

    @property
    def confirmed(self) -> float:
        """The Unix time of the latest ping that a leader has answered, or 0 if there is none."""
        clock = self.peer.clock
        ping_sent_at = self.lease.end - limits.LEASE
        return clock.wall() - clock.boot() + ping_sent_at if self.lease.end else 0.0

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
    def unable(self) -> Mapping[str, str]:
        """The fault types that this node cannot inject, each with the reason."""
        return self.executor.unable

    def local_halts(self) -> Sequence[HaltRecord]:
        """Return the halts that this peer obeys but that are not in the log yet."""
        return self.halts.unlogged

    async def read_barrier(self) -> int:
        """Wait until the local state includes every write that was committed before this call."""
        return await self.replica.read_barrier(timeout=limits.WRITE_TIMEOUT)

    def backup(self) -> bytes:
        """Return an encoded backup of the applied state."""
        machine = self.peer.machine
        wall_ms = int(self.peer.clock.wall() * 1000)
        saved = Backup(self.cluster, self.name, VERSION, machine.applied_index, wall_ms, machine.snapshot())
        return encode_backup(saved)

    # ---- Writes

    async def with_pods(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        """Return the experiment with its pod rules resolved to pods."""
        return await with_pods(orchestration, self.state.nodes)

    async def check(self, task: str, orchestration: ResolvedOrchestration) -> Deeds:
        """Dry-run a task on its target nodes, and return the actions of each step. Raises `Refused` if they cannot."""
        if self._accepted(task):
            return ()  # The dry run would conflict with the task's own running steps.
        pod_nodes = [node for step in orchestration.steps for node in step.nodes]
        await self.abilities.until_well(pod_nodes or orchestration.targets.names)
        admission = admit(self.state, task, orchestration, int(self.peer.clock.wall() * 1000))
        if admission.task is None or (admission.refusals and not admission.unable):
            return ()  # The submission itself will be refused.
        try:
            return await self.abilities.check(orchestration, admission.task.targets)
        # This may be a retry of a submission that was accepted without this peer knowing yet.
        except Refused:
            await self.read_barrier()
            if not self._accepted(task):
                raise
            return ()

    def _accepted(self, task: str) -> bool:
        return task in self.state.tasks or task in self.state.finished

    async def submit(self, task: str, orchestration: ResolvedOrchestration) -> Outcome:
        """Submit a task. Repeating the same submission has no further effect."""
        outcome = await self.peer.write(SubmitTask(task, orchestration), of_task(task))
        # A concurrent submission with this task ID has the same request ID, so the outcome may belong to that one.
        existing_result = known_task(self.state, task, orchestration)
        raise_for_result(existing_result or outcome.result)
        return outcome

    async def join(self, body: JoinBody) -> JoinAnswer:
        """Admit a new peer, and return the cluster's members and the peer's certificate."""
        key = self.access.check(body)
        if body.name not in self.replica.members:
            check_reachable(body.raft_address, self.replica.members.values())
        if body.token:
            await self.access.spend(body)
        await self.membership.join(body, key)
        certificate, authorities = self.access.sign(body) or ("", "")
        members = {**self.replica.members, body.name: body.raft_address}
        return JoinAnswer(self.cluster, members, certificate, authorities)

    async def resume(self, halts: Sequence[str] | None) -> Sequence[str]:
        """Lift these halts, or all if None, and return their IDs. Raises `NotFound` for an unknown halt."""
        in_force = {*self.state.halts, *(halt.id for halt in self.halts.unlogged)}
        to_lift = sorted(in_force) if halts is None else sorted(set(halts))
        unknown = [halt for halt in to_lift if halt not in in_force]
        if unknown:
            raise NotFound(f"there is no halt {unknown[0]!r}; in force: {', '.join(sorted(in_force)) or 'none'}")
        outcome = await self.peer.write(Resume(to_lift))
        lifted: Sequence[str] = outcome.result["lifted"]
        return lifted

    # ---- Proxies

    async def add_proxy(self, name: str, listen: str, upstream: str, *files: str, cluster: str = "") -> ProxyRecord:
        """Add a proxy to this node and return its record."""
        return (await self.node_proxies.add(name, listen, upstream, *files, cluster=cluster)).record()
