"""Targets that end amid a step: with `retarget` it goes on at what takes their place, for the rest of its time."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core.fsm import run_reasons
from raftchaos.core.fsm.commands import ReplacePods, RunFinished
from raftchaos.core.planning import admission
from raftchaos.model.reasons.execution import BreakingPoint, StepFailed
from raftchaos.model.state.resolved import SafetyLimits, StepStage
from raftchaos.model.state.runs import RunStatus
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


def target_ends(world: StateMachineDriver) -> None:
    """Every active run notices that something has taken the place of its target."""
    for run in [run for run in world.state.runs.values() if run.status is RunStatus.ACTIVE]:
        world.must(RunFinished(str(run.id), run.node, 1, "interrupted", run_reasons.TARGET_REPLACED, [{"touched": 1}]))


@pytest.mark.parametrize("mode", ["parallel", "sequential", "leaderAssigned"])
def test_a_step_goes_on_at_a_restarted_process(mode: str) -> None:
    world = StateMachineDriver(2)
    world.accept("t", orchestration(mode, step("one", 10, retarget=True)))
    world.pass_time(4)
    target_ends(world)
    world.pass_time(2)
    target_ends(world)
    assert world.finish("t").verdict == "observed"
    first = [line for line in world.timeline("active", "succeeded") if "/0/n1/" in line]
    assert first[:4] == [
        "  0.0 1/0/n1/1 active n1",
        "  4.0 1/0/n1/2 active n1",
        "  6.0 1/0/n1/3 active n1",
        " 10.0 1/0/n1/3 succeeded n1",
    ]


def test_the_next_node_has_the_whole_step() -> None:
    world = StateMachineDriver(2)
    world.accept("t", orchestration("sequential", step("one", 10, retarget=True)))
    world.pass_time(4)
    target_ends(world)
    assert world.finish("t").verdict == "observed"
    assert world.timeline("active", "succeeded")[-2:] == [
        " 10.0 1/0/n2/1 active n2",
        " 20.0 1/0/n2/1 succeeded n2",
    ]


def test_room_is_reserved_for_the_runs_on_what_comes_after() -> None:
    world = StateMachineDriver(1)
    world.accept("never", orchestration(steps=(step("one"),)))
    world.accept("again", orchestration(steps=(step("one", retarget=True),)))
    never = world.state.tasks["never"]
    again = world.state.tasks["again"]
    assert again.reserved_bytes - never.reserved_bytes >= limits.MAX_RETARGETS * admission.max_run_bytes(never, 0)


def test_a_replaced_pod_is_looked_up_before_the_step_goes_on() -> None:
    world = StateMachineDriver(3)
    here = pod_step("one", "n1")
    there = pod_step("one", "n2")
    world.accept("t", orchestration("parallel", replace(here, retarget=True, duration_seconds=10.0)))
    world.pass_time(4)
    target_ends(world)
    world.pass_time(3)
    assert [line.split()[1] for line in world.timeline("planned")] == ["1/0/n1/1"]
    assert_refused(world.do(ReplacePods(1, "t", [()], 0)), "refused", "do not match its steps")
    assert_refused(world.do(ReplacePods(1, "t", [there.pods] * 2, 0)), "refused", "do not match its steps")
    world.must(ReplacePods(1, "t", [there.pods], world.now_ms))
    assert world.finish("t").verdict == "observed"
    assert world.timeline("active", "succeeded") == [
        "  0.0 1/0/n1/1 active n1",
        "  7.0 1/0/n2/1 active n2",
        " 13.0 1/0/n2/1 succeeded n2",
    ]


def replace_all(world: StateMachineDriver, *nodes: str) -> None:
    """The pods of all steps are on these nodes from now on."""
    found = pod_step("any", *nodes).pods
    world.must(ReplacePods(1, "t", [found for _ in world.state.tasks["t"].orchestration.steps], world.now_ms))


@pytest.mark.parametrize("mode", ["parallel", "sequential"])
def test_the_next_step_is_done_to_the_pods_that_there_are_by_then(mode: str) -> None:
    world = StateMachineDriver(2)
    steps = [replace(pod_step(name, "n1"), retarget=True, duration_seconds=5.0) for name in ("one", "two")]
    world.accept("t", orchestration(mode, *steps))
    world.pass_time(8)
    assert [line.split()[1] for line in world.timeline("planned")] == ["1/0/n1/1"]
    replace_all(world, "n2")
    assert world.finish("t").verdict == "observed"
    assert [line.split()[1] for line in world.timeline("succeeded")] == ["1/0/n1/1", "1/1/n2/1"]


def test_each_iteration_is_done_to_the_pods_that_there_are_by_then() -> None:
    world = StateMachineDriver(3)
    world.accept("t", orchestration("parallel", replace(pod_step("one", "n1"), retarget=True), iterations=3))
    for node in ("n2", "n3"):
        world.pass_time(12)
        replace_all(world, node)
    assert world.finish("t").verdict == "observed"
    assert [line.split()[1] for line in world.timeline("succeeded")] == ["1/0/n1/1", "2/0/n2/1", "3/0/n3/1"]


def test_what_was_lost_is_not_forgotten_because_pods_are_replaced() -> None:
    world = StateMachineDriver(3)
    world.accept("t", orchestration("parallel", replace(pod_step("one", "n1", "n2"), retarget=True), iterations=2))
    world.pass_time(4)
    world.fail("n2")
    world.must(RunFinished("t/1/0/n1/1", "n1", 1, "succeeded", "", [{"touched": 1}]))
    replace_all(world, "n1", "n3")
    assert_reason(world.finish("t").explanation, StepFailed, outcome="lost", node="n2")


def test_pods_under_a_fault_stay_those_of_their_run() -> None:
    world = StateMachineDriver(3)
    world.accept("t", orchestration("parallel", replace(pod_step("one", "n1", "n2"), retarget=True)))
    world.pass_time(4)
    run = world.run("t/1/0/n1/1")
    world.must(RunFinished(str(run.id), "n1", 1, "interrupted", run_reasons.TARGET_REPLACED, [{"touched": 1}]))
    replace_all(world, "n3")
    assert world.state.tasks["t"].orchestration.steps[0].nodes == ("n2", "n3")
    assert world.finish("t").verdict == "observed"
    assert world.timeline("active", "succeeded") == [
        "  0.0 1/0/n1/1 active n1",
        "  0.0 1/0/n2/1 active n2",
        "  4.0 1/0/n3/1 active n3",
        " 10.0 1/0/n2/1 succeeded n2",
        " 10.0 1/0/n3/1 succeeded n3",
    ]


def test_pods_that_end_during_a_look_up_are_looked_up_again() -> None:
    world = StateMachineDriver(4)
    old = replace(pod_step("one", "n1", "n2"), retarget=True)
    world.accept("t", orchestration("parallel", old))
    world.pass_time(4)
    target_ends(world)
    looked_up_ms = world.now_ms - 1000
    world.must(ReplacePods(1, "t", [old.pods], looked_up_ms))
    world.pass_time(1)
    assert len(world.timeline("planned")) == 2
    replace_all(world, "n3", "n4")
    assert world.finish("t").verdict == "observed"


def test_another_node_asks_the_probes_once_pods_are_on_the_one_that_did() -> None:
    world = StateMachineDriver(3)
    old = replace(pod_step("one", "n1"), retarget=True, duration_seconds=30.0)
    world.accept("t", orchestration("parallel", old, steady_state=(probe(),)))
    world.until(lambda: bool(world.timeline("active")))
    world.pass_time(4)
    target_ends(world)
    replace_all(world, "n2")
    assert world.finish("t").verdict == "passed"


def test_a_service_that_breaks_together_with_its_pod_has_not_borne_the_stage() -> None:
    world = StateMachineDriver(3)
    stage = replace(pod_step("slow 100", "n1"), retarget=True, stage=StepStage("slow", "latencyMs", 100.0))
    world.accept("t", orchestration("parallel", stage, steady_state=(probe(),)))
    world.until(lambda: bool(world.timeline("active")))
    world.pass_time(4)
    target_ends(world)
    world.answers["answers"] = PROBE_FAILED
    world.pass_time(7)
    world.answers["answers"] = PROBE_PASSED
    assert world.finish("t").explanation.reasons[0] == BreakingPoint("slow", "latencyMs", breaks=100)


def test_a_node_gets_no_more_pods_than_may_have_faults_at_once() -> None:
    world = StateMachineDriver(3)
    old = replace(pod_step("one", "n1", "n2"), retarget=True)
    world.accept("t", orchestration("sequential", old, limits=SafetyLimits(max_pods=1)))
    world.pass_time(4)
    target_ends(world)
    both = tuple(replace(pod, uid=pod.uid + pod.node, node="n3") for pod in old.pods)
    world.must(ReplacePods(1, "t", [both], world.now_ms))
    assert world.finish("t").verdict == "observed"


def test_pods_that_are_gone_before_their_run_begins_are_looked_up_again() -> None:
    world = StateMachineDriver(2)
    world.nodes["n1"].asks = False  # as a node does that does not find them
    world.accept("t", orchestration("parallel", replace(pod_step("one", "n1"), retarget=True)))
    world.pass_time(limits.OFFER_TIMEOUT + 1)
    replace_all(world, "n2")
    assert world.finish("t").verdict == "observed"
    assert [line.split()[0] for line in world.timeline("active", "succeeded")] == ["9.0", "19.0"]


def test_pods_that_never_have_a_run_fail_their_step() -> None:
    world = StateMachineDriver(1)
    world.nodes["n1"].asks = False
    world.accept("t", orchestration("parallel", replace(pod_step("one", "n1"), retarget=True)))
    while "t" in world.state.tasks:
        world.pass_time(1)
        if "t" in world.state.tasks and world.state.runs_of("t")[-1].ended:
            replace_all(world, "n1")
    assert_reason(world.result("t").explanation, StepFailed, run_reason=run_reasons.NOT_REQUESTED)
    assert len(world.timeline("planned")) == 1 + limits.MAX_RETARGETS


def test_runs_on_more_and_more_nodes_are_reserved_for() -> None:
    world = StateMachineDriver(6)
    world.accept("t", orchestration("parallel", replace(pod_step("one", "n1"), retarget=True, duration_seconds=60.0)))
    first = world.state.tasks["t"].reserved_bytes
    for node in ("n2", "n3", "n4", "n5", "n6"):
        world.pass_time(1)
        target_ends(world)
        replace_all(world, node)
        task = world.state.tasks["t"]
        assert task.reserved_bytes - first >= len(world.state.runs) * admission.max_run_bytes(task, 0)
