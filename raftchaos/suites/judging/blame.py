"""Names the caller that a cell's finding concerns, when the tested service itself is well."""

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.damage import short_name
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.experiments.cells import CellFinding
from raftchaos.experiments.reasons.service import ServiceFinding
from raftchaos.suites.judging.judged_cell import JudgedCell
from raftchaos.verdicts.results.report import TaskReport


def caller_in_finding(summary: FinishedTask, report: TaskReport, finding: CellFinding | None) -> str | None:
    """Return the caller whose `service` probe has seen what is amiss, before the faults or at the end, if one has."""
    if finding is CellFinding.UNHEALTHY_BEFORE:
        seen = next((reason for reason in summary.explanation.reasons if isinstance(reason, ServiceFinding)), None)
    elif finding in (CellFinding.STAYED_BROKEN, CellFinding.MAY_HAVE_STOPPED, CellFinding.WORK_NOT_SEEN):
        seen = summary.evaluation.service_finding
    else:
        return None
    if seen is None or report.experiment is None:
        return None
    callers = (probe for probe in report.experiment.watchers if probe.watch_role == "caller")
    return next((probe.watched_service for probe in callers if probe.name == seen.probe), None)


def with_broken_caller(judged: JudgedCell, state: ClusterState) -> JudgedCell:
    """Return a cell that blames the service which its task has marked as broken. That mark weighs all probes."""
    judgment = judged.judgment
    marks = (known for known in state.broken_services.values() if known.task == judgment.task)
    names = [known.name for known in marks if not known.name.endswith(judgment.experiment)]
    if not (names and judgment.is_service_broken):
        return judged
    caller = None if short_name(judgment.position.service) in names else names[0]
    return replace(judged, judgment=replace(judgment, blamed_caller=caller))
