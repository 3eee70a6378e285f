"""Tests of the result matrix: its cells, its wording and its reports."""

from collections.abc import Callable
from typing import Any, get_args

import pytest
from msgspec.structs import replace

from raftchaos.common.errors import UsageError
from raftchaos.common.schema.reason import NameSample
from raftchaos.common.verdict import Verdict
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
from raftchaos.experiments.reasons.assertions import DefectiveWrites, WritesVerified
from raftchaos.experiments.reasons.execution import (
    ErrorsDoNotApply,
    FaultAffectedNothing,
    FaultMissedService,
    MissedBecause,
    NoOpenConnection,
)
from raftchaos.experiments.reasons.explanation import AnyReason
from raftchaos.experiments.reasons.observations import FailedChecks, OutageTooLong
from raftchaos.experiments.reasons.redirect import NotRecoveredFromRedirect, RedirectErrorsIgnored
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, ServiceResult, Suspect
from raftchaos.experiments.reasons.steady_state import (
    Confounded,
    NotRecovered,
    NotRecoveredUnderFault,
    OtherTasksActive,
)
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.measurements.probe_failures import ProbeFailure, ResponseTimeout, SlowResponse, UnexpectedStatus
from raftchaos.probes.spec.resolved import SourcePolicy
from raftchaos.reports import fixes
from raftchaos.reports.junit import Status
from raftchaos.suites.report import formats, labels, matrix_text
from raftchaos.suites.report.history_text import history_notes
from raftchaos.verdicts.assembly.task_views import reason_view
from raftchaos.verdicts.report.junit import experiment_suite
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.results.tasks import AssertionOutcome, ObservedService
from raftchaos.verdicts.results.timeline import ProbeState
from raftchaos.verdicts.wording.service_sentences import advise_on_miss
from tests.support.report.dependency_reports import Check, database_report
from tests.support.report.judged_cells import observed_service, shown_cell
from tests.support.report.suite_runs import view_of

DOWN = CellPosition("shop", "db", FaultKind.DOWN)
CUT_OFF = CellPosition("shop", None, FaultKind.DOWN)
UNAVAILABLE = UnexpectedStatus(503, ("2xx",))
BROKEN = database_report(Check(UNAVAILABLE), Check(UNAVAILABLE))


def observation(result: ServiceResult, cause: ServiceCause, **facts: Any) -> ObservedService:
    return observed_service(ServiceFinding("service shop", result, cause, dependency="db", **facts))


WELL = observation(ServiceResult.SURVIVED, ServiceCause.REQUESTS_WELL)
RESUMED = observation(ServiceResult.RESUMED, ServiceCause.WORK_RESUMED, has_unchecked_work=True)


def recovered(verdict: Verdict, failure: ProbeFailure | None, observed: ObservedService | None = WELL) -> TaskReport:
    report = with_service(database_report(Check(failure)), time_to_recovery_ms=0, observed=observed)
    return replace(report, task=replace(report.task, verdict=verdict))


def with_service(report: TaskReport, **fields: Any) -> TaskReport:
    assert report.task.service is not None
    return replace(report, task=replace(report.task, service=replace(report.task.service, **fields)))


def advice_on(report: TaskReport) -> str:
    advice = advice_for(shown_cell(DOWN, report))
    assert advice is not None
    return advice


def advice_for(cell: MatrixCell) -> str | None:
    """Return the fix of a cell's weakness, or else the advice of its remark."""
    remark = matrix_text.remark_on(cell)
    return next((failure.fix for failure in view_of([cell]).summary.failures), remark and remark.advice)


@pytest.mark.parametrize(
    ("verdict", "failure", "observed", "outcome", "finding"),
    [
        (Verdict.PASSED, None, WELL, CellOutcome.SURVIVED, None),
        (Verdict.PASSED, None, RESUMED, CellOutcome.RESUMED, None),
        (
            Verdict.PASSED,
            None,
            observation(ServiceResult.DEGRADED, ServiceCause.ANSWERS_FAILED),
            CellOutcome.DEGRADED,
            None,
        ),
        (Verdict.PASSED, UNAVAILABLE, WELL, CellOutcome.DEGRADED, None),
        (Verdict.PASSED, UNAVAILABLE, None, CellOutcome.DEGRADED, None),
        (Verdict.FAILED, UNAVAILABLE, WELL, CellOutcome.DEGRADED, CellFinding.REQUESTS_FAILED),
        (Verdict.INCONCLUSIVE, None, WELL, CellOutcome.UNKNOWN, CellFinding.INCONCLUSIVE),
    ],
)
def test_a_cell_follows_from_the_verdict_the_checks_and_the_observation(
    verdict: Verdict,
    failure: ProbeFailure | None,
    observed: ObservedService | None,
    outcome: CellOutcome,
    finding: CellFinding | None,
) -> None:
    cell = shown_cell(DOWN, recovered(verdict, failure, observed))
    assert (cell.outcome, cell.finding, cell.verdict, cell.is_service_broken) == (outcome, finding, verdict, False)
    assert (advice_for(cell) is None) == (verdict is Verdict.PASSED)


