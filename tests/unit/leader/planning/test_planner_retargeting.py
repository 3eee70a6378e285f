"""Tests of `retarget`: when a target ends during a step, the step continues on its replacement."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state_machine.commands import ReplacePods, RunFinished
from raftchaos.common import limits
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.reasons.execution import BreakingPoint, StepFailed
from raftchaos.experiments.resolved import SafetyLimits
from raftchaos.faults.results import early_end_reasons
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.faults.spec.resolved import StepStage
from raftchaos.leader.planning.modes import OFFER_TIMEOUT
from tests.support.core.assertions import assert_refused
from tests.support.core.state_machine_driver import (
    PROBE_FAILED,
    PROBE_PASSED,
    StateMachineDriver,
    orchestration,
    probe,
    step,
)
from tests.support.core_tasks import pod_step
from tests.support.reasons import assert_reason


def end_targets(driver: StateMachineDriver) -> None:
    """Make every active run report that its target was replaced."""
    for run in [run for run in driver.state.runs.values() if run.status is RunStatus.ACTIVE]:
        active_ms = driver.now_ms - run.active_ms
        loss = TargetLoss("the process 7 has exited", active_ms, active_ms)
        reason = early_end_reasons.TARGET_REPLACED
        driver.must(RunFinished(str(run.id), run.node, 1, "interrupted", reason, [{"affected": 1}], loss))


@pytest.mark.parametrize("mode", ["parallel", "sequential", "leaderAssigned"])
def test_a_step_continues_on_a_restarted_process(mode: str) -> None:
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration(mode, step("one", 10, retarget=True)))
    driver.pass_time(4)
    end_targets(driver)
    driver.pass_time(2)
    end_targets(driver)
    assert driver.finish("t").verdict == "observed"
    first = [line for line in driver.timeline("active", "succeeded") if "/0/n1/" in line]
    assert first[:4] == [
        "  0.0 1/0/n1/1 active n1",
        "  4.0 1/0/n1/2 active n1",
        "  6.0 1/0/n1/3 active n1",
        " 10.0 1/0/n1/3 succeeded n1",
    ]


def test_the_next_node_has_the_whole_step() -> None:
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration("sequential", step("one", 10, retarget=True)))
    driver.pass_time(4)
    end_targets(driver)
    assert driver.finish("t").verdict == "observed"
    assert driver.timeline("active", "succeeded")[-2:] == [
        " 10.0 1/0/n2/1 active n2",
        " 20.0 1/0/n2/1 succeeded n2",
    ]


def test_state_bytes_are_reserved_for_retargeted_runs() -> None:
    driver = StateMachineDriver(1)
    driver.accept("never", orchestration(steps=(step("one"),)))
    driver.accept("again", orchestration(steps=(step("one", retarget=True),)))
    plain = driver.state.tasks["never"]
    retargeted = driver.state.tasks["again"]
    assert retargeted.reserved_bytes - plain.reserved_bytes >= limits.MAX_RETARGETS * admission.max_run_bytes(plain, 0)


def test_a_replaced_pod_is_looked_up_before_the_step_continues() -> None:
    driver = StateMachineDriver(3)
    original = pod_step("one", "n1")
    replacement = pod_step("one", "n2")
    driver.accept("t", orchestration("parallel", replace(original, retarget=True, duration_seconds=10.0)))
    driver.pass_time(4)
    end_targets(driver)
    driver.pass_time(3)
    assert [line.split()[1] for line in driver.timeline("planned")] == ["1/0/n1/1"]
    assert_refused(driver.do(ReplacePods(1, "t", [()], 0)), "refused", "do not match its steps")
    assert_refused(driver.do(ReplacePods(1, "t", [replacement.pods] * 2, 0)), "refused", "do not match its steps")
    driver.must(ReplacePods(1, "t", [replacement.pods], driver.now_ms))
    assert driver.finish("t").verdict == "observed"
    assert driver.timeline("active", "succeeded") == [
        "  0.0 1/0/n1/1 active n1",
        "  7.0 1/0/n2/1 active n2",
        " 13.0 1/0/n2/1 succeeded n2",
    ]


def replace_all(driver: StateMachineDriver, *nodes: str) -> None:
    """Move the pods of all steps to the given nodes."""
    pods = pod_step("any", *nodes).pods
    driver.must(ReplacePods(1, "t", [pods for _ in driver.state.tasks["t"].orchestration.steps], driver.now_ms))


@pytest.mark.parametrize("mode", ["parallel", "sequential"])
def test_the_next_step_targets_the_current_pods(mode: str) -> None:
    driver = StateMachineDriver(2)
    steps = [replace(pod_step(name, "n1"), retarget=True, duration_seconds=5.0) for name in ("one", "two")]
    driver.accept("t", orchestration(mode, *steps))
    driver.pass_time(8)
    assert [line.split()[1] for line in driver.timeline("planned")] == ["1/0/n1/1"]
    replace_all(driver, "n2")
    assert driver.finish("t").verdict == "observed"
    assert [line.split()[1] for line in driver.timeline("succeeded")] == ["1/0/n1/1", "1/1/n2/1"]


def test_each_iteration_targets_the_current_pods() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("parallel", replace(pod_step("one", "n1"), retarget=True), iterations=3))
    for node in ("n2", "n3"):
        driver.pass_time(12)
        replace_all(driver, node)
    assert driver.finish("t").verdict == "observed"
    assert [line.split()[1] for line in driver.timeline("succeeded")] == ["1/0/n1/1", "2/0/n2/1", "3/0/n3/1"]


def test_a_lost_run_still_fails_its_step_after_pods_are_replaced() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("parallel", replace(pod_step("one", "n1", "n2"), retarget=True), iterations=2))
    driver.pass_time(4)
    driver.fail("n2")
    driver.must(RunFinished("t/1/0/n1/1", "n1", 1, "succeeded", "", [{"affected": 1}]))
    replace_all(driver, "n1", "n3")
    assert_reason(driver.finish("t").explanation, StepFailed, outcome="lost", node="n2")


def test_an_active_run_keeps_its_pods() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("parallel", replace(pod_step("one", "n1", "n2"), retarget=True)))
    driver.pass_time(4)
    run = driver.run("t/1/0/n1/1")
    driver.must(RunFinished(str(run.id), "n1", 1, "interrupted", early_end_reasons.TARGET_REPLACED, [{"affected": 1}]))
    replace_all(driver, "n3")
    assert driver.state.tasks["t"].orchestration.steps[0].nodes == ("n2", "n3")
    assert driver.finish("t").verdict == "observed"
    assert driver.timeline("active", "succeeded") == [
        "  0.0 1/0/n1/1 active n1",
        "  0.0 1/0/n2/1 active n2",
        "  4.0 1/0/n3/1 active n3",
        " 10.0 1/0/n2/1 succeeded n2",
        " 10.0 1/0/n3/1 succeeded n3",
    ]


def test_pods_that_end_during_a_look_up_are_looked_up_again() -> None:
    driver = StateMachineDriver(4)
    old = replace(pod_step("one", "n1", "n2"), retarget=True)
    driver.accept("t", orchestration("parallel", old))
    driver.pass_time(4)
    end_targets(driver)
    looked_up_ms = driver.now_ms - 1000
    driver.must(ReplacePods(1, "t", [old.pods], looked_up_ms))
    driver.pass_time(1)
    assert len(driver.timeline("planned")) == 2
    replace_all(driver, "n3", "n4")
    assert driver.finish("t").verdict == "observed"


def test_probes_move_to_another_node_when_their_node_becomes_a_target() -> None:
    driver = StateMachineDriver(3)
    old = replace(pod_step("one", "n1"), retarget=True, duration_seconds=30.0)
    driver.accept("t", orchestration("parallel", old, steady_state=(probe(),)))
    driver.until(lambda: bool(driver.timeline("active")))
    driver.pass_time(4)
    end_targets(driver)
    replace_all(driver, "n2")
    assert driver.finish("t").verdict == "passed"


def test_a_service_that_breaks_when_its_pod_ends_has_not_survived_the_stage() -> None:
    driver = StateMachineDriver(3)
    stage = replace(pod_step("slow 100", "n1"), retarget=True, stage=StepStage("slow", "latencyMs", 100.0))
    driver.accept("t", orchestration("parallel", stage, steady_state=(probe(),)))
    driver.until(lambda: bool(driver.timeline("active")))
    driver.pass_time(4)
    end_targets(driver)
    driver.answers["answers"] = PROBE_FAILED
    driver.pass_time(7)
    driver.answers["answers"] = PROBE_PASSED
    assert driver.finish("t").explanation.reasons[0] == BreakingPoint("slow", "latencyMs", breaks=100)


def test_a_node_gets_no_more_pods_than_may_have_faults_at_once() -> None:
    driver = StateMachineDriver(3)
    old = replace(pod_step("one", "n1", "n2"), retarget=True)
    driver.accept("t", orchestration("sequential", old, limits=SafetyLimits(max_pods=1)))
    driver.pass_time(4)
    end_targets(driver)
    both = tuple(replace(pod, uid=pod.uid + pod.node, node="n3") for pod in old.pods)
    driver.must(ReplacePods(1, "t", [both], driver.now_ms))
    assert driver.finish("t").verdict == "observed"


def test_pods_that_are_gone_before_their_run_begins_are_looked_up_again() -> None:
    driver = StateMachineDriver(2)
    driver.nodes["n1"].asks = False  # A node that cannot find its pods does not request the run.
    driver.accept("t", orchestration("parallel", replace(pod_step("one", "n1"), retarget=True)))
    driver.pass_time(OFFER_TIMEOUT + 1)
    replace_all(driver, "n2")
    assert driver.finish("t").verdict == "observed"
    assert [line.split()[0] for line in driver.timeline("active", "succeeded")] == ["9.0", "19.0"]


def test_pods_that_never_have_a_run_fail_their_step() -> None:
    driver = StateMachineDriver(1)
    driver.nodes["n1"].asks = False
    driver.accept("t", orchestration("parallel", replace(pod_step("one", "n1"), retarget=True)))
    while "t" in driver.state.tasks:
        driver.pass_time(1)
        if "t" in driver.state.tasks and driver.state.runs_of("t")[-1].ended:
            replace_all(driver, "n1")
    assert_reason(driver.result("t").explanation, StepFailed, run_reason=run_reasons.NOT_REQUESTED)
    assert len(driver.timeline("planned")) == 1 + limits.MAX_RETARGETS


def test_the_reservation_grows_as_pods_move_to_new_nodes() -> None:
    driver = StateMachineDriver(6)
    driver.accept("t", orchestration("parallel", replace(pod_step("one", "n1"), retarget=True, duration_seconds=60.0)))
    first = driver.state.tasks["t"].reserved_bytes
    for node in ("n2", "n3", "n4", "n5", "n6"):
        driver.pass_time(1)
        end_targets(driver)
        replace_all(driver, node)
        task = driver.state.tasks["t"]
        assert task.reserved_bytes - first >= len(driver.state.runs) * admission.max_run_bytes(task, 0)
