"""Runs from their grant to their end, and what refuses them."""

from __future__ import annotations

from typing import Any

import pytest

from raftchaos import limits
from raftchaos.core.fsm import commands as c
from raftchaos.model.reasons.execution import FaultNotReverted
from raftchaos.model.state.resolved import ResolvedFault, SafetyLimits, TargetRule
from tests.support.core.assertions import active_run, assert_refused
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.core_tasks import plan_first_run, start_run
from tests.support.reasons import assert_reason

# ---- start


def test_a_run_is_granted_once() -> None:
    world = StateMachineDriver(1)
    run = plan_first_run(world)
    assert start_run(world, run)["granted"]
    assert_refused(start_run(world, run), "refused", "the run is granted")


def test_a_node_that_has_got_an_environment_since_the_submit_takes_only_what_is_meant_for_it() -> None:
    world = StateMachineDriver(1)
    run = plan_first_run(world)
    world.must(world.registration("n1", incarnation=2, environment="prod"))
    assert_refused(start_run(world, run, incarnation=2), "refused", "accepts only experiments for prod")


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"incarnation": 2}, "not registered"),
        ({"directory": "copy"}, "not registered"),
        ({"node": "ghost"}, "not registered"),
        ({"node": "n2", "directory": "dir-n2"}, "not offered"),
    ],
)
def test_a_run_is_granted_to_the_registered_start_of_its_node(changes: dict[str, Any], words: str) -> None:
    world = StateMachineDriver(2)
    assert_refused(start_run(world, plan_first_run(world), **changes), "refused", words)


def test_a_run_is_granted_to_an_active_undrained_node() -> None:
    world = StateMachineDriver(2)
    run = plan_first_run(world)
    world.must(c.NodeDegraded(1, "n1", 1, ["late"]))
    assert assert_refused(start_run(world, run), "refused", "degraded")["retryable"]
    world.must(c.NodeDegraded(1, "n1", 1, []))
    world.must(c.DrainNode("n1", True))
    assert_refused(start_run(world, run), "refused", "drained")
    world.must(c.DrainNode("n1", False))
    assert start_run(world, run)["granted"]


def test_nothing_is_granted_while_halted_paused_or_over() -> None:
    world = StateMachineDriver(2)
    first = plan_first_run(world, task="a")
    second = plan_first_run(world, task="b")
    world.must(c.PauseTask("a"))
    assert_refused(start_run(world, first), "refused", "paused")
    world.must(c.Halt("h", "", "n1"))
    assert_refused(start_run(world, second), "halted")
    world.must(c.Resume(["h"]))
    assert_refused(start_run(world, second), "refused", "reverting")
    world.settle()
    assert_refused(start_run(world, second), "not-found")


def test_a_limit_counts_every_node_that_may_be_under_a_fault() -> None:
    world = StateMachineDriver(3)
    one = SafetyLimits(max_nodes=1)
    limited = plan_first_run(world, "sequential", "limited", limits=one)
    other = plan_first_run(world, "leaderAssigned", "other", targets=TargetRule(names=("n2",)))
    assert start_run(world, other, node="n2", directory="dir-n2")["granted"]
    world.now_ms += 500
    result = assert_refused(start_run(world, limited), "refused", "limit: 2 nodes", "limited allows 1")
    assert result["retryable"]
    assert world.run(limited).deferred_ms == world.now_ms
    assert world.run(limited).reason.startswith("limit: ")
    world.must(c.RunFinished(other, "n2", 1, "revertFailed", "stuck"))
    assert_refused(start_run(world, limited), "refused", "limit")
    world.nodes["n2"].incarnation = 2
    world.must(world.registration("n2", incarnation=2))  # it has reverted everything
    assert start_run(world, limited)["granted"]
    assert world.run(limited).reason == ""


def test_the_limit_of_every_running_task_holds() -> None:
    world = StateMachineDriver(3)
    strict = plan_first_run(world, "leaderAssigned", "strict", limits=SafetyLimits(max_nodes=1))
    loose = plan_first_run(world, "leaderAssigned", "loose", targets=TargetRule(names=("n2",)))
    assert start_run(world, strict)["granted"]
    assert_refused(start_run(world, loose, node="n2", directory="dir-n2"), "refused", "the task strict allows 1")


def test_two_runs_do_not_share_a_target() -> None:
    world = StateMachineDriver(1)
    first = plan_first_run(world, task="a")
    second = plan_first_run(world, task="b")
    assert start_run(world, first, targets=["proxy:web", "proxy:api"])["granted"]
    assert assert_refused(start_run(world, second), "refused", "overlapping target", "proxy:web")["retryable"]
    assert start_run(world, second, targets=["proxy:other"])["granted"]


def test_faults_of_different_types_compose_on_a_target() -> None:
    world = StateMachineDriver(1)
    errors = step("one", faults=(ResolvedFault("http_error", {"proxy": ["web"]}),))
    first = plan_first_run(world, task="a")
    second = plan_first_run(world, task="b", steps=(errors,))
    assert start_run(world, first, targets=["proxy:web"])["granted"]
    assert start_run(world, second, targets=["proxy:web"])["granted"]
    third = plan_first_run(world, task="c", steps=(errors,))
    assert assert_refused(start_run(world, third), "refused", "overlapping target", "proxy:web")["retryable"]


