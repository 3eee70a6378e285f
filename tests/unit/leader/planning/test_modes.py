"""Tests of the four coordination modes, as timelines of when and where each run starts and ends."""

import pytest

from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.reasons.execution import StepFailed
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.resolved import SafetyLimits
from raftchaos.experiments.statuses import NOT_REQUESTED, ReasonCategory
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.reasons import assert_reason


def test_parallel_runs_each_step_everywhere_with_a_barrier() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("parallel", step("one", 10), step("two", 5, delay_before_seconds=2)))
    assert driver.finish("t").verdict == "observed"
    assert driver.timeline("active", "succeeded", "completed") == [
        "  0.0 1/0/n1/1 active n1",
        "  0.0 1/0/n2/1 active n2",
        "  0.0 1/0/n3/1 active n3",
        " 10.0 1/0/n1/1 succeeded n1",
        " 10.0 1/0/n2/1 succeeded n2",
        " 10.0 1/0/n3/1 succeeded n3",
        " 12.0 1/1/n1/1 active n1",
        " 12.0 1/1/n2/1 active n2",
        " 12.0 1/1/n3/1 active n3",
        " 17.0 1/1/n1/1 succeeded n1",
        " 17.0 1/1/n2/1 succeeded n2",
        " 17.0 1/1/n3/1 succeeded n3",
        " 17.0 task completed observed",
    ]


def test_parallel_passes_the_barrier_without_a_lost_node_and_fails() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("parallel", step("one", 10), step("two", 5)))
    driver.pass_time(4)
    driver.fail("n2")
    result = driver.finish("t")
    assert driver.timeline("interrupted", "skipped", "succeeded", "failed") == [
        "  4.0 1/0/n2/1 interrupted n2 (nodeFailed)",
        " 10.0 1/0/n1/1 succeeded n1",
        " 10.0 1/0/n3/1 succeeded n3",
        " 10.0 1/1/n2/1 skipped n2 (nodeFailed)",
        " 15.0 1/1/n1/1 succeeded n1",
        " 15.0 1/1/n3/1 succeeded n3",
        " 15.0 task failed inconclusive",
    ]
    assert (result.status, result.verdict) == ("failed", "inconclusive")
    assert result.explanation == Explanation.of(None, StepFailed("one", "n2", "lost", "nodeFailed"))
    assert result.nodes["n2"].outcome == "interrupted"


@pytest.mark.parametrize("mode", ["parallel", "sequential"])
def test_a_drained_node_may_be_restarted_amid_a_task(mode: str) -> None:
    """The peer is down for longer than the leader's failure timeout."""
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration(mode, step("one", 10), step("two", 5, delay_before_seconds=5)))
    driver.pass_time(4)
    driver.must(c.DrainNode("n2", True))
    driver.pass_time(8)
    driver.fail("n2")
    result = driver.finish("t")
    assert (result.status, result.verdict) == ("completed", "inconclusive"), "the effect on that node is unknown"


def test_parallel_ignores_a_lost_node_where_the_step_says_so() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("parallel", step("one", 10, continue_on_failure=True)))
    driver.pass_time(4)
    driver.fail("n2")
    assert driver.finish("t").verdict == "observed"


def test_a_fault_that_fails_ends_the_task_and_reverts_the_others() -> None:
    driver = StateMachineDriver(3)
    driver.nodes["n2"].fails.add(0)
    driver.accept("t", orchestration("parallel", step("one", 10), step("two", 5)))
    result = driver.finish("t")
    assert driver.timeline("failed", "interrupted", "reverting") == [
        "  0.0 1/0/n2/1 failed n2 (it cannot be injected)",
        "  0.0 task reverting",
        "  0.0 1/0/n1/1 reverting n1 (stepFailed)",
        "  0.0 1/0/n3/1 reverting n3 (stepFailed)",
        "  0.0 1/0/n1/1 interrupted n1 (stepFailed)",
        "  0.0 1/0/n3/1 interrupted n3 (stepFailed)",
        "  0.0 task failed inconclusive",
    ]
    assert result.explanation == Explanation.of(
        ReasonCategory.STEP_FAILED, StepFailed("one", "n2", "failed", "it cannot be injected")
    )
    assert [item.status for item in result.steps] == ["failed", "notReached"]


def test_a_fault_that_fails_is_ignored_where_the_step_says_so() -> None:
    driver = StateMachineDriver(2)
    driver.nodes["n2"].fails.add(0)
    driver.accept("t", orchestration("parallel", step("one", 10, continue_on_failure=True), step("two", 5)))
    assert driver.finish("t").status == "completed"
    assert "  0.0 1/0/n2/1 failed n2 (it cannot be injected)" in driver.lines


