"""Tests of the fast path, which relays messages before the engine parses them.

The statistics, and the state that a newly injected fault finds, must be the same as without the fast path.
"""

import random

import pytest

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.runtime.fast_path import MAX_BATCH_PAIRS
from raftchaos.proxy.toxics.toxic import TrafficFault
from raftchaos.proxy.wire.http1 import match_complete_request, match_complete_response
from tests.support.proxy.engine_driver import EngineDriver, fault

GET = b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n"
POST = b"POST /b HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nUser-Agent: me\r\n\r\nabc"
UPGRADE = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 2\r\n\r\nhi"
CHUNKED = b"HTTP/1.1 500 Oh\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n"
NOT_REQUESTS = [
    GET[:-1],
    GET + GET,
    GET + GET[:5],
    POST[:-1],
    POST + b"x",
    UPGRADE,
    b"\x16\x03\x01abc",
    b"HEAD / HTTP/1.1\r\nHost: x\r\n\r\n",
    b"CONNECT x:1 HTTP/1.1\r\nHost: x\r\n\r\n",
    b"GET / HTTP/1.1\r\nX: a\n\r\n\r\n",
    b"GET / HTTP/1.1\r\nX: a\r\n b\r\n\r\n",
    b"GET / HTTP/1.1\r\nX: \0\r\n\r\n",
    b"GET / HTTP/1.1\r\nContent-Length : 3\r\n\r\n",
    b"GET / HTTP/1.1\r\n\0Content-Length: 3\r\n\r\n",
    b"POST / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 3\r\n\r\nabc",
    b"POST / HTTP/1.1\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    b"POST / HTTP/1.1\r\nContent_Length: 1\r\n\r\n0",
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
]
NOT_RESPONSES = [
    OK[:-1],
    OK + b"x",
    OK + OK,
    CHUNKED,
    b"HTTP/1.1 100 Continue\r\n\r\n",
    b"HTTP/1.1 200 OK\r\n\r\nuntil the end",
    b"HTTP/1.1 204 No\r\nContent-Length: 2\r\n\r\nhi",
    b"HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
    b"+OK ready\r\n",
]


def test_only_one_complete_ordinary_request_matches() -> None:
    assert match_complete_request(GET) == b"GET /a"
    assert match_complete_request(POST) == b"POST /b"
    assert [data for data in NOT_REQUESTS if match_complete_request(data) is not None] == []


def test_only_one_complete_final_response_matches() -> None:
    assert match_complete_response(OK) == 200
    assert match_complete_response(b"HTTP/1.1 304 Not Modified\r\nContent-Length: 7\r\nETag: a\r\n\r\n") == 304
    assert [data for data in NOT_RESPONSES if match_complete_response(data)] == []


