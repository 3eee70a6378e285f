"""Tests of the dry run, which shows what a task would do if it were submitted now."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.resolved import SafetyLimits
from raftchaos.faults.spec.resolved import StepStage
from raftchaos.leader.planning.dry_run import dry_run
from raftchaos.leader.planning.planner import plan
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad, SourcePolicy
from raftchaos.verdicts.results.tasks import BisectionStage, BlastRadiusView, PlannedLoad, PlannedRun
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.core_tasks import pod_step


def test_a_dry_run_lists_the_runs_of_each_step() -> None:
    driver = StateMachineDriver(3)
    document = orchestration("parallel", step("one", 5), step("two", 7), limits=SafetyLimits(max_percent=100))
    preview = dry_run(driver.state, document, driver.now_ms)
    assert (preview.accepted, preview.refusals) == (True, ())
    assert preview.targets == ("n1", "n2", "n3")
    assert preview.limits == BlastRadiusView(active_nodes=3, max_nodes=None, max_percent=100, effective_max_nodes=3)
    assert [[run.node for run in step_view.runs] for step_view in preview.steps] == [["n1", "n2", "n3"]] * 2
    assert preview.steps[1].runs[0] == PlannedRun("preview/1/1/n1/1", "n1", 7)


def test_a_dry_run_labels_the_stages_of_a_bisection() -> None:
    driver = StateMachineDriver(1)
    steps = (step(f"slower {value}", 5, stage=StepStage("slower", "latencyMs", value)) for value in (100, 200))
    preview = dry_run(driver.state, orchestration("parallel", *steps, step("last")), driver.now_ms)
    assert [step_view.stage for step_view in preview.steps] == [
        BisectionStage("slower", "latencyMs", 100),
        BisectionStage("slower", "latencyMs", 200),
        None,
    ]


def test_a_dry_run_shows_the_loads_and_their_nodes() -> None:
    driver = StateMachineDriver(3)
    shoppers = ResolvedLoad("shoppers", LoadParameters(url="http://shop/", method="POST", requests_per_second=50.0))
    redis = ResolvedLoad("redis", LoadParameters(address="redis:6379", requests_per_second=5.0), SourcePolicy.TARGETS)
    document = orchestration(targets=TargetRule(names=("n1", "n2")), load=(shoppers, redis))
    assert dry_run(driver.state, document, driver.now_ms).load == (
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
def test_a_dry_run_respects_the_coordination_mode(mode: str, expected: list[list[str]]) -> None:
    driver = StateMachineDriver(2)
    document = orchestration(mode, step("one", 5), step("two", 5, delay_before_seconds=9))
    preview = dry_run(driver.state, document, driver.now_ms)
    assert [[run.node for run in step_view.runs] for step_view in preview.steps] == expected


def test_a_dry_run_lists_every_refusal() -> None:
    driver = StateMachineDriver(3)
    driver.must(c.DrainNode("n3", True))
    driver.must(c.UpdateProxies("n2", 1, []))
    document = orchestration(targets=TargetRule(names=("n1", "n2", "n3", "x")), limits=SafetyLimits(max_nodes=1))
    preview = dry_run(driver.state, document, driver.now_ms)
    assert not preview.accepted
    assert len(preview.refusals) == 4
    assert all(not step_view.runs for step_view in preview.steps)
    assert not driver.state.tasks


@pytest.mark.parametrize("mode", ["parallel", "sequential", "leaderAssigned", "peerToPeer"])
def test_a_dry_run_matches_the_planner(mode: str) -> None:
    driver = StateMachineDriver(3)
    document = orchestration(mode, step("one", 5), step("two", 5))
    preview = dry_run(driver.state, document, driver.now_ms)
    driver.accept("preview", document)
    first = plan(driver.state, driver.now_ms)[0]
    assert isinstance(first, c.PlanRuns)
    predicted = [run.run for run in preview.steps[0].runs]
    assert predicted[: len(first.runs)] == [run for run, _ in first.runs]


@pytest.mark.parametrize("steps_in_parallel", [False, True])
@pytest.mark.parametrize("mode", ["parallel", "sequential", "leaderAssigned", "peerToPeer"])
def test_a_dry_run_plans_each_step_once_around_a_bisection(mode: str, steps_in_parallel: bool) -> None:
    driver = StateMachineDriver(1)
    stages = [step(f"slower {value}", 5, stage=StepStage("slower", "latencyMs", value)) for value in (100, 200)]
    steps = [step("one"), step("two"), *([] if steps_in_parallel else stages), step("three"), step("four")]
    preview = dry_run(driver.state, orchestration(mode, *steps, steps_in_parallel=steps_in_parallel), driver.now_ms)
    assert [len(step_view.runs) for step_view in preview.steps] == [1] * len(steps)


def test_a_dry_run_lists_every_step_on_pods_that_would_be_looked_up_again() -> None:
    driver = StateMachineDriver(1)
    steps = (replace(pod_step(name, "n1"), retarget=True) for name in ("one", "two"))
    preview = dry_run(driver.state, orchestration("parallel", *steps), driver.now_ms)
    assert [len(step_view.runs) for step_view in preview.steps] == [1, 1]
