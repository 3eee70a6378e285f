"""Tests of the steady state.

No fault starts in an unhealthy service, a breach ends the task, and a verdict claims no more than was observed.
"""

from collections.abc import Callable

import pytest

from raftchaos.cluster.state.evaluation import BreachLocation
from raftchaos.cluster.state_machine.commands import CancelTask, Command, Halt, PauseTask
from raftchaos.common import limits
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.runs import RunStatus
from raftchaos.common.schema.reason import BaseReason, NameSample
from raftchaos.experiments.reasons.execution import DependencyUseUnknown
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.observations import (
    FailedChecks,
    NoNodeCanProbe,
    NoResponseInTime,
    NoSuccessfulCheck,
    OutageTooLong,
    ProbeCouldNotRun,
    ProbeNotReported,
)
from raftchaos.experiments.reasons.steady_state import (
    Confounded,
    DuringFaults,
    ErrorsOutsideFaults,
    FaultsSurvived,
    NotRecovered,
    OtherTasksActive,
    ProxyFaultExposure,
    RecoveredLate,
)
from raftchaos.experiments.resolved import AssertionKind, ResolvedAssertion
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.recovery import CONFIRMATION_SECONDS
from raftchaos.verdicts.evaluation.samples import ClientTrafficSource, TaskSample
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
from tests.support.probe_results import RESOLVER_DOWN, STATUS_503
from tests.support.reasons import about_seconds, assert_reason, codes, reasons_of_type, slowed
from tests.support.sweeps import sweep


def start_task(driver: StateMachineDriver, *probes: ResolvedProbe, **changes: object) -> None:
    """Submit a task with the given probes, and advance until its ten-second fault is active."""
    driver.accept("t", orchestration("parallel", steady_state=probes or (probe(),), **changes))
    driver.until(lambda: bool(active_seconds(driver)))


def active_seconds(driver: StateMachineDriver) -> list[float]:
    """Return the number of seconds for which each active run has had its fault."""
    runs = driver.state.runs_of("t")
    return [(driver.now_ms - run.active_ms) / 1000 for run in runs if run.status is RunStatus.ACTIVE]


def status(driver: StateMachineDriver) -> TaskStatus:
    return TaskStatus(driver.state.tasks["t"].status)


def run_to_end(
    driver: StateMachineDriver, during_fault: Callable[[float], tuple[int, int]], after: tuple[int, int] = PROBE_PASSED
) -> None:
    """Advance until the task ends. `during_fault` maps the fault's age in seconds to the probe's result."""
    while "t" in driver.state.tasks:
        fault_ages = active_seconds(driver)
        affected = driver.state.tasks["t"].may_have_injected
        driver.answers["answers"] = during_fault(max(fault_ages)) if fault_ages else after if affected else PROBE_PASSED
        driver.pass_time(0.5)


def test_a_service_that_survives_its_fault_passes_after_a_baseline_and_a_recovery_window() -> None:
    driver = StateMachineDriver()
    start_task(driver)
    assert driver.now_ms - START_MS >= 7000, "half of a service may be dead, so that every second answer is good"
    result = driver.finish("t")
    assert (result.status, result.verdict) == ("completed", "passed")
    assert result.explanation == Explanation.of(
        None,
        FaultsSurvived(slowed("web", 10), "answers", False, 19, 0, 0, 5),
        DependencyUseUnknown(NameSample(("web",), 1), NameSample(("'answers'",), 1)),  # The driver sends no timings.
    )
    assert result.evaluation.time_to_recovery_ms == 0
    assert result.ended_ms - START_MS == pytest.approx((7.5 + 10 + CONFIRMATION_SECONDS) * 1000, abs=1000)
    (probe_summary,) = result.evaluation.probes
    assert (probe_summary.name, probe_summary.failed, probe_summary.not_run) == ("answers", 0, 0)


def test_the_step_that_broke_the_service_is_known_at_once_and_stays_known() -> None:
    driver = StateMachineDriver(1)
    start_task(driver, steps=(step("harmless"), step("gone")))
    run_to_end(
        driver,
        lambda _: (
            PROBE_FAILED if any(run.id.step and run.active_ms for run in driver.state.runs.values()) else PROBE_PASSED
        ),
    )
    result = driver.result("t")
    breach = result.evaluation.breach
    assert breach is not None
    second = next(run for run in result.runs if run.id.step == 1)
    assert breach == BreachLocation(1, second.active_ms + breach.after_ms, breach.after_ms)
    assert breach.after_ms < 1000


