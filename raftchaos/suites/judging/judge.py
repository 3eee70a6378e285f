"""Judge the cell of the result matrix that a finished task has tested.

`merge_report` in `raftchaos.node.observation.report_collector` calls this when it collects the task's report. The
report carries the cell, and whoever stores or prints the cell takes it from there.

A cell claims only what was seen. Any probe can show that a service degraded or stayed broken, but only the `service`
probe shows that requests or work have met the fault. Without that, passing checks prove nothing.
"""

from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state.cells import CellResult
from raftchaos.common.schema.reason import BaseReason, code_of
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import (
    CellFinding,
    CellOutcome,
    CellPosition,
    FaultKind,
    Harm,
    MatrixCell,
    PastResult,
)
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.reasons.execution import (
    DependencyStayedDown,
    ErrorsDoNotApply,
    FaultAffectedNothing,
    NoOpenConnection,
)
from raftchaos.experiments.reasons.redirect import NotRecoveredFromRedirect, RedirectErrorsIgnored
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, ServiceResult
from raftchaos.experiments.reasons.steady_state import (
    FaultsSurvived,
    NotRecovered,
    NotRecoveredUnderFault,
    OtherTasksActive,
    RecoveredLate,
)
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.measurements.probe_failures import ProbeFailure, SequenceFailed, SlowResponse
from raftchaos.probes.catalog import probe_traits
from raftchaos.probes.catalog.base import EvidenceSource, SampleKind
from raftchaos.probes.spec.resolved import SourcePolicy
from raftchaos.reports import fixes
from raftchaos.verdicts.evaluation.active_intervals import merge_intervals
from raftchaos.verdicts.evaluation.recovery import CONFIRMATION_SECONDS
from raftchaos.verdicts.results.diagnosis import NoReconnect, NoRecoveryUnderFault, ProcessExited, SlowRecovery
from raftchaos.verdicts.results.report import ProbeState, ReportedProbe, TaskReport
from raftchaos.verdicts.results.tasks import ObservedService
from raftchaos.verdicts.wording.explanations import explain_verdict
from raftchaos.verdicts.wording.service_sentences import describe_idle_link

_LOG_DELAY_SECONDS: Final = 1
"""The time by which a fault that ran in full may look shorter in the log."""
_RecoveryDiagnosis = ProcessExited | NoReconnect | NoRecoveryUnderFault | SlowRecovery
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
}
_SIGNS_OF_STOPPED_WORK: Final = (
    ServiceCause.WORK_NOT_SEEN,
    ServiceCause.PRODUCER_MAY_HAVE_PAUSED,
    ServiceCause.PROCESS_MISSING,
    ServiceCause.EXITED,
    ServiceCause.NOT_RECONNECTED,
    ServiceCause.STILL_FAILING,
    ServiceCause.WORK_STOPPED,
)
"""A confounder leaves it unknown why a service has stopped, but the service is still unfit for another experiment."""


def position_of(definition: CellDefinition) -> CellPosition | None:
    """Return the position of a cell, or None if this release does not know its kind of fault."""
    if definition.fault not in tuple(FaultKind):
        return None
    return CellPosition(definition.service, definition.dependency, FaultKind(definition.fault))


def past_result(result: CellResult | None) -> PastResult | None:
    """Return a stored result of a cell, or None if there is none or this release does not know its outcome."""
    if result is None or result.outcome not in tuple(CellOutcome):
        return None
    return PastResult(result.task, result.ended_ms, result.verdict, CellOutcome(result.outcome))


def with_cell(report: TaskReport, definition: CellDefinition | None) -> TaskReport:
    """Return the report of a finished task with its judged cell, or unchanged if the task has none."""
    position = None if definition is None else position_of(definition)
    return report if position is None else replace(report, cell=judge_cell(position, report))


