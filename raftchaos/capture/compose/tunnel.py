"""Many TCP connections, and calls of functions, over one byte stream. Both ends run this module.

Resets and half-closes arrive as such. Each connection has a window, as in HTTP/2, so one that is not read neither fills
the memory nor delays the others. Data is forwarded in callbacks, because waking a task for each message is slow.
"""

from __future__ import annotations  # noqa: TID251 - this file also runs in Python 3.11

import asyncio
import contextlib
import errno
import itertools
import json
import socket
import struct
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from enum import IntEnum
from typing import Any, Final, cast

WINDOW_BYTES: Final = 1024 * 1024
"""How much a connection may send before the other end has passed it on."""
_READ_BYTES: Final = 64 * 1024
_HEADER: Final = struct.Struct("!BQI")  # The kind, the number of the connection or call, and the payload's length.
_LINGER_RESET: Final = struct.pack("ii", 1, 0)
_OWN_FAILURES: Final = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
"""These end the tunnel. As a reset, they would look like a failure of the dependency."""

Address = tuple[str, int]
Dial = Callable[[Address], Awaitable[socket.socket]]
"""Returns the connected socket for a destination that the other end has named, or raises OSError."""


class _Frame(IntEnum):
    OPEN = 0
    DATA = 1
    CREDIT = 2
    END = 3
    RESET = 4
    CALL = 5
    RESULT = 6


