"""Tests of the sans-I/O engine, with a simulated clock and arbitrary chunk boundaries."""

import itertools

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.common import limits
from raftchaos.proxy.catalog import PROXY_FAULTS
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Close, Reset
from raftchaos.proxy.faults import FAULTS
from raftchaos.proxy.toxics.hash_random import draw
from raftchaos.proxy.toxics.toxic import TrafficFault
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.process_driver import request

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
GET = request("GET", "/")


def always_503() -> TrafficFault:
    return fault("http_error", statusCode=503, body="no")


def split_at(data: bytes, cuts: list[int]) -> list[bytes]:
    offsets = sorted({cut % (len(data) + 1) for cut in cuts} | {0, len(data)})
    return [data[a:b] for a, b in itertools.pairwise(offsets) if a < b]


cuts = st.lists(st.integers(0, 10_000), max_size=25)
bodies = st.binary(max_size=60)
requests = st.builds(
    request,
    st.sampled_from(["GET", "POST", "HEAD", "PUT", "DELETE"]),
    st.sampled_from(["/", "/a?b=c", "/x%20y"]),
    bodies,
    chunked=st.booleans(),
)
responses = st.one_of(
    st.builds(lambda body: b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body), bodies),
    st.builds(
        lambda body: (
            b"HTTP/1.1 404 Not Found\r\nTransfer-Encoding: chunked\r\n\r\n%s0\r\n\r\n"
            % (b"%x;a=b\r\n%s\r\n" % (len(body), body) if body else b"")
        ),
        bodies,
    ),
    st.just(b"HTTP/1.1 204 No Content\r\n\r\n"),
    st.just(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 304 Not Modified\r\nContent-Length: 7\r\n\r\n"),
)


def inert_faults() -> list[TrafficFault]:
    return [fault(kind, probability=0) for kind in PROXY_FAULTS]


@given(
    st.one_of(st.lists(requests, max_size=4).map(b"".join), st.binary(max_size=200)),
    st.one_of(st.lists(responses, max_size=4).map(b"".join), st.binary(max_size=200)),
    cuts,
    cuts,
    st.integers(0, 2),
    st.randoms(use_true_random=False),
)
@settings(max_examples=300, deadline=None)
def test_without_an_active_fault_the_bytes_are_the_same(up, down, up_cuts, down_cuts, mode, order) -> None:
    """Every byte passes in order with no fault, with faults of probability 0, and while such faults are toggled."""
    driver = EngineDriver(inert_faults() if mode else [])
    pending = [split_at(up, up_cuts), split_at(down, down_cuts)]
    while pending[0] or pending[1]:
        direction = order.choice([d for d in (UPSTREAM, DOWNSTREAM) if pending[d]])
        driver.data(direction, pending[direction].pop(0))
        if mode == 2:
            driver.set_faults(*(inert_faults() if order.random() < 0.5 else []))
    driver.eof(UPSTREAM)
    driver.eof(DOWNSTREAM)
    assert driver.sent == [up, down]
    assert driver.over is Close
    assert driver.budget.queued_bytes == 0


@given(st.lists(st.tuples(requests, responses), min_size=1, max_size=8), cuts, cuts, st.integers(0, 1 << 32))
@settings(max_examples=300, deadline=None)
def test_each_request_is_answered_once_and_in_order(exchanges, up_cuts, down_cuts, seed) -> None:
    """A fault answers some pipelined requests. The service gets exactly the others, and the client all responses."""
    plan = [draw(seed, 0, number) < 0.5 for number in range(len(exchanges))]
    driver = EngineDriver([fault("http_error", seed, statusCode=500, body="bad", probability=0.5)])
    for data in split_at(b"".join(sent for sent, _ in exchanges), up_cuts):
        driver.client(data)
    passed = [exchange for exchange, hit in zip(exchanges, plan, strict=True) if not hit]
    assert driver.sent[UPSTREAM] == b"".join(sent for sent, _ in passed)
    replies = [(head_response(reply) if sent.startswith(b"HEAD") else reply) for sent, reply in passed]
    for data in split_at(b"".join(replies), down_cuts):
        driver.service(data)
    remaining_responses = iter(replies)
    expected = b""
    for (sent, _), hit in zip(exchanges, plan, strict=True):
        expected += injected_response(500, b"bad", head=sent.startswith(b"HEAD")) if hit else next(remaining_responses)
    assert driver.sent[DOWNSTREAM] == expected
    driver.catch_up()
    assert driver.stats.requests == len(exchanges)


