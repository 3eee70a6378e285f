"""Receives the HTTP requests that a program means for the service, and sends them there when the scan says so.

A request keeps its target, headers and body, except for the headers that concern only one connection. It also asks for
an uncompressed response, which the scan can read. WebSockets, event streams and other protocols, such as TLS, have no
single response to wait for. They pass through unchanged.
"""

import asyncio
import contextlib
import logging
import re
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, NamedTuple

import h11
from multidict import CIMultiDict

from raftchaos.capture.addresses import split_address
from raftchaos.common import limits
from raftchaos.common.network.address import format_address
from raftchaos.probes.http.response import HttpResponse, decode_response
from raftchaos.probes.http.send_gate import pass_gate

log = logging.getLogger(__name__)

_READ_BYTES: Final = 64 * 1024
_MAX_HEAD_BYTES: Final = 1024 * 1024
_MAX_BODY_BYTES: Final = 256 * 1024 * 1024
"""The size of the largest body. A body is kept in memory, so that its request can be sent again."""
_HTTP1_START: Final = re.compile(rb"(?!PRI )[A-Z-]+( |\Z)")
_CONNECTION_HEADERS: Final = frozenset({b"connection", b"keep-alive", b"upgrade", b"http2-settings", b"expect"})
"""The headers that concern a single connection (RFC 9110, section 7.6.1), and the one that the relay answers."""

_Headers = list[tuple[bytes, bytes]]


class RelayedRequest(NamedTuple):
    """A complete request. Any part of it may contain secrets."""

    address: str
    """The IP address and the port to which the program has connected."""
    head: h11.Request
    body: bytes


class RelayedResponse(NamedTuple):
    """A complete response."""

    head: h11.Response
    body: bytes

    def decoded(self) -> HttpResponse:
        """Return the response with the beginning of its body as text."""
        headers = CIMultiDict((name.decode(), value.decode("latin-1")) for name, value in self.head.headers)
        beginning = self.body[: limits.MAX_PROBE_BODY_BYTES]
        return decode_response(self.head.status_code, headers, beginning, len(beginning) == len(self.body))

    def without_cookies(self) -> RelayedResponse:
        """Return the response without its `Set-Cookie` headers."""
        headers = _without(self.head.headers.raw_items(), frozenset({b"set-cookie"}))
        return self._replace(
            head=h11.Response(status_code=self.head.status_code, reason=self.head.reason, headers=headers)
        )


RequestHandler = Callable[[RelayedRequest], Awaitable[RelayedResponse | None]]
"""A function that returns the response for the program, or None to close its connection."""