@pytest.mark.parametrize(
    ("failure", "finding", "is_broken"),
    [
        (UNAVAILABLE, CellFinding.UNHEALTHY_BEFORE, True),
        (ResponseTimeout(10), CellFinding.UNHEALTHY_BEFORE, True),
        (SlowResponse(1500, 1000), CellFinding.SLOW_BEFORE, False),
    ],
)
def test_a_slow_baseline_is_not_a_broken_service(failure: ProbeFailure, finding: CellFinding, is_broken: bool) -> None:
    report = recovered(Verdict.INCONCLUSIVE, failure)
    task = replace(report.task, reason_category=ReasonCategory.UNHEALTHY_BASELINE)
    cell = shown_cell(DOWN, replace(report, task=task))
    assert (cell.outcome, cell.finding, cell.is_service_broken) == (CellOutcome.UNKNOWN, finding, is_broken)


@pytest.mark.parametrize(
    ("verdict", "result", "cause", "outcome"),
    [
        (Verdict.PASSED, ServiceResult.DEGRADED, ServiceCause.DEPENDENCY_AVOIDED, CellOutcome.DEGRADED),
        (Verdict.INCONCLUSIVE, ServiceResult.UNKNOWN, ServiceCause.SERVER_SLOW, CellOutcome.UNKNOWN),
    ],
)
def test_a_service_that_is_not_broken_is_neither_restarted_nor_skipped(
    verdict: Verdict, result: ServiceResult, cause: ServiceCause, outcome: CellOutcome
) -> None:
    report = recovered(verdict, None, observation(result, cause))
    assert (shown_cell(DOWN, report).outcome, shown_cell(DOWN, report).broken_service) == (outcome, None)
    assert "Restart" not in advice_on(report)


def test_a_cell_counts_the_requests_of_the_source_that_saw_more_harm() -> None:
    crash = observation(ServiceResult.DEGRADED, ServiceCause.CRASHED, is_failure=True, count=5)
    seen = RequestCounts(total=400, failed=77)
    cell = shown_cell(DOWN, recovered(Verdict.FAILED, UNAVAILABLE, replace(crash, requests=seen)))
    assert (cell.harm, cell.requests) == (Harm.CRASHED, seen)
    under_tls = shown_cell(DOWN, recovered(Verdict.PASSED, SlowResponse(1500, 1000), RESUMED)).requests
    assert under_tls is not None
    assert under_tls.failed == 0 < under_tls.late < under_tls.total


def test_the_counts_name_their_source_and_leave_out_the_errors_that_did_not_count() -> None:
    seen = RequestCounts(total=400, failed=3)
    restarted = observation(ServiceResult.DEGRADED, ServiceCause.RESTARTED, restarts=1)
    report = recovered(Verdict.PASSED, UNAVAILABLE, replace(restarted, requests=seen))
    remark = matrix_text.remark_on(shown_cell(DOWN, report))
    assert remark is not None
    assert "that the experiment itself sent" in remark.text
    cell = shown_cell(DOWN, with_reason(report, RedirectErrorsIgnored(at_start=0, at_end=8)))
    assert (cell.requests, cell.are_own_requests) == (seen, False)


def test_a_long_outage_has_the_length_that_was_tried() -> None:
    report = recovered(Verdict.FAILED, UNAVAILABLE)
    (step,) = report.task.steps
    runs = tuple(replace(run, target_lost_ms=run.active_ms + 3200) for run in step.runs)
    cut_short = replace(report, task=replace(report.task, steps=(replace(step, runs=runs),)))
    assert shown_cell(DOWN, cut_short).outage_seconds == 3


