"""Operators themselves: one of several acts, and all tell how they are."""

from __future__ import annotations

from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from raftchaos.subprocesses.local_peer import free_port
from raftchaos.telemetry.catalogue.operator import METRICS
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.api_server import RESOURCES
from tests.support.real_kubernetes.operator_driver import NO_TARGETS_SPEC, OperatorDriver, experiment_resource

Json = dict[str, Any]

SCENARIOS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/chaosscenarios.raftchaos.io"


def values(world: OperatorDriver, name: str, port: int = 0) -> dict[tuple[str, ...], float]:
    """The samples of a metric, by the values of its labels."""
    families = text_string_to_metric_families(world.ask("/metrics", port))
    return {tuple(sample.labels.values()): sample.value
            for family in families for sample in family.samples if sample.name == name}  # fmt: skip


def leads(world: OperatorDriver, port: int = 0) -> bool:
    return values(world, "raftchaos_operator_leader", port) == {(): 1.0}


def test_the_metrics_are_those_of_the_catalogue(world: OperatorDriver) -> None:
    world.apply("measured", seconds=600)
    world.wait("measured", "Running")
    wait_until(lambda: leads(world), 30, "it leads")
    found = {family.name: family.type for family in text_string_to_metric_families(world.ask("/metrics"))}
    assert found == {metric.name.removesuffix("_total"): metric.type for metric in METRICS}
    step = values(world, "raftchaos_operator_orchestration_step")
    assert step[("measured", "default")] == 1
    assert values(world, "raftchaos_operator_active_orchestrations")[()] >= 1
    assert values(world, "raftchaos_operator_reconciliations_total")[()] >= 2
    assert values(world, "raftchaos_operator_crd_events_total")[("ADDED",)] >= 1
    world.delete("measured")
    wait_until(lambda: world.gone("measured"), 30, "it is gone")
    assert ("measured", "default") not in values(world, "raftchaos_operator_orchestration_step")


def test_of_two_operators_one_acts_and_the_other_takes_over(world: OperatorDriver) -> None:
    wait_until(lambda: leads(world), 30, "it leads")
    port = free_port()
    second = world.another(port, host="another")
    try:
        wait_until(lambda: world.ask("/readyz", port), 60, "the second one is ready")
        assert not leads(world, port)
        world.apply("handed-over", seconds=600)
        world.wait("handed-over", "Running")
        world.stop()
        wait_until(lambda: leads(world, port), 10, "the second one takes over at once")
        world.start()
        second.kill()
        second.wait(10)
        wait_until(lambda: leads(world), 30, "the first one takes over once the lease is over")
        assert [task["status"] for task in world.tasks("handed-over")] == ["running"]
        world.delete("handed-over")
        wait_until(lambda: world.gone("handed-over"), 30, "it is gone")
    finally:
        second.kill()
        second.wait(10)


def test_an_operator_of_some_namespaces_leaves_others_alone(world: OperatorDriver) -> None:
    for name in ("mine", "yours"):
        world.api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
    world.stop()
    world.start("--namespace", "mine", "--namespace", "yours")
    try:
        world.apply("left", **NO_TARGETS_SPEC)
        for name in ("mine", "yours"):
            spec = {"steps": [{"name": "a", "scenario": "latency"}], **NO_TARGETS_SPEC}
            world.api.create(experiment_resource({"name": "taken", "namespace": name}, spec))
            there = RESOURCES.replace("default", name)
            wait_until(lambda at=there: world.api.get(f"{at}/taken")["status"]["phase"] == "Completed", 30, "it ran")
        assert "status" not in world.read("left")
    finally:
        world.stop()
        world.start()
    world.wait("left", "Completed")


def test_without_the_definition_of_scenarios_all_else_runs_and_it_is_said_once(world: OperatorDriver) -> None:
    definition = world.api.get(SCENARIOS)
    world.api.ask("DELETE", SCENARIOS)
    faults = [{"name": "a", "scenario": "slow-network", "durationSeconds": 1}]
    try:
        world.apply("plain")
        world.apply("built-in", steps=faults)
        world.apply("unknown", steps=[{**faults[0], "scenario": "slow-shop"}])
        world.wait("plain", "Completed")
        world.wait("built-in", "Completed")
        words = "the ChaosScenario CustomResourceDefinition is not installed, so slow-shop cannot be looked up"
        wait_until(lambda: words in world.log.read_text(), 10, "it is said")
    finally:
        made = {key: definition["metadata"][key] for key in ("name",)}
        world.api.create({**definition, "metadata": made, "status": None})
    assert "slow-shop" in world.wait("unknown", "Refused", 60)["message"]
    assert world.log.read_text().count(f"WARNING raftchaos.operator.log_dedup: default/unknown: {words}") == 1
