"""The two sockets of one connection, as protocols of the event loop."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import struct
from collections.abc import Callable
from typing import Final, Protocol, cast

from raftchaos import limits
from raftchaos.identity.tls_termination import Watched
from raftchaos.subprocesses.sandbox import USER

WRITE: Final = 1  # reasons to pause reading from one side: the other side cannot be written to
ANSWERS: Final = 8  # the client does not read the answers that a fault gives it
RESET: Final = struct.pack("ii", 1, 0)
"""As SO_LINGER: closing the socket sends RST."""


class Between(Protocol):
    """What connects the two sides; each `direction` names the side that it comes from."""

    @property
    def ended(self) -> bool:
        """Whether the connection ends by our own will."""
        ...

    def made(self, direction: int) -> None:
        """A socket is connected."""
        ...

    def data(self, direction: int, data: bytes, now: float) -> None:
        """Data that came from there at this instant, and may not take the fast path."""
        ...

    def eof(self, direction: int) -> None:
        """Nothing more comes from there."""
        ...

    def lost(self, direction: int) -> None:
        """The socket is closed."""
        ...


class Side(asyncio.Protocol):
    """The socket from which one direction comes."""

    __slots__ = ("_direction", "_now", "_passes", "_relay", "held", "other", "transport", "write")

    def __init__(
        self, relay: Between, direction: int, passes: Callable[[bytes, float], bool], now: Callable[[], float]
    ) -> None:
        """`passes` says, for data and the instant at which it came, whether it may be written on at once."""
        self._relay = relay
        self._direction = direction
        self._passes = passes
        self._now = now
        self.other = self
        """The side to which it leads, once that was made."""
        self.held = 0
        """The reasons for which nothing is read from here."""
        self.transport: asyncio.Transport | None = None
        self.write: Callable[[bytes], None] | None = None
        """To the other side; None as long as that is not there, or if it is gone."""

    @property
    def address(self) -> str:
        """IP address of the other end; empty if it is gone already."""
        peer = None if self.transport is None else self.transport.get_extra_info("peername")
        if not peer:
            return ""
        address = str(peer[0])  # a socket of both families names IPv4 clients as ::ffff:192.0.2.1
        return address.removeprefix("::ffff:") if "." in address else address

    @property
    def host(self) -> str | None:
        """What a client named in its TLS handshake with the proxy; None if the proxy does not end TLS."""
        tls = None if self.transport is None else self.transport.get_extra_info("ssl_object")
        return tls.host if isinstance(tls, Watched) else None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)  # uvloop's has the methods, but another class
        prepare(self.transport)
        self._relay.made(self._direction)

    def data_received(self, data: bytes) -> None:
        write, now = self.write, self._now()
        if write is not None and self._passes(data, now):
            write(data)
        else:
            self._relay.data(self._direction, data, now)

    def eof_received(self) -> bool:
        self._relay.eof(self._direction)
        return self.transport is not None and is_plain(self.transport)  # keep the other half; TLS has none

    def connection_lost(self, exc: Exception | None) -> None:
        try:
            if not self._relay.ended:
                self._take_rest()
        finally:
            self.transport = None
            self._relay.lost(self._direction)

    def _take_rest(self) -> None:
        """Receive what a broken connection has left: if it broke as we wrote, its last words were not read."""
        if self.transport is None or not is_plain(self.transport):
            return
        with contextlib.suppress(OSError):
            while data := os.read(self.transport.get_extra_info("socket").fileno(), limits.PROXY_BUFFER):
                self.data_received(data)

    def pause_writing(self) -> None:
        self.other.hold(WRITE)

    def resume_writing(self) -> None:
        self.other.free(WRITE)
        self.free(ANSWERS)

    def hold(self, reason: int) -> None:
        """Pause reading from here, for this reason."""
        before, self.held = self.held, self.held | reason
        if not before and self.transport is not None and not self.transport.is_closing():
            self.transport.pause_reading()

    def free(self, reason: int) -> None:
        """Drop this reason; resume reading if there is no other."""
        before, self.held = self.held, self.held & ~reason
        if before and not self.held and self.transport is not None and not self.transport.is_closing():
            self.transport.resume_reading()


def prepare(transport: asyncio.Transport) -> None:
    """Send small data at once (TCP_NODELAY), and detect a dead machine (keepalive).

    Whoever asks the kernel whose a connection is must not hear root, or this machine's user, when strangers talk on it.
    """
    sock = transport.get_extra_info("socket")
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    with contextlib.suppress(OSError):  # only root can give it away
        os.fchown(sock.fileno(), USER, USER)
    transport.set_write_buffer_limits(high=limits.PROXY_BUFFER)


def is_plain(transport: asyncio.Transport) -> bool:
    """Whether it delivers the socket's bytes unchanged, without TLS and without other addresses."""
    return transport.get_extra_info("sslcontext") is None and not transport.get_extra_info("rewritten")


def reset_on_close(transport: asyncio.Transport) -> None:
    """Make closing this socket send RST."""
    with contextlib.suppress(OSError):
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