def test_faults_of_one_type_share_a_proxy_if_their_matchers_differ() -> None:
    world = StateMachineDriver(1)

    def asked(task: str, **said: Any) -> dict[str, Any]:
        errors = step("one", faults=(ResolvedFault("http_error", {"proxy": ["web"], **said}),))
        return start_run(world, plan_first_run(world, task=task, steps=(errors,)))

    assert asked("a", match={"path": ["/a"], "method": ["GET"]})["granted"]
    assert asked("b", match={"path": ["/b"], "method": ["GET"]})["granted"]
    assert asked("c")["granted"]
    assert_refused(
        asked("d", match={"method": ["GET"], "path": ["/a"]}, statusCode=500), "refused", "overlapping target"
    )


def test_a_sequential_task_is_on_one_node_even_if_its_runs_were_planned() -> None:
    world = StateMachineDriver(2)
    world.accept("t", orchestration("sequential"))
    world.must(c.PlanRuns(1, "t", [("t/1/0/n1/1", 1.0), ("t/1/0/n2/1", 1.0)]))
    assert start_run(world, "t/1/0/n1/1")["granted"]
    other = {"node": "n2", "directory": "dir-n2"}
    assert assert_refused(start_run(world, "t/1/0/n2/1", **other), "refused", "sequential")["retryable"]
    world.must(c.RunFinished("t/1/0/n1/1", "n1", 1, "succeeded"))
    assert start_run(world, "t/1/0/n2/1", **other)["granted"]


def test_a_node_that_cannot_do_it_any_more_is_refused() -> None:
    world = StateMachineDriver(1)
    run = plan_first_run(world)
    world.must(c.UpdateProxies("n1", 1, []))
    assert_refused(start_run(world, run), "refused", "it has no proxy web")


# ---- active and finished


def test_only_a_granted_run_becomes_active() -> None:
    world = StateMachineDriver(1)
    run = plan_first_run(world)
    assert_refused(world.do(c.RunActive(run, "n1", 1)), "refused", "not granted to this incarnation")
    start_run(world, run)
    assert_refused(world.do(c.RunActive(run, "n1", 2)), "refused", "not granted to this incarnation")
    world.must(c.RunActive(run, "n1", 1))
    assert world.do(c.RunActive(run, "n1", 1))["existing"]
    world.must(c.CancelTask("t"))
    assert_refused(world.do(c.RunActive(run, "n1", 1)), "refused", "reverting")


def test_a_run_is_ended_by_its_own_node_only() -> None:
    world = StateMachineDriver(2)
    run = active_run(world)
    assert_refused(world.do(c.RunFinished(run, "n2", 1, "succeeded")), "refused")
    assert_refused(world.do(c.RunFinished(run, "n1", 0, "succeeded")), "refused")
    assert_refused(world.do(c.RunFinished(run, "n1", 1, "skipped")), "usage")
    assert_refused(world.do(c.RunFinished("t/1/0/n1/5", "n1", 1, "succeeded")), "not-found")


def test_a_planned_run_is_not_finished() -> None:
    world = StateMachineDriver(1)
    assert_refused(world.do(c.RunFinished(plan_first_run(world), "n1", 1, "succeeded")), "refused")


def test_effects_are_kept_within_their_bounds() -> None:
    world = StateMachineDriver(1)
    run = active_run(world)
    many = {f"count{place}": place for place in range(50)}
    effect = {**many, "touched": 4, "x" * 100: 1, "negative": -1}
    world.must(c.RunFinished(run, "n1", 1, "succeeded", "r" * 5000, [effect, {"touched": 1}]))
    kept = world.run(run)
    assert len(kept.effects) == 1
    assert len(kept.effects[0]) == limits.MAX_EFFECT_COUNTERS
    assert kept.effects[0]["touched"] == 4
    assert len(kept.reason.encode()) <= limits.MAX_RUN_REASON_BYTES


def test_a_fault_that_cannot_be_taken_back_ends_its_task_and_goes_on_counting() -> None:
    world = StateMachineDriver(2)
    world.nodes["n1"].stuck = True
    world.accept("t", orchestration("parallel", step("one", 5, continue_on_failure=True)))
    result = world.finish("t")
    assert result.status == "revertFailed"
    assert_reason(result.explanation, FaultNotReverted, run="t/1/0/n1/1")
    assert [str(key) for key in world.state.unreverted_runs] == ["t/1/0/n1/1"]
    again = plan_first_run(world, task="u")
    assert_refused(start_run(world, again), "refused", "overlapping target")
    assert world.must(c.RunFinished("t/1/0/n1/1", "n1", 1, "revertFailed"))["existing"]
    assert world.must(c.RunFinished("t/1/0/n1/1", "n1", 1, "succeeded"))["reverted"]
    assert start_run(world, again)["granted"]
