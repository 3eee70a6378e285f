"""The run of one seed: random failures under a workload, then a recovery in which the cluster must converge."""

from dataclasses import dataclass, field

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state.suite_runs import MAX_UNFINISHED_SUITE_RUNS
from raftchaos.cluster.state_machine.commands import CancelTask, DrainNode, DropSchedule, DropSuite, ResumeTask
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common.errors import RaftchaosError
from raftchaos.experiments.schedules import AnySchedule
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.raft.config import Timeouts
from raftchaos.raft.protocol.state import RESTING_HEARTBEAT_DELAY
from tests.simulation.cluster import Cluster
from tests.simulation.machine import Machine
from tests.simulation.nemesis import Nemesis
from tests.simulation.peer import PeerProcess
from tests.simulation.suite_workload import SuiteWorkload, TeamSuiteWorkload
from tests.simulation.turnover import Turnover
from tests.simulation.workload import Workload
from tests.simulation.world import World

RECOVERY_SECONDS = 90.0
"""The seconds within which every task must end after all failures are repaired.

The longest tasks are planned for 18 s, and a task that no node can run is skipped step by step.
"""
SUITE_RECOVERY_SECONDS = 30.0 * MAX_UNFINISHED_SUITE_RUNS
"""The same for suite runs, of which that many may be waiting, each with a pause before every repetition."""
LEADER_LIFETIME_SECONDS = (2.0, 7.0)
POLL_INTERVAL_SECONDS = 0.2
WORK_SECONDS = (2.0, 6.0)
REST_SECONDS = (4.0, 12.0)
"""The ranges for the periods with and without tasks, while hosts come and go."""
FAILURES_BEFORE_WORK_SECONDS = (0.0, 4.0)
"""The range for the time from the beginning of failures in a resting cluster to the first request."""
NEVER_SNAPSHOT = 20_000
"""A snapshot threshold so high that it is never reached."""
TIMEOUTS = (Timeouts(), Timeouts(election_min=0.6, election_max=1.2, heartbeat=0.15))
"""The product's timeouts, and longer ones that need fewer messages and are cheaper to simulate."""


@dataclass
class Report:
    """The result of one seed."""

    seed: int
    digest: int
    violations: list[str]
    trace: list[str]
    counts: dict[str, int] = field(default_factory=dict)


