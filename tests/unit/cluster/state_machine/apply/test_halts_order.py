"""Tests of a run report that reaches the log before the halt that caused it.

A node obeys a halt before the halt is committed. The task must end as halted nevertheless.
"""

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state_machine import commands as c
from raftchaos.experiments.reasons.execution import StepFailed
from raftchaos.leader.planning.planner import HALT_COMMIT_TIMEOUT
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.reasons import assert_reason


def halted_on_its_node() -> StateMachineDriver:
    """Return a cluster in which a run was interrupted by a halt that is not yet in the log."""
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration("sequential", step("one", 30), step("two", 30)))
    driver.pass_time(1)
    (run,) = [run for run in driver.state.runs.values() if run.live]
    driver.must(c.RunFinished(str(run.id), run.node, run.incarnation, "interrupted", run_reasons.HALTED))
    return driver


def test_the_halt_that_follows_ends_the_task_as_halted() -> None:
    driver = halted_on_its_node()
    driver.pass_time(HALT_COMMIT_TIMEOUT / 2)
    assert not [run for run in driver.state.runs.values() if run.live], "nothing starts meanwhile"
    driver.must(c.Halt("h", "smoke", "n1"))
    assert driver.finish("t").status == "halted"


def test_the_step_counts_as_lost_if_the_halt_is_never_committed() -> None:
    driver = halted_on_its_node()
    ended = driver.finish("t")
    assert ended.status == "failed"
    assert_reason(ended.explanation, StepFailed, outcome="lost", run_reason="halted")
