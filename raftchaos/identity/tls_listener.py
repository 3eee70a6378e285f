"""A TCP listener that bounds the number and the duration of TLS handshakes.

It keeps accepting connections whatever clients send, and after the process has run out of file descriptors.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import socket
import ssl
from collections.abc import Callable
from functools import partial
from typing import Final, cast

from raftchaos import limits

log = logging.getLogger(__name__)

Complain = Callable[[object, BaseException], None]
"""A callback that receives the client's address and the error of a failed handshake."""

_AGAIN: Final = 0.005
_HANDSHAKE: Final = b"\x16"  # See RFC 8446, 5.1.
_REQUEST: Final = 65_536  # This much of a plaintext request is read and discarded.
_FULL: Final = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)


class TlsListener:
    """A listener that passes on a connection only after its handshake has completed.

    Call `start` or `adopt` once, and `close` once.

    If too many handshakes are pending, the oldest is aborted, because a legitimate one takes only milliseconds.
    Handshakes use the event loop's CPU time, so only one starts per iteration. The newest starts first (LIFO), so that
    a legitimate client does not wait behind a flood of connections.
    """

    def __init__(
        self,
        context: ssl.SSLContext | None,
        factory: Callable[[], asyncio.Protocol],
        *,
        on_handshake_error: Complain,
        max_handshakes: int = limits.HANDSHAKES_OPEN,
        handshake_timeout: float = limits.HANDSHAKE,
        free_descriptor: Callable[[], None] = lambda: None,
        plaintext_response: bytes = b"",
    ) -> None:
        """Prepare the listener.

        Args:
            context: The TLS context, or None to accept connections without a handshake.
            free_descriptor: Closes an unimportant connection. It is called when no file descriptor is left.
            plaintext_response: The bytes to send to a client that does not use TLS.
        """
        self._context = context
        self._factory = unfailing(factory)
        self._complain = on_handshake_error
        self._most = max_handshakes
        self._seconds = handshake_timeout
        self._make_room = free_descriptor
        self._plain = plaintext_response
        self._listening: set[socket.socket] = set()
        # Each task maps to its client's address, oldest first.
        self._shaking: dict[asyncio.Task[None], object] = {}
        self._accepted: set[socket.socket] = set()
        self._waiting: list[asyncio.Future[None]] = []  # The newest waiter comes last.

    async def start(self, host: str, port: int, *, backlog: int) -> int:
        """Listen on every address of the host, and return the port. Raises OSError."""
        loop = asyncio.get_running_loop()
        address_infos = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        with contextlib.ExitStack() as cleanup:
            sockets = [
                cleanup.enter_context(_listen(family, address, backlog))
                for family, _, _, _, address in dict.fromkeys(address_infos)
            ]
            cleanup.pop_all()
        for sock in sockets:
            self.take(sock)
        return int(sockets[0].getsockname()[1])

    def take(self, sock: socket.socket) -> None:
        """Take ownership of a non-blocking, listening socket, and accept connections from it."""
        self._listening.add(sock)
        self._accept_from(sock)

    @property
    def shaking(self) -> int:
        """The number of handshakes in progress."""
        return len(self._shaking)

    def close(self) -> None:
        """Stop listening, and abort all pending handshakes."""
        for sock in self._listening:
            asyncio.get_running_loop().remove_reader(sock)
            sock.close()
        self._listening.clear()
        for task in self._shaking:
            task.cancel()

    async def wait_closed(self) -> None:
        """Wait until all handshake tasks have ended."""
        await asyncio.gather(*self._shaking, return_exceptions=True)

    def _accept_from(self, server_socket: socket.socket) -> None:
        if server_socket in self._listening:
            asyncio.get_running_loop().add_reader(server_socket, self._accept, server_socket)

    def _accept(self, server_socket: socket.socket) -> None:
        """Accept one connection. Taking only one per iteration of the event loop keeps a burst from delaying other
        work.
        """
        loop = asyncio.get_running_loop()
        try:
            sock, address = server_socket.accept()
        except BlockingIOError:
            return  # The client has already disconnected.
        except OSError as error:
            if error.errno in _FULL:
                self._give_up_oldest("there are no file descriptors left")
                self._make_room()
            loop.remove_reader(server_socket)
            loop.call_later(_AGAIN, self._accept_from, server_socket)
            return
        sock.setblocking(False)
        if len(self._shaking) >= self._most:
            self._give_up_oldest("too many connections that do not finish their handshake")
        task = loop.create_task(self._shake(sock, address))
        self._accepted.add(sock)
        self._shaking[task] = address
        task.add_done_callback(partial(self._shaken, sock))

    def _give_up_oldest(self, reason: str) -> None:
        if self._shaking:
            oldest = next(iter(self._shaking))
            self._complain(self._shaking.pop(oldest), TimeoutError(reason))
            oldest.cancel()

    async def _shake(self, sock: socket.socket, address: object) -> None:
        timeout = None if self._context is None else self._seconds
        try:
            if self._context is not None:
                if not await _speaks_tls(sock, self._seconds) and self._plain:
                    # Closing with unread data would reset the connection and lose the response.
                    sock.recv(_REQUEST)
                    sock.send(self._plain)
                    return
                await self._turn()
            self._accepted.discard(sock)  # From here on, the transport closes the socket.
            await asyncio.get_running_loop().connect_accepted_socket(
                self._factory, sock, ssl=self._context, ssl_handshake_timeout=timeout
            )
        except (OSError, TimeoutError) as error:
            self._complain(address, error)

    async def _turn(self) -> None:
        loop = asyncio.get_running_loop()
        if not self._waiting:
            loop.call_soon(self._begin_newest)
        self._waiting.append(loop.create_future())
        await self._waiting[-1]

    def _begin_newest(self) -> None:
        # Skip the handshakes that were aborted while they waited.
        self._waiting = [waiter for waiter in self._waiting if not waiter.done()]
        if self._waiting:
            self._waiting.pop().set_result(None)
        if self._waiting:
            asyncio.get_running_loop().call_soon(self._begin_newest)

    def _shaken(self, sock: socket.socket, task: asyncio.Task[None]) -> None:
        self._shaking.pop(task, None)
        if sock in self._accepted:  # The handshake never started, so no transport owns the socket.
            self._accepted.discard(sock)
            sock.close()


