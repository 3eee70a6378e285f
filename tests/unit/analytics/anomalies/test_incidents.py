"""Tests of `IncidentTracker`: the life cycle of an incident, and when faults explain it."""

import json

import msgspec
import pytest

from raftchaos.analytics.anomalies import incidents as module
from raftchaos.analytics.anomalies.incidents import CLOSE_AFTER_SECONDS, SUGGESTED_ACTIONS, IncidentTracker
from raftchaos.analytics.anomalies.signal import Signal, ratio_severity
from raftchaos.analytics.recording.faults import AFTER_FAULT_SECONDS, KnownFault
from raftchaos.analytics.results.views import Anomaly, AnomalyType
from raftchaos.common.records.record import from_plain


def signal(time: float, severity: float = 0.5, *, metric: str = "events", since: float | None = None) -> Signal:
    return Signal(AnomalyType.EVENT_SPIKE, metric, time, severity, {"count": severity * 100}, since=since)


def test_an_incident_is_opened_updated_and_closed_once() -> None:
    incidents = IncidentTracker()
    opened = incidents.observe(signal(100, 0.5, since=40), node="n1", service="web")[0]
    assert (opened.opened_at, opened.updated_at, opened.closed_at) == (40, 100, None)
    assert (opened.node, opened.service, opened.affected) == ("n1", "web", ("events",))
    assert opened.actions == SUGGESTED_ACTIONS[AnomalyType.EVENT_SPIKE]
    updated = incidents.observe(signal(160, 0.8), node="n1", service="web")[0]
    worse = incidents.observe(signal(220, 0.3), node="n1", service="web")[0]
    assert opened.id == updated.id == worse.id
    assert (worse.severity, worse.evidence, worse.updated_at) == (0.8, {"count": 80}, 220)
    assert incidents.advance(220 + CLOSE_AFTER_SECONDS) == []
    (closed,) = incidents.advance(221 + CLOSE_AFTER_SECONDS)
    assert (closed.id, closed.closed_at) == (opened.id, 220)
    assert incidents.advance(1e9) == []
    assert incidents.since(220) == [closed]
    assert incidents.since(221) == []


def test_other_metrics_nodes_and_services_have_incidents_of_their_own() -> None:
    incidents = IncidentTracker()
    sources = [("events", "a", ""), ("events", "b", ""), ("errors", "a", ""), ("events", "a", "web")]
    for metric, node, service in sources:
        incidents.observe(signal(0, metric=metric), node=node, service=service)
    assert len({incident.id for incident in incidents.since(0)}) == 4


def test_a_signal_after_the_close_opens_another() -> None:
    incidents = IncidentTracker()
    first = incidents.observe(signal(0))[0]
    closed, second = incidents.observe(signal(CLOSE_AFTER_SECONDS + 1))
    assert closed.id == first.id
    assert closed.closed_at == 0
    assert second.id != first.id


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        (KnownFault("f", 0, 200), True),
        (KnownFault("f", 50, None), True),
        (KnownFault("f", 0, 100 - AFTER_FAULT_SECONDS), True),
        (KnownFault("f", 0, 99 - AFTER_FAULT_SECONDS), False),
        (KnownFault("f", 101, 200), False),
        (KnownFault("f", 0, 200, nodes=frozenset({"n1"})), True),
        (KnownFault("f", 0, 200, nodes=frozenset({"n2"})), False),
        (KnownFault("f", 0, 200, services=frozenset({"web"})), True),
        (KnownFault("f", 0, 200, services=frozenset({"db"})), False),
    ],
)
def test_a_fault_active_at_the_same_time_and_place_explains_an_incident(fault: KnownFault, expected: bool) -> None:
    anomaly = IncidentTracker().observe(signal(100), [fault], node="n1", service="web")[0]
    assert anomaly.expected is expected
    assert anomaly.explained_by == (("f",) if expected else ())


def test_an_incident_that_outlasts_its_fault_is_unexpected_and_listed_first() -> None:
    incidents = IncidentTracker()
    fault = KnownFault("f", 0, 100)
    assert incidents.observe(signal(60), [fault])[0].expected
    incidents.observe(signal(60, 0.9, metric="other"), [fault])
    later = incidents.observe(signal(101 + AFTER_FAULT_SECONDS), [fault])[0]
    assert not later.expected
    assert later.explained_by == (), "a fault that covers only a part of an incident does not explain it"
    assert [incident.metric for incident in incidents.since(0)] == ["events", "other"]


def test_a_cascade_is_explained_by_a_fault_of_any_service_on_its_path() -> None:
    cascade = Signal(AnomalyType.CASCADING_FAILURE, "errors", 10, 0.6, {}, affected=("db", "api", "web"))
    fault = KnownFault("f", 0, None, services=frozenset({"db"}))
    assert IncidentTracker().observe(cascade, [fault])[0].expected


def test_a_cascade_keeps_the_order_of_its_longest_path() -> None:
    incidents = IncidentTracker()
    for time, path in enumerate(["acd", "abcd", "bde"]):
        incidents.observe(
            Signal(AnomalyType.CASCADING_FAILURE, "errors", time, len(path) / 5, {}, affected=tuple(path))
        )
    assert [incident.affected for incident in incidents.since(0)] == [tuple("abcd")]


def test_the_number_of_incidents_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_OPEN_INCIDENTS", 3)
    monkeypatch.setattr(module, "MAX_CLOSED_INCIDENTS", 2)
    incidents = IncidentTracker()
    for number in range(9):
        incidents.observe(signal(number, metric=f"m{number}"))
    assert sorted(incident.metric for incident in incidents.since(0)) == ["m4", "m5", "m6", "m7", "m8"]


def test_an_anomaly_round_trips_through_camel_case_json() -> None:
    anomaly = IncidentTracker().observe(signal(100))[0]
    data = json.loads(msgspec.json.encode(anomaly))
    assert data["openedAt"] == 100
    assert data["closedAt"] is None
    assert data["explainedBy"] == []
    assert from_plain(data, Anomaly) == anomaly


def test_severity_grows_with_the_ratio_to_the_usual_value() -> None:
    assert [ratio_severity(ratio) for ratio in (0.0, 1.0, 2.0, 4.0)] == [0.0, 0.0, 0.5, 0.75]
