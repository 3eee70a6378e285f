"""Tests of the operator processes: only one of several acts, and all export metrics."""

from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.monitoring.metrics.catalog.operator import METRICS
from tests.support.processes.cluster_driver import ApiError, wait_until
from tests.support.real_kubernetes.api_server import CUSTOM_API_PATH, RESOURCES
from tests.support.real_kubernetes.operator_driver import NO_TARGETS_SPEC, OperatorDriver, experiment_resource

pytestmark = [pytest.mark.release, pytest.mark.servers]

Json = dict[str, Any]

SCENARIOS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/chaosscenarios.raftchaos.io"


def values(operator: OperatorDriver, name: str, port: int = 0) -> dict[tuple[str, ...], float]:
    """Return the samples of a metric, by the values of its labels."""
    families = text_string_to_metric_families(operator.ask("/metrics", port))
    return {
        tuple(sample.labels.values()): sample.value
        for family in families
        for sample in family.samples
        if sample.name == name
    }


def leads(operator: OperatorDriver, port: int = 0) -> bool:
    return values(operator, "raftchaos_operator_leader", port) == {(): 1.0}


def serves_scenarios(operator: OperatorDriver) -> bool:
    """Return whether the API server knows the kind ChaosScenario."""
    try:
        operator.api.get(f"{CUSTOM_API_PATH}/chaosscenarios")
    except ApiError as error:
        return error.status != 404
    return True


def test_the_metrics_are_those_of_the_catalog(operator: OperatorDriver) -> None:
    operator.apply("measured", seconds=600)
    operator.wait("measured", "Running")
    wait_until(lambda: leads(operator), 30, "it leads")
    metric_types = {family.name: family.type for family in text_string_to_metric_families(operator.ask("/metrics"))}
    assert metric_types == {metric.name.removesuffix("_total"): metric.type for metric in METRICS}

    def current_step() -> float | None:
        return values(operator, "raftchaos_operator_orchestration_step").get(("measured", "default"))

    # The gauges show the operator's cache, which lags behind the API server.
    wait_until(lambda: current_step() == 1, 30, "the first step is exported")
    assert values(operator, "raftchaos_operator_active_orchestrations")[()] >= 1
    assert values(operator, "raftchaos_operator_reconciliations_total")[()] >= 2
    assert values(operator, "raftchaos_operator_crd_events_total")[("ADDED",)] >= 1
    operator.delete("measured")
    wait_until(lambda: operator.gone("measured"), 30, "it is gone")
    wait_until(lambda: current_step() is None, 30, "the step is no longer exported")


def test_of_two_operators_one_acts_and_the_other_takes_over(operator: OperatorDriver) -> None:
    wait_until(lambda: leads(operator), 30, "it leads")
    port = free_port()
    second = operator.another(port, host="another")
    try:
        wait_until(lambda: operator.ask("/readyz", port), 60, "the second one is ready")
        assert not leads(operator, port)
        operator.apply("handed-over", seconds=600)
        operator.wait("handed-over", "Running")
        operator.stop()
        wait_until(lambda: leads(operator, port), 10, "the second one takes over at once")
        operator.start()
        second.kill()
        second.wait(10)
        wait_until(lambda: leads(operator), 30, "the first one takes over once the lease is over")
        assert [task["status"] for task in operator.tasks("handed-over")] == ["running"]
        operator.delete("handed-over")
        wait_until(lambda: operator.gone("handed-over"), 30, "it is gone")
    finally:
        second.kill()
        second.wait(10)


def test_an_operator_of_some_namespaces_leaves_others_alone(operator: OperatorDriver) -> None:
    for name in ("mine", "yours"):
        operator.api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
    operator.stop()
    operator.start("--namespace", "mine", "--namespace", "yours")
    try:
        operator.apply("left", **NO_TARGETS_SPEC)
        for name in ("mine", "yours"):
            spec = {"steps": [{"name": "a", "scenario": "latency"}], **NO_TARGETS_SPEC}
            operator.api.create(experiment_resource({"name": "taken", "namespace": name}, spec))
            resources_path = RESOURCES.replace("default", name)
            wait_until(
                lambda at=resources_path: operator.api.get(f"{at}/taken")["status"]["phase"] == "Completed",
                30,
                "it ran",
            )
        assert "status" not in operator.read("left")
    finally:
        operator.stop()
        operator.start()
    operator.wait("left", "Completed")


def test_without_the_scenario_crd_everything_else_runs_and_it_is_logged_once(operator: OperatorDriver) -> None:
    definition = operator.api.get(SCENARIOS)
    operator.api.ask("DELETE", SCENARIOS)
    faults = [{"name": "a", "scenario": "slow-network", "durationSeconds": 1, "parameters": {"proxy": "web"}}]
    try:
        wait_until(lambda: not serves_scenarios(operator), 30, "the API server has finished the deletion")
        operator.apply("plain")
        operator.apply("built-in", steps=faults)
        operator.apply("unknown", steps=[{**faults[0], "scenario": "slow-shop"}])
        operator.wait("plain", "Completed")
        operator.wait("built-in", "Completed")
        message = "the ChaosScenario CustomResourceDefinition is not installed, so slow-shop cannot be looked up"
        wait_until(lambda: message in operator.log.read_text(), 10, "it is said")
    finally:
        metadata = {key: definition["metadata"][key] for key in ("name",)}
        operator.api.create({**definition, "metadata": metadata, "status": None})
    assert "slow-shop" in operator.wait("unknown", "Refused", 60)["message"]
    assert operator.log.read_text().count(f"WARNING raftchaos.operator.log_dedup: default/unknown: {message}") == 1
