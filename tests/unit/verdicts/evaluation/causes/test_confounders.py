"""Tests of confounders: events in the cluster, other than the fault, that could explain a breach."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.registry import PROXY_PROCESS_LOST, NodeStatus
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common import limits
from raftchaos.common.schema.reason import NameSample
from raftchaos.experiments.reasons.steady_state import (
    Confounder,
    KubeletProbesHit,
    NodeAbsent,
    NodeUnhealthy,
    OtherTasksActive,
)
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.resolved import Pod, PodRule, ResolvedFault
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.proxy.spec.kubelet_probes import KUBELET_PROBES_SAFEGUARD, KubeletProbe
from raftchaos.verdicts.evaluation.causes.confounders import find_confounder, find_kubelet_probes_hit
from tests.support.core.assertions import active_run
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration, step
from tests.support.reasons import about_seconds

LOAD = ResolvedFault("cpu_load", {})


def confounder_between(
    driver: StateMachineDriver, task: str = "t", since: float = 0, until: float | None = None
) -> Confounder | None:
    """Return the task's confounder between two times, given in seconds since the driver started."""
    until_ms = driver.now_ms if until is None else START_MS + int(until * 1000)
    runs = driver.state.runs_of(task)
    return find_confounder(driver.state, driver.state.tasks[task], runs, START_MS + int(since * 1000), until_ms)


def test_an_undisturbed_experiment_has_no_confounder() -> None:
    driver = StateMachineDriver(2)
    active_run(driver)
    driver.pass_time(20)
    assert confounder_between(driver) is None


def test_a_peer_restart_during_a_step_is_a_confounder() -> None:
    driver = StateMachineDriver(2)
    active_run(driver)
    driver.pass_time(12)
    driver.restart("n2")
    assert confounder_between(driver) == NodeAbsent("n2", "peerRestarted", about_seconds(13))


def test_a_lost_node_is_a_confounder_before_its_failure_is_detected() -> None:
    driver = StateMachineDriver(2)
    active_run(driver)
    driver.pass_time(10)
    crashed_at = (driver.now_ms - START_MS) / 1000
    driver.nodes["n2"].up = False
    driver.pass_time(limits.NODE_FAILURE_TIMEOUT - 0.5)
    driver.fail("n2")
    assert confounder_between(driver, until=crashed_at) == NodeAbsent(
        "n2", "nodeFailed", pytest.approx(15_000, abs=5_000)
    )


def test_a_restart_is_a_confounder_only_if_clients_use_the_proxies_of_the_node() -> None:
    for called, expected in ((["web"], NodeAbsent("n2", "peerRestarted", about_seconds(3))), ([], None)):
        driver = StateMachineDriver(1)
        driver.accept("t", orchestration("parallel", step("one", 100)))
        driver.pass_time(1)
        driver.add_node("n2")
        driver.must(c.UpdateProxies("n2", 1, ["web"], called))
        driver.pass_time(2)
        driver.must(driver.registration("n2", incarnation=2))
        assert confounder_between(driver) == expected


def test_a_node_that_failed_before_the_submission_does_not_explain_an_unhealthy_baseline() -> None:
    driver = StateMachineDriver(2)
    driver.must(c.UpdateProxies("n2", 1, ["web"], ["web"]))
    driver.nodes["n2"].up = False
    driver.fail("n2")
    driver.pass_time(60)
    driver.accept("t", orchestration("parallel", step("one", 100)))
    assert confounder_between(driver, since=60) is None


