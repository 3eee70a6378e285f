"""Tests that the operator's policy applies however an experiment is written."""

import json

import pytest

from raftchaos.common.schema.errors import Origin, Problems
from raftchaos.experiments.validation.loader import load_documents, parse_submission, resolve
from raftchaos.operator.policy import OperatorPolicy, risk_warnings


@pytest.mark.parametrize("namespace", ["shop", "{{ spared }}", "{{ 'sh' ~ 'op' }}"])
def test_pods_of_a_protected_namespace_are_found_everywhere(namespace: str) -> None:
    pods = {"targetPods": {"selector": {"app": "web"}, "namespace": namespace}}
    else_branch = {"when": "false", "else": {"name": "b", "scenario": "latency", **pods}}
    spec = {"variables": {"spared": "shop"}, "steps": [{"name": "a", "scenario": "latency", **else_branch}]}
    problems = Problems()
    OperatorPolicy(frozenset({"shop"})).check(spec, "default", Origin("test"), problems)
    (problem,) = problems.recorded
    assert (problem.path, problem.violation.code) == ("spec.steps[0].else.targetPods.namespace", "forbidden")


def test_a_secret_in_a_hook_causes_a_warning() -> None:
    parameters = {"url": "http://grafana:3000/api/annotations", "headers": {"Authorization": "Bearer x"}}
    hook = {"name": "announce", "at": ["end"], "type": "http", "parameters": parameters}
    spec = {"hooks": [hook], "steps": [{"name": "slow", "scenario": "latency"}]}
    data = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "a"}, "spec": spec}
    assert any("in the headers of 'announce'" in warning for warning in risk_warnings(parse_submission(data, "test")))


@pytest.mark.parametrize(("password", "warning_count"), [("hunter2", 1), ({"valueFrom": "password"}, 0)])
def test_only_a_literal_credential_of_a_login_causes_a_warning(password: object, warning_count: int) -> None:
    login = [{"path": "/login", "form": {"password": password}, "capture": {"token": {"header": "X-Token"}}}]
    parameters = {"url": "https://shop/", "login": login, "headers": {"Authorization": "Bearer ${token}"}}
    spec = {
        "steps": [{"name": "slow", "scenario": "latency"}],
        "steadyState": [{"name": "shop", "type": "http", "parameters": parameters}],
    }
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "a"}, "spec": spec}
    experiment = resolve(load_documents(json.dumps(document), "test.yaml"))[0]
    assert sum("secret" in warning for warning in risk_warnings(experiment)) == warning_count
