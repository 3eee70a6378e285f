"""Tests of faults that answer or delay HTTP requests in place of the service, in the sans-I/O engine."""

import itertools

import pytest

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Close, Reset
from tests.support.protocols.http_wire import BODY, GET, chunked, exchange, parse_response, response
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.process_driver import request


def statuses(driver: EngineDriver, count: int, sent: bytes = GET) -> list[int]:
    return [parse_response(exchange(driver, sent))[0] for _ in range(count)]


# ---- Error patterns


def test_sequential_fails_the_first_requests_of_each_client() -> None:
    error = fault("http_error", pattern="sequential", consecutiveErrors=2)
    assert statuses(EngineDriver([error]), 4) == [503, 503, 200, 200]
    assert statuses(EngineDriver([error]), 2) == [200, 200], "the same client on another connection"
    assert statuses(EngineDriver([error], address="192.0.2.2"), 3) == [503, 503, 200]
    assert error.effect.report() == {"affected": 4, "requests": 4, "passed": 5}


def test_sequential_counts_per_header_and_repeats() -> None:
    error = fault("http_error", pattern="sequential", consecutiveErrors=1, consecutivePasses=2, per="header:X-User")
    driver = EngineDriver([error])
    ann = request("GET", "/", X_User="ann")
    bob = request("GET", "/", X_User="bob")
    assert statuses(driver, 5, ann) == [503, 200, 200, 503, 200]
    assert statuses(driver, 2, bob) == [503, 200]


def test_burst_gives_consecutive_errors() -> None:
    error = fault("http_error", seed=3, pattern="burst", consecutiveErrors=5, probability=0.05)
    failed = [status != 200 for status in statuses(EngineDriver([error]), 1000)]
    burst_lengths = [len(list(group)) for hit, group in itertools.groupby(failed) if hit]
    assert all(length % 5 == 0 for length in burst_lengths[:-1])
    assert 20 < len(burst_lengths) < 60


def test_a_structured_error_body_is_sent_as_json() -> None:
    """Clients parse errors, so an injected error must look like one from an API."""
    driver = EngineDriver([fault("http_error", body={"code": "down", "until": None})])
    driver.client(GET)
    assert b"\r\nContent-Type: application/json\r\n" in driver.sent[DOWNSTREAM]
    assert b'\r\n\r\n{"code": "down", "until": null}' in driver.sent[DOWNSTREAM]


# ---- Delayed errors and rate limits


def test_an_error_may_come_late() -> None:
    late_error = fault("http_error", statusCode=504, delayMs=5000)
    driver = EngineDriver([late_error])
    driver.client(GET)
    driver.advance(4.9)
    assert driver.sent == [b"", b""]
    driver.advance(0.2)
    assert parse_response(driver.sent[DOWNSTREAM])[::3] == (504, b"")
    assert late_error.effect.report() == {"affected": 1, "requests": 1}


def test_requests_behind_one_that_is_held_wait_for_it() -> None:
    driver = EngineDriver([fault("http_error", statusCode=504, delayMs=5000, match={"path": "/held"})])
    driver.client(request("GET", "/held") + GET + request("GET", "/held") + GET[:10])
    assert driver.paused[UPSTREAM]
    driver.client(GET[10:])
    driver.eof(UPSTREAM)
    driver.advance(5.1)
    assert driver.sent[UPSTREAM] == GET
    driver.service(response())
    driver.advance(5.1)
    assert driver.sent[UPSTREAM] == GET + GET
    assert driver.shut[UPSTREAM]
    driver.service(response())
    driver.eof(DOWNSTREAM)
    rest = driver.sent[DOWNSTREAM]
    status_codes = []
    while rest:
        status, _, _, rest = parse_response(rest)
        status_codes.append(status)
    assert status_codes == [504, 200, 504, 200]
    assert driver.over is Close


def test_a_late_error_comes_at_once_when_the_fault_ends() -> None:
    driver = EngineDriver([fault("http_error", statusCode=504, delayMs=600_000)])
    driver.client(GET)
    driver.set_faults()
    assert parse_response(driver.sent[DOWNSTREAM])[0] == 504
    assert parse_response(exchange(driver))[0] == 200


