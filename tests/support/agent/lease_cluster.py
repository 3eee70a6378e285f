"""A cluster for tests of leases: the real state machine and lease components over an in-memory log."""

import asyncio
from typing import Any

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state_machine.commands import Command, RegisterNode, decode
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common import limits
from raftchaos.common.errors import NoQuorum, OutcomeUnknown
from raftchaos.leader.loop import Leader
from raftchaos.leader.term_planner import Planner
from raftchaos.node.agent.lease_renewer import LeaseRenewer
from raftchaos.node.agent.registration import Registration
from raftchaos.node.context import PeerContext
from raftchaos.node.log_clock import LogClock
from raftchaos.raft.replicated_log import ProposalResult
from tests.support.fakes.fake_replica import InMemoryNetwork, InMemoryReplica
from tests.support.virtual_time import VirtualClock


class FaultyReplica(InMemoryReplica):
    """An in-memory replica that can stop applying entries, lose responses and fail to confirm leadership."""

    def __init__(self, name: str, machine: ReplicatedState, network: InMemoryNetwork) -> None:
        super().__init__(name, machine, network)
        self.machine = machine
        self.applying = True
        self.rounds = True
        self.lose_answers = 0
        self.proposals: list[str] = []
        self.sent: list[tuple[str, dict[str, Any]]] = []

    def stop_applying(self) -> None:
        """Stop applying entries, but keep following the leader and receiving messages."""
        self.applying = False

    def go_on_applying(self) -> None:
        self.applying = True
        self._apply()

    def _apply(self) -> None:
        if self.applying:
            super()._apply()

    async def propose(
        self, request_id: str, command: bytes, *, timeout: float = limits.WRITE_TIMEOUT
    ) -> ProposalResult:
        self.proposals.append(request_id)
        outcome = await super().propose(request_id, command, timeout=timeout)
        if self.lose_answers:
            self.lose_answers -= 1
            raise OutcomeUnknown("the answer was lost")
        return outcome

    def propose_as_leader(self, request_id: str, command: bytes, term: int) -> bool:
        self.proposals.append(request_id)
        return super().propose_as_leader(request_id, command, term)

    async def confirm_leadership(self, *, timeout: float) -> int:
        if not self.rounds:
            raise NoQuorum("no majority answers")
        return await super().confirm_leadership(timeout=timeout)

    def send(self, peer: str, message: dict[str, Any]) -> bool:
        self.sent.append((peer, message))
        return super().send(peer, message)


class LeaseCluster(InMemoryNetwork):
    """The replicas of all peers. There is no leader before the first call of `elect`."""

    def __init__(self, *names: str) -> None:
        super().__init__(VirtualClock(0))
        self.names = names
        self.logs: dict[str, FaultyReplica] = {}
        self.separate()
        for name in names:
            self.logs[name] = FaultyReplica(name, ReplicatedState(), self)
        self.separate()
        self.term = 0  # The in-memory network elected a leader as soon as the first replica was added.

    def separate(self) -> None:
        """Disconnect all peers from each other, so that there is no majority and no leader."""
        self.partition(*([name] for name in self.names))

    def isolate(self, name: str) -> None:
        self.partition([name], [other for other in self.names if other != name])

    def elect(self, name: str) -> None:
        """Make a peer the leader of a new term. This undoes `separate`, but not `isolate`."""
        self.leader = None
        if len(self._groups) == len(self.names):
            self._groups = []
        self.settle(leader=name)

    def commands(self, kind: type[Command]) -> list[Any]:
        """Return the commands of one type in the log, without repetitions of the same request."""
        commands_by_request = {entry.request_id: decode(entry.command) for entry in reversed(self.log)}
        return [command for command in reversed(commands_by_request.values()) if isinstance(command, kind)]


def peer_context(log: FaultyReplica, incarnation: int = 1, clock: VirtualClock | None = None) -> PeerContext:
    log_clock = LogClock(clock or VirtualClock(), log.machine)
    return PeerContext(log.name, incarnation, f"dir-{log.name}", log=log, machine=log.machine, clock=log_clock)


class LeasePeer:
    """The lease renewer, the leader role and the registration of one peer, which acts as if a task needed all nodes."""

    def __init__(self, cluster: LeaseCluster, name: str, plan: Planner = lambda *_: []) -> None:
        self.name = name
        self.log = cluster.logs[name]
        self.clock = VirtualClock(1000.0 + 100 * len(name))
        self.unwell: list[str] = []
        self.clean = True
        self.proxies = ["payments", "web"]
        self.directory = f"dir-{name}"
        self.told: list[tuple[str, int]] = []
        self.this = peer_context(self.log, clock=self.clock)
        self.this.activity.is_unneeded = lambda name, *, is_voter: False  # type: ignore[method-assign]
        self.mailbox = self.this.bus
        self.request_ids = self.this.request_ids
        self.keeper = LeaseRenewer(self.this, health=lambda: self.unwell)
        self.leader = Leader(self.this, plan)
        self.registration = Registration(
            self.this, describe=self.describe, clean=lambda: self.clean, record=lambda: None
        )
        self.keeper.add_listener(self)

    def state(self) -> ClusterState:
        return self.log.machine.state

    def describe(self) -> RegisterNode:
        return RegisterNode(self.name, 1, self.directory, "", "", capabilities=["latency"], proxies=list(self.proxies))

    def on_renewed(self, end: float, epoch: int) -> None:
        assert end == self.keeper.lease.end
        if ("renewed", epoch) not in self.told:
            self.told.append(("renewed", epoch))

    def on_lapsed(self, epoch: int) -> None:
        self.told.append(("lapsed", epoch))

    def start(self, group: asyncio.TaskGroup) -> list[asyncio.Task[None]]:
        return [group.create_task(component.run()) for component in (self.keeper, self.leader, self.registration)]
