"""Routing of connections by the host name that their first bytes reveal.

A `connect()` has only an address, which many HTTPS hosts may share, and behind a forward proxy all hosts do. Such
connections are therefore accepted here. The name is read from the TLS ClientHello (SNI) or from the CONNECT request,
and the connection is then relayed either to that host's proxy or, unchanged, to its original destination.

Each destination has its own listening sockets, which is how an accepted connection is traced to its destination.
"""

import asyncio
import contextlib
import logging
import re
import socket
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from typing import Final

import aiohappyeyeballs

from raftchaos.capture.addresses import family_of, split_address
from raftchaos.common import limits
from raftchaos.common.identity.tls_listener import wait_readable
from raftchaos.common.network.address import format_address, is_host
from raftchaos.common.network.forward_proxy import HEAD_END, MAX_HEAD_BYTES
from raftchaos.proxy.tls.sni import PassthroughRelay, peek_client_hello

_MAX_DESTINATIONS: Final = 64
"""Beyond this, the sockets of the least recently used destination are closed. Its connections stay open."""
_NAME_TIMEOUT_SECONDS: Final = 10.0
"""The time for a client to name its host. It is long, because a busy client must not escape its faults."""
_PEEK_INTERVAL_SECONDS: Final = 0.01
_ACCEPT_RETRY_SECONDS: Final = 0.1
_CONNECT_METHOD: Final = b"CONNECT "
_CONNECT_LINE: Final = re.compile(rb"CONNECT ([\w.-]+):(\d{1,5}) HTTP/1\.[01]\r\n")
_TUNNEL_ESTABLISHED: Final = b"HTTP/1.1 200 Connection established" + HEAD_END

log = logging.getLogger(__name__)

FindProxy = Callable[[str, str, int], Awaitable[str | None]]
"""Takes a destination, the host name (empty if unknown) and the port, and returns the address of a proxy or None."""
Serve = Callable[[socket.socket], Coroutine[None, None, None]]


