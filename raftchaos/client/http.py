"""HTTP/1.1 for the client: kept connections, on which a request is never sent twice.

h11 speaks the protocol. A library that also opens connections takes longer to import than a whole request.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

import h11
from msgspec import Struct

from raftchaos.address import parse_address
from raftchaos.errors import TooLarge

NO_PEER: Final = "is this the API address of a raftchaos peer?"
_PIECE: Final = 64 * 1024  # bytes of one read
_NEXT_ADDRESS: Final = 0.25  # seconds until the next address of a name is tried beside a silent one (RFC 8305)
_GOODBYE: Final = 0.1  # seconds for a TLS peer to confirm the end
_IDLE: Final = 15.0  # seconds: a peer may be about to close a connection that was idle for longer


class ConnectError(Exception):
    """There is no connection, so nothing was sent. Its cause is an OSError (a TLS error is one) or a TimeoutError."""


class NoAnswer(Exception):
    """The connection ended before the whole answer came; whether the request took effect is unknown."""


class Place(Struct, frozen=True):
    """Where to connect: HOST:PORT, over TLS if there is a context for it, or through a Unix socket instead."""

    address: str
    tls: ssl.SSLContext | None = None
    unix: Path | None = None


class Connection:
    """A connection to a peer, for one request at a time."""

    def __init__(self, place: Place, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.place = place
        self._reader, self._writer = reader, writer
        self._http = h11.Connection(h11.CLIENT)
        self.headers: dict[str, str] = {}
        """Of the last answer; their names are in lower case."""

    @classmethod
    async def open(cls, place: Place, timeout: float) -> Connection:
        """Connects within `timeout` seconds. Raises ConnectError."""
        try:
            async with asyncio.timeout(timeout):
                if place.unix is not None:
                    return cls(place, *await asyncio.open_unix_connection(place.unix))
                from aiohappyeyeballs import start_connection  # most commands use the Unix socket

                host, port = parse_address(place.address)
                found = await asyncio.get_running_loop().getaddrinfo(host.encode(), port, type=socket.SOCK_STREAM)
                sock = await start_connection(found, happy_eyeballs_delay=_NEXT_ADDRESS)
                name = host if place.tls is not None else None
                return cls(place, *await asyncio.open_connection(sock=sock, ssl=place.tls, server_hostname=name))
        except (OSError, TimeoutError) as error:
            raise ConnectError(str(error)) from error

    async def ask(self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"") -> int:
        """Sends a request and returns the status of its answer, whose body follows. Raises NoAnswer."""
        every = {"Host": self.place.address, "User-Agent": "raftchaos", **headers}
        if body or method in ("POST", "PUT"):
            every["Content-Length"] = str(len(body))
        request = h11.Request(method=method, target=target, headers=list(every.items()))
        sent = [self._http.send(event) for event in (request, h11.Data(data=body), h11.EndOfMessage())]
        try:
            self._writer.write(b"".join(part for part in sent if part))
            await self._writer.drain()
        except OSError as error:
            raise NoAnswer(str(error)) from error
        while not isinstance(event := await self._event(), h11.Response):
            pass  # an informational one comes before it
        self.headers = {name.decode(): value.decode("latin-1") for name, value in event.headers}
        return event.status_code

    async def body(self) -> AsyncGenerator[bytes, None]:
        """The body of the answer as it comes. Raises NoAnswer if it ends too early."""
        while not isinstance(event := await self._event(), h11.EndOfMessage):
            if isinstance(event, h11.Data):
                yield bytes(event.data)

    async def read(self, most: int) -> bytes:
        """The whole body. Raises NoAnswer, and TooLarge for more than `most` bytes."""
        data = bytearray()
        async for piece in self.body():
            data += piece
            if len(data) > most:
                raise TooLarge(f"found an answer of more than {most} bytes", hint=NO_PEER)
        return bytes(data)

    @property
    def certificate(self) -> bytes:
        """Of the TLS server, as DER."""
        shown: bytes = self._writer.get_extra_info("ssl_object").getpeercert(True)
        return shown

    async def _event(self) -> h11.Event:
        try:
            while not isinstance(event := self._http.next_event(), h11.Event):
                self._http.receive_data(await self._reader.read(_PIECE))
        except OSError as error:
            raise NoAnswer(str(error)) from error
        except h11.RemoteProtocolError as error:  # its text is about the inside of h11
            raise NoAnswer("its answer was cut off, or is not HTTP") from error
        if isinstance(event, h11.ConnectionClosed):
            raise NoAnswer("the connection was closed without an answer")
        return event

    def reusable(self) -> bool:
        """Whether it can take another request: the last one has its whole answer, and the peer has not closed."""
        whole = self._http.our_state is h11.DONE and self._http.their_state is h11.DONE
        if whole and not self._http.trailing_data[0]:  # otherwise the rest would be taken for the next answer
            self._http.start_next_cycle()
        return self._http.our_state is h11.IDLE and not self._reader.at_eof() and not self._writer.is_closing()

    async def close(self) -> None:
        """Closes it, whatever is under way."""
        self._writer.close()
        try:
            with suppress(OSError, TimeoutError):
                async with asyncio.timeout(_GOODBYE):
                    await self._writer.wait_closed()
        finally:
            # Otherwise the socket stays open while a TLS peer does not confirm the end, and may outlive the loop.
            self._writer.transport.abort()


class Pool:
    """Connections that are kept between requests. `close` when done; it may be used again."""

    def __init__(self) -> None:
        self._idle: dict[Place, list[tuple[float, Connection]]] = {}

    @asynccontextmanager
    async def connection(self, place: Place, timeout: float) -> AsyncIterator[Connection]:
        """A connection for one request; a new one is made within `timeout` seconds. Raises ConnectError."""
        connection = await self._kept(place) or await Connection.open(place, timeout)
        try:
            yield connection
        finally:
            if connection.reusable():
                self._idle.setdefault(place, []).append((asyncio.get_running_loop().time(), connection))
            else:
                await connection.close()

    async def _kept(self, place: Place) -> Connection | None:
        while idle := self._idle.get(place):
            since, connection = idle.pop()
            if connection.reusable() and asyncio.get_running_loop().time() - since < _IDLE:
                return connection
            await connection.close()
        return None

    async def close(self) -> None:
        """Closes all that are idle."""
        while self._idle:
            for _, connection in self._idle.popitem()[1]:
                await connection.close()
