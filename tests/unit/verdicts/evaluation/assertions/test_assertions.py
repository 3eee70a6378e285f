"""Tests of assertions, which are evaluated on recorded samples and never pass without evidence."""

import pytest

from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.experiments.reasons import assertions as reasons
from raftchaos.experiments.reasons.explanation import AnyReason, Explanation
from raftchaos.experiments.reasons.observations import TooFewBaselineRequests
from raftchaos.experiments.resolved import AssertionKind, ResolvedAssertion
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.measurements.probe_failures import UnexplainedAnomaly
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedLoad, ResolvedProbe
from raftchaos.verdicts.evaluation.assertions.evaluator import AssertionEvaluator
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.retry_analysis import FaultPeriod
from raftchaos.verdicts.evaluation.samples import AssertionSource, ProbeSample, ProbeSource, TaskSample
from tests.support.core.state_machine_driver import (
    PROBE_FAILED,
    PROBE_PASSED,
    PROBE_UNAVAILABLE,
    START_MS,
    StateMachineDriver,
    orchestration,
    probe,
    step,
)

PAGER = probe("pager", during=(ProbePhase.BEFORE,))


def submit_with_assertion(
    driver: StateMachineDriver,
    claim: AssertionKind,
    bound: float,
    subject: str,
    *probes: ResolvedProbe,
    seconds: float = 30.0,
) -> None:
    """Submit a task with the given assertion. Its fault becomes active after ten seconds."""
    delayed = step("one", seconds, delay_before_seconds=10.0)
    assertions = (ResolvedAssertion(claim, bound, subject),)
    driver.accept("t", orchestration("parallel", delayed, steady_state=(*probes, probe("shop")), assertions=assertions))


def outcome(result: FinishedTask) -> tuple[str, bool | None, AnyReason]:
    (assertion,) = result.evaluation.assertions
    return result.verdict, assertion.passed, assertion.reason


@pytest.mark.parametrize(
    ("after", "verdict", "reason"),
    [
        (3, "passed", reasons.FaultDetected("pager", pytest.approx(3, abs=0.05), 10)),
        (15, "failed", reasons.FaultDetected("pager", pytest.approx(15, abs=0.05), 10)),
        (99, "failed", reasons.FaultNotDetected("pager", 10)),
    ],
)
def test_the_time_to_detect_ends_with_the_first_bad_answer(after: int, verdict: str, reason: AnyReason) -> None:
    driver = StateMachineDriver()
    submit_with_assertion(driver, AssertionKind.MAX_DETECTION_SECONDS, 10.0, "pager", PAGER)
    driver.pass_time(10.0 + after - 0.5)
    driver.answers["pager"] = PROBE_FAILED
    result = driver.finish("t")
    assert outcome(result) == (verdict, verdict == "passed", reason)
    assert result.explanation.category is (None if verdict == "passed" else ReasonCategory.ASSERTION)
    assert result.explanation.reasons[0] == (result.evaluation.fault_summary if verdict == "passed" else reason)


@pytest.mark.parametrize(
    ("alarm_ms", "reason"),
    [(29_900, reasons.FaultDetected("pager", 0, 5)), (29_000, reasons.AlarmBeforeFaults("pager"))],
)
def test_an_alarm_counts_once_the_fault_is_granted(alarm_ms: int, reason: AnyReason) -> None:
    assertions = (ResolvedAssertion(AssertionKind.MAX_DETECTION_SECONDS, 5.0, "pager"),)
    evaluator = AssertionEvaluator(orchestration(steady_state=(PAGER,), assertions=assertions), 0)
    evaluator.on_sample("n1", TaskSample("t", ProbeSource(0), ProbeSample(alarm_ms, ((1, 1),))))
    (result,) = evaluator.evaluate(FaultPeriod(((30_000, 40_000),), granted_ms=29_800), ["n1"], [], {})
    assert result.reason == reason


def test_monitoring_that_is_down_detects_nothing_and_proves_nothing() -> None:
    driver = StateMachineDriver()
    submit_with_assertion(driver, AssertionKind.MAX_DETECTION_SECONDS, 10.0, "pager", PAGER)
    driver.pass_time(11.0)
    driver.answers["pager"] = PROBE_UNAVAILABLE
    result = driver.finish("t")
    assert outcome(result) == ("inconclusive", None, reasons.DetectorCouldNotRun("pager"))
    assert result.explanation == Explanation.of(ReasonCategory.UNDECIDED, reasons.DetectorCouldNotRun("pager"))


