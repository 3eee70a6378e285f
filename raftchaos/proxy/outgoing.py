"""Connections that are sorted by their TLS greeting. Those that no proxy is to read are passed on as they are: calls of
a pod to other hosts, and those of clients that refuse the proxy's certificate."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable
from typing import Final

from raftchaos import limits
from raftchaos.identity.tls_listener import readable
from raftchaos.proxy.server_name import Hello, hello_in
from raftchaos.proxy.sides import RESET

_PATIENCE: Final = 1.0  # seconds after which a client is taken to name no host
_PAUSE: Final = 0.01  # seconds between two looks at a greeting that comes in pieces
_READ: Final = 64 * 1024

Onward = Callable[[], Awaitable[socket.socket]]
"""Connects to the service. Raises OSError."""


async def greeting_of(client: socket.socket) -> Hello:
    """How a client begins its TLS handshake; empty if it does not. What it has said stays to be read."""
    with contextlib.suppress(OSError, TimeoutError):
        async with asyncio.timeout(_PATIENCE):
            await readable(client)
            while said := client.recv(_READ, socket.MSG_PEEK):
                if (hello := hello_in(said)) is not None:
                    return hello
                await asyncio.sleep(_PAUSE)  # it stays readable, so nothing tells of the rest
    return Hello()


class Unread:
    """Connections that are passed on. They outlive the proxy that has accepted them."""

    def __init__(self) -> None:
        self._relays: set[asyncio.Task[None]] = set()

    def relay(self, client: socket.socket, onward: Onward) -> asyncio.Task[None] | None:
        """Pass one on, in the task that is returned; None if there are too many. The socket is ours from now on."""
        if len(self._relays) >= limits.PROXY_CONNECTIONS:
            client.close()
            return None
        task = asyncio.get_running_loop().create_task(_relay(client, onward))
        self._relays.add(task)
        task.add_done_callback(self._relays.discard)
        return task

    def close(self) -> None:
        """End them all."""
        for task in self._relays:
            task.cancel()


async def _relay(client: socket.socket, onward: Onward) -> None:
    with contextlib.ExitStack() as stack:
        ends = [stack.enter_context(client)]
        try:
            ends.append(stack.enter_context(await onward()))
            async with asyncio.TaskGroup() as both:
                both.create_task(_copy(*ends))
                both.create_task(_copy(*reversed(ends)))
        except* OSError:  # each end learns that the other has failed
            for end in ends:
                end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)


async def _copy(source: socket.socket, sink: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sink.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    while data := await loop.sock_recv(source, _READ):
        await loop.sock_sendall(sink, data)
        await asyncio.sleep(0)  # neither waits while there is data and room: others get their turn
    sink.shutdown(socket.SHUT_WR)
