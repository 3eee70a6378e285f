"""The nodes that take part in tasks. They need a lease, and their failure must be noticed promptly.

The set is a function of the replicated state, so the leader and the nodes agree on it without exchanging messages.
"""

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.probe_assignment import assigned_nodes, load_senders
from raftchaos.experiments.statuses import TaskStatus


def participants(state: ClusterState) -> frozenset[str]:
    """Return the names of the nodes that a task depends on, or whose faults may be active."""
    names = {run.node for run in state.runs.values() if run.live}
    names.update(record.run.node for record in state.unreverted_runs.values() if not record.is_node_removed)
    tasks = [task for task in state.tasks.values() if task.status is not TaskStatus.AWAITING_APPROVAL]
    for task in tasks:
        names.update(task.targets)
        for probe in task.orchestration.steady_state:
            names.update(assigned_nodes(probe.source_nodes, task, state.nodes, probe.preferred_nodes))
        for load in task.orchestration.load:
            names.update(load_senders(load, task, state.nodes))
    if tasks:
        # The loss of a node whose proxies have clients can explain a breach in any task.
        names.update(name for name, node in state.nodes.items() if node.recently_used_proxies)
    return frozenset(names)


def may_rest(name: str, state: ClusterState, cache: ParticipantCache, *, is_voter: bool) -> bool:
    """Return whether the state allows a node to rest.

    A voter may have to lead at any moment, so it stays awake for all tasks, and between the tasks of a suite.
    """
    return not (is_voter and state.has_unfinished_work) and name not in cache.of(state)


class ParticipantCache:
    """Computes `participants` again only if a part of the state that it depends on has changed."""

    def __init__(self) -> None:
        self._inputs: tuple[object, ...] = (None,) * 4
        self._names = frozenset[str]()

    def of(self, state: ClusterState) -> frozenset[str]:
        """Return `participants(state)`."""
        inputs = state.tasks, state.nodes, state.runs, state.unreverted_runs
        if any(new is not old for new, old in zip(inputs, self._inputs, strict=True)):
            self._inputs = inputs
            self._names = participants(state)
        return self._names