def head_response(reply: bytes) -> bytes:
    """Return the reply without its body, as it is sent for a HEAD request."""
    interim = b"HTTP/1.1 100 Continue\r\n\r\n" if reply.startswith(b"HTTP/1.1 100") else b""
    return interim + reply.removeprefix(interim).partition(b"\r\n\r\n")[0] + b"\r\n\r\n"


def injected_response(status: int, body: bytes, *, head: bool = False, connection: str = "keep-alive") -> bytes:
    reasons = {500: b"Internal Server Error", 503: b"Service Unavailable"}
    return (
        b"HTTP/1.1 %d %s\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: %d\r\nConnection: %s\r\n\r\n"
        % (status, reasons[status], len(body), connection.encode())
    ) + (b"" if head else body)


@given(cuts, st.integers(0, 400), st.booleans())
@settings(max_examples=200, deadline=None)
def test_toggling_a_fault_leaves_the_connection_intact(up_cuts, switch_offset, pipelined) -> None:
    """Whichever byte the fault starts at, each request gets one response and none is forwarded in part."""
    sent = b"".join(request("POST", f"/{n}", b"x" * n, chunked=n % 2 == 1) for n in range(8))
    driver = EngineDriver()
    is_active = False
    given_bytes = 0
    answered_by_service = 0
    for data in split_at(sent, up_cuts):
        given_bytes += len(data)
        if (given_bytes > switch_offset) != is_active:
            is_active = not is_active
            driver.set_faults(*([always_503()] if is_active else []))
        driver.client(data)
        if not pipelined:
            answered_by_service += serve(driver, answered_by_service)
    serve(driver, answered_by_service)
    driver.set_faults()
    serve(driver, driver.sent[UPSTREAM].count(b" HTTP/1.1\r\n"))
    total = driver.sent[DOWNSTREAM].count(b"HTTP/1.1 200") + driver.sent[DOWNSTREAM].count(b"HTTP/1.1 503")
    assert total == 8
    forwarded = [n for n in range(8) if b"POST /%d " % n in driver.sent[UPSTREAM]]
    assert driver.sent[UPSTREAM] == b"".join(request("POST", f"/{n}", b"x" * n, chunked=n % 2 == 1) for n in forwarded)


def serve(driver: EngineDriver, answered_count: int) -> int:
    """Answer the complete requests that the service has not answered yet, and return their number."""
    complete = sum(request("POST", f"/{n}", b"x" * n, chunked=n % 2 == 1) in driver.sent[UPSTREAM] for n in range(8))
    for _ in range(complete - answered_count):
        driver.service(OK)
    return max(0, complete - answered_count)


@given(st.binary(max_size=300), st.binary(max_size=300), cuts, cuts)
@settings(max_examples=200, deadline=None)
def test_garbage_under_all_faults_never_raises(up, down, up_cuts, down_cuts) -> None:
    driver = EngineDriver([always_503(), fault("latency", jitterMs=50), fault("reset_peer", afterMs=500)])
    for data in split_at(up, up_cuts):
        driver.client(data)
        driver.advance(0.01)
    for data in split_at(down, down_cuts):
        driver.service(data)
    driver.advance(0.6)
    assert driver.over is Reset
    assert driver.budget.queued_bytes == 0


def test_latency_keeps_order_and_throughput() -> None:
    slow = fault("latency", latencyMs=100, direction="upstream")
    driver = EngineDriver([slow])
    for number in range(20):
        driver.client(bytes([200 + number]))
        driver.advance(0.01)
    driver.eof(UPSTREAM)
    assert not driver.shut[UPSTREAM]
    driver.advance(1)
    assert driver.sent[UPSTREAM] == bytes(range(200, 220))
    assert [round(at - 1000, 6) for at, _, _ in driver.times] == [round(0.1 + n / 100, 6) for n in range(20)]
    assert driver.shut[UPSTREAM], "the end comes after the data"
    assert slow.effect.report() == {"affected": 20, "bursts": 20, "connections": 1, "bytes": 20, "delayedMs": 2000}


