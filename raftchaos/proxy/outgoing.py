"""The connections that a pod opens, once the kernel has turned all those to a port to a proxy: the name in the
handshake tells which of them a fault is meant for. The others are passed on unread."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from typing import Final

from raftchaos import limits
from raftchaos.proxy.server_name import server_name
from raftchaos.proxy.sides import RESET
from raftchaos.proxy.upstream import onward

_PAUSES: Final = tuple(0.001 * 2**number for number in range(10))
"""Seconds between two looks at what a client has said. After all of them, a second, it is taken to name no host."""
_READ: Final = 64 * 1024


async def named(client: socket.socket) -> str:
    """The host that a client names in its TLS handshake; "" if none. What it has said stays to be read."""
    for pause in _PAUSES:
        try:
            said = client.recv(_READ, socket.MSG_PEEK)
            if (host := server_name(said) if said else "") is not None:
                return host
        except BlockingIOError:
            pass
        except OSError:
            break
        await asyncio.sleep(pause)
    return ""


class Unread:
    """Connections that are meant for no proxy. They outlive the one that has accepted them, and are not counted."""

    def __init__(self) -> None:
        self._relays: set[asyncio.Task[None]] = set()

    def relay(self, client: socket.socket, port: int) -> None:
        """Pass one on that its client has opened to this port; the socket is ours from now on."""
        if len(self._relays) >= limits.PROXY_CONNECTIONS:
            client.close()
            return
        task = asyncio.get_running_loop().create_task(_relay(client, port))
        self._relays.add(task)
        task.add_done_callback(self._relays.discard)

    def close(self) -> None:
        """End them all."""
        for task in self._relays:
            task.cancel()


async def _relay(client: socket.socket, port: int) -> None:
    with contextlib.ExitStack() as stack:
        ends = [stack.enter_context(client)]
        try:
            ends.append(stack.enter_context(await onward(client, port, outgoing=True)))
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
