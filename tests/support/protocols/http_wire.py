"""Requests and responses of HTTP, as bytes: made, cut, exchanged, and read as a strict client does."""

from __future__ import annotations

import itertools
from collections.abc import Sequence

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from tests.support.proxy.engine_driver import Driver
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


def read(data: bytes, method: str = "GET") -> tuple[int, dict[str, str], bytes, bytes]:
    """(status, headers, body, what follows) of a response as a strict client reads it."""
    head, _, rest = data.partition(b"\r\n\r\n")
    first, *lines = head.decode().split("\r\n")
    headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
    assert len(headers) == len(lines)
    if headers.get("transfer-encoding") == "chunked":
        body = b""
        while True:
            size, _, rest = rest.partition(b"\r\n")
            if int(size, 16) == 0:
                assert rest.startswith(b"\r\n") or b"\r\n\r\n" in rest
                return (
                    int(first.split()[1]),
                    headers,
                    body,
                    rest.partition(b"\r\n\r\n" if rest[:2] != b"\r\n" else b"\r\n")[2],
                )
            body += rest[: int(size, 16)]
            assert rest[int(size, 16) :].startswith(b"\r\n")
            rest = rest[int(size, 16) + 2 :]
    length = 0 if method == "HEAD" else int(headers["content-length"])
    assert len(rest) >= length
    return int(first.split()[1]), headers, rest[:length], rest[length:]


def exchange(driver: Driver, sent: bytes = GET, reply: bytes | None = None) -> bytes:
    """One request and its response; what the client got."""
    before, seen = len(driver.sent[DOWNSTREAM]), len(driver.sent[UPSTREAM])
    driver.client(sent)
    if len(driver.sent[UPSTREAM]) > seen:
        driver.service(response() if reply is None else reply)
    return driver.sent[DOWNSTREAM][before:]


def cuts(data: bytes, places: Sequence[int]) -> list[bytes]:
    ends = sorted({place % (len(data) + 1) for place in places} | {0, len(data)})
    return [data[a:b] for a, b in itertools.pairwise(ends) if a < b]
