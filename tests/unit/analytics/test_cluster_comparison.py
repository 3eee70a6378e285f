"""What several peers have recorded, added up, and what they found, beside each other: in memory, without peers."""

from __future__ import annotations

import json
import math
from typing import Any

import msgpack
import numpy as np
import pytest

from raftchaos import limits
from raftchaos.analytics.cluster_comparison import ClusterComparison, query, read_query
from raftchaos.analytics.recording.analytics import ChaosAnalytics
from raftchaos.analytics.recording.metrics import source
from raftchaos.analytics.recording.sums import Sums
from raftchaos.api.reports import anomalies_of_peers
from raftchaos.core.anomaly_merge import merge_anomalies
from raftchaos.core.service_records import Side
from raftchaos.errors import NoVerdict, UsageError
from raftchaos.model.api.analytics import Anomaly, AnomalyType
from raftchaos.records.record import to_plain
from tests.in_memory.clock import SteppedClock

START = 1_700_000_040.0  # a whole minute
KEYS = ["total_events", "requests", 'requests{endpoint="/b"}', "latency_p50", 'latency_p50{endpoint="/a"}']


def recording(seed: int, minutes: int = 3, latency: float = 50.0, failing: float = 0.1, per_minute: int = 200) -> Any:
    """Requests of some minutes at two endpoints."""
    generator = np.random.default_rng(seed)
    analytics = ChaosAnalytics()
    count = minutes * per_minute
    at = START + np.sort(generator.uniform(0, 60 * minutes, count))
    analytics.record_events(
        at,
        "request",
        endpoint=np.where(generator.random(count) < 0.5, "/a", "/b").tolist(),
        latency_ms=latency * generator.lognormal(0, 0.3, count),
        error=generator.random(count) < failing,
    )
    return analytics


def both(*recordings: ChaosAnalytics, step: int = 1) -> ChaosAnalytics:
    """One recording of all of them, cell by cell."""
    made = ChaosAnalytics()
    for one in recordings:
        for cell in one.cells(START, START + 3600, step):
            made.record_cell(cell)
    return made


METRICS = (
    "total_events",
    "errors",
    "requests",
    "error_ratio",
    "latency_p95",
    "latency_p99",
    'latency_p50{endpoint="/a"}',
    'errors{endpoint="/b"}',
    'error_ratio{endpoint="/b"}',
)


def test_sums_of_two_peers_are_what_one_would_have_recorded() -> None:
    one, two = recording(1, minutes=2), recording(2, minutes=2, latency=90.0)
    merged, end = both(one, two), START + 120
    for step in (1, 10, 60):
        total, other = (each.sums(KEYS, START, end, step) for each in (one, two))
        total.add(Sums.decode(other.encode(), KEYS, total))
        for metric in METRICS:
            expected, found = merged.series(metric, START, end, step), total.series(metric)
            np.testing.assert_array_equal(found.values, expected.values, err_msg=f"{metric} by {step} s")
            np.testing.assert_array_equal(found.times, expected.times)


def test_a_time_that_nobody_recorded_is_a_gap_and_one_that_somebody_did_is_not() -> None:
    one, two = recording(1, minutes=1), recording(2, minutes=2)
    total, other = (each.sums(["total_events"], START, START + 240, 60) for each in (one, two))
    total.add(other)
    assert np.isnan(total.series("total_events").values).tolist() == [False, False, True, True]


def test_what_the_cluster_did_is_counted_once_though_every_peer_records_it() -> None:
    peers = [ChaosAnalytics(), ChaosAnalytics()]
    for number, peer in enumerate(peers):
        for second in range(3):
            peer.record_event(type="taskSubmitted", at=START + second, node="n1")
        for second in range(number + 1):
            peer.record_event(type="shaped", at=START + second)
    keys = ["events.taskSubmitted", "events.shaped"]
    total, other = (peer.sums(keys, START, START + 60, 60) for peer in peers)
    total.add(other)
    assert [total.series(key).values.tolist() for key in keys] == [[3.0], [3.0]]


@pytest.mark.parametrize(
    ("metric", "key"),
    [
        ("errors", "total_events"),
        ("error_ratio", "requests"),
        ("latency_p99", "latency_p50"),
        ('errors{node="n1"}', 'requests{node="n1"}'),
        ("events.shaped", "events.shaped"),
    ],
)
def test_metrics_that_the_same_counts_tell_have_one_key(metric: str, key: str) -> None:
    assert source(metric).key == source(key).key == key


@pytest.mark.parametrize("metric", ["cpu_percent", "nonsense", "", 'latency{x="1"}'])
def test_what_is_of_one_machine_has_no_sums(metric: str) -> None:
    with pytest.raises(UsageError, match="expected one of total_events"):
        source(metric)


