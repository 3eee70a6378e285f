"""Tests of faults that modify HTTP messages, in the sans-I/O engine with arbitrary chunk boundaries."""

import itertools
from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Close, Reset
from tests.support.protocols.http_wire import BODY, GET, chunked, exchange, parse_response, response, split_at
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.process_driver import request

# ---- Modified messages


def test_headers_are_set_and_removed() -> None:
    change = fault(
        "http_modify",
        setHeaders={"X-New": "1", "Server": "other"},
        removeHeaders=["Cache-Control"],
        addFaultHeader=True,
    )
    driver = EngineDriver([change])
    reply = response(BODY, "Server: nginx", "Cache-Control: max-age=1", "cache-control: private", "Via: a")
    status, headers, body, rest = parse_response(exchange(driver, reply=reply))
    assert (status, body, rest) == (200, BODY, b"")
    assert headers == {
        "via": "a",
        "content-length": "300",
        "x-new": "1",
        "server": "other",
        "raftchaos-fault": "http_modify",
    }
    assert change.effect.report() == {"affected": 1, "responses": 1}


def test_headers_that_already_match_count_as_unaffected() -> None:
    change = fault("http_modify", setHeaders={"Server": "nginx"}, removeHeaders=["Cookie"])
    exchange(EngineDriver([change]), reply=response(BODY, "Server: nginx"))
    assert change.effect.report() == {"affected": 0, "passed": 1}


def test_requests_are_changed() -> None:
    change = {"setHeaders": {"Authorization": "none"}, "removeHeaders": "Cookie", "body": "another", "keepBytes": 5}
    driver = EngineDriver([fault("http_modify", direction="upstream", **change)])
    driver.client(request("POST", "/a", b"body", Cookie="a=b", Authorization="secret"))
    assert driver.sent[UPSTREAM] == (
        b"POST /a HTTP/1.1\r\nHost: test\r\nAuthorization: none\r\nContent-Length: 5\r\n\r\nanoth"
    )


def test_a_body_is_replaced() -> None:
    replacement = fault("http_modify", body="{}", setHeaders={"Content-Type": "application/json"})
    driver = EngineDriver([replacement])
    for reply in (response(BODY, "Content-Encoding: gzip", "Content-Type: text/html"), chunked(BODY)):
        status, headers, body, rest = parse_response(exchange(driver, reply=reply))
        assert (status, body, rest) == (200, b"{}", b"")
        assert headers["content-type"] == "application/json"
        assert "content-encoding" not in headers
    assert replacement.effect.report() == {"affected": 2, "responses": 2}
    assert parse_response(driver.sent[DOWNSTREAM])[2] == b"{}"


@pytest.mark.parametrize("reply", [response(), chunked(BODY), response(BODY, "Content-Type: text/html")])
@pytest.mark.parametrize("parameters", [{}, {"setHeaders": {"Content-Type": "text/html"}}])
def test_a_body_that_is_the_same_is_not_replaced(reply: bytes, parameters: dict[str, object]) -> None:
    same = fault("http_modify", body=BODY.decode(), **parameters)
    assert parse_response(exchange(EngineDriver([same]), reply=reply))[2] == BODY
    changed = bool(parameters) and b"text/html" not in reply
    assert same.effect.report() == ({"affected": 1, "responses": 1} if changed else {"affected": 0, "passed": 1})
    for body in BODY[:-1], BODY + b"x":
        longer = fault("http_modify", body=body.decode())
        assert parse_response(exchange(EngineDriver([longer]), reply=reply))[2] == body
        assert longer.effect.report() == {"affected": 1, "responses": 1}


REPEATED_LENGTH_RESPONSE = response().replace(
    b"Content-Length: %d" % len(BODY), b"Content-Length: %d, %d" % (len(BODY), len(BODY))
)


@pytest.mark.parametrize("reply", [response(), chunked(BODY), REPEATED_LENGTH_RESPONSE])
def test_a_response_looks_complete_but_is_short(reply: bytes) -> None:
    driver = EngineDriver([fault("http_modify", keepBytes=17)])
    for _ in range(3):
        assert parse_response(exchange(driver, reply=reply))[2:] == (BODY[:17], b"")
    assert driver.over is None
    short = fault("http_modify", keepBytes=1000)
    assert parse_response(exchange(EngineDriver([short]), reply=response()))[2] == BODY
    assert short.effect.report() == {"affected": 0, "passed": 1}


