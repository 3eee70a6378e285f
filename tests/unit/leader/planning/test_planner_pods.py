"""Tests of steps that target pods. They run on the nodes of their pods, within the limit on pods."""

import pytest
from msgspec.structs import replace

from raftchaos.cli.views.task import tasks_table
from raftchaos.cluster.state_machine.commands import RunFinished
from raftchaos.experiments.resolved import SafetyLimits
from raftchaos.verdicts.assembly.task_views import find_task, page_of_tasks
from raftchaos.verdicts.wording.obstacle_text import run_reason_text
from raftchaos.verdicts.wording.sentences import describe_explanation
from tests.support.core.assertions import assert_refused
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, probe
from tests.support.core_tasks import pod_step


@pytest.mark.parametrize("mode", ["parallel", "sequential"])
def test_each_step_runs_where_its_pods_are(mode: str) -> None:
    driver = StateMachineDriver(4, proxies=())
    driver.accept("t", orchestration(mode, pod_step("a", "n1", "n2"), pod_step("b", "n2", "n3")))
    assert driver.state.tasks["t"].targets == ("n1", "n2", "n3")
    assert driver.finish("t").status == "completed"
    assert [line.split()[1] for line in driver.timeline("succeeded")] == [
        "1/0/n1/1",
        "1/0/n2/1",
        "1/1/n2/1",
        "1/1/n3/1",
    ]


def test_only_nodes_that_have_faults_together_count_for_the_limit() -> None:
    driver = StateMachineDriver(3)
    steps = pod_step("a", "n1"), pod_step("b", "n2")
    driver.accept("t", orchestration("parallel", *steps, limits=SafetyLimits(max_nodes=1)))
    assert driver.finish("t").status == "completed"
    both = orchestration("parallel", pod_step("a", "n1", "n2"), limits=SafetyLimits(max_nodes=1))
    assert_refused(driver.submit("u", both), "refused", "would inject faults on 2 nodes")


def test_an_ended_task_says_which_pods_it_had() -> None:
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration("parallel", pod_step("a", "n1", "n2")))
    driver.finish("t")
    assert find_task(driver.state, "t", driver.now_ms).steps[0].pods == ("shop/web-n1", "shop/web-n2")


@pytest.mark.parametrize(
    ("fault", "place"), [("partition", "the pods shop/web-n1, shop/web-n2"), ("node_cordon", "n1, n2")]
)
def test_a_verdict_names_the_pods_unless_the_fault_acts_on_their_nodes(fault: str, place: str) -> None:
    driver = StateMachineDriver(2)
    for name, node in driver.state.nodes.items():
        driver.state.nodes[name] = replace(node, capabilities=(fault,))
    driver.accept("t", orchestration("parallel", pod_step("a", "n1", "n2", fault=fault), steady_state=(probe(),)))
    assert f"under {fault} on {place} for " in describe_explanation(driver.finish("t").explanation)


def test_a_fault_that_fell_short_names_its_pod() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration("parallel", pod_step("a", "n1")))
    driver.pass_time(1)
    (run,) = driver.state.runs_of("t")
    driver.must(RunFinished(str(run.id), "n1", 1, "succeeded", "", [{"affected": 9, "unreadable_tls": 2}]))
    assert describe_explanation(driver.finish("t").explanation).endswith("on the pod shop/web-n1")


def test_the_list_of_tasks_shows_pods_instead_of_nodes() -> None:
    driver = StateMachineDriver(3)
    driver.accept("ended", orchestration("parallel", pod_step("a", "n1")))
    driver.finish("ended")
    driver.accept("running", orchestration("parallel", pod_step("a", "n1", "n2"), pod_step("b", "n2", "n3")))
    rows, _ = page_of_tasks(driver.state, 10, "", driver.now_ms)
    table = tasks_table(rows).padded(200, color=False) or ""
    assert " shop/web-n1, shop/web-n2, shop/web-n3 " in table
    assert " shop/web-n1 " in table


def test_no_more_pods_than_allowed_have_faults_at_once() -> None:
    driver = StateMachineDriver(3)
    limited = orchestration("parallel", pod_step("a", "n1"), limits=SafetyLimits(max_pods=1))
    assert_refused(
        driver.submit("u", replace(limited, steps=(pod_step("a", "n1", "n2"),))),
        "refused",
        "the limit is 1 at once (maxPods)",
    )
    driver.accept("t", limited)
    driver.accept("other", orchestration("parallel", pod_step("a", "n2"), name="other"))
    driver.accept("same", orchestration("parallel", pod_step("a", "n1", fault="http_error"), name="same"))
    driver.plan()
    (own_run,), (other_run,), (same_pod_run,) = (driver.state.runs_of(task) for task in ("t", "other", "same"))
    assert driver.start(own_run, "n1")["granted"]
    assert assert_refused(driver.start(other_run, "n2"), "refused")["retryable"]
    assert "2 pods would have faults" in run_reason_text(driver.run(str(other_run.id)), namespace="")
    assert driver.start(same_pod_run, "n1")["granted"]


def test_a_sequential_task_counts_only_the_pods_of_one_node() -> None:
    driver = StateMachineDriver(3)
    limited = orchestration("sequential", pod_step("a", "n1", "n2", "n3"), limits=SafetyLimits(max_pods=1))
    driver.accept("t", limited)
    assert driver.finish("t").status == "completed"
    too_many_pods = replace(limited, steps=(replace(limited.steps[0], pods=limited.steps[0].pods * 2),))
    assert_refused(driver.submit("u", too_many_pods), "refused", "the limit is 1 at once (maxPods)")


def test_the_digest_of_an_orchestration_ignores_its_pods() -> None:
    first = orchestration("parallel", pod_step("a", "n1"))
    second = replace(first, steps=(pod_step("a", "n2"),))
    assert first.digest == second.digest
    assert first.digest != orchestration("parallel", pod_step("b", "n1")).digest
