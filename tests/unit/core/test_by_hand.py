"""What our own doing is, and what is not."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core.evaluation.confounders import find_confounder, find_kubelet_probes_hit
from raftchaos.core.fsm import commands as c
from raftchaos.model.kubelet_probes import KUBELET_PROBES_SAFETY_NET, KubeletProbe
from raftchaos.model.reasons.base import NameSample
from raftchaos.model.reasons.steady_state import (
    Confounder,
    KubeletProbesHit,
    NodeAbsent,
    NodeUnhealthy,
    OtherTasksActive,
)
from raftchaos.model.state.nodes import NodeStatus
from raftchaos.model.state.resolved import Pod, ResolvedFault
from tests.support.core.assertions import active_run
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration, step
from tests.support.reasons import about_seconds
from tests.support.search_cluster import SearchCluster, search_experiment

LOAD = ResolvedFault("cpu_load", {})


def interference(
    world: StateMachineDriver, task: str = "t", since: float = 0, until: float | None = None
) -> Confounder | None:
    """Our doing between two moments, in seconds since the world began."""
    until_ms = world.now_ms if until is None else START_MS + int(until * 1000)
    runs = world.state.runs_of(task)
    return find_confounder(world.state, world.state.tasks[task], runs, START_MS + int(since * 1000), until_ms)


def test_a_quiet_experiment_has_no_excuse() -> None:
    world = StateMachineDriver(2)
    active_run(world)
    world.pass_time(20)
    assert interference(world) is None


def test_a_peer_that_was_restarted_amid_its_step() -> None:
    world = StateMachineDriver(2)
    active_run(world)
    world.pass_time(12)
    world.restart("n2")
    assert interference(world) == NodeAbsent("n2", "peerRestarted", about_seconds(13))


def test_a_lost_node_was_gone_before_the_cluster_knew() -> None:
    world = StateMachineDriver(2)
    active_run(world)
    world.pass_time(10)
    broke = (world.now_ms - START_MS) / 1000
    world.nodes["n2"].up = False
    world.pass_time(limits.NODE_FAILURE_TIMEOUT - 0.5)
    world.fail("n2")
    assert interference(world, until=broke) == NodeAbsent("n2", "nodeFailed", pytest.approx(15_000, abs=5_000))


def test_a_restart_of_a_node_whose_proxies_clients_call_is_our_doing_and_one_of_a_bystander_is_not() -> None:
    for called, expected in ((["web"], NodeAbsent("n2", "peerRestarted", about_seconds(3))), ([], None)):
        world = StateMachineDriver(1)
        world.accept("t", orchestration("parallel", step("one", 100)))
        world.pass_time(1)
        world.add_node("n2")
        world.must(c.UpdateProxies("n2", 1, ["web"], called))
        world.pass_time(2)
        world.must(world.registration("n2", incarnation=2))
        assert interference(world) == expected


def test_only_what_happened_in_its_time_excuses_a_part() -> None:
    world = StateMachineDriver(2)
    active_run(world)
    world.restart("n2")
    world.pass_time(30)
    assert interference(world, since=10) is None
    world.restart("n2")
    assert interference(world, since=10, until=20) is None


def test_a_busy_machine_excuses_what_broke_unless_the_fault_has_made_it_busy() -> None:
    for fault, expected in (
        (step("one").faults[0], NodeUnhealthy("n1", "its event loop is late", about_seconds(5))),
        (LOAD, None),
    ):
        world = StateMachineDriver(1)
        world.must(world.registration("n1", incarnation=2, capabilities=["latency", "cpu_load"]))
        world.nodes["n1"].incarnation = 2
        world.pass_time(10)
        world.accept("t", orchestration("parallel", step("one", 100, faults=(fault,))))
        world.pass_time(5)
        world.must(c.NodeDegraded(1, "n1", 2, ["its event loop is late"]))
        world.pass_time(5)
        world.must(c.NodeDegraded(1, "n1", 2, []))
        assert world.state.nodes["n1"].status is NodeStatus.ACTIVE
        assert interference(world, since=10) == expected


def test_a_node_that_was_drained() -> None:
    world = StateMachineDriver(2)
    world.accept("t", orchestration("parallel", step("one", 5), step("two", 100)))
    world.pass_time(1)
    world.must(c.DrainNode("n2", True))
    world.pass_time(10)
    assert interference(world) == NodeAbsent("n2", "nodeDrained", after_ms=None)


def test_faults_of_others_at_the_same_time_also_of_those_that_have_ended() -> None:
    world = StateMachineDriver(2)
    world.accept("long", orchestration("parallel", step("one", 100, faults=(replace(LOAD, type="http_error"),))))
    world.accept("other", orchestration("parallel", step("one", 5)))
    world.pass_time(1)
    assert interference(world, "long") == OtherTasksActive(NameSample.from_names(["other"]))
    world.finish("other")
    world.pass_time(30)
    ended = (world.result("other").ended_ms - START_MS) / 1000
    assert interference(world, "long", until=2) == OtherTasksActive(NameSample.from_names(["other"]))
    assert interference(world, "long", since=ended + 11) is None


@pytest.mark.parametrize("look_only", [True, False])
def test_a_search_that_only_looked_is_not_to_blame(look_only: bool) -> None:
    shop = SearchCluster().begin(search_experiment({"lookOnly": look_only}))
    shop.find().finish("t")
    shop.accept("next", search_experiment())
    assert interference(shop, "next") == (None if look_only else OtherTasksActive(NameSample.from_names(["t"])))


def test_probes_over_tls_are_hit_and_that_is_said() -> None:
    world = StateMachineDriver(1)
    active_run(world)
    (run,) = world.state.runs_of("t")
    task = world.state.tasks["t"]
    run = replace(run, effects=({"touched": 4, "not_ready_ms": 20_000},))
    for probes, disarm, expected in (
        ((KubeletProbe(80, "/ready", tls=True),), (), True),
        ((KubeletProbe(80, "/ready", tls=True),), (KUBELET_PROBES_SAFETY_NET,), False),
        ((KubeletProbe(80, "/ready"),), (), False),
    ):
        pod = Pod("shop", "web", "uid", "web", "n1", (80,), probes)
        steps = (replace(task.orchestration.steps[0], pods=(pod,), disarmed_safety_nets=disarm),)
        changed = replace(task, orchestration=replace(task.orchestration, steps=steps))
        hit = find_kubelet_probes_hit(changed, [run])
        assert hit == (KubeletProbesHit(20_000, restarts=0) if expected else None)
        assert find_confounder(world.state, changed, [run], START_MS, world.now_ms) == hit
        assert find_kubelet_probes_hit(changed, [replace(run, effects=({"touched": 4},))]) is None
        restarted = find_kubelet_probes_hit(changed, [replace(run, effects=({"touched": 4, "restarts": 1},))])
        assert restarted == (KubeletProbesHit(0, restarts=1) if expected else None)