class SeedRun:
    """The run of one seed."""

    recovery_seconds = RECOVERY_SECONDS

    def __init__(self, seed: int, seconds: float) -> None:
        self.seed = seed
        self.seconds = seconds
        self.world = World(seed)
        rng = self.world.rng("plan")
        self.size = rng.choice((3, 3, 3, 3, 4, 5))
        self.observers = self.world.rng("observers").choice((0, 0, 0, 1, 2))
        message_faults = rng.choice((0.0, 0.0, 0.02))
        timeouts = rng.choice(TIMEOUTS)
        entries_before_snapshot = rng.choice((25, 60, NEVER_SNAPSHOT))
        self.cluster = Cluster(
            self.world,
            self.size,
            observers=self.observers,
            message_faults=message_faults,
            timeouts=timeouts,
            entries_before_snapshot=entries_before_snapshot,
        )
        for machine in self.cluster.machines.values():
            machine.slowest_revert = rng.choice((0.1, 0.5, 1.4))
            machine.slowest_undo = rng.choice((0.0, 0.3, 1.3))
            machine.slowest_computation = self.world.rng(f"cpu {machine.name}").choice((0.002, 0.002, 0.05, 0.3))
        self.workload = Workload(self.cluster, every=rng.choice((0.15, 0.3)), filler_weight=rng.choice((0.02, 0.15)))
        self.cancel_after = rng.choice((3.0,) * 7 + (RECOVERY_SECONDS,))
        """The seconds after the repair at which unfinished tasks are cancelled.

        This is usually short, since tasks that wait for each other can take a minute in which nothing new happens.
        """
        self.repaired_at = seconds
        self.nemesis = Nemesis(
            self.cluster,
            every=rng.choice((0.4, 0.8, 1.6)),
            removals=rng.random() < 0.3,
        )

    def run(self) -> Report:
        """Run the failure phase, the recovery and the final checks."""
        with self.cluster:
            action_counts = self._cause_failures()
            self._unblock_periodically()
            self._wait_for_recovery()
            self._check_agreement()
            checks = self.cluster.checks
            counts = {
                "events": self.world.events,
                "injections": checks.faults.injections,
                "answers": checks.history.answers,
                "accepted": len(checks.history.accepted),
                **{f"deed {name.strip('_')}": count for name, count in sorted(action_counts.items())},
                **{f"change {reason}": count for reason, count in sorted(checks.members.reasons.items())},
                **{f"suite {name}": count for name, count in sorted(checks.suites.counts.items())},
                **{f"rest {name}": count for name, count in sorted(checks.pace.counts.items())},
                **{f"log {kind}": count for kind, count in sorted(checks.state.kinds.items())},
            }
        return Report(self.seed, self.world.digest, self.world.violations, self.world.trace, counts)

    def _cause_failures(self) -> dict[str, int]:
        """Run the failure phase, repair everything, and return how often each kind of failure was caused."""
        self.workload.begin()
        self.nemesis.begin()
        self.world.run(self.seconds)
        self.workload.end()
        self.nemesis.end()
        return self.nemesis.action_counts

    def _run_for(self, seconds: float) -> None:
        self.world.run(min(self.seconds, self.world.now + seconds))

    # ---- recovery

    def _unblock_periodically(self) -> None:
        """Lift halts, drains and pauses repeatedly, since the users' last requests may still be in flight."""
        leader = self.cluster.leader()
        if self._recovery_obstacle() and leader is not None:
            leader.run(self._unblock(leader, cancels_tasks=self.world.now > self.repaired_at + self.cancel_after))
        self.world.at(1.0, self._unblock_periodically)

    async def _unblock(self, peer: PeerProcess, *, cancels_tasks: bool) -> None:
        state = peer.state.state
        try:
            if state.halted:
                await peer.services.resume(None)
            for name, node in sorted(state.nodes.items()):
                if node.drained:
                    await peer.services.execute(DrainNode(name, False))
            for name, schedule in sorted(state.schedules.items()):
                if not _is_due(peer, schedule):  # A due schedule must first fire or record why it did not.
                    await peer.services.execute(DropSchedule(name))
            for name, saved in sorted(state.suites.items()):
                if saved.schedule is None or not _is_due(peer, saved.schedule):
                    await peer.services.execute(DropSuite(name))
            for name, task in sorted(state.tasks.items()):
                if cancels_tasks and task.final_status is None:
                    await peer.services.execute(CancelTask(name, "enough"))
                elif task.status is TaskStatus.PAUSED:
                    await peer.services.execute(ResumeTask(name))
        except RaftchaosError as error:
            self.world.note("user", f"peace: {error}")

    def _wait_for_recovery(self) -> None:
        end = self.world.now + self.recovery_seconds
        while not self.world.violations:
            self.world.run(self.world.now + POLL_INTERVAL_SECONDS)
            obstacle = self._recovery_obstacle()
            if not obstacle:
                return
            if self.world.now >= end:
                self.world.violated("G4", f"{self.recovery_seconds:.0f} s after everything was put right: {obstacle}")

    def _recovery_obstacle(self) -> str:
        """Return why the cluster has not recovered yet, or an empty string if it has."""
        leader = self.cluster.leader()
        if leader is None:
            return "there is no leader"
        state = leader.state.state
        machines = self._expected_members(state)
        for machine in machines:
            if obstacle := self._machine_obstacle(leader, machine):
                return obstacle
        if obstacle := self._membership_obstacle(leader, machines):
            return obstacle
        if state.schedules:
            return f"schedules are still due: {sorted(state.schedules)}"
        if state.suites or state.suite_runs:
            return f"the suites {sorted(state.suites)} are still due, or the runs {sorted(state.suite_runs)} unfinished"
        unfinished = self.cluster.checks.history.unfinished(leader)
        live_nodes = {machine.node_name for machine in machines}
        unconfirmed = [
            fault.run for fault in unconfirmed_faults(state) if fault.node in live_nodes and not fault.is_node_removed
        ]
        if state.halted or unfinished or state.tasks or unconfirmed:
            not_ended = sorted({*unfinished, *state.tasks})
            return f"halted {sorted(state.halts)}, not ended: {not_ended}, reverts not confirmed: {unconfirmed}"
        return ""

    def _machine_obstacle(self, leader: PeerProcess, machine: Machine) -> str:
        """Return why a machine is not a healthy member yet, or an empty string if it is."""
        node = leader.state.state.nodes.get(machine.node_name)
        if machine.name in self.cluster.removed and node is None:
            return f"{machine.name} does not know that it was removed"
        if machine.main is None or not machine.main.started:
            return f"{machine.name} does not run"
        if machine.main.services.peer.node is None or node is None or node.status is not NodeStatus.ACTIVE:
            return f"{machine.name} is not active in the registry"
        if not (machine.main.lease_renewer.has_lease() or machine.main.activity.is_resting):
            return f"{machine.name} holds no lease"
        if machine.effects:
            return f"{sorted(machine.effects)} was not reverted on {machine.name}"
        if machine.main.state.applied_index != leader.state.applied_index:
            return f"{machine.name} is behind"
        if machine.main.replica.node.state.configuration != leader.replica.node.state.configuration:
            return f"{machine.name} knows other members than the leader"
        return ""

    def _expected_members(self, state: ClusterState) -> list[Machine]:
        """Return the machines that must be members: all that are present, unless they were removed or lack the name."""
        machines = []
        for machine in self.cluster.present_machines():
            node = state.nodes.get(machine.node_name)
            holder = None if node is None else self.cluster.machine_of(node)
            is_name_taken = holder not in (None, machine) and holder in self.cluster.present_machines()
            # A peer that a user has removed is expected until it has learned of that, and has exited.
            has_lost_name = (
                machine.directory_id in state.access.revoked_directories and machine.name not in self.cluster.removed
            )
            if not (machine.removed or is_name_taken or has_lost_name):
                machines.append(machine)
        return machines

    def _membership_obstacle(self, leader: PeerProcess, machines: list[Machine]) -> str:
        """Return how the members differ from what the autopilot must reach with these machines, or an empty string."""
        state = leader.state.state
        configuration = leader.replica.node.state.configuration
        if configuration.members.keys() != state.nodes.keys():
            return f"the members are {sorted(configuration.members)}, but the nodes are {sorted(state.nodes)}"
        live_nodes = {machine.node_name for machine in machines}
        nodes_with_faults = {fault.node for fault in unconfirmed_faults(state) if not fault.is_node_removed}
        if dead_observers := configuration.observers.keys() - live_nodes - nodes_with_faults:
            return f"the failed observers {sorted(dead_observers)} are not removed"
        wanted = state.autopilot.settings.voters
        eligible = len([machine for machine in machines if not machine.observer])
        # An even number of voters tolerates no more failures than the odd number below it.
        expected = min(wanted, eligible if eligible % 2 else eligible - 1)
        voters = configuration.voters.keys()
        if len(voters & live_nodes) < expected or len(voters) > wanted:
            return f"the voters are {sorted(voters)}, expected {expected} of {sorted(live_nodes)}, and at most {wanted}"
        return ""

    def _check_agreement(self) -> None:
        """Check that all members have the same state."""
        if self.world.violations:
            return
        machines = self._expected_members(self.cluster.checks.state.state)
        hashes = {machine.name: machine.main.state.state_hash() for machine in machines if machine.main is not None}
        if len(set(hashes.values())) > 1:
            self.world.violated("G8", f"the last states differ: {hashes}")


