"""The sans-I/O state machine of one proxied connection: it receives events and returns commands.

The engine combines three parts. The *toxic chain* tracks which faults apply to the connection. The *HTTP filter* parses
messages and calls the toxics that act on them, or delegates to the filter of another protocol. The *pipeline* delays
the resulting bytes and handles half-closes and backpressure.

While no fault is active, the engine is *passive*: the caller forwards the bytes itself, and also passes them to `track`
for parsing. If a fault is later injected in the middle of a keep-alive connection, the engine therefore knows where the
next request starts and which responses are outstanding. While the engine is not passive, all data goes through
`on_data`.

The caller relays simple traffic on the fast path, without the engine, and reports to the engine afterward. The *opaque
timer* estimates the response times of an opaque connection. A *real client* is any client other than the Kubernetes
kubelet, whose health probes can be exempt from faults.

All times are CLOCK_BOOTTIME seconds. Private methods append their commands to the list `out`.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from raftchaos.common import limits
from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Close, CloseMode, Command, Connect, Reset, Send, Wake
from raftchaos.proxy.engine.toxic_chain import ToxicChain
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.measurement.opaque_timer import OpaqueExchangeTimer
from raftchaos.proxy.protocols.base import SessionState
from raftchaos.proxy.protocols.http1.filter import Http1Filter
from raftchaos.proxy.results.calls import CONNECT_CALL, CallKind, CallProtocol
from raftchaos.proxy.toxics.delay_queue import NEVER, BufferBudget
from raftchaos.proxy.toxics.pipeline import Pipeline
from raftchaos.proxy.toxics.toxic import ShapeFunction, TimedChunks, Toxic, TrafficFault

_CONNECT: Final = CallDescription(CallProtocol.TCP, CONNECT_CALL, CallKind.CONNECT, is_idempotent=True)


class Engine:
    """The state machine of one connection. After a `Close` or `Reset` command, it returns no more commands."""

    __slots__ = (
        "_calls",
        "_chain",
        "_client_gave_up",
        "_http_filter",
        "_linger_until",
        "_pipeline",
        "_stats",
        "_wake_at",
        "acts_on_bytes_only",
        "is_ended",
        "is_passive",
        "supports_half_close",
        "track",
    )

    def __init__(self, stats: ProxyCounters, budget: BufferBudget) -> None:
        self._stats = stats
        self._pipeline = Pipeline(budget)
        self._http_filter = Http1Filter(stats, self._pipeline, self._update_passive)
        self._calls = self._pipeline.calls
        self._chain = ToxicChain(self._http_filter, self._calls)
        # Whether the client has half-closed and expects no response. A client that half-closes directly after a
        # request still expects one.
        self._client_gave_up = False
        self._linger_until = NEVER  # When closing, wait until this time for the client to close first.
        self._wake_at = NEVER  # The time that the last Wake command requested.
        self.acts_on_bytes_only = False
        """Whether there are toxics, and all of them treat the connection as a plain byte stream."""
        self.is_ended = False
        self.supports_half_close = True
        """Whether each direction can end on its own. With TLS, both end together."""
        self.is_passive = True
        """Whether bytes are forwarded unchanged, so that the caller may use `track` instead of `on_data`."""
        self.track: Callable[[int, bytes, float], bool] = self._http_filter.track
        """A function that parses data which the caller forwards itself. Use it only while `is_passive` is true."""

    # ---- Events

    def on_open(
        self, faults: Iterable[TrafficFault], now: float, client: str | None = None, host: str | None = None
    ) -> list[Command]:
        """Handle a new connection.

        Args:
            faults: The faults that are active on the proxy.
            client: The IP address of the client, or None if it is unknown.
            host: The server name from the client's TLS handshake with the proxy, or None if there was no handshake.
        """
        out: list[Command] = []
        # If the service is known to send the first message, time that greeting as the response to an empty request.
        if self._stats.current_second.service_speaks_first:
            self._pipeline.opaque_timer = OpaqueExchangeTimer(self._stats.current_second)
            self._pipeline.opaque_timer.on_client_data(b"", now)
        self._http_filter.host = host
        self._chain.open(faults, client, now)
        self._update_toxics(now, out)
        # Faults that are still waiting to be attached must also treat this connection as new.
        self._chain.is_new = self._chain.kubelet_detector is not None or self._chain.awaits_server_name
        connect_call = self._calls.begin(_CONNECT, now) if self._calls.is_active else None
        self._advance(now, out)
        if not self.is_ended:
            out.insert(0, Connect())
            if connect_call is not None:
                self._calls.complete(connect_call, now)
                self._calls.end_delivered_calls()
        elif self._pipeline.opaque_timer is not None:
            self._pipeline.opaque_timer.abandon_request()
        else:  # A fault ended the connection before the client could send anything.
            self._stats.current_second.record_unserved(http=self._stats.requests > 0)
        return out

    def on_data(self, direction: int, data: bytes, now: float) -> list[Command]:
        """Handle data from the source of `direction`."""
        out: list[Command] = []
        chain = self._chain
        if (
            self._http_filter.host is None
            and direction == UPSTREAM
            and self._http_filter.read_server_name(data)
            and chain.awaits_server_name
        ):
            self._on_server_name(now, out)
        if (
            chain.kubelet_detector is not None
            and not self.is_ended
            and (is_kubelet := chain.is_kubelet(direction, data)) is not None
        ):
            self._on_client_identified(now, out, is_real_client=not is_kubelet)
        if self.is_ended:
            return out
        if direction == UPSTREAM:
            self._http_filter.on_client_data(data, now, out)
        else:
            self._http_filter.on_server_data(data, now, out)
        self._advance(now, out)
        return out

    def on_eof(self, direction: int, now: float) -> list[Command]:
        """Handle the end of the stream from the source of `direction`."""
        out: list[Command] = []
        if self.is_ended:
            return out
        self._calls.now = now
        if direction == UPSTREAM:
            # A client that closes before it has been identified is not counted as a real client.
            self._on_client_identified(now, out, is_real_client=False)
            self._client_gave_up = not self._http_filter.just_sent_request(now)
            self._record_client_departure(now)
            if self._client_gave_up:
                self._calls.on_client_close()
            if self._pipeline.opaque_timer is not None:
                self._pipeline.opaque_timer.on_client_close(now)
            # The filter returns True if the EOF can be forwarded now.
            if self._http_filter.on_client_close(now, out):
                self._pipeline.input_ended[UPSTREAM] = True
        else:
            self._end_opaque_exchange(orderly=self._client_gave_up)
            # The filter returns True if it defers the close until its pending replies have been sent.
            if not self._http_filter.on_server_close(CloseMode.CLOSE, now, out):
                self._pipeline.input_ended[DOWNSTREAM] = True
        if not self.supports_half_close and (direction == UPSTREAM or self._pipeline.input_ended[DOWNSTREAM]):
            self._close(CloseMode.CLOSE, out)
        self._advance(now, out)
        return out

    def on_error(self, direction: int, now: float, close_mode: CloseMode = CloseMode.FLUSH_AND_RESET) -> list[Command]:
        """Handle a broken connection at the source of `direction`.

        If the client's side broke, both sockets are reset at once. If the service's side broke, the client first
        receives the pending data, and the client's connection then ends according to `close_mode`. Pass
        `CloseMode.CLOSE` if the proxy could not connect to the service.
        """
        out: list[Command] = []
        if self.is_ended:
            return out
        if direction == UPSTREAM:
            if self._pipeline.opaque_timer is not None:
                self._pipeline.opaque_timer.on_client_close(now)
            self._record_client_departure(now)
            self._calls.now = now
            self._calls.on_client_close()
            self._finish(Reset(), out)
            return out
        self._end_opaque_exchange()
        self._pipeline.input_ended[UPSTREAM] = True
        if not self._http_filter.on_server_close(close_mode, now, out):
            self._pipeline.resets_client = close_mode is CloseMode.FLUSH_AND_RESET
            self._pipeline.input_ended[DOWNSTREAM] = True
        self._advance(now, out)
        return out

    def _record_client_departure(self, now: float) -> None:
        """Record when the client closed the connection, unless the service closed it first."""
        if not self._pipeline.input_ended[DOWNSTREAM]:
            self._http_filter.client_closed_at = self._http_filter.client_closed_at or now

    def _end_opaque_exchange(self, *, orderly: bool = False) -> None:
        """Tell the opaque timer that no response can arrive anymore. Do nothing if data is still queued for the client.

        `orderly` is true if the client closed first. In that case, the service's close is not a failure.
        """
        timer = self._pipeline.opaque_timer
        if timer is not None and not self._pipeline.has_queued_data(DOWNSTREAM):
            timer.abandon_request(orderly=orderly)

    def on_wake(self, now: float) -> list[Command]:
        """Handle the timer that the last `Wake` command requested. Early or repeated calls are harmless."""
        out: list[Command] = []
        self._wake_at = NEVER
        if now >= self._chain.silence_deadline:
            self._on_client_identified(now, out, is_real_client=True)
        self._advance(now, out)
        return out

    def set_faults(self, faults: Iterable[TrafficFault], now: float) -> list[Command]:
        """Replace the active faults. Data that a removed fault was holding is released immediately."""
        out: list[Command] = []
        if not self.is_ended:
            self._chain.proxy_faults = list(faults)
            self._update_toxics(now, out)
            self._advance(now, out)
        return out

    def add_protocol_note(self, protocol: str, counter: str) -> None:
        """Make all current and future faults for `protocol` count this connection in their counter `counter`.

        The counter's name says how the connection's TLS was handled, or why the connection cannot be parsed.
        """
        self._http_filter.add_protocol_note(protocol, counter)

    def poll_unanswered(self, now: float) -> float:
        """Return how many seconds the oldest request has been waiting for a response. Call this once per second.

        Only polling finds a hanging request: a client that gives up often only half-closes, and a hanging service never
        notices. Polling also adds nothing to the path of a request.
        """
        return self._http_filter.poll(now, client_closed=self._client_gave_up)

    def on_abort(self) -> None:
        """End the engine because the caller has closed both sockets on its own initiative."""
        if not self.is_ended:
            self._finish(Reset(), [])

    @property
    def session_state(self) -> SessionState:
        """Whether a call or a transaction is in progress."""
        has_queued_data = self._pipeline.has_queued_data(UPSTREAM) or self._pipeline.has_queued_data(DOWNSTREAM)
        return SessionState.IN_USE if has_queued_data else self._http_filter.session_state

    @property
    def may_respond(self) -> bool:
        """Whether a fault may answer HTTP requests itself, which it can do even if the service is unreachable."""
        return bool(self._http_filter.request_toxics) or self._chain.kubelet_detector is not None

    @property
    def must_limit_unread_responses(self) -> bool:
        """Whether a fault may answer in any protocol, so that a client that sends without reading must be paused."""
        return self.may_respond or self._http_filter.filter_may_respond

    @property
    def is_draining(self) -> bool:
        """Whether the connection does not support half-close and accepts no more data in either direction.

        In this state, the client is allowed to disconnect while its data is still on the way to the service.
        """
        return not self.supports_half_close and all(self._pipeline.input_ended)

    # ---- Support for the fast path without faults

    def skip_exchanges(self, count: int) -> None:
        """Account for `count` requests and responses that the fast path has forwarded and counted."""
        self._http_filter.skip_exchanges(count)

    def replay_forwarded(self, direction: int, data: bytes, at: float) -> Sequence[Command]:
        """Process data that arrived at time `at`. The caller has already forwarded it, because no fault was active."""
        if self.is_ended:
            return ()
        if self.is_passive:
            self.track(direction, data, at)
            return ()
        return [command for command in self.on_data(direction, data, at) if type(command) is not Send]

    def fast_path_state(self) -> tuple[bool, bool, OpaqueExchangeTimer | None]:
        """Return the state that the fast path needs.

        The result has three values:

        - Whether the connection is idle between HTTP exchanges.
        - Whether the connection's bytes need no parsing at all.
        - The opaque timer, or None if it is not in use.
        """
        http_filter = self._http_filter
        if http_filter.non_http_counter:
            return False, self.is_passive and http_filter.is_opaque(), self._pipeline.opaque_timer
        return self.is_passive and not self.is_ended and http_filter.is_idle(), False, self._pipeline.opaque_timer

    # ---- Support for the fast path with faults that only delay data

    @property
    def request_count(self) -> int:
        """The number of requests that have begun on the connection."""
        return self._http_filter.request_count

    def fast_path_shapers(self) -> tuple[ShapeFunction | None, ShapeFunction | None] | None:
        """Return the shape function of each direction, or None if the fast path cannot be used.

        In addition to the conditions of `Pipeline.fast_path_shapers`, all toxics must act only on bytes, and the
        connection must be either opaque or idle between HTTP exchanges.
        """
        http_filter = self._http_filter
        # `host` is None until it is known whether the client sends a TLS server name. `unparsed_counter` is set once an
        # ambiguous message has stopped the HTTP parser.
        if (
            not (self._chain.acts_on_bytes_only and self._chain.is_real_client)
            or http_filter.host is None
            or http_filter.unparsed_counter
        ):
            return None
        if http_filter.non_http_counter:
            is_eligible = http_filter.is_opaque()
        else:
            is_eligible = http_filter.is_idle() and self._pipeline.opaque_timer is None
        return self._pipeline.fast_path_shapers() if is_eligible else None

    @property
    def is_opaque(self) -> bool:
        """Whether the bytes of the connection are no longer parsed."""
        return self._http_filter.is_opaque()

    def record_opaque_data(self, data: bytes, at: float, *, is_response: bool) -> None:
        """Record that the client of an opaque connection sent this data, or received it if `is_response` is true."""
        if is_response:
            self._pipeline.record_response_data(data, at)
        elif self._pipeline.opaque_timer is not None:
            self._pipeline.opaque_timer.on_client_data(data, at)

    def replay_shaped(self, direction: int, data: bytes, at: float, chunks: TimedChunks) -> list[Command]:
        """Process a message that the fast path has already shaped. `chunks` is the part that is still unsent."""
        self._pipeline.preshaped_chunks = chunks
        try:
            return self.on_data(direction, data, at)
        finally:
            self._pipeline.preshaped_chunks = None

    # ---- Support for splice(2), with which the kernel forwards data by itself

    def spliceable_bytes(self, direction: int) -> int:
        """Return how many bytes of `direction` may be forwarded without inspection. Treat a negative result as 0."""
        return self._http_filter.skippable_bytes(direction) if self.is_passive else 0

    def on_spliced(self, direction: int, count: int) -> None:
        """Account for `count` bytes that were forwarded without inspection."""
        self._http_filter.on_skipped(direction, count)

    # ---- Attaching faults

    def _on_server_name(self, now: float, out: list[Command]) -> None:
        """Attach the faults that were waiting for the TLS server name, before the service receives the handshake."""
        self._update_toxics(now, out)
        self._advance(now, out)
        self._chain.is_new = self._chain.kubelet_detector is not None

    def _on_client_identified(self, now: float, out: list[Command], *, is_real_client: bool) -> None:
        """Record whether the connection comes from a real client or from the kubelet. Only the first call counts."""
        if self._chain.kubelet_detector is None:
            return
        self._chain.set_client_kind(is_real_client=is_real_client)
        if is_real_client:
            self._update_toxics(now, out)
            # Advance now, so that a fault can close the connection before the service receives any data.
            self._advance(now, out)
        else:
            self._http_filter.exclude_from_stats()
        self._chain.is_new = False

    def _update_toxics(self, now: float, out: list[Command]) -> None:
        self._calls.now = now
        for toxic in self._chain.update(now):
            self._apply_close_request(toxic, now, out)
            if self.is_ended:
                return
        self.acts_on_bytes_only = self._chain.acts_on_bytes_only
        self._http_filter.set_toxics(self._chain.toxics, now, out)
        self._pipeline.set_toxics(self._chain.toxics, now, out)

    # ---- Work that follows every event

    def _advance(self, now: float, out: list[Command]) -> None:
        """Wake toxics, send the data that is due, forward EOFs, apply backpressure, and schedule the next wake-up."""
        if self.is_ended:
            return
        http_filter = self._http_filter
        pipeline = self._pipeline
        calls = self._calls
        calls.now = now
        if http_filter.pending_replies:
            http_filter.send_due(now, out)
        if self._chain.closing_toxics or pipeline.close_mode or http_filter.close_mode is not None:
            self._poll_toxics(now, out)
            self._close(http_filter.close_mode, out)
            if self._has_ended():
                return
        next_due_at = pipeline.next_due_at() if pipeline.has_stages else NEVER
        pause_flags = http_filter.backpressure()
        if next_due_at <= now or True in pause_flags or pipeline.needs_attention():
            self._flush_pipeline(now, *pause_flags, out)
            if self._has_ended() or (True in pipeline.eof_sent and self._finish_if_drained(now, out)):
                return
            next_due_at = pipeline.next_due_at()
        elif http_filter.undelivered_exchanges:
            http_filter.record_delivered(now)
        if calls.is_active:
            if pipeline.eof_sent[DOWNSTREAM]:
                calls.on_connection_lost()
            else:
                calls.end_delivered_calls()
        if self._chain.toxics:
            self.is_passive = False
        else:
            self._update_passive()
        self._schedule_wake(next_due_at, out)

    def _flush_pipeline(self, now: float, pause_upstream: bool, pause_downstream: bool, out: list[Command]) -> None:
        """Forward the data and EOFs that are due. Repeat until no EOF is pending, because one EOF may cause another."""
        pipeline = self._pipeline
        http_filter = self._http_filter
        pause_upstream = pause_upstream or (pipeline.is_full(DOWNSTREAM) and self.must_limit_unread_responses)
        while True:
            pipeline.advance(UPSTREAM, now, pause_upstream, out)
            pipeline.advance(DOWNSTREAM, now, pause_downstream, out)
            if http_filter.undelivered_exchanges:
                http_filter.record_delivered(now)
            if self._chain.closing_toxics or pipeline.close_mode:
                self._poll_toxics(now, out)  # Data that one toxic released may have reached the next one.
            if self.is_ended or not pipeline.has_pending_eof():
                return

    def _poll_toxics(self, now: float, out: list[Command]) -> None:
        """Wake the toxics that are due, and close the connection if a toxic asks for that."""
        for toxic in self._chain.closing_toxics:
            if toxic.wake_at <= now:
                toxic.on_wake(now)
            self._apply_close_request(toxic, now, out)
            if self.is_ended:
                return
        self._close(self._pipeline.close_mode, out)

    def _apply_close_request(self, toxic: Toxic, now: float, out: list[Command]) -> None:
        """Carry out the toxic's request to end the connection, if there is one.

        `toxic.cut_mode` ends the streams at the toxic's position in the pipeline, so data that has already passed the
        toxic is still delivered. `toxic.close_mode` applies to the whole connection.
        """
        if toxic.cut_mode is not None or toxic.close_mode is not None:
            self._calls.mark_all_affected(toxic)
        if toxic.cut_mode is not None:
            cut_mode = toxic.cut_mode
            toxic.cut_mode = None
            self._pipeline.cut(toxic, cut_mode, now, out)
        self._close(toxic.close_mode, out)

    def _close(self, close_mode: CloseMode | None, out: list[Command]) -> None:
        """Close the connection in the given mode. Do nothing if `close_mode` is None or the connection has ended."""
        if close_mode is None or self.is_ended:
            return
        pipeline = self._pipeline
        if close_mode is CloseMode.RESET:
            self._finish(Reset(), out)
        elif close_mode is CloseMode.DISCARD_AND_CLOSE:
            self._finish(Close(), out)
        elif not all(pipeline.input_ended):
            pipeline.resets_client = close_mode is CloseMode.FLUSH_AND_RESET
            pipeline.input_ended = [True, True]
            self._http_filter.is_closing = True

    def _schedule_wake(self, earliest: float, out: list[Command]) -> None:
        if self._chain.kubelet_detector is not None:
            earliest = min(earliest, self._chain.silence_deadline)
        if self._http_filter.pending_replies or self._linger_until != NEVER:
            earliest = min(earliest, self._http_filter.next_deadline(), self._linger_until)
        for toxic in self._chain.closing_toxics:
            earliest = min(earliest, toxic.wake_at)
        if earliest < self._wake_at:
            self._wake_at = earliest
            out.append(Wake(earliest))

    def _finish_if_drained(self, now: float, out: list[Command]) -> bool:
        """Close or reset the connection once the required EOFs have been sent. Return whether it has ended."""
        pipeline = self._pipeline
        if pipeline.resets_client and pipeline.eof_sent[DOWNSTREAM]:
            self._finish(Reset(), out)
        elif all(pipeline.eof_sent) or self._linger_until <= now:
            self._finish(Close(), out)
        elif self._http_filter.is_closing and pipeline.eof_sent[DOWNSTREAM] and self._linger_until == NEVER:
            self._linger_until = now + limits.PROXY_LINGER_SECONDS
        return self.is_ended

    def _has_ended(self) -> bool:
        """Return `is_ended`.

        After one check of the attribute, mypy assumes that its value cannot change. Code that checks it a second time
        calls this method, so that mypy does not consider that code unreachable.
        """
        return self.is_ended

    def _update_passive(self) -> None:
        """Recompute `is_passive`."""
        chain = self._chain
        has_no_faults = not (chain.toxics or chain.kubelet_detector or chain.awaits_server_name)
        self.is_passive = has_no_faults and self._pipeline.is_idle() and self._http_filter.can_track_passively()

    def _finish(self, command: Close | Reset, out: list[Command]) -> None:
        self.is_ended = True
        out.append(command)
        self._pipeline.discard_all()
        self._http_filter.on_close()
        self._chain.close()
