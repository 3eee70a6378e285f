"""An asyncio interface to the blocking HTTP client, with a connection pool.

Importing aiohttp would double the start-up time of a command such as `raftchaos status`. The API client therefore runs
`raftchaos.common.network.blocking_http` in threads instead. This module never resends a request.
"""

import asyncio
import socket
import ssl
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

lazy from aiohappyeyeballs import start_connection

from raftchaos.common.errors import TooLarge
from raftchaos.common.network.address import parse_address
from raftchaos.common.network.blocking_http import (
    BlockingConnection,
    BufferedResponse,
    HttpEndpoint,
    ResponseTooLargeError,
)
from raftchaos.common.system import portability
from raftchaos.common.system.threads import DedicatedThread

NOT_A_PEER_HINT: Final = "is this the API address of a raftchaos peer?"
# The delay before the next address of a host name is tried in parallel (RFC 8305).
_HAPPY_EYEBALLS_DELAY_SECONDS: Final = 0.25
# Connections that are idle for longer are not reused, because the peer may be about to close them.
_MAX_IDLE_SECONDS: Final = 15.0


class ConnectError(Exception):
    """The connection could not be established, so nothing was sent. The cause is a network, TLS or timeout error."""


class IncompleteResponseError(Exception):
    """The connection ended before the response was complete, so the request may or may not have taken effect."""