@pytest.mark.parametrize(("bound", "verdict"), [(5.0, "passed"), (1.0, "failed")])
def test_the_time_to_recover_of_one_probe(bound: float, verdict: str) -> None:
    driver = StateMachineDriver()
    submit_with_assertion(driver, AssertionKind.MAX_RECOVERY_SECONDS, bound, "answers", probe())
    driver.pass_time(39.5)
    driver.answers["answers"] = PROBE_FAILED
    driver.pass_time(3.0)
    driver.answers["answers"] = PROBE_PASSED
    actual = outcome(driver.finish("t"))
    assert actual[:2] == (verdict, verdict == "passed")
    assert (actual[2].code, actual[2].probe_names()) == ("probeRecovered", ("answers",))


def test_a_probe_that_never_failed_counts_as_recovered() -> None:
    driver = StateMachineDriver()
    submit_with_assertion(driver, AssertionKind.MAX_RECOVERY_SECONDS, 5.0, "answers", probe())
    assert outcome(driver.finish("t"))[:2] == ("passed", True)


@pytest.mark.parametrize(("retries", "verdict"), [(1, "passed"), (3, "failed")])
def test_retry_amplification_compares_the_request_rate_with_the_baseline(retries: int, verdict: str) -> None:
    driver = StateMachineDriver()
    driver.arriving["web"] = (1, 1)
    submit_with_assertion(driver, AssertionKind.MAX_RETRY_AMPLIFICATION, 2.0, "web")
    driver.pass_time(3.0)
    driver.arriving["web"] = (20, 2)  # the load has begun
    driver.pass_time(7.0)
    driver.arriving["web"] = (20 * retries, 2)
    reason = reasons.RetryAmplification("web", retries, rate_before=20, rate_during=20 * retries, limit=2)
    assert outcome(driver.finish("t")) == (verdict, verdict == "passed", reason)


def test_the_traffic_of_an_earlier_experiment_is_not_part_of_the_baseline_of_a_load() -> None:
    load = ResolvedLoad("shoppers", LoadParameters(url="http://shop/", requests_per_second=20.0))
    assertion = ResolvedAssertion(AssertionKind.MAX_RETRY_AMPLIFICATION, 2.5, "web")
    evaluator = AssertionEvaluator(orchestration(load=(load,), assertions=(assertion,)), started_ms=20_000)
    earlier_load = [20] * 10
    pause = [0] * 12
    own_load = [20] * 8
    under_faults = [40] * 10
    for second, requests in enumerate(earlier_load + pause + own_load + under_faults):
        evaluator.on_sample("n1", TaskSample("t", AssertionSource(0), ProbeSample(1000 * second, ((requests, 0),))))
    (result,) = evaluator.evaluate(FaultPeriod(((30_000, 40_000),)), ["n1"], [], {})
    assert result.reason == reasons.RetryAmplification("web", 2, rate_before=20, rate_during=40, limit=2.5)


@pytest.mark.parametrize(
    ("after", "verdict", "reason"),
    [
        (4, "passed", reasons.RequestsStopped("web", 4, 10)),
        (14, "failed", reasons.RequestsStopped("web", 14, 10)),
        (99, "failed", reasons.RequestsContinued("web", pytest.approx(20, abs=0.5), 10)),
    ],
)
def test_a_circuit_breaker_counts_as_open_when_requests_stop(after: int, verdict: str, reason: AnyReason) -> None:
    """A half-open breaker lets an occasional request through to check whether the service is back."""
    driver = StateMachineDriver()
    driver.arriving["web"] = (20, 2)
    submit_with_assertion(driver, AssertionKind.MAX_BREAKER_TRIP_SECONDS, 10.0, "web")
    driver.pass_time(10.0 + after)
    for second in range(20):
        driver.arriving["web"] = (1, 1) if second % 5 == 4 else (0, 0)
        driver.pass_time(1.0)
    assert outcome(driver.finish("t")) == (verdict, verdict == "passed", reason)


@pytest.mark.parametrize("claim", [AssertionKind.MAX_RETRY_AMPLIFICATION, AssertionKind.MAX_BREAKER_TRIP_SECONDS])
def test_an_assertion_is_inconclusive_without_request_counts(claim: AssertionKind) -> None:
    driver = StateMachineDriver()
    driver.arriving["web"] = (20, 2)
    submit_with_assertion(driver, claim, 5.0, "web")
    driver.pass_time(10.0)
    del driver.arriving["web"]
    reason = reasons.NoRateDuringFaults("web")
    assert outcome(driver.finish("t")) == ("inconclusive", None, reason)