def test_a_failover_without_an_open_connection_is_neither_survived_nor_failed() -> None:
    report = recovered(Verdict.INCONCLUSIVE, None)
    task = replace(
        report.task, status=TaskStatus.COMPLETED, reasons=(reason_view(NoOpenConnection("dead_connections", "silent")),)
    )
    cell = shown_cell(CellPosition("shop", "db", FaultKind.FAILOVER), replace(report, task=task))
    assert (cell.outcome, cell.is_service_broken) == (CellOutcome.NOT_APPLICABLE, False)
    assert matrix_text.remark_on(cell) is not None


@pytest.mark.parametrize(
    ("verdict", "outcome"), [(Verdict.INCONCLUSIVE, CellOutcome.NOT_APPLICABLE), (Verdict.PASSED, CellOutcome.RESUMED)]
)
def test_errors_that_do_not_apply_are_named_as_unchecked(verdict: Verdict, outcome: CellOutcome) -> None:
    report = recovered(verdict, None, RESUMED)
    task = replace(report.task, reasons=(reason_view(ErrorsDoNotApply("redis_error", "errors", "encrypts")),))
    cell = shown_cell(DOWN, replace(report, task=task))
    assert (cell.outcome, matrix_text.remark_on(cell)) == (outcome, None)
    assert any("encrypts its calls" in note for note in matrix_text.build_table([cell]).notes)


def without_evidence(report: TaskReport, reason: FaultAffectedNothing | FaultMissedService) -> TaskReport:
    report = with_reason(report, reason)
    task = replace(report.task, status=TaskStatus.COMPLETED, reason_category=ReasonCategory.NO_EVIDENCE)
    return replace(report, task=task)


@pytest.mark.parametrize("cause", get_args(MissedBecause))
def test_a_fault_that_missed_the_service_is_inconclusive_with_advice(cause: MissedBecause) -> None:
    report = without_evidence(recovered(Verdict.INCONCLUSIVE, None, RESUMED), FaultMissedService("fault", "one", cause))
    cell = shown_cell(DOWN, report)
    assert (cell.outcome, cell.is_service_broken, cell.advice) == (CellOutcome.UNKNOWN, False, advise_on_miss(cause))


def test_the_outage_of_an_idle_link_is_inconclusive_with_advice() -> None:
    finding = ServiceFinding("service shop", ServiceResult.UNKNOWN, ServiceCause.FAULT_NOT_MET, dependency="db")
    report = recovered(Verdict.INCONCLUSIVE, None, observed_service(finding, Suspect.IDLE_LINK))
    report = without_evidence(report, FaultAffectedNothing("packet_reject", "outage 1", ""))
    cell = shown_cell(replace(DOWN, fault=FaultKind.SHORT_OUTAGE), report)
    assert (cell.outcome, cell.is_service_broken) == (CellOutcome.UNKNOWN, False)
    assert "made no call to db" in cell.advice


def test_an_instance_whose_pages_decide_its_cell_is_not_said_to_have_jobs() -> None:
    assert shown_cell(CUT_OFF, recovered(Verdict.PASSED, None, RESUMED)).has_unchecked_work
    assert not shown_cell(CUT_OFF, recovered(Verdict.PASSED, UNAVAILABLE, RESUMED)).has_unchecked_work
    assert shown_cell(DOWN, recovered(Verdict.PASSED, UNAVAILABLE, RESUMED)).has_unchecked_work


def test_a_proxy_under_tls_is_not_said_to_have_jobs() -> None:
    report = recovered(Verdict.PASSED, None, observation(ServiceResult.RESUMED, ServiceCause.WORK_RESUMED))
    assert not any(shown_cell(position, report).has_unchecked_work for position in (CUT_OFF, DOWN))


def test_an_instance_that_serves_requests_is_not_said_to_have_jobs() -> None:
    report = recovered(Verdict.PASSED, None, replace(RESUMED, requests=RequestCounts(total=40)))
    assert not shown_cell(CUT_OFF, report).has_unchecked_work
    assert shown_cell(DOWN, report).has_unchecked_work


def test_neither_survival_nor_recovery_is_claimed_without_evidence() -> None:
    unobserved = shown_cell(DOWN, recovered(Verdict.PASSED, None, observed=None))
    assert (unobserved.outcome, unobserved.verdict) == (CellOutcome.UNKNOWN, Verdict.INCONCLUSIVE)
    assert shown_cell(DOWN, database_report(Check(UNAVAILABLE))).outcome is CellOutcome.UNKNOWN


