"""Tests of the samples that a traffic probe takes from a bucket, and of the summary of client traffic."""

from typing import Any

from raftchaos.common.counters.histogram import LogHistogram, bucket_index
from raftchaos.experiments.reasons.steady_state import ClientRequestCount, ClientsAllFailed, ClientsUnanswered
from raftchaos.measurements.traffic_bucket import (
    ALL_ENDPOINTS,
    LOAD,
    REQUEST,
    PendingRequests,
    RequestTotals,
    TrafficBucket,
    decode_totals,
)
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.traffic import TrafficProbe, sample_from_bucket, summarize_clients

START_MS = 1_700_000_000_000  # 22:13:20 UTC
ERRORS = {"maxErrorRate": 0.01}
LATENCY = {"latency": {"maxLatencyMs": 400, "quantile": 0.95}}
RATE = {"minRequestsPerSecond": 20}


def probe(expect: dict[str, Any], **parameters: Any) -> TrafficProbe:
    return TrafficProbe.of(ResolvedProbe("shop", "traffic", parameters, expect))


def encoded_bucket(*answers: tuple[str, int, float], waiting: PendingRequests | None = None) -> bytes:
    """Return an encoded bucket of (endpoint, status, latency in ms) responses. Status 0 is a broken connection."""
    bucket = TrafficBucket(1, waiting=waiting or PendingRequests())
    for endpoint, status, latency_ms in answers:
        bad = status == 0 or status >= 500
        for dimension, name in (("type", REQUEST), ("endpoint", endpoint), ("protocol", "http")):
            events, errors = bucket.counts.setdefault(dimension, {}).get(name, (0, 0))
            bucket.counts[dimension][name] = (events + 1, errors + bad)
        if status:
            events, errors = bucket.counts.setdefault("status", {}).get(str(status), (0, 0))
            bucket.counts["status"][str(status)] = (events + 1, errors + bad)
            for name in (ALL_ENDPOINTS, endpoint):
                bucket.latencies.setdefault(name, LogHistogram()).add(latency_ms)
    return bucket.encode()


def test_each_expectation_has_its_own_counts_in_a_fixed_order() -> None:
    bucket = encoded_bucket(
        ("GET /", 200, 10), ("GET /", 200, 900), ("GET /", 503, 1), ("GET /", 0, 0), ("GET /a", 404, 10)
    )
    assert sample_from_bucket(0, bucket, probe({**ERRORS, **LATENCY, **RATE})).counts == ((5, 2), (5, 2), (5, 2))
    assert sample_from_bucket(0, bucket, probe(LATENCY, endpoint="GET /a")).counts == ((1, 0),)
    assert sample_from_bucket(0, bucket, probe(ERRORS, endpoint="GET /")).counts == ((4, 2),)
    assert sample_from_bucket(0, bucket, probe(ERRORS, endpoint="GET /b")).counts == ((0, 0),)


def test_a_request_counts_once_it_has_ended() -> None:
    bucket = encoded_bucket(("GET /", 200, 10), waiting=PendingRequests(2, 8.0))
    assert sample_from_bucket(0, bucket, probe({**ERRORS, **LATENCY})).counts == ((1, 0), (1, 0))


def test_a_second_is_stalled_if_requests_wait_and_none_is_answered() -> None:
    stalled = [
        sample_from_bucket(START_MS, bucket, probe(ERRORS)).is_stalled
        for bucket in (
            encoded_bucket(),
            encoded_bucket(waiting=PendingRequests(0, 0.9)),
            encoded_bucket(waiting=PendingRequests(0, 1.2)),
            encoded_bucket(("GET /", 200, 10), waiting=PendingRequests(0, 1.2)),
        )
    ]
    assert stalled == [False, False, True, False]


def test_a_probe_of_a_load_counts_only_the_requests_of_that_load() -> None:
    counts = {"type": {LOAD: (10, 2)}, "endpoint": {"load shoppers": (10, 2)}}
    answered = LogHistogram({bucket_index(900): 1, bucket_index(10): 7})
    bucket = TrafficBucket(
        1, counts=counts, latencies={"load shoppers": answered}, waiting=PendingRequests(3, 6.0)
    ).encode()
    assert sample_from_bucket(0, bucket, probe({**ERRORS, **LATENCY}, load="shoppers")).counts == ((10, 2), (10, 3))
    assert sample_from_bucket(0, bucket, probe(ERRORS, load="others")).counts == ((0, 0),)
    assert decode_totals(bucket).requests == 0, "the totals of proxy traffic exclude loads"


def test_a_probe_may_look_at_one_proxy_alone() -> None:
    bucket = TrafficBucket(1, waiting=PendingRequests(2, 8.0))
    bucket.proxies["shop"] = RequestTotals(10, 4, LogHistogram({bucket_index(900): 6}), PendingRequests(1, 8.0))
    data = bucket.encode()
    assert sample_from_bucket(0, data, probe({**ERRORS, **LATENCY}, proxy="shop")).counts == ((10, 4), (10, 10))
    assert sample_from_bucket(0, data, probe(ERRORS, proxy="other")).counts == ((0, 0),)


def test_what_clients_saw_is_summarized_by_its_main_failure() -> None:
    good = (20, 0)
    dead = (20, 20)
    half = (20, 10)
    assert summarize_clients([]) is None
    assert summarize_clients([(0, 0)] * 60) == ClientRequestCount(0, failed=0)
    assert summarize_clients([good] * 60) == ClientRequestCount(1200, failed=0)
    assert summarize_clients([good, *[dead] * 58, good]) == ClientsAllFailed(58, total_seconds=60)
    assert summarize_clients([half] * 60) == ClientRequestCount(1200, failed=600)
    assert summarize_clients([good, *[(0, 0)] * 9], unanswered_seconds=9) == ClientsUnanswered(9, total_seconds=10)
