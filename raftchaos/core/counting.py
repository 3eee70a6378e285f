"""Which runs may be under their fault, and whether one more may start: the blast radius, checked in one place."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec
from msgspec.structs import replace

from raftchaos.core.answers import listing
from raftchaos.core.state import ClusterState
from raftchaos.model.resolved import ResolvedFault
from raftchaos.model.runs import Run
from raftchaos.model.statuses import CoordinationMode, TaskStatus
from raftchaos.model.tasks import Task


def counted(state: ClusterState) -> list[Run]:
    """The runs that count for limits, targets and sequential: live ones, and those that were not reverted."""
    return [run for run in state.runs.values() if run.live] + list(state.unreverted.values())


def nodes_of(runs: Sequence[Run]) -> set[str]:
    """The nodes that these runs are on."""
    return {run.node for run in runs}


def types_of(state: ClusterState, run: Run) -> frozenset[str]:
    """The types of the faults of a run; empty if its task is not known any more. Faults of a node's proxies with
    different matchers count as different types: a proxy applies each to what it matches."""
    task = state.tasks.get(run.id.task)
    steps = () if task is None else task.orchestration.steps
    own = steps[run.id.step : run.id.step + 1]
    return frozenset(fault.type if step.pod_rules else _matched(fault) for step in own for fault in step.faults)


def _matched(fault: ResolvedFault) -> str:
    match = fault.common.match
    return f"{fault.type} {msgspec.json.encode(match, order='sorted').decode()}" if match else fault.type


def pods_of(state: ClusterState, runs: Iterable[Run]) -> set[str]:
    """The pods of Kubernetes that these runs are on, by UID, as far as their tasks are still known."""
    known = ((run, state.tasks.get(run.id.task)) for run in runs)
    return {
        pod.uid
        for run, task in known
        if task is not None
        for pod in task.orchestration.steps[run.id.step].pods_on(run.node)
    }


class BlastRadius:
    """What is under faults in a state, counted once for any number of runs that would like to start."""

    def __init__(self, state: ClusterState) -> None:
        self.state = state
        self._runs = counted(state)
        running = [task for task in state.tasks.values() if task.status is TaskStatus.RUNNING]
        self._running = sorted(running, key=lambda task: task.id)
        bounds = [task.orchestration.limits.max_pods for task in running]
        self._fewest_pods = min((most for most in bounds if most is not None), default=None)

    def must_wait(self, task: Task, run: Run, node: str, targets: Sequence[str]) -> str:
        """Why a run may not start on this node now though it may later; empty if it may start.

        No running task may see more nodes or pods under faults than its limits, counting what may still be under one;
        no two runs share a target for a fault of the same type and matcher; a sequential task is on one node at a time.
        """
        under = nodes_of(self._runs) | {node}
        tight = next((item for item in self._running if len(under) > item.max_nodes), None)
        if tight is not None:
            return f"limit: {len(under)} nodes would have faults, the task {tight.id} allows {tight.max_nodes}"
        if self._fewest_pods is not None:
            pods = pods_of(self.state, [*self._runs, replace(run, node=node)])
            if len(pods) > self._fewest_pods:
                return f"limit: {len(pods)} pods would have faults, a running task allows {self._fewest_pods}"
        types = types_of(self.state, run)
        taken = {
            target
            for other in self._runs
            if other.node == node and not types.isdisjoint(types_of(self.state, other) or types)
            for target in other.targets
        }
        shared = sorted(taken.intersection(targets))
        if shared:
            return f"overlapping target: another run does the same to {listing(shared, 3)} of {node}"
        mine = [other for other in self._runs if other.id.task == task.id]
        elsewhere = sorted(nodes_of(mine) - {node})
        if task.orchestration.mode is CoordinationMode.SEQUENTIAL and elsewhere:
            return f"sequential: the task still has a run on {elsewhere[0]}"
        if any(other.id.step == run.id.step and other.node == node and other.live for other in mine):
            return f"{node} already has a run of this step"
        return ""