class _Channel:
    """The client or the server side of an HTTP/1.1 connection. Its methods raise `OSError` and `h11.ProtocolError`."""

    def __init__(
        self, role: type[h11.CLIENT | h11.SERVER], reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self.state = h11.Connection(role, max_incomplete_event_size=_MAX_HEAD_BYTES)
        self._reader = reader
        self._writer = writer

    async def receive(self) -> object:
        while (event := self.state.next_event()) is h11.NEED_DATA:
            self.state.receive_data(await self._reader.read(_READ_BYTES))
        return event

    async def receive_body(self) -> bytes:
        body = bytearray()
        while isinstance(event := await self.receive(), h11.Data):
            body += event.data
            if len(body) > _MAX_BODY_BYTES:
                raise h11.RemoteProtocolError(f"found a body of more than {_MAX_BODY_BYTES} bytes")
        return bytes(body)

    async def send(self, *events: h11.Event) -> None:
        self._writer.writelines(self.state.send(event) or b"" for event in events)
        await self._writer.drain()

    async def send_message(self, head: h11.Request | h11.Response, body: bytes) -> None:
        await self.send(head, *([h11.Data(body)] if body else []), h11.EndOfMessage())


def _without(headers: Iterable[tuple[bytes, bytes]], names: frozenset[bytes]) -> _Headers:
    return [(name, value) for name, value in headers if name.lower() not in names]


async def send_request(request: RelayedRequest) -> RelayedResponse:
    """Send a request on a new connection, and return the response. The caller sets the timeout.

    Raises:
        OSError, h11.ProtocolError: The service did not accept the connection, or sent no complete response.
    """
    headers = _without(request.head.headers.raw_items(), _CONNECTION_HEADERS | {b"accept-encoding"})
    headers += [(b"Accept-Encoding", b"identity"), (b"Connection", b"close")]
    if b"host" not in dict(request.head.headers):  # HTTP/1.0 needs none.
        headers.append((b"Host", request.address.encode()))
    reader, writer = await asyncio.open_connection(*split_address(request.address))
    try:
        await pass_gate()
        channel = _Channel(h11.CLIENT, reader, writer)
        head = h11.Request(method=request.head.method, target=request.head.target, headers=headers)
        with contextlib.suppress(ConnectionError):  # A server may refuse a request before it has read the body.
            await channel.send_message(head, request.body)
        while isinstance(event := await channel.receive(), h11.InformationalResponse):
            pass
        if not isinstance(event, h11.Response):
            raise ConnectionResetError("the connection was closed without a response")
        return RelayedResponse(event, await channel.receive_body())
    finally:
        writer.transport.abort()


def _is_stream(head: h11.Request) -> bool:
    headers = dict(head.headers)
    is_event_stream = head.method == b"GET" and headers.get(b"accept", b"").startswith(b"text/event-stream")
    return is_event_stream or headers.get(b"upgrade", b"").lower() == b"websocket"


class Relay:
    """Takes the connections that are meant for one address of the service."""

    def __init__(self, address: str, handle_request: RequestHandler) -> None:
        self.has_unreadable_traffic = False
        """Whether a connection has used another protocol than HTTP/1."""
        self._address = address
        self._handle_request = handle_request
        self._server: asyncio.Server | None = None
        self._connections: set[asyncio.Task[None]] = set()

    async def listen(self) -> str:
        """Begin to listen on loopback, in the address family of the service, and return the address."""
        host = "::1" if self._address.startswith("[") else "127.0.0.1"
        if self._server is None:
            self._server = await asyncio.start_server(self._accept, host, 0)
        return format_address(host, self._server.sockets[0].getsockname()[1])

    async def close(self) -> None:
        """Stop listening, and close all connections."""
        if self._server is not None:
            self._server.close()
        for connection in self._connections:
            connection.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = asyncio.create_task(self._serve(reader, writer))
        self._connections.add(connection)
        connection.add_done_callback(self._connections.discard)
        connection.add_done_callback(lambda _: writer.close())

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            if unsent := await self._serve_requests(reader, writer):
                await self._pass_through(unsent, reader, writer)
        except h11.ProtocolError:  # The error quotes the request, which may contain secrets.
            log.warning(
                "A request of the flow to %s was dropped, since it is incomplete, too large or not valid HTTP. Check "
                "that its URL is percent-encoded.",
                self._address,
            )
        except OSError as error:  # The program sees its connection end, as it would without the relay.
            log.debug("a connection of the flow to %s has ended: %s", self._address, error)

    async def _serve_requests(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bytes | None:
        """Serve the requests of a connection. If the rest must pass through, return the bytes that it begins with."""
        first_bytes = await reader.read(_READ_BYTES)
        if not _HTTP1_START.match(first_bytes):
            self.has_unreadable_traffic |= bool(first_bytes)
            return first_bytes
        channel = _Channel(h11.SERVER, reader, writer)
        channel.state.receive_data(first_bytes)
        while isinstance(head := await channel.receive(), h11.Request):
            if _is_stream(head):
                return h11.Connection(h11.CLIENT).send(head) + channel.state.trailing_data[0]
            if channel.state.they_are_waiting_for_100_continue:
                await channel.send(h11.InformationalResponse(status_code=100, headers=[]))
            response = await self._handle_request(RelayedRequest(self._address, head, await channel.receive_body()))
            if response is None:
                break
            headers = _without(response.head.headers.raw_items(), _CONNECTION_HEADERS)
            response_head = h11.Response(
                status_code=response.head.status_code, reason=response.head.reason, headers=headers
            )
            await channel.send_message(response_head, response.body)
            if channel.state.our_state is not h11.DONE:
                break
            channel.state.start_next_cycle()
        return None

    async def _pass_through(self, unsent: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        service_reader, service_writer = await asyncio.open_connection(*split_address(self._address))
        service_writer.write(unsent)
        try:
            await asyncio.gather(_copy(reader, service_writer), _copy(service_reader, writer))
        finally:
            service_writer.transport.abort()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    # When one side has gone, closing the other ends the opposite direction too.
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while data := await reader.read(_READ_BYTES):
            writer.write(data)
            await writer.drain()
