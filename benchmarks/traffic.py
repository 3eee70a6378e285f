"""The traffic of the proxy benchmark: a service, closed-loop clients and bulk transfers, on uvloop."""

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
"""The placeholder for an ID that is unique in each message."""
REQUEST_WITH_ID = REQUEST[:-2] + b"traceparent: 00-%s-00f067aa0ba902b7-01\r\n\r\n" % ID
RESPONSE_WITH_ID = RESPONSE.replace(b"\r\n", b"\r\nX-Request-Id: %s\r\n" % ID, 1)
CUT = b"|cut|"
"""The marker at which a message is split into two separate writes."""
REQUEST_IN_PARTS = REQUEST_WITH_ID.replace(b"GET", b"POST", 1)[:-2] + b"Content-Length: 2\r\n\r\n" + CUT + b"{}"
RESPONSE_IN_PARTS = RESPONSE_WITH_ID.replace(BODY, CUT + BODY)
PLAIN_REQUEST = b"\x00" + REQUEST[1:]
PLAIN_RESPONSE = b"\x00" + RESPONSE[1:]
REDIS_SET = b"*3\r\n$3\r\nSET\r\n$7\r\ncart:17\r\n$5\r\napple\r\n"
POSTGRESQL_STARTUP = b"\0\0\0\x13\0\3\0\0user\0shop\0\0"
POSTGRESQL_READY = b"Z\0\0\0\5I"
POSTGRESQL_UPDATE = b"UPDATE carts SET total = total + 5 WHERE name = '%s'\0" % ID
ECHO = b"E" * 64
BULK = b"B" * (256 * 1024)
_CONCURRENT_CONNECTS = 64
_TIMEOUT_SECONDS = 30.0
_numbers = itertools.count(1)


def with_unique_id(message: bytes) -> bytes:
    """Replace the message's ID placeholder, if any, with a unique ID."""
    return message.replace(ID, b"%032x" % next(_numbers)) if ID in message else message


def postgresql_message(kind: bytes, body: bytes) -> bytes:
    """Return a message of PostgreSQL's protocol."""
    return kind + (4 + len(body)).to_bytes(4) + body


def postgresql_response(data: bytes) -> bytes:
    """Answer the startup message or an UPDATE. Any other query gets a syntax error that quotes it."""
    if data == POSTGRESQL_STARTUP:
        message = postgresql_message(b"R", bytes(4))
    elif data[5:11] == b"UPDATE":
        message = postgresql_message(b"C", b"UPDATE 1\0")
    else:
        message = postgresql_message(b"E", b'SERROR\0VERROR\0C42601\0Msyntax error at or near "%s"\0\0' % data[5:-1])
    return message + POSTGRESQL_READY


def send_message(transport: asyncio.Transport, message: bytes) -> None:
    """Send a message. The part after `CUT` is sent in the next iteration of the event loop."""
    first, _, second = message.partition(CUT)
    transport.write(first)
    if second:
        asyncio.get_running_loop().call_soon(transport.write, second)


