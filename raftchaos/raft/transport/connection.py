"""A connection between two Raft peers, which turns bytes into frames of bounded size.

The first frame is the *handshake*, in which the other side identifies itself. An empty frame is a keepalive. A
*keepalive request* asks the other side to send one at once, so each side can choose its own timeout.
"""

import asyncio
import socket
from collections.abc import Mapping
from typing import Any, Final, Protocol

from raftchaos.common.records import wire
from raftchaos.common.system.portability import open_socket_of
from raftchaos.raft.transport.duplicates import Incumbent
from raftchaos.raft.transport.handshake import MAX_HELLO_BYTES, RejectionLog

MAX_RAFT_FRAME_BYTES: Final = 4 * 1024 * 1024
KEEPALIVE: Final = wire.frame(b"")
_KEEPALIVE_REQUEST_BODY: Final = b"?"
KEEPALIVE_REQUEST: Final = wire.frame(_KEEPALIVE_REQUEST_BODY)
MAX_UNSENT_BYTES: Final = 16 * MAX_RAFT_FRAME_BYTES
"""A connection is closed if more bytes than this are waiting to be sent.

The limit must exceed the size of a Raft snapshot, so that sending one does not close the connection.
"""


class ConnectionOwner(Protocol):
    """The receiver of a connection's events; see `tcp.TcpNetwork`."""

    rejections: RejectionLog

    def on_opened(self, connection: Connection) -> None:
        """Handle an established connection."""

    def on_first_frame(self, connection: Connection, body: bytes) -> bool:
        """Complete the handshake, or return False to close the connection."""

    def on_frame(self, connection: Connection, body: bytes) -> bool:
        """Handle a later frame, or return False to close the connection."""

    def on_closed(self, connection: Connection, error: Exception | None) -> None:
        """Handle the end of the connection."""


class Connection(asyncio.Protocol):
    """A connection to another peer.

    `peer` is the other side's name. For an incoming connection, it is None until the handshake.
    """

    def __init__(self, owner: ConnectionOwner, peer: str | None) -> None:
        self.peer = peer
        self.is_outgoing = peer is not None
        self.is_identified = False
        self.peer_directory_id: str | None = None
        self.peer_incarnation = 0
        """The other side's start counter, which increases with each restart. The owner sets it during the handshake."""
        self.incumbent: Incumbent | None = None
        """The process at the other end. The owner sets it during the handshake."""
        self.socket_address: object = None
        self.certificate: Mapping[str, Any] | None = None
        """The other side's certificate, as verified by TLS."""
        self.handshake_ended = asyncio.Event()
        """Set when the handshake has succeeded or failed."""
        self.closed = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self.opened_at = self._loop.time()
        self.received_at = self.opened_at
        self.written_at = self.opened_at
        self.watched_since: float | None = self.opened_at
        """The time from which the short timeout for silence applies, or None while the long one does."""
        self._owner = owner
        self._transport: asyncio.Transport | None = None
        self._frames = wire.FrameDecoder(MAX_HELLO_BYTES)

    # Methods that asyncio calls

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the transport, disable Nagle's algorithm, and notify the owner."""
        self._transport = transport  # type: ignore[assignment]  # uvloop's class does not derive from asyncio's.
        self.socket_address = transport.get_extra_info("peername")
        self.certificate = transport.get_extra_info("peercert")
        sock = open_socket_of(transport)
        if sock is not None and sock.family in (socket.AF_INET, socket.AF_INET6):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._owner.on_opened(self)

    def data_received(self, data: bytes) -> None:
        """Pass every complete frame to the owner, except for keepalives."""
        if self.is_closing:
            return
        self.received_at = self._loop.time()
        self._frames.feed(data)
        try:
            while (body := self._frames.next_frame()) is not None:
                if body and not self._handle_frame(body):
                    self.close()
                    return
        except wire.FrameError as error:
            self._owner.rejections.record(self.socket_address, str(error))
            self.abort()

    def _handle_frame(self, body: bytes) -> bool:
        if self.is_identified and body == _KEEPALIVE_REQUEST_BODY:
            if not self.unsent_bytes:  # Otherwise an answer is on its way, or the other side does not read.
                self.write(KEEPALIVE)
            return True
        if self.is_identified:
            return self._owner.on_frame(self, body)
        self.is_identified = self._owner.on_first_frame(self, body)
        self._frames.max_body_bytes = MAX_RAFT_FRAME_BYTES
        self.handshake_ended.set()
        return self.is_identified

    def connection_lost(self, error: Exception | None) -> None:
        """Report the end of the connection."""
        self.handshake_ended.set()
        self.closed.set()
        self._owner.on_closed(self, error)

    # Methods and properties for the owner

    @property
    def was_established(self) -> bool:
        """Whether the TCP connection, including its TLS handshake if TLS is used, was ever established."""
        return self._transport is not None

    @property
    def is_closing(self) -> bool:
        """Whether this side can no longer write."""
        return self._transport is None or self._transport.is_closing()

    @property
    def unsent_bytes(self) -> int:
        """The number of bytes that the kernel has not accepted yet."""
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    def send(self, bodies: list[bytes]) -> bool:
        """Send frames.

        Returns False if a frame is too large, the connection is closing, or the other side has stopped reading.
        """
        if self.is_closing or max(map(len, bodies)) > MAX_RAFT_FRAME_BYTES:
            return False
        if self.unsent_bytes > MAX_UNSENT_BYTES:
            self.abort()
            return False
        self.write(b"".join(map(wire.frame, bodies)))
        return True

    def write(self, frames: bytes) -> None:
        """Send bytes that are already framed."""
        if self._transport is not None and not self._transport.is_closing():
            self.written_at = self._loop.time()
            self._transport.write(frames)

    def close(self) -> None:
        """Close the connection once all buffered data has been sent."""
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        """Close the connection at once."""
        if self._transport is not None:
            self._transport.abort()

    def abandon(self) -> None:
        """End a connection attempt, whether or not it has connected.

        If an attempt is cancelled at the moment it connects, uvloop closes the socket without calling
        `connection_lost`. The owner would then consider the peer connected forever, so this method calls
        `connection_lost` itself.
        """
        self.abort()
        if not self.closed.is_set():
            self.connection_lost(None)
