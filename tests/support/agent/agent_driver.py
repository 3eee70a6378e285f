"""Runs agents in one process, with the real state machine and executor over a fake log and data plane."""

import asyncio
import itertools
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state_machine.commands import Command, LeaderStarted, PlanRuns, RegisterNode, SubmitTask, encode
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.counters.interface import Meter
from raftchaos.common.errors import ProxyUnavailable
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.common.system.clock import SystemClock
from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.base import Host
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.spec.resolved import Pod, ResolvedFault, ResolvedStep
from raftchaos.node.agent.agent import Agent
from raftchaos.node.agent.halts import LocalHalts
from raftchaos.node.agent.revert_check import RevertChecker
from raftchaos.node.context import PeerContext
from raftchaos.node.log_clock import LogClock
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.fakes.fake_replica import InMemoryNetwork, InMemoryReplica

TIMEOUT_SECONDS = 20.0


class ShiftedClock(SystemClock):
    """The system clock, advanced by `shift` seconds."""

    def __init__(self) -> None:
        self.shift = 0.0

    def boot(self) -> float:
        return super().boot() + self.shift

    def wall(self) -> float:
        return super().wall() + self.shift


class FakeLease:
    """A lease that the test grants directly."""

    def __init__(self, clock: ShiftedClock) -> None:
        self._clock = clock
        self.end = 0.0
        self.confirmed_at = 0.0
        self.epoch = 0

    def age(self, now: float) -> float | None:
        return 0.0 if self.end else None

    def is_valid(self, now: float) -> bool:
        return now < self.end

    def begin(self, seconds: float = 3600.0) -> None:
        self.end = self._clock.boot() + seconds
        self.epoch += 1


class FakeReaper:
    """A reaper that is always running and always knows when the lease ends."""

    running = True

    def __init__(self, lease: FakeLease) -> None:
        self._lease = lease

    @property
    def lease_end(self) -> float:
        return self._lease.end


class UnresponsiveDataPlane(FakeDataPlane):
    """A fake data plane that is unavailable while `answers` is false."""

    def __init__(self, clock: ShiftedClock) -> None:
        super().__init__(clock)
        self.answers = True
        self.refused = 0

    def _require_available(self) -> None:
        if not self.answers:
            self.refused += 1
            raise ProxyUnavailable("the proxy process does not answer")

    async def inject(self, fault: FaultSpec) -> None:
        self._require_available()
        await super().inject(fault)

    async def revert(self, run: str) -> dict[str, int]:
        self._require_available()
        return await super().revert(run)


class FailureMeter(Meter):
    """A meter that counts failed reverts."""

    def __init__(self) -> None:
        self.failures = 0

    def revert_failed(self, fault: str) -> None:
        self.failures += 1


class FakeSocket:
    """A placeholder for a listening socket, which the fake data plane never uses."""

    def fileno(self) -> int:
        return -1

    def close(self) -> None:
        return


