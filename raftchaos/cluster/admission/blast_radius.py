"""Enforces the blast radius: decides whether one more run may start, given the faults that may be active.

A fault's *matcher* selects the traffic that the fault affects.

A task's limits apply only while it has faults of its own. A task that waits while others exceed its limits violates
nothing. It just gets no grants.

A refused request is recorded on its run. Otherwise the planner could not tell a run that waits its turn from one that
no node wants.
"""

from collections.abc import Iterable, Sequence
from functools import cached_property
from operator import attrgetter
from typing import Final

import msgspec
from msgspec.structs import replace

from raftchaos.cluster.state import obstacles
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.schema.reason import NameSample
from raftchaos.common.text import clip
from raftchaos.experiments.statuses import CoordinationMode, TaskStatus
from raftchaos.faults.spec.resolved import ResolvedFault

# An obstacle uses the space that is reserved for the reason and the effects of its run, which a planned run lacks.
_MAX_NAMED_TARGETS: Final = 3
_MAX_NAMED_TARGET_BYTES: Final = 128


def runs_in_blast_radius(state: ClusterState) -> list[Run]:
    """Return the runs that count toward the limits: live runs, and those that could not be reverted.

    The runs of a lost node do not count, because its lease has expired and other nodes have to take over its steps.
    """
    failed_reverts = [record.run for record in state.unreverted_runs.values() if record.is_known_active]
    return [run for run in state.runs.values() if run.live] + failed_reverts


def nodes_of(runs: Sequence[Run]) -> set[str]:
    """Return the names of the nodes that these runs are on."""
    return {run.node for run in runs}


def fault_keys(state: ClusterState, run: Run) -> frozenset[str]:
    """Return a conflict key for each fault of a run, or an empty set if the run's task has ended.

    Runs that share a key must not share a target. The key is the fault's type, followed by its `match` and `call`,
    because a proxy applies each fault only to the matching traffic. If the step targets Kubernetes pods (`pod_rules`),
    the key is the type alone.
    """
    task = state.tasks.get(run.id.task)
    if task is None or not task.orchestration.has_step_of(run.id):
        return frozenset()
    step = task.orchestration.stored_step_of(run.id)
    return frozenset(fault.type if step.pod_rules else _key_with_matcher(fault) for fault in step.faults)


def faults_conflict(keys: frozenset[str], other_keys: frozenset[str]) -> bool:
    """Return whether runs with these conflict keys must not share a target."""
    return not keys.isdisjoint(other_keys)


def _key_with_matcher(fault: ResolvedFault) -> str:
    selectors = filter(None, (fault.common.match, fault.common.call))
    return " ".join([fault.type, *(msgspec.json.encode(selector, order="sorted").decode() for selector in selectors)])


def pods_of(state: ClusterState, runs: Iterable[Run]) -> set[str]:
    """Return the UIDs of the Kubernetes pods that these runs affect, ignoring runs of ended tasks."""
    runs_with_tasks = ((run, state.tasks.get(run.id.task)) for run in runs)
    return {
        pod.uid
        for run, task in runs_with_tasks
        if task is not None
        for pod in task.orchestration.stored_step_of(run.id).pods_on(run.node)
    }


def _with_distinct_limits(tasks: Iterable[Task]) -> list[Task]:
    """Return the tasks sorted by ID, without those whose limits are the same as an earlier one's."""
    last_first = sorted(tasks, key=attrgetter("id"), reverse=True)
    first_by_limits = {(task.max_nodes, task.orchestration.limits.max_pods): task for task in last_first}
    return sorted(first_by_limits.values(), key=attrgetter("id"))


class BlastRadius:
    """A view of the faults that may be active in the cluster. It is built once and can then check many runs."""

    def __init__(self, state: ClusterState) -> None:
        self.state = state
        self._runs = runs_in_blast_radius(state)
        self._redirecting_task_ids = {run.id.task for run in self._runs if run.live and run.id.is_redirect}

    def _with_limits_in_force(self, tasks: Iterable[Task]) -> list[Task]:
        return _with_distinct_limits(
            [task for task in tasks if task.status is TaskStatus.RUNNING or task.id in self._redirecting_task_ids]
        )

    @cached_property
    def _running_tasks(self) -> list[Task]:
        return self._with_limits_in_force(self.state.tasks.values())

    @cached_property
    def _live_tasks(self) -> list[Task]:
        live_task_ids = {run.id.task for run in self._runs if run.live}
        return self._with_limits_in_force(task for task in self.state.tasks.values() if task.id in live_task_ids)

    def _limiting_tasks(self, task: Task) -> list[Task]:
        """Return the tasks whose limits a run of `task` must respect.

        A task keeps its redirects until it ends, so it must not wait for a task that is itself waiting for them.
        """
        return self._live_tasks if task.id in self._redirecting_task_ids else self._running_tasks

    def rivals(self, run: Run, node: str, targets: Sequence[str]) -> list[Run]:
        """Return the runs that may have a conflicting fault on one of these targets of the node."""
        keys = fault_keys(self.state, run)
        wanted_targets = set(targets)
        others = [other for other in self._runs if other.node == node and not wanted_targets.isdisjoint(other.targets)]
        # An unreverted run of an ended task has no known keys, so it is assumed to conflict with every fault.
        return [other for other in others if faults_conflict(keys, fault_keys(self.state, other) or keys)]

    def find_obstacle(self, task: Task, run: Run, node: str, targets: Sequence[str]) -> obstacles.RunObstacle | None:
        """Return why a run has to wait before starting on this node, or None if it can start now.

        The rules are:

        - The number of nodes and pods that may have faults stays within the limits of every running task.
        - No two runs inject a fault with the same type and matcher into the same target.
        - A sequential task is on one node at a time.
        - A node has at most one live run of each step.
        """
        limiting_tasks = self._limiting_tasks(task)
        affected_nodes = nodes_of(self._runs) | {node}
        limiting_task = next(
            (other_task for other_task in limiting_tasks if len(affected_nodes) > other_task.max_nodes), None
        )
        if limiting_task is not None:
            return obstacles.TooManyNodes(len(affected_nodes), limiting_task.id, limiting_task.max_nodes)
        pod_limits = [other_task.orchestration.limits.max_pods for other_task in limiting_tasks]
        pod_limit = min((limit for limit in pod_limits if limit is not None), default=None)
        if pod_limit is not None:
            pods = pods_of(self.state, [*self._runs, replace(run, node=node)])
            if len(pods) > pod_limit:
                return obstacles.TooManyPods(len(pods), pod_limit)
        busy_targets = {target for rival in self.rivals(run, node, targets) for target in rival.targets}
        shared_targets = sorted(busy_targets.intersection(targets))
        if shared_targets:
            names = [clip(target, _MAX_NAMED_TARGET_BYTES) for target in shared_targets]
            return obstacles.TargetsBusy(NameSample.from_names(names, _MAX_NAMED_TARGETS), node)
        task_runs = [other_run for other_run in self._runs if other_run.id.task == task.id]
        other_nodes = sorted(nodes_of(task_runs) - {node})
        if task.orchestration.mode is CoordinationMode.SEQUENTIAL and other_nodes:
            return obstacles.TaskOnOtherNode(other_nodes[0])
        if any(
            (other_run.id.step, other_run.id.is_redirect) == (run.id.step, run.id.is_redirect)
            and other_run.node == node
            and other_run.live
            for other_run in task_runs
        ):
            return obstacles.StepOnSameNode(node)
        return None