@pytest.mark.parametrize(
    ("cause", "stops_the_run"),
    [(ServiceCause.FAULT_NOT_MET, False), (ServiceCause.WORK_NOT_SEEN, False), (ServiceCause.PROCESS_MISSING, True)],
)
def test_a_cell_that_could_not_tell_says_why(cause: ServiceCause, stops_the_run: bool) -> None:
    observed = observation(ServiceResult.UNKNOWN, cause)
    report = recovered(Verdict.INCONCLUSIVE, None, observed)
    assert advice_on(report) != observed.advice  # Another reason has decided the verdict.
    report = with_reason(report, ServiceFinding(observed.probe, observed.result, cause))
    remark = matrix_text.remark_on(shown_cell(DOWN, report))
    assert remark is not None
    assert (observed.text in remark.text, remark.advice) == (True, observed.advice)
    assert shown_cell(DOWN, report).is_service_broken == stops_the_run


@pytest.mark.parametrize(
    ("cause", "stops_the_run"),
    [(ServiceCause.REQUESTS_HUNG, False), (ServiceCause.NOT_RECONNECTED, True), (ServiceCause.EXITED, True)],
)
def test_a_failure_beside_another_experiment_is_to_be_repeated_alone(cause: ServiceCause, stops_the_run: bool) -> None:
    observed = observation(ServiceResult.UNKNOWN, cause)
    failure = ServiceFinding(observed.probe, ServiceResult.NOT_RECOVERED, cause, is_failure=True)
    reason = Confounded(failure, OtherTasksActive(NameSample(("other",), 1)))
    report = with_reason(recovered(Verdict.INCONCLUSIVE, None, observed), reason)
    assert advice_on(report) == fixes.run_alone()
    assert shown_cell(DOWN, report).is_service_broken == stops_the_run


@pytest.mark.parametrize(
    ("cause", "fix"),
    [
        (ServiceCause.EXITED, fixes.keep_running),
        (ServiceCause.WORK_STOPPED, fixes.resume_work),
        (ServiceCause.NOT_RECONNECTED, fixes.keep_reconnecting),
    ],
)
def test_a_broken_service_gets_the_advice_for_its_cause(cause: ServiceCause, fix: Callable[[str], str]) -> None:
    observed = observation(ServiceResult.NOT_RECOVERED, cause, is_failure=True)
    report = with_service(recovered(Verdict.FAILED, None, observed), time_to_recovery_ms=None)
    assert shown_cell(DOWN, report).is_service_broken
    assert advice_on(report).endswith(fix("db"))


@pytest.mark.parametrize("failure", [UNAVAILABLE, ResponseTimeout(10)])
def test_a_failed_page_gets_the_advice_of_its_own_report(failure: ProbeFailure) -> None:
    report = recovered(Verdict.FAILED, failure)
    cell = shown_cell(DOWN, report)
    assert advice_on(report) == f"Fix in shop: {cell.advice}"
    assert " ".join((str(cell.advice), *cell.alternatives)) == report.diagnoses[0].advice


def test_a_service_that_only_the_revert_has_cured_did_not_recover_but_needs_no_restart() -> None:
    outage = OutageTooLong(FailedChecks("issues", 6, 6, UNAVAILABLE), 6000)
    report = with_reason(recovered(Verdict.FAILED, UNAVAILABLE), NotRecoveredUnderFault("failover", 130, outage))
    cell = shown_cell(replace(DOWN, fault=FaultKind.FAILOVER), report)
    assert (labels.cell_label(cell), cell.is_service_broken) == ("✗ did not recover, 10 errors", False)
    assert advice_on(report) == f"Fix in shop: {fixes.leave_old_connections('db')}"
    assert shown_cell(DOWN, with_service(report, time_to_recovery_ms=None)).is_service_broken


@pytest.mark.parametrize("verdict", [Verdict.PASSED, Verdict.FAILED, Verdict.INCONCLUSIVE])
def test_a_restart_is_always_shown(verdict: Verdict) -> None:
    observed = observation(ServiceResult.DEGRADED, ServiceCause.RESTARTED, restarts=2)
    cell = shown_cell(DOWN, recovered(verdict, None, observed))
    assert "restarted" in labels.cell_label(cell)
    assert advice_for(cell) is not None


@pytest.mark.parametrize(
    ("audit_passed", "label", "is_unchecked"),
    [(None, "resumed (10 s)", True), (True, "resumed (10 s)", False), (False, "✗ failed audit (10 s)", False)],
)
def test_only_an_audit_checks_the_jobs_of_a_worker(audit_passed: bool | None, label: str, is_unchecked: bool) -> None:
    report = recovered(Verdict.FAILED if audit_passed is False else Verdict.PASSED, None, RESUMED)
    audit = AssertionOutcome("audit", audit_passed, "", AssertionKind.AUDIT)
    table = matrix_text.build_table([shown_cell(DOWN, with_service(report, assertions=(audit,)))])
    assert table.rows == [["shop → db", label]]
    assert any("whether shop lost jobs" in note for note in table.notes) == is_unchecked


