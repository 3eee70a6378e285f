"""Tests that a report shows what clients saw, and that its advice follows the evidence rather than the fault."""

import pytest
from junitparser import JUnitXml
from msgspec.structs import replace

from raftchaos.cli.views.output import render
from raftchaos.cli.views.task import task_parts
from raftchaos.cluster.state.dependency_calls import DependencyUse
from raftchaos.cluster.state.evaluation import Evaluation, StoredAssertionResult
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.assertions import (
    AssertionReason,
    FaultDetected,
    ProbeRecovered,
    RetryAmplification,
    SuccessRate,
)
from raftchaos.experiments.reasons.observations import FailedChecks, OutageTooLong
from raftchaos.experiments.reasons.steady_state import (
    AfterOneShotFault,
    FaultsSurvived,
    MultiStepExposure,
    NotRecovered,
    RecoveredLate,
)
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.measurements import probe_failures as failures
from raftchaos.measurements.call_units import CallUnit
from raftchaos.measurements.traffic_bucket import StatusCounts
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe
from raftchaos.reports.formats import FORMATS
from raftchaos.reports.text import format_timestamp
from raftchaos.verdicts.evaluation.samples import ProbeSample
from raftchaos.verdicts.report import render_reports
from raftchaos.verdicts.report.advice import advice_for
from raftchaos.verdicts.report.diagnosis import diagnose
from raftchaos.verdicts.report.tables import clients_table, dependencies_table
from raftchaos.verdicts.results import diagnosis as diagnoses
from raftchaos.verdicts.results.diagnosis import Diagnosis
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.task_records.client_traffic import FaultTimes, merge_clients, record_clients
from tests.support.report import experiment_reports
from tests.support.report.dependency_reports import CHECKS_PER_PHASE, RECOVERY_SECONDS, Check, Queries, database_report

SUBJECT = ("GET /issues", ("db",))
TIMEOUT = Check(failures.ResponseTimeout(3.0), 3000)
NINE_SECONDS = Check(failures.SlowResponse(9050.0, 1000.0), 9050)
REFUSED = Check(failures.ConnectRefused(), 1)
SLOW_QUERIES = Queries(50, latency_ms=201.0)
NO_QUERIES = Queries(0)
CUT_OFF = failures.IncompleteBody("missingEnd", "[DONE]")
MISSING_TEXT = failures.TextNotFound("<html>", "</html>")


def status(code: int, redirect: str | None = None) -> Check:
    return Check(failures.UnexpectedStatus(code, ("2xx",), redirect), 5)


def diagnoses_of(report: TaskReport) -> list[Diagnosis]:
    return [reported.diagnosis for reported in report.diagnoses]


@pytest.mark.parametrize(
    ("check", "expected"),
    [
        (TIMEOUT, diagnoses.NoTimeout(*SUBJECT, 3000.0, was_answered=False)),
        (status(500), diagnoses.UnhandledError(*SUBJECT, "500")),
        (Check(failures.ClosedWithoutResponse()), diagnoses.UnhandledError(*SUBJECT, None)),
        (status(503), diagnoses.NoFallback(*SUBJECT, 503)),
        (status(401), diagnoses.WrongStatus(*SUBJECT, "401", None)),
        (status(302, "/login"), diagnoses.WrongStatus(*SUBJECT, "302", "/login")),
        (Check(MISSING_TEXT), diagnoses.IncompleteResponse(*SUBJECT, MISSING_TEXT)),
        (Check(failures.RedirectChanged(302, "/login", ("/home",))), diagnoses.WrongStatus(*SUBJECT, "302", "/login")),
        (Check(CUT_OFF), diagnoses.IncompleteResponse(*SUBJECT, CUT_OFF)),
        (REFUSED, diagnoses.ProcessExited(*SUBJECT, came_back=True)),
    ],
)
def test_each_kind_of_failure_has_its_own_diagnosis(check: Check, expected: Diagnosis) -> None:
    report = database_report(check, queries_under_faults=NO_QUERIES)
    assert diagnoses_of(report) == [expected]
    assert "GET /issues" in report.diagnoses[0].text
    assert "db" in report.diagnoses[0].text


def test_a_diagnosis_names_the_request_of_a_sequence_that_failed() -> None:
    failure = failures.SequenceFailed(2, "POST /checkout", failures.UnexpectedStatus(500, ("2xx",)))
    assert diagnoses_of(database_report(Check(failure))) == [diagnoses.UnhandledError("POST /checkout", ("db",), "500")]


