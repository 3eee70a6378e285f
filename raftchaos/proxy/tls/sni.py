"""Peeks at the TLS ClientHello, and relays the connections that must not be decrypted.

The proxy decides whether to terminate TLS by the server name (SNI) and the fingerprint in the ClientHello.

`PassthroughRelay` forwards the connections whose TLS is not terminated. Examples are connections from a Kubernetes pod
to hosts that the proxy does not serve, and connections from clients that reject the proxy's certificate.
"""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable
from typing import Final

from raftchaos.common import limits
from raftchaos.common.identity.tls_listener import wait_readable
from raftchaos.common.network.tcp_reset import LINGER_RESET
from raftchaos.proxy.wire.client_hello import (
    ClientHello,
    parse_client_hello,
)

_CLIENT_HELLO_TIMEOUT_SECONDS: Final = 1.0  # After this time, the client is assumed to send no server name.
_PEEK_INTERVAL_SECONDS: Final = 0.01  # The polling interval while a ClientHello is incomplete.
_READ_BYTES: Final = 64 * 1024

UpstreamConnector = Callable[[], Awaitable[socket.socket]]
"""Connects to the upstream server, or raises OSError."""
DataInspector = Callable[[bytes], Awaitable[None]]
"""Sees the client's data before it passes. If it raises OSError, the connection is reset instead."""


async def peek_client_hello(client: socket.socket, timeout: float = _CLIENT_HELLO_TIMEOUT_SECONDS) -> ClientHello:
    """Return the client's ClientHello without consuming any data, or an empty `ClientHello` if none arrives."""
    with contextlib.suppress(OSError, TimeoutError):
        async with asyncio.timeout(timeout):
            await wait_readable(client)
            while data := client.recv(_READ_BYTES, socket.MSG_PEEK):
                if (hello := parse_client_hello(data)) is not None:
                    return hello
                # Poll, because peeked data keeps the socket readable and `wait_readable` would return immediately.
                await asyncio.sleep(_PEEK_INTERVAL_SECONDS)
    return ClientHello()


class PassthroughRelay:
    """Relays connections without changing them."""

    def __init__(self) -> None:
        self._relays: set[asyncio.Task[None]] = set()

    def relay(
        self, client: socket.socket, connect_upstream: UpstreamConnector, inspect: DataInspector | None = None
    ) -> asyncio.Task[None] | None:
        """Take ownership of the client's socket, and return the task that copies data between it and the server.

        If the connection limit has been reached, close the socket and return None.
        """
        if len(self._relays) >= limits.MAX_PROXY_CONNECTIONS:
            client.close()
            return None
        task = asyncio.get_running_loop().create_task(_relay(client, connect_upstream, inspect))
        self._relays.add(task)
        task.add_done_callback(self._relays.discard)
        return task

    def close(self) -> None:
        """Cancel all relays."""
        for task in self._relays:
            task.cancel()


async def _relay(client: socket.socket, connect_upstream: UpstreamConnector, inspect: DataInspector | None) -> None:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(client)]
        try:
            sockets.append(stack.enter_context(await connect_upstream()))
            async with asyncio.TaskGroup() as task_group:
                task_group.create_task(_copy(client, sockets[1], inspect))
                task_group.create_task(_copy(sockets[1], client))
        except* OSError:  # Reset both sockets, so that each end learns of the failure.
            for sock in sockets:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)


async def _copy(source: socket.socket, sink: socket.socket, inspect: DataInspector | None = None) -> None:
    loop = asyncio.get_running_loop()
    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sink.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    while data := await loop.sock_recv(source, _READ_BYTES):
        if inspect is not None:
            await inspect(data)
        await loop.sock_sendall(sink, data)
        # The socket calls do not yield while their sockets are ready. Yield here, so that other tasks can run.
        await asyncio.sleep(0)
    sink.shutdown(socket.SHUT_WR)
