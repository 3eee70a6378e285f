"""A proxied connection, which feeds socket events to its engine and executes the engine's commands.

Data takes one of three routes. Small messages usually take the fast path, which forwards them at once and replays them
to the engine later (`raftchaos.proxy.runtime.fast_path`). Bulk transfers are *spliced* from socket to socket inside the
kernel (`raftchaos.proxy.runtime.splice`). Everything else goes through the engine.

UPSTREAM (0) is the direction from the client to the service, and DOWNSTREAM (1) the opposite. A direction also
identifies a socket: `direction` stands for the socket that the data is read from, and `1 - direction` for the socket
that it is written to.

A reset is forwarded as a reset. After an orderly close, a service would mistake half of an upload for a complete one.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Protocol

from raftchaos.common import limits
from raftchaos.common.system.portability import open_socket_of
from raftchaos.proxy.commands import (
    DOWNSTREAM,
    UPSTREAM,
    Close,
    CloseMode,
    Command,
    Connect,
    Pause,
    Reset,
    Resume,
    Send,
    Shutdown,
    Wake,
)
from raftchaos.proxy.engine.engine import Engine
from raftchaos.proxy.measurement.calls import CallDetector
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.protocols.base import SessionState
from raftchaos.proxy.protocols.first_bytes import FirstBytes
from raftchaos.proxy.runtime.endpoints import (
    PAUSED_BY_UNREAD_RESPONSES,
    PAUSED_BY_WRITE_BUFFER,
    SocketEndpoint,
    is_raw_transport,
    reset_on_close,
)
from raftchaos.proxy.runtime.fast_path import ExchangeBatch, FastPath
from raftchaos.proxy.runtime.http_guard import HttpGuard
from raftchaos.proxy.runtime.splice import ConnectionSplicer, SplicePoller
from raftchaos.proxy.runtime.timers import ScheduledTimer, TimerHeap
from raftchaos.proxy.tls.pinning import TlsClientKey
from raftchaos.proxy.tls.termination import RejectionDetectingSSLObject
from raftchaos.proxy.tls.upstream import UpstreamTls
from raftchaos.proxy.toxics.toxic import TrafficFault

# These bits are reasons to pause reading from a socket. The endpoints and the splicer use the other bits.
_PAUSED_BY_ENGINE = 2  # The engine has returned a Pause command.
_PAUSED_WHILE_CONNECTING = 4  # The service is not connected yet.

_HTTP2_PREFACE_START = b"PRI"  # The HTTP/2 preface starts with these bytes, and no HTTP/1.1 request does.


class ProxyConnectionOwner(Protocol):
    """The interface that a connection needs from its proxy."""

    stats: ProxyCounters
    tls: UpstreamTls | None
    """The TLS settings for the connection to the service, or None for plain TCP."""
    timers: TimerHeap
    splices: SplicePoller | None
    """None if this system has no splice(2)."""
    exchange_batch: ExchangeBatch

    def now(self) -> float:
        """Return the current time in CLOCK_BOOTTIME seconds."""
        ...

    def check_lease(self, now: float) -> None:
        """Revert all faults whose lease has expired."""
        ...

    def on_connection_opened(self, connection: ProxyConnection) -> list[Command]:
        """Register a new connection, and return the first commands of its engine."""
        ...

    def on_connection_closed(self, connection: ProxyConnection) -> None:
        """Unregister a connection whose sockets are both closed."""
        ...

    async def connect_upstream(self, endpoint: SocketEndpoint, protocol: str) -> bool:
        """Connect the endpoint to the service, and return whether that succeeded.

        With TLS, `protocol` is the ALPN name of the protocol that the client speaks.
        """
        ...


class ProxyConnection:
    """A connection through a proxy: the client's socket, the service's socket and the engine between them."""

    __slots__ = (
        "_calls",
        "_connect_task",
        "_early_data",
        "_endpoints",
        "_engine_timer",
        "_fast_path",
        "_fast_path_timer",
        "_first_bytes",
        "_http_guard",
        "_owner",
        "_silent_tls_client",
        "_splicer",
        "_stats",
        "_unreachable_timer",
        "client_fingerprint",
        "client_sent_data",
        "engine",
        "is_closed",
    )

    def __init__(self, owner: ProxyConnectionOwner, engine: Engine, http_guard: HttpGuard | None = None) -> None:
        self._owner = owner
        self._http_guard = http_guard
        self._first_bytes = None if http_guard is None else FirstBytes()  # It is None once the guard has seen them.
        self._stats = owner.stats
        self.engine = engine
        self._fast_path = fast_path = FastPath(self, engine, owner.stats, owner.exchange_batch)
        self._calls = CallDetector(owner.stats.calls)
        client = SocketEndpoint(self, UPSTREAM, fast_path.try_request, self._calls.on_client_activity, owner.now)
        service = SocketEndpoint(self, DOWNSTREAM, fast_path.try_response, self._calls.on_server_data, owner.now)
        client.opposite = service
        service.opposite = client
        self._endpoints = client, service  # The index is the direction that is read from the endpoint.
        self._splicer: ConnectionSplicer | None = None  # It is created at the first large read.
        self._early_data: list[bytes] = []  # Data that the client sent before the service was connected.
        self._connect_task: asyncio.Task[None] | None = None
        # The TLS state of a client that has received the proxy's certificate but has not sent data yet, or else None.
        self._silent_tls_client: RejectionDetectingSSLObject | None = None
        self._engine_timer: ScheduledTimer | None = None
        self._fast_path_timer: ScheduledTimer | None = None
        # If the service is unreachable, a fault may still answer a request. This timer limits how long the connection
        # then waits for the client to send a request.
        self._unreachable_timer: asyncio.TimerHandle | None = None
        self.is_closed = False
        self.client_fingerprint: TlsClientKey | None = None
        """The identity of the client program, if the proxy is detecting which clients pin certificates."""
        self.client_sent_data: bool | None = None
        """Whether the client sent any data. It is None until that is known, and if the service is not `https://`."""

    @property
    def is_ended(self) -> bool:
        """Whether the engine has ended the connection."""
        return self.engine.is_ended

    @property
    def client(self) -> SocketEndpoint:
        """The endpoint of the client's socket."""
        return self._endpoints[UPSTREAM]

    # ---- Socket events

    def on_connected(self, direction: int) -> None:
        """Handle a connected socket. The client's socket is always connected before the service's."""
        if direction == UPSTREAM:
            transport = self._endpoints[UPSTREAM].transport
            self.engine.supports_half_close = self._owner.tls is None and (
                transport is None or is_raw_transport(transport)
            )
            if transport is not None and self._owner.tls is not None:
                self._silent_tls_client = transport.get_extra_info("ssl_object")
            self._calls.on_client_activity(self._owner.now())
            self.execute(self._owner.on_connection_opened(self))
        elif self.engine.is_ended:
            self.abort()
        else:
            self._process_early_data()
            if self._first_bytes is None:
                self._allow_fast_path()

    def _allow_fast_path(self) -> None:
        for endpoint, opposite in zip(self._endpoints, self._endpoints[::-1], strict=True):
            sink = opposite.transport
            endpoint.write_to_opposite = None if sink is None or sink.is_closing() else sink.write
        self._fast_path.refresh()

    def _may_be_http(self, first_bytes: FirstBytes, direction: int, data: bytes) -> bool:
        """Read early data. If the connection is not HTTP, reset it before the data can reach the other end."""
        first_bytes.feed(direction, data)
        if first_bytes.protocol is None:
            return True
        assert self._http_guard is not None
        if not self._http_guard.admits(first_bytes, open_socket_of(self.client.transport)):
            self.reset()
            return False
        self._first_bytes = None
        self._allow_fast_path()
        return True

    def _process_early_data(self) -> None:
        """Process the data that the client sent before the service was connected, and resume reading."""
        early_data = self._early_data
        self._early_data = []
        if early_data:
            self._endpoints[UPSTREAM].report_again(early_data)
        self._endpoints[UPSTREAM].resume(_PAUSED_WHILE_CONNECTING)

    def on_data(self, direction: int, data: bytes, now: float) -> None:
        """Handle data that `FastPath` did not accept."""
        engine = self.engine
        transport = self._endpoints[1 - direction].transport
        first_bytes = self._first_bytes
        # Without a transport, the data is reported again once the service is connected.
        if first_bytes is not None and transport is not None and not self._may_be_http(first_bytes, direction, data):
            return
        if not engine.is_passive:
            self._owner.check_lease(now)
            delay_path = self._fast_path.delay_path
            if (
                engine.acts_on_bytes_only
                and transport is not None
                and (delay_path.try_request(data, now) if direction == UPSTREAM else delay_path.try_response(data, now))
            ):
                return
        self._fast_path.catch_up()
        if transport is None and not self._accept_without_upstream(direction):
            self._buffer_early_data(direction, data)
            return
        if direction == UPSTREAM:
            self._stats.bytes_up += len(data)
        else:
            self._stats.bytes_down += len(data)
        # Without faults, the engine only parses the data (`track`), and the data is forwarded unchanged.
        if transport is not None and engine.is_passive and engine.track(direction, data, now):
            is_spliced = len(data) >= limits.SPLICE_TRIGGER_BYTES and self._try_splice(direction, data)
            if not (is_spliced or transport.is_closing()):
                transport.write(data)
            self._fast_path.refresh()
            return
        self._stats.unsent_bytes[direction] += len(data)
        self.execute(engine.on_data(direction, data, now))
        if (
            direction == UPSTREAM
            and self._endpoints[DOWNSTREAM].pause_reasons & PAUSED_BY_WRITE_BUFFER
            and engine.must_limit_unread_responses
        ):
            self._endpoints[UPSTREAM].pause(PAUSED_BY_UNREAD_RESPONSES)

    def skippable_bytes(self, direction: int) -> int:
        """Return how many of the next bytes of `direction` need no inspection. A negative result means none."""
        return self.engine.spliceable_bytes(direction)

    def on_eof(self, direction: int) -> None:
        """Handle the end of the stream from the source of `direction`."""
        self._fast_path.catch_up()
        has_left_silently = direction == UPSTREAM and self._on_client_leaving()
        if (
            not has_left_silently
            and self._endpoints[1 - direction].transport is None
            and not self._accept_without_upstream(direction)
        ):
            self._buffer_early_data(direction, b"")
        else:
            self.execute(self.engine.on_eof(direction, self._owner.now()))

    def _on_client_leaving(self) -> bool:
        """Handle the client's EOF or disconnection, and return whether it is a TLS client that never sent data.

        Such a client is counted as having rejected the proxy's certificate.
        """
        silent_tls_client = self._silent_tls_client
        self._silent_tls_client = None
        if silent_tls_client is None or self.engine.is_ended:
            return False
        self.client_sent_data = False
        silent_tls_client.on_rejected()
        return True

    def _buffer_early_data(self, direction: int, data: bytes) -> None:
        """Buffer client data that arrived before the service was connected. Empty data stands for EOF.

        Reading is paused here rather than when the client connects, because uvloop ignores a pause on a socket that has
        just been accepted.
        """
        if direction == UPSTREAM and not self.engine.is_ended:
            if self._owner.tls is not None and not self._early_data:
                self._start_connecting("h2" if data.startswith(_HTTP2_PREFACE_START) else "http/1.1")
            self._early_data.append(data)
            self._silent_tls_client = None
            self.client_sent_data = True
            self._endpoints[UPSTREAM].pause(_PAUSED_WHILE_CONNECTING)

    def on_disconnected(self, direction: int) -> None:
        """Handle a socket that has closed, either on the engine's command or because of an error."""
        self._fast_path.catch_up()
        if direction == UPSTREAM:
            self._on_client_leaving()
        if self.engine.is_ended:
            self._finish_if_closed()
        elif direction != UPSTREAM or not (self.engine.is_draining or self._client_ended_before_connect()):
            self.execute(self.engine.on_error(direction, self._owner.now()))

    def _client_ended_before_connect(self) -> bool:
        """Return whether a TLS client sent all its data and closed before the service was connected."""
        return not self.engine.supports_half_close and self._early_data[-1:] == [b""]

    def _on_engine_timer(self, now: float) -> None:
        self._engine_timer = None
        self._fast_path.catch_up()
        self._owner.check_lease(now)
        self.execute(self.engine.on_wake(now))

    def set_faults(self, faults: Sequence[TrafficFault], now: float) -> None:
        """Replace the faults on this connection, and stop splicing if the new faults need to see the data."""
        self._fast_path.catch_up()
        self.execute(self.engine.set_faults(faults, now))
        if not self.engine.may_respond:
            self._fail_if_unreachable()
        if not self.engine.must_limit_unread_responses:  # The client may not read until it has sent everything.
            self._endpoints[UPSTREAM].resume(PAUSED_BY_UNREAD_RESPONSES)
        self._fast_path.refresh()
        if not self.engine.is_passive:
            self._stop_splicing()

    def poll_unanswered(self, now: float) -> float:
        """Return how many seconds the oldest request has been waiting for a response. Call this once per second."""
        self.catch_up()
        return self.engine.poll_unanswered(now)

    def session_state(self) -> SessionState:
        """Return whether a call or a transaction is in progress. That includes connecting, closing and unsent data."""
        self.catch_up()
        for endpoint in self._endpoints:
            if endpoint.transport is None or endpoint.transport.get_write_buffer_size():
                return SessionState.IN_USE
        return self.engine.session_state

    def catch_up(self) -> None:
        """Bring the engine and the counters up to date with the fast path."""
        self._fast_path.catch_up()
        self._fast_path.refresh()

    # ---- Engine commands

    def execute(self, commands: Sequence[Command]) -> None:
        """Execute the engine's commands in order."""
        for command in commands:
            if type(command) is Send:
                transport = self._writable_transport(command.direction)
                if transport is not None:
                    self._stats.unsent_bytes[command.direction] -= len(command.data)
                    transport.write(command.data)
            elif type(command) is Wake:
                self._set_engine_timer(command.at)
            else:
                self._execute_control_command(command)
        # Nothing can be forwarded to an unreachable service, so an attempt to do so ends the connection.
        if self._unreachable_timer and any(
            isinstance(command, Send | Shutdown) and command.direction == UPSTREAM for command in commands
        ):
            self._fail_if_unreachable()

    def send(self, direction: int, data: bytes) -> None:
        """Write data from the fast path to the destination socket of `direction`, if that socket is still open."""
        transport = self._endpoints[1 - direction].transport
        if transport is not None and not transport.is_closing():
            transport.write(data)

    def set_timer(self, at: float, callback: Callable[[float], None]) -> None:
        """Set the fast path's timer, replacing the previous one."""
        timers = self._owner.timers
        if self._fast_path_timer is not None and self._fast_path_timer.callback is not None:
            timers.cancel(self._fast_path_timer)
        self._fast_path_timer = timers.call_at(at, callback)

    def _execute_control_command(self, command: Command) -> None:
        match command:
            case Pause(direction):
                self._endpoints[direction].pause(_PAUSED_BY_ENGINE)
            case Resume(direction):
                self._endpoints[direction].resume(_PAUSED_BY_ENGINE)
            case Connect():
                # With TLS, wait for the client's first bytes, which show the protocol.
                if self._owner.tls is None:
                    self._start_connecting()
            case Shutdown(direction):
                transport = self._writable_transport(direction)
                if transport is not None and transport.can_write_eof():
                    with contextlib.suppress(OSError):  # The other end may have disconnected already.
                        transport.write_eof()
            case Close():
                self._close()
            case Reset():
                self.reset()

    def _writable_transport(self, direction: int) -> asyncio.Transport | None:
        """Stop splicing `direction`, and return the transport of its destination if that is still writable."""
        if self._splicer is not None:
            self._splicer.stop_splice(direction)
        transport = self._endpoints[1 - direction].transport
        return None if transport is None or transport.is_closing() else transport

    def _set_engine_timer(self, at: float) -> None:
        """Make sure that the engine is woken no later than `at`."""
        timer = self._engine_timer
        if timer is not None:
            if timer.at <= at:
                return
            self._owner.timers.cancel(timer)
        self._engine_timer = self._owner.timers.call_at(at, self._on_engine_timer)

    def _close(self) -> None:
        self._stop_splicing()
        for endpoint in self._endpoints:
            if endpoint.transport is not None:
                endpoint.transport.close()
        self._finish_if_closed()

    def reset(self) -> None:
        """Close both sockets immediately, with a TCP reset."""
        for endpoint in self._endpoints:
            if endpoint.transport is not None:
                reset_on_close(endpoint.transport)
        self.abort()

    def abort(self) -> None:
        """Close both sockets immediately. Unsent data is lost."""
        self._fast_path.catch_up()
        self.engine.on_abort()
        if self._connect_task is not None:
            self._connect_task.cancel()
        self._stop_splicing()
        for endpoint in self._endpoints:
            if endpoint.transport is not None:
                endpoint.transport.abort()
        self._finish_if_closed()

    # ---- Splicing, connecting and cleanup

    def _try_splice(self, direction: int, data: bytes) -> bool:
        if self._owner.splices is None:
            return False
        self._splicer = self._splicer or ConnectionSplicer(
            self._owner.splices, self._endpoints, self.engine, self._stats
        )
        return self._splicer.try_splice(direction, data)

    def _stop_splicing(self) -> None:
        if self._splicer is not None:
            self._splicer.stop_splice(UPSTREAM)
            self._splicer.stop_splice(DOWNSTREAM)

    def _start_connecting(self, protocol: str = "") -> None:
        self._connect_task = asyncio.get_running_loop().create_task(self._connect_upstream(protocol))

    async def _connect_upstream(self, protocol: str) -> None:
        service = self._endpoints[DOWNSTREAM]
        try:
            if not await self._owner.connect_upstream(service, protocol):
                self._on_connect_failed()
        except asyncio.CancelledError:
            # If the connection was just being established, uvloop closes it without calling connection_lost.
            service.connection_lost(None)
            raise
        finally:
            self._connect_task = None

    def _on_connect_failed(self) -> None:
        if self._endpoints[DOWNSTREAM].transport is not None:
            # The connection was established just as the timeout expired, so uvloop has closed it silently.
            self._endpoints[DOWNSTREAM].connection_lost(None)
        elif self.engine.is_ended:
            self._finish_if_closed()
        else:
            self._unreachable_timer = asyncio.get_running_loop().call_later(
                limits.PROXY_LINGER_SECONDS, self._fail_if_unreachable
            )
            if self.engine.may_respond:
                self._process_early_data()
            else:
                self._fail_if_unreachable()

    def _accept_without_upstream(self, direction: int) -> bool:
        """Return whether the service is unreachable and the client's data should be processed anyway.

        A fault may still answer such data. If the result is True, the timer that limits the wait for the client's data
        is cancelled.
        """
        if self._unreachable_timer is None or direction != UPSTREAM:
            return False
        self._unreachable_timer.cancel()
        return True

    def _fail_if_unreachable(self) -> None:
        """End the connection if the service was found unreachable. Idempotent."""
        timer = self._unreachable_timer
        self._unreachable_timer = None
        if timer is None or self.engine.is_ended:
            return
        # The timer is already cancelled if the engine has received the client's data.
        if not timer.cancelled():
            timer.cancel()
            self._count_unreachable()
        self.execute(self.engine.on_error(DOWNSTREAM, self._owner.now(), CloseMode.CLOSE))

    def _count_unreachable(self) -> None:
        """Count the failure that an unreachable service causes for the client.

        If the client has sent data, the engine parses it so that its requests are counted. Otherwise, one failure is
        recorded here, unless the client was waiting for the service's greeting.
        """
        stats = self._stats
        self._fast_path.catch_up()
        for data in filter(None, self._early_data):
            self.engine.track(UPSTREAM, data, self._owner.now())
        if not any(self._early_data) and not stats.current_second.service_speaks_first:
            stats.current_second.record_unserved(http=stats.requests > 0)

    def _finish_if_closed(self) -> None:
        if self.is_closed or any(endpoint.transport is not None for endpoint in self._endpoints):
            return
        self.is_closed = True
        for timer in filter(None, (self._engine_timer, self._fast_path_timer)):
            self._owner.timers.cancel(timer)
        self._engine_timer = None
        self._fast_path_timer = None
        self._owner.on_connection_closed(self)
