"""What a node need not ask: it would be declined, and others have seen of late that somebody asks."""

from __future__ import annotations

from typing import Any

from raftchaos import limits
from raftchaos.agent.start_throttle import StartThrottle
from raftchaos.core.fsm import commands as c
from raftchaos.model.state.resolved import SafetyLimits, TargetRule
from raftchaos.model.state.runs import RunId
from tests.support.agent.agent_driver import ShiftedClock
from tests.support.core.state_machine_driver import StateMachineDriver
from tests.support.core_tasks import plan_first_run, start_run


def test_a_run_that_has_to_wait_is_asked_for_now_and_then_until_it_may_start() -> None:
    world = StateMachineDriver(3)
    clock = ShiftedClock()
    waiting = StartThrottle(clock)
    limited = plan_first_run(world, "sequential", "limited", limits=SafetyLimits(max_nodes=1))
    other = plan_first_run(world, "leaderAssigned", "other", targets=TargetRule(names=("n2",)))
    run = RunId.parse(limited)

    def needless() -> bool:
        return waiting.should_skip(world.state, run, "n1")

    def ask() -> dict[str, Any]:
        waiting.record_request(run, ("proxy:web",))
        return start_run(world, limited)

    assert start_run(world, other, node="n2", directory="dir-n2")["granted"]
    assert not needless()  # nobody has asked yet
    ask()
    assert needless()
    clock.shift += limits.START_REQUEST_INTERVAL
    assert not needless()  # or the planner would skip it
    world.now_ms += 4_000
    ask()
    assert needless()
    world.must(c.RunFinished(other, "n2", 1, "succeeded", "", [{"touched": 1}]))
    assert not needless()
    assert ask()["granted"]


def test_a_peer_that_has_just_started_asks_at_once() -> None:
    """Who has asked before it, and how long ago, it cannot know."""
    world = StateMachineDriver(3)
    limited = plan_first_run(world, "sequential", "limited", limits=SafetyLimits(max_nodes=1))
    other = plan_first_run(world, "leaderAssigned", "other", targets=TargetRule(names=("n2",)))
    assert start_run(world, other, node="n2", directory="dir-n2")["granted"]
    start_run(world, limited)
    assert not StartThrottle(ShiftedClock()).should_skip(world.state, RunId.parse(limited), "n1")
