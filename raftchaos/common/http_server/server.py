"""An HTTP server with a connection limit. When it is full, it closes unauthenticated connections first."""

import logging
import os
import resource
import ssl
from functools import partial
from pathlib import Path
from typing import Final

from aiohttp import web
from aiohttp.http import HttpProcessingError
from aiohttp.typedefs import Middleware

from raftchaos.common.http_server.fair_queue import eviction_order
from raftchaos.common.identity.tls_listener import TlsListener
from raftchaos.common.system import portability

MAX_HTTP_CONNECTIONS: Final = 512
"""The maximum number of connections to each HTTP port. Beyond it, unauthenticated ones are closed first."""
_KEEPALIVE_TIMEOUT_SECONDS: Final = 75.0
# After rejecting a request, the server reads and discards the rest of its body for this long, so that the client can
# read the response.
_LINGER_SECONDS: Final = 1.0

log = logging.getLogger(__name__)

SHUTDOWN_TIMEOUT_SECONDS: Final = 2.0  # Requests in progress get this long to finish when the server closes.
BACKLOG: Final = 512
MAX_TLS_HANDSHAKES: Final = 256  # The limit on concurrent TLS handshakes.
# A server uses at most 1/8 of the file descriptors, which leaves enough for other ports, Raft and files.
_FD_SHARE_DIVISOR: Final = 8
# Up to 1/16 of the connection limit is reserved for new connections that have not had time to authenticate.
_NEW_CONNECTION_DIVISOR: Final = 16

_TLS_REQUIRED_BODY: Final = b"this port requires TLS: use https://, not http://\n"
TLS_REQUIRED_RESPONSE: Final = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b"
    % (len(_TLS_REQUIRED_BODY), _TLS_REQUIRED_BODY)
)


class HttpServer:
    """An aiohttp application behind a listener that limits its connections.

    Add the routes to `router`, then call `listen` or `listen_unix` once, and `close` once.
    """

    def __init__(self, middleware: Middleware) -> None:
        self._application = web.Application(middlewares=[middleware])
        self.router = self._application.router
        self._runner: web.AppRunner | None = None
        self._server: web.Server | None = None
        self._listener: TlsListener | None = None
        self._caller_by_connection: dict[web.RequestHandler, str] = {}  # The most recently used connection comes last.

    def mark_authenticated(self, request: web.Request, caller: str) -> None:
        """Record that a request's connection belongs to `caller`, an authenticated client.

        When the server is full, it closes older unauthenticated connections before it closes authenticated ones.
        """
        self._caller_by_connection.pop(request.protocol, None)
        self._caller_by_connection[request.protocol] = caller

    async def listen(self, host: str, port: int, tls: ssl.SSLContext | None = None) -> int:
        """Listen on every address of `host` and return the port. For port 0, the kernel chooses one.

        Raises:
            OSError: The address cannot be bound.
        """
        listener = await self._create_listener(tls)
        return await listener.start(host, port, backlog=BACKLOG)

    async def listen_unix(self, path: Path) -> None:
        """Listen on a Unix socket that only this user can open. Raises OSError."""
        listener = await self._create_listener(None)
        sock = portability.nonblocking_unix_socket()
        previous_umask = os.umask(0o177)
        try:
            sock.bind(os.fspath(path))
            sock.listen(BACKLOG)
        except OSError:
            sock.close()
            raise
        finally:
            os.umask(previous_umask)
        listener.adopt(sock)

    async def close(self) -> None:
        """Stop listening, and give requests in progress `SHUTDOWN_TIMEOUT_SECONDS` to finish."""
        if self._listener is not None:
            self._listener.close()
            await self._listener.wait_closed()
        if self._runner is not None:
            await self._runner.cleanup()

    async def _create_listener(self, tls: ssl.SSLContext | None) -> TlsListener:
        self._runner = web.AppRunner(
            self._application,
            access_log=None,
            logger=aiohttp_logger(),
            keepalive_timeout=_KEEPALIVE_TIMEOUT_SECONDS,
            lingering_time=_LINGER_SECONDS,
            auto_decompress=False,  # aiohttp would decompress a body before its sender is authenticated.
            shutdown_timeout=SHUTDOWN_TIMEOUT_SECONDS,
        )
        await self._runner.setup()
        self._server = self._runner.server
        self._listener = TlsListener(
            tls,
            self._create_protocol,
            on_handshake_error=_log_failed_handshake,
            max_handshakes=min(MAX_TLS_HANDSHAKES, _max_connections()),
            free_descriptor=partial(self._evict_connections, 1),
            plaintext_response=TLS_REQUIRED_RESPONSE if tls is not None else b"",
        )
        return self._listener

    def _create_protocol(self) -> web.RequestHandler:
        """Return the protocol for a new connection, after evicting others if the server is full."""
        assert self._server is not None
        self._evict_connections(0)
        return self._server()

    def _evict_connections(self, min_count: int) -> None:
        """Close enough connections to admit a new one, but at least `min_count`.

        Unauthenticated connections are closed first, starting with the oldest. Authenticated connections are next,
        starting with those of the caller that has the most. The newest unauthenticated connections are an exception:
        they are closed last, because they may be about to authenticate.
        """
        assert self._server is not None
        transports = {
            connection: connection.transport
            for connection in self._server.connections
            if connection.transport is not None and not connection.transport.is_closing()
        }
        self._caller_by_connection = {
            connection: caller for connection, caller in self._caller_by_connection.items() if connection in transports
        }
        anonymous = [connection for connection in transports if connection not in self._caller_by_connection]
        # The unauthenticated connections are ordered by age. Those from this index on are closed last.
        newest_start = max(len(anonymous) - _max_connections() // _NEW_CONNECTION_DIVISOR, 0)
        order = [*anonymous[:newest_start], *eviction_order(self._caller_by_connection), *anonymous[newest_start:]]
        excess_count = len(transports) + 1 - _max_connections()
        for connection in order[: max(excess_count, min_count)]:
            transports[connection].abort()


def _max_connections() -> int:
    """Return the connection limit of one server."""
    descriptor_limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return min(MAX_HTTP_CONNECTIONS, descriptor_limit // _FD_SHARE_DIVISOR)


class _ClientErrorFilter(logging.Filter):
    """A log filter that drops errors about invalid HTTP and broken connections.

    Otherwise, any client could flood the log with such errors.
    """

    def filter(self, record: logging.LogRecord) -> bool:
        """Return False if the record is about a request that could not be parsed or whose connection has closed."""
        error = record.exc_info[1] if record.exc_info else None
        if isinstance(error, HttpProcessingError):
            # Log only the type, because the message may quote a header that holds a token.
            log.debug("closed a connection to the API that sent invalid HTTP: %s", type(error).__name__)
            return False
        # Without an errno, the error comes from aiohttp rather than from the kernel.
        if isinstance(error, ConnectionResetError) and error.errno is None:
            log.debug("an API client disconnected in the middle of its request")
            return False
        return True


def aiohttp_logger() -> logging.Logger:
    """Return the logger for aiohttp's errors."""
    logger = logging.getLogger(f"{__name__}.http")
    if not logger.filters:
        logger.addFilter(_ClientErrorFilter())
    return logger


def _log_failed_handshake(address: object, error: BaseException) -> None:
    log.debug("closed a connection to the API from %s whose TLS handshake failed: %s", address, error)
