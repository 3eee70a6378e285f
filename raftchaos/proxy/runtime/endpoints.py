"""The two endpoints of a proxied connection: asyncio protocols for the client's socket and the service's socket.

An endpoint first offers its data to the fast path. If the fast path accepts the data, the endpoint writes it directly
to the opposite socket. All other data and events are reported to the connection, which implements `EndpointHandler`.
Large reads are reported in slices, under a budget of time for each iteration of the event loop
(`raftchaos.proxy.runtime.work_budget`). Later events wait behind them.

A *direction* is one of the two data streams: from the client to the service, or the reverse. Each endpoint reads one
direction.

An endpoint also applies backpressure: reading is paused while at least one *pause reason*, a bit in a mask, is set.
"""

import asyncio
import contextlib
import logging
import os
import socket
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Protocol, cast

from raftchaos.common import limits
from raftchaos.common.network.tcp_reset import LINGER_RESET
from raftchaos.common.subprocesses.sandbox import SANDBOX_UID
from raftchaos.common.system.portability import open_socket_of
from raftchaos.proxy.runtime.work_budget import MIN_SLICE_BYTES, SocketEvent, WorkBudget
from raftchaos.proxy.tls.termination import RejectionDetectingSSLObject

PAUSED_BY_WRITE_BUFFER: Final = 1
"""The pause reason for a full write buffer at the opposite socket."""
PAUSED_BY_UNREAD_RESPONSES: Final = 8
"""The pause reason for a client that keeps sending requests without reading the responses that a fault generates."""
PAUSED_FOR_FAIRNESS: Final = 16
"""The pause reason for a work budget that is used up, so that other connections get a turn."""

log = logging.getLogger("raftchaos.proxy")


class EndpointHandler(Protocol):
    """The receiver of both endpoints' events.

    In each method, `direction` says which endpoint had the event: the one that reads this direction.
    """

    @property
    def is_ended(self) -> bool:
        """Whether the proxy itself is ending the connection."""
        ...

    def on_connected(self, direction: int) -> None:
        """Handle a connected socket."""
        ...

    def on_data(self, direction: int, data: bytes, now: float) -> None:
        """Handle data that arrived at time `now` and that the fast path did not accept."""
        ...

    def on_eof(self, direction: int) -> None:
        """Handle the end of the stream."""
        ...

    def on_disconnected(self, direction: int) -> None:
        """Handle a closed socket."""
        ...

    def skippable_bytes(self, direction: int) -> int:
        """Return how many of the next bytes need no inspection. A negative result means none."""
        ...

    def abort(self) -> None:
        """Close both sockets immediately."""
        ...


