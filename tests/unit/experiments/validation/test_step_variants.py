"""Tests of `ramp` and `bisect`, which vary the strength of a step's fault."""

from itertools import pairwise
from typing import Any

import pytest

from raftchaos.common.errors import InvalidDocument
from raftchaos.common.records.record import unpack
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import load_documents, resolve
from raftchaos.faults.spec.resolved import StepStage

DOCUMENT = """
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {{name: growing}}
spec:
  coordinationMode: {mode}
  steadyState: [{probe}]
  steps:
    - {{name: slow, scenario: {scenario}, durationSeconds: 20, {growth}}}
"""
PROBE = "{name: up, type: tcp, parameters: {address: 'localhost:80'}}"


def resolve_step(
    growth: str, *, mode: str = "parallel", probe: str = PROBE, scenario: str = "latency"
) -> ResolvedOrchestration:
    text = DOCUMENT.format(growth=growth, mode=mode, probe=probe, scenario=scenario)
    (experiment,) = resolve(load_documents(text, "growing.yaml"))
    return experiment


def test_a_ramp_is_the_step_with_growing_strength() -> None:
    steps = resolve_step("ramp: {parameter: latencyMs, from: 50, to: 800, steps: 5}").steps
    assert [step.faults[0].parameters["latencyMs"] for step in steps] == [50, 100, 200, 400, 800]
    assert [step.name for step in steps][:2] == ["slow 50", "slow 100"]
    assert {step.stage for step in steps} == {None}


def test_a_search_has_stages_of_nearly_equal_distance() -> None:
    steps = resolve_step("bisect: {parameter: latencyMs, from: 50, to: 3000}").steps
    values = [step.faults[0].parameters["latencyMs"] for step in steps]
    assert (values[0], values[-1]) == (50, 3000)
    assert all(1.1 < later / value < 1.25 for value, later in pairwise(values))
    assert steps[3].stage == StepStage("slow", "latencyMs", values[3])


def test_a_repeated_submit_is_the_same_orchestration_as_the_one_in_the_log() -> None:
    experiment = resolve_step("bisect: {parameter: statusCode, from: 404, to: 503}", scenario="http_error")
    assert unpack(experiment.packed, ResolvedOrchestration).digest == experiment.digest


def test_a_search_may_go_from_high_to_low_values() -> None:
    (first, *_, last) = resolve_step(
        "bisect: {parameter: jitterMs, from: 500, to: 5}, parameters: {latencyMs: 9}"
    ).steps
    assert (first.faults[0].parameters["jitterMs"], last.faults[0].parameters["jitterMs"]) == (500, 5)


@pytest.mark.parametrize(
    ("growth", "changes", "expected"),
    [
        ("bisect: {parameter: latencyMs, from: 50, to: 50}", {}, "different values for `from` and `to`"),
        ("bisect: {parameter: latencyMs, from: 0, to: 50}", {}, "above 0"),
        ("bisect: {parameter: latencyMss, from: 5, to: 50}", {}, "latencyMs"),
        (
            "bisect: {parameter: latencyMs, from: 5, to: 50}, parameters: {latencyMs: 7}",
            {},
            "no fixed value for this parameter",
        ),
        ("bisect: {parameter: latencyMs, from: 5, to: 50}", {"mode": "sequential"}, "parallel"),
        ("bisect: {parameter: latencyMs, from: 5, to: 50}", {"probe": ""}, "at least one probe"),
        ("bisect: {parameter: latencyMs, from: 5, to: 9999999}", {}, "600000"),
    ],
)
def test_an_invalid_search_is_refused_once(growth: str, changes: dict[str, Any], expected: str) -> None:
    with pytest.raises(InvalidDocument) as caught:
        resolve_step(growth, **changes)
    text = "\n".join(map(str, [caught.value, caught.value.hint]))
    assert expected in text
    assert text.count("growing.yaml") <= 2, text


@pytest.mark.parametrize("interval", [5, 8])
def test_stages_are_long_enough_for_their_probe(interval: int) -> None:
    """Each stage lasts 20 s, and an outage of up to 5 s is tolerated."""
    growth = "bisect: {parameter: latencyMs, from: 50, to: 800}"
    probe = PROBE[:-1] + f", intervalSeconds: {interval}}}"
    if interval == 5:
        assert resolve_step(growth, probe=probe)
        return
    with pytest.raises(
        InvalidDocument,
        match=r"a stage lasts only 20 s: too short .* expected a smaller maxOutageSeconds, or stages of at least 21 s",
    ):
        resolve_step(growth, probe=probe)
