"""The main process of a simulated machine: one incarnation of a peer, built from the product's parts.

It mirrors `raftchaos.peer.wiring`. Consensus with its transport and files, the state machine, the agent, and the
executor with its undo journal are real. The data plane, the reaper process and the clocks are simulated.
"""

import asyncio
from collections.abc import Coroutine
from dataclasses import fields
from types import SimpleNamespace
from typing import Any

from raftchaos.analytics.health import HealthReading
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.cluster.admission.capability import PROXY_FAULT_TYPES
from raftchaos.cluster.autopilot.members import ZONE_LABEL, Departure
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state_machine import version_gate
from raftchaos.cluster.state_machine.commands import RegisterNode
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import Conflict, RaftchaosError, Refused
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.base import Host
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.leader.cell_recorder import CellRecorder
from raftchaos.leader.loop import Leader
from raftchaos.leader.members.autopilot import Autopilot
from raftchaos.leader.members.member_polls import MemberPolls
from raftchaos.leader.members.membership import MembershipManager
from raftchaos.leader.scheduler import Scheduler
from raftchaos.leader.suite_runner import SuiteRunner, SuiteSupport
from raftchaos.node.agent.agent import Agent
from raftchaos.node.agent.halts import LocalHalts
from raftchaos.node.agent.lease_renewer import LeaseRenewer
from raftchaos.node.agent.registration import Registration
from raftchaos.node.agent.revert_check import RevertChecker
from raftchaos.node.agent.sample_reporter import SampleReporter
from raftchaos.node.context import PeerContext
from raftchaos.node.data_directory import DataDirectory, StoredIdentity
from raftchaos.node.health.survey import Survey
from raftchaos.node.joining.join import wait_for_membership
from raftchaos.node.joining.peer_replica import PeerReplica
from raftchaos.node.joining.rejoin import Rejoiner
from raftchaos.node.log_clock import LogClock
from raftchaos.node.submissions import Submissions
from raftchaos.peer.backend import PeerBackend
from raftchaos.peer.lifecycle.shutdown import ShutdownMonitor
from raftchaos.raft.replica import ReplicaConfig
from raftchaos.raft.replicated_log import CommittedEntry
from tests.simulation.effects import BURN, STRIKE, BurnFault, RedirectFault, StrikeFault
from tests.simulation.joining import Settings, ask_to_join, ask_to_rejoin
from tests.simulation.process_loop import ProcessLoop
from tests.simulation.proxy_process import PROXIES, ProxyLink
from tests.simulation.reaper_process import ReaperLink
from tests.simulation.service import Prober
from tests.simulation.suites import SimulatedSurroundings, simulated_restart
lazy from tests.simulation.machine import Machine

CLUSTER = "simulated"
STOPPED = "it was stopped"
REMOVED = "it was removed"


class _Unused:
    """A stub for the parts of a peer that the simulation does not use."""

    def __getattr__(self, name: str) -> Any:
        return self


class WatchedState(ReplicatedState):
    """A state machine that reports commands to the checks, and knows only those of its machine's release."""

    def __init__(self, peer: PeerProcess) -> None:
        super().__init__()
        self._peer = peer
        self._release = Node(peer.name, 1, "", "", "", version=peer.machine.version)

    def apply(self, entry: CommittedEntry) -> dict[str, Any]:
        """Apply the entry and report it to the checks."""
        try:
            version_gate.check(entry.command, {self._peer.name: self._release})
        except Refused as error:
            self.incompatibility_reason = f"entry {entry.index} of the log is unknown to this release: {error}"
        result = super().apply(entry)
        if not self.incompatibility_reason:
            self._peer.machine.cluster.checks.applied(self._peer, entry, result)
        return result


