"""The answer to the question "which faults may still be active?".

A node reports the end of a run only after it has reverted the run's faults. Until that report is in the replicated
state, the faults are *unconfirmed*. Every command, report, page and metric takes them from `unconfirmed_faults`.
"""

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.runs import UnrevertedRun
from raftchaos.cluster.state.unconfirmed import UnconfirmedFault, UnconfirmedStatus
from raftchaos.common.runs import RunStatus


def unconfirmed_faults(
    state: ClusterState, *, task: str | None = None, node: str | None = None
) -> tuple[UnconfirmedFault, ...]:
    """Return an entry for each run whose revert has not been confirmed, sorted by run ID.

    The result does not depend on the history of tasks or on the node registry, so it includes the faults of evicted
    tasks and of removed nodes. It lacks the faults of the toxiproxy API, which the replicated state does not list.

    Args:
        task: Only the faults of this task.
        node: Only the faults on nodes of this name.
    """
    live_runs = [UnrevertedRun(run, state.fault_types_of(run.id)) for run in state.runs.values() if run.live]
    selected = (
        record
        for record in (*live_runs, *state.unreverted_runs.values())
        if task in (None, record.id.task) and node in (None, record.run.node)
    )
    return tuple(map(_view, sorted(selected, key=lambda record: record.id)))


def _view(record: UnrevertedRun) -> UnconfirmedFault:
    run = record.run
    return UnconfirmedFault(
        run=str(run.id),
        task=run.id.task,
        node=run.node,
        status=_status(record),
        faults=record.fault_types,
        targets=run.targets,
        problem=run.reason if run.status is RunStatus.REVERT_FAILED else None,
        is_node_removed=record.is_node_removed,
        dismissed_by=record.dismissed_by,
    )


def _status(record: UnrevertedRun) -> UnconfirmedStatus:
    if record.is_dismissed:
        return UnconfirmedStatus.DISMISSED
    if record.run.live:
        return UnconfirmedStatus.LIVE
    if record.run.status is RunStatus.REVERT_FAILED:
        return UnconfirmedStatus.REVERT_FAILED
    return UnconfirmedStatus.NODE_LOST