def test_a_pulsing_fault_counts_only_while_it_is_active() -> None:
    driver = StateMachineDriver()
    pulsing = {"proxy": ["web"], "pulse": {"activeSeconds": 5.0, "dormantSeconds": 5.0}}
    start_task(driver, steps=(step("flapping", 20.0, faults=(ResolvedFault("latency", pulsing),)),))
    assert_reason(driver.finish("t").explanation, FaultsSurvived, exposure=slowed("web", 10), wrong=0)


def test_a_breach_names_all_parallel_steps_that_were_active() -> None:
    driver = StateMachineDriver(1)
    errors = ResolvedFault("http_error", {"proxy": ["web"]})
    steps = step("harmless", 30.0), step("gone", 12.0, delay_before_seconds=8.0, faults=(errors,))
    start_task(driver, steps=steps, steps_in_parallel=True)
    run_to_end(driver, lambda _: PROBE_FAILED if len(active_seconds(driver)) > 1 else PROBE_PASSED)
    failing = ProxyFaultExposure("http_error", NameSample.from_names(["web"]), about_seconds(6))
    assert driver.result("t").explanation.category is ReasonCategory.STEADY_STATE
    assert_reason(driver.result("t").explanation, DuringFaults, exposures=(slowed("web", 14), failing))
    assert_reason(driver.result("t").explanation, OutageTooLong)


@pytest.mark.parametrize(
    ("answer", "explanation"),
    [
        (
            PROBE_FAILED,
            Explanation.of(
                ReasonCategory.UNHEALTHY_BASELINE,
                OutageTooLong(FailedChecks("answers", 12, 12, STATUS_503), about_seconds(5.5)),
            ),
        ),
        (
            PROBE_UNAVAILABLE,
            Explanation.of(ReasonCategory.UNKNOWN, ProbeCouldNotRun("answers", "n2", 3, RESOLVER_DOWN)),
        ),
    ],
)
def test_no_fault_is_injected_without_a_healthy_baseline(answer: tuple[int, int], explanation: Explanation) -> None:
    driver = StateMachineDriver()
    driver.answers["answers"] = answer
    driver.accept("t", orchestration("parallel", steady_state=(probe(),)))
    result = driver.finish("t", 10)
    assert (result.status, result.verdict, result.explanation) == ("aborted", "inconclusive", explanation)
    assert not result.runs, "no fault was active"


def test_a_service_that_fails_intermittently_has_an_unhealthy_baseline() -> None:
    driver = StateMachineDriver()
    driver.accept("t", orchestration("parallel", steady_state=(probe(),)))
    while "t" in driver.state.tasks:
        driver.answers["answers"] = PROBE_FAILED if driver.now_ms % 1000 else PROBE_PASSED
        driver.pass_time(0.5)
    assert driver.result("t").explanation.category is ReasonCategory.UNHEALTHY_BASELINE


def test_a_breach_reverts_all_faults_and_the_service_is_monitored_until_it_recovers() -> None:
    driver = StateMachineDriver()
    start_task(driver)
    driver.answers["answers"] = PROBE_FAILED
    driver.pass_time(5.0)
    assert active_seconds(driver), "a hiccup of five seconds is no breach"
    driver.pass_time(1.0)
    assert status(driver) is TaskStatus.RECOVERING
    assert {(run.status, run.reason) for run in driver.state.runs.values()} == {(RunStatus.INTERRUPTED, "steadyState")}
    driver.pass_time(4.0)
    driver.answers["answers"] = PROBE_PASSED
    result = driver.finish("t")
    assert (result.status, result.verdict) == ("aborted", "failed")
    outage = OutageTooLong(FailedChecks("answers", 12, 12, STATUS_503), about_seconds(5.8))
    later = ErrorsOutsideFaults("answers", total=41, wrong=20, longest_outage_ms=about_seconds(10))
    assert result.explanation == Explanation.of(
        ReasonCategory.STEADY_STATE, DuringFaults((slowed("web", 6),), outage), later
    )
    assert result.evaluation.time_to_recovery_ms == pytest.approx(4500, abs=500)


