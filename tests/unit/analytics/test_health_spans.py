"""Tests of the health that a node reports for the services behind its proxies."""

import pytest

from raftchaos.analytics.health import (
    COMPONENT_SCALES,
    MAX_HEALTH_SAMPLES,
    HealthReading,
    HealthTracker,
)
from raftchaos.analytics.results.analyst_report import ProxyLatency
from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.measurements.traffic_bucket import PendingRequests, RequestTotals, TrafficBucket, decode_proxy_totals

SPAN = limits.HEALTH_SAMPLE_SECONDS
USUAL = {"web": ProxyLatency(10.0), "redis": ProxyLatency(0.2)}
OTHERS = {"saturation": 0.2}


def encoded_bucket(
    requests: int,
    *,
    failed: int = 0,
    unanswered: int = 0,
    latency_ms: float = 10.0,
    waiting: PendingRequests | None = None,
    proxy: str = "web",
) -> bytes:
    """Return an encoded traffic bucket, as the data plane sends it each second."""
    latencies = LogHistogram()
    for _ in range(requests - unanswered):
        latencies.add(latency_ms)
    totals = RequestTotals(requests, failed + unanswered, latencies, waiting or PendingRequests())
    return TrafficBucket(1, proxies={proxy: totals}).encode()


def reading_after(*seconds: bytes) -> HealthReading:
    tracker = HealthTracker("n1")
    for bucket in seconds:
        tracker.add(decode_proxy_totals(bucket))
    tracker.close_span(USUAL, OTHERS)
    return tracker.reading


def test_a_reading_covers_the_traffic_of_its_span() -> None:
    assert reading_after(encoded_bucket(100)) == HealthReading(1, 100.0, "")
    failing = reading_after(encoded_bucket(500), encoded_bucket(500, failed=100))
    assert failing.score == pytest.approx(100 - 25 / 90 * 100, abs=0.01)
    assert failing.explanation == "errors -27.78 at proxy web"
    assert reading_after(encoded_bucket(50, failed=50)).score == 0
    assert reading_after(encoded_bucket(50, unanswered=50)).score == 0
    slow = reading_after(encoded_bucket(100, latency_ms=100.0))
    assert slow.explanation == "latency -16.67 at proxy web"


def test_the_calls_to_a_dependency_do_not_dilute_the_score() -> None:
    failing = encoded_bucket(100, failed=10)
    cache = encoded_bucket(5000, latency_ms=1.0, proxy="redis")
    assert reading_after(cache) == HealthReading(1, 100.0, ""), "a millisecond more is noise"
    assert reading_after(failing, cache) == reading_after(failing)


def test_a_hanging_service_is_not_hidden_by_its_dependency_but_a_new_long_poll_is_no_hang() -> None:
    cache = decode_proxy_totals(encoded_bucket(100, latency_ms=0.2, proxy="redis"))
    scores = {}
    for proxy in ("web", "queue"):
        tracker = HealthTracker("n1")
        tracker.add(cache | decode_proxy_totals(encoded_bucket(0, waiting=PendingRequests(1, 15.0), proxy=proxy)))
        tracker.close_span(USUAL, OTHERS)
        health = tracker.score(USUAL, OTHERS)
        assert health is not None
        scores[proxy] = (health.proxy, health.score)
    assert scores == {"web": ("web", 0), "queue": ("redis", 100)}


def test_a_score_without_requests_covers_no_service_and_is_not_reported() -> None:
    tracker = HealthTracker("n1")
    tracker.close_span(USUAL, OTHERS)
    assert tracker.reading == HealthReading(1, None, "no request came through its proxies")
    health = tracker.score(USUAL, OTHERS)
    assert health is not None
    assert not health.covers_service
    assert set(health.unmeasured_components) == set(COMPONENT_SCALES) - {"saturation"}


def test_a_hanging_service_is_unhealthy_although_no_request_fails() -> None:
    """Clients without a timeout keep waiting, so no request succeeds and none fails."""
    tracker = HealthTracker("n1")
    scores = []
    for age in range(0, 40, 5):
        tracker.add(
            decode_proxy_totals(
                encoded_bucket(0 if age else 5000, waiting=PendingRequests(10 if age else 0, float(age)))
            )
        )
        tracker.close_span(USUAL, OTHERS)
        health = tracker.score(USUAL, OTHERS)
        assert health is not None
        scores.append(health.score)
    assert scores[0] == 100
    assert scores[1] is not None
    assert scores[1] > 95, "no request has waited for long"
    assert scores[2:] == [0.0] * 6
    assert tracker.reading.score == 0


def test_a_pending_request_lowers_the_score_as_it_ages() -> None:
    tracker = HealthTracker("n1")
    scores = []
    for age in (0, 5, 10, 20, 30):
        tracker.add(decode_proxy_totals(encoded_bucket(5000, waiting=PendingRequests(int(age >= 5), float(age)))))
        tracker.close_span(USUAL, OTHERS)
        assert tracker.reading.score is not None
        scores.append(round(tracker.reading.score))
    assert scores == [100, 100, 98, 93, 89]
    tracker.close_span({"web": ProxyLatency(10_000.0)}, OTHERS)
    assert tracker.reading.score is None, "nothing ended, and half a minute is usual here"


def test_a_worker_that_is_always_answered_late_costs_no_availability() -> None:
    """The worker long-polls its queue for 20 s, alongside a few quick requests."""
    tracker = HealthTracker("n1")
    for age in [5, 10, 15, 20] * 3:
        tracker.add(decode_proxy_totals(encoded_bucket(10, waiting=PendingRequests(1, float(age)))))
        tracker.close_span(USUAL, OTHERS)
        health = tracker.score(USUAL, OTHERS)
        assert health is not None
        measured = {factor.component: factor.value for factor in health.factors}
        assert (measured["availability"], measured["errors"], measured["waiting"]) == (1.0, 0.0, age)


def test_the_score_covers_a_minute_and_the_reading_only_the_last_span() -> None:
    tracker = HealthTracker("n1")
    for bucket in [encoded_bucket(100)] * (MAX_HEALTH_SAMPLES - 1) + [encoded_bucket(100, failed=100)]:
        tracker.add(decode_proxy_totals(bucket))
        tracker.close_span(USUAL, OTHERS)
    minute = tracker.score(USUAL, OTHERS)
    assert minute is not None
    assert minute.score == pytest.approx(100 - 25 / 90 * 100 * (1 / 12 - 0.001) / 0.099, abs=0.01)
    assert tracker.reading.score == 0


def test_earlier_successes_do_not_raise_the_score_during_an_outage() -> None:
    tracker = HealthTracker("n1")
    for bucket in [encoded_bucket(1000)] * 10 + [encoded_bucket(5, unanswered=5)] * 2:
        tracker.add(decode_proxy_totals(bucket))
        tracker.close_span(USUAL, OTHERS)
    health = tracker.score(USUAL, OTHERS)
    assert health is not None
    assert health.score == 0
    assert {factor.component: factor.value for factor in health.factors}["waiting"] == 2 * SPAN
    tracker.add(decode_proxy_totals(encoded_bucket(1000)))
    tracker.close_span(USUAL, OTHERS)
    health = tracker.score(USUAL, OTHERS)
    assert health is not None
    assert health.score is not None
    assert health.score > 95, "it is over"
