"""Tests of `StartThrottle`, which skips start requests that would be declined and were recently made."""

from typing import Any

from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.runs import RunId
from raftchaos.experiments.resolved import SafetyLimits
from raftchaos.node.agent.start_throttle import START_REQUEST_INTERVAL, StartThrottle
from tests.support.agent.agent_driver import ShiftedClock
from tests.support.core.state_machine_driver import StateMachineDriver
from tests.support.core_tasks import plan_first_run, start_run


def test_a_blocked_run_is_requested_periodically_until_it_may_start() -> None:
    driver = StateMachineDriver(3)
    clock = ShiftedClock()
    throttle = StartThrottle(clock)
    limited = plan_first_run(driver, "sequential", "limited", limits=SafetyLimits(max_nodes=1))
    other = plan_first_run(driver, "leaderAssigned", "other", targets=TargetRule(names=("n2",)))
    run = RunId.parse(limited)

    def should_skip() -> bool:
        return run in throttle.waiting_runs(driver.state, "n1")

    def request_start() -> dict[str, Any]:
        throttle.record_request(driver.state, run, ("proxy:web",))
        return start_run(driver, limited)

    assert start_run(driver, other, node="n2", directory="dir-n2")["granted"]
    assert not should_skip()  # No request has been made yet.
    request_start()
    assert should_skip()
    clock.shift += START_REQUEST_INTERVAL
    assert not should_skip()  # Without a new request, the planner would skip the run.
    driver.now_ms += 4_000
    request_start()
    assert should_skip()
    driver.must(c.RunFinished(other, "n2", 1, "succeeded", "", [{"affected": 1}]))
    assert not should_skip()
    assert request_start()["granted"]


def test_a_peer_that_has_just_started_requests_immediately() -> None:
    """A new peer cannot know whether the run was requested before, or when."""
    driver = StateMachineDriver(3)
    limited = plan_first_run(driver, "sequential", "limited", limits=SafetyLimits(max_nodes=1))
    other = plan_first_run(driver, "leaderAssigned", "other", targets=TargetRule(names=("n2",)))
    assert start_run(driver, other, node="n2", directory="dir-n2")["granted"]
    start_run(driver, limited)
    assert not StartThrottle(ShiftedClock()).waiting_runs(driver.state, "n1")


def test_of_the_runs_that_wait_for_one_target_only_the_first_is_requested() -> None:
    driver = StateMachineDriver(1)
    throttle = StartThrottle(ShiftedClock())
    active, *queued = (plan_first_run(driver, "parallel", task) for task in ("a", "d", "c", "b"))
    for run in (active, *queued):
        throttle.record_request(driver.state, RunId.parse(run), ("proxy:web",))
        start_run(driver, run)

    while queued:
        assert set(map(str, throttle.waiting_runs(driver.state, "n1"))) == set(queued)
        driver.must(c.RunFinished(active, "n1", 1, "succeeded", "", [{"affected": 1}]))
        active = queued.pop(0)
        assert set(map(str, throttle.waiting_runs(driver.state, "n1"))) == set(queued)
        assert start_run(driver, active)["granted"]
