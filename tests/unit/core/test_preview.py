"""What a task would do now, told before it is submitted."""

from __future__ import annotations

import pytest

from raftchaos.core.fsm import commands as c
from raftchaos.core.planning.dry_run import dry_run
from raftchaos.core.planning.planner import plan
from raftchaos.model.api.tasks import BlastRadiusView, PlannedLoad, PlannedRun, SearchStage
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.state.resolved import ResolvedLoad, SafetyLimits, SourcePolicy, StepStage, TargetRule
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step


def test_a_preview_tells_the_runs_of_each_step() -> None:
    world = StateMachineDriver(3)
    document = orchestration("parallel", step("one", 5), step("two", 7), limits=SafetyLimits(max_percent=100))
    seen = dry_run(world.state, document, world.now_ms)
    assert (seen.accepted, seen.refusals) == (True, ())
    assert seen.targets == ("n1", "n2", "n3")
    assert seen.limits == BlastRadiusView(active_nodes=3, max_nodes=None, max_percent=100, at_once=3)
    assert [[run.node for run in found.runs] for found in seen.steps] == [["n1", "n2", "n3"]] * 2
    assert seen.steps[1].runs[0] == PlannedRun("preview/1/1/n1/1", "n1", 7)


def test_the_strengths_of_a_search_belong_together() -> None:
    world = StateMachineDriver(1)
    steps = (step(f"slower {value}", 5, stage=StepStage("slower", "latencyMs", value)) for value in (100, 200))
    seen = dry_run(world.state, orchestration("parallel", *steps, step("last")), world.now_ms)
    assert [found.stage for found in seen.steps] == [
        SearchStage("slower", "latencyMs", 100),
        SearchStage("slower", "latencyMs", 200),
        None,
    ]


def test_a_preview_shows_the_loads_and_who_would_send_them() -> None:
    world = StateMachineDriver(3)
    shoppers = ResolvedLoad("shoppers", LoadParameters(url="http://shop/", method="POST", requests_per_second=50.0))
    redis = ResolvedLoad("redis", LoadParameters(address="redis:6379", requests_per_second=5.0), SourcePolicy.TARGETS)
    document = orchestration(targets=TargetRule(names=("n1", "n2")), load=(shoppers, redis))
    assert dry_run(world.state, document, world.now_ms).load == (
        PlannedLoad("shoppers", "POST http://shop/", 50.0, ("n3",)),
        PlannedLoad("redis", "redis:6379", 5.0, ("n1", "n2")),
    )


@pytest.mark.parametrize(
    ("mode", "expected"),
    [
        ("sequential", [["n1", "n2"], ["n1", "n2"]]),
        ("leaderAssigned", [["n1"], ["n1"]]),
        ("peerToPeer", [["*"], ["*"]]),
    ],
)
def test_a_preview_knows_the_modes(mode: str, expected: list[list[str]]) -> None:
    world = StateMachineDriver(2)
    document = orchestration(mode, step("one", 5), step("two", 5, delay_before_seconds=9))
    seen = dry_run(world.state, document, world.now_ms)
    assert [[run.node for run in found.runs] for found in seen.steps] == expected


def test_a_preview_tells_every_refusal() -> None:
    world = StateMachineDriver(3)
    world.must(c.DrainNode("n3", True))
    world.must(c.UpdateProxies("n2", 1, []))
    document = orchestration(targets=TargetRule(names=("n1", "n2", "n3", "x")), limits=SafetyLimits(max_nodes=1))
    seen = dry_run(world.state, document, world.now_ms)
    assert not seen.accepted
    assert len(seen.refusals) == 4
    assert all(not found.runs for found in seen.steps)
    assert not world.state.tasks


@pytest.mark.parametrize("mode", ["parallel", "sequential", "leaderAssigned", "peerToPeer"])
def test_a_preview_promises_what_the_planner_then_does(mode: str) -> None:
    world = StateMachineDriver(3)
    document = orchestration(mode, step("one", 5), step("two", 5))
    seen = dry_run(world.state, document, world.now_ms)
    world.accept("preview", document)
    first = plan(world.state, world.now_ms)[0]
    assert isinstance(first, c.PlanRuns)
    promised = [run.run for run in seen.steps[0].runs]
    assert promised[: len(first.runs)] == [run for run, _ in first.runs]
