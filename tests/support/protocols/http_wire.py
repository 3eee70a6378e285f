"""Builds, splits, exchanges and strictly parses HTTP/1.1 messages as bytes."""

import itertools
from collections.abc import Sequence

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from tests.support.proxy.engine_driver import EngineDriver
from tests.support.proxy.process_driver import request

GET = request("GET", "/")
BODY = b"0123456789" * 30


def response(body: bytes = BODY, *headers: str, status: str = "200 OK") -> bytes:
    lines = "".join(f"{line}\r\n" for line in headers).encode()
    return b"HTTP/1.1 %s\r\n%sContent-Length: %d\r\n\r\n%s" % (status.encode(), lines, len(body), body)


def chunked(body: bytes, size: int = 7) -> bytes:
    chunks = [body[start : start + size] for start in range(0, len(body), size)]
    head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
    return head + b"".join(b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in chunks) + b"0\r\nX-Trailer: 1\r\n\r\n"


def parse_response(data: bytes, method: str = "GET") -> tuple[int, dict[str, str], bytes, bytes]:
    """Parse a response strictly, and return its status, headers, body and the bytes that follow it."""
    head, _, rest = data.partition(b"\r\n\r\n")
    status_line, *lines = head.decode().split("\r\n")
    headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
    assert len(headers) == len(lines)
    if headers.get("transfer-encoding") == "chunked":
        body = b""
        while True:
            size, _, rest = rest.partition(b"\r\n")
            if int(size, 16) == 0:
                assert rest.startswith(b"\r\n") or b"\r\n\r\n" in rest
                return (
                    int(status_line.split()[1]),
                    headers,
                    body,
                    rest.partition(b"\r\n\r\n" if rest[:2] != b"\r\n" else b"\r\n")[2],
                )
            body += rest[: int(size, 16)]
            assert rest[int(size, 16) :].startswith(b"\r\n")
            rest = rest[int(size, 16) + 2 :]
    length = 0 if method == "HEAD" else int(headers["content-length"])
    assert len(rest) >= length
    return int(status_line.split()[1]), headers, rest[:length], rest[length:]


def exchange(driver: EngineDriver, sent: bytes = GET, reply: bytes | None = None) -> bytes:
    """Send a request, respond if it reaches the upstream, and return what the client received."""
    downstream_offset = len(driver.sent[DOWNSTREAM])
    upstream_offset = len(driver.sent[UPSTREAM])
    driver.client(sent)
    if len(driver.sent[UPSTREAM]) > upstream_offset:
        driver.service(response() if reply is None else reply)
    return driver.sent[DOWNSTREAM][downstream_offset:]


def split_at(data: bytes, places: Sequence[int]) -> list[bytes]:
    """Split data into nonempty pieces at the given offsets, which wrap around at its end."""
    boundaries = sorted({offset % (len(data) + 1) for offset in places} | {0, len(data)})
    return [data[start:end] for start, end in itertools.pairwise(boundaries) if start < end]