def test_sequential_takes_one_node_after_the_other_through_the_whole_list() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("sequential", step("one", 4), step("two", 3, delay_before_seconds=1)))
    assert driver.finish("t").verdict == "observed"
    assert driver.timeline("active", "succeeded") == [
        "  0.0 1/0/n1/1 active n1",
        "  4.0 1/0/n1/1 succeeded n1",
        "  5.0 1/1/n1/1 active n1",
        "  8.0 1/1/n1/1 succeeded n1",
        "  8.0 1/0/n2/1 active n2",
        " 12.0 1/0/n2/1 succeeded n2",
        " 13.0 1/1/n2/1 active n2",
        " 16.0 1/1/n2/1 succeeded n2",
        " 16.0 1/0/n3/1 active n3",
        " 20.0 1/0/n3/1 succeeded n3",
        " 21.0 1/1/n3/1 active n3",
        " 24.0 1/1/n3/1 succeeded n3",
    ]


def test_sequential_does_not_move_the_list_of_a_lost_node() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("sequential", step("one", 4), step("two", 3)))
    driver.pass_time(5)
    driver.nodes["n1"].up = False  # cut off: nothing is known yet, and nothing may start elsewhere
    driver.pass_time(5)
    assert not [line for line in driver.lines if "n2" in line]
    driver.fail("n1")
    result = driver.finish("t")
    assert driver.timeline("active", "interrupted", "failed") == [
        "  0.0 1/0/n1/1 active n1",
        "  4.0 1/1/n1/1 active n1",
        " 10.0 1/1/n1/1 interrupted n1 (nodeFailed)",
        " 10.0 1/0/n2/1 active n2",
        " 14.0 1/1/n2/1 active n2",
        " 17.0 1/0/n3/1 active n3",
        " 21.0 1/1/n3/1 active n3",
        " 24.0 task failed inconclusive",
    ]
    assert result.outcomes == {"interrupted": 1, "succeeded": 2}


def test_leader_assigned_gives_each_step_to_the_least_loaded_node() -> None:
    driver = StateMachineDriver(3)
    driver.accept("a", orchestration("leaderAssigned", step("one", 10)))
    driver.accept("b", orchestration("leaderAssigned", step("one", 10), step("two", 5)))
    driver.finish("b")
    assert driver.timeline("active") == [
        "  0.0 1/0/n1/1 active n1",
        "  0.0 1/0/n2/1 active n2",
        " 10.0 1/1/n1/1 active n1",
    ]


def test_leader_assigned_moves_a_lost_step_to_another_node() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("leaderAssigned", step("one", 10), step("two", 5)))
    driver.pass_time(3)
    driver.fail("n1")
    assert driver.finish("t").verdict == "observed"
    assert driver.timeline("active", "interrupted", "succeeded") == [
        "  0.0 1/0/n1/1 active n1",
        "  3.0 1/0/n1/1 interrupted n1 (nodeFailed)",
        "  3.0 1/0/n2/2 active n2",
        " 13.0 1/0/n2/2 succeeded n2",
        " 13.0 1/1/n2/1 active n2",
        " 18.0 1/1/n2/1 succeeded n2",
    ]


def test_leader_assigned_prefers_another_node_to_the_one_that_lost_it() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("leaderAssigned", step("one", 10)))
    driver.pass_time(3)
    driver.restart("n1")
    driver.finish("t")
    assert driver.timeline("interrupted", "active")[1:] == [
        "  3.0 1/0/n1/1 interrupted n1 (peerRestarted)",
        "  3.0 1/0/n2/2 active n2",
    ]


def test_leader_assigned_gives_up_after_its_retries() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("leaderAssigned", step("one", 10, retries=1), step("two", 5)))
    driver.pass_time(1)
    driver.fail("n1")
    driver.pass_time(1)
    driver.fail("n2")
    result = driver.finish("t")
    assert result.status == "failed"
    assert result.explanation == Explanation.of(
        ReasonCategory.STEP_FAILED, StepFailed("one", "n2", "lost", "nodeFailed")
    )
    assert len(result.runs) == 2


@pytest.mark.parametrize("mode", ["leaderAssigned", "peerToPeer"])
def test_a_step_goes_to_a_node_that_finds_a_target(mode: str) -> None:
    driver = StateMachineDriver(4)
    for name in ("n1", "n2", "n4"):
        driver.nodes[name].blind = True
    driver.accept("t", orchestration(mode, step("one", 10, retries=0)))
    assert driver.finish("t").verdict == "observed"
    assert [line.split()[3] for line in driver.timeline("active")] == ["n3"]


