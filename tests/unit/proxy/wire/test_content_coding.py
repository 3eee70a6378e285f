"""Tests of faults on the content of HTTP bodies: compressed bodies, and error events within streams."""

import gzip
import json
import zlib
from collections.abc import Callable
from compression import zstd
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.common import zstandard
from raftchaos.proxy.catalog.http_abort import HttpAbortParameters
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Reset
from raftchaos.proxy.faults.latency import MAX_DELAYED_EVENTS
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.wire.content_coding import MAX_DECODED_BYTES
from tests.support.protocols.http_wire import BODY, GET, chunked, exchange, parse_response, response, split_at
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.process_driver import request

EVENTS = [b"data: %d\n\n" % number for number in range(9)]
GZIP = "Content-Encoding: gzip"
ZSTD = "Content-Encoding: zstd"
EVENT_STREAM = "Content-Type: text/event-stream"


def chunked_response(body: bytes, *headers: str) -> bytes:
    lines = "".join(f"\r\n{header}" for header in headers).encode()
    return chunked(body).replace(b"\r\n\r\n", lines + b"\r\n\r\n", 1)


PLAIN_STREAM = chunked_response(b"".join(EVENTS), EVENT_STREAM)
COMPRESSED_STREAM = chunked_response(gzip.compress(b"".join(EVENTS)), EVENT_STREAM, GZIP)
COMPRESSED_RESPONSES = {
    "gzip": response(gzip.compress(BODY), GZIP, "ETag: 1"),
    "chunked": chunked_response(gzip.compress(BODY), GZIP),
    "two members": response(gzip.compress(BODY[:9]) + gzip.compress(BODY[9:]), "Content-Encoding: GZIP"),
    "trailing bytes": response(gzip.compress(BODY) + b"\n\x1f\0", GZIP),
    "deflate with trailing bytes": response(zlib.compress(BODY) + b"\x1f", "Content-Encoding: deflate"),
    "deflate": response(zlib.compress(BODY), "Content-Encoding: deflate"),
    "zstd": response(zstd.compress(BODY), ZSTD),
    "two frames": chunked_response(zstd.compress(BODY[:9]) + zstd.compress(BODY[9:]), ZSTD),
    "raw deflate": response(zlib.compress(BODY, wbits=-zlib.MAX_WBITS), "Content-Encoding: deflate"),
}


def receive(driver: EngineDriver, reply: bytes, offsets: list[int]) -> bytes:
    driver.client(GET)
    for piece in split_at(reply, offsets):
        driver.service(piece)
    return driver.sent[DOWNSTREAM]


# ---- Compressed bodies


@pytest.mark.parametrize("name", COMPRESSED_RESPONSES)
@settings(max_examples=20)
@given(offsets=st.lists(st.integers(0, 500), max_size=9), kept_bytes=st.integers(0, len(BODY) + 1))
def test_the_decoded_body_is_truncated(name: str, offsets: list[int], kept_bytes: int) -> None:
    truncation = fault("http_modify", keepBytes=kept_bytes)
    driver = EngineDriver([truncation])
    _, headers, body, rest = parse_response(receive(driver, COMPRESSED_RESPONSES[name], offsets))
    assert (headers, body, rest) == ({"transfer-encoding": "chunked"}, BODY[:kept_bytes], b"")
    assert truncation.effect.report()["affected"] == (kept_bytes < len(BODY))
    assert parse_response(exchange(driver))[2] == BODY[:kept_bytes]


def test_the_decoded_body_is_corrupted_in_both_directions() -> None:
    compressed = gzip.compress(BODY)
    driver = EngineDriver([fault("http_modify", corruptRate=0, direction=name) for name in ("upstream", "downstream")])
    exchange(driver, request("POST", "/", compressed, **{"Content-Encoding": "gzip"}), response(compressed, GZIP))
    forwarded_request = b"HTTP/1.1 200 OK\r\n" + driver.sent[UPSTREAM].partition(b"\r\n")[2]
    for message in (forwarded_request, driver.sent[DOWNSTREAM]):
        _, headers, body, _ = parse_response(message)
        assert "content-encoding" not in headers
        assert body[0] != BODY[0]
        assert body[1:] == BODY[1:]


