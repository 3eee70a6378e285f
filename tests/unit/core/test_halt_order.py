"""A node obeys a halt before the log has it: its report may come first, and the task is halted all the same."""

from __future__ import annotations

from raftchaos import limits
from raftchaos.core.fsm import commands as c
from raftchaos.core.fsm import run_reasons
from raftchaos.model.reasons.execution import StepFailed
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.reasons import assert_reason


def halted_on_its_node() -> StateMachineDriver:
    """A run has been ended for a halt that the log does not have."""
    world = StateMachineDriver(2)
    world.accept("t", orchestration("sequential", step("one", 30), step("two", 30)))
    world.pass_time(1)
    (run,) = [run for run in world.state.runs.values() if run.live]
    world.must(c.RunFinished(str(run.id), run.node, run.incarnation, "interrupted", run_reasons.HALTED))
    return world


def test_the_halt_that_follows_ends_the_task_as_halted() -> None:
    world = halted_on_its_node()
    world.pass_time(limits.HALT_COMMIT_TIMEOUT / 2)
    assert not [run for run in world.state.runs.values() if run.live], "nothing starts meanwhile"
    world.must(c.Halt("h", "smoke", "n1"))
    assert world.finish("t").status == "halted"


def test_without_one_the_step_was_lost() -> None:
    world = halted_on_its_node()
    ended = world.finish("t")
    assert ended.status == "failed"
    assert_reason(ended.explanation, StepFailed, outcome="lost", run_reason="halted")
