"""Tests of both ends of a tunnel, between real sockets."""

import asyncio
import contextlib
import functools
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest

from raftchaos.capture.compose.tunnel import WINDOW_BYTES, Tunnel, connect
from raftchaos.common.network.tcp_reset import LINGER_RESET

OpenPair = Callable[[], Awaitable[tuple[socket.socket, socket.socket]]]


@pytest.fixture
async def tunnel() -> AsyncIterator[Tunnel]:
    """The near end of a tunnel, whose far end has the function `sleep`."""
    dial = functools.partial(connect, timeout=10)
    ends = [Tunnel(dial, {"sleep": asyncio.sleep}, is_sidecar=is_far) for is_far in (False, True)]
    near_socket, far_socket = socket.socketpair()
    await asyncio.get_running_loop().create_connection(lambda: ends[0], sock=near_socket)
    await asyncio.get_running_loop().create_connection(lambda: ends[1], sock=far_socket)
    yield ends[0]
    for end in ends:
        end.close()


@pytest.fixture
async def open_pair(tunnel: Tunnel) -> AsyncIterator[OpenPair]:
    """A function that returns a client's and a server's socket, which are joined by the tunnel."""
    loop = asyncio.get_running_loop()
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        server.setblocking(False)
        entrance = await loop.create_server(lambda: tunnel.forwarder(lambda _: server.getsockname()), "127.0.0.1", 0)
        stack.callback(entrance.close)

        async def open_one() -> tuple[socket.socket, socket.socket]:
            client = stack.enter_context(await connect(entrance.sockets[0].getsockname(), 10))
            return client, stack.enter_context((await loop.sock_accept(server))[0])

        yield open_one


async def send_all(sock: socket.socket, data: bytes) -> None:
    await asyncio.get_running_loop().sock_sendall(sock, data)
    sock.shutdown(socket.SHUT_WR)


async def read_all(sock: socket.socket) -> bytes:
    received = bytearray()
    while data := await asyncio.get_running_loop().sock_recv(sock, WINDOW_BYTES):
        received += data
    return bytes(received)


async def test_a_large_reply_follows_a_half_close(open_pair: OpenPair) -> None:
    client, server = await open_pair()
    for sender, receiver in ((client, server), (server, client)):
        data = os.urandom(3 * WINDOW_BYTES)
        assert (await asyncio.gather(send_all(sender, data), read_all(receiver)))[1] == data


@pytest.mark.parametrize("order", [1, -1])
async def test_a_reset_arrives_as_a_reset(open_pair: OpenPair, order: int) -> None:
    sender, receiver = (await open_pair())[::order]
    sender.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)
    sender.close()
    with pytest.raises(ConnectionResetError):
        await read_all(receiver)


async def test_a_connection_that_is_not_read_blocks_only_its_sender(open_pair: OpenPair) -> None:
    blocked_client, idle_server = await open_pair()
    client, server = await open_pair()
    data = bytes(64 * WINDOW_BYTES)
    blocked = asyncio.create_task(send_all(blocked_client, data))
    await asyncio.gather(send_all(client, data), read_all(server))
    assert not blocked.done()
    assert len(await read_all(idle_server)) == len(data)


async def test_a_function_that_fails_ends_all_calls_and_connections(tunnel: Tunnel, open_pair: OpenPair) -> None:
    client, _ = await open_pair()
    assert await tunnel.call("sleep", 0, "result") == "result"
    with pytest.raises(ConnectionError):
        await tunnel.call("sleep", "no number")
    with pytest.raises(ConnectionResetError):
        await read_all(client)
