"""Tests of which steps can treat equal calls differently, so that one hanging check does not fail them."""

from typing import Any

import pytest

from raftchaos.experiments.validation.loader import parse_submission


@pytest.mark.parametrize(
    ("fault", "parameters", "is_uneven"),
    [
        ("blackhole", {}, False),
        ("latency", {"latencyMs": 500}, False),
        ("packet_loss", {"ports": 5432, "percent": 100}, False),
        ("packet_loss", {"ports": 5432}, True),
        ("blackhole", {"probability": 0.1}, True),
        ("latency", {"latencyMs": 500, "jitterMs": 400}, True),
        ("corrupt", {}, True),
    ],
)
def test_a_step_knows_whether_it_affects_calls_unevenly(
    fault: str, parameters: dict[str, Any], is_uneven: bool
) -> None:
    spec = {"steps": [{"name": "one", "scenario": fault, "durationSeconds": 20, "parameters": parameters}]}
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "a"}, "spec": spec}
    (step,) = parse_submission(document, "test").steps
    assert step.affects_calls_unevenly is is_uneven