def judge_cell(position: CellPosition, report: TaskReport) -> MatrixCell:
    """Return the cell of a finished experiment."""
    task = report.task
    observed = _observed(report)
    verdict = task.verdict
    finding: CellFinding | None
    idle_link = None
    if verdict is Verdict.PASSED:
        outcome, finding = _judge_passed(position, report)
        if outcome is CellOutcome.UNKNOWN:
            verdict = Verdict.INCONCLUSIVE
    elif verdict is Verdict.FAILED and task.status is not TaskStatus.REVERT_FAILED:
        outcome, finding = _judge_failed(position, report)
    elif _has_idle_link(position, report):
        outcome, finding = CellOutcome.NOT_APPLICABLE, None
        idle_link = describe_idle_link(position.dependency)
    else:
        finding = _why_unknown(report)
        outcome = CellOutcome.NOT_APPLICABLE if finding is CellFinding.NO_OPEN_CONNECTION else CellOutcome.UNKNOWN
        if finding is CellFinding.INCONCLUSIVE and task.reasons and task.reasons[0].is_of(ErrorsDoNotApply):
            outcome = CellOutcome.NOT_APPLICABLE
            finding = None
    # Beside a failure, the count of another probe's good checks would only confuse.
    main_reasons = (*task.reasons[:1], *(reason for reason in task.reasons[1:] if not reason.is_of(FaultsSurvived)))
    # The user of `init` has written no assertion, and the cell's label already says that the audit has failed.
    category = None if finding is CellFinding.LOST_WRITES else task.reason_category
    requests, are_own_requests = _requests(report)
    return MatrixCell(
        position=position,
        experiment=task.name,
        outcome=outcome,
        finding=finding,
        task=task.id,
        verdict=verdict,
        nodes=_nodes_of_service(report),
        explanation=idle_link or explain_verdict(replace(task, reasons=main_reasons, reason_category=category)),
        has_redirect_errors=_has_switch_errors(report),
        advice=None if idle_link else _advice(report, outcome),
        restarts=observed.restarts if observed else 0,
        requests=requests,
        are_own_requests=are_own_requests,
        observed_harm=_OBSERVED_HARMS.get(observed.cause) if observed and observed.is_failure else None,
        has_unchecked_work=_has_unchecked_work(position, report, outcome),
        inapplicable_step=next((reason.text for reason in task.reasons if reason.is_of(ErrorsDoNotApply)), idle_link),
        outage_seconds=_outage_seconds(position, report),
    )


def _has_reason(report: TaskReport, reason_type: type[BaseReason]) -> bool:
    return any(reason.stands_for(reason_type) for reason in report.task.reasons)


def _observed(report: TaskReport) -> ObservedService | None:
    return report.task.service.observed if report.task.service else None


def _requests(report: TaskReport) -> tuple[RequestCounts | None, bool]:
    """Return the counts of the real clients or, with True, of the experiment's own requests if those show more harm.

    The `service` probe cannot read TLS. In plain HTTP it also sees the experiment's requests, so a sum would be wrong.
    """
    own_requests = RequestCounts()
    for client in report.clients:
        for period, totals in client.periods.items():
            if client.request and period != "before":
                late = sum(kind.count for kind in totals.most_frequent_failures if _is_slow(kind.failure))
                own_requests = own_requests.plus(RequestCounts(totals.requests, totals.failed - late, late))
    ignored = sum(reason.facts["atEnd"] for reason in report.task.reasons if reason.is_of(RedirectErrorsIgnored))
    own_requests = replace(own_requests, failed=max(0, own_requests.failed - ignored))
    observed = _observed(report)
    seen_requests = observed.requests if observed else None
    if own_requests.total and (seen_requests is None or own_requests.bad > seen_requests.bad):
        return own_requests, True
    return seen_requests, False


