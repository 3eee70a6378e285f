"""What our own doing is, and what is not."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core import commands as c
from raftchaos.core.judging.by_hand import own_doing, probes_hit
from raftchaos.core.wording.mishaps import pods_away
from raftchaos.model.nodes import NodeStatus
from raftchaos.model.pod_probes import SPARED, PodProbe
from raftchaos.model.resolved import Pod, ResolvedFault
from tests.support.search_cluster import SearchCluster, search_experiment
from tests.unit.core.core_checks import active_run
from tests.unit.core.core_world import START_MS, World, orchestration, step

LOAD = ResolvedFault("cpu_load", {})


def said(world: World, task: str = "t", since: float = 0, until: float | None = None) -> str:
    """Our doing between two moments, in seconds since the world began."""
    until_ms = world.now_ms if until is None else START_MS + int(until * 1000)
    runs = world.state.runs_of(task)
    return own_doing(world.state, world.state.tasks[task], runs, START_MS + int(since * 1000), until_ms)


def test_a_quiet_experiment_has_no_excuse() -> None:
    world = World(2)
    active_run(world)
    world.pass_time(20)
    assert said(world) == ""


def test_a_peer_that_was_restarted_amid_its_step() -> None:
    world = World(2)
    active_run(world)
    world.pass_time(12)
    world.restart("n2")
    assert said(world) == "the peer on n2 was restarted 13 s after the fault began"


def test_a_lost_node_was_gone_before_the_cluster_knew() -> None:
    world = World(2)
    active_run(world)
    world.pass_time(10)
    broke = (world.now_ms - START_MS) / 1000
    world.nodes["n2"].up = False
    world.pass_time(limits.FAILURE_AFTER - 0.5)
    world.fail("n2")
    assert said(world, until=broke).startswith("the cluster lost n2 1")


def test_a_restart_of_a_node_whose_proxies_clients_call_is_our_doing_and_one_of_a_bystander_is_not() -> None:
    for called, expected in ((["web"], "the peer on n2 was restarted 3 s after the fault began"), ([], "")):
        world = World(1)
        world.accept("t", orchestration("parallel", step("one", 100)))
        world.pass_time(1)
        world.add_node("n2")
        world.must(c.UpdateProxies("n2", 1, ["web"], called))
        world.pass_time(2)
        world.must(world.registration("n2", incarnation=2))
        assert said(world) == expected


def test_only_what_happened_in_its_time_excuses_a_part() -> None:
    world = World(2)
    active_run(world)
    world.restart("n2")
    world.pass_time(30)
    assert said(world, since=10) == ""
    world.restart("n2")
    assert said(world, since=10, until=20) == ""


def test_a_busy_machine_excuses_what_broke_unless_the_fault_has_made_it_busy() -> None:
    for fault, expected in (
        (step("one").faults[0], "n1 was not healthy (its event loop is late) 5 s after the fault began"),
        (LOAD, ""),
    ):
        world = World(1)
        world.must(world.registration("n1", incarnation=2, capabilities=["latency", "cpu_load"]))
        world.nodes["n1"].incarnation = 2
        world.pass_time(10)
        world.accept("t", orchestration("parallel", step("one", 100, faults=(fault,))))
        world.pass_time(5)
        world.must(c.NodeDegraded(1, "n1", 2, ["its event loop is late"]))
        world.pass_time(5)
        world.must(c.NodeDegraded(1, "n1", 2, []))
        assert world.state.nodes["n1"].status is NodeStatus.ACTIVE
        assert said(world, since=10) == expected


def test_a_node_that_was_drained() -> None:
    world = World(2)
    world.accept("t", orchestration("parallel", step("one", 5), step("two", 100)))
    world.pass_time(1)
    world.must(c.DrainNode("n2", True))
    world.pass_time(10)
    assert said(world) == "n2 was drained"


def test_faults_of_others_at_the_same_time_also_of_those_that_have_ended() -> None:
    world = World(2)
    world.accept("long", orchestration("parallel", step("one", 100, faults=(replace(LOAD, type="http_error"),))))
    world.accept("other", orchestration("parallel", step("one", 5)))
    world.pass_time(1)
    assert said(world, "long") == "faults of 'other' were active then, or just before"
    world.finish("other")
    world.pass_time(30)
    ended = (world.result("other").ended_ms - START_MS) / 1000
    assert said(world, "long", until=2) == "faults of 'other' were active then, or just before"
    assert said(world, "long", since=ended + 11) == ""


@pytest.mark.parametrize("look_only", [True, False])
def test_a_search_that_only_looked_is_not_to_blame(look_only: bool) -> None:
    shop = SearchCluster().begin(search_experiment({"lookOnly": look_only}))
    shop.find().finish("t")
    shop.accept("next", search_experiment())
    assert ("faults of 't'" in said(shop, "next")) != look_only


def test_pods_that_were_away() -> None:
    world = World(1)
    active_run(world)
    (run,) = world.state.runs_of("t")
    runs = [
        replace(run, effects=({"touched": 4, "not_ready_ms": 20_400, "restarts": 2}, {"touched": 1})),
        replace(run, effects=({"touched": 4, "not_ready_ms": 4_000},)),
    ]
    assert pods_away(runs) == "pods were not ready for 24 s, and containers started again 2 times"
    assert pods_away([replace(run, effects=({"touched": 4, "restarts": 1},))]) == "containers started again 1 time"
    assert pods_away([run]) == ""


def test_probes_over_tls_are_hit_and_that_is_said() -> None:
    world = World(1)
    active_run(world)
    (run,), task = world.state.runs_of("t"), world.state.tasks["t"]
    run = replace(run, effects=({"touched": 4, "not_ready_ms": 20_000},))
    for probes, disarm, expected in (
        ((PodProbe(80, "/ready", tls=True),), (), True),
        ((PodProbe(80, "/ready", tls=True),), (SPARED,), False),
        ((PodProbe(80, "/ready"),), (), False),
    ):
        pod = Pod("shop", "web", "uid", "web", "n1", (80,), probes)
        steps = (replace(task.orchestration.steps[0], pods=(pod,), disarm=disarm),)
        changed = replace(task, orchestration=replace(task.orchestration, steps=steps))
        told = probes_hit(changed, [run])
        assert told.startswith("pods were not ready for 20 s: ") is expected, told
        assert own_doing(world.state, changed, [run], START_MS, world.now_ms) == told
