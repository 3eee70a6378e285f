"""The restart of a service that an experiment of a suite run may have left broken."""

from collections.abc import Collection

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.damage import StoredDamage, short_name
from raftchaos.cluster.state.seen_services import SeenServices
from raftchaos.cluster.state.suite_runs import SuiteEntry, SuiteRun
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.experiments.cells import CellFinding, CellJudgment, FaultKind
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.judging.judged_cell import JudgedCell, cell_of_entry
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.planning.service_restart import restart_experiment
from raftchaos.suites.planning.suite_cells import PlannedSource, SuiteCell, resolve_cell
from raftchaos.suites.runs.entries import cells_of_suite, with_all_entries
from raftchaos.suites.runs.ladder import way_to_users
from raftchaos.suites.runs.order import may_restart


def restart_after(state: ClusterState, run: SuiteRun, entry: SuiteEntry, service: str) -> ResolvedOrchestration:
    """Return the experiment that restarts the service of an entry or another on its ladder, where that was damaged."""
    assert run.suite is not None
    cells = cells_of_suite(state, run.suite)
    broken = resolve_cell(run.suite, cells[entry.experiment])
    assert broken.cell is not None
    is_other = service != broken.cell.service
    own_cells = [
        cell
        for cell in cells.values()
        if cell.definition and cell.definition.service == service and cell.environment == entry.environment
    ]
    if is_other:  # The consent covers only the nodes and the limits of the experiments that have it.
        own_cells = [cell for cell in own_cells if cell.may_restart_service]
    # The experiment that restarts a dependency does not show how the service itself is reached. Its other cells do.
    own_cells.sort(key=lambda cell: cell.definition is not None and cell.definition.fault == FaultKind.RESTART)
    own = resolve_cell(run.suite, own_cells[0])
    source = own_cells[0].source if is_other else cells[entry.experiment].source
    judged = cell_of_entry(entry)
    tested_nodes = () if judged is None else judged.judgment.nodes
    marks = (stored.damage for stored in marks_in(state, entry.environment))
    damaged_nodes = sorted({damage.node for damage in marks if damage.service == short_name(service)})
    whole_run = with_all_entries(state, run)
    has_successor = any(may_restart(whole_run, entry, other) for other in entry.due_restarts if other != service)
    harmful = (
        judged if judged is not None and has_injected(judged.judgment) else next(reversed(cells_with_faults(run)), None)
    )
    aftermath = None if harmful is None else harmful.judgment.aftermath
    return restart_experiment(
        broken,
        other=own if is_other else None,
        nodes=damaged_nodes or (() if is_other else tested_nodes),
        tested_nodes=tested_nodes,
        pods=_pods_of_service(state, entry, broken, service),
        others=[*run.suite.experiments, own],
        command=source.plan.restart_command if isinstance(source, PlannedSource) else (),
        also_restarts=allowed_to_go_down(service, run.suite, cells.values(), state.seen_services),
        # All clients of a dependency have to reconnect, and hurrying them would pass the blame on to the next service.
        has_full_time=not has_successor or (is_other and service not in way_to_users(broken)),
        harm_pause_seconds=0 if aftermath is None else aftermath.longest_pause_seconds,
    )


def has_injected(cell: CellJudgment) -> bool:
    """Return whether the experiment of a cell got past its baseline."""
    return cell.finding not in (CellFinding.UNHEALTHY_BEFORE, CellFinding.SLOW_BEFORE)


def cells_with_faults(run: SuiteRun) -> list[JudgedCell]:
    """Return the cells whose faults a run has injected, the latest one last."""
    attempted = [entry for entry in run.entries if entry.attempts]
    attempted.sort(key=lambda entry: 0 if entry.result is None else entry.result.ended_ms)
    return [cell for cell in map(cell_of_entry, attempted) if cell is not None and has_injected(cell.judgment)]


def restarted_since(state: ClusterState, run: SuiteRun, task: str | None) -> set[str]:
    """Return the services that a run has restarted since one of its tasks ended, as far as the history reaches."""
    if task is None or task not in state.finished_tasks:
        return set()
    since_ms = decode_summary(state.finished_tasks[task]).ended_ms
    services = set()
    for restart in (restart for entry in run.entries for restart in entry.restarts):
        encoded = state.finished_tasks.get(restart.task or "")
        if restart.service is not None and encoded is not None and decode_summary(encoded).started_ms >= since_ms:
            services.add(restart.service)
    return services


def marks_in(state: ClusterState, environment: str) -> list[StoredDamage]:
    """Return the marks of damage on the registered nodes that the tasks of an environment may use."""
    names = {name for name, node in state.nodes.items() if node.environment in ("", environment)}
    return [stored for stored in state.damage.values() if stored.damage.node in names]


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


def _pods_of_service(state: ClusterState, entry: SuiteEntry, broken: ResolvedOrchestration, service: str) -> list[str]:
    """Return the names of the service's pods that an entry's latest task has targeted, as far as they are known."""
    if entry.result is None or entry.result.task not in state.finished_tasks:
        return []
    summary = decode_summary(state.finished_tasks[entry.result.task])
    # The step that restarts a dependency targets the pods of that dependency.
    own_steps = {index for index, step in enumerate(broken.steps) if service in step.services}
    return sorted({pod.partition("/")[2] for step in summary.steps if step.index in own_steps for pod in step.pods})