@pytest.mark.parametrize(
    ("wrong", "share", "verdict"),
    [("3", 0.05, "inconclusive"), ("147", 0.05, "failed"), ("147", 0.5, "passed"), ("12356790", 0.5, "failed")],
)
def test_a_service_fails_if_its_error_share_exceeds_the_expectation(wrong: str, share: float, verdict: str) -> None:
    """`wrong` lists the failing results out of every ten. An assertion may override the probe's error share."""
    driver = StateMachineDriver()
    start_task(
        driver,
        assertions=(ResolvedAssertion(AssertionKind.MIN_SUCCESS_RATE, 1 - share, "answers"),) if share != 0.05 else (),
    )
    run_to_end(driver, lambda at: PROBE_FAILED if str(int(2 * at) % 10) in wrong else PROBE_PASSED)
    result = driver.result("t")
    assert result.verdict == verdict, result.reason


def test_answers_between_two_faults_do_not_hide_those_under_them() -> None:
    driver = StateMachineDriver()
    start_task(driver, steps=(step("one"), step("two", delay_before_seconds=60.0)))
    run_to_end(driver, lambda at: PROBE_FAILED if int(2 * at) % 3 else PROBE_PASSED)
    assert driver.result("t").verdict == "failed"


@pytest.mark.parametrize(
    ("seconds", "wrong", "reason"),
    [
        (1.0, 9.0, NoSuccessfulCheck),
        (4.5, 9.0, NoSuccessfulCheck),
        (10.0, 0.0, NoResponseInTime),
    ],
)
def test_too_few_observations_are_inconclusive(seconds: float, wrong: float, reason: type[BaseReason]) -> None:
    driver = StateMachineDriver()
    start_task(driver, steps=(step("short", seconds),))
    run_to_end(driver, lambda at: PROBE_FAILED if at < wrong else PROBE_UNAVAILABLE)
    result = driver.result("t")
    assert result.verdict == "inconclusive"
    if not any(reasons_of_type(result.explanation, reason)):
        assert_reason(result.explanation, ProbeCouldNotRun, probe="answers", node="n2")


def test_a_service_that_stays_unhealthy_is_not_reported_as_recovered() -> None:
    driver = StateMachineDriver()
    start_task(driver, probe(during=(ProbePhase.BEFORE, ProbePhase.AFTER)), recovery_timeout_seconds=20.0)
    run_to_end(driver, lambda _: PROBE_PASSED, after=PROBE_FAILED)
    result = driver.result("t")
    assert (result.verdict, codes(result.explanation)) == ("failed", ["notRecovered", "notCheckedDuringFaults"])


def test_a_service_that_stays_unhealthy_fails() -> None:
    driver = StateMachineDriver()
    start_task(driver, recovery_timeout_seconds=20.0)
    run_to_end(driver, lambda _: PROBE_PASSED, after=PROBE_FAILED)
    result = driver.result("t")
    assert (result.status, result.verdict) == ("completed", "failed")
    assert result.explanation.category is ReasonCategory.STEADY_STATE
    assert_reason(result.explanation, NotRecovered, limit_seconds=20)
    assert_reason(result.explanation, OutageTooLong)
    assert result.evaluation.time_to_recovery_ms is None


def test_a_service_that_fails_again_afterwards_is_found() -> None:
    """nginx and connection pools behave like this: they retry an abandoned upstream a few seconds later."""
    driver = StateMachineDriver()
    start_task(driver, recovery_timeout_seconds=5.0)
    driver.until(lambda: status(driver) is TaskStatus.RECOVERING)
    driver.pass_time(3.0)
    driver.answers["answers"] = PROBE_FAILED
    driver.pass_time(3.0)
    driver.answers["answers"] = PROBE_PASSED
    result = driver.finish("t")
    assert result.verdict == "failed"
    assert_reason(result.explanation, RecoveredLate, limit_seconds=5)


def test_of_two_probes_that_disagree_the_bad_one_counts() -> None:
    driver = StateMachineDriver()
    start_task(driver, probe("first"), probe("second"))
    driver.answers["second"] = PROBE_FAILED
    (outage, *_) = reasons_of_type(driver.finish("t").explanation, OutageTooLong)
    assert outage.errors.probe == "second"


