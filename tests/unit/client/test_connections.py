"""The client's connections: kept after a whole answer, closed after anything else; a request is sent once."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.blocking_http import HttpEndpoint
from raftchaos.client import Client
from raftchaos.client.http import ConnectError, ConnectionPool, IncompleteResponseError, PeerConnection
from raftchaos.errors import TooLarge
from tests.support.tls.server_certificates import write_certificate


def answer(text: str) -> bytes:
    return f"HTTP/1.1 200 OK\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode()


class Listener:
    """Answers each path with other bytes, and counts."""

    def __init__(self) -> None:
        self.place = HttpEndpoint("")
        self.connections = 0
        self.asked: list[str] = []
        self.cut = asyncio.Event()
        """Half an answer has left."""
        self.closed = asyncio.Event()
        """Set when the listener has ended a connection after a complete response."""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        try:
            while True:
                path = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode()
                self.asked.append(path)
                if path == "/silent":
                    break
                if path == "/truncated":
                    writer.write(answer(path)[:-2])
                    break
                if path == "/last":
                    writer.write(answer(path))
                    writer.write_eof()
                    self.closed.set()
                    break
                if path == "/half":
                    writer.write(answer(path)[:-2])
                    self.cut.set()
                else:
                    writer.write(answer(path) + (answer("another") if path == "/more" else b""))
        except (asyncio.IncompleteReadError, ConnectionError):
            pass
        finally:
            writer.close()


@pytest.fixture
async def listener() -> AsyncIterator[Listener]:
    made = Listener()
    async with await asyncio.start_server(made.serve, "127.0.0.1", 0) as server:
        made.place = HttpEndpoint(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
        yield made


@pytest.fixture
async def pool() -> AsyncIterator[ConnectionPool]:
    made = ConnectionPool()
    yield made
    made.close()


async def ask(pool: ConnectionPool, listener: Listener, path: str) -> str:
    async with pool.connection(listener.place, 5) as connection, asyncio.timeout(5):
        assert await connection.send_request("GET", path, {}) == 200
        return b"".join([piece async for piece in connection.body()]).decode()


async def test_a_connection_is_used_again_after_a_whole_answer(pool: ConnectionPool, listener: Listener) -> None:
    assert [await ask(pool, listener, path) for path in ("/one", "/two")] == ["/one", "/two"]
    assert listener.connections == 1


async def test_an_answer_that_nobody_waits_for_any_more_is_not_that_to_the_next_request(
    pool: ConnectionPool, listener: Listener
) -> None:
    asking = asyncio.create_task(ask(pool, listener, "/half"))
    await listener.cut.wait()
    asking.cancel()
    await asyncio.wait([asking])
    assert await ask(pool, listener, "/next") == "/next"
    assert listener.connections == 2


async def test_what_comes_after_an_answer_is_not_that_to_the_next_request(
    pool: ConnectionPool, listener: Listener
) -> None:
    assert await ask(pool, listener, "/more") == "/more"
    assert await ask(pool, listener, "/next") == "/next"
    assert listener.connections == 2


async def test_a_request_without_an_answer_is_not_sent_again(pool: ConnectionPool, listener: Listener) -> None:
    await ask(pool, listener, "/kept")
    with pytest.raises(IncompleteResponseError, match="the response was cut off, or is not HTTP"):
        await ask(pool, listener, "/silent")
    assert listener.asked == ["/kept", "/silent"]


def test_a_client_takes_a_single_address_too() -> None:
    assert Client("127.0.0.1:7482").peers == Client(["127.0.0.1:7482"]).peers == ["127.0.0.1:7482"]


async def test_closing_frees_the_socket_although_the_tls_peer_never_confirms(tmp_path: Path) -> None:
    certificate, key = write_certificate(tmp_path, "localhost")
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_context.load_cert_chain(certificate, key)
    with socket.create_server(("127.0.0.1", 0)) as listening:
        listening.settimeout(30)

        def accept() -> ssl.SSLSocket:
            return server_context.wrap_socket(listening.accept()[0], server_side=True)

        place = HttpEndpoint(f"localhost:{listening.getsockname()[1]}", ssl.create_default_context(cafile=certificate))
        silent_peer, connection = await asyncio.gather(asyncio.to_thread(accept), PeerConnection.open(place, 30))
    with silent_peer:
        own_sockets = [connection._http.sock, connection._interrupt_socket]
        connection.close()
        assert [own_socket.fileno() for own_socket in own_sockets] == [-1, -1]


async def test_a_body_that_ends_early_is_no_response(pool: ConnectionPool, listener: Listener) -> None:
    with pytest.raises(IncompleteResponseError):
        await ask(pool, listener, "/truncated")


async def test_a_connection_that_the_peer_has_closed_is_not_reused(pool: ConnectionPool, listener: Listener) -> None:
    assert await ask(pool, listener, "/last") == "/last"
    await asyncio.wait_for(listener.closed.wait(), 5)
    assert await ask(pool, listener, "/next") == "/next"
    assert listener.connections == 2


async def test_a_body_beyond_the_limit_is_refused(pool: ConnectionPool, listener: Listener) -> None:
    async with pool.connection(listener.place, 5) as connection, asyncio.timeout(5):
        await connection.send_request("GET", "/large", {})
        with pytest.raises(TooLarge):
            await connection.read(len("/large") - 1)


async def test_a_silent_peer_cannot_hold_up_a_tls_handshake() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent_server:
        endpoint = HttpEndpoint(f"127.0.0.1:{silent_server.getsockname()[1]}", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        with pytest.raises(ConnectError) as failure:
            await PeerConnection.open(endpoint, 0.2)
    assert isinstance(failure.value.__cause__, TimeoutError)