def test_jitter_never_reorders_and_stays_in_its_range() -> None:
    driver = EngineDriver([fault("latency", latencyMs=50, jitterMs=50)])
    for number in range(100):
        driver.service(bytes([number]))
    driver.advance(0.2)
    assert driver.sent[DOWNSTREAM] == bytes(range(100))
    assert all(0 <= at - 1000 <= 0.1 + 1e-9 for at, _, _ in driver.times)
    assert len({at for at, _, _ in driver.times}) > 3


def test_all_of_a_response_gets_the_same_delay_and_counts_once() -> None:
    slow = fault("latency", latencyMs=100, jitterMs=80, direction="both")
    driver = EngineDriver([slow])
    driver.client(GET)
    driver.advance(1)
    for byte in OK:
        driver.service(bytes([byte]))
    driver.advance(1)
    assert driver.sent == [GET, OK]
    assert len({at for at, direction, _ in driver.times if direction == DOWNSTREAM}) == 1
    assert slow.effect.report()["affected"] == slow.effect.report()["requests"] == 1


def test_a_request_and_its_body_are_forwarded_in_one_write() -> None:
    post = request("POST", "/", b"body")
    driver = EngineDriver([fault("latency", latencyMs=100, direction="both")])
    driver.client(post)
    driver.advance(1)
    driver.service(OK)
    driver.advance(1)
    assert [(direction, data) for _, direction, data in driver.times] == [(UPSTREAM, post), (DOWNSTREAM, OK)]


def test_delayed_data_is_released_when_the_fault_ends() -> None:
    driver = EngineDriver([fault("latency", latencyMs=60_000)])
    driver.client(GET)
    driver.service(OK)
    driver.eof(DOWNSTREAM)
    assert driver.sent[DOWNSTREAM] == b""
    driver.set_faults()
    assert driver.sent[DOWNSTREAM] == OK
    assert driver.shut[DOWNSTREAM]


def test_reading_pauses_when_too_much_is_held() -> None:
    driver = EngineDriver([fault("latency", latencyMs=1000)])
    driver.budget.queued_bytes = limits.MAX_TOTAL_DELAYED_BYTES
    driver.service(b"x" * limits.PROXY_BUFFER_BYTES)
    assert not driver.paused[DOWNSTREAM]
    driver.service(b"x")
    assert driver.paused[DOWNSTREAM]
    driver.advance(2)
    assert not driver.paused[DOWNSTREAM]


def test_a_reset_of_the_service_comes_after_its_data() -> None:
    driver = EngineDriver([fault("latency", latencyMs=100)])
    driver.service(b"\x00last words")
    driver.execute(driver.engine.on_error(DOWNSTREAM, driver.now))
    driver.advance(0.05)
    assert driver.over is None
    driver.advance(0.1)
    assert driver.sent[DOWNSTREAM] == b"\x00last words"
    assert driver.over is Reset


def test_expect_continue_is_answered_so_that_the_body_can_be_swallowed() -> None:
    driver = EngineDriver([always_503()])
    post = request("POST", "/", b"12345", Expect="100-continue")
    driver.client(post[:-5])
    assert driver.sent[DOWNSTREAM] == b"HTTP/1.1 100 Continue\r\n\r\n"
    driver.client(b"12345")
    assert driver.sent[DOWNSTREAM].endswith(injected_response(503, b"no"))
    driver.set_faults()
    driver.client(GET)
    assert driver.sent[UPSTREAM] == GET


@pytest.mark.parametrize("line", ["Connection: close", None])
def test_a_connection_that_is_not_kept_alive_is_closed_after_the_answer(line) -> None:
    driver = EngineDriver([always_503()])
    driver.client(b"GET / HTTP/1.1\r\n" + line.encode() + b"\r\n\r\n" if line else b"GET / HTTP/1.0\r\n\r\n")
    assert driver.sent[DOWNSTREAM] == injected_response(503, b"no", connection="close")
    assert driver.shut[DOWNSTREAM]
    driver.client(b"more")
    assert driver.sent[UPSTREAM] == b""
    driver.advance(limits.PROXY_LINGER_SECONDS)
    assert driver.over is Close


