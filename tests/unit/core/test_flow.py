"""Iterations, steps side by side, new attempts after failures, and rollouts, as time-lines."""

from __future__ import annotations

import itertools

import pytest

from raftchaos.core.fsm.commands import PauseTask, ResumeTask
from raftchaos.core.planning import admission
from raftchaos.model.reasons.execution import RolloutPosition, StepFailed
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.steady_state import NotRecovered
from raftchaos.model.state.resolved import ResolvedFault, ResolvedRollout, TargetRule
from raftchaos.model.state.statuses import ReasonCategory
from tests.support.core.state_machine_driver import PROBE_FAILED, StateMachineDriver, orchestration, probe, step
from tests.support.reasons import assert_reason, codes

ERRORS = (ResolvedFault("http_error", {"proxy": ["web"]}),)


def test_the_steps_are_run_through_again() -> None:
    world = StateMachineDriver(2)
    steps = step("one", 10), step("two", 5, delay_before_seconds=2)
    world.accept("t", orchestration("parallel", *steps, iterations=2))
    assert world.finish("t").verdict == "observed"
    assert [line for line in world.timeline("active", "completed") if "n2" not in line] == [
        "  0.0 1/0/n1/1 active n1",
        " 12.0 1/1/n1/1 active n1",
        " 17.0 2/0/n1/1 active n1",
        " 29.0 2/1/n1/1 active n1",
        " 34.0 task completed observed",
    ]


@pytest.mark.parametrize("mode", ["sequential", "leaderAssigned", "peerToPeer"])
def test_each_mode_has_iterations(mode: str) -> None:
    world = StateMachineDriver(2)
    world.accept("t", orchestration(mode, step("one", 1), step("two", 1), iterations=3))
    assert world.finish("t").verdict == "observed"
    begun = [line.split()[1].split("/")[:2] for line in world.timeline("active")]
    nodes = 2 if mode == "sequential" else 1
    assert begun == [[iteration, place] for iteration in "123" for _ in range(nodes) for place in "01"]


def test_nodes_that_found_no_target_are_not_asked_first_in_each_iteration() -> None:
    world = StateMachineDriver(4)
    for name in ("n1", "n2", "n3"):
        world.nodes[name].blind = True
    world.accept("t", orchestration("leaderAssigned", step("one", 1), iterations=3))
    assert world.finish("t").verdict == "observed"
    assert [line.split()[1] for line in world.lines if "/0/" in line and line.split()[2] == "planned"] == [
        "1/0/n1/1",
        "1/0/n2/2",
        "1/0/n3/3",
        "1/0/n4/4",
        "2/0/n4/1",
        "3/0/n4/1",
    ]


def test_an_iteration_with_a_failure_is_the_last_one() -> None:
    world = StateMachineDriver(3)
    world.accept("t", orchestration("parallel", step("one", 10), iterations=5))
    world.pass_time(14)
    world.fail("n2")
    assert world.finish("t").explanation == Explanation.of(None, StepFailed("one", "n2", "lost", "nodeFailed"))
    assert not [line for line in world.lines if " 3/" in line]


def test_room_is_reserved_for_the_runs_of_all_iterations() -> None:
    world = StateMachineDriver(3)
    world.accept("one", orchestration())
    world.accept("ten", orchestration(iterations=10))
    one = world.state.tasks["one"]
    ten = world.state.tasks["ten"]
    assert ten.reserved_bytes - one.reserved_bytes >= 9 * 3 * admission.max_run_bytes(one, 0)
    assert "iterations" in world.submit("many", orchestration(iterations=1000, steps=(step("s"),) * 9))["hint"]


def test_steps_side_by_side_begin_after_their_delays() -> None:
    world = StateMachineDriver(1)
    steps = step("one", 10, delay_before_seconds=2), step("two", 3, faults=ERRORS, delay_before_seconds=5)
    world.accept("t", orchestration("parallel", *steps, steps_in_parallel=True, iterations=2))
    assert world.finish("t").verdict == "observed"
    assert world.timeline("active", "succeeded") == [
        "  2.0 1/0/n1/1 active n1",
        "  5.0 1/1/n1/1 active n1",
        "  8.0 1/1/n1/1 succeeded n1",
        " 12.0 1/0/n1/1 succeeded n1",
        " 14.0 2/0/n1/1 active n1",
        " 17.0 2/1/n1/1 active n1",
        " 20.0 2/1/n1/1 succeeded n1",
        " 24.0 2/0/n1/1 succeeded n1",
    ]


