"""Answers the API's requests with the peer's parts. Decides nothing."""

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
    """Implements `core.services.PeerServices`."""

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
    """The metrics as text."""
    analyst: AnalystProcess
    """See PeerServices."""
    recorder: Recorder
    node_health: NodeHealth
    audit_file: AuditFile
    identity: PeerIdentity | None
    """None with --insecure."""
    lease: Lease
    fault_looks: FaultLooks
    records: TaskFiles
    """See PeerServices."""

    def __post_init__(self) -> None:
        # See PeerServices.
        self.name, self.cluster, self.insecure = self.peer.name, self.replica.config.cluster_id, self.identity is None
        self.access, self.peers = Access(self.peer, self.identity), Peers(self.peer, self.identity)
        self.status, self.behind, self.figures = self.replica.status, self.replica.behind, self.replica.figures
        self.processes, self.restarts = self.children.uses, self.children.restarts
        self.health, self.health_score = self.vitals.health, self.node_health.score
        self.active_faults, self.seen_faults = self.agent.active_faults, Look(self.executor.inventory)
        self.audit, self.events, self.metrics_text = self.audit_file.read, self.feed.stream, self.exposition
        self.decide, self.halt = self.peer.write, self.halts.halt
        self.remove_node, self.promote_node = self.membership.remove, self.membership.promote
        self.proxies, self.remove_proxy = Look(self.node_proxies.records), self.node_proxies.remove

    # ---- reads

    @property
    def analytics(self) -> AnalystReport:
        """The analyst's last report, for the metrics."""
        report = self.analyst.report
        return replace(report, dropped={**report.dropped, "queue": self.recorder.dropped})

    @property
    def checkpoint(self) -> tuple[int, str]:
        """See MetricsSource, as the next ones."""
        return self.peer.machine.checkpoint

    @property
    def traffic(self) -> Traffic:
        """The traffic that the proxy process has relayed."""
        return self.children.traffic

    @property
    def fault_look(self) -> FaultLook:
        """The faults that were read back last."""
        return self.fault_looks.newest

    @property
    def certificate_end(self) -> float:
        """See PeerServices."""
        return self.identity.valid.ends if self.identity is not None else 0.0

    @property
    def confirmed(self) -> float:
        """See PeerServices."""
        clock, sent = self.peer.clock, self.lease.end - limits.LEASE
        return clock.wall() - clock.boot() + sent if self.lease.end else 0.0

    @property
    def state(self) -> ClusterState:
        """See PeerServices."""
        return self.peer.state

    @property
    def applied_index(self) -> int:
        """See PeerServices."""
        return self.peer.machine.applied_index

    def state_hash(self) -> str:
        """See PeerServices."""
        return self.peer.machine.state_hash()

    @property
    def unable(self) -> Mapping[str, str]:
        """See PeerServices."""
        return self.executor.unable

    def local_halts(self) -> Sequence[HaltRecord]:
        """See PeerServices."""
        return self.halts.unlogged

    async def read_barrier(self) -> int:
        """See PeerServices."""
        return await self.replica.read_barrier(timeout=limits.WRITE_TIMEOUT)

    def backup(self) -> bytes:
        """See PeerServices."""
        machine = self.peer.machine
        wall_ms = int(self.peer.clock.wall() * 1000)
        saved = Backup(self.cluster, self.name, VERSION, machine.applied_index, wall_ms, machine.snapshot())
        return encode_backup(saved)

    # ---- writes

    async def with_pods(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        """See PeerServices."""
        return await with_pods(orchestration, self.state.nodes)

    async def check(self, task: str, orchestration: ResolvedOrchestration) -> Deeds:
        """See PeerServices."""
        if self._accepted(task):
            return ()  # its own running steps would conflict with it
        of_pods = [node for step in orchestration.steps for node in step.nodes]
        await self.abilities.until_well(of_pods or orchestration.targets.names)
        admission = admit(self.state, task, orchestration, int(self.peer.clock.wall() * 1000))
        if admission.task is None or (admission.refusals and not admission.unable):
            return ()  # the next write is refused
        try:
            return await self.abilities.check(orchestration, admission.task.targets)
        except Refused:  # a repeated submit: the first one may have been accepted, and this peer does not know it yet
            await self.read_barrier()
            if not self._accepted(task):
                raise
            return ()

    def _accepted(self, task: str) -> bool:
        return task in self.state.tasks or task in self.state.finished

    async def submit(self, task: str, orchestration: ResolvedOrchestration) -> Outcome:
        """See PeerServices."""
        outcome = await self.peer.write(SubmitTask(task, orchestration), of_task(task))
        # Another submit under this id at the same time has the same request id, so the answer may be that one's.
        known = known_task(self.state, task, orchestration)
        raise_for_result(known or outcome.result)
        return outcome

    async def join(self, body: JoinBody) -> JoinAnswer:
        """See PeerServices."""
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
        """See PeerServices."""
        known = {*self.state.halts, *(halt.id for halt in self.halts.unlogged)}
        wanted = sorted(known) if halts is None else sorted(set(halts))
        unknown = [halt for halt in wanted if halt not in known]
        if unknown:
            raise NotFound(f"there is no halt {unknown[0]!r}; in force: {', '.join(sorted(known)) or 'none'}")
        outcome = await self.peer.write(Resume(wanted))
        lifted: Sequence[str] = outcome.result["lifted"]
        return lifted

    # ---- proxies

    async def add_proxy(self, name: str, listen: str, upstream: str, *files: str, cluster: str = "") -> ProxyRecord:
        """See PeerServices."""
        return (await self.node_proxies.add(name, listen, upstream, *files, cluster=cluster)).record()
