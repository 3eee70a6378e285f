"""Tests of iterations, parallel steps, retries and rollouts, as timelines."""

import itertools

import pytest

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state_machine.commands import PauseTask, ResumeTask
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.reasons.execution import RolloutPosition, StepFailed
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.steady_state import NotRecovered
from raftchaos.experiments.resolved import ResolvedRollout
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.faults.spec.resolved import ResolvedFault
from tests.support.core.state_machine_driver import PROBE_FAILED, StateMachineDriver, orchestration, probe, step
from tests.support.reasons import assert_reason, codes

ERRORS = (ResolvedFault("http_error", {"proxy": ["web"]}),)


def test_each_iteration_repeats_all_steps() -> None:
    driver = StateMachineDriver(2)
    steps = step("one", 10), step("two", 5, delay_before_seconds=2)
    driver.accept("t", orchestration("parallel", *steps, iterations=2))
    assert driver.finish("t").verdict == "observed"
    assert [line for line in driver.timeline("active", "completed") if "n2" not in line] == [
        "  0.0 1/0/n1/1 active n1",
        " 12.0 1/1/n1/1 active n1",
        " 17.0 2/0/n1/1 active n1",
        " 29.0 2/1/n1/1 active n1",
        " 34.0 task completed observed",
    ]


@pytest.mark.parametrize("mode", ["sequential", "leaderAssigned", "peerToPeer"])
def test_each_mode_has_iterations(mode: str) -> None:
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration(mode, step("one", 1), step("two", 1), iterations=3))
    assert driver.finish("t").verdict == "observed"
    started_steps = [(run.iteration, run.step) for run in driver.activated_runs]
    nodes = 2 if mode == "sequential" else 1
    assert started_steps == [(iteration, index) for iteration in (1, 2, 3) for _ in range(nodes) for index in (0, 1)]


def test_nodes_that_found_no_target_are_not_asked_first_in_each_iteration() -> None:
    driver = StateMachineDriver(4)
    for name in ("n1", "n2", "n3"):
        driver.nodes[name].blind = True
    driver.accept("t", orchestration("leaderAssigned", step("one", 1), iterations=3))
    assert driver.finish("t").verdict == "observed"
    assert [line.split()[1] for line in driver.lines if "/0/" in line and line.split()[2] == "planned"] == [
        "1/0/n1/1",
        "1/0/n2/2",
        "1/0/n3/3",
        "1/0/n4/4",
        "2/0/n4/1",
        "3/0/n4/1",
    ]


def test_an_iteration_with_a_failure_is_the_last_one() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("parallel", step("one", 10), iterations=5))
    driver.pass_time(14)
    driver.fail("n2")
    assert driver.finish("t").explanation == Explanation.of(None, StepFailed("one", "n2", "lost", "nodeFailed"))
    assert not [line for line in driver.lines if " 3/" in line]


def test_state_bytes_are_reserved_for_the_runs_of_all_iterations() -> None:
    driver = StateMachineDriver(3)
    driver.accept("one", orchestration())
    driver.accept("ten", orchestration(iterations=10))
    single_task = driver.state.tasks["one"]
    repeated_task = driver.state.tasks["ten"]
    assert repeated_task.reserved_bytes - single_task.reserved_bytes >= 9 * 3 * admission.max_run_bytes(single_task, 0)
    assert "iterations" in driver.submit("many", orchestration(iterations=1000, steps=(step("s"),) * 9))["hint"]


def test_parallel_steps_start_after_their_delays() -> None:
    driver = StateMachineDriver(1)
    steps = step("one", 10, delay_before_seconds=2), step("two", 3, faults=ERRORS, delay_before_seconds=5)
    driver.accept("t", orchestration("parallel", *steps, steps_in_parallel=True, iterations=2))
    assert driver.finish("t").verdict == "observed"
    assert driver.timeline("active", "succeeded") == [
        "  2.0 1/0/n1/1 active n1",
        "  5.0 1/1/n1/1 active n1",
        "  8.0 1/1/n1/1 succeeded n1",
        " 12.0 1/0/n1/1 succeeded n1",
        " 14.0 2/0/n1/1 active n1",
        " 17.0 2/1/n1/1 active n1",
        " 20.0 2/1/n1/1 succeeded n1",
        " 24.0 2/0/n1/1 succeeded n1",
    ]


