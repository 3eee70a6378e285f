"""Tests that unusual HTTP messages reach the service unchanged, whichever fault is active."""

import asyncio
from pathlib import Path

import pytest

from raftchaos.common import limits
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.protocols.http1.framing import UNPARSED_OTHER_COUNTER
from raftchaos.proxy.results.coverage import MissCause, miss_cause
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from raftchaos.proxy.wire.http1 import AmbiguousLengthError, AmbiguousLineEndingError, HeadTooLongError
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.process_driver import ProxyProcessDriver, listener

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
ORDERS = b"GET /orders HTTP/1.1\r\nHost: shop\r\n\r\n"


def head(*lines: bytes, first: bytes = b"POST /a HTTP/1.1", end: bytes = b"\r\n") -> bytes:
    return end.join([first, b"Host: shop", *lines, b"", b""])


CHUNKS = b"0\r\n\r\n"
CHUNKED = b"Transfer-Encoding: chunked"
LENGTH = b"Content-Length: %d" % len(ORDERS)
LENGTH_SIX = b"Content-Length: 6"

AMBIGUOUS = {
    # Both a length and chunks, in either order
    "length, chunks": head(LENGTH, CHUNKED) + CHUNKS,
    "chunks, length": head(CHUNKED, LENGTH_SIX) + CHUNKS,
    "chunks of 1.0": head(CHUNKED, first=b"POST /a HTTP/1.0") + CHUNKS,
    # Lengths that differ or are not plain numbers
    "two lengths": head(b"Content-Length: 0", LENGTH),
    "two in one": head(b"Content-Length: 0, 37"),
    "plus": head(b"Content-Length: +0"),
    "minus": head(b"Content-Length: -0"),
    "hexadecimal": head(b"Content-Length: 0x0"),
    "a word behind": head(b"Content-Length: 0 a"),
    "a gap within": head(b"Content-Length: 0 0"),
    "a fraction": head(b"Content-Length: 0.0"),
    "no length": head(b"Content-Length:"),
    "quotes": head(b'Content-Length: "0"'),
    # Unusual header names
    "blank before the colon": head(b"Content-Length : 0"),
    "tab before the colon": head(b"Transfer-Encoding\t: chunked") + CHUNKS,
    "underscore": head(b"Content_Length: 0"),
    "a blank in the name": head(b"Transfer Encoding: chunked") + CHUNKS,
    "a zero in the name": head(b"Transfer-Encoding\0: chunked") + CHUNKS,
    "no colon": head(b"Content-Length 0"),
    # Transfer codings
    "unknown coding": head(b"Transfer-Encoding: xchunked") + CHUNKS,
    "identity": head(b"Transfer-Encoding: identity"),
    "chunked twice": head(CHUNKED, CHUNKED) + CHUNKS,
    "chunked, identity": head(b"Transfer-Encoding: chunked, identity") + CHUNKS,
    "identity, chunked": head(b"Transfer-Encoding: identity, chunked") + CHUNKS,
    "another beside it": head(CHUNKED, b"Transfer-Encoding: x") + CHUNKS,
    "quoted coding": head(b'Transfer-Encoding: "chunked"') + CHUNKS,
    "semicolon": head(b"Transfer-Encoding: chunked;a") + CHUNKS,
    "tab": head(b"Transfer-Encoding:\tchunked") + CHUNKS,
    "vertical tab": head(b"Transfer-Encoding: \x0bchunked") + CHUNKS,
    "form feed behind": head(b"Transfer-Encoding: chunked\x0c") + CHUNKS,
    # Line endings and folding
    "folded coding": head(b"Transfer-Encoding:\r\n chunked") + CHUNKS,
    "folded behind": head(b"Transfer-Encoding: chunked\r\n , identity") + CHUNKS,
    "hidden in a fold": head(b"X: a\r\n Transfer-Encoding: chunked") + CHUNKS,
    "first line folded": b"POST /a HTTP/1.1\r\n Content-Length: 0\r\n\r\n",
    "length behind a line feed": head(b"X: a\nContent-Length: 0"),
    "coding behind a line feed": head(b"X: a\nTransfer-Encoding: chunked") + CHUNKS,
    "length behind a carriage return": head(b"X: a\rContent-Length: 0"),
    "carriage return within": head(b"X: a\rb"),
    "two carriage returns": head(b"X: a\r"),
    "zero within": head(b"X: a\0b"),
    "blank line of line feeds": b"GET /a HTTP/1.1\r\nHost: shop\n\n",
    "line feeds alone": head(first=b"GET /a HTTP/1.1", end=b"\n"),
    # Chunk framing
    "size with a sign": head(CHUNKED) + b"+0\r\n\r\n",
    "size with 0x": head(CHUNKED) + b"0x0\r\n\r\n",
    "line feed after a size": head(CHUNKED) + b"0\n\r\n",
    "line feed in an extension": head(CHUNKED) + b"2;a\nxx\r\n0\r\n\r\n",
    "carriage return in an extension": head(CHUNKED) + b"0;a\rb\r\n\r\n",
    "chunk longer than its size": head(CHUNKED) + b"1\r\nab\r\n0\r\n\r\n",
    "line feed after a chunk": head(CHUNKED) + b"1\r\na\n0\r\n\r\n",
    "size too large": head(CHUNKED) + b"f" * 16 + b"1\r\n",
    "line feed after the last chunk": head(CHUNKED) + b"0\r\n\n",
}
"""Messages whose end two parsers may disagree on, so that the following data may be part of them."""

