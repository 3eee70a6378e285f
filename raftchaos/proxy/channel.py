"""`ControlChannel`, which the server also uses, works on a plain socket because transports cannot pass descriptors."""

from __future__ import annotations

import array
import asyncio
import contextlib
import os
import socket
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from msgspec import ValidationError, convert, to_builtins

from raftchaos import limits
from raftchaos.proxy.control import ANCILLARY_BUFFER_BYTES, received_fds
from raftchaos.records.wire import FrameDecoder, FrameError, decode, encode

_READ_BYTES = 65536
T = TypeVar("T")


class ControlChannel:
    """Sends and receives framed messages with file descriptors. It supports one sender and one receiver at a time."""

    def __init__(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        self._sock = sock
        self._loop = asyncio.get_running_loop()
        self._frames = FrameDecoder()
        self._fds: list[int] = []
        self._waiters: set[asyncio.Future[None]] = set()
        self.is_closed = False

    async def send(self, message: Any, fds: Sequence[int] = (), *, timeout: float) -> None:
        """Send one message within `timeout` seconds. Raises OSError, TimeoutError, or BadFrame if it is too large."""
        data = memoryview(encode(to_builtins(message, builtin_types=(bytes,))))
        ancillary = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", fds))] if fds else []
        async with asyncio.timeout(timeout):
            while data:
                try:
                    bytes_sent = self._sock.sendmsg([data], ancillary)
                except BlockingIOError:
                    await self._wait_until_ready(self._loop.add_writer, self._loop.remove_writer)
                    continue
                data = data[bytes_sent:]
                ancillary = []

    async def receive(self, message_type: type[T], *, timeout: float | None = None) -> tuple[T, list[int]] | None:
        """Return the next message and its file descriptors, which the caller owns, or None if the other end has closed.

        `timeout` applies to the first byte. A frame that has begun must be complete within `limits.CONTROL_CALL`.
        Raises OSError, TimeoutError or BadFrame, after which the connection is unusable.
        """
        if not self._frames:
            async with asyncio.timeout(timeout):
                if not await self._read_more():
                    return None
        async with asyncio.timeout(limits.CONTROL_CALL_TIMEOUT):
            while (body := self._frames.next_frame()) is None:
                if not await self._read_more():
                    raise FrameError("the connection ended within a frame")
        try:
            message = convert(decode(body), message_type)
        except ValidationError as error:
            raise FrameError(f"no message: {error}") from None
        fds = self._fds
        self._fds = []
        return message, fds

    def close(self) -> None:
        """Close the connection and any unclaimed file descriptors. Pending calls raise OSError. Idempotent."""
        if self.is_closed:
            return
        self.is_closed = True
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_exception(ConnectionError("the connection was closed here"))
        self._loop.remove_reader(self._sock)
        self._loop.remove_writer(self._sock)
        close_all(self._fds)
        self._fds = []
        self._sock.close()

    async def _read_more(self) -> bool:
        """Read more data into the frame buffer. Return False at the end of the stream."""
        while True:
            try:
                data, ancillary, _, _ = self._sock.recvmsg(_READ_BYTES, ANCILLARY_BUFFER_BYTES, socket.MSG_CMSG_CLOEXEC)
            except BlockingIOError:
                await self._wait_until_ready(self._loop.add_reader, self._loop.remove_reader)
                continue
            self._fds += received_fds(ancillary)
            if len(self._fds) > limits.MAX_CONTROL_FDS:
                raise FrameError("too many file descriptors")
            self._frames.feed(data)
            return bool(data)

    async def _wait_until_ready(self, register: Callable[..., Any], unregister: Callable[[Any], Any]) -> None:
        """Wait until the socket is readable or writable, depending on the event loop methods that are passed."""
        waiter: asyncio.Future[None] = self._loop.create_future()
        self._waiters.add(waiter)
        register(self._sock, lambda: None if waiter.done() else waiter.set_result(None))
        try:
            await waiter
        finally:
            self._waiters.discard(waiter)
            if not self.is_closed:
                unregister(self._sock)


def close_all(fds: Sequence[int]) -> None:
    """Close file descriptors, ignoring errors."""
    for fd in fds:
        with contextlib.suppress(OSError):
            os.close(fd)