def test_parallel_steps_with_the_same_fault_and_target_wait_for_each_other() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration("parallel", step("one", 12), step("two", 3), steps_in_parallel=True))
    assert driver.finish("t").verdict == "observed"
    assert driver.timeline("active") == ["  0.0 1/0/n1/1 active n1", " 12.0 1/1/n1/1 active n1"]


def test_a_sequential_task_runs_the_parallel_steps_of_one_node_at_a_time() -> None:
    driver = StateMachineDriver(2)
    steps = step("one", 4), step("two", 4, faults=ERRORS)
    driver.accept("t", orchestration("sequential", *steps, steps_in_parallel=True))
    assert driver.finish("t").verdict == "observed"
    assert [line[:14] for line in driver.timeline("active")] == [
        "  0.0 1/0/n1/1",
        "  0.0 1/1/n1/1",
        "  4.0 1/0/n2/1",
        "  4.0 1/1/n2/1",
    ]


def test_parallel_steps_are_distributed_over_the_nodes() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("leaderAssigned", step("a"), step("b"), step("c"), steps_in_parallel=True))
    assert driver.finish("t").verdict == "observed"
    assert [line.split()[0] + line.split()[-1] for line in driver.timeline("active")] == ["0.0n1", "0.0n2", "0.0n3"]


def test_a_failed_fault_is_retried_with_exponential_backoff() -> None:
    driver = StateMachineDriver(2)
    driver.nodes["n2"].fails.add(0)
    driver.accept("t", orchestration("parallel", step("one", 30, retries=3, backoff_seconds=2.0), step("two", 1)))
    driver.pass_time(7)
    driver.nodes["n2"].fails.clear()
    result = driver.finish("t")
    assert [line for line in driver.timeline("failed", "active", "succeeded") if "/0/n2" in line] == [
        "  0.0 1/0/n2/1 failed n2 (it cannot be injected)",
        "  2.0 1/0/n2/2 failed n2 (it cannot be injected)",
        "  6.0 1/0/n2/3 failed n2 (it cannot be injected)",
        " 14.0 1/0/n2/4 active n2",
        " 44.0 1/0/n2/4 succeeded n2",
    ]
    assert (result.verdict, result.nodes["n2"].outcome) == ("observed", "succeeded")


def test_a_fault_that_exhausts_its_retries_fails_its_task() -> None:
    driver = StateMachineDriver(2)
    driver.nodes["n2"].fails.add(0)
    driver.accept("t", orchestration("parallel", step("one", 30, retries=1, backoff_seconds=2.0)))
    assert driver.finish("t").explanation == Explanation.of(
        ReasonCategory.STEP_FAILED, StepFailed("one", "n2", "failed", "it cannot be injected")
    )
    assert len(driver.timeline("failed")) == 2 + 1


def test_a_failed_step_moves_to_another_node_where_it_may() -> None:
    driver = StateMachineDriver(2)
    driver.nodes["n1"].fails.add(0)
    driver.accept("t", orchestration("leaderAssigned", step("one", 3, retries=1, backoff_seconds=1.0)))
    assert driver.finish("t").verdict == "observed"
    assert driver.timeline("active") == ["  1.0 1/0/n2/2 active n2"]


def test_a_one_shot_fault_is_not_retried() -> None:
    driver = StateMachineDriver(1)
    driver.nodes["n1"].fails.add(0)
    once = (ResolvedFault("reset_peer", {"proxy": ["web"]}, one_shot=True),)
    driver.accept("t", orchestration("parallel", step("one", 3, faults=once, retries=2, backoff_seconds=1.0)))
    assert driver.finish("t").verdict == "inconclusive"
    assert [line.split()[1] for line in driver.lines if "1/0" in line and "planned" in line] == ["1/0/n1/1"]


def rollout(*stages: int, hold: float = 5.0, group_by: str = "") -> ResolvedRollout:
    """Return a rollout whose stages are the given percentages of the targets."""
    return ResolvedRollout(tuple(TargetRule(percent=stage) for stage in stages), hold, group_by)