def test_requests_pass_again_after_a_response_that_announced_chunks_and_had_no_body() -> None:
    driver = EngineDriver()
    head = b"HEAD / HTTP/1.1\r\nHost: x\r\n\r\n"
    for request, response in [(head, b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"), (GET, OK)]:
        driver.client(request)
        driver.service(response)
        driver.catch_up()
    assert driver.passing.is_idle


class EngineOnlyDriver(EngineDriver):
    """A connection without the fast path, whose engine parses all data at once."""

    def data(self, direction: int, data: bytes) -> None:
        self.follow(direction, data)


@pytest.mark.parametrize("seed", range(40))
def test_a_new_fault_finds_the_same_state_with_and_without_the_fast_path(seed: int) -> None:
    rng = random.Random(seed)
    normal_probability = 0.97 if seed % 2 else 0.6
    pair = EngineDriver(), EngineOnlyDriver()
    for _ in range(rng.randrange(3 * MAX_BATCH_PAIRS)):
        request = rng.choice([GET, POST] if rng.random() < normal_probability else NOT_REQUESTS)
        response = OK if rng.random() < normal_probability else rng.choice(NOT_RESPONSES)
        writes = [(UPSTREAM, request), (DOWNSTREAM, response)]
        if rng.random() > normal_probability:
            offset = rng.randrange(1, len(response))
            writes[1:] = [(DOWNSTREAM, response[:offset]), (DOWNSTREAM, response[offset:])]
        if rng.random() > normal_probability:
            rng.shuffle(writes)
        for driver in pair:
            driver.now += 0.001
            for direction, data in writes:
                driver.data(direction, data)
    if rng.random() < 0.5:
        for driver in pair:
            driver.client(GET)  # This request is in flight when the fault starts.
    observations = []
    for driver in pair:
        error = fault("http_error", statusCode=503)
        driver.set_faults(error)
        for data in (OK, GET, GET):
            driver.data(DOWNSTREAM if data is OK else UPSTREAM, data)
        driver.engine.on_abort()
        bucket = driver.folding.close_second(1_700_000_000, {})
        observations.append(
            (driver.sent, driver.shut, driver.over, error.effect.report(), driver.stats.requests, bucket.counts)
        )
    assert observations[0] == observations[1]


BYTE_LEVEL_FAULTS: list[tuple[str, dict[str, object]]] = [
    ("latency", {"latencyMs": 7}),
    ("latency", {"latencyMs": 7, "jitterMs": 9, "direction": "both"}),
    ("latency", {"latencyMs": 3, "direction": "upstream"}),
    ("bandwidth", {"kilobytesPerSecond": 9, "direction": "both"}),
    ("slicer", {"averageBytes": 50, "delayMs": 2}),
    ("corrupt", {"rate": 0.01}),
    ("corrupt", {"rate": 0.3, "mode": "truncation"}),
    ("slow_close", {"delayMs": 13}),
    ("reset_peer", {"afterMs": 701}),
    ("limit_data", {"limitBytes": 2000}),
]


def bucket_totals(driver: EngineDriver) -> tuple[object, ...]:
    """Close the current bucket and return its totals, without the randomly sampled requests."""
    bucket = driver.cell()
    return bucket.counts, {name: histogram.counts for name, histogram in bucket.latencies.items()}, bucket.waiting


def run_random_scenario(driver: EngineDriver, seed: int) -> tuple[object, ...]:
    """Run random traffic under changing faults, and return everything that can be observed."""
    rng = random.Random(seed)
    normal_probability = 0.98 if seed % 2 else 0.85
    # The prefix of each message selects HTTP, an unknown protocol or TLS.
    prefix = rng.choice([b"", b"", b"\x00", b"\x16\x03"])
    faults: list[TrafficFault] = []
    buckets = []
    for step in range(120):
        if not step or rng.random() > normal_probability:
            new_faults = [
                fault(kind, **parameters)
                for kind, parameters in rng.sample(BYTE_LEVEL_FAULTS, rng.choice([0, 1, 1, 1, 2]))
            ]
            driver.set_faults(*faults[-1:] * (rng.random() < 0.3), *new_faults)
            faults += new_faults
        if driver.over is not None:
            break
        if rng.random() > normal_probability:
            buckets.append(bucket_totals(driver))
        direction = step % 2 if rng.random() < 0.99 else rng.randrange(2)
        is_unusual = rng.random() < 0.02
        messages = (
            (NOT_RESPONSES if is_unusual else [OK]) if direction else (NOT_REQUESTS if is_unusual else [GET, POST])
        )
        driver.data(direction, prefix + rng.choice(messages))
        driver.advance(0.03 if rng.random() < normal_probability else 0.0011)
    if driver.over is None:
        driver.eof(rng.randrange(2))
        driver.advance(1)
    driver.engine.on_abort()
    effects = [traffic_fault.effect.report() for traffic_fault in faults]
    return driver.sent, driver.shut, driver.over, effects, driver.stats.report(), buckets, bucket_totals(driver)


@pytest.mark.parametrize("seed", range(80))
def test_shaped_traffic_arrives_and_counts_the_same_with_and_without_the_fast_path(seed: int) -> None:
    fast = EngineDriver()
    engine_only = EngineOnlyDriver()
    assert run_random_scenario(fast, seed) == run_random_scenario(engine_only, seed)
    assert set(fast.times) <= set(engine_only.times)


def test_usual_messages_under_a_delay_do_not_reach_the_engine() -> None:
    driver = EngineDriver([fault("latency", latencyMs=5)])
    for _ in range(3):
        driver.client(GET)
        driver.service(OK)
        queued_bytes = driver.budget.queued_bytes
        driver.advance(0.006)
    assert (queued_bytes, driver.sent[DOWNSTREAM]) == (0, 3 * OK)
