"""What the benchmark of the proxy sends: a service, and closed loops and bulk against it, on uvloop."""

from __future__ import annotations

import asyncio
import itertools
import random
import ssl
import sys
import time
from collections.abc import Callable
from typing import cast

REQUEST = b"GET /item/42 HTTP/1.1\r\nHost: localhost:8080\r\nUser-Agent: bench/1\r\nAccept: */*\r\n\r\n"
BODY = b"x" * 64
RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n%s" % (len(BODY), BODY)
ID = b"0" * 32
"""Stands for a number that is new in each message."""
REQUEST_WITH_ID = REQUEST[:-2] + b"traceparent: 00-%s-00f067aa0ba902b7-01\r\n\r\n" % ID
RESPONSE_WITH_ID = RESPONSE.replace(b"\r\n", b"\r\nX-Request-Id: %s\r\n" % ID, 1)
CUT = b"|cut|"
"""Where a message is cut in two, each half with a read of its own."""
REQUEST_IN_PARTS = REQUEST_WITH_ID.replace(b"GET", b"POST", 1)[:-2] + b"Content-Length: 2\r\n\r\n" + CUT + b"{}"
RESPONSE_IN_PARTS = RESPONSE_WITH_ID.replace(BODY, CUT + BODY)
PLAIN_REQUEST = b"\x00" + REQUEST[1:]
PLAIN_RESPONSE = b"\x00" + RESPONSE[1:]
ECHO = b"E" * 64
BULK = b"B" * (256 * 1024)
_CONNECTS = 64  # at a time
_PATIENCE = 30.0
_numbers = itertools.count(1)


def numbered(message: bytes) -> bytes:
    """The message with an id of its own, if it has a place for one."""
    return message.replace(ID, b"%032x" % next(_numbers)) if ID in message else message


def sent(transport: asyncio.Transport, message: bytes) -> None:
    """Send a message, its second half in the next turn of the loop."""
    first, _, second = message.partition(CUT)
    transport.write(first)
    if second:
        asyncio.get_running_loop().call_soon(transport.write, second)


class ServiceSide(asyncio.Protocol):
    """Answers each whole request; echoes what begins with `E`; sends bulk to what begins with `B`."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.bulk = False

    def data_received(self, data: bytes) -> None:
        if data[:1] == b"E":
            self.transport.write(data)
        elif data[:1] == b"B":
            self.resume_writing()
        elif data[:1] in b"P{":
            if data[-1:] == b"}":  # the body has come
                sent(self.transport, numbered(RESPONSE_IN_PARTS))
        elif b"traceparent" in data:
            self.transport.write(numbered(RESPONSE_WITH_ID))
        else:
            self.transport.write(RESPONSE if data[:1] == b"G" else PLAIN_RESPONSE)

    def pause_writing(self) -> None:
        self.bulk = False

    def resume_writing(self) -> None:
        self.bulk = True
        while self.bulk and not self.transport.is_closing():
            self.transport.write(BULK)


class Load(asyncio.Protocol):
    """Sends a message, waits for `size` bytes and a pause, and sends it again. Pauses are drawn, with this mean in
    seconds: after equal ones requests that once met would stay together, and wait for each other."""

    def __init__(self, message: bytes, size: int, times: list[float], pause: float = 0.0) -> None:
        self.message = message
        self.size = size
        self.times = times
        self.pause = pause
        self.missing = size
        self.answered = self.broken = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.send()

    def send(self) -> None:
        if not self.transport.is_closing():
            message = numbered(self.message)
            self.missing, self.sent = self.size, time.perf_counter()
            sent(self.transport, message)

    def data_received(self, data: bytes) -> None:
        self.missing -= len(data)
        if self.missing <= 0:
            self.answered = True
            self.times.append(time.perf_counter() - self.sent)
            if self.pause:
                asyncio.get_running_loop().call_later(self.pause * random.uniform(0.5, 1.5), self.send)
            else:
                self.send()

    def connection_lost(self, exc: Exception | None) -> None:
        self.broken = True


class Drain(asyncio.BufferedProtocol):
    """Asks for bulk and counts it; the last arrival is remembered, so that a rate is not that of half a chunk."""

    def __init__(self) -> None:
        self.received = 0
        self.at = 0.0
        self.began = asyncio.Event()
        self._buffer = bytearray(1 << 20)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast(asyncio.Transport, transport).write(b"B")

    def get_buffer(self, sizehint: int) -> bytearray:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self.received += nbytes
        self.began.set()
        self.at = time.perf_counter()


class RelaySide(asyncio.Protocol):
    """One end of a bare relay: what a proxy on this loop costs at least."""

    def __init__(self, service: int, client: RelaySide | None = None) -> None:
        """`service`: the port to which it leads; `client`: the other end, if this one is the service's."""
        self.service = service
        self.other = client
        self.early: list[bytes] = []
        self.write: Callable[[bytes], None] = self.early.append

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        if self.other is None:
            self.reaching = asyncio.get_running_loop().create_task(self.reach())
            return
        self.other.other, self.write, self.other.write = self, self.other.transport.write, self.transport.write
        self.transport.writelines(self.other.early)

    async def reach(self) -> None:
        """Connect to the service."""
        await asyncio.get_running_loop().create_connection(lambda: RelaySide(0, self), "127.0.0.1", self.service)

    def data_received(self, data: bytes) -> None:
        self.write(data)

    def connection_lost(self, exc: Exception | None) -> None:
        if self.other is not None:
            self.other.transport.abort()