class SocketEndpoint(asyncio.Protocol):
    """The asyncio protocol of one of the two sockets of a connection."""

    __slots__ = (
        "_budget",
        "_direction",
        "_handler",
        "_now",
        "_on_read",
        "_try_fast_path",
        "backlog",
        "opposite",
        "pause_reasons",
        "transport",
        "write_to_opposite",
    )

    def __init__(
        self,
        handler: EndpointHandler,
        direction: int,
        try_fast_path: Callable[[bytes, float], bool],
        on_read: Callable[[float], None],
        now: Callable[[], float],
    ) -> None:
        """Create the endpoint of a socket.

        Args:
            handler: The receiver of the socket's events.
            direction: The direction of the data that is read from the socket.
            try_fast_path: Takes data and its arrival time, and returns whether the data may be forwarded at once.
            on_read: Takes the arrival time of any data, whichever route the data takes.
            now: Returns the current time.
        """
        self._handler = handler
        self._direction = direction
        self._try_fast_path = try_fast_path
        self._on_read = on_read
        self._now = now
        self._budget: WorkBudget | None = None  # It is created when it is first needed.
        self.backlog: Sequence[SocketEvent] = ()
        """The events that are waiting for the work budget."""
        self.opposite = self
        """The other endpoint of the connection. The connection sets it after creating both."""
        self.pause_reasons = 0
        """The bit mask of the reasons for which reading is paused."""
        self.transport: asyncio.Transport | None = None
        self.write_to_opposite: Callable[[bytes], None] | None = None
        """The write method of the opposite transport, or None while that is not connected."""

    @property
    def address(self) -> str | None:
        """The IP address of the remote end, or None if it has disconnected or uses a Unix socket."""
        peer = None if self.transport is None else self.transport.get_extra_info("peername")
        if not isinstance(peer, tuple):
            return None
        address = str(peer[0])  # A dual-stack socket reports IPv4 clients as ::ffff:192.0.2.1.
        return address.removeprefix("::ffff:") if "." in address else address

    @property
    def server_name(self) -> str | None:
        """The server name (SNI) from the client's handshake, or None if the proxy does not terminate TLS."""
        tls = None if self.transport is None else self.transport.get_extra_info("ssl_object")
        return tls.host if isinstance(tls, RejectionDetectingSSLObject) else None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)  # uvloop's transports are duck-typed.
        configure_socket(self.transport)
        self._handler.on_connected(self._direction)

    def data_received(self, data: bytes) -> None:
        write = self.write_to_opposite
        now = self._now()
        if self.backlog:
            self._enqueue(data)
        elif write is not None and self._try_fast_path(data, now):
            write(data)
        elif len(data) <= MIN_SLICE_BYTES:
            self._handler.on_data(self._direction, data, now)
        else:
            self._enqueue(data)
        self._on_read(now)  # This comes last, so that it does not delay the data.

    def eof_received(self) -> bool:
        self._after_backlog(self._report_eof)
        # Returning True keeps the socket half-open, which TLS does not support.
        return self.transport is not None and is_raw_transport(self.transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self.opposite.write_to_opposite = None
        try:
            if not self._handler.is_ended:
                self._read_remaining()
        finally:
            self._after_backlog(self._report_disconnection)

    def _report_eof(self) -> None:
        self._handler.on_eof(self._direction)

    def _report_disconnection(self) -> None:
        self.transport = None
        self._handler.on_disconnected(self._direction)

    def _read_remaining(self) -> None:
        """Read the data left in a broken socket. After a failed write, received data may still be unread."""
        sock = open_socket_of(self.transport)
        if self.transport is None or sock is None or not is_raw_transport(self.transport):
            return
        with contextlib.suppress(OSError):
            while data := os.read(sock.fileno(), limits.PROXY_BUFFER_BYTES):
                self.data_received(data)

    # ---- The work budget

    def report_again(self, reads: Sequence[bytes]) -> None:
        """Report reads that the handler has had to postpone, before any later events. Empty data stands for EOF."""
        self._work_budget().put_back([data or self._report_eof for data in reads])
        self._process_backlog()

    def _after_backlog(self, report_event: Callable[[], None]) -> None:
        if self.backlog:
            self._enqueue(report_event)
        else:
            report_event()

    def _enqueue(self, event: SocketEvent) -> None:
        self._work_budget().backlog.append(event)
        self._process_backlog()

    def _work_budget(self) -> WorkBudget:
        if self._budget is None:
            skippable_bytes = partial(self._handler.skippable_bytes, self._direction)
            self._budget = WorkBudget(self._report_slice, skippable_bytes, self._now)
            self.backlog = self._budget.backlog
        return self._budget

    def _report_slice(self, data: bytes, now: float) -> None:
        if not self._handler.is_ended:
            self._handler.on_data(self._direction, data, now)

    def _process_backlog(self, *, is_new_iteration: bool = False) -> None:
        """Process events until the budget is used up, and then continue in the next iteration of the event loop."""
        if self.pause_reasons & PAUSED_FOR_FAIRNESS and not is_new_iteration:
            return
        try:
            has_budget_left = self._work_budget().process()
        except Exception:  # The backlog must still be drained, because it may end with the disconnection.
            log.exception("closing a connection after an error while processing its traffic")
            self._handler.abort()
            has_budget_left = False
        if has_budget_left:
            self.resume(PAUSED_FOR_FAIRNESS)
        else:
            self.pause(PAUSED_FOR_FAIRNESS)
            asyncio.get_running_loop().call_soon(partial(self._process_backlog, is_new_iteration=True))

    # ---- Backpressure

    def pause_writing(self) -> None:
        self.opposite.pause(PAUSED_BY_WRITE_BUFFER)

    def resume_writing(self) -> None:
        self.opposite.resume(PAUSED_BY_WRITE_BUFFER)
        self.resume(PAUSED_BY_UNREAD_RESPONSES)

    def pause(self, reason: int) -> None:
        """Add a reason to pause reading."""
        previous_reasons = self.pause_reasons
        self.pause_reasons = self.pause_reasons | reason
        if not previous_reasons and self.transport is not None and not self.transport.is_closing():
            self.transport.pause_reading()

    def resume(self, reason: int) -> None:
        """Remove a reason to pause, and resume reading if no other reason remains."""
        previous_reasons = self.pause_reasons
        self.pause_reasons = self.pause_reasons & ~reason
        if (
            previous_reasons
            and not self.pause_reasons
            and self.transport is not None
            and not self.transport.is_closing()
        ):
            self.transport.resume_reading()


def configure_socket(transport: asyncio.Transport) -> None:
    """Enable TCP_NODELAY and keepalive, limit the write buffer, and make the sandbox user the socket's owner.

    The sandbox user (`SANDBOX_UID`) is unprivileged. Some services ask the kernel which user owns a local connection. A
    connection that carries the traffic of arbitrary clients must not appear to belong to root or to the user who runs
    raftchaos.
    """
    sock = open_socket_of(transport)
    if sock is None:
        return
    if sock.family != socket.AF_UNIX:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    with contextlib.suppress(OSError):  # Only root can change the owner.
        os.fchown(sock.fileno(), SANDBOX_UID, SANDBOX_UID)
    transport.set_write_buffer_limits(high=limits.PROXY_BUFFER_BYTES)


def is_raw_transport(transport: asyncio.Transport) -> bool:
    """Return whether the transport delivers the socket's bytes unchanged, without TLS or address rewriting."""
    return transport.get_extra_info("sslcontext") is None and not transport.get_extra_info("rewritten")


def reset_on_close(transport: asyncio.Transport) -> None:
    """Make the socket send a TCP reset when it is closed."""
    sock = open_socket_of(transport)
    if sock is None:
        return
    with contextlib.suppress(OSError):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)