class PeerProcess:
    """An incarnation of a peer, which runs entirely on its own event loop."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.name = machine.node_name
        self.incarnation = machine.incarnation
        self.started = False
        self.departure: Departure | None = None
        """Whether the process was told to stop or to reload."""
        self.exit_reason = ""
        """The reason for which the process ended legitimately, if it did."""
        self.leases: dict[int, float] = {}
        """The end of each lease that the process has held, by epoch, on the machine's clock."""
        # The simulated loop implements only the methods that are used.
        self.loop = ProcessLoop(  # type: ignore[abstract]
            machine.world,
            machine.cluster.network,
            machine.name,
            offset=machine.offset,
            rate=machine.rate,
            rng=machine.world.rng(f"loop {machine.name} {machine.incarnation}"),
            crashed=self._crashed,
        )
        self.loop.slowest_disk = lambda: machine.slowest_disk
        self.loop.slowest_computation = lambda: machine.slowest_computation
        self.directory = DataDirectory(machine.folder)
        self.directory.begin_incarnation(self.name, _IncarnationClock(self.incarnation))
        assert self.identity.incarnation == self.incarnation
        self.agent: Agent
        self._main_task = self.run(self._main())
        self._main_task.add_done_callback(self._ended)

    @property
    def dead(self) -> bool:
        """Whether the process has ended."""
        return self.loop.dead

    @property
    def address(self) -> str:
        """The address of the Raft port."""
        return f"{self.machine.name}:7481"

    @property
    def identity(self) -> StoredIdentity:
        """The identity that is stored on the disk."""
        identity = self.directory.identity
        assert identity is not None
        return identity

    def run(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Start a task on the process's loop."""
        task: asyncio.Task[Any] = self.loop.create_task(work)
        return task

    def kill(self, *, silently: bool = False) -> None:
        """Simulate SIGKILL, or with `silently` the loss of the machine."""
        if not self.dead:
            self.directory.close()
        self.loop.kill(silently=silently)
        if self.started:
            self.executor.close()

    def unwritten(self) -> bytes:
        """Return the pending write to the Raft log, a part of which may have reached the kernel."""
        write = self.replica._journal.pending_write if self.started else None
        if write is None or write.complete or write.checkpoint is not None:
            return b""
        return write.batch_record

    def finish_threads(self) -> None:
        """Complete or drop the work of each thread, as happens when the process is killed."""
        self.loop.finish_threads()

    # ---- lifecycle

    def _assemble(self, members: dict[str, str] | None) -> None:
        """Build the peer. `members` is given only if the machine has just been admitted to the cluster."""
        machine = self.machine
        name = self.name
        incarnation = self.incarnation
        world = machine.world
        config = ReplicaConfig(
            name=name,
            cluster_id=CLUSTER,
            directory_id=self.identity.directory_id,
            incarnation=incarnation,
            previous_registration=self.directory.previous_registration,
            data_dir=machine.folder,
            listen=self.address,
            advertise=self.address,
            **machine.cluster.raft_options,
        )
        self.state = WatchedState(self)
        clock = LogClock(machine, self.state)
        seams: dict[str, Any] = {"clock": clock, "rng": world.rng(f"raft {machine.name} {incarnation}")}
        if members is None:
            self.replica = PeerReplica.open(config, self.state, **seams)
        else:
            self.replica = PeerReplica.join(config, self.state, members=members, **seams)
        self.replica.nodes = lambda: self.state.state.nodes
        self.replica.revoked_directories = lambda: self.state.state.access.revoked_directories
        self.directory.mark_raft_files_created()
        peer = PeerContext(
            name, incarnation, self.identity.directory_id, log=self.replica, machine=self.state, clock=clock
        )
        self.activity = peer.activity
        self.proxy = ProxyLink(machine)
        self.reaper = ReaperLink(machine, self)
        host = Host(proxy=self.proxy, data_dir=machine.folder)
        faults = {
            **{name: build_fault(host, name) for name in sorted(PROXY_FAULT_TYPES)},
            BURN: BurnFault(machine),
            STRIKE: StrikeFault(machine),
            RedirectFault.type: RedirectFault(machine),
        }
        self.executor = FaultExecutor(
            host,
            node=name,
            clock=machine,
            reaper=self.reaper,
            proxies=lambda: PROXIES,
            faults=faults,
        )
        self.registration = Registration(
            peer,
            describe=self._describe,
            clean=lambda: self.executor.has_reverted_leftovers and self.agent.previous_runs_reported,
            record=self.directory.record_registration,
        )
        self.lease_renewer = LeaseRenewer(
            peer, health=tuple, reverting=lambda: self.agent.reverting(), drained=lambda: self.agent.drained()
        )
        self.halts = LocalHalts(machine.folder, peer)
        self.agent = Agent(peer, lease=self.lease_renewer.lease, executor=self.executor, halts=self.halts)
        self.revert_checker = RevertChecker(peer, unreverted_faults=self.agent.unreverted_faults, halts=self.halts)
        self.leader = Leader(peer)
        self.member_polls = MemberPolls(peer)
        self.membership = MembershipManager(peer, self.member_polls)
        self.autopilot = Autopilot(peer, self.membership, self.member_polls, acting=lambda: self.leader.acting)
        self.shutdown_monitor = ShutdownMonitor(self.directory, self.replica, self.state)
        self.rejoiner = Rejoiner(
            self.replica,
            ask=lambda: ask_to_rejoin(machine, self.identity),
            on_removed=self.shutdown_monitor.confirm_removal,
        )
        self.scheduler = Scheduler(
            peer, acting=lambda: self.leader.acting, resolve_pods=_without_pods, ask_for_warnings=_no_warnings
        )
        surroundings = SimulatedSurroundings(machine)
        self.cell_recorder = CellRecorder(peer, surroundings.judge, acting=lambda: self.leader.acting)
        suite_support = SuiteSupport(
            watch_services=surroundings.watch_services,
            restart_experiment=simulated_restart,
            resolve_pods=surroundings.look_up_services,
            check_targets=surroundings.check_targets,
            ask_for_warnings=_no_warnings,
        )
        self.suite_runner = SuiteRunner(peer, suite_support, acting=lambda: self.leader.acting)
        self.sample_reporter = SampleReporter(
            peer,
            set_probes=Prober(self).query,
            set_loads=lambda loads: None,
            latest_health=HealthReading,
            latest_analysis=AnalystReport,
        )
        self.services = self._services(peer)
        self.reaper.on_lease_confirmed = self.executor.on_lease_confirmed
        for listener in (self.proxy, self.reaper, self.agent, self):
            self.lease_renewer.add_listener(listener)

    def _services(self, peer: PeerContext) -> PeerBackend:
        unused: Any = _Unused()
        submissions = Submissions(
            peer,
            service_lookup=unused,
            watcher_placement=unused,
            capability_checker=unused,
            proxies=unused,
            probes=unused,
        )
        used_parts: dict[str, Any] = {
            "peer": peer,
            "replica": self.replica,
            "agent": self.agent,
            "halts": self.halts,
            "membership": self.membership,
            "submissions": submissions,
            "identity": None,
        }
        all_parts: Any = {**dict.fromkeys((field.name for field in fields(PeerBackend)), unused), **used_parts}
        return PeerBackend(**all_parts)

    def _describe(self) -> RegisterNode:
        return RegisterNode(
            name=self.name,
            incarnation=self.incarnation,
            directory=self.identity.directory_id,
            raft_address=self.address,
            api_address=f"{self.machine.name}:7480",
            labels={} if self.machine.zone is None else {ZONE_LABEL: self.machine.zone},
            capabilities=list(self.executor.types),
            proxies=list(PROXIES),
            version=self.machine.version,
            observer_only=self.machine.observer,
            initial_voters=self.machine.cluster.wanted_voters,
        )

    async def _main(self) -> None:
        await self.machine.wait(0.01, 0.1)
        members = None
        if not (self.identity.has_raft_files or PeerReplica.exists(self.machine.folder)):
            answer = await ask_to_join(self._settings(), self.identity)
            self.directory.adopt_cluster(answer["cluster"])
            members = dict(answer["members"])
        self._assemble(members)
        self.started = True
        self.machine.cluster.checks.peer_started(self)
        self.loop.after_turn = self._after_turn
        self.machine.cluster.install_message_faults(self)
        await self.replica.start()
        async with asyncio.TaskGroup() as group:
            for part in (
                self.proxy.run(self.agent.wake),
                self.reaper.run(self.agent.wake),
                self.halts.run(),
                self.executor.run(),
                self.agent.run(),
                self.lease_renewer.run(),
                self.leader.run(),
                self.membership.run(),
                self.autopilot.run(),
                self.scheduler.run(),
                self.cell_recorder.run(),
                self.suite_runner.run(),
                self.sample_reporter.run(),
                self._join_and_register(),
                self._until_end(),
            ):
                group.create_task(part)

    def _settings(self) -> Any:
        """Return the settings for joining. The cluster's founders have no peer to join."""
        return Settings(self.machine, self.name, () if self.machine.is_founder else ("any peer",))

    async def _join_and_register(self) -> None:
        try:
            await wait_for_membership(self._settings(), self.directory, self.replica, None)
        except RaftchaosError as error:
            if self.identity.was_admitted:
                raise
            self.exit_reason = f"it was not let in: {error}"
            raise PeerExitError(self.exit_reason) from error
        async with asyncio.TaskGroup() as group:
            group.create_task(self.registration.run())
            group.create_task(self.rejoiner.run())

    async def _until_end(self) -> None:
        monitor = self.shutdown_monitor
        try:
            await monitor.wait(self._main_task, asyncio.Event())
        except RaftchaosError as error:
            if isinstance(error, Conflict) and self.machine.cluster.twins_of(self.machine):
                self.exit_reason = f"it has a twin: {error}"
                self.machine.is_away = self.replica.duplicate_reason is not None  # It would refuse to start.
                raise PeerExitError(self.exit_reason) from error
            if not monitor.removed or not self._was_removed():
                raise AssertionError(f"it ends without a reason: {error}") from error
            self.exit_reason = REMOVED
            raise PeerExitError(self.exit_reason) from error

    def _after_turn(self) -> None:
        self.machine.cluster.checks.after_turn(self)

    def stop(self, departure: Departure = Departure.STOP) -> asyncio.Task[None]:
        """Simulate SIGTERM or a reload: revert all faults, hand over what `wiring.Peer.stop` does, and exit."""

        async def leave() -> None:
            if self.departure is not None:
                return
            self.departure = departure
            self.member_polls.announce(departure)
            await self.agent.stop()
            if departure is Departure.STOP:
                await self.autopilot.hand_over_vote()
            await self.autopilot.hand_over_leadership()
            self.exit_reason = STOPPED
            self._main_task.cancel()
            await asyncio.wait([self._main_task])
            await self.replica.close()
            self._schedule_exit()

        return self.run(leave())

    # ---- termination

    def _ended(self, main_task: asyncio.Task[Any]) -> None:
        if self.dead:
            return
        if not main_task.cancelled() and main_task.exception() is not None:
            for error in _leaves(main_task.exception()):
                if isinstance(error, RaftchaosError) and self._was_removed():
                    self.exit_reason = f"{REMOVED}: {error}"
                elif not isinstance(error, PeerExitError):
                    self._crashed(error)
        machine = self.machine
        machine.world.note(machine.name, f"main has ended: {self.exit_reason or 'without a reason'}")
        if self.exit_reason.startswith(REMOVED):
            machine.removed = True
        if self.exit_reason != STOPPED:
            self._schedule_exit()

    def _schedule_exit(self) -> None:
        if not self.dead:
            self.machine.world.at(0.0, self._exit)

    def _exit(self) -> None:
        if not self.dead:
            self.kill()
            self.machine.main_gone(self)

    def _was_removed(self) -> bool:
        return self.name in self.machine.cluster.removed

    def _crashed(self, error: BaseException | str | None) -> None:
        if isinstance(error, BaseException):
            raise_place = _raise_location(error)
            self.machine.world.violated("CRASH", f"{self.name}: {type(error).__name__}: {error} {raise_place}")
        else:
            self.machine.world.violated("CRASH", f"{self.name}: {error}")

    # ---- the lease, for the checks

    def on_renewed(self, end: float, epoch: int) -> None:
        """Record the lease for the checks."""
        self.leases[epoch] = max(end, self.leases.get(epoch, 0.0))

    def on_lapsed(self, epoch: int) -> None:
        """Note the expiry of the lease in the trace."""
        self.machine.world.note(self.machine.name, f"its lease {epoch} has ended")


async def _no_warnings() -> Survey:
    return Survey()


async def _without_pods(orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
    return orchestration


class _IncarnationClock(SimpleNamespace):
    """A clock whose reading gives a starting peer this incarnation."""

    def __init__(self, incarnation: int) -> None:
        super().__init__(wall=lambda: (incarnation + 0.5) / 1000)


class PeerExitError(Exception):
    """Raised to end a peer that was removed or was not admitted."""


def _leaves(error: BaseException | None) -> list[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        return [leaf for inner in error.exceptions for leaf in _leaves(inner)]
    return [] if error is None else [error]


def _raise_location(error: BaseException) -> str:
    traceback = error.__traceback__
    while traceback is not None and traceback.tb_next is not None:
        traceback = traceback.tb_next
    return "" if traceback is None else f"({traceback.tb_frame.f_code.co_filename}:{traceback.tb_lineno})"
