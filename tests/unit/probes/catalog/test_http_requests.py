"""Tests of the validation and redaction of logins and sequences."""

from typing import Any

import pytest

from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.validator import ignore_problem, parse_model
from raftchaos.probes.catalog.http import HttpParameters
from raftchaos.probes.spec.load_parameters import LoadParameters

SECRET = {"valueFrom": "password"}
LOGIN = [
    {"path": "/login", "method": "POST", "form": {"password": SECRET}, "capture": {"token": {"header": "X-Token"}}}
]
VALID: dict[str, Any] = {"url": "http://localhost:3000", "login": LOGIN, "sequence": [{"path": "/a/${token}"}]}
MODELS = [(HttpParameters, {}), (LoadParameters, {"requestsPerSecond": 1})]


@pytest.mark.parametrize(("model", "required"), MODELS)
@pytest.mark.parametrize(
    "changes",
    [
        {"url": "http://shop:3000"},
        {"url": "http://localhost.example:3000"},
        {"url": "https://shop", "verify": False},
        {"url": "http://shop", "login": None, "sequence": [{"path": "/", "body": {"a": [SECRET]}}]},
        {"url": "http://localhost:3000/api"},
        {"url": "https://${token}.example/a", "sequence": None},
        {"method": "POST"},
        {"headers": {"Authorization": "${other}"}},
        {"sequence": [{"path": "/${other}"}]},
        {"url": "http://localhost", "login": None, "sequence": [{"path": "${link}", "form": {"a": SECRET}}]},
        {"sequence": [{"path": "@other.example/"}]},
        {"sequence": [{"path": "http://other.example/"}]},
        {"sequence": [{"path": "/", "headers": {"Host": "other.example"}}]},
        {"sequence": [{"path": "/", "body": {"a": {"valueFrom": "../key"}}}]},
        {"sequence": [{"path": "/", "body": "a", "form": {"a": "b"}}]},
        {"sequence": [{"path": "/", "capture": {"a": {"header": "A", "cookie": "a"}}}]},
        {"login": None, "sequence": None, "sessionSeconds": 60},
    ],
    ids=str,
)
def test_an_unsafe_or_inconsistent_plan_is_refused(
    model: type[SpecModel], required: dict[str, Any], changes: dict[str, Any]
) -> None:
    assert parse_model(model, {**VALID, **required}, ignore_problem) is not None
    assert parse_model(model, {**VALID, **required, **changes}, ignore_problem) is None


def test_a_ledger_does_not_take_its_login_to_another_port() -> None:
    load = {**VALID, "requestsPerSecond": 1, "sequence": [{"path": "/a", "form": {"text": "{record}"}}]}
    assert parse_model(LoadParameters, {**load, "audit": {"read": "http://localhost:3000/a"}}, ignore_problem)
    assert not parse_model(LoadParameters, {**load, "audit": {"read": "http://localhost:3001/a"}}, ignore_problem)