def test_a_hanging_proxy_process_of_another_node_is_a_confounder_if_it_had_clients() -> None:
    for called, expected in ((["web"], NodeUnhealthy("n2", PROXY_PROCESS_LOST, about_seconds(9))), ([], None)):
        driver = StateMachineDriver(1)
        driver.accept("t", orchestration("parallel", step("one", 100)))
        driver.pass_time(1)
        driver.add_node("n2")
        driver.must(c.UpdateProxies("n2", 1, ["web"], called))
        driver.pass_time(2)
        frozen_at = (driver.now_ms - START_MS) / 1000
        driver.pass_time(limits.CONTROL_CALL_TIMEOUT + 1)
        driver.must(c.NodeDegraded(1, "n2", 1, [PROXY_PROCESS_LOST]))
        assert confounder_between(driver, until=frozen_at) == expected


@pytest.mark.parametrize(("namespace", "is_named"), [("", True), ("mail", True), ("shop", False)])
def test_the_failed_revert_of_another_namespace_is_a_confounder_without_a_name(namespace: str, is_named: bool) -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration("parallel", step("one", 100), namespace=namespace))
    driver.accept("secret", orchestration("parallel", step("one", 100), namespace="mail"))
    driver.pass_time(2)
    driver.must(c.NodeDegraded(1, "n1", 1, ["secret/0/0/n1/0 could not be reverted: no such pod"]))
    confounder = confounder_between(driver)
    assert isinstance(confounder, NodeUnhealthy)
    assert ("secret" in confounder.problem) is is_named


def test_events_outside_the_window_are_not_confounders() -> None:
    driver = StateMachineDriver(2)
    active_run(driver)
    driver.restart("n2")
    driver.pass_time(30)
    assert confounder_between(driver, since=10) is None
    driver.restart("n2")
    assert confounder_between(driver, since=10, until=20) is None


def test_an_overloaded_node_is_a_confounder_unless_the_fault_caused_the_load() -> None:
    for fault, expected in (
        (step("one").faults[0], NodeUnhealthy("n1", "its event loop is late", about_seconds(5))),
        (LOAD, None),
    ):
        driver = StateMachineDriver(1)
        driver.must(driver.registration("n1", incarnation=2, capabilities=["latency", "cpu_load"]))
        driver.nodes["n1"].incarnation = 2
        driver.pass_time(10)
        driver.accept("t", orchestration("parallel", step("one", 100, faults=(fault,))))
        driver.pass_time(5)
        driver.must(c.NodeDegraded(1, "n1", 2, ["its event loop is late"]))
        driver.pass_time(5)
        driver.must(c.NodeDegraded(1, "n1", 2, []))
        assert driver.state.nodes["n1"].status is NodeStatus.ACTIVE
        assert confounder_between(driver, since=10) == expected


def test_a_drained_node_is_a_confounder() -> None:
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration("parallel", step("one", 5), step("two", 100)))
    driver.pass_time(1)
    driver.must(c.DrainNode("n2", True))
    driver.pass_time(10)
    assert confounder_between(driver) == NodeAbsent("n2", "nodeDrained", after_ms=None)


def test_concurrent_tasks_are_confounders_even_after_they_have_ended() -> None:
    driver = StateMachineDriver(2)
    driver.accept("long", orchestration("parallel", step("one", 100, faults=(replace(LOAD, type="http_error"),))))
    driver.accept("other", orchestration("parallel", step("one", 5)))
    driver.pass_time(1)
    assert confounder_between(driver, "long") == OtherTasksActive(NameSample.from_names(["other"]))
    driver.finish("other")
    driver.pass_time(30)
    ended = (driver.result("other").ended_ms - START_MS) / 1000
    assert confounder_between(driver, "long", until=2) == OtherTasksActive(NameSample.from_names(["other"]))
    assert confounder_between(driver, "long", since=ended + 11) is None


def pod_experiment(namespace: str, seconds: float, fault_type: str = "latency") -> ResolvedOrchestration:
    """Return an experiment that belongs to a namespace, and targets one of its pods."""
    pod = Pod(namespace, "web", f"uid-{namespace}", "web", "n1", (80,))
    faults = (ResolvedFault(fault_type, {}),)
    pod_step = step("one", seconds, faults=faults, pod_rules=(PodRule(namespace),), pods=(pod,))
    return orchestration("parallel", pod_step, namespace=namespace)