def _nodes_of_service(report: TaskReport) -> tuple[str, ...]:
    """Return where the service was observed. That is not where the fault was, if its dependency was restarted."""
    definitions = report.experiment.steady_state if report.experiment else ()
    sources = next((probe.source_nodes for probe in definitions if probe.watches_service), SourcePolicy.TARGETS)
    if sources is SourcePolicy.ONE:
        candidates = next(probe.preferred_nodes for probe in definitions if probe.watches_service)
        return candidates if len(candidates) == 1 else ()
    if isinstance(sources, SourcePolicy):
        return report.task.targets
    return sources.names


def _advice(report: TaskReport, outcome: CellOutcome) -> str | None:
    """Return the advice for what has decided the verdict. The `service` probe knows more about causes than a page."""
    task = report.task
    observed = _observed(report)
    if task.verdict is Verdict.FAILED and not (observed and observed.is_failure):
        diagnoses = report.diagnoses
        if outcome is CellOutcome.NOT_RECOVERED:  # That matters more than the errors during the fault.
            diagnoses = tuple(reported for reported in diagnoses if isinstance(reported.diagnosis, _RecoveryDiagnosis))
        return diagnoses[0].advice if diagnoses else None
    if task.verdict is Verdict.INCONCLUSIVE and _was_disturbed_by_other_tasks(report):
        return fixes.run_alone()
    if observed is None:
        return None
    if task.reason_category is ReasonCategory.UNHEALTHY_BASELINE:
        return observed.advice if observed.cause is ServiceCause.STILL_BROKEN else None
    if task.verdict in (Verdict.PASSED, Verdict.FAILED):
        return observed.advice
    # A fault that could not be injected, or a confounder, is not cured by the advice for what was observed.
    is_main_reason = bool(task.reasons) and observed.probe in task.reasons[0].probes
    was_idle = task.reason_category is ReasonCategory.NO_EVIDENCE and observed.cause is ServiceCause.NO_TRAFFIC
    return observed.advice if observed.result is ServiceResult.UNKNOWN and (is_main_reason or was_idle) else None


def _was_disturbed_by_other_tasks(report: TaskReport) -> bool:
    """Return whether the main reason for the verdict is that the faults of other experiments may explain a breach."""
    confounders = (reason.facts.get("interference", {}) for reason in report.task.reasons[:1])
    return any(confounder.get("code") == code_of(OtherTasksActive) for confounder in confounders)


def _has_unchecked_work(position: CellPosition, report: TaskReport, outcome: CellOutcome) -> bool:
    observed = _observed(report)
    claims_no_work = outcome in (CellOutcome.NOT_RECOVERED, CellOutcome.UNKNOWN, CellOutcome.NOT_APPLICABLE)
    if observed is None or claims_no_work or _audit_results(report):
        return False
    if position.dependency is None:
        # Without a watched dependency, the calls of requests look like those of jobs. If a service with requests also
        # has jobs, the cells of its dependencies say so.
        return outcome is CellOutcome.RESUMED and observed.requests is None
    return observed.has_unchecked_work or observed.result is ServiceResult.RESUMED


def _audit_results(report: TaskReport) -> set[bool]:
    """Return whether each audit has passed, without those that were not decided."""
    assertions = report.task.service.assertions if report.task.service else ()
    return {audit.passed for audit in assertions if audit.kind == AssertionKind.AUDIT and audit.passed is not None}


def _outage_seconds(position: CellPosition, report: TaskReport) -> float | None:
    is_long_outage = position.fault is FaultKind.DOWN and position.dependency is not None
    runs = [run for step in report.task.steps[:1] for run in step.runs if run.active_ms]
    if report.experiment is None or not (is_long_outage and runs):
        return None
    intervals = merge_intervals((run.active_ms, run.faults_ended_ms) for run in runs)
    seconds = max(end_ms - start_ms for start_ms, end_ms in intervals) / 1000
    planned_seconds = report.experiment.steps[0].duration_seconds
    return planned_seconds if seconds > planned_seconds - _LOG_DELAY_SECONDS else max(1, round(seconds))


