"""Merging the anomalies of several peers for a report."""

from __future__ import annotations

import json
import math
from typing import Any

import pytest

from raftchaos import limits
from raftchaos.api.handlers.reports import anomalies_of_peers
from raftchaos.core.stats.anomaly_merge import merge_anomalies
from raftchaos.model.api.analytics import Anomaly, AnomalyType
from raftchaos.records.record import to_plain

START = 1_700_000_040.0  # a whole minute


def incident(node: str, opened: float, closed: float | None, severity: float = 0.5, **more: Any) -> Anomaly:
    fields: dict[str, Any] = {
        "id": f"{node}-{opened:g}",
        "type": AnomalyType.LATENCY,
        "metric": "latency_p95",
        "opened_at": opened,
        "updated_at": closed or opened,
        "closed_at": closed,
        "severity": severity,
        "expected": False,
        **more,
    }
    return Anomaly(**fields)


def test_one_incident_at_several_nodes_is_one() -> None:
    found = merge_anomalies(
        {
            "a": [incident("a", 100, 400, 0.4), incident("a", 2000, 2100)],
            "b": [incident("b", 60, 200, 0.9, evidence={"surprise": 9.0})],
            "c": [incident("c", 510, None, 0.2)],
        }
    )
    assert [one.nodes for one in found] == [("b", "a", "c")]
    one = found[0]
    assert (one.id, one.node, one.severity, one.opened_at, one.closed_at) == ("b-60", "b", 0.9, 60, None)
    assert one.evidence == {"surprise": 9.0}


def test_incidents_that_are_apart_stay_apart() -> None:
    found = merge_anomalies({"a": [incident("a", 100, 200)], "b": [incident("b", 321, 400)]})
    assert [one.nodes for one in found] == [("a",), ("b",)]


def test_what_a_fault_explains_at_one_node_only_is_unexpected_at_the_other() -> None:
    expected = incident("a", 100, 200, 0.9, expected=True, explained_by=("task/1",))
    found = merge_anomalies({"a": [expected], "b": [incident("b", 110, 200, 0.3)]})
    assert [(one.nodes, one.expected) for one in found] == [(("b",), False), (("a",), True)]


def test_a_resource_is_each_nodes_own() -> None:
    disk = {"type": AnomalyType.RESOURCE_EXHAUSTION, "metric": "disk_percent"}
    assert len(merge_anomalies({name: [incident(name, 100, None, **disk)] for name in "abc"})) == 3


# ---- questions and answers


def said(node: str, what: str, value: Any) -> bytes:
    return json.dumps({"node": node, "nowMs": 0, what: value}).encode()


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"[]",
        b"[" * 100_000,
        said("n2", "anomalies", [to_plain(incident("n2", 100, 200))]),
        said("n1", "anomalies", {}),
        said("n1", "anomalies", [{}]),
        said("n1", "anomalies", [{"severity": math.nan}]),
        said("n1", "anomalies", [0] * (limits.MAX_PEER_FINDINGS + 1)),
        said("n1", "anomalies", [1e999]),
        b'{"node": "n1", "anomalies": [1e999]}',
    ],
)
def test_a_report_skips_invalid_anomalies_of_a_peer(data: bytes) -> None:
    valid = said("n0", "anomalies", [to_plain(incident("n0", 100, 200))])
    assert [anomaly.nodes for anomaly in anomalies_of_peers({"n0": valid, "n1": data})] == [("n0",)]