def test_observed_traffic_counts_a_changed_status_as_the_verdict_does() -> None:
    probe = ResolvedProbe("users", "traffic", {"proxy": "web"}, {"maxErrorRate": 0.01})
    experiment = experiment_reports.task("entry", (probe,)).orchestration
    healthy = [ProbeSample(1000 * second, ((100, 0),)) for second in range(2, 60)]
    rejected = [ProbeSample(1000 * second, ((100, 0),), statuses=StatusCounts(0, 100)) for second in range(62, 72)]
    recorded = record_clients(experiment, FaultTimes(((60_000, 70_000),)), {"users": healthy + rejected}, {}, {})
    (client,) = merge_clients(experiment, [recorded])
    assert client.periods["faults"].failed > 900
    report = replace(database_report(status(500)), experiment=experiment, clients=(client,))
    assert diagnose(report) == (diagnoses.WrongStatus("the traffic through web", ("db",), "4xx", None),)


def test_the_queries_of_a_prometheus_probe_are_not_reported_as_requests() -> None:
    probe = ResolvedProbe("errors", "prometheus", {"url": "http://127.0.0.1:9090", "query": "up"}, {"equals": 1})
    experiment = experiment_reports.task("entry", (probe,)).orchestration
    checks = [ProbeSample(1000 * second, ((1, 0),)) for second in range(50, 80)]
    recorded = record_clients(experiment, FaultTimes(((60_000, 70_000),)), {"errors": checks}, {}, {})
    (client,) = merge_clients(experiment, [recorded])
    assert client.periods == {}


def test_evidence_that_fits_no_rule_gets_no_diagnosis() -> None:
    assert database_report(Check(failures.HostNotFound())).diagnoses == ()
    assert experiment_reports.passed_report().diagnoses == ()


def test_sequential_queries_explain_an_amplified_delay() -> None:
    report = database_report(NINE_SECONDS, queries_under_faults=SLOW_QUERIES, calls_per_request=45.0)
    assert report.diagnoses[0].text == (
        "A delay of 200 ms at db became 9 s for GET /issues, because one request makes 45 queries in sequence."
    )


@pytest.mark.parametrize(
    ("check", "measured", "claimed"),
    [(NINE_SECONDS, None, None), (NINE_SECONDS, 3.0, None), (NINE_SECONDS, 300.0, None), (TIMEOUT, 45.0, 45.0)],
)
def test_the_calls_per_request_are_blamed_only_if_they_explain_the_delay(
    check: Check, measured: float | None, claimed: float | None
) -> None:
    (diagnosis,) = diagnoses_of(database_report(check, queries_under_faults=SLOW_QUERIES, calls_per_request=measured))
    assert isinstance(diagnosis, diagnoses.LatencyAmplified)
    assert diagnosis.calls_per_request == claimed


def test_calls_that_escaped_the_fault_do_not_lower_the_delay_per_call() -> None:
    mixed_queries = Queries(120, latency_ms=201.0, undelayed=63)
    (diagnosis,) = diagnoses_of(database_report(TIMEOUT, queries_under_faults=mixed_queries))
    assert isinstance(diagnosis, diagnoses.LatencyAmplified)
    assert diagnosis.delay_per_call_ms == pytest.approx(200, rel=0.05)


def test_waiting_for_one_slow_call_is_not_amplification() -> None:
    (diagnosis,) = diagnoses_of(database_report(NINE_SECONDS, queries_under_faults=Queries(10, latency_ms=9000.0)))
    assert isinstance(diagnosis, diagnoses.NoTimeout)


@pytest.mark.parametrize(
    "queries", [Queries(400, latency_ms=16.0, undelayed=300, held=8), Queries(84, failed=4, latency_ms=16.0)]
)
def test_the_backlog_behind_calls_that_hang_is_not_amplification(queries: Queries) -> None:
    (diagnosis,) = diagnoses_of(database_report(TIMEOUT, queries_under_faults=queries, calls_per_request=11.0))
    assert isinstance(diagnosis, diagnoses.NoTimeout)


def test_a_request_whose_calls_are_unknown_is_named_beside_the_background() -> None:
    (note,) = dependencies_table(database_report(TIMEOUT, use=DependencyUse.UNKNOWN)).notes
    assert "GET /issues" in note


def test_the_advice_for_a_clean_error_does_not_disable_the_check_of_recovery() -> None:
    (diagnosis,) = database_report(status(503)).diagnoses
    assert "during: [before, after]" in diagnosis.advice
    assert "expect.status" not in diagnosis.advice


