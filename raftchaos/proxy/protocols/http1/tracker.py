"""Passive tracking of the HTTP/1.1 messages on a connection whose bytes are relayed unchanged.

The tracker pairs responses with requests, records statistics, and keeps the state that a fault needs in order to start
in the middle of a connection. Every connection starts as HTTP/1.1. If it turns out to use another protocol, the tracker
passes its data to that protocol's filter (see `raftchaos.proxy.protocols.detect`).

The connection's engine owns this tracker.

On an opaque connection, the opaque timer estimates response times from the traffic alone. Faults count the traffic that
they cannot affect in named *counters*, such as `skipped_redis`.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from raftchaos.common import limits
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.measurement.opaque_timer import OpaqueExchangeTimer
from raftchaos.proxy.protocols.amqp.filter import AmqpFilter
from raftchaos.proxy.protocols.base import ProtocolFilter, SessionState
from raftchaos.proxy.protocols.detect import detect_protocol
from raftchaos.proxy.protocols.http1.events import has_events
from raftchaos.proxy.protocols.http1.framing import HEAD, RAW, MessageFragment, RequestReader, ResponseReader
from raftchaos.proxy.protocols.http2.filter import Http2Filter
from raftchaos.proxy.protocols.request_response import RequestResponseFilter
from raftchaos.proxy.protocols.websocket.filter import WebSocketFilter, is_websocket_upgrade
from raftchaos.proxy.results.coverage import NOT_HTTP_COUNTER, OTHER_PROTOCOL_COUNTERS, SUBSCRIBED_COUNTER, MissCause
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.pipeline import Pipeline
from raftchaos.proxy.toxics.toxic import Toxic
from raftchaos.proxy.wire.client_hello import parse_server_name
from raftchaos.proxy.wire.http1 import CloseDelimitedBody, FixedLengthBody

MAX_PIPELINED_HEAD_BYTES: Final = 2 * 1024 * 1024
"""Reading also pauses when the heads of a connection's unanswered HTTP/1.1 requests have this size in total."""
_UNLIMITED_BYTES = 1 << 62

_HALF_CLOSE_SECONDS: Final = 0.02
"""A client that half-closes within this time after a request is assumed to be waiting for the response."""