UNAMBIGUOUS = {
    "plain": head(first=b"GET /a HTTP/1.1"),
    "unknown method": head(first=b"LIST /v1/secret HTTP/1.1"),
    "another": head(first=b"BAN / HTTP/1.1"),
    "made up": head(first=b"X-FLUSH~1 / HTTP/1.1"),
    "raw UTF-8": head(first="GET /café?q=ü HTTP/1.1".encode()),
    "blanks in the path": head(first=b"GET /my file HTTP/1.1"),
    "absolute": head(first=b"GET http://shop/a HTTP/1.1"),
    "asterisk": head(first=b"OPTIONS * HTTP/1.1"),
    "kept 1.0": head(b"Connection: keep-alive", first=b"GET /a HTTP/1.0"),
    "same length twice": head(b"Content-Length: 2", b"content-length: 2") + b"ab",
    "same length in one line": head(b"Content-Length: 2, 2") + b"ab",
    "no blank after the colon": head(b"Content-Length:2") + b"ab",
    "blank behind": head(b"Content-Length: 2 ") + b"ab",
    "extension": head(CHUNKED) + b"2;a=b\r\nab\r\n0\r\nX: y\r\n\r\n",
    "compressed": head(b"Transfer-Encoding: gzip, Chunked") + b"2\r\nab\r\n0\r\n\r\n",
    "folded": head(b"X: a\r\n b", first=b"GET /a HTTP/1.1"),
    "blank before a colon": head(b"X : a", first=b"GET /a HTTP/1.1"),
    "empty lines after it": head(LENGTH_SIX) + b"abcdef\r\n\r\n",
    "other names": head(b"X-Content-Length: 9", b"Content-Length-Limit: 9", first=b"GET /a HTTP/1.1"),
    "long": head(b"X: " + b"a" * 100_000, first=b"GET /a HTTP/1.1"),
}
"""Messages whose end all parsers agree on."""


@pytest.mark.parametrize("size", [1 << 20, 7])
def test_data_that_may_belong_to_an_ambiguous_message_is_never_removed(size: int) -> None:
    for name, shape in AMBIGUOUS.items():
        sent = shape + ORDERS
        kinds = {"http_error": {}, "http_modify": {"direction": "upstream"}}
        driver = EngineDriver(
            [fault(kind, match={"path": "/orders"}, **parameters) for kind, parameters in kinds.items()]
        )
        for start in range(0, len(sent), size):
            driver.client(sent[start : start + size])
        assert driver.sent == [sent, b""], name
        assert driver.over is None, name


@pytest.mark.parametrize("shape", ["line feeds alone", "blank line of line feeds"])
def test_a_request_is_not_answered_if_more_may_belong_to_it(shape: str) -> None:
    driver = EngineDriver([fault("http_error")])
    driver.client(AMBIGUOUS[shape] + ORDERS)
    assert driver.sent == [AMBIGUOUS[shape] + ORDERS, b""]


