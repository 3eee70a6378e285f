"""Tests of importing mockforge.io orchestrations."""

from __future__ import annotations

from typing import Any

import pytest
import yaml

from tests.unit.importers.import_helpers import faults_of, import_and_validate, spec_of


@pytest.mark.parametrize("snake", [False, True])
def test_orchestrations_in_both_spellings(snake: bool) -> None:
    step = {"name": "slow", "scenario": "network_delay", "parameters": {"delay_ms": 300}}
    step |= {"duration_seconds": 30} if snake else {"durationSeconds": 30}
    spec = {"name": "Slow network", "steps": [step]}
    document = spec if snake else {"apiVersion": "mockforge.io/v1", "kind": "ChaosOrchestration", "spec": spec}
    [imported_step] = spec_of(yaml.safe_dump(document))["steps"]
    assert (imported_step["scenario"], imported_step["durationSeconds"], imported_step["parameters"]["delayMs"]) == (
        "network_delay",
        30,
        300,
    )


def _file(*steps: dict[str, Any], **fields: Any) -> str:
    return yaml.safe_dump({"name": "x", "steps": list(steps), **fields})


def test_steps_keep_their_targets() -> None:
    services = [{"name": name, "selector": {"app": name}} for name in ("web", "cart")]
    by_name = {"name": "a", "scenario": "cpu_stress", "parameters": {"targets": ["cart"]}}
    by_selector = {
        "name": "b",
        "scenario": "network_partition",
        "parameters": {"sourceSelector": "app=db", "hosts": ["web"]},
    }
    everywhere = {"name": "c", "scenario": "http_errors", "parameters": {"error_rate": 0.5}}
    first, second, third = spec_of(_file(by_name, by_selector, everywhere, targetServices=services))["steps"]
    assert [service["name"] for service in first["targetServices"]] == ["cart"]
    assert second["targetPods"]["selector"] == {"app": "db"}
    assert [service["name"] for service in third["targetServices"]] == ["web", "cart"]


@pytest.mark.parametrize(
    ("parameters", "percent"),
    [({"packetLoss": 0.07}, 7), ({"packetLoss": 5}, 5), ({"packet_loss_percentage": 0.5}, 0.5)],
)
def test_packet_loss_is_converted_to_a_percentage(parameters: dict[str, float], percent: float) -> None:
    text = _file({"name": "a", "scenario": "packet_loss", "parameters": {"hosts": ["db"], **parameters}})
    assert faults_of(text) == [("packet_loss", {"hosts": "db", "percent": percent})]


def test_a_partition_without_hosts_cuts_nothing_off() -> None:
    text = _file({"name": "a", "scenario": "network_partition"})
    assert faults_of(text)[0][1]["hosts"] == "set-the-hosts.invalid"
    assert "neither pods nor hosts" in next(iter(import_and_validate(text).remarks.lost)).text


def test_the_configuration_of_a_mock_server() -> None:
    config = {
        "enabled": True,
        "latency": {"enabled": True, "random_delay_range_ms": [100, 300]},
        "fault_injection": {"enabled": True, "http_errors": [503], "http_error_probability": 0.2},
        "rate_limit": {"enabled": False, "requests_per_second": 1},
    }
    step = {"name": "a", "scenario": {"name": "any", "config": config}, "duration_seconds": 3600}
    text = _file(step, loop_orchestration=True, max_iterations=24)
    assert faults_of(text) == [
        ("latency", {"latencyMs": 200, "jitterMs": 100}),
        ("http_error", {"statusCodes": [503], "probability": 0.2}),
    ]
    assert spec_of(text)["maxIterations"] == 24
