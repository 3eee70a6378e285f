"""The HTTP/1.1 filter, which lets toxics reply to requests and edit messages in transit.

Methods do no I/O: they append commands, such as "send these bytes", to the list `out`.

A *local reply* (Envoy's term) is a response that a fault sends in place of the server's. Responses to pipelined
requests are sent in request order, including local replies (RFC 9112, 9.3.2). An incomplete head is held back only
while a toxic needs to see it.

If the connection uses another protocol, the inherited attribute `non_http_counter` is set. It names the counter in
which faults report that they skipped the connection. `_filter` then holds that protocol's filter, if there is one.
"""

from collections.abc import Callable, Sequence

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, CloseMode, Command
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.protocols.base import ProtocolFilter
from raftchaos.proxy.protocols.http1.framing import HEAD, RAW, MessageFragment
from raftchaos.proxy.protocols.http1.tracker import Http1Tracker
from raftchaos.proxy.protocols.http_calls import begin_http_call
from raftchaos.proxy.protocols.opaque_calls import report_opaque_reply, report_opaque_request
from raftchaos.proxy.protocols.websocket.filter import is_websocket_upgrade
from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.pipeline import Pipeline
from raftchaos.proxy.toxics.toxic import Toxic
from raftchaos.proxy.wire.content_coding import DecodingBudget
from raftchaos.proxy.wire.http1 import (
    REQUEST_LINES,
    ChunkedBody,
    CloseDelimitedBody,
    FixedLengthBody,
    certainly_begins_request,
    request_body,
    response_body,
)
from raftchaos.proxy.wire.http1_edits import MessageEditor, can_decode

_CONTINUE_RESPONSE = b"HTTP/1.1 100 Continue\r\n\r\n"
_STATUS_CODE = slice(9, 12)
"""The position of the status code in a response, after "HTTP/1.1 "."""