def test_a_probe_is_asked_only_in_its_phases() -> None:
    driver = StateMachineDriver()
    driver.answers["after"] = PROBE_FAILED
    start_task(driver, probe("before", during=(ProbePhase.BEFORE,)), probe("after", during=(ProbePhase.AFTER,)))
    driver.answers.update(before=PROBE_FAILED, after=PROBE_PASSED)
    assert driver.finish("t").verdict == "passed"


def test_another_node_takes_over_the_probes_of_a_lost_node() -> None:
    driver = StateMachineDriver(3)
    start_task(driver, steps=(step("long", 60.0),), targets=TargetRule(names=("n3",)))
    driver.pass_time(3.0)
    driver.nodes["n1"].up = False
    driver.pass_time(limits.NODE_FAILURE_TIMEOUT)
    driver.fail("n1")
    assert driver.finish("t").verdict == "passed"


def test_silence_under_the_faults_is_no_pass() -> None:
    driver = StateMachineDriver()
    start_task(driver, steps=(step("long", 60.0),))
    while status(driver) is TaskStatus.RUNNING:
        driver.now_ms += 500
        driver.settle()
    result = driver.finish("t")
    assert result.verdict == "inconclusive"
    assert result.explanation == Explanation.of(
        ReasonCategory.UNKNOWN, ProbeNotReported("answers", "n2", pytest.approx(9, abs=0.5))
    )


def test_a_probe_whose_only_node_is_lost_under_the_faults_is_no_pass() -> None:
    driver = StateMachineDriver()
    first = probe(source_nodes=TargetRule(names=("n1",)), during=(ProbePhase.BEFORE, ProbePhase.CHAOS))
    start_task(driver, first, steps=(step("long", 60.0),), targets=TargetRule(names=("n3",)))
    driver.fail("n1")
    result = driver.finish("t")
    assert result.verdict == "inconclusive"
    assert result.explanation == Explanation.of(ReasonCategory.UNKNOWN, NoNodeCanProbe("answers"))


def test_a_probe_that_runs_only_before_the_faults_gives_the_verdict_observed() -> None:
    driver = StateMachineDriver()
    start_task(driver, probe(during=(ProbePhase.BEFORE,)))
    assert driver.finish("t").verdict == "observed"


def test_a_task_that_waits_for_others_is_not_blamed_for_their_faults() -> None:
    driver = StateMachineDriver()
    driver.accept("other", orchestration("parallel", step("long", 60.0)))
    driver.pass_time(1.0)
    driver.accept("t", orchestration("parallel", steady_state=(probe(),)))
    driver.pass_time(20.0)
    assert not driver.state.tasks["t"].may_have_injected
    driver.answers["answers"] = PROBE_FAILED
    result = driver.finish("t", 10)
    assert (result.status, result.verdict) == ("aborted", "inconclusive")
    assert result.explanation.category is ReasonCategory.UNHEALTHY_BASELINE


def test_the_recovery_time_is_unaffected_by_the_loss_of_the_probing_node() -> None:
    driver = StateMachineDriver()
    start_task(driver, targets=TargetRule(names=("n3",)), recovery_timeout_seconds=5.0)
    driver.until(lambda: status(driver) is TaskStatus.RECOVERING)
    driver.nodes["n1"].up = False
    driver.pass_time(limits.NODE_FAILURE_TIMEOUT)
    driver.fail("n1")
    result = driver.finish("t")
    assert result.verdict == "passed"
    assert result.evaluation.time_to_recovery_ms == 0


def test_a_verdict_says_which_other_tasks_had_faults_at_that_time() -> None:
    """The breach cannot be attributed to either task."""
    driver = StateMachineDriver()
    driver.accept("other", orchestration("parallel", step("one", 60.0, faults=(ResolvedFault("http_error", {}),))))
    start_task(driver)
    driver.answers["answers"] = PROBE_FAILED
    result = driver.finish("t")
    assert result.verdict == "inconclusive"
    assert_reason(result.explanation, Confounded, interference=OtherTasksActive(NameSample.from_names(["other"])))


