"""Steps that are done to pods: they run on the nodes of their pods, and the pods count."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftchaos.api.task_views import find_task
from raftchaos.model.state.resolved import SafetyLimits
from tests.support.core.assertions import assert_refused
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration
from tests.support.core_tasks import pod_step


@pytest.mark.parametrize("mode", ["parallel", "sequential"])
def test_each_step_runs_where_its_pods_are(mode: str) -> None:
    world = StateMachineDriver(4, proxies=())
    world.accept("t", orchestration(mode, pod_step("a", "n1", "n2"), pod_step("b", "n2", "n3")))
    assert world.state.tasks["t"].targets == ("n1", "n2", "n3")
    assert world.finish("t").status == "completed"
    assert [line.split()[1] for line in world.timeline("succeeded")] == ["1/0/n1/1", "1/0/n2/1", "1/1/n2/1", "1/1/n3/1"]


def test_only_nodes_that_have_faults_together_count_for_the_limit() -> None:
    world = StateMachineDriver(3)
    steps = pod_step("a", "n1"), pod_step("b", "n2")
    world.accept("t", orchestration("parallel", *steps, limits=SafetyLimits(max_nodes=1)))
    assert world.finish("t").status == "completed"
    both = orchestration("parallel", pod_step("a", "n1", "n2"), limits=SafetyLimits(max_nodes=1))
    assert_refused(world.submit("u", both), "refused", "would inject faults on 2 nodes")


def test_an_ended_task_says_which_pods_it_had() -> None:
    world = StateMachineDriver(2)
    world.accept("t", orchestration("parallel", pod_step("a", "n1", "n2")))
    world.finish("t")
    assert find_task(world.state, "t", world.now_ms).steps[0].pods == ("shop/web-n1", "shop/web-n2")


def test_no_more_pods_than_allowed_have_faults_at_once() -> None:
    world = StateMachineDriver(3)
    one = orchestration("parallel", pod_step("a", "n1"), limits=SafetyLimits(max_pods=1))
    assert_refused(
        world.submit("u", replace(one, steps=(pod_step("a", "n1", "n2"),))),
        "refused",
        "the limit is 1 at once (maxPods)",
    )
    world.accept("t", one)
    world.accept("other", orchestration("parallel", pod_step("a", "n2"), name="other"))
    world.accept("same", orchestration("parallel", pod_step("a", "n1", fault="http_error"), name="same"))
    world.plan()
    (mine,), (theirs,), (same,) = (world.state.runs_of(task) for task in ("t", "other", "same"))
    assert world.start(mine, "n1")["granted"]
    assert assert_refused(world.start(theirs, "n2"), "refused", "2 pods would have faults")["retryable"]
    assert world.start(same, "n1")["granted"]


def test_one_node_after_the_other_has_only_its_own_pods_under_faults() -> None:
    world = StateMachineDriver(3)
    one = orchestration("sequential", pod_step("a", "n1", "n2", "n3"), limits=SafetyLimits(max_pods=1))
    world.accept("t", one)
    assert world.finish("t").status == "completed"
    two = replace(one, steps=(replace(one.steps[0], pods=one.steps[0].pods * 2),))
    assert_refused(world.submit("u", two), "refused", "the limit is 1 at once (maxPods)")


def test_an_orchestration_is_the_same_though_its_pods_are_others() -> None:
    first = orchestration("parallel", pod_step("a", "n1"))
    second = replace(first, steps=(pod_step("a", "n2"),))
    assert first.digest == second.digest
    assert first.digest != orchestration("parallel", pod_step("b", "n1")).digest