def test_steps_side_by_side_that_do_the_same_wait_for_each_other() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration("parallel", step("one", 12), step("two", 3), steps_in_parallel=True))
    assert world.finish("t").verdict == "observed"
    assert world.timeline("active") == ["  0.0 1/0/n1/1 active n1", " 12.0 1/1/n1/1 active n1"]


def test_a_sequential_task_runs_all_steps_of_a_node_side_by_side() -> None:
    world = StateMachineDriver(2)
    steps = step("one", 4), step("two", 4, faults=ERRORS)
    world.accept("t", orchestration("sequential", *steps, steps_in_parallel=True))
    assert world.finish("t").verdict == "observed"
    assert [line[:14] for line in world.timeline("active")] == [
        "  0.0 1/0/n1/1",
        "  0.0 1/1/n1/1",
        "  4.0 1/0/n2/1",
        "  4.0 1/1/n2/1",
    ]


def test_steps_side_by_side_are_shared_out() -> None:
    world = StateMachineDriver(3)
    world.accept("t", orchestration("leaderAssigned", step("a"), step("b"), step("c"), steps_in_parallel=True))
    assert world.finish("t").verdict == "observed"
    assert [line.split()[0] + line.split()[-1] for line in world.timeline("active")] == ["0.0n1", "0.0n2", "0.0n3"]


def test_a_fault_that_fails_is_tried_again_after_growing_pauses() -> None:
    world = StateMachineDriver(2)
    world.nodes["n2"].fails.add(0)
    world.accept("t", orchestration("parallel", step("one", 30, retries=3, backoff_seconds=2.0), step("two", 1)))
    world.pass_time(7)
    world.nodes["n2"].fails.clear()
    result = world.finish("t")
    assert [line for line in world.timeline("failed", "active", "succeeded") if "/0/n2" in line] == [
        "  0.0 1/0/n2/1 failed n2 (it cannot be injected)",
        "  2.0 1/0/n2/2 failed n2 (it cannot be injected)",
        "  6.0 1/0/n2/3 failed n2 (it cannot be injected)",
        " 14.0 1/0/n2/4 active n2",
        " 44.0 1/0/n2/4 succeeded n2",
    ]
    assert (result.verdict, result.nodes["n2"].outcome) == ("observed", "succeeded")


def test_a_fault_that_fails_to_the_end_fails_its_task() -> None:
    world = StateMachineDriver(2)
    world.nodes["n2"].fails.add(0)
    world.accept("t", orchestration("parallel", step("one", 30, retries=1, backoff_seconds=2.0)))
    assert world.finish("t").explanation == Explanation.of(
        ReasonCategory.STEP_FAILED, StepFailed("one", "n2", "failed", "it cannot be injected")
    )
    assert len(world.timeline("failed")) == 2 + 1


def test_a_failed_step_moves_to_another_node_where_it_may() -> None:
    world = StateMachineDriver(2)
    world.nodes["n1"].fails.add(0)
    world.accept("t", orchestration("leaderAssigned", step("one", 3, retries=1, backoff_seconds=1.0)))
    assert world.finish("t").verdict == "observed"
    assert world.timeline("active") == ["  1.0 1/0/n2/2 active n2"]


def test_what_cannot_be_reverted_is_not_tried_again() -> None:
    world = StateMachineDriver(1)
    world.nodes["n1"].fails.add(0)
    once = (ResolvedFault("reset_peer", {"proxy": ["web"]}, one_shot=True),)
    world.accept("t", orchestration("parallel", step("one", 3, faults=once, retries=2, backoff_seconds=1.0)))
    assert world.finish("t").verdict == "inconclusive"
    assert [line.split()[1] for line in world.lines if "1/0" in line and "planned" in line] == ["1/0/n1/1"]


