"""The leader stores the shapes of good responses before the first fault, and never afterward."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state_machine.commands import RecordBaselines
from raftchaos.experiments.reasons.observations import FailedRequests, NoResponseBaseline, ProbeCouldNotRun
from raftchaos.measurements.probe_failures import LoginFailed, UnexpectedStatus
from raftchaos.probes.results.response_shapes import ResponseShape, TaskBaselines
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedLoad, ResolvedProbe
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.samples import LoadSource, ProbeSample, ProbeSource, SampleSource, TaskSample
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.reasons import assert_reason

LOAD = ResolvedLoad("editors", LoadParameters(url="http://shop/", requests_per_second=10.0))
PROBE = ResolvedProbe("answers", "http", {"url": "http://shop/"}, {})
TO_LOGIN = UnexpectedStatus(302, ("2xx",), "/login")
RATE_LIMITED = LoginFailed("POST /login", UnexpectedStatus(429, ("2xx", "3xx")), is_rate_limited=True)


def report(driver: StateMachineDriver, source: SampleSource, sample: ProbeSample, node: str = "n1") -> None:
    """Deliver a sample, and let one second pass."""
    driver.services.on_samples(driver.now_ms, driver.state, node, [TaskSample("t", source, sample)])
    driver.settle()
    driver.now_ms += 1000


def good_responses(driver: StateMachineDriver, count: int, status: int = 200) -> ProbeSample:
    return ProbeSample(driver.now_ms, ((count, 0),), response_shapes=(ResponseShape((status,), count=count),))


def test_the_shapes_from_all_nodes_are_stored_before_the_first_fault_and_never_change() -> None:
    driver = StateMachineDriver()
    driver.accept("t", orchestration("parallel", load=(LOAD,)))
    report(driver, LoadSource(0), good_responses(driver, 3))
    assert not driver.state.runs
    report(driver, LoadSource(0), good_responses(driver, 3, status=201), node="n2")
    assert driver.state.runs
    baselines = TaskBaselines(loads=((ResponseShape((200, 201), count=6),),))
    assert driver.state.tasks["t"].response_baselines == baselines

    driver.services = SteadyStateEvaluator()  # The leader changes.
    report(driver, LoadSource(0), good_responses(driver, 9, status=303))
    assert not driver.do(RecordBaselines(driver.term, "t", TaskBaselines()))["ok"]
    assert driver.state.tasks["t"].response_baselines == baselines


@pytest.mark.parametrize(("response_ms", "timeout_seconds"), [(10, 1.0), (2000, 5.0)])
def test_a_timeout_is_derived_from_the_baseline_without_its_slowest_response(
    response_ms: int, timeout_seconds: float
) -> None:
    driver = StateMachineDriver()
    probe = replace(PROBE, timeout_seconds=30.0, derives_timeout=True)
    driver.accept("t", orchestration("parallel", steady_state=(probe, replace(PROBE, name="fixed"))))
    duration_ms = 9000
    while not driver.state.runs:
        sample = replace(good_responses(driver, 1), duration_ms=duration_ms)
        report(driver, ProbeSource(0), sample)
        report(driver, ProbeSource(1), sample)
        duration_ms = response_ms
    assert [probe.timeout_seconds for probe in driver.state.tasks["t"].probes] == [timeout_seconds, 1.0]


def test_a_load_without_a_good_response_prevents_the_faults() -> None:
    driver = StateMachineDriver()
    driver.accept("t", orchestration("parallel", load=(LOAD,)))
    while "t" in driver.state.tasks:
        report(driver, LoadSource(0), ProbeSample(driver.now_ms, ((10, 10),), TO_LOGIN))
    result = driver.result("t")
    assert (result.verdict, result.started_ms) == ("inconclusive", 0)
    assert_reason(result.explanation, NoResponseBaseline, load="editors", last_failure=TO_LOGIN)


@pytest.mark.parametrize("during", [tuple(ProbePhase), (ProbePhase.CHAOS,)])
@pytest.mark.parametrize("limited_source", [ProbeSource(0), LoadSource(0)])
def test_the_first_fault_waits_for_a_rate_limited_login(
    limited_source: SampleSource, during: tuple[ProbePhase, ...]
) -> None:
    driver = StateMachineDriver(nodes=1)
    driver.accept("t", orchestration("parallel", steady_state=(replace(PROBE, during=during),), load=(LOAD,)))
    limit_end_ms = driver.now_ms + 45_000
    while not driver.state.runs:
        assert "t" in driver.state.tasks, driver.result("t").explanation
        samples = {ProbeSource(0): good_responses(driver, 1), LoadSource(0): good_responses(driver, 10)}
        if driver.now_ms < limit_end_ms:
            samples[limited_source] = ProbeSample(driver.now_ms, ((0, 0),), RATE_LIMITED)
        task_samples = [TaskSample("t", source, sample) for source, sample in samples.items()]
        driver.services.on_samples(driver.now_ms, driver.state, "n1", task_samples)
        driver.settle()
        driver.now_ms += 1000
    assert driver.now_ms > limit_end_ms


def test_a_login_that_stays_rate_limited_is_named_as_the_cause() -> None:
    driver = StateMachineDriver(nodes=1)
    driver.accept("t", orchestration("parallel", steady_state=(PROBE,)))
    while "t" in driver.state.tasks:
        report(driver, ProbeSource(0), ProbeSample(driver.now_ms, ((0, 0),), RATE_LIMITED))
    assert_reason(driver.result("t").explanation, ProbeCouldNotRun, last_failure=RATE_LIMITED)


def test_a_probe_that_applies_only_under_the_faults_has_a_baseline() -> None:
    driver = StateMachineDriver()
    probe = ResolvedProbe("answers", "http", {}, {}, during=(ProbePhase.CHAOS,))
    driver.accept("t", orchestration("parallel", steady_state=(probe,)))
    driver.settle()
    assert not driver.state.runs
    report(driver, ProbeSource(0), good_responses(driver, 1))
    assert driver.state.runs
    assert driver.state.tasks["t"].response_baselines == TaskBaselines(probes=((ResponseShape((200,)),),))


@pytest.mark.parametrize(("has_baseline", "verdict"), [(True, "passed"), (False, "inconclusive")])
def test_checks_count_only_if_the_node_has_received_the_baseline(has_baseline: bool, verdict: str) -> None:
    driver = StateMachineDriver(nodes=1)
    driver.accept("t", orchestration("parallel", step("one", 30.0), steady_state=(PROBE,)))
    while "t" in driver.state.tasks:
        is_compared = has_baseline and not driver.state.tasks["t"].collects_baselines
        sample = ProbeSample(driver.now_ms, ((1, 0),)) if is_compared else good_responses(driver, 1)
        report(driver, ProbeSource(0), sample)
    assert driver.result("t").verdict == verdict


def test_the_verdict_says_how_the_requests_of_a_load_failed() -> None:
    driver = StateMachineDriver()
    probe = ResolvedProbe("served", "traffic", {"load": "editors"}, {"maxErrorRate": 0.01})
    driver.accept("t", orchestration("parallel", step("one", 30.0), steady_state=(probe,), load=(LOAD,)))
    report(driver, LoadSource(0), good_responses(driver, 10))
    while "t" in driver.state.tasks:
        is_broken = any(run.live for run in driver.state.runs.values())
        failed_sample = ProbeSample(driver.now_ms, ((10, 10),), TO_LOGIN, failed=10)
        report(driver, ProbeSource(0), failed_sample if is_broken else ProbeSample(driver.now_ms, ((10, 0),)))
    assert driver.result("t").verdict == "failed"
    assert_reason(driver.result("t").explanation, FailedRequests, last_failure=TO_LOGIN)