class Tunnel(asyncio.BufferedProtocol, asyncio.Protocol):
    """One end of a tunnel. It is the protocol of a socket, or of a pair of pipes after `connect_pipes`."""

    def __init__(
        self, dial: Dial, functions: Mapping[str, Callable[..., Awaitable[object]]], *, is_sidecar: bool
    ) -> None:
        self.closed: asyncio.Future[BaseException | None] = asyncio.get_running_loop().create_future()
        """Done once the tunnel has ended, with the error if there was one."""
        self.before_reset: Callable[[], None] = lambda: None
        """Called before a reset is passed on to the other end."""
        self.connections: dict[int, _Connection] = {}
        self.read_buffer = memoryview(bytearray(_READ_BYTES))
        self._dial = dial
        self._functions = functions
        self._numbers = itertools.count(int(is_sidecar), 2)
        self._results: dict[int, asyncio.Future[Any]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._unparsed = b""

    async def connect_pipes(self, incoming: object, outgoing: object) -> None:
        """Run the tunnel over two open files, which it closes at its end."""
        loop = asyncio.get_running_loop()
        self._writer, _ = await loop.connect_write_pipe(asyncio.Protocol, outgoing)
        await loop.connect_read_pipe(lambda: self, incoming)

    def forwarder(self, find_destination: Callable[[socket.socket], Address]) -> asyncio.BaseProtocol:
        """Return the protocol for an accepted connection, which joins it to what the other end dials."""
        return _Connection(self, next(self._numbers), find_destination)

    def notify(self, function: str, *arguments: object) -> int:
        """Call a function of the other end without waiting, and return the number of the call."""
        number = next(self._numbers)
        self.send(_Frame.CALL, number, json.dumps([function, *arguments]).encode())
        return number

    async def call(self, function: str, *arguments: object) -> Any:
        """Return the result of a function of the other end. Raises ConnectionError if the tunnel ends first."""
        number = self.notify(function, *arguments)
        result = asyncio.get_running_loop().create_future()
        self._results[number] = result
        try:
            await asyncio.wait([result, self.closed], return_when=asyncio.FIRST_COMPLETED)
        finally:
            del self._results[number]
        if not result.done():
            raise ConnectionAbortedError("the tunnel has ended")
        return result.result()

    def send(self, kind: _Frame, number: int, payload: bytes | memoryview = b"") -> None:
        """Send a frame, unless the tunnel has ended."""
        if not self._writer.is_closing():
            self._writer.write(_HEADER.pack(kind, number, len(payload)) + payload)

    def close(self, error: BaseException | None = None) -> None:
        """End the tunnel, and reset its connections."""
        if self.closed.done():
            return
        self.closed.set_result(error)
        if not self._writer.is_closing():
            self._writer.abort()
        self._reader.close()
        for task in self._tasks:
            task.cancel()
        for connection in list(self.connections.values()):
            connection.reset()

    def start_task(self, work: Coroutine[None, None, None]) -> None:
        """Run a coroutine until the tunnel ends. If it fails, the tunnel ends with its error."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._finish_task)

    def _finish_task(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and task.exception() is not None:
            self.close(task.exception())

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._reader = transport
        if transport.get_extra_info("socket") is not None:
            self._writer = _without_delay(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self.close(exc)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self.read_buffer

    def buffer_updated(self, nbytes: int) -> None:
        self.data_received(self.read_buffer[:nbytes])

    def data_received(self, data: bytes | memoryview) -> None:
        frames = self._unparsed + data
        start = 0
        while len(frames) - start >= _HEADER.size:
            kind, number, length = _HEADER.unpack_from(frames, start)
            end = start + _HEADER.size + length
            if end > len(frames):
                break
            self._receive(kind, number, frames[end - length : end])
            start = end
        self._unparsed = frames[start:]

    def _receive(self, kind: int, number: int, payload: bytes) -> None:
        if (connection := self.connections.get(number)) is not None:
            connection.receive(kind, payload)
        elif kind == _Frame.OPEN:
            host, port = json.loads(payload)
            self.start_task(self._open(_Connection(self, number), (host, port)))
        elif kind == _Frame.CALL:
            self.start_task(self._answer(number, *json.loads(payload)))
        elif kind == _Frame.RESULT and number in self._results:
            self._results[number].set_result(json.loads(payload))

    async def _open(self, connection: _Connection, destination: Address) -> None:
        try:
            sock = await self._dial(destination)
            await asyncio.get_running_loop().create_connection(lambda: connection, sock=sock)
        except OSError as error:
            if error.errno in _OWN_FAILURES:
                raise
            connection.connection_lost(error)

    async def _answer(self, number: int, function: str, *arguments: object) -> None:
        self.send(_Frame.RESULT, number, json.dumps(await self._functions[function](*arguments)).encode())


class _Connection(asyncio.BufferedProtocol):
    """The local socket of a connection through the tunnel."""

    def __init__(
        self, tunnel: Tunnel, number: int, find_destination: Callable[[socket.socket], Address] | None = None
    ) -> None:
        tunnel.connections[number] = self
        self._tunnel = tunnel
        self._number = number
        self._find_destination = find_destination
        self._transport: asyncio.Transport | None = None
        self._early_frames: list[tuple[int, bytes]] = []
        self._window = WINDOW_BYTES
        self._uncredited_bytes = 0
        self._is_congested = False
        self._has_sent_end = False
        self._has_received_end = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = _without_delay(transport)
        if self._tunnel.closed.done():
            self.reset()
        elif self._find_destination is not None:
            try:
                destination = self._find_destination(transport.get_extra_info("socket"))
            except OSError:  # The client has already gone.
                self.reset()
            else:
                self._tunnel.send(_Frame.OPEN, self._number, json.dumps(destination).encode())
        for kind, payload in self._early_frames:
            self.receive(kind, payload)
        self._early_frames.clear()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._tunnel.read_buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._tunnel.send(_Frame.DATA, self._number, self._tunnel.read_buffer[:nbytes])
        self._window -= nbytes
        if self._window <= 0 and self._transport is not None:
            self._transport.pause_reading()

    def eof_received(self) -> bool:
        self._has_sent_end = True
        self._tunnel.send(_Frame.END, self._number)
        return not self._has_received_end

    def connection_lost(self, exc: Exception | None) -> None:
        is_orderly = self._has_sent_end and self._has_received_end
        if self._tunnel.connections.pop(self._number, None) is not None and not is_orderly:
            self._tunnel.before_reset()
            self._tunnel.send(_Frame.RESET, self._number)

    def pause_writing(self) -> None:
        self._is_congested = True

    def resume_writing(self) -> None:
        self._is_congested = False
        self._send_credit()

    def _send_credit(self) -> None:
        if self._uncredited_bytes >= WINDOW_BYTES // 4 and not self._is_congested:
            self._tunnel.send(_Frame.CREDIT, self._number, self._uncredited_bytes.to_bytes(4))
            self._uncredited_bytes = 0

    def receive(self, kind: int, payload: bytes) -> None:
        """Handle a frame from the other end."""
        transport = self._transport
        if transport is None:
            self._early_frames.append((kind, payload))
        elif transport.is_closing():
            return
        elif kind == _Frame.DATA:
            transport.write(payload)
            self._uncredited_bytes += len(payload)
            self._send_credit()
        elif kind == _Frame.CREDIT:
            self._window += int.from_bytes(payload)
            if self._window > 0:
                transport.resume_reading()
        elif kind == _Frame.END:
            self._has_received_end = True
            with contextlib.suppress(OSError):  # The socket has been reset, which its next read reports.
                transport.write_eof()
            if self._has_sent_end:
                transport.close()
        else:
            # A call that preceded the reset, such as one to refuse the client's next attempt, must take effect first.
            asyncio.get_running_loop().call_soon(self.reset)

    def reset(self) -> None:
        """Close the socket with a TCP reset."""
        self._tunnel.connections.pop(self._number, None)
        if self._transport is not None:
            with contextlib.suppress(OSError):  # It is already closed.
                self._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _LINGER_RESET)
            self._transport.abort()


def _without_delay(transport: asyncio.BaseTransport) -> asyncio.Transport:
    with contextlib.suppress(OSError):  # Some systems refuse this after a reset.
        transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return cast("asyncio.Transport", transport)


async def connect(address: Address, timeout: float, mark: int = 0) -> socket.socket:
    """Return a socket, optionally with a firewall mark, that is connected to an IP address. Raises OSError."""
    with contextlib.ExitStack() as on_error:
        sock = on_error.enter_context(socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET))
        sock.setblocking(False)
        if mark:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
        async with asyncio.timeout(timeout):
            await asyncio.get_running_loop().sock_connect(sock, address)
        on_error.pop_all()
    return sock