def unfailing(factory: Callable[[], asyncio.Protocol]) -> Callable[[], asyncio.Protocol]:
    """Wrap a protocol factory so that an exception in it aborts only one connection.

    A uvloop server stops accepting connections once its factory has raised.
    """

    def protocol() -> asyncio.Protocol:
        try:
            return factory()
        except Exception:  # Whatever the error is, the port must keep serving other clients.
            log.exception("closed a connection: creating its handler failed")
            return _Declined()

    return protocol


async def _speaks_tls(sock: socket.socket, timeout: float) -> bool:
    """Return whether the first byte starts a TLS handshake, without consuming it. Raises TimeoutError."""
    async with asyncio.timeout(timeout):
        await readable(sock)
    return sock.recv(1, socket.MSG_PEEK) in (b"", _HANDSHAKE)


async def readable(sock: socket.socket) -> None:
    """Wait until a socket has data or is closed. The caller must apply a timeout."""
    loop = asyncio.get_running_loop()
    ready = loop.create_future()
    loop.add_reader(sock, lambda: None if ready.done() else ready.set_result(None))
    try:
        await ready
    finally:
        loop.remove_reader(sock)


class _Declined(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports have the methods of this class without inheriting from it.
        cast(asyncio.Transport, transport).abort()


def _listen(family: int, address: tuple[object, ...], backlog: int) -> socket.socket:
    sock = socket.socket(family, socket.SOCK_STREAM)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(sock.close)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.bind(address)
        sock.listen(backlog)
        sock.setblocking(False)
        cleanup.pop_all()
    return sock