class Http1Filter(Http1Tracker):
    """Extends the passive tracker by applying toxics to the requests and responses of one connection."""

    __slots__ = (
        "_client_close_pending",
        "_decoding_budget",
        "_has_byte_toxic",
        "_reported_chunks",
        "_response_toxics",
        "close_mode",
        "is_closing",
        "pending_server_close",
        "request_toxics",
    )

    def __init__(self, stats: ProxyCounters, pipeline: Pipeline, notify_engine: Callable[[], None]) -> None:
        super().__init__(stats, pipeline, notify_engine)
        self._response_toxics: list[Toxic] = []
        self._decoding_budget = DecodingBudget()
        self._reported_chunks: ChunkedBody | None = None  # The body of the latest call, if that is chunked.
        self._has_byte_toxic = False  # Whether a toxic acts on all bytes, regardless of protocol.
        # Whether the client's EOF arrived while request parsing was paused.
        self._client_close_pending = False
        self.request_toxics: list[Toxic] = []
        """The active toxics that act on requests."""
        self.is_closing = False
        """Whether a local reply that ends the connection has been sent. Further client data is then discarded."""
        self.pending_server_close: CloseMode | None = None
        """The mode in which the server closed, while that close waits for local replies to be sent; otherwise None."""
        self.close_mode: CloseMode | None = None
        """If set, the connection must be closed in this mode, for example after an edit or unparsable data."""

    # ---- Toxics

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        """Replace the active toxics, and release any data and local replies that a removed toxic was delaying."""
        self.request_toxics = [toxic for toxic in toxics if toxic.acts_on_requests]
        self._response_toxics = [toxic for toxic in toxics if toxic.acts_on_responses]
        self._all_toxics = toxics
        self._has_byte_toxic = any(toxic.acts_on_bytes_only for toxic in toxics)
        if self._filter is not None:
            self._filter.set_toxics(toxics, now, out)
            self._follow_filter(self._filter)
            return
        for exchange in self._exchanges:
            if isinstance(exchange.replying_toxic, Toxic) and exchange.replying_toxic.is_reverted:
                exchange.local_reply_at = 0.0
        self.send_due(now, out)
        self._flush_unneeded_partials(now, out)

    def _flush_unneeded_partials(self, now: float, out: list[Command]) -> None:
        """Relay the incomplete heads that no toxic needs to see."""
        if self._filter is not None:  # The filter of another protocol decides for itself what to hold back.
            return
        requests = self._requests
        if not (requests.buffer or self._responses.buffer or self._filter):
            return
        if requests.awaits_upgrade:
            # The buffer holds data that the client sent after an upgrade request. The server may need that data before
            # it responds, so hold it back only if it consists of WebSocket frames and a toxic acts on frames.
            upgrade_exchange = requests.current_exchange
            must_hold = (
                any(toxic.acts_on_frames for toxic in self._all_toxics)
                and upgrade_exchange is not None
                and is_websocket_upgrade(upgrade_exchange)
            )
        else:
            needs_whole_heads = bool(self.request_toxics) or self._calls.is_active
            must_hold = requests.is_paused or (needs_whole_heads and certainly_begins_request(requests.buffer))
        if not must_hold:
            self._flush_partial(UPSTREAM, now, out)
        if not self._response_toxics:
            self._flush_partial(DOWNSTREAM, now, out)

    def _flush_partial(self, direction: int, now: float, out: list[Command]) -> None:
        """Relay the bytes of an incomplete head that have not been relayed yet."""
        if self._filter is not None:
            self._filter.flush_partial(direction, now, out)
            return
        buffer = self._requests.buffer
        exchange = None
        if direction == DOWNSTREAM:
            buffer = self._responses.buffer
            exchange = self._exchanges[0] if self._exchanges else None
        sent_length = self._flushed_bytes[direction]
        self._flushed_bytes[direction] = len(buffer)
        self._pipeline.emit(direction, exchange, buffer[sent_length:], now, out)

    def _take_flushed_bytes(self, direction: int, data: bytes) -> int:
        """Return how many bytes at the start of a fragment were relayed earlier, as part of an incomplete head."""
        count = min(self._flushed_bytes[direction], len(data))
        self._flushed_bytes[direction] -= count
        return count

    # ---- Data from the client

    def on_client_data(self, data: bytes, now: float, out: list[Command]) -> None:
        """Parse data from the client, apply the toxics, and forward the result."""
        if self.is_closing:
            return
        if self.non_http_counter:
            self._on_non_http_data(UPSTREAM, data, now, out)
            return
        needs_fragments = bool(self.request_toxics) or self._calls.is_active
        exchange = self._requests.read_single(data, allow_body=not needs_fragments)
        if exchange is not None and needs_fragments:
            self._on_request_fragment(MessageFragment(HEAD, exchange, data, exchange.request_complete), now, out)
            return
        if exchange is not None:
            self._start_exchange(exchange, now)
            self._pipeline.emit(UPSTREAM, exchange, data, now, out)
            return
        self._decoding_budget.spent_bytes = 0
        for fragment in self._requests.feed(data):
            self._on_request_fragment(fragment, now, out)
            if self.close_mode is not None or self.is_closing:
                return
        self._flush_unneeded_partials(now, out)

    def on_client_close(self, now: float, out: list[Command]) -> bool:
        """Handle the end of the client's stream, and return whether the EOF can be forwarded now.

        The result is False if request parsing is paused until a delayed local reply has been sent. The filter then
        forwards the EOF itself after it has processed the buffered requests.
        """
        if self.pending_replies and self._requests.is_paused:
            self._client_close_pending = True
            return False
        self._flush_partial(UPSTREAM, now, out)
        return True

    def _on_request_fragment(self, fragment: MessageFragment, now: float, out: list[Command]) -> None:
        exchange = fragment.exchange
        data = fragment.data
        already_sent = self._flushed_bytes[UPSTREAM] and self._take_flushed_bytes(UPSTREAM, data)
        if fragment.kind == RAW:
            self._leave_http(UPSTREAM, data, already_sent, now, out)
            return
        if self._calls.is_active and exchange is not None:
            self._report_request_fragment(exchange, fragment, now)
        if fragment.kind == HEAD and exchange is not None:
            self._start_exchange(exchange, now)
            if not already_sent:  # A request cannot be intercepted once the server has received part of it.
                original_head = exchange.head
                self._intercept(exchange, now)
                if exchange.head is not original_head and isinstance(exchange.head.fields, bytes):
                    # A toxic has replaced the head. `fields` holds the raw bytes of the new one.
                    data = exchange.head.fields
                if exchange.local_reply is None:
                    data = self._edit_head(UPSTREAM, exchange, data, now)
        elif (
            exchange is not None and exchange.editors is not None and (editor := exchange.editors[UPSTREAM]) is not None
        ):
            data = editor.feed(data, fragment.is_last)
            self.close_mode = editor.close_mode
        if self.close_mode is not None:
            return
        if exchange is None or exchange.local_reply is None:
            self._pipeline.emit(UPSTREAM, exchange, data[already_sent:] if already_sent else data, now, out)
        else:
            self.send_due(now, out)

    def _report_request_fragment(self, exchange: Exchange, fragment: MessageFragment, now: float) -> None:
        if fragment.kind == HEAD:
            exchange.call = begin_http_call(self._calls, exchange.head, CallProtocol.HTTP, now)
            # HTTP/1.1 data is labeled by its exchange. Data without one, such as the next partial head, has no call.
            self._calls.current[UPSTREAM] = None
            self._reported_chunks = ChunkedBody() if exchange.head.chunked else None
        elif exchange.call is not None:
            chunks = self._reported_chunks
            exchange.call.add_content(fragment.data if chunks is None else chunks.decode(fragment.data))

    def _intercept(self, exchange: Exchange, now: float) -> None:
        """Offer the request to the toxics until one of them provides a local reply."""
        for toxic in self.request_toxics:
            reply = toxic.on_request(exchange, now)
            if reply is not None:
                exchange.local_reply = reply.data
                exchange.local_reply_at = reply.at
                exchange.replying_toxic = toxic
                exchange.is_affected = True
                if exchange.call is not None:
                    self._calls.mark_affected(exchange.call, toxic)
                self.pending_replies += 1
                self._requests.is_paused = exchange.request_complete and exchange.local_reply_at > 0
                return

    def _edit_head(self, direction: int, exchange: Exchange, head: bytes, now: float) -> bytes:
        """Collect the toxics' edits for a message, and return the bytes to send in place of its head."""
        toxics = self.request_toxics if direction == UPSTREAM else self._response_toxics
        edits = {toxic: edit for toxic in toxics if (edit := toxic.edit(direction, exchange, now)) is not None}
        if not edits:
            return head
        parsed_head = exchange.head if direction == UPSTREAM else (exchange.response or exchange.head)
        if not parsed_head.well_formed:
            for toxic in edits:
                # A malformed head is not edited. Each fault counts the message as a miss.
                toxic.on_unsupported_traffic(MissCause.AMBIGUOUS_HEAD)
            return head
        decoding_toxics = [toxic for toxic, edit in edits.items() if edit.needs_decoding]

        def count_undecodable() -> None:
            for toxic in decoding_toxics:
                toxic.on_unsupported_traffic(MissCause.CONTENT_CODING)

        if decoding_toxics and not can_decode(exchange.head, exchange.response if direction == DOWNSTREAM else None):
            count_undecodable()
            edits = {toxic: edit for toxic, edit in edits.items() if not edit.needs_decoding}
            if not edits:
                return head
        if direction == UPSTREAM:
            body = request_body(exchange.head)
        else:
            assert exchange.response is not None
            body = response_body(exchange.response, exchange.head.method)
            if body is None and exchange.head.method != "HEAD":
                body = FixedLengthBody(0)  # The server sent no body, but a fault may add one.
        editor = MessageEditor(list(edits.values()), body, self._decoding_budget, count_undecodable)
        exchange.is_affected = True
        if exchange.editors is None:
            exchange.editors = [None, None]
        exchange.editors[direction] = editor
        data = editor.start(head)
        if direction == DOWNSTREAM and data[_STATUS_CODE].isdigit():
            exchange.status = int(data[_STATUS_CODE])
        self.close_mode = editor.close_mode
        return data

    # ---- Local replies

    def send_due(self, now: float, out: list[Command]) -> None:
        """Send the local replies that are due.

        A reply is not sent until its request has been fully received and all earlier responses have been sent.
        """
        if self._filter is not None:
            self._filter.send_due(now, out)
            self._follow_filter(self._filter)
        exchanges = self._exchanges
        pipeline = self._pipeline
        while exchanges and exchanges[0].local_reply is not None and not self.is_closing:
            exchange = exchanges[0]
            if pipeline.input_ended[DOWNSTREAM]:
                return
            if not exchange.request_complete:
                if exchange.head.expect_continue and not exchange.continue_sent:
                    exchange.continue_sent = True
                    pipeline.emit(DOWNSTREAM, exchange, _CONTINUE_RESPONSE, now, out)
                return
            if exchange.local_reply_at > now:
                return
            exchanges.popleft()
            self.pending_replies -= 1
            reply = exchange.local_reply or b""
            pipeline.emit(DOWNSTREAM, exchange, reply, now, out)
            exchange.status = int(reply[_STATUS_CODE] or 0)
            self._await_delivery(exchange, now)
            if not exchange.head.keep_alive:
                pipeline.input_ended[DOWNSTREAM] = True
                self.is_closing = True
        if self.pending_server_close is not None and not self._has_reply_pending():
            self.close_mode = self.pending_server_close
        elif self._requests.is_paused and not exchanges:
            self._resume_requests(now, out)

    def _has_reply_pending(self) -> bool:
        """Return whether the next data to send to the client is a local reply or a frame that a fault has delayed."""
        if self._filter is not None:
            return self.pending_replies > 0
        return bool(self._exchanges) and self._exchanges[0].local_reply is not None and not self.is_closing

    def next_deadline(self) -> float:
        """Return the time at which the next delayed reply or frame is due, or `NEVER`."""
        if self._filter is not None:
            return self._filter.next_deadline()
        exchanges = self._exchanges
        if not self._has_reply_pending() or not exchanges[0].request_complete or self._pipeline.input_ended[DOWNSTREAM]:
            return NEVER
        return exchanges[0].local_reply_at

    def on_server_close(self, close_mode: CloseMode, now: float, out: list[Command]) -> bool:
        """Handle a close by the server. Return True if closing must wait until the pending replies have been sent."""
        self._flush_partial(DOWNSTREAM, now, out)
        if self._has_reply_pending():
            self.pending_server_close = close_mode
            return True
        if close_mode is CloseMode.CLOSE and self._exchanges and isinstance(self._responses.body, CloseDelimitedBody):
            self._await_delivery(self._exchanges.popleft(), now)
        return False

    # ---- Data from the server

    def on_server_data(self, data: bytes, now: float, out: list[Command]) -> None:
        """Parse data from the server, apply the toxics, and forward the result."""
        if self.non_http_counter:
            self._on_non_http_data(DOWNSTREAM, data, now, out)
            return
        exchanges = self._exchanges
        if (
            exchanges
            and not self._response_toxics
            and exchanges[0].local_reply is None
            and exchanges[0].editors is None
        ):
            exchange = exchanges[0]
            if self._responses.read_single(data):
                self._pipeline.emit(DOWNSTREAM, exchange, data, now, out)
                if self._responses.body is None:
                    self._finish_response(now, out)
                return
        self._decoding_budget.spent_bytes = 0
        for fragment in self._responses.feed(data):
            self._on_response_fragment(fragment, now, out)
            if self.close_mode is not None:
                return
        self._flush_unneeded_partials(now, out)

    def _on_response_fragment(self, fragment: MessageFragment, now: float, out: list[Command]) -> None:
        exchange = fragment.exchange
        data = fragment.data
        if self.non_http_counter:
            self._on_non_http_data(DOWNSTREAM, data, now, out)
            return
        already_sent = self._flushed_bytes[DOWNSTREAM] and self._take_flushed_bytes(DOWNSTREAM, data)
        if fragment.kind == RAW:
            self._leave_http(DOWNSTREAM, data, already_sent, now, out)
            return
        if exchange is not None:
            editor = None if exchange.editors is None else exchange.editors[DOWNSTREAM]
            if fragment.kind == HEAD and not already_sent and self._response_toxics:
                data = self._edit_head(DOWNSTREAM, exchange, data, now)
            elif editor is not None:
                data = editor.feed(data, fragment.is_last)
                self.close_mode = editor.close_mode
        self._pipeline.emit(DOWNSTREAM, exchange, data[already_sent:] if already_sent else data, now, out)
        if self.close_mode is not None:
            return
        if fragment.is_last:
            self._await_delivery(self._exchanges.popleft(), now)
        if self._responses.has_switched_protocols:
            self._upgrade(fragment, now, out)
        elif fragment.is_last:
            self._finish_response(now, out, is_dequeued=True)

    def _finish_response(self, now: float, out: list[Command], *, is_dequeued: bool = False) -> None:
        """Queue the completed exchange for recording, then send due local replies and resume request parsing.

        Args:
            is_dequeued: Whether the caller has already moved the exchange to `undelivered_exchanges`.
        """
        if not is_dequeued:
            self._await_delivery(self._exchanges.popleft(), now)
        if self.pending_replies:
            self.send_due(now, out)
        if self._requests.is_paused:
            self._resume_requests(now, out)

    def _await_delivery(self, exchange: Exchange, now: float) -> None:
        """Record that the whole response has been emitted. Faults may still keep it from reaching the client."""
        self.undelivered_exchanges.append(exchange)
        if exchange.call is not None:
            self._calls.complete(exchange.call, now, status=exchange.status)

    def _resume_requests(self, now: float, out: list[Command]) -> None:
        """Resume request parsing, which was paused for an upgrade that was declined or for a delayed local reply."""
        if self._exchanges or self.is_closing:
            return
        self._requests.is_paused = False
        self.on_client_data(b"", now, out)
        if self._client_close_pending and not self._requests.is_paused:
            self._flush_partial(UPSTREAM, now, out)
            self._pipeline.input_ended[UPSTREAM] = True

    # ---- Other protocols

    def _on_non_http_data(
        self, direction: int, data: bytes, now: float, out: list[Command], already_sent: int = 0
    ) -> None:
        """Forward data of another protocol. Its first `already_sent` bytes were relayed earlier and are only parsed."""
        if direction == UPSTREAM and self.unparsed_counter:
            self._count_unparsed_requests(self.unparsed_counter, data)
        whole_data = data
        if already_sent:
            self._observe_non_http(direction, data[:already_sent], now)
            data = data[already_sent:]
        protocol_filter = self._filter
        if protocol_filter is None:
            if direction == UPSTREAM and self._pipeline.opaque_timer is not None:
                self._pipeline.opaque_timer.on_client_data(data, now)
            if self._calls.is_active and whole_data:
                if direction == DOWNSTREAM:
                    report_opaque_reply(self._calls, now)
                elif not self._is_subscriber:
                    report_opaque_request(self._calls, whole_data, now)
            self._pipeline.emit(direction, None, data, now, out)
            return
        protocol_filter.on_data(direction, data, now, out)
        self._follow_filter(protocol_filter)

    def _follow_filter(self, protocol_filter: ProtocolFilter) -> None:
        """Act on the state in which an event has left the protocol filter."""
        self.pending_replies = protocol_filter.delayed_count
        self.close_mode = protocol_filter.close_mode or self.close_mode
        if protocol_filter.is_unparsable:
            self.pending_replies = 0
            if protocol_filter.must_reset:
                self.close_mode = CloseMode.RESET
            self._drop_failed_filter()
            for toxic in self._all_toxics:
                if toxic.acts_on_streams:
                    toxic.on_unsupported_traffic(MissCause.UNKNOWN_BYTES)

    def _upgrade(self, fragment: MessageFragment, now: float, out: list[Command]) -> None:
        """Switch protocols, and forward the data that the client has already sent in the new one."""
        already_sent = self._flushed_bytes[UPSTREAM]
        client_data = self._switch_protocols(fragment)
        self._pass_toxics_to_filter(now, out)
        self._on_non_http_data(UPSTREAM, client_data, now, out, already_sent)

    def _pass_toxics_to_filter(self, now: float, out: list[Command]) -> None:
        if self._filter is not None:
            self._filter.set_toxics(self._all_toxics, now, out)

    def _leave_http(self, direction: int, data: bytes, already_sent: int, now: float, out: list[Command]) -> None:
        """Stop parsing the connection as HTTP/1.1, because `data` is something else, and notify the toxics."""
        editors = [editor for exchange in self._exchanges for editor in exchange.editors or () if editor is not None]
        if self.pending_replies or any(editor.is_mid_body for editor in editors):
            # A fault is partway through replying to or editing a message. Finishing that in the correct order requires
            # parsing, so reset the connection instead.
            self.close_mode = CloseMode.RESET
            return
        self._flush_partial(UPSTREAM, now, out)
        self._flush_partial(DOWNSTREAM, now, out)
        client_data = self._stop_parsing_http(direction, data)
        if self.non_http_counter and not self.unparsed_counter:
            for toxic in self._all_toxics:
                toxic.on_unsupported_traffic(self.non_http_counter)
        self._pass_toxics_to_filter(now, out)
        if direction == DOWNSTREAM:
            self._observe_non_http(UPSTREAM, client_data, now)
        self._on_non_http_data(direction, data, now, out, already_sent)

    def _count_unparsed_requests(self, counter: str, data: bytes) -> None:
        """Report to each toxic how many requests it misses in `data`, estimated by counting request lines."""
        if not self._all_toxics:
            return
        count = len(REQUEST_LINES.findall(data))
        if count:
            for toxic in self._all_toxics:
                toxic.on_unsupported_traffic(counter, count)

    def record_delivered(self, now: float) -> None:
        """Record the exchanges whose responses have been completely sent to the client."""
        oldest_queued = self._pipeline.oldest_queued_exchange(DOWNSTREAM) if self._pipeline.has_stages else None
        while self.undelivered_exchanges and (
            oldest_queued is None or oldest_queued.number > self.undelivered_exchanges[0].number
        ):
            exchange = self.undelivered_exchanges.popleft()
            self._record_outcome(exchange, exchange.status, now - exchange.started_at)
            self._count_if_affected(exchange)

    def _count_if_affected(self, exchange: Exchange) -> None:
        """Count the request as affected if a fault acted on it, or if a fault acts on all bytes of the connection."""
        if exchange.is_affected or self._has_byte_toxic or (exchange.call is not None and exchange.call.affected_by):
            self._stats.current_second.record_affected(exchange.head)

    def on_close(self) -> None:
        """Record the unfinished exchanges of a closed connection, and drop the references to the engine and toxics."""
        for exchange in (*self.undelivered_exchanges, *self._exchanges):
            self._record_incomplete(exchange)
            self._count_if_affected(exchange)
        self.undelivered_exchanges.clear()
        if self._pipeline.opaque_timer is not None:
            self._pipeline.opaque_timer.abandon_request()
        self._notify_engine = _do_nothing
        if self._filter is not None:
            self._filter.on_close()
            self._filter = None
        self._exchanges.clear()
        self.pending_replies = 0
        self.request_toxics = []
        self._response_toxics = []
        self._all_toxics = ()
        self._has_byte_toxic = False


def _do_nothing() -> None:
    pass
