"""The restart of a service that an experiment of a suite run has left broken."""

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import SuiteEntry, SuiteRun
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.suites.judging.judged_cell import cell_of_entry
from raftchaos.suites.planning.service_restart import restart_experiment


def restart_after(state: ClusterState, run: SuiteRun, entry: SuiteEntry) -> ResolvedOrchestration:
    """Return the experiment that restarts the instances which the latest task of an entry has left broken."""
    assert run.suite is not None
    broken = run.suite.experiment(entry.experiment)
    cell = cell_of_entry(entry)
    return restart_experiment(
        broken,
        nodes=() if cell is None else cell.judgment.nodes,
        pods=_pods_of_service(state, entry, broken),
        others=run.suite.experiments,
    )


def _pods_of_service(state: ClusterState, entry: SuiteEntry, broken: ResolvedOrchestration) -> list[str]:
    """Return the names of the service's pods that an entry's latest task has targeted, as far as they are known."""
    if entry.result is None or entry.result.task not in state.finished_tasks:
        return []
    summary = decode_summary(state.finished_tasks[entry.result.task])
    # The step that restarts a dependency targets the pods of that dependency.
    own_steps = {index for index, step in enumerate(broken.steps) if entry.broken_service in step.services}
    return sorted({pod.partition("/")[2] for step in summary.steps if step.index in own_steps for pod in step.pods})