class TurnoverRun(SeedRun):
    """The run of one seed in which hosts come and go, and in which periods with tasks alternate with rest."""

    def __init__(self, seed: int, seconds: float) -> None:
        super().__init__(seed, seconds)
        self._rng = self.world.rng("turnover plan")
        self.cancel_after = 3.0
        self.nemesis = Nemesis(self.cluster, every=self._rng.choice((0.8, 2.0, 6.0)), hosts_change=True)
        self.turnover = Turnover(
            self.cluster, every=self._rng.choice((1.0, 2.0, 4.0)), remove_after=self._rng.choice((2.0, 5.0))
        )

    def _cause_failures(self) -> dict[str, int]:
        self.nemesis.begin()
        self.turnover.begin()
        while self.world.now < self.seconds and not self.world.violations:
            self.workload.begin()
            self._run_for(self._rng.uniform(*WORK_SECONDS))
            self.workload.end()
            if (leader := self.cluster.leader()) is not None:
                leader.run(self._unblock(leader, cancels_tasks=True))
            self._run_for(self._rng.uniform(*REST_SECONDS))
        self.turnover.end()
        self.nemesis.end()
        return {**self.nemesis.action_counts, **self.turnover.action_counts}


class RestSeedRun(SeedRun):
    """The run of one seed in which failures and tasks begin while the voters rest, again and again."""

    def __init__(self, seed: int, seconds: float) -> None:
        super().__init__(seed, seconds)
        self._rng = self.world.rng("rest plan")
        self.cancel_after = 3.0
        self.nemesis = Nemesis(self.cluster, every=self._rng.choice((0.4, 0.8, 1.6)))

    def _cause_failures(self) -> dict[str, int]:
        while self._wait_for_rest():
            self._run_for(self._rng.uniform(0.0, RESTING_HEARTBEAT_DELAY))
            self.nemesis.begin()
            self._run_for(self._rng.uniform(*FAILURES_BEFORE_WORK_SECONDS))
            self.workload.begin()
            self._run_for(self._rng.uniform(*WORK_SECONDS))
            self.workload.end()
            self.nemesis.end()
        return self.nemesis.action_counts

    def _wait_for_rest(self) -> bool:
        """End all tasks, and return whether the voters have begun to rest before the end of the failure phase."""
        while self.world.now < self.seconds and not self.world.violations:
            if (leader := self.cluster.leader()) is not None:
                if leader.replica.node.state.is_resting:
                    return True
                leader.run(self._unblock(leader, cancels_tasks=True))
            self._run_for(1.0)
        return False


