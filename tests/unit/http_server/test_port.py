"""An HTTP port that strangers fill: who says who calls gets in all the same, on every loop, with TLS and without."""

from __future__ import annotations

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

from raftchaos import limits
from raftchaos.http_server import server as api_port
from raftchaos.http_server.server import HttpServer
from raftchaos.identity.certificates import CertificateAuthority
from raftchaos.identity.tls import PeerTlsContexts, client_context
from tests.support.tls.cluster_certificates import CLUSTER, peer_files
from tests.support.waiting import connections_finish_closing

MOST = 8
MANY = 64  # a caller needs the time that so many others take to come
PLAIN = "plain"
TLS = "tls"
LOCAL = "local"

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class World:
    """A port that knows who asks for /mine, and ways to connect to it."""

    def __init__(self, kind: str, folder: Path) -> None:
        self.kind = kind
        self.folder = folder
        self.port = HttpServer(self._remember)
        self.port.router.add_get("/{what}", self._answer)
        self.server_tls: ssl.SSLContext | None = None
        self.client_tls: ssl.SSLContext | None = None
        self.number = 0

    @web.middleware
    async def _remember(
        self, request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        if request.path == "/mine":
            self.port.mark_authenticated(request, "bob")
        return await handler(request)

    async def _answer(self, request: web.Request) -> web.Response:
        return web.Response(text=request.path)

    async def start(self) -> None:
        if self.kind == LOCAL:
            await self.port.listen_unix(self.folder / "api.sock")
            return
        if self.kind == TLS:
            authorities, chain = peer_files(self.folder / "peer", CertificateAuthority.create(CLUSTER), "node-1")
            self.server_tls, self.client_tls = PeerTlsContexts(authorities, chain).api, client_context(authorities)
        self.number = await self.port.listen("127.0.0.1", 0, self.server_tls)

    def socket(self) -> socket.socket:
        sock = socket.socket(socket.AF_UNIX if self.kind == LOCAL else socket.AF_INET)
        sock.setblocking(False)
        return sock

    async def reach(self, sock: socket.socket) -> None:
        """Connect, and say nothing."""
        address = str(self.folder / "api.sock") if self.kind == LOCAL else ("127.0.0.1", self.number)
        await asyncio.get_running_loop().sock_connect(sock, address)

    async def connect(self, sock: socket.socket | None = None) -> Stream:
        """Connect and make the handshake, if there is one."""
        sock = sock or self.socket()
        await self.reach(sock)
        name = "127.0.0.1" if self.client_tls else None
        return await asyncio.open_connection(sock=sock, ssl=self.client_tls, server_hostname=name)


async def ask(stream: Stream, path: str = "/mine") -> bytes:
    """The answer's first line."""
    stream[1].write(f"GET {path} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
    head = await stream[0].readuntil(b"\r\n\r\n")
    await stream[0].readexactly(len(path))
    return head.partition(b"\r\n")[0]


@pytest.fixture(params=[asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def runner(request: pytest.FixtureRequest) -> Iterator[asyncio.Runner]:
    with asyncio.Runner(loop_factory=request.param) as made:
        yield made


@pytest.fixture(params=[PLAIN, TLS, LOCAL])
def world(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    monkeypatch.setattr(limits, "MAX_HTTP_CONNECTIONS", MOST)
    monkeypatch.setattr(api_port, "MAX_TLS_HANDSHAKES", MOST)
    return World(request.param, tmp_path)


@contextlib.asynccontextmanager
async def served(world: World) -> AsyncIterator[list[Stream]]:
    """The port is open; streams that are put into the list are closed in the end."""
    streams: list[Stream] = []
    await world.start()
    async with connections_finish_closing(), asyncio.timeout(30):
        try:
            yield streams
        finally:
            for _, writer in streams:
                writer.transport.abort()
            await world.port.close()


async def _burst(world: World) -> None:
    async with served(world) as streams:
        streams.append(await world.connect())
        first = streams[0]
        assert await ask(first) == b"HTTP/1.1 200 OK"
        for path in ("", "/healthz"):
            for _ in range(MOST + 1):  # the last one is one too many
                streams.append(await world.connect())
                if path:
                    assert await ask(streams[-1], path) == b"HTTP/1.1 200 OK"
            streams.append(await world.connect())
            assert await ask(streams[-1]) == b"HTTP/1.1 200 OK", "a caller finds a place"
            assert await ask(first) == b"HTTP/1.1 200 OK", "and who is known keeps his"
        with contextlib.suppress(ConnectionError):
            assert await streams[1][0].read() == b"", "the oldest stranger has gone"
        while streams:
            writer = streams.pop()[1]
            writer.transport.abort()
            writer.close()
        streams.append(await world.connect())
        assert await ask(streams[0]) == b"HTTP/1.1 200 OK", "a burst ends no port"


def test_strangers_make_room_for_callers(runner: asyncio.Runner, world: World) -> None:
    runner.run(_burst(world))


async def _callers_only(world: World) -> None:
    async with served(world) as streams:
        for _ in range(MOST):
            streams.append(await world.connect())
            await ask(streams[-1])
        await ask(streams[0])
        streams.append(await world.connect())
        assert await ask(streams[-1]) == b"HTTP/1.1 200 OK"
        assert await ask(streams[0]) == b"HTTP/1.1 200 OK"
        with contextlib.suppress(ConnectionError):
            assert await streams[1][0].read() == b"", "who has asked nothing for longest"


def test_of_too_many_callers_the_one_goes_who_has_asked_nothing_for_longest(
    runner: asyncio.Runner, world: World
) -> None:
    runner.run(_callers_only(world))


async def _newcomers(world: World) -> None:
    async with served(world) as streams:
        for _ in range(MANY):
            streams.append(await world.connect())
            await ask(streams[-1])
        slow = await world.connect()
        streams.extend([slow, await world.connect()])
        assert await ask(slow) == b"HTTP/1.1 200 OK", "it had no time to say who calls before the next one came"


def test_a_newcomer_is_not_the_first_to_go_when_callers_hold_all_places(
    runner: asyncio.Runner, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MAX_HTTP_CONNECTIONS", MANY)
    runner.run(_newcomers(world))


def test_a_port_leaves_file_descriptors_for_the_rest_of_the_peer(
    runner: asyncio.Runner, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MAX_HTTP_CONNECTIONS", 1000)
    monkeypatch.setattr(resource, "getrlimit", lambda kind: (8 * MOST, 8 * MOST))
    runner.run(_burst(world))


async def _renew(world: World, sent: bytes) -> None:
    """Connect anew whenever the connection is closed."""
    loop = asyncio.get_running_loop()
    while True:
        with world.socket() as sock, contextlib.suppress(ConnectionError):
            await world.reach(sock)
            if sent:
                await loop.sock_sendall(sock, sent)
            await loop.sock_recv(sock, 1000)


async def _renewed(world: World) -> None:
    """Strangers that fill the port half as often again."""
    async with served(world) as streams:
        pieces = (b"", b"\x16\x03\x01\x02", b"GET /mine HTTP/1.1\r\nHost: ")  # quiet, half a handshake, slow headers
        strangers = [asyncio.create_task(_renew(world, sent)) for sent in pieces for _ in range(MANY // 2)]
        try:
            answered = 0
            while answered < 5:
                with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
                    streams.append(await world.connect())
                    assert await ask(streams[-1]) == b"HTTP/1.1 200 OK"
                    answered += 1
        finally:
            for one in strangers:
                one.cancel()
            await asyncio.gather(*strangers, return_exceptions=True)


def test_callers_get_in_while_strangers_keep_coming_back(
    runner: asyncio.Runner, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MAX_HTTP_CONNECTIONS", MANY)
    monkeypatch.setattr(api_port, "MAX_TLS_HANDSHAKES", MANY // 2)
    runner.run(_renewed(world))


async def _without_descriptors(world: World) -> None:
    async with served(world) as streams:
        for _ in range(3):
            streams.append(await world.connect())
            await ask(streams[-1], "/healthz")  # Only a stranger whom the port has accepted can make room.
        mine = world.socket()
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        free = os.dup(mine.fileno())
        os.close(free)
        resource.setrlimit(resource.RLIMIT_NOFILE, (free, hard))
        try:
            streams.append(await world.connect(mine))
            assert await ask(streams[-1]) == b"HTTP/1.1 200 OK", "a stranger has left his file descriptor"
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        streams.append(await world.connect())
        assert await ask(streams[-1]) == b"HTTP/1.1 200 OK"


def test_strangers_make_room_when_there_are_no_file_descriptors(runner: asyncio.Runner, world: World) -> None:
    runner.run(_without_descriptors(world))


def test_who_speaks_no_tls_is_told_to(runner: asyncio.Runner, tmp_path: Path) -> None:
    """As curl with http:// in place of https://."""
    world = World(TLS, tmp_path)

    async def ask_without_tls() -> bytes:
        async with served(world) as streams:
            sock = world.socket()
            await world.reach(sock)
            streams.append(await asyncio.open_connection(sock=sock))
            streams[0][1].write(b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n")
            return await streams[0][0].read()

    told = runner.run(ask_without_tls())
    assert told.startswith(b"HTTP/1.1 400 ")
    assert b"https://" in told


def test_a_request_that_is_broken_off_fills_no_log(
    runner: asyncio.Runner, world: World, caplog: pytest.LogCaptureFixture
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

        world.port.router.add_post("/mine", read)
        async with served(world) as streams:
            streams.append(await world.connect())
            streams[0][1].write(b"POST /mine HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n{")
            await begun.wait()
            streams[0][1].transport.abort()
            await ended.wait()

    runner.run(break_off())
    assert not [record for record in caplog.records if record.levelname != "DEBUG"]