class Http1Tracker:
    """Tracks the requests and responses of one connection."""

    __slots__ = (
        "_abandoned",
        "_all_toxics",
        "_calls",
        "_client_hello",
        "_exchanges",
        "_filter",
        "_flushed_bytes",
        "_is_subscriber",
        "_last_upload_poll",
        "_notify_engine",
        "_pipeline",
        "_progress_at_last_poll",
        "_protocol_notes",
        "_requests",
        "_responses",
        "_stats",
        "client_closed_at",
        "host",
        "is_in_sample",
        "non_http_counter",
        "pending_replies",
        "undelivered_exchanges",
        "unparsed_counter",
    )

    def __init__(self, stats: ProxyCounters, pipeline: Pipeline, notify_engine: Callable[[], None]) -> None:
        """Create a tracker that calls `notify_engine` when it encounters something that the engine must handle."""
        self._stats = stats
        self._pipeline = pipeline
        self._calls = pipeline.calls
        self._is_subscriber = False  # Whether the client only listens, so that its opaque data contains no calls.
        self._notify_engine = notify_engine
        self._exchanges: deque[Exchange] = deque()  # The exchanges without a complete response, oldest first.
        self._requests = RequestReader()
        self._responses = ResponseReader(self._exchanges)
        self._flushed_bytes = [0, 0]  # For each direction, how much of the reader's buffer was already relayed.
        self._filter: ProtocolFilter | None = None  # Set once the connection uses another protocol.
        self._last_upload_poll = 0.0  # The time of the last poll at which the oldest request was still incomplete.
        # A snapshot of the response's progress at the last poll. It is taken only after the client has half-closed.
        self._progress_at_last_poll: tuple[object, ...] = ()
        self._all_toxics: Sequence[Toxic] = ()
        self._protocol_notes: tuple[tuple[str, str], ...] = ()  # The arguments of all `add_protocol_note` calls.
        self._abandoned = False  # Whether the client has gone and its requests were counted as failed.
        self._client_hello = b""  # The client's first bytes, buffered until `host` is known.
        self.host: str | None = None
        """The server name in the client's TLS handshake (SNI). It is empty if there is none, and None until known."""
        self.non_http_counter: str | None = None
        """The name of the counter in which HTTP faults report this connection as skipped, such as `skipped_redis`.

        It is None while the connection uses HTTP/1.1, so it also serves as the flag for "not HTTP/1.1".
        """
        self.unparsed_counter: str | None = None
        """The name of the counter for requests that are not parsed because they follow an ambiguous message."""
        self.undelivered_exchanges: deque[Exchange] = deque()
        """The exchanges whose response has been read completely but may still be queued for the client."""
        self.client_closed_at = 0.0
        """The time at which the client closed. It is 0 if the client has not closed, or if the server closed first."""
        self.pending_replies = 0
        """The number of local replies, or of frames delayed by the protocol filter, that have not been sent yet."""
        self.is_in_sample: bool | None = None
        """Whether this connection's client is among those that an active fault has sampled (chosen to affect).

        The value is None if no active fault samples connections.
        """

    def track(self, direction: int, data: bytes, now: float) -> bool:
        """Parse data that is relayed unchanged. Always return True, so that the call can be part of a condition."""
        if self.host is None and direction == UPSTREAM:
            self.read_server_name(data)
        if self.non_http_counter:
            self._observe_non_http(direction, data, now)
            return True
        if direction == UPSTREAM:
            exchange = self._requests.read_single(data)
            if exchange is not None:
                self._start_exchange(exchange, now)
            else:
                self._track_requests(data, now)
        elif self._responses.read_single(data):
            if self._responses.body is None:
                exchange = self._exchanges.popleft()
                self._record_outcome(exchange, exchange.status, now - exchange.started_at)
        else:
            self._track_responses(data, now)
        return True

    def read_server_name(self, data: bytes) -> bool:
        """Look for the TLS server name in the client's first bytes, and return whether `host` is now known."""
        self._client_hello += data
        self.host = parse_server_name(self._client_hello)
        if self.host is None:
            return False
        self._client_hello = b""
        return True

    def add_protocol_note(self, protocol: str, counter: str) -> None:
        """Make all current and future faults of `protocol` increment `counter` for this connection.

        Such a pair of protocol and counter is a *protocol note*. The counter's name says how the connection's TLS was
        handled, or why the connection cannot be parsed.
        """
        self._protocol_notes += ((protocol, counter),)
        for toxic in self._all_toxics:
            if toxic.protocol == protocol:
                toxic.on_unsupported_traffic(counter)

    def replay_protocol_notes(self, toxic: Toxic) -> None:
        """Report the earlier protocol notes to a toxic that has just been attached."""
        for protocol, counter in self._protocol_notes:
            if toxic.protocol == protocol:
                toxic.on_unsupported_traffic(counter)

    def exclude_from_stats(self) -> None:
        """Leave this connection out of all statistics. This is used for health probes from the Kubernetes kubelet."""
        # Record into a throwaway object that is never reported.
        self._stats = ProxyCounters()
        if isinstance(self._filter, Http2Filter):
            self._filter.stats = self._stats

    def _start_exchange(self, exchange: Exchange, now: float) -> None:
        self._stats.requests += 1
        exchange.started_at = now
        exchange.is_in_sample = self.is_in_sample
        exchanges = self._exchanges
        exchanges.append(exchange)
        if len(exchanges) > 1:
            previous = exchanges[-2]
            exchange.earlier_head_bytes = previous.earlier_head_bytes + len(previous.head.fields)
            if self._has_too_many_requests():
                # The engine then stops reading from the client when it handles its next event.
                self._notify_engine()

    def _has_too_many_requests(self) -> bool:
        """Return whether the unanswered requests have reached a limit. There must be at least one."""
        exchanges = self._exchanges
        return (
            len(exchanges) >= limits.MAX_PIPELINED_REQUESTS
            or exchanges[-1].earlier_head_bytes - exchanges[0].earlier_head_bytes >= MAX_PIPELINED_HEAD_BYTES
        )

    def _record_outcome(self, exchange: Exchange, status: int, seconds: float) -> None:
        """Record the outcome of a finished exchange. Status 0 means that no complete response was sent."""
        if self._abandoned:
            return
        counts = self._stats.current_second
        counts.record_request(exchange.head, status, seconds)
        if exchange.is_in_sample is not None:
            counts.record_sample_membership(exchange.is_in_sample, status, seconds)

    def _track_requests(self, data: bytes, now: float) -> None:
        for fragment in self._requests.feed(data):
            if fragment.kind == HEAD and fragment.exchange is not None:
                self._start_exchange(fragment.exchange, now)
            elif fragment.kind == RAW:
                self._stop_parsing_http(UPSTREAM, fragment.data)
                self._observe_non_http(UPSTREAM, fragment.data, now)
        self._flushed_bytes[UPSTREAM] = len(self._requests.buffer)
        if self._requests.is_paused or self.non_http_counter:
            self._notify_engine()

    def _track_responses(self, data: bytes, now: float) -> None:
        for fragment in self._responses.feed(data):
            if self._filter is not None:
                self._observe_non_http(DOWNSTREAM, fragment.data, now)
            elif fragment.is_last:
                exchange = self._exchanges.popleft()
                self._record_outcome(exchange, exchange.status, now - exchange.started_at)
            if self._responses.has_switched_protocols and not self.non_http_counter:
                self._observe_non_http(UPSTREAM, self._switch_protocols(fragment), now)
            elif self._responses.is_unparsable and not self.non_http_counter:
                client_data = self._stop_parsing_http(DOWNSTREAM, fragment.data)
                self._observe_non_http(UPSTREAM, client_data, now)
                self._observe_non_http(DOWNSTREAM, fragment.data, now)
        self._flushed_bytes[DOWNSTREAM] = len(self._responses.buffer)
        if self.non_http_counter:
            self._notify_engine()

    def skippable_bytes(self, direction: int) -> int:
        """Return how many bytes may be relayed without being passed to the tracker.

        The last byte of a body is excluded, because the tracker must see it to detect the end of the message.
        """
        if self.non_http_counter:
            return self._filter.skippable_bytes(direction) if self._filter is not None else _UNLIMITED_BYTES
        body = (self._requests if direction == UPSTREAM else self._responses).body
        if isinstance(body, CloseDelimitedBody):
            return _UNLIMITED_BYTES
        return body.remaining - 1 if isinstance(body, FixedLengthBody) else 0

    def on_skipped(self, direction: int, count: int) -> None:
        """Record that `count` bytes have bypassed the tracker."""
        if direction == UPSTREAM and self._pipeline.opaque_timer is not None:
            self._pipeline.opaque_timer.on_spliced()
        if self._filter is not None:
            self._filter.on_skipped(direction, count)
            return
        body = (self._requests if direction == UPSTREAM else self._responses).body
        if isinstance(body, FixedLengthBody):
            body.remaining -= count

    @property
    def request_count(self) -> int:
        """The number of requests that have started on this connection."""
        return self._requests.request_count

    def skip_exchanges(self, count: int) -> None:
        """Advance the request count by `count` exchanges that were relayed and recorded without this tracker."""
        self._requests.request_count += count

    def is_idle(self) -> bool:
        """Return whether the connection appears to be HTTP/1.1, has no message in progress, and `is_in_sample` is
        None."""
        return (
            not (self._exchanges or self.undelivered_exchanges or self.non_http_counter or self._abandoned)
            and self.is_in_sample is None
            and self._requests.is_idle
            and self._responses.is_idle
        )

    @property
    def session_state(self) -> SessionState:
        """Whether a call or a transaction is in progress, in whichever protocol the connection uses."""
        if self._filter is not None:
            return self._filter.session_state
        if self.non_http_counter:
            return SessionState.IDLE if self._is_subscriber else SessionState.UNKNOWN
        if self._exchanges or self.undelivered_exchanges or not self._requests.is_idle:
            return SessionState.IN_USE
        return SessionState.IDLE if self.request_count else SessionState.UNKNOWN

    def is_opaque(self) -> bool:
        """Return whether the connection is opaque and needs no further inspection other than by the opaque timer."""
        timer = self._pipeline.opaque_timer
        return (
            bool(self.non_http_counter)
            and self._filter is None
            and self.host is not None
            and (timer is None or timer.measures_all_exchanges)
        )

    def can_track_passively(self) -> bool:
        """Return whether `track` is sufficient: no data is held back or being edited, and no local reply is pending."""
        exchanges = self._exchanges
        if self._filter is not None and self._filter.has_pending_work:
            return False
        if self._requests.is_paused:
            return False
        if not exchanges:
            return True
        return (
            not self._has_too_many_requests()
            and not self.pending_replies
            and not any(exchange.editors for exchange in exchanges)
        )

    @property
    def filter_may_respond(self) -> bool:
        """Whether the filter of another protocol may answer the client itself."""
        return self._filter is not None and self._filter.may_respond

    def backpressure(self) -> tuple[bool, bool]:
        """Return, for each direction, whether reading from its source should pause."""
        if self._filter is not None:
            return self._filter.is_full(UPSTREAM), self._filter.is_full(DOWNSTREAM)
        requests = self._requests
        is_reader_blocked = requests.is_paused and (
            not requests.awaits_upgrade or len(requests.buffer) >= limits.PROXY_BUFFER_BYTES
        )
        return is_reader_blocked or (len(self._exchanges) > 1 and self._has_too_many_requests()), False

    def just_sent_request(self, now: float) -> bool:
        """Return whether the client has just completed a request.

        A client that half-closes right after a request still expects the response. By contrast, a client that has timed
        out closes some time later.
        """
        exchanges = self._exchanges
        return (
            bool(exchanges) and exchanges[-1].request_complete and now - exchanges[-1].started_at < _HALF_CLOSE_SECONDS
        )

    def poll(self, now: float, *, client_closed: bool) -> float:
        """Return how many seconds the oldest request has been waiting for a response, or 0. Call this once per second.

        Upload time is not counted, because a long upload does not mean that the server hangs. The wait is therefore
        measured from the last poll at which the request was still incomplete.

        Args:
            client_closed: Whether the client has half-closed. Pass False if it did so right after a request (see
                `just_sent_request`). A half-closed client may still be reading, so its requests count as failed only if
                the response makes no progress between two polls.
        """
        timer = self._pipeline.opaque_timer
        if (
            timer is not None
            and not self.non_http_counter
            and (self._requests.request_count or not self._stats.current_second.service_speaks_first)
        ):
            # The timer was started only because the server sent a greeting before any request on earlier connections.
            # The server has since turned out to speak HTTP, so the timer is no longer needed.
            self._stats.current_second.service_speaks_first = False
            timer = self._pipeline.opaque_timer = None
        if timer is not None:
            return timer.poll(now, client_closed=client_closed)
        exchanges = self.undelivered_exchanges or self._exchanges
        protocol_filter = self._filter
        if not (exchanges or protocol_filter) or self._abandoned:
            return 0.0
        if not client_closed and exchanges and exchanges is self._exchanges and not exchanges[0].request_complete:
            self._last_upload_poll = now
            return 0.0
        waiting_since = max(exchanges[0].started_at, self._last_upload_poll) if exchanges else 0.0
        if protocol_filter is not None:
            waiting_since = protocol_filter.waiting_since(client_closed=client_closed)
        if client_closed and waiting_since != NEVER:
            progress = (waiting_since, len(self._exchanges), getattr(self._responses.body, "remaining", None))
            if progress == self._progress_at_last_poll:
                self._abandon_exchanges()
            self._progress_at_last_poll = progress
        has_response_started = exchanges is self._exchanges and (not exchanges or exchanges[0].status > 0)
        if self._abandoned or waiting_since == NEVER or (has_response_started and protocol_filter is None):
            return 0.0
        return now - waiting_since

    def _record_incomplete(self, exchange: Exchange) -> None:
        """Record an unfinished exchange as failed. The exception is an event stream that the client closed."""
        if self.client_closed_at and exchange.response is not None and has_events(exchange.response):
            self._record_outcome(exchange, exchange.status, self.client_closed_at - exchange.started_at)
        else:
            self._record_outcome(exchange, 0, 0.0)

    def _abandon_exchanges(self) -> None:
        """Record all open exchanges as incomplete, because the client has gone."""
        for exchange in (*self.undelivered_exchanges, *self._exchanges):
            self._record_incomplete(exchange)
        if self._filter is not None:
            self._filter.on_close()
        self._abandoned = True

    # ---- Other protocols

    def _observe_non_http(self, direction: int, data: bytes, now: float) -> None:
        """Pass data that is relayed unchanged to the protocol filter or, if there is none, to the opaque timer."""
        if not data:
            return
        if self._filter is not None:
            self._filter.observe(direction, data, now)
            self._drop_failed_filter()
        elif direction == DOWNSTREAM:
            self._pipeline.record_response_data(data, now)
        elif self._pipeline.opaque_timer is not None:
            self._pipeline.opaque_timer.on_client_data(data, now)

    def _drop_failed_filter(self) -> None:
        """Remove the protocol filter if it has failed to parse the data. The connection then becomes opaque."""
        if self._filter is not None and self._filter.is_unparsable:
            if isinstance(self._filter, RequestResponseFilter):
                self.add_protocol_note(self._filter.protocol, self._filter.unparsable_counter)
                self._is_subscriber = self._filter.unparsable_counter == SUBSCRIBED_COUNTER
            elif isinstance(self._filter, AmqpFilter):
                self.add_protocol_note(self._filter.protocol, MissCause.UNKNOWN_BYTES)
            self._filter = None

    def _switch_protocols(self, fragment: MessageFragment) -> bytes:
        """Handle an accepted upgrade or CONNECT, and return the bytes that the client has sent in the new protocol."""
        client_data = self._stop_parsing_http(DOWNSTREAM, b"")
        self._pipeline.opaque_timer = None
        if fragment.exchange is not None and is_websocket_upgrade(fragment.exchange):
            self.non_http_counter = OTHER_PROTOCOL_COUNTERS["websocket"]
            self._filter = WebSocketFilter(fragment.exchange, self._pipeline)
            self._stats.current_second.record_upgrade("websocket")
        else:  # The connection may still carry HTTP requests, which the proxy can no longer see.
            self.non_http_counter = MissCause.TUNNEL
        return client_data

    def _stop_parsing_http(self, direction: int, data: bytes) -> bytes:
        """Stop parsing HTTP/1.1, detect the actual protocol, and return the client's buffered bytes.

        Args:
            data: The first bytes that are not HTTP/1.1.
        """
        client_data = self._requests.buffer
        is_before_first_request = self._requests.request_count == 0
        oldest_request_time = self._exchanges[0].started_at if self._exchanges else 0.0
        self.non_http_counter = NOT_HTTP_COUNTER
        if is_before_first_request:
            self.non_http_counter, self._filter = detect_protocol(
                direction, data, client_data, self._pipeline, self._stats
            )
        if self.non_http_counter == NOT_HTTP_COUNTER:
            self.unparsed_counter = self._requests.unparsable_counter
            if not self.unparsed_counter and not is_before_first_request:
                self.unparsed_counter = self._responses.unparsable_counter
        if self._pipeline.command_timer is not None:
            self._pipeline.command_timer.counts = self._stats.current_second
        self._requests.is_unparsable = self._responses.is_unparsable = True
        self._requests.is_paused = False
        self._requests.buffer = self._responses.buffer = b""
        self._flushed_bytes = [0, 0]
        self._exchanges.clear()
        if isinstance(self._filter, Http2Filter):
            self._pipeline.opaque_timer = None
        elif self._pipeline.opaque_timer is None:
            self._pipeline.opaque_timer = timer = OpaqueExchangeTimer(
                self._stats.current_second, tls=self.non_http_counter == MissCause.TLS
            )
            self._stats.current_second.service_speaks_first |= (
                is_before_first_request and direction == DOWNSTREAM and not client_data
            )
            if oldest_request_time:
                timer.on_client_data(b"", oldest_request_time)
        self.pending_replies = 0
        return client_data