def test_a_failed_audit_is_not_called_an_assertion() -> None:
    audit = AssertionOutcome("audit", False, "", AssertionKind.AUDIT)
    report = with_service(recovered(Verdict.FAILED, None, RESUMED), assertions=(audit,))
    report = with_reason(report, WritesVerified("jobs", 9, 0, 0, True, lost=DefectiveWrites(1, ((5, 5),), 0, 0)))
    cell = shown_cell(DOWN, replace(report, task=replace(report.task, reason_category=ReasonCategory.ASSERTION)))
    assert str(cell.explanation).startswith("of 9 confirmed writes")


@pytest.mark.parametrize("earlier_verdict", [Verdict.PASSED, Verdict.FAILED])
def test_a_pass_after_a_failure_is_not_presented_as_a_fix(earlier_verdict: Verdict) -> None:
    earlier = PastResult("task-1", 0, earlier_verdict, CellOutcome.RESUMED)
    cell = replace(shown_cell(DOWN, recovered(Verdict.PASSED, None, RESUMED)), earlier=earlier)
    notes = " ".join(history_notes([cell]))
    has_failed = earlier_verdict is Verdict.FAILED
    assert ("it failed, in the task task-1" in notes) == has_failed
    assert ("One pass does not show" in notes) == has_failed


def test_a_service_that_misses_a_new_address_is_told_to_look_it_up_again() -> None:
    advice = advice_for(shown_cell(replace(DOWN, fault=FaultKind.NEW_ADDRESS), BROKEN))
    assert advice is not None
    assert advice.endswith(fixes.resolve_again("db"))


def test_an_instance_that_degrades_counts_unless_it_was_cut_off() -> None:
    report = recovered(Verdict.PASSED, None, RESUMED)
    assert shown_cell(CUT_OFF, report).outcome is CellOutcome.RESUMED  # The page may not need the instance.
    assert report.experiment is not None
    definition = replace(report.experiment.steady_state[0], name="instance", source_nodes=SourcePolicy.TARGETS)
    results = replace(recovered(Verdict.PASSED, UNAVAILABLE).probes[0], name="instance")
    experiment = replace(report.experiment, steady_state=(*report.experiment.steady_state, definition))
    report = replace(report, experiment=experiment, probes=(*report.probes, results))
    assert shown_cell(DOWN, report).finding is CellFinding.ONLY_INSTANCE_DEGRADED
    assert shown_cell(CUT_OFF, report).outcome is CellOutcome.SURVIVED
    unwatched = replace(report, probes=(replace(report.probes[0], states=()), results))
    assert shown_cell(CUT_OFF, unwatched).outcome is CellOutcome.RESUMED
    only_instance = shown_cell(DOWN, replace(report, probes=(results, *report.probes[1:-1])))
    assert (only_instance.outcome, only_instance.finding) == (CellOutcome.DEGRADED, None)


@pytest.mark.parametrize(("later_outage_ms", "mentions"), [(6000, 1), (9000, 2)])
def test_the_same_evidence_of_a_service_that_never_recovered_is_given_once(later_outage_ms: int, mentions: int) -> None:
    checks = FailedChecks("issues", 6, 6, UNAVAILABLE)
    reasons = (
        NotRecoveredUnderFault("failover", 130, OutageTooLong(checks, 6000)),
        NotRecovered(90, OutageTooLong(checks, later_outage_ms)),
    )
    report = replace(BROKEN, task=replace(BROKEN.task, reasons=tuple(map(reason_view, reasons))))
    explanation = shown_cell(DOWN, report).explanation
    assert "had not recovered 90 s after the last fault" in explanation
    assert explanation.count("was failing for") == mentions


def with_reason(report: TaskReport, reason: AnyReason) -> TaskReport:
    return replace(report, task=replace(report.task, reasons=(reason_view(reason),)))