def test_a_decoded_response_of_an_http_1_0_server_still_ends_the_connection() -> None:
    reply = COMPRESSED_RESPONSES["gzip"].replace(b"HTTP/1.1", b"HTTP/1.0")
    received = exchange(EngineDriver([fault("http_modify", keepBytes=5)]), reply=reply)
    assert received.startswith(b"HTTP/1.1 200")
    assert parse_response(received)[1:3] == ({"transfer-encoding": "chunked", "connection": "close"}, BODY[:5])


@pytest.mark.parametrize("ending", ["reset", "close", "complete", "stall"])
def test_the_events_of_a_compressed_stream_are_counted(ending: str) -> None:
    abort = fault("http_abort", afterBytes=0, afterEvents=3, ending=ending)
    driver = EngineDriver([abort])
    body = exchange(driver, reply=COMPRESSED_STREAM).partition(b"\r\n\r\n")[2]
    assert b"".join(body.split(b"\r\n")[1::2]) == b"".join(EVENTS[:3])
    assert abort.effect.report() == {"affected": 1, "responses": 1}


@pytest.mark.parametrize("parameters", [{}, {"match": {"method": "GET"}}])
def test_each_event_of_a_compressed_stream_is_late(parameters: dict[str, Any]) -> None:
    driver = EngineDriver([fault("latency", latencyMs=100, everyEvent=True, **parameters)])
    exchange(driver, reply=COMPRESSED_STREAM)
    for count in range(len(EVENTS)):
        body = driver.sent[DOWNSTREAM].partition(b"\r\n\r\n")[2]
        assert b"".join(body.split(b"\r\n")[1::2]) == b"".join(EVENTS[:count])
        driver.advance(0.1)


@pytest.mark.parametrize(
    ("fault_type", "parameters", "offered", "forwarded"),
    [
        ("http_modify", {"keepBytes": 1}, "br, gzip;q=0.5, zstd, deflate", "gzip;q=0.5, zstd, deflate"),
        ("http_abort", {"afterEvents": 1, "ending": "stall"}, "*", "identity"),
        ("latency", {"latencyMs": 1, "everyEvent": True}, "br", "identity"),
        ("http_modify", {"keepBytes": 1}, "gzip,deflate", "gzip,deflate"),
        ("http_modify", {"keepBytes": 1, "match": {"path": "/other"}}, "br", "br"),
        ("http_modify", {"body": "new"}, "br", "br"),
        ("http_abort", {"afterBytes": 0, "ending": "stall"}, "br", "br"),
    ],
)
def test_only_decodable_codings_are_offered_if_the_content_matters(
    fault_type: str, parameters: dict[str, Any], offered: str, forwarded: str
) -> None:
    driver = EngineDriver([fault(fault_type, **parameters)])
    driver.client(request("GET", "/", **{"Accept-Encoding": offered}))
    assert driver.sent[UPSTREAM] == request("GET", "/", **{"Accept-Encoding": forwarded})


@pytest.mark.parametrize(
    ("sent", "reply"),
    [
        (GET, response(BODY, "Content-Encoding: br")),
        (GET, response(gzip.compress(gzip.compress(BODY)), "Content-Encoding: gzip, gzip")),
        (GET, response(gzip.compress(BODY)[9:], GZIP, status="206 Partial Content")),
        (b"GET / HTTP/1.0\r\n\r\n", COMPRESSED_RESPONSES["gzip"]),
    ],
    ids=["unknown coding", "two codings", "range", "old client"],
)
def test_a_body_that_cannot_be_decoded_passes_as_a_miss(sent: bytes, reply: bytes) -> None:
    truncation = fault("http_modify", keepBytes=5)
    assert exchange(EngineDriver([truncation]), sent, reply) == reply
    assert truncation.effect.report() == {"affected": 0, MissCause.CONTENT_CODING: 1}


def test_a_python_without_zstd_neither_offers_nor_decodes_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(zstandard, "is_available", lambda: False)
    truncation = fault("http_modify", keepBytes=5)
    driver = EngineDriver([truncation])
    reply = COMPRESSED_RESPONSES["zstd"]
    assert exchange(driver, request("GET", "/", **{"Accept-Encoding": "zstd, gzip"}), reply) == reply
    assert driver.sent[UPSTREAM] == request("GET", "/", **{"Accept-Encoding": "gzip"})
    assert truncation.effect.report() == {"affected": 0, MissCause.CONTENT_CODING: 1}


