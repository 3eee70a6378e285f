"""Merging the anomalies of several peers for a report."""

import json
import math
from typing import Any

import pytest

from raftchaos.analytics.results.anomaly_merge import merge_anomalies
from raftchaos.analytics.results.views import Anomaly, AnomalyType
from raftchaos.api.handlers.reports import MAX_PEER_FINDINGS, anomalies_of_peers
from raftchaos.common.records.record import to_plain

START = 1_700_000_040.0  # This is a whole minute.


def incident(node: str, opened: float, closed: float | None, severity: float = 0.5, **overrides: Any) -> Anomaly:
    fields: dict[str, Any] = {
        "id": f"{node}-{opened:g}",
        "type": AnomalyType.LATENCY,
        "metric": "latency_p95",
        "opened_at": opened,
        "updated_at": closed or opened,
        "closed_at": closed,
        "severity": severity,
        "expected": False,
        **overrides,
    }
    return Anomaly(**fields)


def test_the_same_incident_on_several_nodes_is_merged() -> None:
    merged = merge_anomalies(
        {
            "a": [incident("a", 100, 400, 0.4), incident("a", 2000, 2100)],
            "b": [incident("b", 60, 200, 0.9, evidence={"surprise": 9.0})],
            "c": [incident("c", 510, None, 0.2)],
        }
    )
    assert [anomaly.nodes for anomaly in merged] == [("b", "a", "c")]
    anomaly = merged[0]
    assert (anomaly.id, anomaly.node, anomaly.severity, anomaly.opened_at, anomaly.closed_at) == (
        "b-60",
        "b",
        0.9,
        60,
        None,
    )
    assert anomaly.evidence == {"surprise": 9.0}


def test_incidents_at_different_times_are_not_merged() -> None:
    merged = merge_anomalies({"a": [incident("a", 100, 200)], "b": [incident("b", 321, 400)]})
    assert [anomaly.nodes for anomaly in merged] == [("a",), ("b",)]


def test_an_expected_incident_is_not_merged_with_an_unexpected_one() -> None:
    expected = incident("a", 100, 200, 0.9, expected=True, explained_by=("task/1",))
    merged = merge_anomalies({"a": [expected], "b": [incident("b", 110, 200, 0.3)]})
    assert [(anomaly.nodes, anomaly.expected) for anomaly in merged] == [(("b",), False), (("a",), True)]


def test_resource_exhaustion_is_not_merged_across_nodes() -> None:
    disk = {"type": AnomalyType.RESOURCE_EXHAUSTION, "metric": "disk_percent"}
    assert len(merge_anomalies({name: [incident(name, 100, None, **disk)] for name in "abc"})) == 3


# ---- responses of peers


def peer_response(node: str, field: str, value: Any) -> bytes:
    return json.dumps({"node": node, "nowMs": 0, field: value}).encode()


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"[]",
        b"[" * 100_000,
        peer_response("n2", "anomalies", [to_plain(incident("n2", 100, 200))]),
        peer_response("n1", "anomalies", {}),
        peer_response("n1", "anomalies", [{}]),
        peer_response("n1", "anomalies", [{"severity": math.nan}]),
        peer_response("n1", "anomalies", [0] * (MAX_PEER_FINDINGS + 1)),
        peer_response("n1", "anomalies", [1e999]),
        b'{"node": "n1", "anomalies": [1e999]}',
    ],
)
def test_a_report_skips_invalid_anomalies_of_a_peer(data: bytes) -> None:
    valid = peer_response("n0", "anomalies", [to_plain(incident("n0", 100, 200))])
    assert [anomaly.nodes for anomaly in anomalies_of_peers({"n0": valid, "n1": data})] == [("n0",)]