@pytest.mark.parametrize("size", [1 << 20, 7])
def test_requests_after_any_unambiguous_request_are_affected(size: int) -> None:
    for name, shape in UNAMBIGUOUS.items():
        error = fault("http_error", match={"path": "/orders"}, statusCode=503)
        driver = EngineDriver([error])
        sent = shape + ORDERS
        for start in range(0, len(sent), max(size, len(shape) // 100)):
            driver.client(sent[start : start + max(size, len(shape) // 100)])
        driver.service(OK)
        driver.client(ORDERS)
        assert driver.sent[UPSTREAM] == shape, name
        assert driver.sent[DOWNSTREAM].count(b"HTTP/1.1 503") == 2, name
        assert error.effect.report()["affected"] == 2, name


@pytest.mark.parametrize(
    "reply",
    [
        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
        b"HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
        b"HTTP/1.1 204 No Content\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: Identity\r\nContent-Length: 2\r\n\r\nok",
        b"HTTP/1.1 200\r\nContent-Length: 2\r\n\r\nok",
        b"HTTP/1.1 200 fine, thanks\r\ncontent-length:2\r\n\r\nok",
        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 2\r\n\r\nok",
        b"HTTP/1.1 200 OK\nContent-Length: 2\n\nok",
        b"HTTP/1.1 200 OK\r\nX: a\r\n b\r\nContent-Length: 2\r\n\r\nok\r\n",
        b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 100 Continue\r\n\r\n" + OK,
    ],
)
@pytest.mark.parametrize("cut", [True, False])
def test_requests_after_any_response_are_affected(reply: bytes, cut: bool) -> None:
    change = fault("http_modify", match={"path": "/else"}, setHeaders={"A": "b"})
    driver = EngineDriver([fault("http_error", match={"path": "/orders"}, statusCode=503), change])
    driver.client(head(first=b"GET /a HTTP/1.1"))
    for part in [reply[:40], reply[40:]] if cut else [reply]:
        driver.service(part)
    assert driver.sent[DOWNSTREAM] == reply
    driver.client(ORDERS)
    assert driver.sent[DOWNSTREAM].startswith(reply + b"HTTP/1.1 503")


def test_a_request_that_ends_its_lines_with_line_feeds_is_answered() -> None:
    health = b"GET /health HTTP/1.0\n\n"
    error = fault("http_error", match={"path": "/orders"}, statusCode=503)
    driver = EngineDriver([error])
    driver.client(health)
    assert driver.sent[UPSTREAM] == health
    driver.service(OK)
    driver.client(ORDERS)
    assert driver.sent == [health, OK + driver.sent[DOWNSTREAM][len(OK) :]]
    assert error.effect.report()["affected"] == 1


def test_nonstandard_messages_are_left_unchanged_and_counted() -> None:
    for direction, side in (("upstream", UPSTREAM), ("downstream", DOWNSTREAM)):
        change = fault("http_modify", direction=direction, setHeaders={"A": "b"})
        driver = EngineDriver([change])
        sent = [b"GET / HTTP/1.1\nHost: shop\n\n", b"HTTP/1.1 200 OK\nContent-Length: 2\n\nok"]
        driver.client(sent[UPSTREAM])
        driver.service(sent[DOWNSTREAM])
        assert driver.sent[side] == sent[side]
        assert change.effect.report() == {"affected": 0, "ambiguous_head": 1}


@pytest.mark.parametrize("is_active", [True, False])
def test_what_comes_after_a_refused_expectation_may_be_a_body_or_a_request(is_active: bool) -> None:
    error = fault("http_error", match={"path": "/orders"})
    driver = EngineDriver([error] if is_active else [])
    driver.client(head(LENGTH_SIX, b"Expect: 100-continue"))
    driver.service(b"HTTP/1.1 417 Expectation Failed\r\nContent-Length: 0\r\n\r\n")
    driver.set_faults(error)
    driver.client(b"GET /o" + ORDERS)
    assert driver.sent[UPSTREAM].endswith(b"GET /o" + ORDERS)
    assert error.effect.report()["ambiguous_length"] == 1


PROXY_HEADERS = {
    "1": b"PROXY TCP4 192.0.2.7 192.0.2.1 51000 80\r\n",
    "1, unknown": b"PROXY UNKNOWN\r\n",
    "2": b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c" + b"\xc0\0\2\7\xc0\0\2\1\xc7\x38\0\x50",
}


@pytest.mark.parametrize("sender", PROXY_HEADERS)
@pytest.mark.parametrize("size", [1 << 20, 7])
def test_requests_after_a_proxy_protocol_header_are_affected(sender: str, size: int) -> None:
    """The balancer sends a header of HAProxy's PROXY protocol before the first request."""
    driver = EngineDriver([fault("http_error", match={"path": "/orders"})])
    sent = PROXY_HEADERS[sender] + head(first=b"GET /a HTTP/1.1")
    for start in range(0, len(sent), size):
        driver.client(sent[start : start + size])
    assert driver.sent[UPSTREAM] == sent
    driver.service(OK)
    driver.client(ORDERS)
    assert driver.sent[DOWNSTREAM].startswith(OK + b"HTTP/1.1 503")


def test_a_short_command_of_another_protocol_is_forwarded_at_once() -> None:
    driver = EngineDriver([fault("http_error")])
    driver.client(b"RUOK")
    assert driver.sent[UPSTREAM] == b"RUOK"


def test_unparsed_requests_are_counted_with_the_reason() -> None:
    error = fault("http_error", match={"path": "/orders"})
    driver = EngineDriver([error])
    driver.client(AMBIGUOUS["length, chunks"])
    driver.service(OK)
    for _ in range(3):
        driver.client(ORDERS)
        driver.service(OK)
    assert error.effect.report() == {"affected": 0, "ambiguous_length": 4}
    later = fault("http_error")
    driver.set_faults(later)
    driver.client(ORDERS)
    assert later.effect.report() == {"affected": 0, "ambiguous_length": 1}


def test_a_run_keeps_each_reason() -> None:
    for reason in (
        AmbiguousLengthError.counter,
        AmbiguousLineEndingError.counter,
        HeadTooLongError.counter,
        UNPARSED_OTHER_COUNTER,
    ):
        assert len(reason) <= limits.MAX_EFFECT_NAME_LENGTH, "a longer name would be dropped silently"
        assert miss_cause(reason) is MissCause(reason)


@pytest.mark.parametrize(
    "line", [b"GET%s/", b"GET /%s", b"GET / HTTP/1.1\r\nX%s", b"GET / HTTP/1.1\r\nContent-Length: 1%s"]
)
def test_a_long_run_of_blanks_costs_no_more_than_other_bytes(line: bytes) -> None:
    """A regular expression that backtracks at each blank would take minutes."""
    driver = EngineDriver([fault("http_error", match={"header": {"a": "b"}})])
    sent = line % (b" " * 200_000) + b"\r\n\r\n"
    driver.client(sent)
    assert driver.sent[UPSTREAM] == sent


async def test_every_shape_reaches_a_real_service_as_it_was_sent(tmp_path: Path) -> None:
    received: asyncio.Queue[bytes] = asyncio.Queue()

    async def record(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await received.put(await reader.read())
        writer.close()

    process = ProxySupervisor(tmp_path / "proxy.sock", SystemClock(), log_path=tmp_path / "log")
    await process.start()
    try:
        async with (
            ProxyProcessDriver.open(process) as driver,
            await asyncio.start_server(record, "127.0.0.1", 0) as server,
        ):
            sock = listener()
            listen, service = (f"127.0.0.1:{endpoint.getsockname()[1]}" for endpoint in (sock, server.sockets[0]))
            await process.add_proxy(ProxySpec("recorded", listen, service), sock)
            driver.ports["recorded"] = sock.getsockname()[1]
            for is_active in (False, True):
                if is_active:
                    await driver.inject("http_error", "recorded", match={"path": "/else"})
                for name, shape in (AMBIGUOUS | UNAMBIGUOUS).items():
                    _, writer = await driver.connect("recorded")
                    writer.write(shape + ORDERS)
                    writer.write_eof()
                    async with asyncio.timeout(20):
                        assert await received.get() == shape + ORDERS, (name, is_active)
            await process.remove_proxy("recorded")
            sock.close()
    finally:
        await process.stop()