@pytest.mark.parametrize(("compress", "header"), [(gzip.compress, GZIP), (zstd.compress, ZSTD)])
def test_an_invalid_or_excessive_body_resets_the_connection_as_a_miss(
    compress: Callable[[bytes], bytes], header: str
) -> None:
    for body in (BODY, compress(BODY)[:-9], compress(bytes(MAX_DECODED_BYTES + 1))):
        truncation = fault("http_modify", keepBytes=2 * MAX_DECODED_BYTES)
        driver = EngineDriver([truncation])
        assert not exchange(driver, reply=response(body, header)).partition(b"\r\n\r\n")[2]
        assert driver.over is Reset
        assert truncation.effect.report() == {"affected": 0, MissCause.CONTENT_CODING: 1}


@pytest.mark.parametrize("kept_bytes", [5, 200_000])
def test_only_the_kept_part_of_a_large_body_is_decoded(kept_bytes: int) -> None:
    reply = response(gzip.compress(bytes(MAX_DECODED_BYTES + 1)), GZIP)
    driver = EngineDriver([fault("http_modify", keepBytes=kept_bytes)])
    assert parse_response(exchange(driver, reply=reply))[2] == bytes(kept_bytes)


@pytest.mark.parametrize("in_one_read", [False, True])
def test_the_responses_of_one_read_share_the_limit_on_decoded_content(in_one_read: bool) -> None:
    reply = response(gzip.compress(bytes(MAX_DECODED_BYTES // 2)), GZIP)
    driver = EngineDriver([fault("http_modify", keepBytes=MAX_DECODED_BYTES)])
    driver.client(GET * 3)
    for data in [reply * 3] if in_one_read else [reply] * 3:
        driver.service(data)
    assert driver.over is (Reset if in_one_read else None)


def test_an_empty_compressed_stream_keeps_its_length() -> None:
    reply = response(b"", EVENT_STREAM, GZIP)
    assert exchange(EngineDriver([fault("latency", latencyMs=100, everyEvent=True)]), reply=reply) == reply


def test_only_a_limited_number_of_events_of_one_read_are_delayed_separately() -> None:
    content = EVENTS[0] * (10 * MAX_DELAYED_EVENTS)
    driver = EngineDriver([fault("latency", latencyMs=1, everyEvent=True)])
    exchange(driver, reply=response(gzip.compress(content), EVENT_STREAM, GZIP))
    driver.advance((MAX_DELAYED_EVENTS + 1) / 1000)
    assert parse_response(driver.sent[DOWNSTREAM])[2] == content


# ---- Error events


@pytest.mark.parametrize("reply", [PLAIN_STREAM, COMPRESSED_STREAM], ids=["plain", "compressed"])
@settings(max_examples=20)
@given(offsets=st.lists(st.integers(0, 500), max_size=9), event_count=st.integers(0, len(EVENTS) - 1))
def test_a_stream_ends_with_one_error_event(reply: bytes, offsets: list[int], event_count: int) -> None:
    abort = fault("http_abort", afterBytes=0, afterEvents=event_count, ending="error", provider="anthropic")
    driver = EngineDriver([abort])
    status, _, body, rest = parse_response(receive(driver, reply, offsets))
    events, _, error = body.partition(b"event: error\ndata: ")
    assert (status, events, rest, driver.over) == (200, b"".join(EVENTS[:event_count]), b"", None)
    assert json.loads(error)["error"]["type"] == "overloaded_error"
    assert abort.effect.report() == {"affected": 1, "responses": 1}


@pytest.mark.parametrize(
    ("provider", "path", "prefix", "field", "value"),
    [
        ("anthropic", "/v1/messages", b"event: error\ndata: ", "type", "rate_limit_error"),
        ("openai", "/v1/chat/completions", b"data: ", "code", "rate_limit_exceeded"),
        ("openai", "/v1/responses?api-version=1", b"event: error\ndata: ", "code", "rate_limit_exceeded"),
        ("gemini", "/v1beta/models/a:streamGenerateContent", b"", "status", "RESOURCE_EXHAUSTED"),
    ],
)
def test_each_api_has_its_error_event(provider: str, path: str, prefix: bytes, field: str, value: str) -> None:
    driver = EngineDriver([fault("http_abort", afterBytes=0, ending="error", provider=provider, statusCode=429)])
    body = parse_response(exchange(driver, request("POST", path), PLAIN_STREAM))[2]
    assert body.startswith(prefix + b"{")
    assert json.loads(body.removeprefix(prefix))["error"][field] == value
    assert exchange(driver) == response(), "a response that is no stream passes"


def test_a_stream_gets_no_error_event_after_the_fault_has_ended() -> None:
    driver = EngineDriver([fault("http_abort", afterBytes=0, afterEvents=5, ending="error", provider="openai")])
    first_part, second_part = split_at(PLAIN_STREAM, [PLAIN_STREAM.index(b"data: 0")])
    exchange(driver, reply=first_part)
    driver.set_faults()
    driver.service(second_part)
    assert parse_response(driver.sent[DOWNSTREAM])[2] == b"".join(EVENTS)


@pytest.mark.parametrize(
    "fields",
    [
        {"ending": "error"},
        {"provider": "openai"},
        {"status_code": 500},
        {"ending": "error", "provider": "openai", "after_bytes": 1},
    ],
)
def test_an_error_event_needs_consistent_parameters(fields: dict[str, Any]) -> None:
    assert HttpAbortParameters(**fields).validate() is not None


# ---- JSON lines

JSON_LINES = [b'{"word": 0}\n', b'{"word": 1}\r\n', b'\n{"word": 2}\n', b'{"word": 3}\n', b'{"done": true}\n']
NDJSON = "Content-Type: application/x-ndjson"
JSON_CONTENT = b"".join(JSON_LINES)
JSON_STREAMS = {
    "chunks that split lines": chunked_response(JSON_CONTENT, NDJSON),
    "compressed": chunked_response(gzip.compress(JSON_CONTENT), NDJSON, GZIP),
    "until closed": b"HTTP/1.1 200 OK\r\n%s\r\n\r\n%s" % (NDJSON.encode(), JSON_CONTENT),
}


def content_so_far(driver: EngineDriver) -> bytes:
    head, _, body = driver.sent[DOWNSTREAM].partition(b"\r\n\r\n")
    if b"chunked" not in head:
        return body
    content = b""
    while body and not body.startswith(b"0\r\n"):
        size, _, body = body.partition(b"\r\n")
        content += body[: int(size, 16)]
        body = body[int(size, 16) + 2 :]
    return content


@pytest.mark.parametrize("name", JSON_STREAMS)
@pytest.mark.parametrize("ending", ["reset", "close", "complete", "stall"])
@settings(max_examples=20)
@given(offsets=st.lists(st.integers(0, 500), max_size=9))
def test_a_stream_ends_after_some_json_lines(name: str, ending: str, offsets: list[int]) -> None:
    driver = EngineDriver([fault("http_abort", afterBytes=0, afterEvents=3, ending=ending)])
    driver.client(GET)
    for piece in split_at(JSON_STREAMS[name], offsets):
        if driver.over is None:
            driver.service(piece)
    assert content_so_far(driver) == b"".join(JSON_LINES[:3])


@pytest.mark.parametrize("name", JSON_STREAMS)
@settings(max_examples=20)
@given(offsets=st.lists(st.integers(0, 500), max_size=9))
def test_each_json_line_is_late(name: str, offsets: list[int]) -> None:
    driver = EngineDriver([fault("latency", latencyMs=100, everyEvent=True)])
    receive(driver, JSON_STREAMS[name], offsets)
    for count in range(len(JSON_LINES) + 1):
        assert content_so_far(driver).strip() == b"".join(JSON_LINES[:count]).strip()
        driver.advance(0.1)


@pytest.mark.parametrize(
    "subtype", ["ndjson", "X-NDJSON; charset=utf-8", "jsonl", "x-jsonlines", "json-seq", "stream+json", "x-json-stream"]
)
def test_the_media_types_of_json_lines_are_recognized(subtype: str) -> None:
    driver = EngineDriver([fault("http_abort", afterBytes=0, afterEvents=1, ending="complete")])
    exchange(driver, reply=chunked_response(JSON_CONTENT, f"Content-Type: application/{subtype}"))
    assert content_so_far(driver) == JSON_LINES[0]


def test_json_lines_get_no_server_sent_error_event() -> None:
    abort = fault("http_abort", afterBytes=0, afterEvents=1, ending="error", provider="openai")
    exchange(EngineDriver([abort]), reply=chunked_response(JSON_CONTENT, NDJSON))
    assert abort.effect.report() == {"affected": 0, "unmatched": 1}