class SuiteSeedRun(SeedRun):
    """The run of one seed with suites. No user cancels anything after the repair, so every run must end by itself."""

    recovery_seconds = SUITE_RECOVERY_SECONDS
    workload_type = SuiteWorkload

    def __init__(self, seed: int, seconds: float) -> None:
        super().__init__(seed, seconds)
        self._rng = self.world.rng("suite plan")
        self.cancel_after = SUITE_RECOVERY_SECONDS
        self.workload = self.workload_type(self.cluster, every=0.3)
        self.nemesis = Nemesis(self.cluster, every=self._rng.choice((0.8, 2.0)))
        self.world.at(self._rng.uniform(*LEADER_LIFETIME_SECONDS), self._kill_leader)

    def _kill_leader(self) -> None:
        """Kill the leader more often than the nemesis does, since each run should see several."""
        if self.world.now < self.seconds:
            self.world.at(self._rng.uniform(*LEADER_LIFETIME_SECONDS), self._kill_leader)
            if (leader := self.cluster.leader()) is not None:
                leader.machine.kill_main()


class TeamSuiteSeedRun(SuiteSeedRun):
    """The same with suites that mostly share nothing."""

    workload_type = TeamSuiteWorkload


def _is_due(peer: PeerProcess, schedule: AnySchedule) -> bool:
    return 0 < schedule.next_due_ms <= peer.machine.wall() * 1000
