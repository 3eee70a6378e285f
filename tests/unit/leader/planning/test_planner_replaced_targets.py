"""Tests that a new node does not take the place of a removed one of the same name in a running task."""

import pytest

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.probe_assignment import assigned_nodes
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.probes.spec.resolved import SourcePolicy
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, probe, step


def replaced_before_its_step(mode: str, *targets: str) -> StateMachineDriver:
    """Start a task, and replace its target n2 before the delay of the only step is over."""
    driver = StateMachineDriver(3)
    late_step = step("late", 5, delay_before_seconds=20)
    driver.accept("t", orchestration(mode, late_step, targets=TargetRule(names=targets), steady_state=(probe(),)))
    driver.pass_time(5)
    driver.fail("n2")
    driver.must(c.RemoveNode("n2"))
    driver.add_node("n2")
    return driver


@pytest.mark.parametrize("mode", ["parallel", "sequential"])
def test_a_task_that_needs_the_removed_node_does_not_pass_on_the_new_one(mode: str) -> None:
    driver = replaced_before_its_step(mode, "n1", "n2")
    assert driver.finish("t").status is TaskStatus.FAILED
    assert [run.node for run in driver.activated_runs] == ["n1"]


@pytest.mark.parametrize("mode", ["parallel", "sequential"])
def test_the_runs_of_the_removed_node_are_skipped_without_being_offered(mode: str) -> None:
    driver = replaced_before_its_step(mode, "n2")
    driver.finish("t")
    skips = [command for entry in driver.log if isinstance(command := c.decode(entry.command), c.SkipRun)]
    assert [skip.reason for skip in skips] == [run_reasons.NODE_REMOVED]


def test_the_leader_assigns_the_step_to_a_remaining_target() -> None:
    driver = replaced_before_its_step("leaderAssigned", "n2", "n3")
    driver.until(lambda: bool(driver.state.runs))
    assert [run.node for run in driver.state.runs.values()] == ["n3"]


def test_the_new_node_cannot_claim_a_step_that_is_offered_to_all_targets() -> None:
    driver = replaced_before_its_step("peerToPeer", "n2", "n3")
    driver.nodes["n2"].asks = False
    driver.nodes["n3"].asks = False
    driver.until(lambda: bool(driver.state.runs))
    (run,) = driver.state.runs.values()
    assert not driver.start(run, "n2")["ok"]
    assert driver.start(run, "n3")["ok"]


def test_the_new_node_does_not_probe_as_a_target_even_after_a_snapshot() -> None:
    state = snapshot.unpack(replaced_before_its_step("parallel", "n1", "n2").machine.snapshot()).state
    assert assigned_nodes(SourcePolicy.TARGETS, state.tasks["t"], state.nodes) == ["n1"]
