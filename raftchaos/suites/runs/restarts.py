"""The restart of a service that an experiment of a suite run has left broken."""

from collections.abc import Collection

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.seen_services import SeenServices
from raftchaos.cluster.state.suite_runs import SuiteEntry, SuiteRun
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.experiments.cells import FaultKind
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.judging.judged_cell import cell_of_entry
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.planning.service_restart import restart_experiment
from raftchaos.suites.planning.suite_cells import PlannedSource, SuiteCell, resolve_cell
from raftchaos.suites.runs.entries import cells_of_suite


def restart_after(state: ClusterState, run: SuiteRun, entry: SuiteEntry) -> ResolvedOrchestration:
    """Return the experiment that restarts the instances which the latest task of an entry has left broken."""
    assert run.suite is not None
    cells = cells_of_suite(state, run.suite)
    source = cells[entry.experiment].source
    broken = resolve_cell(run.suite, cells[entry.experiment])
    assert broken.cell is not None
    cell = cell_of_entry(entry)
    # The experiment that restarts a dependency does not show how the service itself is reached. Its other cells do.
    service = None if entry.cell is None else entry.cell.service
    siblings = (other for other in cells.values() if other.definition and other.definition.service == service)
    outages = [other for other in siblings if other.definition and other.definition.fault != FaultKind.RESTART]
    return restart_experiment(
        broken,
        nodes=() if cell is None else cell.judgment.nodes,
        pods=_pods_of_service(state, entry, broken),
        others=[*run.suite.experiments, *(resolve_cell(run.suite, other) for other in outages[:1])],
        command=source.plan.restart_command if isinstance(source, PlannedSource) else (),
        also_restarts=allowed_to_go_down(broken.cell.service, run.suite, cells.values(), state.seen_services),
    )


def allowed_to_go_down(
    service: str, suite: ResolvedSuite, cells: Collection[SuiteCell], seen: SeenServices
) -> set[str]:
    """Return those of the services that systemd restarts with a service for which a suite has a consent.

    The consent is in the settings of such a service or in one of its cells, or an experiment lists it for this restart.
    """
    system = SeenSystem(seen).as_named_by(suite.plan)
    exclusions = Exclusions(suite.plan, system)
    full_name = system.full_name(service)
    tested = {
        system.full_name(cell.definition.service) for cell in cells if cell.definition and cell.may_restart_service
    }
    allowed = {name for name in system.bound_to(full_name) if name in tested or exclusions.may_restart(name)}
    for cell in cells:
        if isinstance(cell.source, ResolvedOrchestration) and Consent.RESTART_SERVICE in cell.consents:
            faults = (fault for step in cell.source.steps for fault in step.faults)
            allowed.update(name for each in faults if each.restarted_service == service for name in each.also_restarted)
    return {name for name in allowed if not exclusions.restart_harms_protected(name)}


def _pods_of_service(state: ClusterState, entry: SuiteEntry, broken: ResolvedOrchestration) -> list[str]:
    """Return the names of the service's pods that an entry's latest task has targeted, as far as they are known."""
    if entry.result is None or entry.result.task not in state.finished_tasks:
        return []
    summary = decode_summary(state.finished_tasks[entry.result.task])
    # The step that restarts a dependency targets the pods of that dependency.
    own_steps = {index for index, step in enumerate(broken.steps) if entry.broken_service in step.services}
    return sorted({pod.partition("/")[2] for step in summary.steps if step.index in own_steps for pod in step.pods})
