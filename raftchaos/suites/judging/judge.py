"""The rules that give a finished task's cell its verdict, its outcome and its finding.

A cell claims only what was seen. Any probe can show that a service degraded or stayed broken, but only the `service`
probe shows that requests or work have met the fault. Without that, passing checks prove nothing.
"""

from typing import Final

from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import (
    CellFinding,
    CellJudgment,
    CellOutcome,
    CellPosition,
    Harm,
)
from raftchaos.experiments.reasons.execution import (
    DependencyStayedDown,
    ErrorsDoNotApply,
    InstanceMayBeNeeded,
    NoOpenConnection,
)
from raftchaos.experiments.reasons.redirect import NotRecoveredFromRedirect
from raftchaos.experiments.reasons.service import ServiceCause, ServiceResult
from raftchaos.experiments.reasons.steady_state import (
    Confounded,
    NotRecovered,
    NotRecoveredUnderFault,
    RecoveredLate,
)
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.probes.catalog import probe_traits
from raftchaos.probes.catalog.base import SampleKind
from raftchaos.probes.spec.resolved import SourcePolicy
from raftchaos.suites.judging import evidence
from raftchaos.suites.judging.aftermath import measure_aftermath
from raftchaos.suites.judging.blame import caller_in_finding
from raftchaos.suites.judging.grounds import gather_grounds
from raftchaos.suites.judging.judged_cell import JudgedCell
from raftchaos.suites.judging.user_harm import measure_harm
from raftchaos.verdicts.results.report import TaskReport

_OUTCOMES: Final = {
    ServiceResult.SURVIVED: CellOutcome.SURVIVED,
    ServiceResult.DEGRADED: CellOutcome.DEGRADED,
    ServiceResult.RESUMED: CellOutcome.RESUMED,
    ServiceResult.NOT_RECOVERED: CellOutcome.NOT_RECOVERED,
    ServiceResult.UNKNOWN: CellOutcome.UNKNOWN,
}
_OBSERVED_HARMS: Final = {
    ServiceCause.CRASHED: Harm.CRASHED,
    ServiceCause.UNRELATED_ROUTE_SUFFERED: Harm.OTHER_ROUTES,
    ServiceCause.REQUESTS_HUNG: Harm.HUNG,
    ServiceCause.LEAKED_CONNECTIONS: Harm.LEAKED,
    ServiceCause.LEAKED_THREADS: Harm.LEAKED,
    ServiceCause.LEAKED_DESCRIPTORS: Harm.LEAKED,
}
_CURED_BY_REVERT: Final = (
    ServiceCause.KEPT_DEAD_CONNECTIONS,
    ServiceCause.KEPT_READ_ONLY_CONNECTIONS,
    ServiceCause.WORK_STOPPED,
)
_SIGNS_OF_STOPPED_WORK: Final = (
    ServiceCause.WORK_NOT_SEEN,
    ServiceCause.PRODUCER_MAY_HAVE_PAUSED,
    ServiceCause.PROCESS_MISSING,
    ServiceCause.EXITED,
    ServiceCause.NOT_RECONNECTED,
    ServiceCause.STILL_FAILING,
    ServiceCause.CONTENT_STILL_LOST,
    ServiceCause.WORK_STOPPED,
)
"""A confounder leaves it unknown why a service has stopped, but the service is still unfit for another experiment."""


def judge_cell(position: CellPosition, summary: FinishedTask, report: TaskReport) -> JudgedCell:
    """Return the cell of a finished task, from its replicated summary and the report that the nodes have given."""
    task = report.task
    verdict = task.verdict
    finding: CellFinding | None
    if verdict is Verdict.PASSED:
        outcome, finding = _judge_passed(position, report)
        if outcome is CellOutcome.UNKNOWN:
            verdict = Verdict.INCONCLUSIVE
    elif verdict is Verdict.FAILED and task.status is not TaskStatus.REVERT_FAILED:
        outcome, finding = _judge_failed(position, report)
    else:
        outcome, finding = _judge_undecided(report)
    observed = evidence.observed_service(report)
    harm = measure_harm(position.service, summary, report)
    judgment = CellJudgment(
        position=position,
        experiment=task.name,
        outcome=outcome,
        finding=finding,
        task=task.id,
        verdict=verdict,
        nodes=evidence.nodes_of_service(report),
        has_redirect_errors=evidence.has_redirect_errors(report),
        restarts=observed.restarts if observed else 0,
        requests=harm.requests,
        are_own_requests=harm.are_own_requests,
        counted_at=harm.service,
        observed_harm=_OBSERVED_HARMS.get(observed.cause) if observed and observed.is_failure else None,
        has_unchecked_work=evidence.has_unchecked_work(position, report, outcome),
        outage_seconds=evidence.outage_seconds(position, report),
        figures=evidence.measure_figures(summary, report, harm),
        blamed_instead=caller_in_finding(summary, report, finding),
        aftermath=measure_aftermath(report, finding, harm.service),
    )
    return JudgedCell(judgment, gather_grounds(summary, report, outcome))


