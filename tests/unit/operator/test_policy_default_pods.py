"""Tests of what a step without a target means in a Kubernetes resource."""

from typing import Any

import pytest

from raftchaos.common.errors import InvalidDocument
from raftchaos.common.network.kubernetes import Json
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.faults.spec.resolved import PodRule
from raftchaos.operator.documents import to_document
from raftchaos.operator.policy import risk_warnings

DEFAULT_RULE = PodRule("shop", is_default=True)
LATENCY = {"name": "test", "scenario": "latency"}
ON_PROXY = {"name": "on a proxy", "scenario": "latency", "parameters": {"proxy": "web"}}
SCENARIOS = {
    "slow": [{"type": "latency"}, {"type": "http_error"}],
    "slow-proxy": [{"type": "latency", "parameters": {"proxy": "web"}}],
    "slow-and-gone": [{"type": "latency"}, {"type": "pod_kill"}],
}


def resolve_resource(*steps: Json, **spec: Any) -> ResolvedOrchestration:
    def document(kind: str, name: str, content: Json) -> Json:
        return to_document(kind, {"metadata": {"name": name, "namespace": "shop"}, "spec": content})

    scenarios = [document("ChaosScenario", name, {"faults": faults}) for name, faults in SCENARIOS.items()]
    return parse_submission(document("ChaosOrchestration", "a", {"steps": list(steps), **spec}), "a", scenarios)


@pytest.mark.parametrize(
    "step",
    [
        {"scenario": "latency"},
        {"scenario": "packet_loss"},
        {"scenario": "flaky-service"},
        {"scenario": "slow"},
        {"faults": [{"type": "http_error"}, {"type": "reset_peer"}]},
        {"scenario": "latency", "parameters": {"externalHost": "api.example.com"}},
        {"scenario": "latency", "ramp": {"parameter": "latencyMs", "from": 10, "to": 90}},
        {"scenario": "latency", "when": "false", "else": {"name": "other", "scenario": "http_error"}},
    ],
)
def test_a_traffic_fault_acts_on_the_pods_of_its_namespace(step: Json) -> None:
    for resolved_step in resolve_resource({"name": "test", **step}).steps:
        assert resolved_step.pod_rules == (DEFAULT_RULE,)


def test_the_defaults_that_kubernetes_fills_in_are_no_target() -> None:
    experiment = resolve_resource({**LATENCY, "targetServices": []}, targetNodes={"onNoTargets": "fail"})
    assert experiment.steps[0].pod_rules == (DEFAULT_RULE,)


def test_only_the_steps_without_a_target_get_the_default() -> None:
    kill = {"name": "kill", "scenario": "pod_kill", "targetServices": [{"name": "web"}]}
    web_rule = PodRule("shop", service="web")
    assert [step.pod_rules for step in resolve_resource(kill, LATENCY).steps] == [(web_rule,), (DEFAULT_RULE,)]
    assert resolve_resource(LATENCY, targetServices=[{"name": "web"}]).steps[0].pod_rules == (web_rule,)


@pytest.mark.parametrize(
    ("step", "spec"),
    [
        (ON_PROXY, {}),
        ({"name": "test", "scenario": "slow-proxy"}, {}),
        ({"name": "test", "scenario": "partition", "parameters": {"namespace": {"name": "blue"}}}, {}),
        (LATENCY, {"targetNodes": {"names": ["node-1"]}}),
        ({"name": "test", "scenario": "cpu_load"}, {"targetNodes": {"percent": 100}}),
    ],
)
def test_a_step_that_names_a_proxy_or_nodes_acts_on_nodes(step: Json, spec: Json) -> None:
    assert not resolve_resource(step, **spec).targets_pods


def test_a_file_without_a_target_acts_on_nodes() -> None:
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "spec": {"steps": [LATENCY]}}
    assert not parse_submission({**document, "metadata": {"name": "a", "namespace": "shop"}}, "a").targets_pods


@pytest.mark.parametrize(
    "scenario",
    [
        "pod_kill",
        "process_kill",
        "scale",
        "node_drain",
        "disk_fill",
        "partition",
        "slow-and-gone",
        "connection_refused",
    ],
)
def test_any_other_fault_is_refused_once_with_the_fields_that_choose_pods(scenario: str) -> None:
    with pytest.raises(InvalidDocument) as refusal:
        resolve_resource({"name": "test", "scenario": scenario})
    (problem,) = refusal.value.details["problems"]
    assert problem["path"] == "spec.steps[0]"
    assert (refusal.value.message.count("targetServices"), refusal.value.message.count("targetPods")) == (1, 1)


@pytest.mark.parametrize(("steps", "spec"), [([ON_PROXY], {}), ([], {"coordinationMode": "peerToPeer"})])
def test_a_conflict_with_the_default_says_where_the_pods_come_from(steps: list[Json], spec: Json) -> None:
    with pytest.raises(InvalidDocument, match="a step without a target acts on pods, unless you set targetNodes"):
        resolve_resource(LATENCY, *steps, **spec)
    assert not resolve_resource(LATENCY, *steps, **spec, targetNodes={"percent": 100}).targets_pods


def test_the_default_is_warned_of_in_a_line_that_kubernetes_shows_whole() -> None:
    (warning,) = [line for line in risk_warnings(resolve_resource(LATENCY)) if "targetServices or targetPods" in line]
    assert len(warning) <= 120
    explicit = resolve_resource(LATENCY, targetPods={"namespace": "shop"})
    assert not any("targetPods" in line for line in risk_warnings(explicit))