@pytest.mark.parametrize("broken", [False, True])
def test_a_late_error_comes_although_the_service_has_hung_up(broken: bool) -> None:
    """Services close connections on which nothing comes; the client still gets its 504."""
    driver = EngineDriver([fault("http_error", statusCode=504, delayMs=5000)])
    driver.client(GET)
    if broken:
        driver.execute(driver.engine.on_error(DOWNSTREAM, driver.now))
    else:
        driver.eof(DOWNSTREAM)
    assert driver.over is None
    driver.advance(5.1)
    assert parse_response(driver.sent[DOWNSTREAM])[0] == 504
    if broken:
        assert driver.over is Reset
    else:
        assert driver.shut[DOWNSTREAM]


def test_rate_limit_is_a_token_bucket() -> None:
    limit = fault("rate_limit", requestsPerSecond=2, burst=3)
    driver = EngineDriver([limit])
    assert statuses(driver, 5) == [200, 200, 200, 429, 429]
    assert parse_response(exchange(driver))[1]["retry-after"] == "1"
    driver.advance(0.5)
    assert statuses(driver, 2) == [200, 429]
    driver.advance(100)
    assert statuses(driver, 4) == [200, 200, 200, 429]
    assert statuses(EngineDriver([limit], now=driver.now, address="192.0.2.9"), 1) == [200]
    assert limit.effect.report() == {"affected": 5, "requests": 5, "passed": 8}


def test_rate_limit_per_route() -> None:
    driver = EngineDriver([fault("rate_limit", requestsPerSecond=1, per="route")])
    assert statuses(driver, 2, request("GET", "/a?x=1")) == [200, 429]
    assert statuses(driver, 2, request("GET", "/b")) == [200, 429]
    assert statuses(driver, 1, request("GET", "/a?x=2")) == [429]


# ---- Faults that match on the response


def test_the_status_of_a_response_is_changed() -> None:
    error = fault("http_modify", match={"status": "2xx"}, statusCode=500, body="no", addFaultHeader=True)
    driver = EngineDriver([error])
    status, headers, body, rest = parse_response(exchange(driver, reply=chunked(BODY)))
    assert (status, body, rest) == (500, b"no", b"")
    assert headers["raftchaos-fault"] == "http_modify"
    assert parse_response(exchange(driver, reply=response(b"gone", status="404 Not Found")))[::2] == (404, b"gone")
    assert driver.sent[UPSTREAM] == GET + GET, "the service has seen both"
    assert error.effect.report() == {"affected": 1, "responses": 1, "unmatched": 1}


@pytest.mark.parametrize("method", ["DELETE", "HEAD"])
@pytest.mark.parametrize("reply", ["204 No Content", "200 OK\r\nContent-Length: 0"])
def test_a_response_without_a_body_may_become_an_error(method: str, reply: str) -> None:
    error = fault("http_modify", match={"status": "2xx"}, statusCode=500, body="no")
    driver = EngineDriver([error])
    bare = f"HTTP/1.1 {reply}\r\n\r\n".encode()
    for _ in range(2):
        status, headers, body, rest = parse_response(exchange(driver, request(method, "/a"), bare), method)
        assert (status, rest) == (500, b"")
        assert body == (b"" if method == "HEAD" else b"no")
        assert method == "HEAD" or headers["content-length"] == "2"
    assert error.effect.report() == {"affected": 2, "responses": 2}


def test_latency_of_a_route() -> None:
    slow = fault("latency", latencyMs=100, match={"path": "/slow/*"}, addFaultHeader=True)
    driver = EngineDriver([slow])
    fast = exchange(driver, request("GET", "/fast"))
    assert parse_response(fast)[2] == BODY
    assert "raftchaos-fault" not in parse_response(fast)[1]
    assert exchange(driver, request("GET", "/slow/a")) == b""
    assert exchange(driver, request("GET", "/fast")) == b"", "nothing overtakes"
    driver.advance(0.11)
    _, headers, body, rest = parse_response(driver.sent[DOWNSTREAM][len(fast) :])
    assert (headers["raftchaos-fault"], body) == ("latency", BODY)
    assert parse_response(rest)[2] == BODY
    effect = {"affected": 1, "requests": 1, "delayedMs": 100, "bytes": len(response()) + 26}
    assert slow.effect.report() == {**effect, "unmatched": 2}


def test_latency_of_errors_only() -> None:
    slow = fault("latency", latencyMs=100, match={"status": [500, "4xx"]})
    driver = EngineDriver([slow])
    assert exchange(driver)
    assert exchange(driver, reply=response(status="418 Teapot")) == b""
    driver.advance(0.2)
    assert slow.effect.report()["affected"] == 1
