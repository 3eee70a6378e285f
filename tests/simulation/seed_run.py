"""The run of one seed: random failures under a workload, then a recovery in which the cluster must converge."""

from __future__ import annotations

from dataclasses import dataclass, field

from raftchaos.cluster.consensus.config import Timeouts
from raftchaos.cluster.state_machine.commands import CancelTask, DrainNode, DropSchedule, ResumeTask
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common.errors import RaftchaosError
from raftchaos.experiments.state.nodes import NodeStatus
from raftchaos.experiments.state.schedules import Schedule
from raftchaos.experiments.state.statuses import TaskStatus
from tests.simulation.cluster import Cluster
from tests.simulation.nemesis import Nemesis
from tests.simulation.peer import PeerProcess
from tests.simulation.workload import Workload
from tests.simulation.world import World

RECOVERY_SECONDS = 90.0
"""The seconds within which every task must end after all failures are repaired.

The longest tasks are planned for 18 s, and a task that no node can run is skipped step by step.
"""
POLL_INTERVAL_SECONDS = 0.2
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
            self.workload.begin()
            self.nemesis.begin()
            self.world.run(self.seconds)
            self.workload.end()
            self.nemesis.end()
            self._unblock_periodically()
            self._wait_for_recovery()
            self._check_agreement()
            checks = self.cluster.checks
            counts = {
                "events": self.world.events,
                "injections": checks.faults.injections,
                "answers": checks.history.answers,
                "accepted": len(checks.history.accepted),
                **{f"deed {name.strip('_')}": count for name, count in sorted(self.nemesis.action_counts.items())},
                **{f"log {kind}": count for kind, count in sorted(checks.state.kinds.items())},
            }
        return Report(self.seed, self.world.digest, self.world.violations, self.world.trace, counts)

    # ---- recovery

    def _unblock_periodically(self) -> None:
        """Lift halts, drains and pauses repeatedly, since the users' last requests may still be in flight."""
        leader = self.cluster.leader()
        if self._recovery_obstacle() and leader is not None:
            leader.run(self._unblock(leader))
        self.world.at(1.0, self._unblock_periodically)

    async def _unblock(self, peer: PeerProcess) -> None:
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
            for name, task in sorted(state.tasks.items()):
                if self.world.now > self.repaired_at + self.cancel_after and task.final_status is None:
                    await peer.services.execute(CancelTask(name, "enough"))
                elif task.status is TaskStatus.PAUSED:
                    await peer.services.execute(ResumeTask(name))
        except RaftchaosError as error:
            self.world.note("user", f"peace: {error}")

    def _wait_for_recovery(self) -> None:
        end = self.world.now + RECOVERY_SECONDS
        while not self.world.violations:
            self.world.run(self.world.now + POLL_INTERVAL_SECONDS)
            obstacle = self._recovery_obstacle()
            if not obstacle:
                return
            if self.world.now >= end:
                self.world.violated("G4", f"{RECOVERY_SECONDS:.0f} s after everything was put right: {obstacle}")

    def _recovery_obstacle(self) -> str:
        """Return why the cluster has not recovered yet, or an empty string if it has."""
        leader = self.cluster.leader()
        if leader is None:
            return "there is no leader"
        state = leader.state.state
        machines = [machine for machine in self.cluster.machines.values() if not machine.removed]
        for machine in machines:
            node = state.nodes.get(machine.name)
            if machine.name in self.cluster.removed and node is None:
                return f"{machine.name} does not know that it was removed"
            if machine.main is None or not machine.main.started:
                return f"{machine.name} does not run"
            if node is None or node.status is not NodeStatus.ACTIVE or node.incarnation != machine.incarnation:
                return f"{machine.name} is not active in the registry"
            if not (machine.main.lease_renewer.has_lease() or machine.main.activity.is_resting):
                return f"{machine.name} holds no lease"
            if machine.effects:
                return f"{sorted(machine.effects)} was not reverted on {machine.name}"
            if machine.main.state.applied_index != leader.state.applied_index:
                return f"{machine.name} is behind"
            if machine.main.replica.node.state.configuration != leader.replica.node.state.configuration:
                return f"{machine.name} knows other members than the leader"
        if state.schedules:
            return f"schedules are still due: {sorted(state.schedules)}"
        unfinished = self.cluster.checks.history.unfinished(leader)
        unconfirmed = [fault.run for fault in unconfirmed_faults(state) if not fault.is_node_removed]
        if state.halted or unfinished or state.tasks or unconfirmed:
            not_ended = sorted({*unfinished, *state.tasks})
            return f"halted {sorted(state.halts)}, not ended: {not_ended}, reverts not confirmed: {unconfirmed}"
        return ""

    def _check_agreement(self) -> None:
        """Check that all peers have the same state, and a configuration that matches the machines' roles."""
        if self.world.violations:
            return
        peers = [peer for peer in self.cluster.peers() if not peer.replica.removed]
        hashes = {peer.name: peer.state.state_hash() for peer in peers}
        if len(set(hashes.values())) > 1:
            self.world.violated("G8", f"the last states differ: {hashes}")
        machines = {name: machine for name, machine in self.cluster.machines.items() if not machine.removed}
        voters = {name for name, machine in machines.items() if not machine.observer}
        for peer in peers:
            configuration = peer.replica.node.state.configuration
            if not voters <= set(configuration.voters) or {*configuration.voters, *configuration.observers} != set(
                machines
            ):
                message = f"{sorted(voters)} of {sorted(machines)} were given a vote, {peer.name} knows {configuration}"
                self.world.violated("MEMBERS", message)


def _is_due(peer: PeerProcess, schedule: Schedule) -> bool:
    return 0 < schedule.next_due_ms <= peer.machine.wall() * 1000