def _hostile(**changes: Any) -> bytes:
    sums = recording(1, minutes=1).sums(["total_events", "latency_p50"], START, START + 120, 60)
    return msgpack.packb({**msgpack.unpackb(sums.encode()), **changes})


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        msgpack.packb([]),
        msgpack.packb("x" * 100),
        b"\x91" * 5_000,
        _hostile(range=[0, 60, 2]),
        _hostile(known=b"?"),
        _hostile(counts={"total_events": b"?"}),
        _hostile(counts={"requests": b""}),
        _hostile(counts=[1]),
        _hostile(latencies={"latency_p50": 7}),
        _hostile(latencies={"latency_p50": [b"?"]}),
        _hostile(latencies={"latency_p50": [b"?"] * 100_000}),
        _hostile(latencies={7: []}),
    ],
)
def test_an_answer_that_makes_no_sense_is_none(data: bytes) -> None:
    like = Sums(int(START), 60, 2)
    with pytest.raises(UsageError, match="no sums in its answer"):
        Sums.decode(data, ["total_events", "latency_p50"], like)


@pytest.mark.parametrize("counts", [[[-1, 0], [0, 0]], [[1, 0], [2, 0]], [[2**41, 0], [0, 0]]])
def test_counts_that_cannot_be_are_declined(counts: list[list[int]]) -> None:
    sums = Sums(int(START), 60, 2)
    sums.counts["total_events"] = np.array(counts)
    with pytest.raises(UsageError, match="impossible counts"):
        Sums.decode(sums.encode(), ["total_events"], sums)


def test_more_than_a_peer_tells_is_refused() -> None:
    with pytest.raises(UsageError, match="expected at most 10000"):
        recording(1).sums(["requests"], START, START + 20_000, 1)


# ---- incidents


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


def compared(fields: dict[str, Any], *recordings: ChaosAnalytics, here: bool = True, more: Any = ()) -> Any:
    """Return the comparison that the peer of the first recording makes of all of them."""
    first = ClusterComparison(recordings[0], "n0", SteppedClock())
    needs = first.needs(**fields)
    answers = [
        {f"n{place}": one.sums(*read_query(need.query)).encode() for place, one in enumerate(recordings) if place}
        | dict(more)
        for need in needs
    ]
    return first.compare(fields["sides"], [need.query for need in needs], answers, {}, [here] * len(needs))


def sides(*said: tuple[str, float, float], reverts: tuple[float, ...] = ()) -> dict[str, Any]:
    """Each with its name, its start and its seconds."""
    return {"sides": [to_plain(Side(name, start, start + seconds, reverts)) for name, start, seconds in said]}


def test_a_comparison_adds_the_peers_of_both() -> None:
    slow = ChaosAnalytics()
    generator = np.random.default_rng(3)
    for second in range(120):
        size = 40
        latency = (50.0 if second < 60 else 100.0) * generator.lognormal(0, 0.2, size)
        slow.record_events(np.full(size, START + second), "request", latency_ms=latency)
    fields = sides(("a", START, 60), ("b", START + 60, 60), reverts=(1.0,) * 5)
    found = compared(fields, slow, recording(1)).comparison
    assert (found.worse, found.certain) == (True, True)
    partial = compared(fields, slow, recording(1), more={"bad": b""})
    assert not partial.comparison.certain
    assert (partial.nodes, [missing.name for missing in partial.unanswered]) == (("n0", "n1"), ["bad"])
    verdicts = {one.measure: one.verdict for one in found.differences}
    assert verdicts["latency_p95"] == "worse"
    assert verdicts["revert_seconds"] == "same"
    assert compared(fields, slow, slow, here=False).comparison.worse
    nothing = compared(fields, ChaosAnalytics(), ChaosAnalytics()).comparison
    assert [one.measure for one in nothing.differences] == ["revert_seconds"]


def test_what_cannot_be_compared_is_no_verdict() -> None:
    late = recording(1)
    late.record_event("request", at=START + 7200.0)
    with pytest.raises(NoVerdict, match="expected 60 s or more"):
        compared(sides(("a", START + 5, 20), ("b", START + 7190, 10)), late)
    with pytest.raises(NoVerdict, match="nothing measured for both"):
        compared(sides(("a", START, 60), ("b", START + 60, 60)), ChaosAnalytics())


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
        said("n1", "anomalies", [0] * (limits.PEER_FINDINGS + 1)),
        said("n1", "anomalies", [1e999]),
        b'{"node": "n1", "anomalies": [1e999]}',
    ],
)
def test_a_report_skips_invalid_anomalies_of_a_peer(data: bytes) -> None:
    valid = said("n0", "anomalies", [to_plain(incident("n0", 100, 200))])
    assert [anomaly.nodes for anomaly in anomalies_of_peers({"n0": valid, "n1": data})] == [("n0",)]


def test_invalid_requests_for_sums_are_refused() -> None:
    for fields in ({}, {"keys": "[", "start": "0", "end": "1", "step": "1"}, {**query(["errors"], 0, 1, 1).query}):
        with pytest.raises(UsageError):
            read_query(fields)