async def serve(relayed: int | None = None, certificate: str | None = None) -> None:
    """The service process, over TLS if it has a certificate, or a bare relay to the service at this port; prints its
    port."""
    loop = asyncio.get_running_loop()
    side = ServiceSide if relayed is None else lambda: RelaySide(relayed)
    tls = None
    if certificate is not None:
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(certificate)
    server = await loop.create_server(side, "127.0.0.1", 0, backlog=1024, ssl=tls)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


async def opened(
    port: int,
    connections: int,
    message: bytes,
    size: int,
    times: list[float],
    *,
    spread: float = 0,
    pause: float = 0,
    tls: ssl.SSLContext | None = None,
) -> list[Load]:
    """So many loops, begun over `spread` seconds, each with a pause after each round trip; all have had an answer, for
    a proxy still connects when its client has been connected. Those that wait very long are told on stderr.
    """
    loop = asyncio.get_running_loop()
    found: list[Load] = []
    while len(found) < connections:
        count = 1 if spread else min(_CONNECTS, connections - len(found))
        made = [
            loop.create_connection(lambda: Load(message, size, times, pause), "127.0.0.1", port, ssl=tls)
            for _ in range(count)
        ]
        found += [protocol for _, protocol in await asyncio.gather(*made)]
        if spread:
            await asyncio.sleep(spread / connections)
    end = time.monotonic() + _PATIENCE
    while not all(each.answered for each in found):
        if time.monotonic() > end:
            missing = sum(not each.answered for each in found)
            print(f"{missing} of {connections} connections had no answer in {_PATIENCE:g} s", file=sys.stderr)
            break
        await asyncio.sleep(0.01)
    return found


async def close(loops: list[Load]) -> None:
    """End them. Raises SystemExit if one had ended by itself: then nothing else is true, either."""
    broken = sum(each.broken for each in loops)
    for each in loops:
        each.transport.abort()
    await asyncio.sleep(0.05)
    if broken:
        raise SystemExit(f"{broken} of {len(loops)} connections broke")


async def load(
    port: int,
    connections: int,
    seconds: float,
    message: bytes,
    size: int,
    *,
    spread: float = 0,
    pause: float = 0,
    cpu: Callable[[], float] = float,
    tls: ssl.SSLContext | None = None,
) -> tuple[list[float], float]:
    """Round-trip times, in seconds, of a closed loop on so many connections; see `opened`. And what `cpu` has grown by
    meanwhile."""
    times: list[float] = []
    loops = await opened(port, connections, message, size, times, spread=spread, pause=pause, tls=tls)
    await asyncio.sleep(seconds / 10)
    times.clear()
    before = cpu()
    await asyncio.sleep(seconds)
    result = list(times), cpu() - before
    await close(loops)
    return result


async def bulk(port: int, seconds: float, warm_up: float | None = None) -> tuple[float, int]:
    """Bytes a second from the service on one connection, and all bytes that came."""
    transport, drain = await asyncio.get_running_loop().create_connection(Drain, "127.0.0.1", port)
    async with asyncio.timeout(10):
        await drain.began.wait()
    await asyncio.sleep(seconds / 10 if warm_up is None else warm_up)
    before = drain.received
    begin = drain.at
    await asyncio.sleep(seconds)
    rate = (drain.received - before) / max(drain.at - begin, 1e-9)
    transport.abort()
    await asyncio.sleep(0.05)
    return rate, drain.received