@pytest.mark.parametrize(("ending", "close_command"), [("reset", Reset), ("close", Close)])
def test_a_response_breaks_off(ending: str, close_command: type) -> None:
    broken = fault("http_abort", afterBytes=50, ending=ending)
    driver = EngineDriver([broken])
    received = exchange(driver)
    assert received == response()[: -len(BODY) + 50]
    assert driver.over is close_command
    assert broken.effect.report() == {"affected": 1, "responses": 1}
    chunks = EngineDriver([fault("http_abort", afterBytes=50, ending=ending)])
    exchange(chunks, reply=chunked(BODY))
    assert chunks.over is close_command
    assert not chunks.sent[DOWNSTREAM].endswith(b"0\r\n\r\n")
    too_late = fault("http_abort", afterBytes=len(BODY), ending=ending)
    assert exchange(EngineDriver([too_late])) == response()
    assert too_late.effect.report() == {"affected": 0, "passed": 1}


EVENTS = [b"data: %d\n\n" % number for number in range(9)]
STREAM = chunked(b"".join(EVENTS)).replace(b"\r\n\r\n", b"\r\nContent-Type: text/event-stream\r\n\r\n", 1)


def receive_events(driver: EngineDriver, offsets: Sequence[int] = ()) -> bytes:
    """Return the events that the client receives when the stream is split at these offsets."""
    driver.client(GET)
    for piece in split_at(STREAM, offsets):
        if driver.over is None:
            driver.service(piece)
    body = driver.sent[DOWNSTREAM].partition(b"\r\n\r\n")[2]
    return b"".join(body.split(b"\r\n")[1::2])


@pytest.mark.parametrize(
    ("ending", "close_command"), [("reset", Reset), ("close", Close), ("complete", None), ("stall", None)]
)
@given(offsets=st.lists(st.integers(0, len(STREAM)), max_size=9))
def test_a_stream_ends_after_some_events(ending: str, close_command: type | None, offsets: list[int]) -> None:
    abort = fault("http_abort", afterEvents=3, afterBytes=4, ending=ending)
    driver = EngineDriver([abort])
    received = receive_events(driver, offsets)
    assert received.startswith(b"".join(EVENTS[:3]))
    assert not received.startswith(b"".join(EVENTS[:4]))
    assert ending == "stall" or received == b"".join(EVENTS[:3]) + EVENTS[3][:4]
    assert driver.over is close_command
    assert driver.sent[DOWNSTREAM].endswith(b"0\r\n\r\n") == (ending == "complete")
    assert abort.effect.report() == {"affected": 1, "responses": 1}
    if ending == "stall":
        driver.set_faults()
        assert driver.sent[DOWNSTREAM] == STREAM


@pytest.mark.parametrize("size", [1, 50, 1000])
def test_each_event_of_a_stream_is_late(size: int) -> None:
    slow = fault("latency", latencyMs=100, everyEvent=True)
    driver = EngineDriver([slow])
    head = STREAM.partition(b"\r\n\r\n")[0] + b"\r\n\r\n"
    chunks = [b"%x\r\n%s\r\n" % (len(event), event) for event in [*EVENTS, b""]]  # as servers write them
    reply = head + b"".join(chunks)
    driver.client(GET)
    for piece in split_at(reply, range(size, len(reply), size)):
        driver.service(piece)
    for count in range(len(chunks)):
        assert driver.sent[DOWNSTREAM] == head + b"".join(chunks[:count])
        driver.advance(0.1)
    assert driver.sent[DOWNSTREAM] == reply
    assert slow.effect.report()["affected"] == 1


def test_a_response_that_is_not_an_event_stream_passes() -> None:
    abort = fault("http_abort", afterEvents=1)
    assert exchange(EngineDriver([abort]), reply=response(b"a\n\nb\n\n")) == response(b"a\n\nb\n\n")
    assert abort.effect.report() == {"affected": 0, "unmatched": 1}


def test_an_error_has_headers() -> None:
    busy = fault("http_error", statusCode=429, headers={"Retry-After": "7"})
    status, headers, _, _ = parse_response(exchange(EngineDriver([busy])))
    assert (status, headers["retry-after"]) == (429, "7")


@pytest.mark.parametrize("reply", [response(), chunked(BODY)])
def test_a_body_is_damaged_but_still_http(reply: bytes) -> None:
    damage = fault("http_modify", corruptRate=0.1)
    driver = EngineDriver([damage])
    _, _, body, rest = parse_response(exchange(driver, reply=reply))
    changed_bytes = sum(a != b for a, b in zip(body, BODY, strict=True))
    assert rest == b""
    assert body[0] != BODY[0], "at least one byte"
    assert 10 < changed_bytes < 60
    assert damage.effect.report() == {"affected": 1, "responses": 1}