def _has_idle_link(position: CellPosition, report: TaskReport) -> bool:
    """Return whether a short outage lacks a verdict only because a healthy service does not use the link.

    `init` keeps this one event for such a link, since some services exit when an idle connection is closed.
    """
    task = report.task
    observed = _observed(report)
    if position.fault is not FaultKind.SHORT_OUTAGE or not (task.service and observed and observed.is_link_idle):
        return False
    lacks_only_calls = (
        task.status is TaskStatus.COMPLETED
        and task.reason_category is ReasonCategory.NO_EVIDENCE
        and any(reason.is_of(FaultAffectedNothing) or reason.is_of(ServiceFinding) for reason in task.reasons[:1])
        and not task.service.inconclusive_reason
        and all(assertion.passed for assertion in task.service.assertions)
    )
    checks = (probe for probe in report.probes if probe_traits(probe.type).samples is not SampleKind.SERVICE_ACTIVITY)
    return lacks_only_calls and not observed.restarts and not any(_has_failed(report, probe) for probe in checks)


def _why_unknown(report: TaskReport) -> CellFinding:
    if _has_reason(report, DependencyStayedDown):
        return CellFinding.DEPENDENCY_STAYED_DOWN
    if report.task.reason_category is ReasonCategory.UNHEALTHY_BASELINE:
        return CellFinding.SLOW_BEFORE if _was_only_slow(report) else CellFinding.UNHEALTHY_BEFORE
    observed = _observed(report)
    if observed and (observed.cause in _SIGNS_OF_STOPPED_WORK or observed.result is ServiceResult.NOT_RECOVERED):
        return CellFinding.MAY_HAVE_STOPPED
    has_ended_cleanly = report.task.status is TaskStatus.COMPLETED
    if has_ended_cleanly and _has_reason(report, NoOpenConnection):
        return CellFinding.NO_OPEN_CONNECTION
    return CellFinding.INCONCLUSIVE


def _was_only_slow(report: TaskReport) -> bool:
    """Return whether checks failed, and all of them got the right response too late."""
    failures = [reported.failure for probe in report.probes for reported in probe.failures]
    return bool(failures) and all(map(_is_slow, failures))


def _is_slow(failure: ProbeFailure) -> bool:
    return isinstance(failure.cause if isinstance(failure, SequenceFailed) else failure, SlowResponse)


def _has_switch_errors(report: TaskReport) -> bool:
    return any(reason.is_of(RedirectErrorsIgnored) for reason in report.task.reasons)


def _judge_passed(position: CellPosition, report: TaskReport) -> tuple[CellOutcome, CellFinding | None]:
    """Tell a service that was unharmed from one that recovered. Probes also run while they need not pass."""
    observed = _observed(report)
    definitions = report.experiment.steady_state if report.experiment else ()
    instance_names = {probe.name for probe in definitions if probe.source_nodes is SourcePolicy.TARGETS}
    checks = [probe for probe in report.probes if probe_traits(probe.type).samples is not SampleKind.SERVICE_ACTIVITY]
    outside_checks = [probe for probe in checks if probe.name not in instance_names]
    has_instance_failed = any(_has_failed(report, probe) for probe in checks if probe.name in instance_names)
    is_instance_cut_off = position.dependency is None
    if observed and observed.restarts:
        return CellOutcome.DEGRADED, CellFinding.RESTARTED
    if observed and observed.cause is ServiceCause.DEPENDENCY_AVOIDED:
        return CellOutcome.DEGRADED, CellFinding.DEPENDENCY_AVOIDED
    if any(_has_failed(report, probe) for probe in outside_checks):
        return CellOutcome.DEGRADED, CellFinding.SLOW_FAILOVER if is_instance_cut_off else None
    if has_instance_failed:
        if not is_instance_cut_off:
            return CellOutcome.DEGRADED, CellFinding.ONLY_INSTANCE_DEGRADED if outside_checks else None
        # The instance serves these pages and was really gone, so the other instances have taken over.
        if outside_checks and all(_was_watching(report, probe) for probe in outside_checks):
            return CellOutcome.SURVIVED, None
    if observed is None:
        return CellOutcome.UNKNOWN, CellFinding.NOT_OBSERVED
    outcome = _OUTCOMES[observed.result]
    return outcome, CellFinding.INCONCLUSIVE if outcome is CellOutcome.UNKNOWN else None