class DestinationListeners:
    """Sockets on loopback that stand in for destinations, and the tasks that serve their connections."""

    def __init__(self) -> None:
        self._listeners: dict[str, dict[socket.socket, asyncio.Task[None]]] = {}
        """The sockets of each destination with the tasks that accept from them, least recently used first."""
        self._tasks: set[asyncio.Task[object]] = set()

    def listen_for(self, destination: str, serve: Serve) -> tuple[str, str]:
        """Return the IPv4 and IPv6 addresses that stand in for a destination. The second is empty without IPv6."""
        listeners = self._listeners.pop(destination, None)
        if listeners is None:
            listeners = {}
            for sock in _listen_on_loopback():
                listeners[sock] = self._start_owning_task(self._accept(sock, destination, serve), sock)
        self._listeners[destination] = listeners
        if len(self._listeners) > _MAX_DESTINATIONS:
            for task in self._listeners.pop(next(iter(self._listeners))).values():
                task.cancel()
        ipv4_address, *ipv6_addresses = (format_address(*sock.getsockname()[:2]) for sock in listeners)
        return ipv4_address, "".join(ipv6_addresses)

    async def close(self) -> None:
        """Close all sockets."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def start_task[T](self, coroutine: Coroutine[None, None, T]) -> asyncio.Task[T]:
        """Start a task that ends with `close` at the latest."""
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _start_owning_task(self, coroutine: Coroutine[None, None, None], sock: socket.socket) -> asyncio.Task[None]:
        """Start a task that owns a socket. The socket is closed even if the task is cancelled before it has run."""
        task = self.start_task(coroutine)
        task.add_done_callback(lambda _: sock.close())
        return task

    async def _accept(self, listener: socket.socket, destination: str, serve: Serve) -> None:
        while True:
            await wait_readable(listener)
            try:
                client, _ = listener.accept()
            except BlockingIOError, ConnectionError:
                continue
            except OSError as error:
                log.warning("cannot accept a connection to %s: %s", destination, error)
                await asyncio.sleep(_ACCEPT_RETRY_SECONDS)
                continue
            client.setblocking(False)
            if len(self._tasks) < limits.MAX_PROXY_CONNECTIONS:
                self._start_owning_task(serve(client), client)
            else:
                client.close()


class NameRelay:
    """Accepts the connections to destinations that hosts may share, and relays each according to its host name.

    Args:
        pass_on: Returns the address at which a connection without a proxy continues to its destination.
    """

    def __init__(self, find_proxy: FindProxy, pass_on: Callable[[str], str] = lambda destination: destination) -> None:
        self._find_proxy = find_proxy
        self._pass_on = pass_on
        self._relay = PassthroughRelay()
        self._listeners = DestinationListeners()

    def listen_for(self, destination: str, *, is_forward_proxy: bool) -> tuple[str, str]:
        """Return the IPv4 and IPv6 addresses that stand in for a destination. The second is empty without IPv6."""
        return self._listeners.listen_for(destination, partial(self._serve, destination, is_forward_proxy))

    async def close(self) -> None:
        """Close all sockets."""
        await self._listeners.close()

    async def _serve(self, destination: str, is_forward_proxy: bool, client: socket.socket) -> None:
        _, port = split_address(destination)
        request = b""
        if is_forward_proxy:
            request = await _peek_connect_request(client)
            request_line = _CONNECT_LINE.match(request)
            host = request_line[1].decode().lower() if request_line else ""
            port = int(request_line[2]) if request_line else port
        else:
            host = (await peek_client_hello(client, _NAME_TIMEOUT_SECONDS)).host
        proxy = await self._find_proxy(destination, host if is_host(host) else "", port)
        if proxy is not None and request:
            connect = partial(_open_tunnel, client, len(request), proxy)
        else:
            connect = partial(connect_to, proxy or self._pass_on(destination))
        if (relay := self._relay.relay(client, connect)) is not None:
            await relay


def _listen_on_loopback() -> Sequence[socket.socket]:
    sockets = [socket.create_server(("127.0.0.1", 0), backlog=limits.PROXY_BACKLOG)]
    with contextlib.suppress(OSError):  # Many containers have no IPv6.
        sockets.append(socket.create_server(("::1", 0), family=socket.AF_INET6, backlog=limits.PROXY_BACKLOG))
    for sock in sockets:
        sock.setblocking(False)
    return sockets


async def _peek_connect_request(client: socket.socket) -> bytes:
    """Return the head of a CONNECT request without consuming it, or nothing if the client sends something else."""
    with contextlib.suppress(OSError):  # This includes the timeout.
        async with asyncio.timeout(_NAME_TIMEOUT_SECONDS):
            await wait_readable(client)
            while data := client.recv(MAX_HEAD_BYTES, socket.MSG_PEEK):
                if not _CONNECT_METHOD.startswith(data[: len(_CONNECT_METHOD)]):
                    break
                head, head_end, _ = data.partition(HEAD_END)
                if head_end or len(data) == MAX_HEAD_BYTES:
                    return head + head_end if head_end else b""
                await asyncio.sleep(_PEEK_INTERVAL_SECONDS)  # Peeked data keeps the socket readable.
    return b""


async def connect_to(address: str) -> socket.socket:
    """Return a connection to an `IP:PORT`. Raises OSError."""
    host, port = split_address(address)
    async with asyncio.timeout(limits.PROXY_CONNECT_TIMEOUT):
        return await aiohappyeyeballs.start_connection([(family_of(host), socket.SOCK_STREAM, 0, "", (host, port))])


async def _open_tunnel(client: socket.socket, request_length: int, proxy: str) -> socket.socket:
    """Answer a CONNECT request in place of the forward proxy, and return a connection to the host's proxy."""
    client.recv(request_length)
    await asyncio.get_running_loop().sock_sendall(client, _TUNNEL_ESTABLISHED)
    return await connect_to(proxy)