def failed_assertion(kind: AssertionKind, reason: AssertionReason) -> Evaluation:
    survived = FaultsSurvived(MultiStepExposure(1, 10_000), "issues", False, 10, 10, 0, 5.0)
    return Evaluation(assertions=(StoredAssertionResult("claim", kind, reason, passed=False),), fault_summary=survived)


NOT_RECOVERED = NotRecovered(RECOVERY_SECONDS, OutageTooLong(FailedChecks("issues", 10, 10), 10_000))
RECOVERED_LATE = RecoveredLate(9000, RECOVERY_SECONDS)


@pytest.mark.parametrize("reason", [NOT_RECOVERED, RECOVERED_LATE])
@pytest.mark.parametrize("under_faults", [status(503), status(500), TIMEOUT, REFUSED])
def test_a_late_recovery_is_explained_and_not_the_failures_that_the_probe_allows(
    reason: NotRecovered | RecoveredLate, under_faults: Check
) -> None:
    report = database_report(under_faults, status(503), outcome=Evaluation(recovery_failure=reason))
    expected = diagnoses.SlowRecovery(*SUBJECT, CHECKS_PER_PHASE, status(503).failure, RECOVERY_SECONDS)
    assert diagnoses_of(report) == [expected]
    assert "`recoveryTimeoutSeconds`" in report.diagnoses[0].advice
    assert advice_for(report)[0].text.startswith(
        f"Check the service's logs from {format_timestamp(report.faults_ended_ms)}"
    )


@pytest.mark.parametrize(("reason", "came_back"), [(NOT_RECOVERED, False), (RECOVERED_LATE, True)])
def test_a_process_that_restarted_late_is_known_to_be_back(
    reason: NotRecovered | RecoveredLate, came_back: bool
) -> None:
    report = database_report(status(503), REFUSED, outcome=Evaluation(recovery_failure=reason))
    assert diagnoses_of(report) == [diagnoses.ProcessExited(*SUBJECT, came_back=came_back)]


def test_an_assertion_about_the_recovery_is_explained_with_its_own_limit() -> None:
    outcome = failed_assertion(AssertionKind.MAX_RECOVERY_SECONDS, ProbeRecovered("issues", 4.0, 2.0))
    report = database_report(status(500), status(503), outcome=outcome)
    assert diagnoses_of(report) == [diagnoses.SlowRecovery(*SUBJECT, CHECKS_PER_PHASE, status(503).failure, 2.0, True)]
    assert "`maxRecoverySeconds`" in report.diagnoses[0].advice


def test_a_missed_success_rate_is_not_blamed_on_the_phases_of_the_probe() -> None:
    outcome = failed_assertion(AssertionKind.MIN_SUCCESS_RATE, SuccessRate("issues", 10, 0.0, 0.9))
    (diagnosis,) = database_report(status(503), outcome=outcome).diagnoses
    assert diagnosis.diagnosis == diagnoses.NoFallback(*SUBJECT, 503, is_assertion=True)
    assert "during" not in diagnosis.advice


@pytest.mark.parametrize(
    ("kind", "reason"),
    [
        (AssertionKind.MAX_RETRY_AMPLIFICATION, RetryAmplification("db", 9.0, 1.0, 9.0, 2.0)),
        (AssertionKind.MAX_DETECTION_SECONDS, FaultDetected("issues", 9.0, 2.0)),
    ],
)
def test_allowed_failures_do_not_explain_another_assertion(kind: AssertionKind, reason: AssertionReason) -> None:
    report = database_report(status(503), outcome=failed_assertion(kind, reason))
    assert (report.task.verdict, report.diagnoses) == (Verdict.FAILED, ())


def test_a_second_probe_is_explained_only_if_it_must_pass_under_the_faults() -> None:
    report = database_report(TIMEOUT)
    assert report.experiment is not None
    (probe,) = report.experiment.steady_state
    other_client = replace(database_report(status(503)).clients[0], name="other")
    kinds = []
    for during in (probe.during, (ProbePhase.BEFORE, ProbePhase.AFTER)):
        experiment = replace(report.experiment, steady_state=(probe, replace(probe, name="other", during=during)))
        variant = replace(report, experiment=experiment, clients=(*report.clients, other_client))
        kinds.append([type(diagnosis) for diagnosis in diagnose(variant)])
    assert kinds == [[diagnoses.NoTimeout, diagnoses.NoFallback], [diagnoses.NoTimeout]]


def test_the_failures_after_a_one_shot_fault_are_explained() -> None:
    outcome = Evaluation(recovery_failure=AfterOneShotFault("kill", NOT_RECOVERED.observation))
    report = database_report(Check(), REFUSED, outcome=outcome)
    assert diagnoses_of(report) == [diagnoses.ProcessExited(*SUBJECT, came_back=True)]


