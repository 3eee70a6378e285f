"""Tests of the commands that track leaders and nodes, and of their refusals."""

from typing import Any

import pytest

from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine.apply.dispatch import HANDLERS
from raftchaos.common import limits
from raftchaos.common.runs import RunStatus
from tests.support.core.assertions import active_run, assert_refused, new_node_fields
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration


def test_every_command_has_a_handler() -> None:
    assert set(HANDLERS) == set(c.KINDS.values())


# ---- leaders


@pytest.mark.parametrize(
    "command",
    [
        c.LeaderStarted(4, "n1"),
        c.NodeFailed(4, "n1", 1),
        c.NodeActive(4, "n1", 1),
        c.NodeDegraded(4, "n1", 1, ["disk"]),
        c.PlanRuns(4, "t", [("t/1/0/n1/1", 1.0)]),
        c.SkipRun(4, "t/1/0/n1/1", "x"),
        c.WindDownTask(4, "t", "failed"),
    ],
)
def test_commands_of_an_earlier_leader_are_refused(command: c.Command) -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration())
    driver.term = 5
    driver.must(c.LeaderStarted(5, "n2"))
    before = driver.state
    assert_refused(driver.do(command), "stale-term")
    assert driver.state is before


def test_a_command_of_an_earlier_term_is_refused_even_before_the_new_leader_is_recorded() -> None:
    driver = StateMachineDriver(1)
    driver.term = 5
    assert_refused(driver.do(c.NodeFailed(1, "n1", 1)), "stale-term")


def test_a_leader_is_known_by_its_term() -> None:
    driver = StateMachineDriver(1)
    driver.term = 2
    driver.must(c.LeaderStarted(2, "n2"))
    assert (driver.state.term, driver.state.leader) == (2, "n2")
    assert driver.machine.events.after(0, 0)[-1].data == {"leader": "n2", "term": 2}


# ---- nodes


def test_a_new_incarnation_replaces_the_old_one_and_interrupts_its_runs() -> None:
    driver = StateMachineDriver(2)
    active_run(driver)
    driver.must(c.DrainNode("n1", True))
    driver.restart("n1")
    node = driver.state.nodes["n1"]
    assert (node.incarnation, node.status, node.drained) == (2, NodeStatus.ACTIVE, True)
    run = driver.run("t/1/0/n1/1")
    assert (run.status, run.reason) == (RunStatus.INTERRUPTED, "peerRestarted")
    assert driver.run("t/1/0/n2/1").status is RunStatus.ACTIVE


def test_the_next_incarnation_may_report_the_effects_of_an_interrupted_run() -> None:
    driver = StateMachineDriver(1)
    run = active_run(driver)
    driver.restart("n1")
    finished = c.RunFinished(run, "n1", 2, "interrupted", "", [{"affected": 3}])
    assert driver.must(finished)["late"]
    assert driver.run(run).effects == ({"affected": 3},)
    driver.must(c.RunFinished(run, "n1", 2, "succeeded", "", [{"affected": 9}]))
    assert driver.run(run).effects == ({"affected": 3},)
    assert driver.run(run).status is RunStatus.INTERRUPTED


def test_a_name_is_not_given_twice() -> None:
    driver = StateMachineDriver(2)
    result = assert_refused(driver.do(driver.registration("n1", directory="other", incarnation=9)), "conflict", "taken")
    assert "raftchaos node remove n1" in result["hint"]


def test_an_older_incarnation_is_refused_and_a_repeated_registration_is_idempotent() -> None:
    driver = StateMachineDriver(2)
    driver.restart("n1")
    assert_refused(driver.do(driver.registration("n1", incarnation=1)), "conflict", "was superseded")
    assert driver.must(driver.registration("n1", incarnation=2, api_address="elsewhere:1"))["existing"]


@pytest.mark.parametrize(
    "changes",
    [
        {"name": "Bad/name"},
        {"name": "*"},
        {"incarnation": 0},
        {"directory": ""},
        {"labels": {"bad key": "x"}},
        {"labels": {f"k{index}": "v" for index in range(limits.MAX_LABELS + 1)}},
        {"proxies": ["a/b"]},
        {"capabilities": [""]},
        {"raft_address": "x" * 400},
    ],
)
def test_a_registration_is_checked(changes: dict[str, Any]) -> None:
    assert_refused(StateMachineDriver(1).do(c.RegisterNode(**{**new_node_fields(), **changes})), "usage")


def test_the_number_of_nodes_is_limited() -> None:
    driver = StateMachineDriver(0, check_all=False)
    for index in range(limits.MAX_NODES):
        driver.add_node(f"n{index}")
    assert_refused(driver.do(c.RegisterNode(**{**new_node_fields(), "name": "one-more"})), "refused", "500 nodes")


def test_a_failed_node_loses_its_runs_at_once_and_comes_back() -> None:
    driver = StateMachineDriver(2)
    run = active_run(driver)
    driver.fail("n1")
    node = driver.state.nodes["n1"]
    assert (node.status, node.failed_index) == (NodeStatus.FAILED, len(driver.log))
    assert driver.run(run).reason == "nodeFailed"
    assert driver.do(c.NodeFailed(1, "n1", 1))["existing"]
    driver.back("n1")
    assert driver.state.nodes["n1"].status is NodeStatus.ACTIVE
    assert_refused(driver.do(c.NodeFailed(1, "n1", 7)), "not-found", "not the registered one")


def test_a_degraded_node_keeps_its_runs_and_gets_no_new_ones() -> None:
    driver = StateMachineDriver(1)
    run = active_run(driver)
    driver.must(c.NodeDegraded(1, "n1", 1, ["the proxy restarts"]))
    assert driver.state.nodes["n1"].reasons == ("the proxy restarts",)
    assert driver.run(run).status is RunStatus.ACTIVE
    assert_refused(
        driver.submit("u", orchestration()), "refused", "no node matches: n1 is degraded (the proxy restarts)"
    )
    driver.must(c.NodeDegraded(1, "n1", 1, []))
    assert driver.state.nodes["n1"].status is NodeStatus.ACTIVE
    driver.fail("n1")
    assert_refused(driver.do(c.NodeDegraded(1, "n1", 1, ["x"])), "refused")


def test_a_node_with_runs_is_not_removed() -> None:
    driver = StateMachineDriver(2)
    active_run(driver)
    assert_refused(driver.do(c.RemoveNode("n1")), "refused", "has 1 runs")
    driver.fail("n1")
    driver.must(c.RemoveNode("n1"))
    assert "n1" not in driver.state.nodes
    assert_refused(driver.do(c.RemoveNode("n1")), "not-found")


def test_the_last_node_is_not_removed() -> None:
    assert_refused(StateMachineDriver(1).do(c.RemoveNode("n1")), "refused", "last node")


def test_a_removed_name_can_be_taken_by_a_new_peer() -> None:
    driver = StateMachineDriver(2)
    driver.must(c.RemoveNode("n1"))
    driver.must(driver.registration("n1", directory="new"))
    assert driver.state.nodes["n1"].data_directory_id == "new"
    assert_refused(driver.do(c.RemoveNode("n1", "old")), "not-found")
    driver.must(c.RemoveNode("n1", "new"))


def test_only_the_registered_incarnation_may_update_its_proxies() -> None:
    driver = StateMachineDriver(1)
    driver.must(c.UpdateProxies("n1", 1, ["b", "a", "a"]))
    assert driver.state.nodes["n1"].proxies == ("a", "b")
    assert_refused(driver.do(c.UpdateProxies("n1", 2, [])), "not-found")
    assert_refused(driver.do(c.UpdateProxies("n1", 1, ["/"])), "usage")