def test_an_upgraded_connection_is_plain_bytes() -> None:
    for faults in ((), (always_503(),)):
        driver = EngineDriver()
        driver.client(request("GET", "/", Connection="Upgrade", Upgrade="websocket"))
        driver.client(GET)
        assert driver.sent[UPSTREAM].endswith(GET), "the service may want it before it answers"
        driver.service(b"HTTP/1.1 101 Switching Protocols\r\n\r\n\x81")
        driver.set_faults(*faults)
        driver.client(GET)
        assert driver.sent[UPSTREAM].endswith(GET + GET)
        assert driver.sent[DOWNSTREAM].endswith(b"\x81")


def test_a_refused_upgrade_stays_http() -> None:
    driver = EngineDriver()
    driver.client(request("GET", "/", Connection="Upgrade, HTTP2-Settings", Upgrade="h2c") + GET)
    driver.set_faults(always_503())
    driver.service(OK)
    driver.client(GET)
    driver.service(OK)
    assert driver.sent[DOWNSTREAM] == OK + OK + injected_response(503, b"no")


def test_a_stream_that_is_not_http_is_counted_and_left_alone() -> None:
    counters = {
        b"\x16\x03\x01\x02\x00\x01": "unreadable_tls",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n": "skipped_http2",
        b"PING\r\n": "skipped_redis",  # This is an inline command.
        b"GET key\r\n": "skipped_redis",
        b"EHLO shop.example\r\n": "skipped_not_http",
    }
    for first, counter in counters.items():
        error = always_503()
        driver = EngineDriver([error])
        driver.client(first)
        driver.service(b"answer")
        assert driver.sent == [first, b"answer"]
        assert error.effect.report() == {"affected": 0, counter: 1}
        later = always_503()
        driver.set_faults(error, later)
        driver.client(GET)
        assert driver.sent[UPSTREAM] == first + GET
        assert later.effect.report() == {"affected": 0, counter: 1}


@pytest.mark.parametrize(("greeting", "counter"), [(b"+OK\r\n", "skipped_not_http"), (b"220 mail\r\n", "skipped_smtp")])
def test_a_service_that_speaks_first_is_not_http(greeting: bytes, counter: str) -> None:
    error = always_503()
    driver = EngineDriver([error])
    driver.service(greeting)
    driver.client(b"GET")
    assert driver.sent == [b"GET", greeting]
    assert error.effect.report()[counter] == 1


def test_unanswered_requests_are_bounded() -> None:
    driver = EngineDriver()
    for _ in range(limits.MAX_PIPELINED_REQUESTS):
        driver.client(GET)
    driver.client(GET)
    assert driver.paused[UPSTREAM]
    driver.service(OK)
    driver.service(OK)
    driver.service(OK)
    assert not driver.paused[UPSTREAM]


def test_reset_peer_waits_and_affects_open_connections() -> None:
    reset = fault("reset_peer", afterMs=200)
    driver = EngineDriver()
    driver.client(b"\x00")
    driver.set_faults(reset)
    driver.advance(0.1)
    assert driver.over is None
    driver.advance(0.2)
    assert driver.over is Reset
    assert reset.effect.report() == {"affected": 1, "connections": 1}


@pytest.mark.parametrize(
    ("kind", "parameters"),
    [
        ("latency", {"latencyMs": -1}),
        ("latency", {"latencyMs": "5"}),
        ("latency", {"latencyMs": float("nan")}),
        ("latency", {"direction": "sideways"}),
        ("http_error", {"statusCode": 200}),
        ("http_error", {"statusCodes": [500, "x"]}),
        ("http_error", {"body": b"x"}),
        ("reset_peer", {"probability": 1.5}),
        ("reset_peer", {"afterMs": True}),
    ],
)
def test_parameters_are_checked(kind, parameters) -> None:
    with pytest.raises(ValueError, match=r"Expected|Invalid"):
        FAULTS[kind].from_parameters(parameters, 1)
