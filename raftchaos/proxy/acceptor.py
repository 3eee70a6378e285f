"""Accepts the connections of a proxy. Its socket can stop listening, so that the kernel refuses new connections; it can
also listen only to find out whether anybody comes."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import socket
from collections.abc import Callable, Coroutine
from typing import Any, Final, Protocol

from raftchaos import limits
from raftchaos.identity.tls_listener import unfailing
from raftchaos.identity.tls_termination import Termination
from raftchaos.proxy.sides import RESET

_COME: Final = (errno.ECONNABORTED, errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
_LISTEN_RETRY: Final = 0.5  # between two tries to listen again where somebody else has taken the port

log = logging.getLogger("raftchaos.proxy")


Greeting = tuple[float, Termination | None]
"""After how many seconds a handshake begins, and with which certificate; None: the usual one, if any."""


def _options(tls: Termination | None) -> dict[str, Any]:
    """What the loop has to know of TLS."""
    if tls is None:
        return {}
    seconds = {"ssl_handshake_timeout": limits.PROXY_CONNECT, "ssl_shutdown_timeout": limits.PROXY_TLS_END}
    return {"ssl": tls.context, **seconds}


class _Server(Protocol):
    """Has a part in accepting connections until it is closed."""

    def close(self) -> None: ...


class _Watch:
    """Calls somebody whenever a connection waits to be accepted."""

    def __init__(self, sock: socket.socket, come: Callable[[], None]) -> None:
        self._sock, self._loop = sock, asyncio.get_running_loop()
        self._loop.add_reader(sock, come)

    def close(self) -> None:
        self._loop.remove_reader(self._sock)


class Acceptor:
    """Accepts connections from a listening socket, which stays the caller's."""

    def __init__(
        self,
        sock: socket.socket,
        accept: Callable[[], asyncio.Protocol],
        tls: Termination | None = None,
        come: Callable[[], None] | None = None,
    ) -> None:
        """`come`: see `set_open`."""
        self._sock = sock
        self._connected = unfailing(accept)
        self._tls = tls
        self._open = True  # as it is meant to be
        self._come = come
        self._servers: list[_Server] = []
        self._opening: asyncio.Task[None] | None = None
        self._greeting: set[asyncio.Task[object]] = set()
        self._hurry = asyncio.Event()  # set when nobody has to wait any more

    async def start(self) -> None:
        """Accept connections. Raises OSError if the socket cannot listen, or without free file descriptors."""
        self._share_port(True)
        if self._come is not None:
            self._sock.listen(limits.PROXY_BACKLOG)
            self._servers.append(_Watch(self._sock, self._come))
            return
        # the loop closes the socket it gets; ours stays open for the next main
        loop = asyncio.get_running_loop()
        options = _options(self._tls)
        try:
            # uvloop accepts one connection per server and turn of the loop, and a turn lasts longer the busier we are
            while self._open and len(self._servers) < limits.PROXY_ACCEPTS:
                server = await loop.create_server(
                    self._accept, sock=self._sock.dup(), backlog=limits.PROXY_BACKLOG, start_serving=False, **options
                )
                self._servers.append(server)  # first, so that it is closed whatever happens meanwhile
                await server.start_serving()
        except OSError:
            self._close_servers()
            raise

    def _accept(self) -> asyncio.Protocol:
        if self._tls is not None:
            self._tls.refresh()
        return self._connected()

    async def stop(self) -> None:
        """Accept nothing more. The socket itself keeps listening if it did."""
        if self._opening is not None:
            self._opening.cancel()
            await asyncio.gather(self._opening, return_exceptions=True)
        self._close_servers()
        for task in self._greeting:
            task.cancel()

    def set_open(self, is_open: bool, come: Callable[[], None] | None = None) -> None:
        """Listen, or stop: then new connections are refused, and those not accepted yet are reset. With `come` it
        listens, but accepts nobody: `come` is called while somebody waits."""
        if (is_open, come) == (self._open, self._come):
            return
        self._open, self._come = is_open, come
        if not is_open:
            self._take_down()
            return
        self._close_servers()
        if self._opening is None or self._opening.done():
            self._share_port(True)
            with contextlib.suppress(OSError):  # tried again below; new connections wait in the backlog
                self._sock.listen(limits.PROXY_BACKLOG)
            self._opening = asyncio.get_running_loop().create_task(self._reopen())

    def hurry(self) -> None:
        """Handshakes that wait begin now."""
        self._hurry.set()
        self._hurry = asyncio.Event()

    def turn_away(self) -> tuple[int, list[socket.socket]]:
        """How many connections wait to be accepted, and those that could be, before any TLS: they are reset when they
        are closed."""
        turned: list[socket.socket] = []
        while len(turned) < limits.PROXY_BACKLOG:
            try:
                accepted, _ = self._sock.accept()
            except OSError as error:  # most likely there is none left; one that cannot be accepted has come, too
                return len(turned) + (error.errno in _COME), turned
            accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
            turned.append(accepted)
        return len(turned), turned

    def greet(self, take: Callable[[socket.socket, str], Coroutine[None, None, object]]) -> None:
        """Accept the connections that wait; `take` gets each, with its client's IP address."""
        for _ in range(limits.PROXY_BACKLOG):
            try:
                accepted, address = self._sock.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno != errno.ECONNABORTED:  # out of file descriptors: pause accepting for a moment
                    self._close_servers()
                    self._opening = asyncio.get_running_loop().create_task(self._reopen(_LISTEN_RETRY))
                return
            accepted.setblocking(False)
            task = asyncio.get_running_loop().create_task(take(accepted, address[0]))
            self._greeting.add(task)
            task.add_done_callback(self._greeting.discard)

    async def admit(
        self, accepted: socket.socket, how: Greeting, accept: Callable[[], asyncio.Protocol] | None = None
    ) -> bool:
        """Serve a connection that `greet` has accepted, with `accept` in place of the usual one. Returns False if the
        client leaves in the handshake, as those do that refuse the certificate."""
        wait, tls = how[0], how[1] or self._tls
        if wait:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._hurry.wait(), wait)
        if tls is not None:
            tls.refresh()
        try:
            loop = asyncio.get_running_loop()
            await loop.connect_accepted_socket(accept or self._connected, accepted, **_options(tls))
        except OSError:
            return False
        return True

    def _take_down(self) -> None:
        self._close_servers()
        self._share_port(False)
        # Linux refuses to shut down a socket that does not listen, but remembers the attempt: every connection that the
        # socket accepts later would be shut down from the start.
        if self._sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            self._sock.shutdown(socket.SHUT_RDWR)

    def _close_servers(self) -> None:
        for server in self._servers:
            server.close()
        self._servers.clear()

    def _share_port(self, shared: bool) -> None:
        """Set SO_REUSEADDR (socket(7)). Off while nothing listens, or any server could take the port; on to listen
        again, which open connections would prevent otherwise."""
        self._sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, shared)

    async def _reopen(self, wait: float = 0.0) -> None:
        """Listen again, after so many seconds. If another process has taken the port, try until it is free."""
        if wait:  # else it listens in the same turn of the loop, before anybody is told
            await asyncio.sleep(wait)
        while self._open and not self._servers:
            try:
                await self.start()
            except OSError as error:
                log.error("the proxy cannot listen again: %s", error)
                await asyncio.sleep(_LISTEN_RETRY)
        if not self._open:
            self._take_down()