def test_a_service_that_stopped_calling_its_dependency_did_not_reconnect() -> None:
    report = database_report(status(500), status(500), queries_afterward=NO_QUERIES)
    assert diagnoses_of(report) == [
        diagnoses.NoReconnect(*SUBJECT, CHECKS_PER_PHASE, 0, CallUnit.QUERIES),
        diagnoses.UnhandledError(*SUBJECT, "500"),
    ]


def test_no_reconnect_is_not_claimed_if_calls_arrive_or_may_have_been_missed() -> None:
    with_calls = database_report(status(500), status(500), queries_afterward=Queries(10, failed=10))
    incomplete = database_report(status(500), status(500), queries_afterward=NO_QUERIES, is_node_missing=True)
    assert diagnoses_of(with_calls) == diagnoses_of(incomplete) == [diagnoses.UnhandledError(*SUBJECT, "500")]


def test_an_exited_process_is_not_mistaken_for_a_missing_reconnect() -> None:
    report = database_report(REFUSED, REFUSED, queries_afterward=NO_QUERIES)
    assert diagnoses_of(report) == [diagnoses.ProcessExited(*SUBJECT, came_back=False)]


def test_a_process_that_is_back_but_fails_is_not_said_to_refuse_connections_still() -> None:
    report = database_report(REFUSED, status(500), queries_afterward=Queries(10))
    assert diagnoses_of(report) == [diagnoses.ProcessExited(*SUBJECT, came_back=True)]


def test_the_service_is_not_blamed_for_a_fault_in_front_of_it() -> None:
    report = database_report(REFUSED, proxy_address="0.0.0.0:3000")
    assert diagnoses_of(report) == [diagnoses.FaultInFront("GET /issues", (), "db")]


def test_the_first_table_and_the_chart_show_the_probe_and_not_the_queries() -> None:
    report = database_report(status(500))
    (client,) = report.clients
    totals = client.periods["faults"]
    assert (totals.requests, totals.failed) == (CHECKS_PER_PHASE, CHECKS_PER_PHASE)
    assert totals.p50 == pytest.approx(5, rel=0.05), "quick errors have a response time too"
    assert [period.failed for period in client.periods.values()] == [0, CHECKS_PER_PHASE, 0]
    assert sum(count or 0 for count in report.traffic.requests) == 3 * CHECKS_PER_PHASE
    assert {subject for subject, *_ in clients_table(report).rows} == {"issues (GET /issues)"}
    assert {subject for subject, *_ in dependencies_table(report).rows} == {"queries to db"}
    assert report.task.url == "http://127.0.0.1:3000/issues"


def test_the_use_of_a_dependency_is_shown_below_its_calls() -> None:
    assert dependencies_table(database_report(TIMEOUT, calls_per_request=45.0)).notes == [
        "Before the faults, db received on average: 45 queries in sequence for each GET /issues; "
        "2 queries per second in the background."
    ]


@pytest.mark.parametrize("form", FORMATS)
def test_every_format_has_the_diagnosis_and_no_secret(form: str) -> None:
    report = database_report(status(401))
    text = render_reports(report, form=form)
    assert report.diagnoses[0].text in text
    assert "token=secret" not in text


def test_junit_puts_the_diagnosis_into_the_failure() -> None:
    report = database_report(status(401))
    (suite,) = JUnitXml.fromstring(render_reports(report, form="junit").encode())
    assert report.diagnoses[0].advice in next(iter(suite)).result[0].text


def test_the_command_line_gives_the_same_advice_once(capsys: pytest.CaptureFixture[str]) -> None:
    report = database_report(TIMEOUT)
    (diagnosis,) = report.diagnoses
    render(*task_parts(report.task, replace(report, diagnoses=(diagnosis, replace(diagnosis, text="Another page.")))))
    text = capsys.readouterr().out
    assert (text.count("\nwhy: "), text.count("\nfix: ")) == (2, 1)


def test_the_command_line_shows_clients_then_calls_then_the_verdict_and_the_fix(
    capsys: pytest.CaptureFixture[str],
) -> None:
    report = database_report(status(401))
    render(*task_parts(report.task, report))
    text = capsys.readouterr().out
    landmarks = ("issues (GET /issues)", "queries to db", "\nverdict failed", "\nwhy: ", "\nfix: ")
    positions = [text.index(landmark) for landmark in landmarks]
    assert positions == sorted(positions)