def test_a_request_is_damaged() -> None:
    driver = EngineDriver([fault("http_modify", corruptRate=0, direction="upstream")])
    sent = request("POST", "/", b"hello", chunked=True)
    driver.client(sent)
    _, _, chunks = driver.sent[UPSTREAM].partition(b"\r\n\r\n")
    _, _, body, rest = parse_response(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + chunks)
    assert sum(a != b for a, b in zip(body, b"hello", strict=True)) == 1
    assert rest == b""


def test_a_modification_in_progress_is_completed_after_its_fault_ends() -> None:
    """The head has already announced the new length, so the body must match it."""
    replacement = fault("http_modify", body="new")
    driver = EngineDriver([replacement])
    driver.client(GET)
    reply = response()
    driver.service(reply[:-100])
    driver.set_faults()
    driver.service(reply[-100:])
    assert parse_response(driver.sent[DOWNSTREAM])[2:] == (b"new", b"")
    assert parse_response(exchange(driver))[2] == BODY


def test_an_abort_that_ends_before_its_byte_aborts_nothing() -> None:
    driver = EngineDriver([fault("http_abort", afterBytes=250)])
    driver.client(GET)
    reply = response()
    driver.service(reply[:-100])
    driver.set_faults()
    driver.service(reply[-100:])
    assert driver.sent[DOWNSTREAM] == reply
    assert driver.over is None


def test_two_faults_change_one_message() -> None:
    replace = fault("http_modify", body="x" * 90)
    mark = fault("http_modify", setHeaders={"A": "b"})
    short = fault("http_modify", keepBytes=40)
    for order in itertools.permutations([replace, mark, short]):
        _, headers, body, rest = parse_response(exchange(EngineDriver(list(order))))
        assert headers["a"] == "b"
        assert set(body) == {ord("x")}
        assert (len(body), rest) == (int(headers["content-length"]), b"")


# ---- Arbitrary combinations of faults
FAULT_CHOICES = (
    ("http_modify", {"setHeaders": {"A": "b"}}),
    ("http_modify", {"body": "new"}),
    ("http_modify", {"keepBytes": 5}),
    ("http_modify", {"corruptRate": 0.01}),
    ("http_modify", {"statusCode": 500}),
    ("http_modify", {"keepBytes": 5, "direction": "upstream"}),
    ("http_error", {}),
    ("http_error", {"delayMs": 50}),
    ("rate_limit", {}),
)
LETTERS = st.text("abc", max_size=30).map(str.encode)
MESSAGES = st.lists(
    st.tuples(
        st.builds(request, st.sampled_from(["GET", "POST", "HEAD"]), st.just("/"), LETTERS),
        st.one_of(st.builds(response, st.binary(max_size=60)), st.builds(chunked, st.binary(max_size=60))),
    ),
    min_size=1,
    max_size=5,
)
SPLIT_OFFSETS = st.lists(st.integers(0, 3_000), max_size=12)


@given(st.lists(st.sampled_from(FAULT_CHOICES), max_size=3), MESSAGES, SPLIT_OFFSETS, SPLIT_OFFSETS, st.integers(0, 99))
@settings(max_examples=200, deadline=None)
def test_every_request_gets_one_complete_response_under_any_faults(faults, messages, up, down, seed) -> None:
    driver = EngineDriver([fault(kind, seed, probability=0.6, **parameters) for kind, parameters in faults])
    for piece in split_at(b"".join(sent for sent, _ in messages), up):
        driver.client(piece)
        driver.advance(0.01)
    driver.advance(1)
    served = 0
    while (request_lines := [line for line in driver.sent[UPSTREAM].split(b"\r\n") if line.endswith(b" HTTP/1.1")])[
        served:
    ]:
        replies = [
            reply.partition(b"\r\n\r\n")[0] + b"\r\n\r\n" if b"HEAD" in line else reply
            for line, (_, reply) in list(zip(request_lines, messages, strict=False))[served:]
        ]
        served = len(request_lines)
        for piece in split_at(b"".join(replies), down):
            driver.service(piece)
            driver.advance(0.01)
        driver.advance(1)
    rest = driver.sent[DOWNSTREAM]
    for sent, _ in messages:
        method = sent.split(b" ")[0].decode()
        if method == "HEAD" and b"chunked" in rest.partition(b"\r\n\r\n")[0]:
            rest = rest.partition(b"\r\n\r\n")[2]
        else:
            rest = parse_response(rest, method)[3]
    assert rest == b""
    assert driver.over is None
