"""Tests that a proxy which answers a client itself stops reading from it while the client does not read."""

import asyncio
import socket

import pytest

from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from tests.support.protocols.amqp_wire import opening, publish
from tests.support.proxy.process_driver import ProxyProcessDriver, listener

SOCKET_BUFFER_BYTES = 16 * 1024
MAX_SENT_BYTES = 4 * 1024 * 1024
"""Several times as much as it takes to fill all buffers."""
STALL_SECONDS = 1.0
CASES = {
    "amqp_error": ({"error": "nack"}, opening(), publish()),
    "redis_error": ({"error": "loading"}, [], b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n"),
}


def limit_buffers(sock: socket.socket) -> None:
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SOCKET_BUFFER_BYTES)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BUFFER_BYTES)


class EndlessSender:
    """Sends the same data again and again."""

    def __init__(self, sock: socket.socket, data: bytes) -> None:
        self._sent_bytes = 0
        self._task = asyncio.create_task(self._send(sock, data))

    async def _send(self, sock: socket.socket, data: bytes) -> None:
        while True:
            await asyncio.get_running_loop().sock_sendall(sock, data)
            self._sent_bytes += len(data)

    async def wait_until_stalled(self) -> None:
        previous_bytes = -1
        while self._sent_bytes > previous_bytes:
            assert self._sent_bytes < MAX_SENT_BYTES, "the proxy has kept reading"
            previous_bytes = self._sent_bytes
            await asyncio.wait([self._task], timeout=STALL_SECONDS)

    async def stop(self) -> None:
        self._task.cancel()
        await asyncio.wait([self._task])


@pytest.mark.parametrize("fault", CASES)
async def test_a_client_that_does_not_read_is_paused_until_the_fault_ends(
    world: ProxyProcessDriver, fault: str
) -> None:
    parameters, conversation, request = CASES[fault]
    loop = asyncio.get_running_loop()
    with listener() as service, listener() as proxy, socket.socket() as client:
        for sock in (service, proxy, client):
            limit_buffers(sock)
            sock.setblocking(False)
        addresses = [f"127.0.0.1:{sock.getsockname()[1]}" for sock in (proxy, service)]
        await world.process.add_proxy(ProxySpec("queue", *addresses), proxy)
        await loop.sock_connect(client, proxy.getsockname())
        server, _ = await asyncio.wait_for(loop.sock_accept(service), 30)
        with server:
            for direction, data in conversation:
                source, receiver = (client, server) if direction == UPSTREAM else (server, client)
                await loop.sock_sendall(source, data)
                assert await asyncio.wait_for(loop.sock_recv(receiver, len(data)), 30) == data
            run = await world.inject(fault, "queue", lease=600, **parameters)
            await loop.sock_sendall(client, request)
            if fault == "redis_error":  # The proxy first asks the server about its commands.
                queries = await asyncio.wait_for(loop.sock_recv(server, SOCKET_BUFFER_BYTES), 30)
                await loop.sock_sendall(server, b"-ERR unknown command\r\n" * queries.count(b"*"))
            assert await asyncio.wait_for(loop.sock_recv(client, 1), 30), "the first error"

            sender = EndlessSender(client, request * 100)
            try:
                await sender.wait_until_stalled()
                await world.process.revert(run)
                assert await asyncio.wait_for(loop.sock_recv(server, 1), 30)
            finally:
                await sender.stop()