class ServiceSide(asyncio.Protocol):
    """The service. It answers requests, echoes data that starts with `E`, and streams bulk data after `B`.

    It also stands in for PostgreSQL, and for a Redis server that receives only `REDIS_SET`.
    """

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.bulk = False
        self.redis_bytes = 0

    def data_received(self, data: bytes) -> None:
        if self.redis_bytes or data[:1] == b"*":
            answered_commands = self.redis_bytes // len(REDIS_SET)
            self.redis_bytes += len(data)
            self.transport.write(b"+OK\r\n" * (self.redis_bytes // len(REDIS_SET) - answered_commands))
        elif data[:1] == b"Q" or data == POSTGRESQL_STARTUP:
            self.transport.write(postgresql_response(data))
        elif data[:1] == b"E":
            self.transport.write(data)
        elif data[:1] == b"B":
            self.resume_writing()
        elif data[:1] in b"P{":
            if data[-1:] == b"}":  # The body is complete.
                send_message(self.transport, with_unique_id(RESPONSE_IN_PARTS))
        elif b"traceparent" in data:
            self.transport.write(with_unique_id(RESPONSE_WITH_ID))
        else:
            self.transport.write(RESPONSE if data[:1] == b"G" else PLAIN_RESPONSE)

    def pause_writing(self) -> None:
        self.bulk = False

    def resume_writing(self) -> None:
        self.bulk = True
        while self.bulk and not self.transport.is_closing():
            self.transport.write(BULK)


class Load(asyncio.Protocol):
    """A closed-loop client that sends a message, waits for `size` bytes, pauses, and repeats.

    Pauses are random with a mean of `pause` seconds. With equal pauses, requests that once collided would stay
    synchronized and keep waiting for each other. A `greeting` is sent once, in place of the first message.
    Its answer must arrive in one read.
    """

    def __init__(
        self, message: bytes, size: int, times: list[float], pause: float = 0.0, greeting: bytes = b""
    ) -> None:
        self.greeting = greeting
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
            message = self.greeting or with_unique_id(self.message)
            self.missing = 1 if self.greeting else self.size
            self.greeting = b""
            self.sent_at = time.perf_counter()
            send_message(self.transport, message)

    def data_received(self, data: bytes) -> None:
        self.missing -= len(data)
        if self.missing <= 0:
            self.answered = True
            self.times.append(time.perf_counter() - self.sent_at)
            if self.pause:
                asyncio.get_running_loop().call_later(self.pause * random.uniform(0.5, 1.5), self.send)
            else:
                self.send()

    def connection_lost(self, exc: Exception | None) -> None:
        self.broken = True


class Drain(asyncio.BufferedProtocol):
    """A client that counts bulk data. It records the last arrival time, so that rates cover whole chunks."""

    def __init__(self) -> None:
        self.received = 0
        self.at = 0.0
        self.receiving = asyncio.Event()
        self._buffer = bytearray(1 << 20)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast(asyncio.Transport, transport).write(b"B")

    def get_buffer(self, sizehint: int) -> bytearray:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self.received += nbytes
        self.receiving.set()
        self.at = time.perf_counter()


class RelaySide(asyncio.Protocol):
    """An endpoint of a bare relay, which shows the minimum cost of a proxy on this event loop."""

    def __init__(self, service: int, client: RelaySide | None = None) -> None:
        """Relay to the port `service`. On the service's side, `client` is the opposite endpoint."""
        self.service = service
        self.other = client
        self.early: list[bytes] = []
        self.write: Callable[[bytes], None] = self.early.append

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        if self.other is None:
            self.reaching = asyncio.get_running_loop().create_task(self.reach())
            return
        self.other.other = self
        self.write = self.other.transport.write
        self.other.write = self.transport.write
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
    """Run the service, or a bare relay to the port `relayed`, and print the listening port.

    It uses TLS if a certificate is given.
    """
    loop = asyncio.get_running_loop()
    side = ServiceSide if relayed is None else lambda: RelaySide(relayed)
    tls = None
    if certificate is not None:
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(certificate)
    server = await loop.create_server(side, "127.0.0.1", 0, backlog=1024, ssl=tls)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


async def open_clients(
    port: int,
    connections: int,
    message: bytes,
    size: int,
    times: list[float],
    *,
    spread: float = 0,
    pause: float = 0,
    tls: ssl.SSLContext | None = None,
    greeting: bytes = b"",
) -> list[Load]:
    """Open closed-loop clients over `spread` seconds, and wait until each has had a response.

    The wait is needed because a proxy may still be connecting upstream after it has accepted a client. Clients that
    time out are reported on stderr.
    """
    loop = asyncio.get_running_loop()
    clients: list[Load] = []
    while len(clients) < connections:
        count = 1 if spread else min(_CONCURRENT_CONNECTS, connections - len(clients))
        attempts = [
            loop.create_connection(lambda: Load(message, size, times, pause, greeting), "127.0.0.1", port, ssl=tls)
            for _ in range(count)
        ]
        clients += [protocol for _, protocol in await asyncio.gather(*attempts)]
        if spread:
            await asyncio.sleep(spread / connections)
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while not all(client.answered for client in clients):
        if time.monotonic() > deadline:
            missing = sum(not client.answered for client in clients)
            print(f"{missing} of {connections} connections had no answer in {_TIMEOUT_SECONDS:g} s", file=sys.stderr)
            break
        await asyncio.sleep(0.01)
    return clients


async def close(clients: list[Load]) -> None:
    """Close the clients. Raises SystemExit if a connection broke, since that invalidates the figures."""
    broken = sum(client.broken for client in clients)
    for client in clients:
        client.transport.abort()
    await asyncio.sleep(0.05)
    if broken:
        raise SystemExit(f"{broken} of {len(clients)} connections broke")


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
    greeting: bytes = b"",
) -> tuple[list[float], float]:
    """Run a closed-loop load, and return the round-trip times in seconds and the increase of `cpu`."""
    times: list[float] = []
    clients = await open_clients(
        port, connections, message, size, times, spread=spread, pause=pause, tls=tls, greeting=greeting
    )
    await asyncio.sleep(seconds / 10)
    times.clear()
    before = cpu()
    await asyncio.sleep(seconds)
    result = list(times), cpu() - before
    await close(clients)
    return result


async def fetch_answer(port: int, greeting: bytes, message: bytes) -> bytes:
    """Send the greeting, if any, and the message on a new connection, and return the answer to the message."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    async with asyncio.timeout(_TIMEOUT_SECONDS):
        for data in filter(None, (greeting, message)):
            writer.write(data)
            await asyncio.sleep(0.1)  # The answer may arrive in several parts.
            answer = await reader.read(1 << 16)
    writer.close()
    return answer


async def bulk(port: int, seconds: float, warm_up: float | None = None) -> tuple[float, int]:
    """Return the bytes per second of a bulk transfer on one connection, and the total bytes received."""
    transport, drain = await asyncio.get_running_loop().create_connection(Drain, "127.0.0.1", port)
    async with asyncio.timeout(10):
        await drain.receiving.wait()
    await asyncio.sleep(seconds / 10 if warm_up is None else warm_up)
    before = drain.received
    begin = drain.at
    await asyncio.sleep(seconds)
    rate = (drain.received - before) / max(drain.at - begin, 1e-9)
    transport.abort()
    await asyncio.sleep(0.05)
    return rate, drain.received
