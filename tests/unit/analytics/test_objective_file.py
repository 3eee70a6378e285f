"""Tests of reading objectives from a file."""

from typing import Any

import pytest
import yaml

from raftchaos.analytics.objective_file import read_objectives, validate_objectives
from raftchaos.analytics.spec.objective import Objective, ObjectiveKind, PrometheusSource
from raftchaos.common.errors import InvalidDocument

ENTRY = {"name": "orders", "kind": "traffic", "prometheus": "https://prometheus", "query": "orders"}
SECRET_HEADERS = {"Authorization": {"valueFrom": "token"}}


def read(*entries: dict[str, Any]) -> list[Objective]:
    return read_objectives(yaml.safe_dump({"objectives": entries}), "objectives.yaml")


def test_an_entry_becomes_an_objective_that_a_peer_accepts() -> None:
    objectives = read({**ENTRY, "above": 0, "alertOnAnomalies": True, "headers": SECRET_HEADERS, "caFile": "/ca.pem"})
    source = PrometheusSource("https://prometheus", "orders", {"Authorization": "token"}, "/ca.pem")
    assert objectives == [
        Objective(name="orders", kind=ObjectiveKind.TRAFFIC, source=source, above=0, alert_on_anomalies=True)
    ]
    validate_objectives(objectives, "request")


@pytest.mark.parametrize("header", ["X-Scope-OrgID", "THANOS-TENANT", "AccountID", "x-tenant-id"])
def test_a_tenant_is_named_in_plain_text_over_plain_http(header: str) -> None:
    (objective,) = read({**ENTRY, "prometheus": "http://mimir/prometheus", "headers": {header: "team-a"}})
    assert isinstance(objective.source, PrometheusSource)
    assert objective.source.probe_parameters()["headers"] == {header: "team-a"}
    validate_objectives([objective], "request")


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"headers": {"X-Tenant-Token": "hunter2"}}, "name a secret"),
        ({"headers": {"Authorization": "Bearer hunter2"}}, "name a secret"),
        ({"prometheus": "https://user:hunter2@prometheus"}, "without credentials"),
        ({"prometheus": "https://prometheus?key=hunter2"}, "without ? and #"),
        ({"proxyUrl": "http://user:hunter2@proxy"}, "without credentials"),
        ({"headers": SECRET_HEADERS, "prometheus": "http://prometheus"}, "https and verify"),
        ({"headers": SECRET_HEADERS, "verify": False}, "https and verify"),
        ({"above": 2, "below": 1}, "less than"),
        ({"below": float("nan")}, "finite"),
        ({"name": "requests"}, "another name"),
        ({"name": "first"}, "each name once"),
    ],
)
def test_an_invalid_entry_is_refused_without_quoting_credentials(fields: dict[str, Any], expected: str) -> None:
    with pytest.raises(InvalidDocument) as refusal:
        read({**ENTRY, "name": "first"}, {**ENTRY, **fields})
    assert expected in refusal.value.message
    assert "hunter2" not in str(refusal.value.problem())


@pytest.mark.parametrize("text", ["", "objectives:", "objectives: []\n---\nobjectives: []"])
def test_only_an_explicit_empty_list_stands_for_no_objectives(text: str) -> None:
    with pytest.raises(InvalidDocument):
        read_objectives(text, "objectives.yaml")
