"""What a node says of the health of its services."""

from __future__ import annotations

import pytest

from raftchaos import limits
from raftchaos.core.stats.health import HealthReading, HealthTracker
from raftchaos.core.stats.histogram import LogHistogram
from raftchaos.core.stats.traffic_bucket import ALL_ENDPOINTS, REQUEST, PendingRequests, TrafficBucket, decode_totals

SPAN = limits.HEALTH_SAMPLE_SECONDS
OTHERS = {"saturation": 0.2}


def second(
    requests: int,
    *,
    failed: int = 0,
    unanswered: int = 0,
    latency_ms: float = 10.0,
    waiting: PendingRequests | None = None,
) -> bytes:
    """A cell of the data plane."""
    answered = requests - unanswered
    cell = TrafficBucket(
        1, counts={"type": {REQUEST: (requests, failed + unanswered)}, "endpoint": {"GET /": (requests, 0)}}
    )
    if answered:
        cell.counts["status"] = {"200": (answered - failed, 0), "500": (failed, failed)}
        cell.latencies = {ALL_ENDPOINTS: LogHistogram()}
        for _ in range(answered):
            cell.latencies[ALL_ENDPOINTS].add(latency_ms)
    cell.waiting = waiting or PendingRequests()
    return cell.encode()


def reading(*seconds: bytes, usual_ms: float = 10.0) -> HealthReading:
    spans = HealthTracker("n1")
    for cell in seconds:
        spans.add(decode_totals(cell))
    spans.close_span(usual_ms, OTHERS)
    return spans.reading


def test_a_reading_is_of_what_the_proxies_relayed_in_its_span() -> None:
    assert reading(second(100)) == HealthReading(1, 100.0, "")
    sick = reading(second(500), second(500, failed=100))
    assert sick.score == pytest.approx(100 - 25 / 90 * 100, abs=0.01)
    assert sick.explanation == "errors -27.78"
    assert reading(second(50, failed=50)).score == 0
    assert reading(second(50, unanswered=50)).score == 0
    slow = reading(second(100, latency_ms=100.0))
    assert slow.explanation == "latency -16.67"


def test_without_requests_nobody_can_tell_however_empty_the_machine_is() -> None:
    spans = HealthTracker("n1")
    spans.close_span(10.0, OTHERS)
    assert spans.reading == HealthReading(1, None, "no request came through its proxies")
    found = spans.score(10.0, OTHERS)
    assert found is not None
    assert found.score is None
    assert found.unknown == ("availability", "errors", "latency", "waiting", "anomalies", "revert")


def test_a_service_that_hangs_is_not_well_though_no_request_ends() -> None:
    """Clients without a deadline wait: nothing is answered, and nothing fails."""
    spans = HealthTracker("n1")
    shown = []
    for age in range(0, 40, 5):
        spans.add(decode_totals(second(0 if age else 5000, waiting=PendingRequests(10 if age else 0, float(age)))))
        spans.close_span(10.0, OTHERS)
        found = spans.score(10.0, OTHERS)
        assert found is not None
        shown.append(found.score)
    assert shown[0] == 100
    assert shown[1] is not None
    assert shown[1] > 95, "nobody has waited for long"
    assert shown[2:] == [0.0] * 6
    assert spans.reading.score == 0


def test_one_request_that_waits_lowers_the_health_while_it_grows() -> None:
    spans = HealthTracker("n1")
    shown = []
    for age in (0, 5, 10, 20, 30):
        spans.add(decode_totals(second(5000, waiting=PendingRequests(int(age >= 5), float(age)))))
        spans.close_span(10.0, OTHERS)
        assert spans.reading.score is not None
        shown.append(round(spans.reading.score))
    assert shown == [100, 100, 98, 93, 89]
    spans.close_span(10_000.0, OTHERS)
    assert spans.reading.score is None, "nothing ended, and half a minute is usual here"


def test_a_worker_that_is_always_answered_late_costs_no_availability() -> None:
    """It waits 20 s for its queue, beside a few quick requests."""
    spans = HealthTracker("n1")
    for age in [5, 10, 15, 20] * 3:
        spans.add(decode_totals(second(10, waiting=PendingRequests(1, float(age)))))
        spans.close_span(10.0, OTHERS)
        found = spans.score(10.0, OTHERS)
        assert found is not None
        measured = {factor.component: factor.value for factor in found.factors}
        assert (measured["availability"], measured["errors"], measured["waiting"]) == (1.0, 0.0, age)


def test_people_are_shown_the_whole_minute_the_leader_the_last_span() -> None:
    spans = HealthTracker("n1")
    for cell in [second(100)] * (limits.MAX_HEALTH_SAMPLES - 1) + [second(100, failed=100)]:
        spans.add(decode_totals(cell))
        spans.close_span(10.0, OTHERS)
    minute = spans.score(10.0, OTHERS)
    assert minute is not None
    assert minute.score == pytest.approx(100 - 25 / 90 * 100 * (1 / 12 - 0.001) / 0.099, abs=0.01)
    assert spans.reading.score == 0


def test_what_was_before_an_outage_is_no_comfort_in_it() -> None:
    spans = HealthTracker("n1")
    for cell in [second(1000)] * 10 + [second(5, unanswered=5)] * 2:
        spans.add(decode_totals(cell))
        spans.close_span(10.0, OTHERS)
    found = spans.score(10.0, OTHERS)
    assert found is not None
    assert found.score == 0
    assert {factor.component: factor.value for factor in found.factors}["waiting"] == 2 * SPAN
    spans.add(decode_totals(second(1000)))
    spans.close_span(10.0, OTHERS)
    found = spans.score(10.0, OTHERS)
    assert found is not None
    assert found.score is not None
    assert found.score > 95, "it is over"
