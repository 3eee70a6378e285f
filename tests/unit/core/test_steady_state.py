"""The steady state: nothing begins in a service that is not well, a breach ends the task, and a verdict is never better
than what was seen."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from raftchaos import limits
from raftchaos.core.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.core.evaluation.recovery import CONFIRMATION_SECONDS
from raftchaos.core.evaluation.samples import ClientTrafficSource, TaskSample
from raftchaos.core.fsm.commands import CancelTask, Command, Halt, PauseTask
from raftchaos.model.reasons.base import BaseReason, NameSample
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.observations import (
    NoAnswerInTime,
    NoGoodAnswer,
    NoNodeCanProbe,
    OutageTooLong,
    ProbeCouldNotRun,
    ProbeNotReported,
    WrongAnswers,
)
from raftchaos.model.reasons.steady_state import (
    Confounded,
    DuringFaults,
    ErrorsOutsideFaults,
    FaultsSurvived,
    NotRecovered,
    OtherTasksActive,
    ProxyFaultExposure,
    RecoveredLate,
)
from raftchaos.model.state.evaluation import BreachLocation
from raftchaos.model.state.resolved import (
    AssertionKind,
    ProbePhase,
    ResolvedAssertion,
    ResolvedFault,
    ResolvedProbe,
    TargetRule,
)
from raftchaos.model.state.runs import RunStatus
from raftchaos.model.state.statuses import ReasonCategory, TaskStatus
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


def watched(world: StateMachineDriver, *probes: ResolvedProbe, **changes: object) -> None:
    """Begin a task with these probes, and go on until its fault is active, for ten seconds."""
    world.accept("t", orchestration("parallel", steady_state=probes or (probe(),), **changes))
    world.until(lambda: bool(active(world)))


def active(world: StateMachineDriver) -> list[float]:
    """For how many seconds each run has been under its fault."""
    runs = world.state.runs_of("t")
    return [(world.now_ms - run.active_ms) / 1000 for run in runs if run.status is RunStatus.ACTIVE]


def status(world: StateMachineDriver) -> TaskStatus:
    return TaskStatus(world.state.tasks["t"].status)


def play(
    world: StateMachineDriver, under: Callable[[float], tuple[int, int]], after: tuple[int, int] = PROBE_PASSED
) -> None:
    """Go on until the task has ended. The probe finds what `under` says after so many seconds of its fault."""
    while "t" in world.state.tasks:
        faulty = active(world)
        touched = world.state.tasks["t"].may_have_injected
        world.answers["answers"] = under(max(faulty)) if faulty else after if touched else PROBE_PASSED
        world.pass_time(0.5)


def test_a_service_that_bears_its_fault_passes_once_it_was_watched_for_a_while_before_and_after() -> None:
    world = StateMachineDriver()
    watched(world)
    assert world.now_ms - START_MS >= 7000, "half of a service may be dead, so that every second answer is good"
    result = world.finish("t")
    assert (result.status, result.verdict) == ("completed", "passed")
    assert result.explanation == Explanation.of(None, FaultsSurvived(slowed("web", 10), "answers", False, 19, 0, 0, 5))
    assert result.evaluation.recovered_ms == 0
    assert result.ended_ms - START_MS == pytest.approx((7.5 + 10 + CONFIRMATION_SECONDS) * 1000, abs=1000)
    (seen,) = result.evaluation.probes
    assert (seen.name, seen.failed, seen.not_run) == ("answers", 0, 0)


def test_the_step_that_broke_the_service_is_known_at_once_and_stays_known() -> None:
    world = StateMachineDriver(1)
    watched(world, steps=(step("harmless"), step("gone")))
    play(
        world,
        lambda _: (
            PROBE_FAILED if any(run.id.step and run.active_ms for run in world.state.runs.values()) else PROBE_PASSED
        ),
    )
    result = world.result("t")
    broke_in = result.evaluation.breach
    assert broke_in is not None
    second = next(run for run in result.runs if run.id.step == 1)
    assert broke_in == BreachLocation(1, second.active_ms + broke_in.after_ms, broke_in.after_ms)
    assert broke_in.after_ms < 1000


def test_a_fault_that_comes_and_goes_counts_while_it_is_active() -> None:
    world = StateMachineDriver()
    comes_and_goes = {"proxy": ["web"], "pulse": {"activeSeconds": 5.0, "dormantSeconds": 5.0}}
    watched(world, steps=(step("flapping", 20.0, faults=(ResolvedFault("latency", comes_and_goes),)),))
    assert_reason(world.finish("t").explanation, FaultsSurvived, exposure=slowed("web", 10), wrong=0)


def test_of_steps_side_by_side_all_that_were_active_are_named() -> None:
    world = StateMachineDriver(1)
    errors = ResolvedFault("http_error", {"proxy": ["web"]})
    steps = step("harmless", 30.0), step("gone", 12.0, delay_before_seconds=8.0, faults=(errors,))
    watched(world, steps=steps, steps_in_parallel=True)
    play(world, lambda _: PROBE_FAILED if len(active(world)) > 1 else PROBE_PASSED)
    failing = ProxyFaultExposure("http_error", NameSample.from_names(["web"]), about_seconds(6))
    assert world.result("t").explanation.category is ReasonCategory.STEADY_STATE
    assert_reason(world.result("t").explanation, DuringFaults, exposures=(slowed("web", 14), failing))
    assert_reason(world.result("t").explanation, OutageTooLong)


@pytest.mark.parametrize(
    ("answer", "explanation"),
    [
        (
            PROBE_FAILED,
            Explanation.of(
                ReasonCategory.UNHEALTHY_BASELINE,
                OutageTooLong(WrongAnswers("answers", 12, 12, STATUS_503), about_seconds(5.5)),
            ),
        ),
        (
            PROBE_UNAVAILABLE,
            Explanation.of(ReasonCategory.UNKNOWN, ProbeCouldNotRun("answers", "n2", 3, RESOLVER_DOWN)),
        ),
    ],
)
def test_nothing_is_broken_in_a_service_that_is_not_well(answer: tuple[int, int], explanation: Explanation) -> None:
    world = StateMachineDriver()
    world.answers["answers"] = answer
    world.accept("t", orchestration("parallel", steady_state=(probe(),)))
    result = world.finish("t", 10)
    assert (result.status, result.verdict, result.explanation) == ("aborted", "inconclusive", explanation)
    assert not result.runs, "no fault was active"


def test_a_service_that_fails_now_and_then_is_not_well() -> None:
    world = StateMachineDriver()
    world.accept("t", orchestration("parallel", steady_state=(probe(),)))
    while "t" in world.state.tasks:
        world.answers["answers"] = PROBE_FAILED if world.now_ms % 1000 else PROBE_PASSED
        world.pass_time(0.5)
    assert world.result("t").explanation.category is ReasonCategory.UNHEALTHY_BASELINE


def test_a_breach_reverts_all_faults_at_once_and_the_service_is_watched_until_it_is_well() -> None:
    world = StateMachineDriver()
    watched(world)
    world.answers["answers"] = PROBE_FAILED
    world.pass_time(5.0)
    assert active(world), "a hiccup of five seconds is no breach"
    world.pass_time(1.0)
    assert status(world) is TaskStatus.RECOVERING
    assert {(run.status, run.reason) for run in world.state.runs.values()} == {(RunStatus.INTERRUPTED, "steadyState")}
    world.pass_time(4.0)
    world.answers["answers"] = PROBE_PASSED
    result = world.finish("t")
    assert (result.status, result.verdict) == ("aborted", "failed")
    outage = OutageTooLong(WrongAnswers("answers", 12, 12, STATUS_503), about_seconds(5.8))
    later = ErrorsOutsideFaults("answers", total=41, wrong=20, longest_outage_ms=about_seconds(10))
    assert result.explanation == Explanation.of(
        ReasonCategory.STEADY_STATE, DuringFaults((slowed("web", 6),), outage), later
    )
    assert result.evaluation.recovered_ms == pytest.approx(4500, abs=500)


@pytest.mark.parametrize(
    ("wrong", "share", "verdict"),
    [("3", 0.05, "inconclusive"), ("147", 0.05, "failed"), ("147", 0.5, "passed"), ("12356790", 0.5, "failed")],
)
def test_a_service_breaks_if_more_answers_were_wrong_than_may_be(wrong: str, share: float, verdict: str) -> None:
    """Of each ten, these ones. An assertion may say another share than the probe."""
    world = StateMachineDriver()
    watched(world, assertions=(ResolvedAssertion(AssertionKind.HOLDS, 1 - share, "answers"),) if share != 0.05 else ())
    play(world, lambda at: PROBE_FAILED if str(int(2 * at) % 10) in wrong else PROBE_PASSED)
    result = world.result("t")
    assert result.verdict == verdict, result.reason


def test_answers_between_two_faults_do_not_hide_those_under_them() -> None:
    world = StateMachineDriver()
    watched(world, steps=(step("one"), step("two", delay_before_seconds=60.0)))
    play(world, lambda at: PROBE_FAILED if int(2 * at) % 3 else PROBE_PASSED)
    assert world.result("t").verdict == "failed"


@pytest.mark.parametrize(
    ("seconds", "wrong", "reason"),
    [
        (1.0, 9.0, NoGoodAnswer),
        (4.5, 9.0, NoGoodAnswer),
        (10.0, 0.0, NoAnswerInTime),
    ],
)
def test_what_nobody_saw_well_enough_is_no_pass(seconds: float, wrong: float, reason: type[BaseReason]) -> None:
    world = StateMachineDriver()
    watched(world, steps=(step("short", seconds),))
    play(world, lambda at: PROBE_FAILED if at < wrong else PROBE_UNAVAILABLE)
    result = world.result("t")
    assert result.verdict == "inconclusive"
    if not any(reasons_of_type(result.explanation, reason)):
        assert_reason(result.explanation, ProbeCouldNotRun, probe="answers", node="n2")


def test_a_service_that_stays_sick_is_not_said_to_have_recovered() -> None:
    world = StateMachineDriver()
    watched(world, probe(during=(ProbePhase.BEFORE, ProbePhase.AFTER)), recover_within_seconds=20.0)
    play(world, lambda _: PROBE_PASSED, after=PROBE_FAILED)
    result = world.result("t")
    assert (result.verdict, codes(result.explanation)) == ("failed", ["notRecovered", "notCheckedDuringFaults"])


def test_a_service_that_stays_sick_has_failed() -> None:
    world = StateMachineDriver()
    watched(world, recover_within_seconds=20.0)
    play(world, lambda _: PROBE_PASSED, after=PROBE_FAILED)
    result = world.result("t")
    assert (result.status, result.verdict) == ("completed", "failed")
    assert result.explanation.category is ReasonCategory.STEADY_STATE
    assert_reason(result.explanation, NotRecovered, limit_seconds=20)
    assert_reason(result.explanation, OutageTooLong)
    assert result.evaluation.recovered_ms is None


def test_a_service_that_fails_again_afterwards_is_found() -> None:
    """As nginx and connection pools do: they use what they had given up some seconds later."""
    world = StateMachineDriver()
    watched(world, recover_within_seconds=5.0)
    world.until(lambda: status(world) is TaskStatus.RECOVERING)
    world.pass_time(3.0)
    world.answers["answers"] = PROBE_FAILED
    world.pass_time(3.0)
    world.answers["answers"] = PROBE_PASSED
    result = world.finish("t")
    assert result.verdict == "failed"
    assert_reason(result.explanation, RecoveredLate, limit_seconds=5)


def test_of_two_probes_that_disagree_the_bad_one_counts() -> None:
    world = StateMachineDriver()
    watched(world, probe("first"), probe("second"))
    world.answers["second"] = PROBE_FAILED
    (outage, *_) = reasons_of_type(world.finish("t").explanation, OutageTooLong)
    assert outage.errors.probe == "second"


def test_a_probe_is_asked_only_in_its_phases() -> None:
    world = StateMachineDriver()
    world.answers["after"] = PROBE_FAILED
    watched(world, probe("before", during=(ProbePhase.BEFORE,)), probe("after", during=(ProbePhase.AFTER,)))
    world.answers.update(before=PROBE_FAILED, after=PROBE_PASSED)
    assert world.finish("t").verdict == "passed"


def test_another_node_asks_when_the_first_is_lost_and_nobody_is_aborted_for_it() -> None:
    world = StateMachineDriver(3)
    watched(world, steps=(step("long", 60.0),), targets=TargetRule(names=("n3",)))
    world.pass_time(3.0)
    world.nodes["n1"].up = False
    world.pass_time(limits.NODE_FAILURE_TIMEOUT)
    world.fail("n1")
    assert world.finish("t").verdict == "passed"


def test_silence_under_the_faults_is_no_pass() -> None:
    world = StateMachineDriver()
    watched(world, steps=(step("long", 60.0),))
    while status(world) is TaskStatus.RUNNING:
        world.now_ms += 500
        world.settle()
    result = world.finish("t")
    assert result.verdict == "inconclusive"
    assert result.explanation == Explanation.of(
        ReasonCategory.UNKNOWN, ProbeNotReported("answers", "n2", pytest.approx(9, abs=0.5))
    )


def test_a_probe_whose_only_node_is_lost_under_the_faults_is_no_pass() -> None:
    world = StateMachineDriver()
    first = probe(source_nodes=TargetRule(names=("n1",)), during=(ProbePhase.BEFORE, ProbePhase.CHAOS))
    watched(world, first, steps=(step("long", 60.0),), targets=TargetRule(names=("n3",)))
    world.fail("n1")
    result = world.finish("t")
    assert result.verdict == "inconclusive"
    assert result.explanation == Explanation.of(ReasonCategory.UNKNOWN, NoNodeCanProbe("answers"))


def test_who_asks_only_before_the_faults_has_asked_nothing_about_them() -> None:
    world = StateMachineDriver()
    watched(world, probe(during=(ProbePhase.BEFORE,)))
    assert world.finish("t").verdict == "observed"


def test_a_task_that_waits_for_others_is_not_blamed_for_their_faults() -> None:
    world = StateMachineDriver()
    world.accept("other", orchestration("parallel", step("long", 60.0)))
    world.pass_time(1.0)
    world.accept("t", orchestration("parallel", steady_state=(probe(),)))
    world.pass_time(20.0)
    assert not world.state.tasks["t"].may_have_injected
    world.answers["answers"] = PROBE_FAILED
    result = world.finish("t", 10)
    assert (result.status, result.verdict) == ("aborted", "inconclusive")
    assert result.explanation.category is ReasonCategory.UNHEALTHY_BASELINE


def test_the_time_to_recover_does_not_depend_on_who_asks() -> None:
    world = StateMachineDriver()
    watched(world, targets=TargetRule(names=("n3",)), recover_within_seconds=5.0)
    world.until(lambda: status(world) is TaskStatus.RECOVERING)
    world.nodes["n1"].up = False
    world.pass_time(limits.NODE_FAILURE_TIMEOUT)
    world.fail("n1")
    result = world.finish("t")
    assert result.verdict == "passed"
    assert result.evaluation.recovered_ms == 0


def test_a_verdict_says_which_other_tasks_had_faults_at_that_time() -> None:
    """Nobody can tell whose fault it was."""
    world = StateMachineDriver()
    world.accept("other", orchestration("parallel", step("one", 60.0, faults=(ResolvedFault("http_error", {}),))))
    watched(world)
    world.answers["answers"] = PROBE_FAILED
    result = world.finish("t")
    assert result.verdict == "inconclusive"
    assert_reason(result.explanation, Confounded, interference=OtherTasksActive(NameSample.from_names(["other"])))


def remembered(world: StateMachineDriver) -> list[TaskSample]:
    """What the leader is told from now on."""
    sent: list[TaskSample] = []
    real = SteadyStateEvaluator.on_samples

    def remember(now_ms: int, state: object, node: str, readings: list[TaskSample]) -> None:
        sent.extend(readings)
        real(world.services, now_ms, world.state, node, readings)

    world.services.on_samples = remember  # type: ignore[method-assign, assignment]
    return sent


@pytest.mark.parametrize("seconds", [5.5, 9.5, 12.0, 30.0])
@pytest.mark.parametrize("sick", [0.0, 3.0, 8.0])
def test_a_new_leader_judges_as_the_old_one(seconds: float, sick: float) -> None:
    """It is told everything again: in an outage, when the last fault is off, while the service recovers."""
    results = []
    for changes in (False, True):
        world = StateMachineDriver()
        sent = remembered(world)
        watched(world)
        begun_ms = world.now_ms
        while "t" in world.state.tasks:
            faulty = active(world)
            world.answers["answers"] = PROBE_FAILED if faulty and 1.0 <= max(faulty) < 1.0 + sick else PROBE_PASSED
            if changes and world.now_ms - begun_ms >= seconds * 1000:
                world.services = SteadyStateEvaluator()
                changes = False
                for _ in range(6):  # until there is a new leader
                    world.now_ms += 500
                    world.observe()
                world.services.on_samples(world.now_ms, world.state, "n1", sent)
            world.pass_time(0.5)
        results.append(world.result("t").verdict)
    assert results == ["failed" if sick > 5 else "passed"] * 2


@pytest.mark.parametrize(("back", "lasts"), [(0, 10), (18, 18), (99, 30)])
def test_a_service_is_watched_until_its_clients_use_all_their_connections_again(back: int, lasts: int) -> None:
    """A pool has five; all are cut, and three are used again after `back` seconds."""
    world = StateMachineDriver()
    watched(world)
    while status(world) is not TaskStatus.RECOVERING:
        world.tell("", ClientTrafficSource(), 1, 0, kept=2 if active(world) and max(active(world)) > 1 else 5)
        world.pass_time(1.0)
    since_ms = world.state.tasks["t"].recovering_since_ms
    while "t" in world.state.tasks:
        world.tell("", ClientTrafficSource(), 1, 0, kept=5 if world.now_ms - since_ms >= back * 1000 else 2)
        world.pass_time(1.0)
    assert world.now_ms - since_ms == pytest.approx(lasts * 1000, abs=2000)
    assert world.result("t").verdict == "passed"


def test_whoever_cancels_an_aborted_task_only_ends_the_watch() -> None:
    world = StateMachineDriver()
    watched(world)
    world.answers["answers"] = PROBE_FAILED
    world.until(lambda: status(world) is TaskStatus.RECOVERING)
    world.must(CancelTask("t"))
    result = world.finish("t", 1)
    assert (result.status, result.verdict) == ("aborted", "failed")


@pytest.mark.parametrize("command", [CancelTask("t"), Halt("h", "a user", "n1")])
def test_an_aborted_task_that_is_cancelled_or_halted_is_not_watched(command: Command) -> None:
    world = StateMachineDriver()
    watched(world)
    world.tell("", ClientTrafficSource(), 1, 0)
    world.answers["answers"] = PROBE_FAILED
    world.until(lambda: status(world) is not TaskStatus.RUNNING)
    assert status(world) is TaskStatus.REVERTING, "what clients saw is still to come"
    world.must(command)
    assert world.finish("t", 4).status == "aborted"


def test_a_paused_task_is_not_aborted() -> None:
    world = StateMachineDriver()
    watched(world)
    world.must(PauseTask("t"))
    world.answers["answers"] = PROBE_FAILED
    world.pass_time(5.0)
    assert status(world) is TaskStatus.PAUSED
