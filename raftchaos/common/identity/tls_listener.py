"""A TCP listener that bounds the number and the duration of TLS handshakes.

The listener keeps accepting connections no matter what clients send, and even after the process has run out of file
descriptors.

All ports accept their connections through this module, with two exceptions: proxies, which must accept several
connections in each iteration of the event loop, and the Raft port of a cluster without TLS. Those wrap their protocol
factories in `guard_protocol_factory` themselves.

uvloop's transports have asyncio's methods but not its base classes, so code must not check the class of a transport.
"""

import asyncio
import contextlib
import errno
import logging
import socket
import ssl
from collections.abc import Callable
from functools import partial
from typing import Final, cast

from raftchaos.common import limits

log = logging.getLogger(__name__)

HandshakeErrorCallback = Callable[[object, BaseException], None]
"""A callback that receives the client's address and the error of a failed handshake."""

_ACCEPT_RETRY_SECONDS: Final = 0.005
_HANDSHAKE_RECORD_TYPE: Final = b"\x16"  # See RFC 8446, 5.1.
_MAX_DISCARDED_BYTES: Final = 65_536  # At most this much of a plaintext request is read and discarded.
_OUT_OF_RESOURCES_ERRNOS: Final = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)


class TlsListener:
    """A listener that passes a connection to its asyncio protocol only after the TLS handshake has completed.

    Call `start` or `adopt` once, and `close` once.

    If too many handshakes are pending, the oldest is aborted. A legitimate handshake takes only milliseconds, so the
    oldest is the least likely to be legitimate.

    Handshakes use a lot of CPU time, so only one starts in each iteration of the event loop. The newest starts first
    (LIFO), so that a legitimate client does not wait behind a flood of connections.
    """

    def __init__(
        self,
        context: ssl.SSLContext | None,
        factory: Callable[[], asyncio.Protocol],
        *,
        on_handshake_error: HandshakeErrorCallback,
        max_handshakes: int = limits.MAX_OPEN_HANDSHAKES,
        handshake_timeout: float = limits.HANDSHAKE_TIMEOUT,
        free_descriptor: Callable[[], None] = lambda: None,
        plaintext_response: bytes = b"",
    ) -> None:
        """Prepare the listener.

        Args:
            context: The TLS context, or None to accept connections without a handshake.
            free_descriptor: A callback that closes an unimportant connection. The listener calls it when the process
                has run out of file descriptors.
            plaintext_response: The bytes to send to a client that does not use TLS.
        """
        self._context = context
        self._factory = guard_protocol_factory(factory)
        self._on_handshake_error = on_handshake_error
        self._max_handshakes = max_handshakes
        self._handshake_timeout = handshake_timeout
        self._free_descriptor = free_descriptor
        self._plaintext_response = plaintext_response
        self._listening_sockets: set[socket.socket] = set()
        # This maps the task of each pending handshake to its client's address, oldest first.
        self._handshakes: dict[asyncio.Task[None], object] = {}
        # These are the accepted sockets that no transport owns yet.
        self._sockets_before_handshake: set[socket.socket] = set()
        self._turn_waiters: list[asyncio.Future[None]] = []  # The newest waiter comes last.

    async def start(self, host: str, port: int, *, backlog: int) -> int:
        """Listen on every address of the host, and return the port. Raises OSError."""
        loop = asyncio.get_running_loop()
        address_infos = []
        for bound_host in listening_hosts(host):
            address_infos += await loop.getaddrinfo(bound_host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        sockets = []
        with contextlib.ExitStack() as cleanup:
            for family, _, _, _, address in dict.fromkeys(address_infos):
                sock = cleanup.enter_context(
                    _create_listening_socket(family, (address[0], port, *address[2:]), backlog)
                )
                sockets.append(sock)
                port = sock.getsockname()[1]  # If the kernel has chosen the port, the other sockets take the same.
            cleanup.pop_all()
        for sock in sockets:
            self.adopt(sock)
        return port

    def adopt(self, sock: socket.socket) -> None:
        """Take ownership of a non-blocking, listening socket, and accept connections from it."""
        self._listening_sockets.add(sock)
        self._accept_from(sock)

    @property
    def pending_handshakes(self) -> int:
        """The number of handshakes in progress."""
        return len(self._handshakes)

    def close(self) -> None:
        """Stop listening, and abort all pending handshakes."""
        for sock in self._listening_sockets:
            asyncio.get_running_loop().remove_reader(sock)
            sock.close()
        self._listening_sockets.clear()
        for task in self._handshakes:
            task.cancel()

    async def wait_closed(self) -> None:
        """Wait until all handshake tasks have ended."""
        await asyncio.gather(*self._handshakes, return_exceptions=True)

    def _accept_from(self, server_socket: socket.socket) -> None:
        """Start or resume accepting connections from a socket, unless the listener has been closed."""
        if server_socket in self._listening_sockets:
            asyncio.get_running_loop().add_reader(server_socket, self._accept, server_socket)

    def _accept(self, server_socket: socket.socket) -> None:
        """Accept only one connection per iteration of the event loop, so that a burst does not delay other work."""
        loop = asyncio.get_running_loop()
        try:
            sock, address = server_socket.accept()
        except BlockingIOError:
            return  # The client has already disconnected.
        except OSError as error:
            if error.errno in _OUT_OF_RESOURCES_ERRNOS:
                self._abort_oldest_handshake("there are no file descriptors left")
                self._free_descriptor()
            loop.remove_reader(server_socket)
            loop.call_later(_ACCEPT_RETRY_SECONDS, self._accept_from, server_socket)
            return
        sock.setblocking(False)
        if len(self._handshakes) >= self._max_handshakes:
            self._abort_oldest_handshake("too many connections have not finished their handshake")
        task = loop.create_task(self._handshake(sock, address))
        self._sockets_before_handshake.add(sock)
        self._handshakes[task] = address
        task.add_done_callback(partial(self._on_handshake_done, sock))

    def _abort_oldest_handshake(self, reason: str) -> None:
        if self._handshakes:
            oldest = next(iter(self._handshakes))
            self._on_handshake_error(self._handshakes.pop(oldest), TimeoutError(reason))
            oldest.cancel()

    async def _handshake(self, sock: socket.socket, address: object) -> None:
        timeout = None if self._context is None else self._handshake_timeout
        try:
            if self._context is not None:
                if not await _starts_with_tls(sock, self._handshake_timeout) and self._plaintext_response:
                    # Closing with unread data would reset the connection and lose the response.
                    sock.recv(_MAX_DISCARDED_BYTES)
                    sock.send(self._plaintext_response)
                    return
                await self._wait_for_turn()
            self._sockets_before_handshake.discard(sock)  # From here on, the transport closes the socket.
            await asyncio.get_running_loop().connect_accepted_socket(
                self._factory, sock, ssl=self._context, ssl_handshake_timeout=timeout
            )
        except (OSError, TimeoutError) as error:
            self._on_handshake_error(address, error)

    async def _wait_for_turn(self) -> None:
        """Wait until this handshake may start. One handshake starts per iteration of the event loop, newest first."""
        loop = asyncio.get_running_loop()
        if not self._turn_waiters:
            loop.call_soon(self._wake_newest)
        self._turn_waiters.append(loop.create_future())
        await self._turn_waiters[-1]

    def _wake_newest(self) -> None:
        # Skip the handshakes that were aborted while they waited.
        self._turn_waiters = [waiter for waiter in self._turn_waiters if not waiter.done()]
        if self._turn_waiters:
            self._turn_waiters.pop().set_result(None)
        if self._turn_waiters:
            asyncio.get_running_loop().call_soon(self._wake_newest)

    def _on_handshake_done(self, sock: socket.socket, task: asyncio.Task[None]) -> None:
        self._handshakes.pop(task, None)
        if sock in self._sockets_before_handshake:  # The handshake never started, so no transport owns the socket.
            self._sockets_before_handshake.discard(sock)
            sock.close()


def guard_protocol_factory(factory: Callable[[], asyncio.Protocol]) -> Callable[[], asyncio.Protocol]:
    """Wrap a protocol factory so that an exception in it aborts only one connection.

    Without the wrapper, a uvloop server would stop accepting connections after the factory's first exception.
    """

    def protocol() -> asyncio.Protocol:
        try:
            return factory()
        except Exception:  # Whatever the error is, the port must keep serving other clients.
            log.exception("closed a connection: creating its handler failed")
            return _AbortingProtocol()

    return protocol


async def _starts_with_tls(sock: socket.socket, timeout: float) -> bool:
    """Return whether the first byte starts a TLS handshake, without consuming the byte.

    Also return True if the client has closed the connection. Raises `TimeoutError` if nothing arrives in time.
    """
    async with asyncio.timeout(timeout):
        await wait_readable(sock)
    return sock.recv(1, socket.MSG_PEEK) in (b"", _HANDSHAKE_RECORD_TYPE)


async def wait_readable(sock: socket.socket) -> None:
    """Wait until a socket has data or is closed. The caller must apply a timeout."""
    loop = asyncio.get_running_loop()
    ready = loop.create_future()
    loop.add_reader(sock, lambda: None if ready.done() else ready.set_result(None))
    try:
        await ready
    finally:
        loop.remove_reader(sock)


class _AbortingProtocol(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # The cast is needed because uvloop's transports implement `asyncio.Transport` without inheriting from it.
        cast(asyncio.Transport, transport).abort()


def listening_hosts(host: str) -> list[str]:
    """Return the hosts that a server binds to listen at `host`. `::` stands for IPv4 too, and needs no IPv6.

    Each family gets its own socket, so that an IPv4 client does not appear under an IPv4-mapped address.
    """
    if host != "::":
        return [host]
    try:
        socket.socket(socket.AF_INET6).close()
    except OSError:  # The kernel has no IPv6.
        return ["0.0.0.0"]
    return ["0.0.0.0", "::"]


def _create_listening_socket(family: int, address: tuple[object, ...], backlog: int) -> socket.socket:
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