@pytest.mark.parametrize("at_end", [False, True])
def test_a_service_is_broken_by_a_switch_unless_it_recovered_late(at_end: bool) -> None:
    report = recovered(Verdict.FAILED, None) if at_end else BROKEN
    outage = OutageTooLong(FailedChecks("issues", 6, 6, UNAVAILABLE), 6000)
    broken = shown_cell(DOWN, with_reason(report, NotRecoveredFromRedirect(at_end, 60, outage)))
    assert (broken.outcome, broken.is_service_broken) == (CellOutcome.NOT_RECOVERED, True)
    late = shown_cell(DOWN, with_reason(report, NotRecoveredFromRedirect(at_end, 60)))
    assert (late.outcome, late.is_service_broken) == (CellOutcome.DEGRADED, False)


@pytest.mark.parametrize(("failure", "outcome"), [(None, CellOutcome.SURVIVED), (UNAVAILABLE, CellOutcome.DEGRADED)])
def test_errors_at_the_end_of_a_redirect_do_not_count(failure: ProbeFailure | None, outcome: CellOutcome) -> None:
    report = with_reason(recovered(Verdict.PASSED, failure), RedirectErrorsIgnored(at_start=0, at_end=1))
    probe = replace(report.probes[0], states=(*report.probes[0].states, ProbeState.BAD, ProbeState.OK))
    assert shown_cell(DOWN, replace(report, probes=(probe,))).outcome is outcome


def test_the_table_mentions_the_errors_of_a_redirect() -> None:
    report = recovered(Verdict.PASSED, None)
    disturbed = with_reason(report, RedirectErrorsIgnored(at_start=4, at_end=5))
    cells = [shown_cell(DOWN, report), shown_cell(replace(DOWN, fault=FaultKind.ERRORS), disturbed)]
    assert "did not count: shop → db, errors." in " ".join(matrix_text.build_table(cells).notes)


def untested(experiment: str, position: CellPosition) -> MatrixCell:
    return MatrixCell(position=position, experiment=experiment, outcome=CellOutcome.NOT_TESTED)


def test_the_table_tells_an_experiment_that_has_not_run_from_an_event_that_does_not_apply() -> None:
    cells = [untested("later", CUT_OFF), untested("next", replace(DOWN, fault=FaultKind.FAILOVER))]
    table = matrix_text.build_table([*cells, shown_cell(DOWN, BROKEN)])
    assert table.headers == ["dependency", "long outage", "failover", "cut off"]
    assert table.rows == [
        ["shop → db", "✗ did not recover (10 s), 20 errors", "not run", ""],
        ["shop: one instance", "", "", "not run"],
    ]


def test_an_instance_is_no_long_outage_and_leaves_no_gap() -> None:
    table = matrix_text.build_table([untested("a", CUT_OFF), untested("b", replace(DOWN, fault=FaultKind.SLOW))])
    assert table.headers == ["dependency", "slow", "cut off"]
    assert not any("`init`" in note for note in table.notes)


@pytest.mark.parametrize("form", ["html", "markdown", "junit"])
def test_each_report_has_the_cells_and_the_advice(form: str) -> None:
    cells = [shown_cell(replace(DOWN, dependency="<db>"), BROKEN), untested("later", CUT_OFF)]
    document = formats.render_suite_run(view_of(cells), form, [BROKEN])
    for expected in ("Requests keep failing", "not run", "long outage", "Restart shop", "discard broken connections"):
        assert expected in document
    assert "<db>" not in document


@pytest.mark.parametrize("form", ["html", "markdown"])
def test_the_report_has_the_details_of_each_experiment(form: str) -> None:
    document = formats.render_suite_run(view_of([shown_cell(DOWN, BROKEN)]), form, [BROKEN])
    for expected in (f"{BROKEN.task.name}: failed", "Why it failed", "Calls through the proxies", BROKEN.task.id):
        assert expected in document


def test_annotations_give_the_position() -> None:
    assert [CellPosition.from_annotations(position.to_annotations()) for position in (DOWN, CUT_OFF)] == [DOWN, CUT_OFF]
    assert CellPosition.from_annotations({"owner": "ann"}) is None
    with pytest.raises(UsageError, match="slow, errors, short-outage"):
        CellPosition.from_annotations({"raftchaos.io/service": "shop"})


def test_junit_passes_a_service_probe_only_if_it_has_seen_something() -> None:
    statuses = []
    for observed in (WELL, observation(ServiceResult.UNKNOWN, ServiceCause.STILL_OBSERVING), None):
        report = recovered(Verdict.PASSED, None, observed)
        report = replace(report, probes=(replace(report.probes[0], name="watch", type="service"),))
        statuses += [case.result.status for case in experiment_suite(report).cases if "watch" in case.name]
    assert statuses == [Status.PASSED, Status.SKIPPED, Status.SKIPPED]