def test_the_first_fault_waits_for_requests_to_compare_with() -> None:
    driver = StateMachineDriver()
    driver.arriving["web"] = (0, 0)
    submit_with_assertion(driver, AssertionKind.MAX_BREAKER_TRIP_SECONDS, 5.0, "web")
    driver.pass_time(30.0)
    assert driver.state.tasks["t"].status == "pending"
    driver.arriving["web"] = (20, 2)
    driver.pass_time(10.0)
    assert driver.state.tasks["t"].status == "running"


def test_a_new_leader_restarts_the_wait_for_baseline_requests() -> None:
    driver = StateMachineDriver()
    driver.arriving["web"] = (20, 2)
    delayed = step("one", 30.0, delay_before_seconds=90.0)
    assertions = (ResolvedAssertion(AssertionKind.MAX_BREAKER_TRIP_SECONDS, 5.0, "web"),)
    driver.accept("t", orchestration("parallel", delayed, assertions=assertions))
    driver.pass_time(80.0)
    driver.services = SteadyStateEvaluator()
    driver.pass_time(20.0)
    assert driver.state.tasks["t"].status == "running"


def test_no_fault_is_injected_without_baseline_requests() -> None:
    driver = StateMachineDriver()
    driver.arriving["web"] = (0, 0)
    submit_with_assertion(driver, AssertionKind.MAX_BREAKER_TRIP_SECONDS, 5.0, "web")
    result = driver.finish("t", 70)
    assert (result.status, result.verdict, result.runs) == ("aborted", "inconclusive", ())
    assert result.explanation == Explanation.of(ReasonCategory.UNKNOWN, TooFewBaselineRequests("web", 0, 0, 20, 5))


def test_requests_within_other_protocols_cannot_be_counted() -> None:
    driver = StateMachineDriver()
    driver.arriving["web"] = (0, 20)
    submit_with_assertion(driver, AssertionKind.MAX_RETRY_AMPLIFICATION, 2.0, "web")
    assert outcome(driver.finish("t"))[1:] == (None, reasons.RequestsNotCountable("web"))


@pytest.mark.parametrize(("anomalies", "verdict"), [(0, "passed"), (2, "failed"), (None, "inconclusive")])
def test_a_task_waits_for_the_anomalies_of_its_last_minute(anomalies: int | None, verdict: str) -> None:
    driver = StateMachineDriver()
    submit_with_assertion(driver, AssertionKind.MAX_UNEXPECTED_ANOMALIES, 0.0, "")
    driver.pass_time(60.0)
    assert driver.state.tasks["t"].status == "recovering"
    until_ms = START_MS + 60_000
    for name in driver.nodes if anomalies is not None else ("n1", "n2"):
        failure = UnexplainedAnomaly("latency_anomaly of latency_p95") if anomalies and name == "n1" else None
        sample = ProbeSample(until_ms, ((1, 0),), failure, unexplained_anomalies=anomalies if failure else 0)
        driver.services.on_samples(driver.now_ms, driver.state, name, [TaskSample("t", AssertionSource(0), sample)])
    result = driver.finish("t")
    expected = {
        "passed": reasons.UnexplainedAnomalies(0, 0),
        "failed": reasons.UnexplainedAnomalies(2, 0, UnexplainedAnomaly("latency_anomaly of latency_p95"), "n1"),
        "inconclusive": reasons.AnomaliesNotReported("n3"),
    }
    assert outcome(result) == (verdict, {"passed": True, "failed": False}.get(verdict), expected[verdict])
    assert result.ended_ms < START_MS + (70_000 if anomalies is not None else 125_000)


def test_an_assertion_about_an_unknown_proxy_is_refused() -> None:
    driver = StateMachineDriver()
    misspelled = orchestration(
        "parallel", assertions=(ResolvedAssertion(AssertionKind.MAX_BREAKER_TRIP_SECONDS, 5.0, "wbe"),)
    )
    refused = driver.submit("t", misspelled)
    assert (refused["error"], refused["hint"]) == (
        "an assertion refers to wbe, which is not a proxy",
        "known proxies: web",
    )
