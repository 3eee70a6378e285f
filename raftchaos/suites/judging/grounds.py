"""Chooses what a cell keeps of its task, so that it can be explained and advised on whenever it is shown."""

from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.schema.reason import code_of
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import (
    CellOutcome,
)
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, ServiceResult, Suspect
from raftchaos.experiments.reasons.steady_state import (
    OtherTasksActive,
)
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.suites.judging.judged_cell import Cause, DiagnosedCause, Grounds, ObservedCause, OtherTasksCause
from raftchaos.verdicts.results.diagnosis import (
    ClientDiagnosis,
    NoReconnect,
    NoRecoveryUnderFault,
    ProcessExited,
    SlowRecovery,
)
from raftchaos.verdicts.results.report import TaskReport

_RecoveryDiagnosis = ProcessExited | NoReconnect | NoRecoveryUnderFault | SlowRecovery


def gather_grounds(summary: FinishedTask, report: TaskReport, outcome: CellOutcome) -> Grounds:
    """Return the grounds of a cell with this outcome."""
    evaluation = summary.evaluation
    return Grounds(
        status=summary.status,
        verdict=summary.verdict,
        explanation=summary.explanation,
        assertion_count=len(evaluation.assertions),
        has_probes=bool(evaluation.probes),
        time_to_recovery_ms=evaluation.time_to_recovery_ms,
        cause=_cause(summary, report, outcome),
    )


def _cause(summary: FinishedTask, report: TaskReport, outcome: CellOutcome) -> Cause | None:
    """Return what has decided the verdict. The `service` probe knows more about causes than a page."""
    evaluation = summary.evaluation
    finding = evaluation.service_finding
    if summary.verdict is Verdict.FAILED and not (finding and finding.is_failure):
        # That a service has not recovered matters more than its errors during the fault.
        kind = _RecoveryDiagnosis if outcome is CellOutcome.NOT_RECOVERED else ClientDiagnosis
        diagnoses = (reported.diagnosis for reported in report.diagnoses)
        return next((DiagnosedCause(diagnosis) for diagnosis in diagnoses if isinstance(diagnosis, kind)), None)
    if summary.verdict is Verdict.INCONCLUSIVE and _was_disturbed_by_other_tasks(report):
        return OtherTasksCause()
    if finding is None or not _has_decided(finding, summary):
        return None
    has_audit = any(result.kind == AssertionKind.AUDIT for result in evaluation.assertions)
    return ObservedCause(finding, evaluation.service_suspect, has_audit)


def _has_decided(finding: ServiceFinding, summary: FinishedTask) -> bool:
    """Return whether the finding of the `service` probe is the reason for the verdict."""
    explanation = summary.explanation
    if explanation.category is ReasonCategory.UNHEALTHY_BASELINE:
        return finding.cause is ServiceCause.STILL_BROKEN
    if summary.verdict in (Verdict.PASSED, Verdict.FAILED):
        return True
    # A fault that could not be injected, or a confounder, is not cured by the advice for what was observed.
    is_main_reason = any(finding.probe in reason.probe_names() for reason in explanation.reasons[:1])
    lacks_calls = finding.cause is ServiceCause.NO_TRAFFIC or summary.evaluation.service_suspect is Suspect.IDLE_LINK
    was_idle = explanation.category is ReasonCategory.NO_EVIDENCE and lacks_calls
    return finding.result is ServiceResult.UNKNOWN and (is_main_reason or was_idle)


def _was_disturbed_by_other_tasks(report: TaskReport) -> bool:
    """Return whether the main reason for the verdict is that the faults of other experiments may explain a breach."""
    confounders = (reason.facts.get("interference", {}) for reason in report.task.reasons[:1])
    return any(confounder.get("code") == code_of(OtherTasksActive) for confounder in confounders)
