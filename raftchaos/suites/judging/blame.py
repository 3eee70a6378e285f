"""Names the caller or the dependency that a cell's finding concerns, when the tested service itself is well."""

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.damage import short_name
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import CellFinding, CellPosition, FaultKind
from raftchaos.experiments.reasons.service import ServiceFinding
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.suites.judging.judged_cell import JudgedCell
from raftchaos.verdicts.results.report import TaskReport


def breakable_dependency(cell: CellDefinition | CellPosition | None) -> str | None:
    """Return the dependency that a cell may leave in need of a restart. One that its event restarts has had that."""
    return None if cell is None or cell.fault == FaultKind.RESTART else cell.dependency


def caller_in_finding(summary: FinishedTask, report: TaskReport, finding: CellFinding | None) -> str | None:
    """Return the caller whose `service` probe has seen what is amiss, before the faults or at the end, if one has."""
    if finding is CellFinding.UNHEALTHY_BEFORE:
        seen = next((reason for reason in summary.explanation.reasons if isinstance(reason, ServiceFinding)), None)
    elif finding in (CellFinding.STAYED_BROKEN, CellFinding.MAY_HAVE_STOPPED, CellFinding.WORK_NOT_SEEN):
        seen = summary.evaluation.service_finding
    else:
        return None
    return next((probe.watched_service for probe in _callers(report) if seen and probe.name == seen.probe), None)


def with_marked_service(judged: JudgedCell, report: TaskReport, state: ClusterState) -> JudgedCell:
    """Return a cell that blames the service which its task has marked as broken. That mark weighs all probes."""
    judgment = judged.judgment
    marked = {known.name for known in state.broken_services.values() if known.task == judgment.task}
    if not (marked and judgment.is_service_broken):
        return judged
    others = (breakable_dependency(judgment.position), *(probe.watched_service for probe in _callers(report)))
    other = next((name for name in others if name and short_name(name) in marked), None)
    return replace(judged, judgment=replace(judgment, blamed_instead=other))


def _callers(report: TaskReport) -> list[ResolvedProbe]:
    watchers = [] if report.experiment is None else report.experiment.watchers
    return [probe for probe in watchers if probe.watch_role == "caller"]
