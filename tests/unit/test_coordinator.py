"""Tests of the parts of the Python quick start that need no peer."""

import pytest

import raftchaos
from raftchaos import DistributedCoordinator, OrchestratedScenario, ScenarioStep
from raftchaos.common.errors import HostEnvironmentError, Unreachable, UsageError
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.experiments.validation.loader import parse_submission

STEADY_STATE = [{"name": "it works", "type": "traffic", "expect": {"maxErrorRate": 0.1}}]


def test_a_scenario_is_the_document_that_a_file_would_be() -> None:
    scenario = (
        OrchestratedScenario(
            "test", mode="sequential", description="why", target_nodes={"names": ["node-1"]}, steady_state=STEADY_STATE
        )
        .add_step(ScenarioStep("slow", "latency", 5, {"latencyMs": 300}))
        .add_step(ScenarioStep("flaky", "flaky-service", delay_before_seconds=2, continue_on_failure=True))
    )
    resolved = parse_submission(scenario.to_document(), "test")
    assert resolved.name == "test"
    assert resolved.mode == "sequential"
    assert resolved.targets.names == ("node-1",)
    assert [step.duration_seconds for step in resolved.steps] == [5, 60]
    assert resolved.steps[0].faults[0].parameters["latencyMs"] == 300
    assert resolved.steps[1].continue_on_failure
    assert [probe.name for probe in resolved.steady_state] == ["it works"]


async def test_before_its_start_a_coordinator_has_no_client() -> None:
    with pytest.raises(UsageError, match="not started"):
        _ = DistributedCoordinator("node-1").client
    await DistributedCoordinator("node-1").stop()  # nothing to stop


async def test_an_unreachable_cluster_is_reported() -> None:
    with pytest.raises(Unreachable):
        await DistributedCoordinator("node-1", address=f"127.0.0.1:{free_port()}").start()


async def test_an_unusable_directory_is_reported() -> None:
    with pytest.raises(HostEnvironmentError, match="/proc/nothing"):
        await DistributedCoordinator("node-1", directory="/proc/nothing").start()


def test_all_public_names_can_be_imported() -> None:
    for name in raftchaos.__all__:
        assert getattr(raftchaos, name)
    with pytest.raises(AttributeError):
        _ = raftchaos.nothing  # type: ignore[attr-defined]