def _judge_failed(position: CellPosition, report: TaskReport) -> tuple[CellOutcome, CellFinding]:
    """Tell how a service has failed. The worst kind of failure that applies comes first."""
    task = report.task
    observed = evidence.observed_service(report)
    # The time to recovery concerns only the faults, and the end of a redirect follows them.
    if switch := next((reason for reason in task.reasons if reason.stands_for(NotRecoveredFromRedirect)), None):
        is_abridged = not switch.is_of(NotRecoveredFromRedirect)
        if is_abridged or switch.facts.get("evidence"):
            return CellOutcome.NOT_RECOVERED, CellFinding.STAYED_BROKEN
        return CellOutcome.DEGRADED, CellFinding.RECOVERED_LATE
    is_healthy_again = task.service is not None and task.service.time_to_recovery_ms is not None
    was_cured_by_revert = observed is not None and observed.cause in _CURED_BY_REVERT and is_healthy_again
    if evidence.has_reason(report, NotRecoveredUnderFault) or was_cured_by_revert:
        return (
            CellOutcome.NOT_RECOVERED,
            CellFinding.STUCK_UNDER_FAULT if is_healthy_again else CellFinding.STAYED_BROKEN,
        )
    missed_deadline = evidence.has_reason(report, NotRecovered) or bool(
        observed and observed.result is ServiceResult.NOT_RECOVERED
    )
    if missed_deadline and not is_healthy_again:
        return CellOutcome.NOT_RECOVERED, CellFinding.STAYED_BROKEN
    was_seen_late = observed is not None and observed.cause is ServiceCause.RECOVERED_LATE
    if missed_deadline or was_seen_late or evidence.has_reason(report, RecoveredLate):
        return CellOutcome.DEGRADED, CellFinding.RECOVERED_LATE
    if False in evidence.audit_results(report):
        outcome, _ = _judge_passed(position, report)
        return CellOutcome.DEGRADED if outcome is CellOutcome.SURVIVED else outcome, CellFinding.LOST_WRITES
    return CellOutcome.DEGRADED if is_healthy_again else CellOutcome.UNKNOWN, CellFinding.REQUESTS_FAILED


def _judge_passed(position: CellPosition, report: TaskReport) -> tuple[CellOutcome, CellFinding | None]:
    """Tell a service that was unharmed from one that recovered. Probes also run while they need not pass."""
    observed = evidence.observed_service(report)
    definitions = report.experiment.steady_state if report.experiment else ()
    instance_names = {probe.name for probe in definitions if probe.source_nodes is SourcePolicy.TARGETS}
    checks = [probe for probe in report.probes if probe_traits(probe.type).samples is not SampleKind.SERVICE_ACTIVITY]
    outside_checks = [probe for probe in checks if probe.name not in instance_names]
    has_instance_failed = any(
        evidence.has_failed_a_check(report, probe) for probe in checks if probe.name in instance_names
    )
    is_instance_cut_off = position.is_cut_off
    if observed and observed.restarts:
        return CellOutcome.DEGRADED, CellFinding.RESTARTED
    if observed and observed.cause is ServiceCause.DEPENDENCY_AVOIDED:
        return CellOutcome.DEGRADED, CellFinding.DEPENDENCY_AVOIDED
    if any(evidence.has_failed_a_check(report, probe) for probe in outside_checks):
        return CellOutcome.DEGRADED, CellFinding.SLOW_FAILOVER if is_instance_cut_off else None
    if has_instance_failed:
        if not is_instance_cut_off:
            return CellOutcome.DEGRADED, CellFinding.ONLY_INSTANCE_DEGRADED if outside_checks else None
        # The instance serves these pages and was really gone, so the other instances have taken over.
        if outside_checks and all(evidence.was_watching(report, probe) for probe in outside_checks):
            return CellOutcome.SURVIVED, None
    if observed is None:
        return CellOutcome.UNKNOWN, CellFinding.NOT_OBSERVED
    outcome = _OUTCOMES[observed.result]
    return outcome, CellFinding.INCONCLUSIVE if outcome is CellOutcome.UNKNOWN else None


def _judge_undecided(report: TaskReport) -> tuple[CellOutcome, CellFinding | None]:
    """Tell an event that cannot happen to the service from one whose evidence is incomplete.

    The former takes a habit that the service was seen to have: it connects for each call, or it only listens. That a
    fault has met no call shows nothing, since the next one may come at any time.
    """
    finding = _why_unknown(report)
    if finding is CellFinding.NO_OPEN_CONNECTION:
        return CellOutcome.NOT_APPLICABLE, finding
    if finding is CellFinding.INCONCLUSIVE and any(
        reason.is_of(ErrorsDoNotApply) for reason in report.task.reasons[:1]
    ):
        return CellOutcome.NOT_APPLICABLE, None
    return CellOutcome.UNKNOWN, finding


def _why_unknown(report: TaskReport) -> CellFinding:
    """Return why a task has neither passed nor failed, or why its failure is not that of the service."""
    if evidence.has_reason(report, DependencyStayedDown):
        return CellFinding.DEPENDENCY_STAYED_DOWN
    if evidence.has_reason(report, InstanceMayBeNeeded):
        return CellFinding.INCONCLUSIVE
    if report.task.reason_category is ReasonCategory.UNHEALTHY_BASELINE:
        return CellFinding.SLOW_BEFORE if evidence.was_only_slow(report) else CellFinding.UNHEALTHY_BEFORE
    observed = evidence.observed_service(report)
    if observed and observed.cause is ServiceCause.WORK_NOT_SEEN and not evidence.has_reason(report, Confounded):
        return CellFinding.WORK_NOT_SEEN
    if observed and (observed.cause in _SIGNS_OF_STOPPED_WORK or observed.result is ServiceResult.NOT_RECOVERED):
        return CellFinding.MAY_HAVE_STOPPED
    has_ended_cleanly = report.task.status is TaskStatus.COMPLETED
    if has_ended_cleanly and evidence.has_reason(report, NoOpenConnection):
        return CellFinding.NO_OPEN_CONNECTION
    return CellFinding.INCONCLUSIVE
