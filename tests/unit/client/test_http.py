"""Tests of the client's connection pool.

A connection is reused only after a complete response, and a request is never sent twice.
"""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials, NotSentError
from raftchaos.client.http import ConnectError, ConnectionPool, IncompleteResponseError, PeerConnection
from raftchaos.client.transport import ApiRequest, ResponseLostError, Transport
from raftchaos.common.errors import TooLarge
from raftchaos.common.identity.unix_socket import server_socket_path
from raftchaos.common.network.blocking_http import HttpEndpoint
from tests.support.tls.server_certificates import write_certificate


def http_response(text: str) -> bytes:
    return f"HTTP/1.1 200 OK\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode()


class Listener:
    """A server whose behavior depends on the path, and which records connections and requests."""

    def __init__(self) -> None:
        self.endpoint = HttpEndpoint("")
        self.connections = 0
        self.paths: list[str] = []
        self.half_sent = asyncio.Event()
        """Set when half of a response has been sent."""
        self.closed = asyncio.Event()
        """Set when the listener has ended a connection after a complete response."""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        try:
            while True:
                path = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode()
                self.paths.append(path)
                if path == "/silent":
                    break
                if path == "/truncated":
                    writer.write(http_response(path)[:-2])
                    break
                if path == "/last":
                    writer.write(http_response(path))
                    writer.write_eof()
                    self.closed.set()
                    break
                if path == "/half":
                    writer.write(http_response(path)[:-2])
                    self.half_sent.set()
                else:
                    writer.write(http_response(path) + (http_response("another") if path == "/more" else b""))
        except asyncio.IncompleteReadError, ConnectionError:
            pass
        finally:
            writer.close()


@pytest.fixture
async def listener() -> AsyncIterator[Listener]:
    service = Listener()
    async with await asyncio.start_server(service.serve, "127.0.0.1", 0) as server:
        service.endpoint = HttpEndpoint(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
        yield service


@pytest.fixture
async def pool(listener: Listener) -> AsyncIterator[ConnectionPool]:
    """A pool that closes before the listener, which waits for its connections since Python 3.12."""
    connection_pool = ConnectionPool()
    yield connection_pool
    connection_pool.close()


async def get(pool: ConnectionPool, listener: Listener, path: str) -> str:
    async with pool.connection(listener.endpoint, 5) as connection, asyncio.timeout(5):
        assert await connection.send_request("GET", path, {}) == 200
        return b"".join([piece async for piece in connection.body()]).decode()


async def test_a_connection_is_reused_after_a_complete_response(pool: ConnectionPool, listener: Listener) -> None:
    assert [await get(pool, listener, path) for path in ("/one", "/two")] == ["/one", "/two"]
    assert listener.connections == 1


async def test_a_connection_in_use_is_closed_once_its_pool_is_closed(pool: ConnectionPool, listener: Listener) -> None:
    async with pool.connection(listener.endpoint, 5) as connection:
        pool.close()
        assert connection.is_reusable()
    assert not connection.is_reusable()


async def test_a_local_peer_is_looked_up_again_only_after_its_connection_has_ended(listener: Listener) -> None:
    address = listener.endpoint.address
    socket_path = server_socket_path(address)
    transport = Transport([address], 5)
    async with await asyncio.start_unix_server(listener.serve, socket_path):
        for path in ("/one", "/two", "/last"):
            assert await transport.call_once(ApiRequest("GET", path, text=True), address, 5) == path
    assert listener.connections == 2, "the lookup makes one connection, and all requests share another"
    socket_path.unlink(missing_ok=True)
    with pytest.raises(NotSentError, match="you do not run a peer") as refusal:
        await transport.call_once(ApiRequest("GET", "/one"), address, 5)
    assert "with sudo" in refusal.value.hint


async def test_a_timeout_is_reported_as_a_timeout(listener: Listener) -> None:
    """The cause of asyncio's `TimeoutError` is a `CancelledError`, which means nothing to a user."""
    transport = Transport([listener.endpoint.address], 5, Credentials(insecure=True))
    with pytest.raises(ResponseLostError, match="no response in time"):
        await transport.call_once(ApiRequest("GET", "/half"), listener.endpoint.address, 0.2)


async def test_the_response_to_a_cancelled_request_is_not_given_to_the_next(
    pool: ConnectionPool, listener: Listener
) -> None:
    pending = asyncio.create_task(get(pool, listener, "/half"))
    await listener.half_sent.wait()
    pending.cancel()
    await asyncio.wait([pending])
    assert await get(pool, listener, "/next") == "/next"
    assert listener.connections == 2


async def test_extra_data_after_a_response_is_not_given_to_the_next_request(
    pool: ConnectionPool, listener: Listener
) -> None:
    assert await get(pool, listener, "/more") == "/more"
    assert await get(pool, listener, "/next") == "/next"
    assert listener.connections == 2


async def test_a_request_without_an_answer_is_not_sent_again(pool: ConnectionPool, listener: Listener) -> None:
    await get(pool, listener, "/kept")
    with pytest.raises(IncompleteResponseError, match="the response was cut off, or is not HTTP"):
        await get(pool, listener, "/silent")
    assert listener.paths == ["/kept", "/silent"]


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

        endpoint = HttpEndpoint(
            f"localhost:{listening.getsockname()[1]}", ssl.create_default_context(cafile=certificate)
        )
        silent_peer, connection = await asyncio.gather(asyncio.to_thread(accept), PeerConnection.open(endpoint, 30))
    with silent_peer:
        own_sockets = [connection._http.sock, connection._interrupt_socket]
        connection.close()
        assert [own_socket.fileno() for own_socket in own_sockets] == [-1, -1]


async def test_a_body_that_ends_early_is_no_response(pool: ConnectionPool, listener: Listener) -> None:
    with pytest.raises(IncompleteResponseError):
        await get(pool, listener, "/truncated")


async def test_a_connection_that_the_peer_has_closed_is_not_reused(pool: ConnectionPool, listener: Listener) -> None:
    assert await get(pool, listener, "/last") == "/last"
    await asyncio.wait_for(listener.closed.wait(), 5)
    assert await get(pool, listener, "/next") == "/next"
    assert listener.connections == 2


async def test_a_body_beyond_the_limit_is_refused(pool: ConnectionPool, listener: Listener) -> None:
    async with pool.connection(listener.endpoint, 5) as connection, asyncio.timeout(5):
        await connection.send_request("GET", "/large", {})
        with pytest.raises(TooLarge):
            await connection.read(len("/large") - 1)


async def test_a_silent_peer_cannot_hold_up_a_tls_handshake() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent_server:
        endpoint = HttpEndpoint(f"127.0.0.1:{silent_server.getsockname()[1]}", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        with pytest.raises(ConnectError) as failure:
            await PeerConnection.open(endpoint, 0.2)
    assert isinstance(failure.value.__cause__, TimeoutError)