def record_samples(driver: StateMachineDriver) -> list[TaskSample]:
    """Return a list that collects the samples that the leader receives from now on."""
    sent: list[TaskSample] = []
    on_samples = SteadyStateEvaluator.on_samples

    def record(now_ms: int, state: object, node: str, samples: list[TaskSample]) -> None:
        sent.extend(samples)
        on_samples(driver.services, now_ms, driver.state, node, samples)

    driver.services.on_samples = record  # type: ignore[method-assign, assignment]
    return sent


@pytest.mark.parametrize("seconds", sweep([5.5, 9.5, 12.0, 30.0], quick=[9.5]))
@pytest.mark.parametrize("outage_seconds", [0.0, 3.0, 8.0])
def test_a_new_leader_reaches_the_same_verdict(seconds: float, outage_seconds: float) -> None:
    """All samples are resent: during an outage, after the last fault, or while the service recovers."""
    results = []
    for leader_changes in (False, True):
        driver = StateMachineDriver()
        sent = record_samples(driver)
        start_task(driver)
        begun_ms = driver.now_ms
        while "t" in driver.state.tasks:
            fault_ages = active_seconds(driver)
            driver.answers["answers"] = (
                PROBE_FAILED if fault_ages and 1.0 <= max(fault_ages) < 1.0 + outage_seconds else PROBE_PASSED
            )
            if leader_changes and driver.now_ms - begun_ms >= seconds * 1000:
                driver.services = SteadyStateEvaluator()
                leader_changes = False
                for _ in range(6):  # until there is a new leader
                    driver.now_ms += 500
                    driver.observe()
                driver.services.on_samples(driver.now_ms, driver.state, "n1", sent)
            driver.pass_time(0.5)
        results.append(driver.result("t").verdict)
    assert results == ["failed" if outage_seconds > 5 else "passed"] * 2


@pytest.mark.parametrize(("back", "lasts"), [(0, 10), (18, 18), (99, 30)])
def test_recovery_lasts_until_clients_use_all_their_connections_again(back: int, lasts: int) -> None:
    """The pool has five connections. All are cut, and three are used again only after `back` seconds."""
    driver = StateMachineDriver()
    start_task(driver)
    while status(driver) is not TaskStatus.RECOVERING:
        driver.tell(
            "",
            ClientTrafficSource(),
            1,
            0,
            open_connections=2 if active_seconds(driver) and max(active_seconds(driver)) > 1 else 5,
        )
        driver.pass_time(1.0)
    since_ms = driver.state.tasks["t"].recovering_since_ms
    while "t" in driver.state.tasks:
        driver.tell(
            "", ClientTrafficSource(), 1, 0, open_connections=5 if driver.now_ms - since_ms >= back * 1000 else 2
        )
        driver.pass_time(1.0)
    assert driver.now_ms - since_ms == pytest.approx(lasts * 1000, abs=2000)
    assert driver.result("t").verdict == "passed"


def test_cancelling_an_aborted_task_only_ends_its_recovery_window() -> None:
    driver = StateMachineDriver()
    start_task(driver)
    driver.answers["answers"] = PROBE_FAILED
    driver.until(lambda: status(driver) is TaskStatus.RECOVERING)
    driver.must(CancelTask("t"))
    result = driver.finish("t", 1)
    assert (result.status, result.verdict) == ("aborted", "failed")


@pytest.mark.parametrize("command", [CancelTask("t"), Halt("h", "a user", "n1")])
def test_an_aborted_task_that_is_cancelled_or_halted_skips_its_recovery_window(command: Command) -> None:
    driver = StateMachineDriver()
    start_task(driver)
    driver.tell("", ClientTrafficSource(), 1, 0)
    driver.answers["answers"] = PROBE_FAILED
    driver.until(lambda: status(driver) is not TaskStatus.RUNNING)
    assert status(driver) is TaskStatus.REVERTING, "what clients saw is still to come"
    driver.must(command)
    assert driver.finish("t", 4).status == "aborted"


def test_a_paused_task_is_not_aborted() -> None:
    driver = StateMachineDriver()
    start_task(driver)
    driver.must(PauseTask("t"))
    driver.answers["answers"] = PROBE_FAILED
    driver.pass_time(5.0)
    assert status(driver) is TaskStatus.PAUSED
