"""An HTTP port with a limited number of connections. If it is full, unauthenticated ones are closed first."""

from __future__ import annotations

import logging
import os
import resource
import socket
import ssl
from functools import partial
from pathlib import Path
from typing import Final

from aiohttp import web
from aiohttp.http import HttpProcessingError
from aiohttp.typedefs import Middleware

from raftchaos import limits
from raftchaos.http_server.shares import leaving
from raftchaos.identity.tls_listener import TlsListener

_HTTP_IDLE: Final = 75.0  # a kept-alive connection without a request
_REST: Final = 1.0  # seconds for the rest of a body that was refused, so that its sender reads the answer

log = logging.getLogger(__name__)

SHUTDOWN: Final = 2.0  # seconds for requests in progress when the port closes
BACKLOG: Final = 512
HANDSHAKES: Final = 256  # TLS handshakes at the same time
_PART: Final = 8  # of the file descriptors: a full port leaves enough for other ports, Raft and files
_NEWCOMERS: Final = 16  # one in this many places is for connections that have not had time to say who calls

_WORDS: Final = b"this port speaks TLS: ask https://, not http://\n"
NO_TLS: Final = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b"
    % (len(_WORDS), _WORDS)
)


class HttpPort:
    """An aiohttp application behind a listener that limits its connections.

    Add the routes to `router`, then call `listen` or `listen_local` once, and `close` once.
    """

    def __init__(self, middleware: Middleware) -> None:
        self._application = web.Application(middlewares=[middleware])
        self.router = self._application.router
        self._runner: web.AppRunner | None = None
        self._server: web.Server | None = None
        self._listener: TlsListener | None = None
        self._callers: dict[web.RequestHandler, str] = {}  # whose connection it is, the most recently used last

    def remember(self, request: web.Request, who: str) -> None:
        """Mark the connection of this request as that of a caller: all unauthenticated ones are closed before it."""
        self._callers.pop(request.protocol, None)
        self._callers[request.protocol] = who

    async def listen(self, host: str, port: int, tls: ssl.SSLContext | None = None) -> int:
        """Serve at every address of `host`; returns the port, which is chosen if it was 0. Raises OSError."""
        return await (await self._open(tls)).start(host, port, backlog=BACKLOG)

    async def listen_local(self, path: Path) -> None:
        """Serve at a Unix socket that only this user can open. Raises OSError."""
        listener = await self._open(None)
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        before = os.umask(0o177)
        try:
            sock.bind(os.fspath(path))
            sock.listen(BACKLOG)
        except OSError:
            sock.close()
            raise
        finally:
            os.umask(before)
        listener.take(sock)

    async def close(self) -> None:
        """Stop listening; answers in progress may finish within `SHUTDOWN` seconds."""
        if self._listener is not None:
            self._listener.close()
            await self._listener.wait_closed()
        if self._runner is not None:
            await self._runner.cleanup()

    async def _open(self, tls: ssl.SSLContext | None) -> TlsListener:
        self._runner = web.AppRunner(
            self._application,
            access_log=None,
            logger=http_log(),
            keepalive_timeout=_HTTP_IDLE,
            lingering_time=_REST,
            auto_decompress=False,  # aiohttp would decompress a body before its sender is authenticated.
            shutdown_timeout=SHUTDOWN,
        )
        await self._runner.setup()
        self._server = self._runner.server
        self._listener = TlsListener(
            tls,
            self._connected,
            complain=_no_tls,
            most=min(HANDSHAKES, _places()),
            make_room=partial(self._make_room, 1),
            plain=NO_TLS if tls is not None else b"",
        )
        return self._listener

    def _connected(self) -> web.RequestHandler:
        """The protocol for a new connection."""
        assert self._server is not None
        self._make_room(0)
        return self._server()

    def _make_room(self, least: int) -> None:
        """Close enough connections for a new one, and at least `least`: first unauthenticated ones, oldest first, then
        those of the caller who has most. The newest unauthenticated ones are spared: they may be callers'."""
        assert self._server is not None
        found = {one: one.transport for one in self._server.connections if one.transport is not None}
        found = {one: transport for one, transport in found.items() if not transport.is_closing()}
        self._callers = {one: who for one, who in self._callers.items() if one in found}
        strangers = [one for one in found if one not in self._callers]
        newest = max(len(strangers) - _places() // _NEWCOMERS, 0)
        order = [*strangers[:newest], *leaving(self._callers), *strangers[newest:]]
        for one in order[: max(len(found) + 1 - _places(), least)]:
            found[one].abort()


def _places() -> int:
    """Connections that a port may have."""
    return min(limits.HTTP_CONNECTIONS, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // _PART)


class _NoHttp(logging.Filter):
    """Keeps invalid HTTP and broken connections out of the log: strangers could fill it with tracebacks."""

    def filter(self, record: logging.LogRecord) -> bool:
        """False for a request that could not be parsed, or whose connection has ended."""
        error = record.exc_info[1] if record.exc_info else None
        if isinstance(error, HttpProcessingError):
            # Not its text: that may quote a header, and so a token.
            log.debug("closed a connection to the API that sent no HTTP: %s", type(error).__name__)
            return False
        if isinstance(error, ConnectionResetError) and error.errno is None:  # from aiohttp, not from the kernel
            log.debug("a caller of the API left in the middle of its request")
            return False
        return True


def http_log() -> logging.Logger:
    """The logger for errors of aiohttp."""
    found = logging.getLogger(f"{__name__}.http")
    if not found.filters:
        found.addFilter(_NoHttp())
    return found


def _no_tls(address: object, error: BaseException) -> None:
    log.debug("closed a connection to the API from %s that made no TLS handshake: %s", address, error)