def rollout(*stages: int, hold: float = 5.0, group_by: str = "") -> ResolvedRollout:
    """Percentages of the targets."""
    return ResolvedRollout(tuple(TargetRule(percent=stage) for stage in stages), hold, group_by)


def begun(world: StateMachineDriver) -> dict[str, set[str]]:
    """The nodes of each stage that has begun."""
    nodes: dict[str, set[str]] = {}
    for line in world.timeline("active"):
        nodes.setdefault(line.split()[1].partition("/")[0], set()).add(line.split()[-1])
    return nodes


def test_a_rollout_grows_while_the_service_is_well() -> None:
    world = StateMachineDriver(10)
    world.accept("t", orchestration(steady_state=(probe(),), rollout=rollout(1, 10, 30, 50)))
    assert world.finish("t").verdict == "passed"
    first, second, third = begun(world).values()
    assert (len(first), len(second), len(third)) == (1, 3, 5)  # 10 % adds no node
    assert first < second < third
    starts = sorted({float(line.split()[0]) for line in world.timeline("active")})
    assert [later - one for one, later in itertools.pairwise(starts)] == [17, 17]


def test_a_rollout_ends_at_the_stage_that_breaks_the_service() -> None:
    world = StateMachineDriver(4)
    world.accept("t", orchestration(steady_state=(probe(),), rollout=rollout(25, 50, 100)))
    while len(begun(world)) < 2:
        world.pass_time(1)
    world.answers["answers"] = PROBE_FAILED
    result = world.finish("t")
    assert (result.status, result.verdict) == ("aborted", "failed")
    assert codes(result.explanation) == ["duringFaults", "rolloutPosition", "notRecovered"]
    assert_reason(result.explanation, RolloutPosition, stage=2, stages=3, nodes=2)
    assert_reason(result.explanation, NotRecovered, limit_seconds=60)
    assert len(begun(world)) == 2


def test_a_service_that_breaks_after_a_stage_holds_the_next_one_back() -> None:
    world = StateMachineDriver(4)
    world.accept("t", orchestration(steady_state=(probe(),), rollout=rollout(25, 100, hold=60)))
    world.pass_time(60)
    world.answers["answers"] = PROBE_FAILED
    assert world.finish("t").explanation.reasons[-1] == RolloutPosition(1, stages=2, nodes=1)


def test_a_pause_does_not_count_as_time_in_which_the_service_was_well() -> None:
    world = StateMachineDriver(4)
    world.accept("t", orchestration(steady_state=(probe(),), rollout=rollout(25, 100, hold=60)))
    world.pass_time(30)
    assert all(run.ended for run in world.state.runs.values())
    world.must(PauseTask("t"))
    world.pass_time(100)
    world.must(ResumeTask("t"))
    world.pass_time(55)
    assert len(begun(world)) == 1
    assert world.finish("t").verdict == "passed"


def test_a_lost_node_ends_a_rollout() -> None:
    world = StateMachineDriver(4)
    world.accept("t", orchestration(steady_state=(probe(),), rollout=rollout(25, 100)))
    while not begun(world):
        world.pass_time(1)
    (lost,) = begun(world)["1"]
    world.fail(lost)
    failure = StepFailed("one", lost, "lost", "nodeFailed")
    assert world.finish("t").explanation == Explanation.of(None, failure, RolloutPosition(1, stages=2, nodes=1))


def test_a_rollout_goes_from_zone_to_zone() -> None:
    world = StateMachineDriver(0)
    for place in range(9):
        world.add_node(f"n{place + 1}", zone="abc"[place % 3])
    world.accept("t", orchestration(steady_state=(probe(),), rollout=rollout(20, 34, 60, 100, group_by="zone")))
    assert world.finish("t").verdict == "passed"
    zones = [{world.state.nodes[name].labels["zone"] for name in names} for names in begun(world).values()]
    assert [len(found) for found in zones] == [1, 2, 2, 3]
    refused = world.submit("u", orchestration(rollout=rollout(50, group_by="rack")))
    assert "which is missing on n1" in refused["error"]