class PeerConnection:
    """A connection to a peer, for one request at a time.

    Every blocking call runs in a separate thread, so a frozen peer cannot delay requests to other peers. The caller
    limits each call with `asyncio.timeout`. After a timeout it calls `close`, which also interrupts the blocked thread.
    """

    def __init__(self, endpoint: HttpEndpoint) -> None:
        self._http = BlockingConnection(endpoint, timeout=None)
        self._http.auto_open = False  # A thread that starts after `close` must not reconnect.
        self._thread = DedicatedThread("the request")
        self._http_lock = threading.Lock()
        # A duplicate of the socket, through which `close` interrupts the thread. http.client may close the original
        # at any moment, after which its file descriptor could belong to another connection.
        self._interrupt_socket: socket.socket | None = None
        self.headers: dict[str, str] = {}
        """The headers of the last response, with names in lower case."""

    @classmethod
    async def open(cls, endpoint: HttpEndpoint, timeout: float) -> PeerConnection:
        """Connect within `timeout` seconds, including the TLS handshake. Raise ConnectError on failure."""
        connection = cls(endpoint)
        try:
            async with asyncio.timeout(timeout):
                await connection._connect(endpoint)
        except BaseException as error:
            connection.close()
            if isinstance(error, OSError):
                raise ConnectError(str(error)) from error
            raise
        return connection

    async def _connect(self, endpoint: HttpEndpoint) -> None:
        loop = asyncio.get_running_loop()
        if endpoint.unix_socket is not None:
            sock = portability.nonblocking_unix_socket()
            self._http.sock = sock  # From here on, `close` closes the socket.
            await loop.sock_connect(sock, str(endpoint.unix_socket))
        else:
            host, port = parse_address(endpoint.address)
            addresses = await loop.getaddrinfo(host.encode(), port, type=socket.SOCK_STREAM)
            sock = await start_connection(addresses, happy_eyeballs_delay=_HAPPY_EYEBALLS_DELAY_SECONDS)
            self._http.sock = sock
        self._interrupt_socket = sock.dup()
        self._http.use_socket(sock)
        if endpoint.tls is not None:
            await self._run_in_thread(self._http.handshake)

    async def fetch(
        self, method: str, target: str, headers: Mapping[str, str], body: bytes | None, max_bytes: int
    ) -> BufferedResponse:
        """Do the work of `send_request` and `read` in a single thread, and raise their errors."""

        def send_and_read() -> BufferedResponse:
            status = self._send_request(method, target, headers, body)
            return BufferedResponse(status, self._http.read_body(max_bytes))

        return await self._transfer(send_and_read)

    async def send_request(self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"") -> int:
        """Send a request and return the status, without reading the body. May raise IncompleteResponseError."""
        return await self._transfer(self._send_request, method, target, headers, body)

    def _send_request(self, method: str, target: str, headers: Mapping[str, str], body: bytes | None) -> int:
        response = self._http.send_request(method, target, headers, body or None)
        self.headers = {name.lower(): value for name, value in response.getheaders()}
        return response.status

    async def body(self) -> AsyncGenerator[bytes]:
        """Yield the response body as it arrives. Raise IncompleteResponseError if it ends early."""
        while chunk := await self._transfer(self._http.read_chunk):
            yield chunk

    async def read(self, max_bytes: int) -> bytes:
        """Return the whole response body.

        Raises:
            IncompleteResponseError: The body ends early.
            TooLarge: The body exceeds `max_bytes`.
        """
        return await self._transfer(self._http.read_body, max_bytes)

    async def _transfer[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Run a blocking part of a request in a thread, and translate its errors."""
        try:
            return await self._run_in_thread(function, *arguments)
        except ResponseTooLargeError as error:
            raise TooLarge(str(error), hint=NOT_A_PEER_HINT) from error
        except OSError as error:
            raise IncompleteResponseError(str(error)) from error

    @property
    def certificate(self) -> bytes:
        """The certificate of the TLS server, in DER format."""
        assert isinstance(self._http.sock, ssl.SSLSocket), "the connection does not use TLS"
        certificate = self._http.sock.getpeercert(binary_form=True)
        assert certificate is not None, "a TLS server always presents a certificate"
        return certificate

    def is_reusable(self) -> bool:
        """Return whether the connection can carry another request."""
        return not self._thread.busy and self._http.is_reusable()

    def close(self) -> None:
        """Close the connection at once, interrupting any request in progress."""
        if self._interrupt_socket is not None:
            with self._interrupt_socket, suppress(OSError):  # The peer may have reset the connection already.
                self._interrupt_socket.shutdown(socket.SHUT_RDWR)
        with self._http_lock:  # After the shutdown, the thread's call returns promptly and frees the lock.
            self._http.close()

    async def _run_in_thread[T](self, function: Callable[..., T], *arguments: Any) -> T:
        def call_with_lock() -> T:
            with self._http_lock:
                return function(*arguments)

        return await self._thread.run(call_with_lock)


class ConnectionPool:
    """Connections that are kept open between requests. A pool may be used again after `close`."""

    def __init__(self) -> None:
        self._idle: dict[HttpEndpoint, list[tuple[float, PeerConnection]]] = {}
        self._close_count = 0

    @asynccontextmanager
    async def connection(self, endpoint: HttpEndpoint, timeout: float) -> AsyncIterator[PeerConnection]:
        """Provide a connection for one request. If none is idle, open one within `timeout` seconds.

        Raises:
            ConnectError: A new connection could not be established.
        """
        close_count = self._close_count
        if self.has_idle_connection(endpoint):
            _, connection = self._idle[endpoint].pop()
        else:
            connection = await PeerConnection.open(endpoint, timeout)
        try:
            yield connection
        finally:
            # If the pool was closed during the request, nothing would close the connection later.
            if close_count == self._close_count and connection.is_reusable():
                self._idle.setdefault(endpoint, []).append((asyncio.get_running_loop().time(), connection))
            else:
                connection.close()

    def has_idle_connection(self, endpoint: HttpEndpoint) -> bool:
        """Return whether the next request can reuse a connection. This closes those that turn out to be unusable."""
        while idle_connections := self._idle.get(endpoint):
            idle_since, connection = idle_connections[-1]
            if connection.is_reusable() and asyncio.get_running_loop().time() - idle_since < _MAX_IDLE_SECONDS:
                return True
            idle_connections.pop()
            connection.close()
        return False

    def close(self) -> None:
        """Close all idle connections. Those in use are closed when their requests end."""
        self._close_count += 1
        for idle_connections in self._idle.values():
            for _, connection in idle_connections:
                connection.close()
        self._idle.clear()
