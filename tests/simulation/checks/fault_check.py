"""Check active faults against leases (G1), grants (G3), sequential tasks (G5) and limits (G7).

The checks use the machines' actual effects rather than the product's own records.
"""

from collections.abc import Iterator

from raftchaos.cluster.state.progress import slot_of
from raftchaos.common import limits
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.node.agent.run_status import LocalRunPhase
lazy from tests.simulation.cluster import Cluster
lazy from tests.simulation.effects import Effect
lazy from tests.simulation.machine import Machine
lazy from tests.simulation.peer import PeerProcess

STARTED = (RunStatus.GRANTED, RunStatus.ACTIVE)
SLACK_SECONDS = 0.1  # Seconds of tolerance for the interval between two checks and for a message in flight.


def is_overdue(machine: Machine, since: float) -> bool:
    """Return whether a revert that became due at `since`, on the machine's clock, must be complete."""
    if not machine.can_revert or machine.undo_fails:
        return False
    return machine.boot() > max(since, machine.can_revert_since) + limits.REVERT_BUDGET + SLACK_SECONDS


class FaultCheck:
    """The checker of faults, which remembers every injection."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._machine_by_key: dict[str, str] = {}
        self._one_shot_keys: dict[tuple[str, int, int, str], str] = {}
        self.injections = 0
        self.max_affected_nodes = 0

    def injected(self, machine: Machine, effect: Effect) -> None:
        """Check G3: each fault of a run is injected at most once in the whole cluster."""
        self.injections += 1
        earlier_machine = self._machine_by_key.get(effect.key)
        if earlier_machine is not None:
            self._world.violated("G3", f"{effect.key} was injected on {earlier_machine}, and again on {machine.name}")
        self._machine_by_key[effect.key] = machine.name
        for other in machine.active():
            if other.target == effect.target and other.run != effect.run and not machine.undo_fails:
                self._world.violated("G7", f"{effect.run} was injected on {effect.target}, which {other.run} is on")

    def one_shot_applied(self, machine: Machine, key: str) -> None:
        """Check G3: a one-shot fault happens at most once, even if its node was lost and another took over."""
        self.injections += 1
        run = RunId.parse(key.partition("#")[0])
        task = self._cluster.checks.state.state.tasks.get(run.task)
        slot = (run.task, run.iteration, run.step, slot_of(task, run) if task is not None else str(run))
        first_key = self._one_shot_keys.setdefault(slot, key)
        if first_key != key or key in self._machine_by_key:
            self._world.violated("G3", f"{key} was done on {machine.name} although {first_key} may have happened")
        self._machine_by_key[key] = machine.name

    def check_now(self) -> None:
        """Check all faults that are active now."""
        active = {machine: machine.active() for machine in self._cluster.machines.values()}
        for machine, effects in active.items():
            for effect in effects:
                self._check_lease(machine, effect)
        counted = {
            machine: effects
            for machine, effects in active.items()
            if effects and self._counts_for_limits(machine, effects)
        }
        self.max_affected_nodes = max(self.max_affected_nodes, len(counted))
        self._check_limits(counted)
        self._check_sequential(counted)

    def _check_lease(self, machine: Machine, effect: Effect) -> None:
        end = effect.leases.get(effect.epoch, 0.0)
        if effect.kind == "proxy":
            late = machine.boot() > end + SLACK_SECONDS
        else:
            late = is_overdue(machine, end)
        if late:
            self._world.violated("G1", f"{effect.key} is on {machine.boot() - end:.2f} s after the end of its lease")

    @staticmethod
    def _counts_for_limits(machine: Machine, effects: list[Effect]) -> bool:
        """Return false for the exception to G1: a machine on which no process could revert in time."""
        now = machine.boot()
        return any(now <= effect.leases.get(effect.epoch, 0.0) + limits.REVERT_BUDGET for effect in effects)

    def _check_limits(self, active: dict[Machine, list[Effect]]) -> None:
        """Check each task's limit on the number of affected nodes.

        A limit applies while its task has a started run or redirect. A task that is only reverting may overlap with
        others that were granted while it was paused.
        """
        state = self._cluster.checks.state.state
        for name, task in state.tasks.items():
            if len(active) <= task.max_nodes:
                continue
            started = {run.node for run in state.runs.values() if run.id.task == name and run.status in STARTED}
            if started & {machine.node_name for machine in active}:
                names = sorted(machine.name for machine in active)
                self._world.violated("G7", f"faults are on {names}, the task {name} allows {task.max_nodes} nodes")

    def _check_sequential(self, active: dict[Machine, list[Effect]]) -> None:
        nodes: dict[str, set[str]] = {}
        for machine, effects in active.items():
            for effect in effects:
                nodes.setdefault(RunId.parse(effect.run).task, set()).add(machine.name)
        for peer in self._cluster.peers():
            for run in self._active_runs(peer):
                nodes.setdefault(run.task, set()).add(peer.machine.name)
        modes = self._cluster.checks.state.modes
        for task, names in nodes.items():
            if len(names) > 1 and modes.get(task) is CoordinationMode.SEQUENTIAL:
                self._world.violated("G5", f"the sequential task {task} is on {sorted(names)}")

    @staticmethod
    def _active_runs(peer: PeerProcess) -> Iterator[RunId]:
        """Yield the runs that a peer with a lease considers active."""
        if peer.lease_renewer.has_lease():
            for run, local in peer.agent._runs.items():
                if (
                    local.phase in (LocalRunPhase.STARTING, LocalRunPhase.ACTIVE)
                    and local.lease_epoch == peer.lease_renewer.lease.epoch
                ):
                    yield run
