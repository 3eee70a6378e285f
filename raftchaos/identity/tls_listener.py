"""A listening port: a bounded number of TLS handshakes, each with a timeout, before a connection is passed on. Neither
input nor a lack of file descriptors ends it."""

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
"""Called with the address of a connection whose handshake failed, and the reason."""

_AGAIN: Final = 0.005  # seconds from an accept that failed to the next
_HANDSHAKE: Final = b"\x16"  # the type of a record, RFC 8446, 5.1
_REQUEST: Final = 65_536  # bytes of a request without TLS, which are discarded
_FULL: Final = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)


class TlsListener:
    """Passes on only connections that completed their handshake. `start` or `take`, and `close`, once.

    If too many handshakes run at a time, the oldest is ended: an honest one takes milliseconds. These are of the loop's
    time, so one begins in each turn of it; the newest first, or an honest one would wait for a burst of others.
    """

    def __init__(
        self,
        context: ssl.SSLContext | None,
        factory: Callable[[], asyncio.Protocol],
        *,
        complain: Complain,
        most: int = limits.HANDSHAKES_OPEN,
        seconds: float = limits.HANDSHAKE,
        make_room: Callable[[], None] = lambda: None,
        plain: bytes = b"",
    ) -> None:
        """Without a context there is no handshake. `plain` is the answer to clients without TLS. `make_room` closes an
        unimportant connection; it is called when there is no file descriptor for a new one."""
        self._context, self._factory, self._complain = context, unfailing(factory), complain
        self._most, self._seconds, self._make_room, self._plain = most, seconds, make_room, plain
        self._listening: set[socket.socket] = set()
        self._shaking: dict[asyncio.Task[None], object] = {}  # with the address, the oldest first
        self._accepted: set[socket.socket] = set()  # whose handshake has not begun
        self._waiting: list[asyncio.Future[None]] = []  # for their turn, the newest last

    async def start(self, host: str, port: int, *, backlog: int) -> int:
        """Listen at every address of this host; returns the port. Raises OSError."""
        loop = asyncio.get_running_loop()
        found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        with contextlib.ExitStack() as undo:
            made = [undo.enter_context(_listen(one[0], one[4], backlog)) for one in dict.fromkeys(found)]
            undo.pop_all()
        for sock in made:
            self.take(sock)
        return int(made[0].getsockname()[1])

    def take(self, sock: socket.socket) -> None:
        """Accept from this socket, which listens and does not block; it is closed in the end."""
        self._listening.add(sock)
        self._accept_from(sock)

    @property
    def shaking(self) -> int:
        """Handshakes that are under way."""
        return len(self._shaking)

    def close(self) -> None:
        """Stop listening, and end running handshakes."""
        for sock in self._listening:
            asyncio.get_running_loop().remove_reader(sock)
            sock.close()
        self._listening.clear()
        for task in self._shaking:
            task.cancel()

    async def wait_closed(self) -> None:
        """Returns once no handshake runs."""
        await asyncio.gather(*self._shaking, return_exceptions=True)

    def _accept_from(self, listening: socket.socket) -> None:
        if listening in self._listening:
            asyncio.get_running_loop().add_reader(listening, self._accept, listening)

    def _accept(self, listening: socket.socket) -> None:
        """A connection waits. One is accepted in each turn of the loop, so that a burst does not delay other work."""
        loop = asyncio.get_running_loop()
        try:
            sock, address = listening.accept()
        except BlockingIOError:
            return  # the client has gone
        except OSError as error:
            if error.errno in _FULL:
                self._give_up_oldest("there are no file descriptors left")
                self._make_room()
            loop.remove_reader(listening)
            loop.call_later(_AGAIN, self._accept_from, listening)
            return
        sock.setblocking(False)
        if len(self._shaking) >= self._most:
            self._give_up_oldest("too many connections that do not finish their handshake")
        task = loop.create_task(self._shake(sock, address))
        self._accepted.add(sock)
        self._shaking[task] = address
        task.add_done_callback(partial(self._shaken, sock))

    def _give_up_oldest(self, why: str) -> None:
        if self._shaking:
            oldest = next(iter(self._shaking))
            self._complain(self._shaking.pop(oldest), TimeoutError(why))
            oldest.cancel()

    async def _shake(self, sock: socket.socket, address: object) -> None:
        seconds = None if self._context is None else self._seconds
        try:
            if self._context is not None:
                if not await _speaks_tls(sock, self._seconds) and self._plain:
                    sock.recv(_REQUEST)  # unread bytes would turn our answer into a reset
                    sock.send(self._plain)
                    return
                await self._turn()
            self._accepted.discard(sock)  # from here on its transport closes it
            await asyncio.get_running_loop().connect_accepted_socket(
                self._factory, sock, ssl=self._context, ssl_handshake_timeout=seconds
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
        self._waiting = [one for one in self._waiting if not one.done()]  # some were given up
        if self._waiting:
            self._waiting.pop().set_result(None)
        if self._waiting:
            asyncio.get_running_loop().call_soon(self._begin_newest)

    def _shaken(self, sock: socket.socket, task: asyncio.Task[None]) -> None:
        self._shaking.pop(task, None)
        if sock in self._accepted:  # given up before it began
            self._accepted.discard(sock)
            sock.close()


def unfailing(factory: Callable[[], asyncio.Protocol]) -> Callable[[], asyncio.Protocol]:
    """The same, but an error in it costs one connection only: uvloop's servers accept no more after an exception."""

    def protocol() -> asyncio.Protocol:
        try:
            return factory()
        except Exception:  # whatever it is, the port continues for others; the log has the traceback
            log.exception("closed a connection: creating its handler failed")
            return _Declined()

    return protocol


async def _speaks_tls(sock: socket.socket, seconds: float) -> bool:
    """Whether the first byte begins a TLS handshake; it stays unread. Raises TimeoutError."""
    async with asyncio.timeout(seconds):
        await readable(sock)
    return sock.recv(1, socket.MSG_PEEK) in (b"", _HANDSHAKE)


async def readable(sock: socket.socket) -> None:
    """Returns when a socket has data, or has ended. The caller limits the time."""
    loop = asyncio.get_running_loop()
    ready = loop.create_future()
    loop.add_reader(sock, lambda: None if ready.done() else ready.set_result(None))
    try:
        await ready
    finally:
        loop.remove_reader(sock)


class _Declined(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast(asyncio.Transport, transport).abort()  # uvloop's is one by its methods only


def _listen(family: int, address: tuple[object, ...], backlog: int) -> socket.socket:
    sock = socket.socket(family, socket.SOCK_STREAM)
    with contextlib.ExitStack() as undo:
        undo.callback(sock.close)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.bind(address)
        sock.listen(backlog)
        sock.setblocking(False)
        undo.pop_all()
    return sock