class NodeDriver:
    """A node, consisting of a replica, its local halts, an executor and an agent."""

    def __init__(self, cluster: AgentCluster, name: str, folder: Path, incarnation: int) -> None:
        self.name = name
        self.folder = folder
        self.incarnation = incarnation
        folder.mkdir(parents=True, exist_ok=True)
        self.clock = cluster.clock
        self.machine = ReplicatedState()
        self.replica = InMemoryReplica(name, self.machine, cluster.network)
        self.lease = FakeLease(self.clock)
        self.proxy = UnresponsiveDataPlane(self.clock)
        peer = PeerContext(
            name,
            incarnation,
            f"dir-{name}",
            log=self.replica,
            machine=self.machine,
            clock=LogClock(self.clock, self.machine),
        )
        self.mailbox = peer.bus
        self.halts = LocalHalts(folder, peer)
        self.meter = FailureMeter()
        host = Host(proxy=self.proxy, data_dir=folder, meter=self.meter)
        faults = {name: build_fault(host, name) for name in ("http_error", "latency", "reset_peer")}
        self.executor = FaultExecutor(
            host, node=name, clock=self.clock, reaper=FakeReaper(self.lease), proxies=lambda: ["web"], faults=faults
        )
        self.agent = Agent(peer, lease=self.lease, executor=self.executor, halts=self.halts)
        self.revert_checker = RevertChecker(peer, unreverted_faults=self.agent.unreverted_faults, halts=self.halts)
        self.tasks: list[asyncio.Task[None]] = []

    @property
    def state(self) -> ClusterState:
        return self.machine.state

    async def start(self) -> None:
        await self.proxy.add_proxy(ProxySpec("web", "127.0.0.1:1", "127.0.0.1:2"), FakeSocket())
        self.tasks = [asyncio.create_task(self.agent.run()), asyncio.create_task(self.halts.run())]

    async def kill(self) -> None:
        """Stop the node as SIGKILL would, without reverting or reporting anything."""
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)
        for task in self.tasks:
            if not task.cancelled() and task.exception() is not None:
                raise task.exception() or AssertionError
        self.tasks = []
        self.executor.close()

    def run_of(self, run: RunId) -> Run:
        return self.state.runs[run]

    def lapse(self) -> None:
        """Make the lease expire, and notify the agent."""
        self.lease.end = self.clock.boot() - 0.001
        self.agent.on_lapsed(self.lease.epoch)


class AgentCluster:
    """A cluster of nodes in which the test acts as the leader."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.clock = ShiftedClock()
        self.network = InMemoryNetwork(self.clock)
        self.nodes: dict[str, NodeDriver] = {}
        self._ids = itertools.count(1)

    async def add(self, name: str, incarnation: int = 1, *, register: bool = True) -> NodeDriver:
        """Start a node. If `register` is true, also register it and grant it a lease."""
        node = self.nodes[name] = NodeDriver(self, name, self.folder / name, incarnation)
        await node.start()
        if len(self.nodes) == 1:
            await self.say(LeaderStarted(1, name))
        if register:
            await self.say(
                RegisterNode(
                    name, incarnation, f"dir-{name}", "h:1", "h:2", {}, ["latency", "http_error"], ["web"], "1"
                )
            )
            node.lease.begin()
            node.agent.on_renewed(node.lease.end, node.lease.epoch)
        return node

    async def say(self, command: Command) -> dict[str, Any]:
        """Append a command to the log, and return its result."""
        replica = self.network.leader_replica()
        return (await replica.propose(f"test:{next(self._ids)}", encode(command))).result

    async def task(
        self,
        task: str = "t",
        *,
        seconds: float = 600.0,
        mode: CoordinationMode = CoordinationMode.PARALLEL,
        retarget: bool = False,
        pods: tuple[Pod, ...] = (),
    ) -> RunId:
        """Submit a task with one step, plan its runs, and return the ID of the first node's run.

        In peer-to-peer mode, the run is offered to all nodes instead.
        """
        faults = (ResolvedFault("latency", {"latencyMs": 50.0}),)
        step = ResolvedStep("slow", "latency", faults, seconds, retarget=retarget, pods=pods)
        orchestration = ResolvedOrchestration(task, mode, TargetRule(), (step,), SafetyLimits(), 3600.0, 1)
        assert (await self.say(SubmitTask(task, orchestration)))["ok"]
        node = "*" if mode is CoordinationMode.PEER_TO_PEER else next(iter(self.nodes))
        run = RunId(task, 1, 0, node, 1)
        runs = [(str(run), seconds)]
        if mode is CoordinationMode.PARALLEL:
            runs = [(str(run._replace(node=name)), seconds) for name in self.nodes]
        answer = await self.say(PlanRuns(1, task, runs))
        assert answer["ok"], answer
        return run

    async def close(self) -> None:
        for node in self.nodes.values():
            await node.kill()


def status_is(node: NodeDriver, run: RunId, *statuses: RunStatus) -> Callable[[], bool]:
    """Return a condition that holds when the node sees the run in one of the given statuses."""
    return lambda: run in node.state.runs and node.state.runs[run].status in statuses
