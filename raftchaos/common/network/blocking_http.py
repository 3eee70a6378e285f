"""The blocking HTTP client, built on the standard library alone.

raftchaos has two HTTP clients, and neither retries a request. `http_client` is the asynchronous one, built on aiohttp.
This module is for two programs that avoid aiohttp. The first is the watchdog process that reverts faults, which must
use only the standard library. The second is the command-line tool, whose start-up time would double if it imported
aiohttp.

Use `fetch` for a single request, and `BlockingConnection` to keep a connection open or to stream a response.
"""

import contextlib
import http.client
import select
import socket
import ssl
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

_CHUNK_BYTES: Final = 64 * 1024


class HttpEndpoint(NamedTuple):
    """The location of an HTTP server."""

    address: str
    """`HOST:PORT`, or `HOST` for the default port. With a Unix socket, it is used only for the Host header."""
    tls: ssl.SSLContext | None = None
    unix_socket: Path | None = None


class BufferedResponse(NamedTuple):
    """A response whose body has been read completely."""

    status: int
    body: bytes


class InvalidResponseError(OSError):
    """The response ended early or is not HTTP. The message never quotes the server's bytes."""

    def __init__(self) -> None:
        super().__init__("the response was cut off, or is not HTTP")


class EmptyResponseError(InvalidResponseError):
    """The server closed the connection without sending a single byte."""


class ResponseTooLargeError(OSError):
    """The body of the response exceeds the caller's limit."""


def fetch(
    endpoint: HttpEndpoint,
    method: str,
    target: str,
    *,
    timeout: float,
    max_bytes: int,
    headers: Mapping[str, str] | None = None,
    body: bytes | None = None,
) -> BufferedResponse:
    """Send one request on a new connection and return the response, whatever its status.

    Args:
        target: The path, with its query.
        timeout: Seconds for connecting, and for each read or write.
        max_bytes: The largest response body to accept.

    Raises:
        OSError: The connection failed, or the response is invalid or too large.
        ValueError: The address, the target or a header is invalid.
    """
    try:
        with contextlib.closing(BlockingConnection(endpoint, timeout)) as connection:
            connection.connect()
            response = connection.send_request(method, target, headers or {}, body)
            return BufferedResponse(response.status, connection.read_body(max_bytes))
    except http.client.InvalidURL as error:
        raise ValueError(str(error)) from error


class BlockingConnection(http.client.HTTPConnection):
    """An HTTP/1.1 connection over TCP, TLS or a Unix socket, for one request at a time.

    Call `connect`, then `send_request` followed by `read_body` or `read_chunk`. Failures raise OSError.
    """

    def __init__(self, endpoint: HttpEndpoint, timeout: float | None) -> None:
        """Prepare a connection whose socket operations each take at most `timeout` seconds."""
        if endpoint.tls is not None:
            self.default_port = http.client.HTTPS_PORT
        super().__init__(endpoint.address, timeout=timeout)
        self._endpoint = endpoint
        self._response: http.client.HTTPResponse | None = None
        self._is_between_requests = True
        self._has_surplus_bytes = False
        self._request_parts: list[bytes] | None = None  # A list only during `_request_bytes`.

    def connect(self) -> None:
        """Connect to the endpoint, and complete the TLS handshake if it uses TLS."""
        if self._endpoint.unix_socket is None:
            self.use_socket(socket.create_connection((self.host, self.port), self.timeout))
        else:
            self.use_socket(socket.socket(socket.AF_UNIX))
            self.sock.connect(str(self._endpoint.unix_socket))
        self.handshake()

    def use_socket(self, sock: socket.socket) -> None:
        """Take ownership of a socket. To supply your own socket, call this and `handshake` instead of `connect`."""
        self.sock = sock
        sock.settimeout(self.timeout)
        if sock.family != socket.AF_UNIX:
            # Nagle's algorithm would delay the last segment of a long request.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._endpoint.tls is not None:
            self.sock = self._endpoint.tls.wrap_socket(sock, server_hostname=self.host, do_handshake_on_connect=False)

    def handshake(self) -> None:
        """Complete the TLS handshake, if the endpoint uses TLS."""
        if isinstance(self.sock, ssl.SSLSocket):
            self.sock.do_handshake()

    def send_request(
        self, method: str, target: str, headers: Mapping[str, str], body: bytes | None
    ) -> http.client.HTTPResponse:
        """Send a request and return the response, of which only the status and the headers have been read."""
        self._is_between_requests = False
        request = self._request_bytes(method, target, {"User-Agent": "raftchaos", **headers}, body)
        # A server may refuse a request and close the connection before reading the whole request. The server's response
        # or TLS alert is then more informative than the write error, so ignore the write error. If the server sent
        # neither, the read below raises an error instead.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            self.send(request)
        with _translate_protocol_errors():
            self._response = self.getresponse()
        return self._response

    def _request_bytes(self, method: str, target: str, headers: Mapping[str, str], body: bytes | None) -> bytes:
        """Return a request in one piece. http.client would write the body separately, and so wake the server twice."""
        self._request_parts = []
        try:
            self.request(method, target, body, headers)
            return b"".join(self._request_parts)
        finally:
            self._request_parts = None

    def send(self, data: Any) -> None:
        """Write data to the socket, unless `_request_bytes` is collecting it."""
        if self._request_parts is None:
            super().send(data)
        else:
            self._request_parts.append(data)

    def read_chunk(self) -> bytes:
        """Return the next part of the response body as soon as it arrives, or `b""` at the end of the body."""
        response = self._response
        assert response is not None, "no request was sent"
        with _translate_protocol_errors():
            # Bytes after the end of the body make the connection unsafe to reuse. Detect them now, because http.client
            # silently drops them from its buffer.
            if response.length and len(response.peek()) > response.length:
                self._has_surplus_bytes = True
            chunk = response.read1(_CHUNK_BYTES)
        if not chunk:
            missing_bytes = response.length
            if missing_bytes:
                raise InvalidResponseError
            response.close()
            self._is_between_requests = True
        return chunk

    def read_body(self, max_bytes: int) -> bytes:
        """Return the whole response body. Raise ResponseTooLargeError if it exceeds `max_bytes`."""
        body = bytearray()
        while chunk := self.read_chunk():
            body += chunk
            if len(body) > max_bytes:
                raise ResponseTooLargeError(f"the response is too large (more than {max_bytes} bytes)")
        return bytes(body)

    def is_reusable(self) -> bool:
        """Return whether the last response was read completely, and the connection is still open and idle."""
        if self.sock is None or not self._is_between_requests or self._has_surplus_bytes:
            return False
        if isinstance(self.sock, ssl.SSLSocket) and self.sock.pending():
            return False
        poller = select.poll()
        poller.register(self.sock, select.POLLIN)
        return not poller.poll(0)

    def close(self) -> None:
        """Close the connection and the response that is being read."""
        super().close()
        if self._response is not None:
            self._response.close()


@contextlib.contextmanager
def _translate_protocol_errors() -> Iterator[None]:
    try:
        yield
    except http.client.RemoteDisconnected as error:
        raise EmptyResponseError from error
    except http.client.HTTPException as error:
        raise InvalidResponseError from error