_UNNAMED_TASK = OtherTasksActive(NameSample((), 1))


@pytest.mark.parametrize(
    ("other", "probed_host", "expected"),
    [
        (pod_experiment("bank", 5), "web.shop", None),
        (pod_experiment("shop", 5), "web.shop", OtherTasksActive(NameSample.from_names(["other"]))),
        (pod_experiment("bank", 5), "api.bank.svc.cluster.local", _UNNAMED_TASK),
        (pod_experiment("bank", 5, "cpu_load"), "web.shop", _UNNAMED_TASK),
        (orchestration("parallel", step("one", 5)), "web.shop", _UNNAMED_TASK),
    ],
    ids=["another namespace", "the same namespace", "a probed namespace", "a shared resource", "a node"],
)
def test_another_task_is_a_confounder_only_if_it_could_reach_the_service(
    other: ResolvedOrchestration, probed_host: str, expected: Confounder | None
) -> None:
    driver = StateMachineDriver(1)
    driver.must(driver.registration("n1", incarnation=2, capabilities=["latency", "http_error", "cpu_load"]))
    driver.nodes["n1"].incarnation = 2
    driver.pass_time(10)
    driver.accept("t", pod_experiment("shop", 100, "http_error"))
    driver.accept("other", other)
    driver.pass_time(1)
    http_probe = ResolvedProbe("up", "http", {"url": f"http://{probed_host}:8080/"}, {})
    task = driver.state.tasks["t"]
    task = replace(task, orchestration=replace(task.orchestration, steady_state=(http_probe,)))
    at_ms = driver.now_ms
    assert any(run.active_ms for run in driver.state.runs_of("other"))
    assert find_confounder(driver.state, task, driver.state.runs_of("t"), at_ms, at_ms) == expected
    driver.finish("other")
    assert find_confounder(driver.state, task, driver.state.runs_of("t"), at_ms, at_ms) == expected


def test_faults_that_hit_kubelet_probes_over_tls_are_a_confounder() -> None:
    driver = StateMachineDriver(1)
    active_run(driver)
    (run,) = driver.state.runs_of("t")
    task = driver.state.tasks["t"]
    run = replace(run, effects=({"affected": 4, "not_ready_ms": 20_000},))
    for probes, disabled_safeguards, expected in (
        ((KubeletProbe(80, "/ready", tls=True),), (), True),
        ((KubeletProbe(80, "/ready", tls=True),), (KUBELET_PROBES_SAFEGUARD,), False),
        ((KubeletProbe(80, "/ready"),), (), False),
    ):
        pod = Pod("shop", "web", "uid", "web", "n1", (80,), probes)
        steps = (replace(task.orchestration.steps[0], pods=(pod,), disabled_safeguards=disabled_safeguards),)
        changed = replace(task, orchestration=replace(task.orchestration, steps=steps))
        hit = find_kubelet_probes_hit(changed, [run])
        assert hit == (KubeletProbesHit(20_000, restarts=0) if expected else None)
        assert find_confounder(driver.state, changed, [run], START_MS, driver.now_ms) == hit
        assert find_kubelet_probes_hit(changed, [replace(run, effects=({"affected": 4},))]) is None
        restarted = find_kubelet_probes_hit(changed, [replace(run, effects=({"affected": 4, "restarts": 1},))])
        assert restarted == (KubeletProbesHit(0, restarts=1) if expected else None)


def test_the_failure_of_a_target_remains_a_confounder_after_its_name_is_taken() -> None:
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration("sequential", step("one", 100)))
    driver.pass_time(12)
    driver.fail("n2")
    confounder = confounder_between(driver)
    assert isinstance(confounder, NodeAbsent)
    driver.must(c.RemoveNode("n2"))
    driver.add_node("n2")
    assert confounder_between(driver) == confounder