def nodes_by_stage(driver: StateMachineDriver) -> dict[str, set[str]]:
    """Return the nodes of each stage that has started."""
    nodes: dict[str, set[str]] = {}
    for line in driver.timeline("active"):
        nodes.setdefault(line.split()[1].partition("/")[0], set()).add(line.split()[-1])
    return nodes


def test_a_rollout_grows_while_the_service_is_healthy() -> None:
    driver = StateMachineDriver(10)
    driver.accept("t", orchestration(steady_state=(probe(),), rollout=rollout(1, 10, 30, 50)))
    assert driver.finish("t").verdict == "passed"
    first, second, third = nodes_by_stage(driver).values()
    assert (len(first), len(second), len(third)) == (1, 3, 5)  # 10 % adds no node
    assert first < second < third
    starts = sorted({float(line.split()[0]) for line in driver.timeline("active")})
    assert [later - earlier for earlier, later in itertools.pairwise(starts)] == [17, 17]


def test_a_rollout_ends_at_the_stage_that_breaks_the_service() -> None:
    driver = StateMachineDriver(4)
    driver.accept("t", orchestration(steady_state=(probe(),), rollout=rollout(25, 50, 100)))
    while len(nodes_by_stage(driver)) < 2:
        driver.pass_time(1)
    driver.answers["answers"] = PROBE_FAILED
    result = driver.finish("t")
    assert (result.status, result.verdict) == ("aborted", "failed")
    assert codes(result.explanation) == ["duringFaults", "rolloutPosition", "notRecovered"]
    assert_reason(result.explanation, RolloutPosition, stage=2, stages=3, nodes=2)
    assert_reason(result.explanation, NotRecovered, limit_seconds=60)
    assert len(nodes_by_stage(driver)) == 2


def test_a_service_that_breaks_after_a_stage_holds_the_next_one_back() -> None:
    driver = StateMachineDriver(4)
    driver.accept("t", orchestration(steady_state=(probe(),), rollout=rollout(25, 100, hold=60)))
    driver.pass_time(60)
    driver.answers["answers"] = PROBE_FAILED
    assert driver.finish("t").explanation.reasons[-1] == RolloutPosition(1, stages=2, nodes=1)


def test_a_pause_does_not_count_toward_the_hold_time() -> None:
    driver = StateMachineDriver(4)
    driver.accept("t", orchestration(steady_state=(probe(),), rollout=rollout(25, 100, hold=60)))
    driver.pass_time(30)
    assert all(run.ended for run in driver.state.runs.values())
    driver.must(PauseTask("t"))
    driver.pass_time(100)
    driver.must(ResumeTask("t"))
    driver.pass_time(55)
    assert len(nodes_by_stage(driver)) == 1
    assert driver.finish("t").verdict == "passed"


def test_a_lost_node_ends_a_rollout() -> None:
    driver = StateMachineDriver(4)
    driver.accept("t", orchestration(steady_state=(probe(),), rollout=rollout(25, 100)))
    while not nodes_by_stage(driver):
        driver.pass_time(1)
    (lost,) = nodes_by_stage(driver)["1"]
    driver.fail(lost)
    failure = StepFailed("one", lost, "lost", "nodeFailed")
    assert driver.finish("t").explanation == Explanation.of(None, failure, RolloutPosition(1, stages=2, nodes=1))


def test_a_rollout_goes_from_zone_to_zone() -> None:
    driver = StateMachineDriver(0)
    for index in range(9):
        driver.add_node(f"n{index + 1}", zone="abc"[index % 3])
    driver.accept("t", orchestration(steady_state=(probe(),), rollout=rollout(20, 34, 60, 100, group_by="zone")))
    assert driver.finish("t").verdict == "passed"
    zones = [{driver.state.nodes[name].labels["zone"] for name in names} for names in nodes_by_stage(driver).values()]
    assert [len(stage_zones) for stage_zones in zones] == [1, 2, 2, 3]
    refused = driver.submit("u", orchestration(rollout=rollout(50, group_by="rack")))
    assert "which is missing on n1" in refused["error"]
