"""What leaders and nodes say of themselves, and what refuses it."""

from __future__ import annotations

from typing import Any

import pytest

from raftchaos import limits
from raftchaos.core.apply.dispatch import HANDLERS
from raftchaos.core.fsm import commands as c
from raftchaos.model.state.nodes import NodeStatus
from raftchaos.model.state.runs import RunStatus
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
        c.FinishTask(4, "t"),
    ],
)
def test_what_an_earlier_leader_wanted_is_refused(command: c.Command) -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration())
    world.term = 5
    world.must(c.LeaderStarted(5, "n2"))
    before = world.state
    assert_refused(world.do(command), "stale-term")
    assert world.state is before


def test_a_command_of_an_earlier_term_is_refused_even_before_the_new_leader_spoke() -> None:
    world = StateMachineDriver(1)
    world.term = 5
    assert_refused(world.do(c.NodeFailed(1, "n1", 1)), "stale-term")


def test_a_leader_is_known_by_its_term() -> None:
    world = StateMachineDriver(1)
    world.term = 2
    world.must(c.LeaderStarted(2, "n2"))
    assert (world.state.term, world.state.leader) == (2, "n2")
    assert world.machine.events.after(0, 0)[-1].data == {"leader": "n2", "term": 2}


# ---- nodes


def test_a_new_start_takes_the_place_of_the_old_one_and_ends_its_runs() -> None:
    world = StateMachineDriver(2)
    active_run(world)
    world.must(c.DrainNode("n1", True))
    world.restart("n1")
    node = world.state.nodes["n1"]
    assert (node.incarnation, node.status, node.drained) == (2, NodeStatus.ACTIVE, True)
    run = world.run("t/1/0/n1/1")
    assert (run.status, run.reason) == (RunStatus.INTERRUPTED, "peerRestarted")
    assert world.run("t/1/0/n2/1").status is RunStatus.ACTIVE


def test_the_next_start_may_still_tell_what_the_interrupted_run_did() -> None:
    world = StateMachineDriver(1)
    run = active_run(world)
    world.restart("n1")
    finished = c.RunFinished(run, "n1", 2, "interrupted", "", [{"touched": 3}])
    assert world.must(finished)["late"]
    assert world.run(run).effects == ({"touched": 3},)
    world.must(c.RunFinished(run, "n1", 2, "succeeded", "", [{"touched": 9}]))
    assert world.run(run).effects == ({"touched": 3},)
    assert world.run(run).status is RunStatus.INTERRUPTED


def test_a_name_is_not_given_twice() -> None:
    world = StateMachineDriver(2)
    result = assert_refused(world.do(world.registration("n1", directory="other", incarnation=9)), "conflict", "taken")
    assert "raftchaos node remove n1" in result["hint"]


def test_an_older_start_is_refused_and_the_same_one_is_answered() -> None:
    world = StateMachineDriver(2)
    world.restart("n1")
    assert_refused(world.do(world.registration("n1", incarnation=1)), "conflict", "was superseded")
    assert world.must(world.registration("n1", incarnation=2, api_address="elsewhere:1"))["existing"]


@pytest.mark.parametrize(
    "changes",
    [
        {"name": "Bad/name"},
        {"name": "*"},
        {"incarnation": 0},
        {"directory": ""},
        {"labels": {"bad key": "x"}},
        {"labels": {f"k{place}": "v" for place in range(limits.MAX_LABELS + 1)}},
        {"proxies": ["a/b"]},
        {"capabilities": [""]},
        {"raft_address": "x" * 400},
    ],
)
def test_a_registration_is_checked(changes: dict[str, Any]) -> None:
    assert_refused(StateMachineDriver(1).do(c.RegisterNode(**{**new_node_fields(), **changes})), "usage")


def test_there_are_at_most_so_many_nodes() -> None:
    world = StateMachineDriver(0, check_all=False)
    for place in range(limits.MAX_NODES):
        world.add_node(f"n{place}")
    assert_refused(world.do(c.RegisterNode(**{**new_node_fields(), "name": "one-more"})), "refused", "500 nodes")


def test_a_failed_node_loses_its_runs_at_once_and_comes_back() -> None:
    world = StateMachineDriver(2)
    run = active_run(world)
    world.fail("n1")
    node = world.state.nodes["n1"]
    assert (node.status, node.failed_index) == (NodeStatus.FAILED, len(world.log))
    assert world.run(run).reason == "nodeFailed"
    assert world.do(c.NodeFailed(1, "n1", 1))["existing"]
    world.back("n1")
    assert world.state.nodes["n1"].status is NodeStatus.ACTIVE
    assert_refused(world.do(c.NodeFailed(1, "n1", 7)), "not-found", "not the registered one")


def test_a_degraded_node_keeps_its_runs_and_gets_no_new_ones() -> None:
    world = StateMachineDriver(1)
    run = active_run(world)
    world.must(c.NodeDegraded(1, "n1", 1, ["the proxy restarts"]))
    assert world.state.nodes["n1"].reasons == ("the proxy restarts",)
    assert world.run(run).status is RunStatus.ACTIVE
    assert_refused(
        world.submit("u", orchestration()), "refused", "no node matches: n1 is degraded (the proxy restarts)"
    )
    world.must(c.NodeDegraded(1, "n1", 1, []))
    assert world.state.nodes["n1"].status is NodeStatus.ACTIVE
    world.fail("n1")
    assert_refused(world.do(c.NodeDegraded(1, "n1", 1, ["x"])), "refused")


def test_a_node_with_runs_is_not_removed() -> None:
    world = StateMachineDriver(2)
    active_run(world)
    assert_refused(world.do(c.RemoveNode("n1")), "refused", "has 1 runs")
    world.fail("n1")
    world.must(c.RemoveNode("n1"))
    assert "n1" not in world.state.nodes
    assert_refused(world.do(c.RemoveNode("n1")), "not-found")


def test_the_last_node_is_not_removed() -> None:
    assert_refused(StateMachineDriver(1).do(c.RemoveNode("n1")), "refused", "last node")


def test_a_removed_name_can_be_taken_by_a_new_peer() -> None:
    world = StateMachineDriver(2)
    world.must(c.RemoveNode("n1"))
    world.must(world.registration("n1", directory="new"))
    assert world.state.nodes["n1"].data_directory_id == "new"
    assert_refused(world.do(c.RemoveNode("n1", "old")), "not-found")
    world.must(c.RemoveNode("n1", "new"))


def test_proxies_are_told_by_the_registered_start_only() -> None:
    world = StateMachineDriver(1)
    world.must(c.UpdateProxies("n1", 1, ["b", "a", "a"]))
    assert world.state.nodes["n1"].proxies == ("a", "b")
    assert_refused(world.do(c.UpdateProxies("n1", 2, [])), "not-found")
    assert_refused(world.do(c.UpdateProxies("n1", 1, ["/"])), "usage")