def test_leader_assigned_ends_when_no_node_finds_a_target() -> None:
    driver = StateMachineDriver(3)
    for node in driver.nodes.values():
        node.blind = True
    driver.accept("t", orchestration("leaderAssigned", step("one", 10)))
    result = driver.finish("t", 5)
    assert result.explanation == Explanation.of(
        ReasonCategory.STEP_FAILED, StepFailed("one", "n3", "notRun", "it found no target there")
    )
    assert len(result.runs) == 3


def test_leader_assigned_without_any_node_is_skipped_in_time() -> None:
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration("leaderAssigned", step("one", 10, retries=0)))
    for name in ("n1", "n2"):
        driver.fail(name)
    result = driver.finish("t", 20)
    assert result.status == "failed"
    assert_reason(result.explanation, StepFailed, run_reason=NOT_REQUESTED)


def test_peer_to_peer_grants_a_run_to_the_first_request_in_the_log() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("peerToPeer", step("one", 10), targets=TargetRule(count=2)))
    driver.plan()
    runs = driver.state.runs_of("t")
    assert [str(run.id) for run in runs] == ["t/1/0/*/1", "t/1/0/*/2"]
    assert driver.start(runs[0], "n3")["granted"]
    assert not driver.start(runs[0], "n2")["ok"]
    assert not driver.start(runs[1], "n3")["ok"]  # it has one of this step already
    assert driver.start(runs[1], "n2")["granted"]
    result = driver.finish("t")
    assert result.verdict == "observed"
    assert {name: node.outcome for name, node in result.nodes.items()} == {
        "n1": "notReached",
        "n2": "succeeded",
        "n3": "succeeded",
    }


def test_peer_to_peer_offers_a_lost_run_again() -> None:
    driver = StateMachineDriver(3)
    driver.accept("t", orchestration("peerToPeer", step("one", 10), targets=TargetRule(count=2)))
    driver.pass_time(3)
    driver.fail("n1")
    assert driver.finish("t").verdict == "observed"
    assert driver.timeline("active", "interrupted", "succeeded") == [
        "  0.0 1/0/*/1 active n1",
        "  0.0 1/0/*/2 active n2",
        "  3.0 1/0/*/1 interrupted n1 (nodeFailed)",
        "  3.0 1/0/*/3 active n3",
        " 10.0 1/0/*/2 succeeded n2",
        " 13.0 1/0/*/3 succeeded n3",
    ]


def test_peer_to_peer_skips_an_unclaimed_offer_after_a_timeout() -> None:
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration("peerToPeer", step("one", 10), step("two", 5)))
    for node in driver.nodes.values():
        node.asks = False
    result = driver.finish("t", 20)
    assert result.status == "failed"
    assert [item.status for item in result.steps] == ["skipped", "notReached"]


def test_pause_cuts_a_run_short_and_resume_gives_it_the_time_that_is_left() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration("parallel", step("one", 10)))
    driver.pass_time(4)
    driver.must(c.PauseTask("t"))
    driver.pass_time(20)
    driver.must(c.ResumeTask("t"))
    assert driver.finish("t").verdict == "observed"
    assert driver.timeline("active", "interrupted", "succeeded") == [
        "  0.0 1/0/n1/1 active n1",
        "  4.0 1/0/n1/1 interrupted n1 (paused)",
        " 24.0 1/0/n1/2 active n1",
        " 30.0 1/0/n1/2 succeeded n1",
    ]


def test_a_paused_task_ends_at_its_deadline() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration("parallel", step("one", 10), deadline_seconds=30))
    driver.pass_time(4)
    driver.must(c.PauseTask("t"))
    result = driver.finish("t", 40)
    assert (result.status, result.verdict) == ("failed", "inconclusive")
    assert result.explanation.category is ReasonCategory.DEADLINE


def test_a_task_that_waits_for_the_limits_of_another_is_not_skipped() -> None:
    driver = StateMachineDriver(3)
    one_node = SafetyLimits(max_nodes=1)
    driver.accept("a", orchestration("leaderAssigned", step("one", 20), limits=one_node))
    driver.accept("b", orchestration("leaderAssigned", step("one", 5)))
    driver.finish("a")
    result = driver.finish("b")
    assert result.verdict == "observed"
    assert driver.timeline("active") == ["  0.0 1/0/n1/1 active n1", " 20.0 1/0/n2/1 active n2"]
