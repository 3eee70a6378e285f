"""`PassthroughRelay` forwards the connections that must not be decrypted, such as a pod's calls to other hosts and
those of clients that reject the proxy's certificate.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable
from typing import Final

from raftchaos import limits
from raftchaos.identity.tls_listener import wait_readable
from raftchaos.proxy.server_name import ClientHello, parse_client_hello
from raftchaos.proxy.sides import LINGER_RESET

_CLIENT_HELLO_TIMEOUT_SECONDS: Final = 1.0  # After this time, the client is assumed to send no server name.
_PEEK_INTERVAL_SECONDS: Final = 0.01  # Applies to a ClientHello that arrives in several parts.
_READ_BYTES: Final = 64 * 1024

UpstreamConnector = Callable[[], Awaitable[socket.socket]]
"""Connects to the upstream server, or raises OSError."""


async def peek_client_hello(client: socket.socket) -> ClientHello:
    """Return the client's ClientHello without consuming any data. The result is empty if it sends none."""
    with contextlib.suppress(OSError, TimeoutError):
        async with asyncio.timeout(_CLIENT_HELLO_TIMEOUT_SECONDS):
            await wait_readable(client)
            while data := client.recv(_READ_BYTES, socket.MSG_PEEK):
                if (hello := parse_client_hello(data)) is not None:
                    return hello
                # The socket stays readable, so no event announces more data.
                await asyncio.sleep(_PEEK_INTERVAL_SECONDS)
    return ClientHello()


class PassthroughRelay:
    """Relays connections without inspecting them. They outlive the proxy that accepted them."""

    def __init__(self) -> None:
        self._relays: set[asyncio.Task[None]] = set()

    def relay(self, client: socket.socket, connect_upstream: UpstreamConnector) -> asyncio.Task[None] | None:
        """Take ownership of the socket, and return the task that relays it.

        If the connection limit has been reached, close the socket and return None.
        """
        if len(self._relays) >= limits.MAX_PROXY_CONNECTIONS:
            client.close()
            return None
        task = asyncio.get_running_loop().create_task(_relay(client, connect_upstream))
        self._relays.add(task)
        task.add_done_callback(self._relays.discard)
        return task

    def close(self) -> None:
        """Cancel all relays."""
        for task in self._relays:
            task.cancel()


async def _relay(client: socket.socket, connect_upstream: UpstreamConnector) -> None:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(client)]
        try:
            sockets.append(stack.enter_context(await connect_upstream()))
            async with asyncio.TaskGroup() as task_group:
                task_group.create_task(_copy(*sockets))
                task_group.create_task(_copy(*reversed(sockets)))
        except* OSError:  # Reset both sockets, so that each end learns of the failure.
            for sock in sockets:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)


async def _copy(source: socket.socket, sink: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sink.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    while data := await loop.sock_recv(source, _READ_BYTES):
        await loop.sock_sendall(sink, data)
        # Neither call yields while its socket is ready, which would starve other tasks.
        await asyncio.sleep(0)
    sink.shutdown(socket.SHUT_WR)
