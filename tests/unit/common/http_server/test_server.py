"""Tests that authenticated callers get in while anonymous connections flood an HTTP server.

The tests run on every event loop, with TLS and without.
"""

import asyncio
import contextlib
import os
import resource
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path

import pytest
import uvloop
from aiohttp import web

from raftchaos.common.http_server import server as api_port
from raftchaos.common.http_server.server import HttpServer
from raftchaos.common.identity.certificates import CertificateAuthority
from raftchaos.common.identity.tls import PeerTlsContexts, client_context
from tests.support.idle_time import new_idle_time_loop
from tests.support.tls.cluster_certificates import CLUSTER, peer_files
from tests.support.waiting import connections_finish_closing

MAX_CONNECTIONS = 8
LARGE_MAX_CONNECTIONS = 64  # A caller must authenticate before this many other connections arrive.
PLAIN = "plain"
TLS = "tls"
LOCAL = "local"

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class ServerDriver:
    """A server that authenticates requests for `/mine`, with methods to connect to it."""

    def __init__(self, kind: str, folder: Path) -> None:
        self.kind = kind
        self.folder = folder
        self.server = HttpServer(self._authenticate)
        self.server.router.add_get("/{what}", self._respond)
        self.server_tls: ssl.SSLContext | None = None
        self.client_tls: ssl.SSLContext | None = None
        self.port = 0

    @web.middleware
    async def _authenticate(
        self, request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        if request.path == "/mine":
            self.server.mark_authenticated(request, "bob")
        return await handler(request)

    async def _respond(self, request: web.Request) -> web.Response:
        return web.Response(text=request.path)

    async def start(self) -> None:
        if self.kind == LOCAL:
            await self.server.listen_unix(self.folder / "api.sock")
            return
        if self.kind == TLS:
            authorities, chain = peer_files(self.folder / "peer", CertificateAuthority.create(CLUSTER), "node-1")
            self.server_tls = PeerTlsContexts(authorities, chain).api
            self.client_tls = client_context(authorities)
        self.port = await self.server.listen("127.0.0.1", 0, self.server_tls)

    def socket(self) -> socket.socket:
        sock = socket.socket(socket.AF_UNIX if self.kind == LOCAL else socket.AF_INET)
        sock.setblocking(False)
        return sock

    async def connect_socket(self, sock: socket.socket) -> None:
        """Connect without sending anything."""
        address = str(self.folder / "api.sock") if self.kind == LOCAL else ("127.0.0.1", self.port)
        await asyncio.get_running_loop().sock_connect(sock, address)

    async def connect(self, sock: socket.socket | None = None) -> Stream:
        """Connect and complete the TLS handshake, if there is one."""
        sock = sock or self.socket()
        await self.connect_socket(sock)
        name = "127.0.0.1" if self.client_tls else None
        return await asyncio.open_connection(sock=sock, ssl=self.client_tls, server_hostname=name)


async def get_status_line(stream: Stream, path: str = "/mine") -> bytes:
    """Send a request and return the status line of the response."""
    stream[1].write(f"GET {path} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
    head = await stream[0].readuntil(b"\r\n\r\n")
    await stream[0].readexactly(len(path))
    return head.partition(b"\r\n")[0]


@pytest.fixture(params=[new_idle_time_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def runner(request: pytest.FixtureRequest) -> Iterator[asyncio.Runner]:
    with asyncio.Runner(loop_factory=request.param) as loop_runner:
        yield loop_runner


@pytest.fixture(params=[PLAIN, TLS, LOCAL])
def world(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ServerDriver:
    monkeypatch.setattr("raftchaos.common.http_server.server.MAX_HTTP_CONNECTIONS", MAX_CONNECTIONS)
    monkeypatch.setattr(api_port, "MAX_TLS_HANDSHAKES", MAX_CONNECTIONS)
    return ServerDriver(request.param, tmp_path)


@contextlib.asynccontextmanager
async def serving(driver: ServerDriver) -> AsyncIterator[list[Stream]]:
    """Run the server and yield a list. Streams that are added to it are closed at the end."""
    streams: list[Stream] = []
    await driver.start()
    async with connections_finish_closing(), asyncio.timeout(30):
        try:
            yield streams
        finally:
            for _, writer in streams:
                writer.transport.abort()
            await driver.server.close()


async def _burst(driver: ServerDriver) -> None:
    async with serving(driver) as streams:
        streams.append(await driver.connect())
        first = streams[0]
        assert await get_status_line(first) == b"HTTP/1.1 200 OK"
        for path in ("", "/healthz"):
            for _ in range(MAX_CONNECTIONS + 1):  # The last connection exceeds the limit.
                streams.append(await driver.connect())
                if path:
                    assert await get_status_line(streams[-1], path) == b"HTTP/1.1 200 OK"
            streams.append(await driver.connect())
            assert await get_status_line(streams[-1]) == b"HTTP/1.1 200 OK", "a new caller is admitted"
            assert await get_status_line(first) == b"HTTP/1.1 200 OK", "an authenticated caller keeps its connection"
        with contextlib.suppress(ConnectionError):
            assert await streams[1][0].read() == b"", "the oldest anonymous connection was evicted"
        while streams:
            writer = streams.pop()[1]
            writer.transport.abort()
            writer.close()
        streams.append(await driver.connect())
        assert await get_status_line(streams[0]) == b"HTTP/1.1 200 OK", "the server survives a burst"


def test_anonymous_connections_are_evicted_for_callers(runner: asyncio.Runner, world: ServerDriver) -> None:
    runner.run(_burst(world))


async def _fill_with_callers(driver: ServerDriver) -> None:
    async with serving(driver) as streams:
        for _ in range(MAX_CONNECTIONS):
            streams.append(await driver.connect())
            await get_status_line(streams[-1])
        await get_status_line(streams[0])
        streams.append(await driver.connect())
        assert await get_status_line(streams[-1]) == b"HTTP/1.1 200 OK"
        assert await get_status_line(streams[0]) == b"HTTP/1.1 200 OK"
        with contextlib.suppress(ConnectionError):
            assert await streams[1][0].read() == b"", "the caller that was idle longest was evicted"


def test_the_longest_idle_caller_is_evicted_when_callers_fill_the_server(
    runner: asyncio.Runner, world: ServerDriver
) -> None:
    runner.run(_fill_with_callers(world))


async def _connect_slow_newcomer(driver: ServerDriver) -> None:
    async with serving(driver) as streams:
        for _ in range(LARGE_MAX_CONNECTIONS):
            streams.append(await driver.connect())
            await get_status_line(streams[-1])
        slow = await driver.connect()
        streams.extend([slow, await driver.connect()])
        assert await get_status_line(slow) == b"HTTP/1.1 200 OK", "it was evicted before it could authenticate"


def test_a_new_connection_is_not_evicted_first_when_callers_fill_the_server(
    runner: asyncio.Runner, world: ServerDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.common.http_server.server.MAX_HTTP_CONNECTIONS", LARGE_MAX_CONNECTIONS)
    runner.run(_connect_slow_newcomer(world))


def test_a_port_leaves_file_descriptors_for_the_rest_of_the_peer(
    runner: asyncio.Runner, world: ServerDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.common.http_server.server.MAX_HTTP_CONNECTIONS", 1000)
    monkeypatch.setattr(resource, "getrlimit", lambda kind: (8 * MAX_CONNECTIONS, 8 * MAX_CONNECTIONS))
    runner.run(_burst(world))


async def _keep_reconnecting(driver: ServerDriver, sent: bytes) -> None:
    """Connect anew whenever the connection is closed."""
    loop = asyncio.get_running_loop()
    while True:
        with driver.socket() as sock, contextlib.suppress(ConnectionError):
            await driver.connect_socket(sock)
            if sent:
                await loop.sock_sendall(sock, sent)
            await loop.sock_recv(sock, 1000)


async def _call_during_flood(driver: ServerDriver) -> None:
    """Flood the server with 1.5 times as many anonymous clients as it accepts."""
    async with serving(driver) as streams:
        # Silence, half a handshake, and slow headers.
        pieces = (b"", b"\x16\x03\x01\x02", b"GET /mine HTTP/1.1\r\nHost: ")
        flooders = [
            asyncio.create_task(_keep_reconnecting(driver, sent))
            for sent in pieces
            for _ in range(LARGE_MAX_CONNECTIONS // 2)
        ]
        try:
            answered = 0
            while answered < 5:
                with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
                    streams.append(await driver.connect())
                    assert await get_status_line(streams[-1]) == b"HTTP/1.1 200 OK"
                    answered += 1
        finally:
            for task in flooders:
                task.cancel()
            await asyncio.gather(*flooders, return_exceptions=True)


def test_callers_get_in_while_anonymous_clients_keep_reconnecting(
    runner: asyncio.Runner, world: ServerDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.common.http_server.server.MAX_HTTP_CONNECTIONS", LARGE_MAX_CONNECTIONS)
    monkeypatch.setattr(api_port, "MAX_TLS_HANDSHAKES", LARGE_MAX_CONNECTIONS // 2)
    runner.run(_call_during_flood(world))


async def _without_descriptors(driver: ServerDriver) -> None:
    async with serving(driver) as streams:
        for _ in range(3):
            streams.append(await driver.connect())
            # Only an anonymous connection that was accepted can be evicted.
            await get_status_line(streams[-1], "/healthz")
        caller_socket = driver.socket()
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        lowest_free_fd = os.dup(caller_socket.fileno())
        os.close(lowest_free_fd)
        resource.setrlimit(resource.RLIMIT_NOFILE, (lowest_free_fd, hard))
        try:
            streams.append(await driver.connect(caller_socket))
            assert await get_status_line(streams[-1]) == b"HTTP/1.1 200 OK", (
                "an anonymous connection gave up its file descriptor"
            )
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        streams.append(await driver.connect())
        assert await get_status_line(streams[-1]) == b"HTTP/1.1 200 OK"


def test_anonymous_connections_are_evicted_when_file_descriptors_run_out(
    runner: asyncio.Runner, world: ServerDriver
) -> None:
    runner.run(_without_descriptors(world))


def test_a_plaintext_request_to_a_tls_port_gets_a_hint(runner: asyncio.Runner, tmp_path: Path) -> None:
    """This happens when curl is given http:// instead of https://."""
    driver = ServerDriver(TLS, tmp_path)

    async def get_without_tls() -> bytes:
        async with serving(driver) as streams:
            sock = driver.socket()
            await driver.connect_socket(sock)
            streams.append(await asyncio.open_connection(sock=sock))
            streams[0][1].write(b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n")
            return await streams[0][0].read()

    response = runner.run(get_without_tls())
    assert response.startswith(b"HTTP/1.1 400 ")
    assert b"https://" in response


def test_an_aborted_request_is_logged_only_at_debug_level(
    runner: asyncio.Runner, world: ServerDriver, caplog: pytest.LogCaptureFixture
) -> None:
    async def break_off() -> None:
        begun = asyncio.Event()
        ended = asyncio.Event()

        async def read(request: web.Request) -> web.Response:
            begun.set()
            try:
                return web.Response(body=await request.read())
            finally:
                ended.set()

        world.server.router.add_post("/mine", read)
        async with serving(world) as streams:
            streams.append(await world.connect())
            streams[0][1].write(b"POST /mine HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n{")
            await begun.wait()
            streams[0][1].transport.abort()
            await ended.wait()

    runner.run(break_off())
    assert not [record for record in caplog.records if record.levelname != "DEBUG"]
