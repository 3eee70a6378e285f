"""The faults whose revert the replicated state does not show.

A node reports the end of a run only after it has reverted the run's faults. The state lacks that report if the run is
live, if its revert has failed, or if the run is *lost*: the cluster has ended it because its node fell silent.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from raftchaos.cluster.messages.reverts import UnrevertedFault
from raftchaos.cluster.state_machine.state import ClusterState
from raftchaos.cluster.state_machine.task_summary import NOT_REACHED, FinishedTask, decode_summary
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.state import run_reasons
from raftchaos.experiments.state.runs import Run
from raftchaos.experiments.state.statuses import TaskStatus


def is_stopped(state: ClusterState, task_id: str) -> bool:
    """Return whether the state shows that a task may inject no faults now."""
    task = state.tasks.get(task_id)
    if task is None:
        return task_id in state.finished_tasks
    return task.final_status is not None or task.status in (TaskStatus.PAUSED, TaskStatus.RECOVERING)


def lost_nodes(runs: Iterable[Run]) -> tuple[str, ...]:
    """Return the sorted names of the nodes of the lost runs."""
    return tuple(sorted({run.node for run in runs if _is_lost(run)}))


def lost_nodes_of_summary(summary: FinishedTask) -> tuple[str, ...]:
    """Return the sorted names of the nodes that had lost runs when a task ended."""
    if summary.runs:
        return lost_nodes(map(summary.expand_run, summary.runs))
    # A large summary omits its runs.
    return tuple(
        name
        for name, node in sorted(summary.nodes.items())
        if node.outcome == RunStatus.INTERRUPTED and node.reason == run_reasons.NODE_FAILED
    )


def nodes_to_confirm(state: ClusterState, task_id: str | None) -> dict[str, list[UnrevertedFault]]:
    """Return the nodes that must confirm that their faults are reverted, each with the faults that it is known to have.

    For a task, these are the nodes that have not reported the revert of one of its runs. Without a task, they are all
    nodes that have ever started, because the state does not list the faults of the toxiproxy API.
    """
    nodes: dict[str, list[UnrevertedFault]] = {}
    runs = [run for run in state.runs.values() if run.live or _is_lost(run)] + list(state.unreverted_runs.values())
    summary = None
    if task_id is None:
        nodes = {name: [] for name, node in state.nodes.items() if node.incarnation}
    elif task_id in state.finished_tasks:
        summary = decode_summary(state.finished_tasks[task_id])
        runs += filter(_is_lost, map(summary.expand_run, summary.runs))
        nodes = {name: [] for name in _nodes_with_omitted_runs(state, summary)}
    for run in runs:
        if task_id in (None, run.id.task):
            fault_types = ", ".join(_fault_types(state, summary, run))
            fault = UnrevertedFault(str(run.id), fault_types or None, ", ".join(run.targets) or None)
            nodes.setdefault(run.node, []).append(fault)
    return nodes


def _nodes_with_omitted_runs(state: ClusterState, summary: FinishedTask) -> Iterable[str]:
    """Return the nodes that may have lost runs which a summary has dropped to save space."""
    if summary.nodes_omitted:
        return state.nodes
    if summary.runs:
        return ()
    return (name for name, node in summary.nodes.items() if node.outcome not in (NOT_REACHED, RunStatus.SKIPPED))


def _is_lost(run: Run) -> bool:
    """Return whether a run is lost. A node that returns reports the run's effects, after it has reverted the run."""
    return run.status is RunStatus.INTERRUPTED and run.reason == run_reasons.NODE_FAILED and not run.effects


def _fault_types(state: ClusterState, summary: FinishedTask | None, run: Run) -> Sequence[str]:
    if task := state.tasks.get(run.id.task):
        return [fault.type for fault in task.orchestration.steps[run.id.step].faults]
    steps = summary.steps if summary else ()
    return next((step.faults for step in steps if step.index == run.id.step), ())