def _has_failed(report: TaskReport, probe: ReportedProbe) -> bool:
    """Return whether a probe failed a check from the first fault on, other than at the end of a redirect."""
    task = report.task
    recovery_ms = task.service.time_to_recovery_ms if task.service else None
    until_ms = None
    is_lagging = probe_traits(probe.type).source is EvidenceSource.MONITORING
    if _has_switch_errors(report) and recovery_ms is not None and not is_lagging:
        # A redirect lasts at least until the recovery is confirmed.
        until_ms = report.faults_ended_ms + recovery_ms + int(1000 * CONFIRMATION_SECONDS)
    return ProbeState.BAD in _states_since_fault(report, probe, until_ms)


def _was_watching(report: TaskReport, probe: ReportedProbe) -> bool:
    """Return whether a probe had results during the faults, and was never unable to run."""
    states_during_faults = _states_since_fault(report, probe, report.faults_ended_ms)
    return ProbeState.OK in states_during_faults and ProbeState.UNKNOWN not in _states_since_fault(report, probe)


def _states_since_fault(
    report: TaskReport, probe: ReportedProbe, until_ms: int | None = None
) -> set[ProbeState | None]:
    first = max(0, _first_fault_ms(report) - report.start_ms) // report.interval_ms
    end = None if until_ms is None else (until_ms - report.start_ms) // report.interval_ms
    return set(probe.states[first:end])


def _first_fault_ms(report: TaskReport) -> int:
    starts = (run.active_ms for step in report.task.steps for run in step.runs if run.active_ms)
    return min(starts, default=report.task.started_ms)


def _judge_failed(position: CellPosition, report: TaskReport) -> tuple[CellOutcome, CellFinding]:
    task = report.task
    observed = _observed(report)
    # The time to recovery concerns only the faults, and the end of a redirect follows them.
    if switch := next((reason for reason in task.reasons if reason.stands_for(NotRecoveredFromRedirect)), None):
        is_abridged = not switch.is_of(NotRecoveredFromRedirect)
        if is_abridged or switch.facts.get("evidence"):
            return CellOutcome.NOT_RECOVERED, CellFinding.STAYED_BROKEN
        return CellOutcome.DEGRADED, CellFinding.RECOVERED_LATE
    is_healthy_again = task.service is not None and task.service.time_to_recovery_ms is not None
    if _has_reason(report, NotRecoveredUnderFault):
        return (
            CellOutcome.NOT_RECOVERED,
            CellFinding.STUCK_UNDER_FAULT if is_healthy_again else CellFinding.STAYED_BROKEN,
        )
    missed_deadline = _has_reason(report, NotRecovered) or bool(
        observed and observed.result is ServiceResult.NOT_RECOVERED
    )
    if missed_deadline and not is_healthy_again:
        return CellOutcome.NOT_RECOVERED, CellFinding.STAYED_BROKEN
    was_seen_late = observed is not None and observed.cause is ServiceCause.RECOVERED_LATE
    if missed_deadline or was_seen_late or _has_reason(report, RecoveredLate):
        return CellOutcome.DEGRADED, CellFinding.RECOVERED_LATE
    if False in _audit_results(report):
        outcome, _ = _judge_passed(position, report)
        return CellOutcome.DEGRADED if outcome is CellOutcome.SURVIVED else outcome, CellFinding.LOST_WRITES
    return CellOutcome.DEGRADED if is_healthy_again else CellOutcome.UNKNOWN, CellFinding.REQUESTS_FAILED
