"""Tests of a redirect's life in a task, with the real planner, state machine and evaluator."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.run_reasons import FIRST_ATTEMPT_LATE
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state_machine import commands
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.reasons.execution import EvaluationFailed, FaultAffectedNothing
from raftchaos.experiments.reasons.observations import TooManyErrors
from raftchaos.experiments.reasons.redirect import (
    HealthyOnlyWithoutRedirect,
    NotRecoveredFromRedirect,
    RedirectErrorsIgnored,
    RedirectFailed,
)
from raftchaos.experiments.resolved import ResolvedOrchestration, ResolvedRollout, SafetyLimits
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.faults.results.early_end_reasons import NOT_ACTIVE_IN_TIME, TARGET_REPLACED
from raftchaos.faults.spec.resolved import Pod, PodRule, ResolvedFault, ResolvedStep
from raftchaos.leader.planning.planner import plan
from raftchaos.node.objectives.cluster_faults import ClusterFaultHistory
from raftchaos.proxy.catalog import REDIRECT
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.recovery import CONFIRMATION_SECONDS
from raftchaos.verdicts.evaluation.samples import ClientTrafficSource, ProbeSample, ProbeSource, TaskSample
from raftchaos.verdicts.wording.sentences import describe_explanation
from tests.support.core.state_machine_driver import (
    CAPABILITIES,
    PROBE_FAILED,
    PROBE_PASSED,
    StateMachineDriver,
    finish_command,
    orchestration,
    probe,
    step,
)
from tests.support.probe_results import STATUS_503
from tests.support.reasons import assert_reason

N1 = TargetRule(names=("n1",))
N2 = TargetRule(names=("n2",))
BOTH = TargetRule(names=("n1", "n2"))


@pytest.fixture
def driver() -> StateMachineDriver:
    driver = StateMachineDriver()
    for name, node in driver.nodes.items():
        node.incarnation += 1
        driver.must(driver.registration(name, capabilities=[*CAPABILITIES, REDIRECT], version="0.3.0"))
    driver.pass_time(20)  # The restarts are no longer confounders.
    return driver


def redirected(name: str = "errors", fault: str = "http_error", server: str = "pay", **changes: Any) -> ResolvedStep:
    return step(name, faults=(ResolvedFault(fault, {"dependency": server}, is_redirected=True),), **changes)


def on_pod(name: str, node: str, **changes: Any) -> ResolvedStep:
    return redirected(
        name, pod_rules=(PodRule("shop", names=(name,)),), pods=(Pod("shop", name, name, "", node),), **changes
    )


def experiment(mode: str = "parallel", **changes: Any) -> ResolvedOrchestration:
    defaults = {"steps": (redirected(),), "targets": N1, "steady_state": (probe(),), "recovery_timeout_seconds": 15.0}
    return orchestration(mode, **(defaults | changes))


def live_redirects(driver: StateMachineDriver) -> list[Run]:
    return [run for run in driver.state.redirects_of("t") if run.live]


STAGES: dict[str, Callable[[StateMachineDriver], object]] = {
    "start": live_redirects,
    "baseline": lambda driver: driver.state.tasks["t"].baseline_since_ms,
    "fault": lambda driver: driver.state.runs_of("t"),
    "recovery": lambda driver: driver.state.tasks["t"].recovering_since_ms,
    "end": lambda driver: driver.state.redirects_of("t") and not live_redirects(driver),
}


def advance_to(driver: StateMachineDriver, stage: str, **changes: Any) -> None:
    """Submit the task "t" unless it exists, and advance until it reaches a stage."""
    if "t" not in driver.state.tasks:
        driver.accept("t", experiment(**changes))
    driver.until(lambda: bool(STAGES[stage](driver)))


def fail_for(driver: StateMachineDriver, seconds: float) -> None:
    driver.answers["answers"] = PROBE_FAILED
    driver.pass_time(seconds)
    driver.answers["answers"] = PROBE_PASSED


def activations(driver: StateMachineDriver) -> list[str]:
    return list(map(str, driver.activated_runs))


def test_a_redirect_is_http_only_if_all_of_its_faults_say_so() -> None:
    unknown = redirected()
    (fault,) = unknown.faults
    known = replace(unknown, faults=(replace(fault, parameters={**fault.parameters, "speaksHttp": True}),))
    for steps, is_http in (((known, known), True), ((known, unknown), False)):
        (redirect,) = experiment(steps=steps).redirects
        assert ("speaksHttp" in redirect.faults[0].parameters) is is_http


@pytest.mark.parametrize(("start_seconds", "verdict"), [(30, "passed"), (50, "inconclusive")])
def test_a_redirect_waits_for_the_start_of_the_proxy_process(
    driver: StateMachineDriver, start_seconds: int, verdict: str
) -> None:
    driver.nodes["n1"].asks = False
    driver.accept("t", experiment())
    driver.until(lambda: bool(driver.state.redirects_of("t")))
    driver.pass_time(start_seconds)
    driver.nodes["n1"].asks = True
    assert driver.finish("t").verdict == verdict


def test_steps_share_a_redirect_if_they_select_the_same_connections() -> None:
    steps = (redirected(), step("plain"), redirected("b", "latency"), redirected("c", server="mail"))
    redirects = experiment(steps=steps, consents=("disableTls",)).redirects
    assert [redirect.faults[0].parameters for redirect in redirects] == [
        {"dependency": "pay", "faults": ["http_error", "latency"], "allow": ["disableTls"]},
        {"dependency": "mail", "faults": ["http_error"], "allow": ["disableTls"]},
    ]


@pytest.mark.parametrize("mode", ["parallel", "sequential", "leaderAssigned", "peerToPeer"])
def test_one_redirect_lasts_through_all_steps_and_the_recovery(driver: StateMachineDriver, mode: str) -> None:
    advance_to(driver, "recovery", mode=mode, steps=(redirected("a"), redirected("b")), iterations=2)
    assert live_redirects(driver)
    result = driver.finish("t")
    assert [run.is_redirect for run in driver.activated_runs] == [True, False, False, False, False]
    assert (result.verdict, len(result.runs)) == ("passed", 4)


def test_a_task_without_probes_waits_for_no_recovery(driver: StateMachineDriver) -> None:
    driver.accept("t", experiment(steady_state=()))
    assert driver.finish("t", seconds=15).verdict == "observed"


def test_an_unhealthy_service_is_not_redirected(driver: StateMachineDriver) -> None:
    driver.answers["answers"] = PROBE_FAILED
    driver.accept("t", experiment())
    assert driver.finish("t").explanation.category is ReasonCategory.UNHEALTHY_BASELINE
    assert activations(driver) == []


def test_errors_of_both_switches_are_reported_and_count_for_no_task(driver: StateMachineDriver) -> None:
    advance_to(driver, "start")
    fail_for(driver, 7)
    advance_to(driver, "end")
    fail_for(driver, 3)
    result = driver.finish("t")
    assert (result.verdict, result.evaluation.probes[0].failed) == ("passed", 0)
    assert_reason(result.explanation, RedirectErrorsIgnored, at_start=14, at_end=6)
    driver.accept("next", experiment())
    assert driver.finish("next").verdict == "passed"


@pytest.mark.parametrize("stage", ["start", "end"])
def test_a_service_that_does_not_recover_from_a_switch_fails(driver: StateMachineDriver, stage: str) -> None:
    advance_to(driver, stage)
    driver.answers["answers"] = PROBE_FAILED
    result = driver.finish("t")
    assert (result.verdict, bool(result.runs)) == ("failed", stage == "end")
    assert_reason(result.explanation, NotRecoveredFromRedirect, at_end=stage == "end")


def test_a_service_that_works_only_without_the_proxy_is_not_blamed(driver: StateMachineDriver) -> None:
    advance_to(driver, "start")
    driver.answers["answers"] = PROBE_FAILED
    advance_to(driver, "end")
    driver.answers["answers"] = PROBE_PASSED
    result = driver.finish("t")
    assert result.verdict == "inconclusive"
    assert_reason(result.explanation, HealthyOnlyWithoutRedirect)


def test_an_abort_keeps_the_redirect_until_the_recovery_is_judged(driver: StateMachineDriver) -> None:
    advance_to(driver, "fault")
    driver.answers["answers"] = PROBE_FAILED
    advance_to(driver, "recovery")
    driver.answers["answers"] = PROBE_PASSED
    assert live_redirects(driver)
    result = driver.finish("t")
    assert (result.status, result.verdict, result.evaluation.recovery_failure) == ("aborted", "failed", None)


def test_a_fault_that_reached_nothing_does_not_pass(driver: StateMachineDriver) -> None:
    advance_to(driver, "fault")
    driver.nodes["n1"].affected = 0
    advance_to(driver, "recovery")
    driver.nodes["n1"].affected = 5  # The counters of the redirect are no effect of the fault.
    result = driver.finish("t")
    assert result.verdict == "inconclusive"
    assert_reason(result.explanation, FaultAffectedNothing)


@pytest.mark.parametrize("stop", [commands.Halt("h", "", "n1"), commands.CancelTask("t")], ids=["halt", "cancel"])
@pytest.mark.parametrize("stage", [*STAGES, "abort"])
def test_a_stop_ends_the_redirect_at_once(driver: StateMachineDriver, stage: str, stop: commands.Command) -> None:
    advance_to(driver, "fault" if stage == "abort" else stage)
    if stage == "abort":
        driver.must(commands.WindDownTask(driver.term, "t", TaskStatus.ABORTED))
    driver.must(stop)
    assert all(run.status is RunStatus.REVERTING for run in live_redirects(driver))
    assert driver.finish("t", seconds=4).verdict == "inconclusive"


@pytest.mark.parametrize("stage", ["start", "baseline", "fault", "recovery"])
def test_errors_after_a_failed_redirect_prove_nothing(driver: StateMachineDriver, stage: str) -> None:
    advance_to(driver, stage, targets=BOTH)
    driver.must(commands.RunFinished("t/0/0/n2/1", "n2", 2, "failed", "the proxy died"))
    driver.answers["answers"] = PROBE_FAILED
    result = driver.finish("t")
    assert (result.status, result.verdict) == ("failed", "inconclusive")
    assert_reason(result.explanation, RedirectFailed, node="n2", was_active=True)


def test_the_redirect_of_a_lost_node_stays_listed(driver: StateMachineDriver) -> None:
    advance_to(driver, "baseline")
    driver.fail("n1")
    assert driver.finish("t", seconds=1).verdict == "inconclusive"
    assert [record.fault_types for record in driver.state.unreverted_runs.values()] == [(REDIRECT,)]


def test_a_redirect_that_cannot_be_reverted_is_not_hidden_by_a_pass(driver: StateMachineDriver) -> None:
    advance_to(driver, "recovery")
    driver.nodes["n1"].stuck = True
    assert driver.finish("t").status is TaskStatus.REVERT_FAILED


@pytest.mark.parametrize("stage", STAGES)
def test_a_new_leader_continues_and_ignores_the_errors_of_the_start(driver: StateMachineDriver, stage: str) -> None:
    advance_to(driver, "start")
    error = TaskSample("t", ProbeSource(0), ProbeSample(driver.now_ms, (PROBE_FAILED,), STATUS_503))
    advance_to(driver, stage)
    driver.term += 1
    driver.must(commands.LeaderStarted(driver.term, "n3"))
    driver.services = SteadyStateEvaluator()
    driver.services.on_samples(driver.now_ms, driver.state, "n2", [error])
    result = driver.finish("t")
    assert (result.verdict, result.evaluation.probes[0].failed) == ("passed", 0)
    assert activations(driver) == ["t/0/0/n1/1", "t/1/0/n1/1"]


def test_a_redirect_is_neither_planned_twice_nor_paused_nor_left_behind(driver: StateMachineDriver) -> None:
    advance_to(driver, "baseline")
    assert not driver.do(commands.PlanRedirects(driver.term, "t", ["t/0/0/n1/1"]))["ok"]
    assert not driver.do(commands.PlanRedirects(driver.term, "t", ["t/0/0/n1/2"]))["ok"]
    assert not driver.do(commands.PauseTask("t"))["ok"]
    assert not driver.do(finish_command(driver.state, "t"))["ok"]


@pytest.mark.parametrize(
    "changes",
    [
        {"mode": "sequential"},
        {"mode": "leaderAssigned"},
        {"rollout": ResolvedRollout((TargetRule(count=1), TargetRule(count=2)), 1.0)},
        {"steps": (on_pod("a", "n1"), on_pod("b", "n2")), "limits": SafetyLimits(max_nodes=1)},
        {"steps": (on_pod("a", "n1"), on_pod("b", "n1")), "limits": SafetyLimits(max_pods=1)},
    ],
)
def test_redirects_beyond_the_blast_radius_are_refused(driver: StateMachineDriver, changes: dict[str, Any]) -> None:
    assert "interception lasts for the whole task" in driver.submit("t", experiment(targets=BOTH, **changes))["error"]


@pytest.mark.parametrize("stage", ["start", "recovery"])
def test_a_limit_applies_for_as_long_as_the_redirect(driver: StateMachineDriver, stage: str) -> None:
    advance_to(driver, stage, limits=SafetyLimits(max_nodes=1))
    driver.accept("other", orchestration(targets=N2))
    driver.until(lambda: "other/1/0/n2/1" in activations(driver))
    assert not live_redirects(driver)


def test_a_task_that_waits_for_the_redirects_does_not_block_their_faults(driver: StateMachineDriver) -> None:
    advance_to(driver, "start", targets=BOTH)
    driver.accept("other", orchestration(targets=N2, limits=SafetyLimits(max_nodes=1)))
    assert driver.finish("t", seconds=70).verdict == "passed"
    assert driver.finish("other").status is TaskStatus.COMPLETED


def test_a_task_does_not_hold_one_redirect_while_it_waits_long_for_another(driver: StateMachineDriver) -> None:
    long_step = replace(redirected(), duration_seconds=500.0)
    driver.accept("other", experiment(targets=N2, steps=(long_step,), steady_state=()))
    driver.accept("t", experiment(targets=BOTH))
    assert_reason(driver.finish("t", seconds=80).explanation, RedirectFailed, node="n2", was_active=False)


@pytest.mark.parametrize("stage", ["start", "baseline", "fault"])
def test_a_replacement_is_redirected_before_it_gets_the_fault(driver: StateMachineDriver, stage: str) -> None:
    advance_to(driver, stage, steps=(on_pod("old", "n1", retarget=True),))
    for run in list(driver.state.runs):
        driver.must(commands.RunFinished(str(run), "n1", 2, "interrupted", TARGET_REPLACED, [{"affected": 1}]))
    progress = Progress(driver.state.tasks["t"], driver.state.runs.values())
    assert progress.needs_pod_lookup
    driver.must(commands.ReplacePods(driver.term, "t", [on_pod("new", "n2").pods], progress.pods_changed_ms))
    driver.until(lambda: "t/1/0/n2/1" in activations(driver))
    assert driver.now_ms - driver.run("t/0/0/n2/1").active_ms >= 1000 * CONFIRMATION_SECONDS
    assert driver.finish("t").verdict == "passed"


def test_a_late_redirect_is_tried_once_more_and_the_report_says_so(driver: StateMachineDriver) -> None:
    driver.nodes["n2"].late_injections = 1
    driver.accept("t", experiment(targets=BOTH))
    result = driver.finish("t")
    assert activations(driver) == ["t/0/0/n1/1", "t/0/0/n2/2", "t/1/0/n1/1", "t/1/0/n2/1"]
    assert result.verdict == "passed"
    assert_reason(result.explanation, RedirectFailed, node="n2", run_reason=FIRST_ATTEMPT_LATE)
    assert "the interception on n2 was not active in time at the first attempt" in describe_explanation(
        result.explanation
    )


def test_a_redirect_that_is_late_twice_fails_its_task(driver: StateMachineDriver) -> None:
    driver.nodes["n1"].late_injections = 2
    driver.accept("t", experiment())
    result = driver.finish("t")
    assert (result.verdict, activations(driver)) == ("inconclusive", [])
    assert_reason(result.explanation, RedirectFailed, run_reason=NOT_ACTIVE_IN_TIME)


def test_a_late_redirect_from_which_the_service_suffered_is_not_repeated(driver: StateMachineDriver) -> None:
    driver.nodes["n1"].late_injections = 1
    advance_to(driver, "end")
    fail_for(driver, 1)
    result = driver.finish("t")
    assert (result.verdict, activations(driver)) == ("inconclusive", [])
    assert [type(reason) for reason in result.explanation.reasons] == [RedirectFailed, TooManyErrors]


@pytest.mark.parametrize("suffers", [False, True])
def test_the_fault_of_a_replacement_waits_for_its_late_redirect(driver: StateMachineDriver, suffers: bool) -> None:
    advance_to(driver, "fault", steps=(redirected(retarget=True),))
    driver.nodes["n1"].late_injections = 1
    for run in list(driver.state.runs):
        driver.must(commands.RunFinished(str(run), "n1", 2, "interrupted", TARGET_REPLACED, [{"affected": 1}]))
    driver.until(lambda: not driver.nodes["n1"].late_injections)
    fail_for(driver, 0.5 if suffers else 0)
    assert driver.finish("t").verdict == ("inconclusive" if suffers else "passed")
    assert activations(driver)[2:] == ([] if suffers else ["t/0/0/n1/3", "t/1/0/n1/2"])


def test_a_breach_stands_although_the_redirect_needed_a_second_attempt(driver: StateMachineDriver) -> None:
    driver.nodes["n1"].late_injections = 1
    advance_to(driver, "fault")
    driver.answers["answers"] = PROBE_FAILED
    advance_to(driver, "recovery")
    driver.pass_time(7)
    driver.fail("n1")
    assert driver.finish("t").verdict == "failed"


async def test_both_switches_are_kept_out_of_the_history_of_objectives(driver: StateMachineDriver) -> None:
    history = ClusterFaultHistory()
    advance_to(driver, "start")
    (active,) = await history.faults(driver.state, 0)
    advance_to(driver, "end")
    (redirect,) = driver.state.redirects_of("t")
    driver.finish("t")
    (ended,) = [fault for fault in await history.faults(driver.state, 0) if fault.id == "t/redirect"]
    assert active.start == ended.start == redirect.granted_ms / 1000
    assert ended.end is not None
    assert ended.end >= redirect.ended_ms / 1000


@pytest.mark.parametrize(("seconds", "expected"), [(1, "inconclusive"), (7, "failed")])
def test_a_breach_stands_if_the_node_was_lost_later(driver: StateMachineDriver, seconds: int, expected: str) -> None:
    advance_to(driver, "fault")
    driver.answers["answers"] = PROBE_FAILED
    advance_to(driver, "recovery")
    breach = driver.state.tasks["t"].explanation.reasons[0]
    driver.pass_time(seconds)
    driver.fail("n1")
    result = driver.finish("t")
    assert result.verdict == expected
    assert breach in result.explanation.reasons
    assert_reason(result.explanation, RedirectFailed, node="n1")


@pytest.mark.parametrize(("fault", "is_reported"), [("partition", False), ("latency", True)])
def test_successes_at_a_proxy_say_nothing_about_a_packet_fault(
    driver: StateMachineDriver, fault: str, is_reported: bool
) -> None:
    driver.nodes["n1"].incarnation += 1
    driver.must(driver.registration("n1", capabilities=[fault, REDIRECT], version="0.3.0"))
    faults = (ResolvedFault(fault, {"dependency": "pay"}, is_redirected=fault == "latency"),)
    advance_to(driver, "fault", steps=(step("calls", faults=faults),), steady_state=())
    driver.pass_time(3)
    sample = TaskSample("", ClientTrafficSource(), ProbeSample(driver.now_ms, ((3, 0),)))
    driver.services.on_samples(driver.now_ms, driver.state, "n1", [sample])
    result = driver.finish("t")
    assert (result.verdict, result.evaluation.client_summary is not None) == ("observed", is_reported)


@pytest.mark.parametrize("stage", ["baseline", "fault", "recovery"])
def test_a_bug_in_the_evaluation_ends_the_redirect_and_the_task(
    driver: StateMachineDriver, stage: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    advance_to(driver, stage)
    driver.planner = partial(plan, on_error=lambda *_: None)
    for method in ("assess_health", "evaluate", "switch_outcome"):
        monkeypatch.setattr(driver.services, method, lambda *_: 1 / 0)
    driver.settle()
    assert driver.result("t").verdict == "inconclusive"
    assert driver.result("t").explanation.reasons == (EvaluationFailed(),)
    assert not driver.state.runs
