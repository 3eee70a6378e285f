"""The protocol filter for HTTP/2 (RFC 9113), which tracks streams and lets toxics act on gRPC calls.

A toxic that selects a stream gives it an *action*: to reply in place of the server, to truncate the stream, or to delay
it.

Bytes are relayed unchanged until a fault intervenes. From then on the connection is *modified*, and the filter drops
the frames of any stream that is open at only one of the two endpoints. Once a header block has been dropped, inserted,
changed or delayed, all later blocks in that direction are re-encoded, because HPACK blocks refer to earlier ones (RFC
7541).

UPSTREAM (0) is the direction from the client to the server, and DOWNSTREAM (1) the opposite, so `1 - direction`
reverses a direction. Methods append commands, such as "send these bytes", to the list `out`.

After a fault has changed the header table, each request has about ten times as many bytes of headers.
"""

import heapq
from collections.abc import Sequence
from typing import Final

from raftchaos.common import limits
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.protocols.base import ProtocolFilter, SessionState
from raftchaos.proxy.protocols.http_calls import begin_http_call
from raftchaos.proxy.results.calls import CallOutcome, CallProtocol
from raftchaos.proxy.toxics.delay_queue import NEVER, DelayQueue
from raftchaos.proxy.toxics.http2_stream import Http2Stream, StreamAction, grpc_to_http_status
from raftchaos.proxy.toxics.pipeline import DIRECTIONS, Pipeline
from raftchaos.proxy.toxics.toxic import Toxic
from raftchaos.proxy.wire import http2 as http2_codec
from raftchaos.proxy.wire.http2 import Frame, HeaderList, Http2ParseError

MAX_HTTP2_STREAMS: Final = 1_024
"""The maximum number of open streams that are tracked per connection."""
# The flag of a SETTINGS frame that only acknowledges the other endpoint's settings.
_ACK = 0x1
_GRPC_RESPONSE_HEADERS: HeaderList = [(b":status", b"200"), (b"content-type", b"application/grpc")]


class Http2Filter(ProtocolFilter):
    """Tracks the streams of one HTTP/2 connection, and applies toxics to them."""

    __slots__ = (
        "_calls",
        "_deadlines",
        "_delayed_bytes",
        "_delayed_streams",
        "_directions",
        "_is_modified",
        "_last_stream_id",
        "_now",
        "_pipeline",
        "_stream_count",
        "_streams",
        "_toxics",
        "is_unparsable",
        "must_reset",
        "stats",
    )

    def __init__(self, pipeline: Pipeline, stats: ProxyCounters) -> None:
        """Create a filter that records the duration and HTTP status of each stream in `stats`.

        A gRPC status is recorded as its HTTP equivalent.
        """
        self._pipeline = pipeline
        self._calls = pipeline.calls
        self.stats = stats
        self._now = 0.0
        self._directions = (http2_codec.DirectionState(http2_codec.PREFACE), http2_codec.DirectionState(b""))
        self._streams: dict[int, Http2Stream] = {}  # The open streams by ID.
        self._last_stream_id = 0
        self._stream_count = 0
        self._toxics: list[Toxic] = []
        self._is_modified = False
        self._delayed_streams: dict[Http2Stream, None] = {}  # An ordered set.
        self._delayed_bytes = [0, 0]  # Indexed by direction.
        self._deadlines: list[tuple[float, int, int]] = []  # A heap of (due time, stream ID, direction).
        self.is_unparsable = False
        self.must_reset = False

    # ---- Tracking

    def observe(self, direction: int, data: bytes, now: float) -> None:
        """Parse data that the caller relays unchanged."""
        self._now = now
        state = self._directions[direction]
        try:
            for frame in state.reader.feed(data):
                stream, _, _ = self._track_frame(direction, frame)
                self._retire_if_closed(stream)
        except Http2ParseError:
            self.is_unparsable = True
        state.flushed_bytes = len(state.reader.buffer)
        state.is_relaying_data_frame = state.reader.in_data_frame

    def _track_frame(self, direction: int, frame: Frame) -> tuple[Http2Stream | None, HeaderList, list[int]]:
        """Update the connection's state for a frame.

        Returns:
            A tuple of three items: the frame's stream (None if it is not open), the frame's header fields, and the
            offsets in the frame's payload at which gRPC messages end.

        Raises:
            Http2ParseError: A header block is invalid, or too many streams are open.
        """
        fields: HeaderList = []
        message_ends: list[int] = []
        stream = self._streams.get(frame.stream_id)
        if frame.kind == http2_codec.SETTINGS and not frame.flags & _ACK:
            self._directions[1 - direction].decoder.apply_settings(frame.payload)
        elif frame.kind == http2_codec.HEADERS:
            fields = self._directions[direction].decoder.decode(frame.payload)
            if direction == UPSTREAM and frame.stream_id > self._last_stream_id:
                stream = self._open_stream(frame.stream_id, fields)
        if stream is not None:
            if direction == DOWNSTREAM and frame.kind == http2_codec.HEADERS:
                stream.response_header_blocks += 1
                stream.on_response_headers(fields)
            if frame.kind == http2_codec.DATA and stream.message_counters is not None:
                message_ends = stream.message_counters[direction].find_message_ends(frame.payload)
            if frame.ends_stream:
                stream.closed[direction] = True
                if direction == UPSTREAM:
                    stream.request_ended_at = self._now
            elif frame.kind == http2_codec.RST_STREAM:
                stream.on_reset(by_client=direction == UPSTREAM)
                stream.closed = [True, True]
        return stream, fields, message_ends

    def _open_stream(self, stream_id: int, fields: HeaderList) -> Http2Stream | None:
        self._last_stream_id = stream_id
        if len(self._streams) >= MAX_HTTP2_STREAMS:
            if not self._is_modified:
                raise Http2ParseError("too many open streams to track")
            # REFUSED_STREAM tells the client that it can safely retry (RFC 9113, 8.7).
            self._directions[DOWNSTREAM].enqueue(http2_codec.rst_stream_frame(stream_id, http2_codec.REFUSED_STREAM))
            return None
        self._streams[stream_id] = stream = Http2Stream(stream_id, self._stream_count, fields, self._now)
        self._stream_count += 1
        self.stats.requests += 1
        if self._calls.is_active:
            protocol = CallProtocol.GRPC if stream.is_grpc else CallProtocol.HTTP2
            stream.call = begin_http_call(self._calls, stream.head, protocol, self._now)
        return stream

    def _retire_if_closed(self, stream: Http2Stream | None) -> None:
        """Stop tracking the stream if both sides are closed and none of its frames is delayed."""
        if (
            stream is not None
            and all(stream.closed)
            and not stream.has_delayed_frames(UPSTREAM)
            and not stream.has_delayed_frames(DOWNSTREAM)
        ):
            self._retire(stream, stream.status)

    def _retire(self, stream: Http2Stream, status: int) -> None:
        """Stop tracking the stream, and record its outcome. Status 0 means that it got no response."""
        if self._streams.pop(stream.stream_id, None) is None:
            return
        if status:
            self._calls.complete(stream.call, self._now, status=status)
        if not stream.cancelled_by_client:
            self.stats.current_second.record_request(stream.head, status, self._now - stream.started_at)
            if stream.is_in_sample is not None:
                self.stats.current_second.record_sample_membership(
                    stream.is_in_sample, status, self._now - stream.started_at
                )
            if stream.action is not None or (stream.call is not None and stream.call.affected_by):
                self.stats.current_second.record_affected(stream.head)

    # ---- Applying toxics

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        self._now = now
        previous_toxics = self._toxics
        self._toxics = [toxic for toxic in toxics if toxic.acts_on_streams]
        for stream in list(self._streams.values()):
            if stream.action is not None and stream.action.fault_ended:
                stream.action = None
                for direction in DIRECTIONS:
                    self._release_due_frames(stream, direction, NEVER)
            self._offer_to_toxics(
                stream, [toxic for toxic in self._toxics if toxic not in previous_toxics], can_intercept=False
            )
        self._emit_output(now, out)
        if not (self._toxics or self._is_modified or self._calls.is_active):
            for direction in DIRECTIONS:
                self._pipeline.emit(direction, None, self._take_partial_frame(direction), now, out)

    def _offer_to_toxics(self, stream: Http2Stream, toxics: Sequence[Toxic], *, can_intercept: bool) -> None:
        """Give the stream the action of the first toxic that selects it, unless the stream already has an action.

        Args:
            can_intercept: True if the stream has not reached the server yet, so that a toxic can still reply to it.
        """
        stream.offered_to_toxics = True
        if stream.action is not None:
            return
        stream.messages_since_action = 0
        for toxic in toxics:
            stream.action = toxic.on_stream(stream, can_intercept=can_intercept)
            if stream.action is not None:
                self._calls.mark_affected(stream.call, toxic)
                return

    def on_data(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        if not (self._toxics or self._is_modified or self._calls.is_active):
            self.observe(direction, data, now)
            self._pipeline.emit(direction, None, data, now, out)
            return
        self._now = now
        state = self._directions[direction]
        unrelayed_data = b""
        try:
            for frame in state.reader.feed(data):
                unrelayed_data = frame.raw
                stream, fields, message_ends = self._track_frame(direction, frame)
                unrelayed_data = b""
                self._relay_frame(direction, frame, stream, fields, message_ends, now)
                self._retire_if_closed(stream)
                state.release_deferred_frames()
                if self._calls.is_active:
                    self._emit_frame_of_call(direction, frame, stream, now, out)
        except Http2ParseError:
            self.is_unparsable = True
            self.must_reset = self._is_modified
            # Parsing ends here, so relay the remaining bytes of both directions unchanged.
            state.output.append((unrelayed_data + state.reader.buffer)[state.flushed_bytes :])
            self._directions[1 - direction].output.append(self._take_partial_frame(1 - direction))
        self._emit_output(now, out)

    def _emit_frame_of_call(
        self, direction: int, frame: Frame, stream: Http2Stream | None, now: float, out: list[Command]
    ) -> None:
        """Emit the output for one frame, labeled with the call of its stream, and report the end of that call."""
        calls = self._calls
        call = None if stream is None else stream.call
        # Frames for flow control belong to no call, because the other end may need them before it can reply.
        is_content = frame.kind in (http2_codec.HEADERS, http2_codec.DATA)
        calls.current = [call, call] if is_content else [None, None]
        self._emit_output(now, out)
        calls.current = [None, None]
        if stream is None or call is None:
            return
        if direction == UPSTREAM and frame.kind == http2_codec.DATA:
            call.add_content(frame.payload)
        if frame.kind == http2_codec.RST_STREAM and direction == UPSTREAM:
            calls.now = now
            calls.abandon(call, CallOutcome.CLIENT_CLOSED)
        elif stream.stream_id not in self._streams or (
            stream.closed[DOWNSTREAM] and not stream.has_delayed_frames(DOWNSTREAM)
        ):
            calls.complete(call, now, failed=not stream.status, status=stream.status or None)

    def _relay_frame(
        self,
        direction: int,
        frame: Frame,
        stream: Http2Stream | None,
        fields: HeaderList,
        message_ends: list[int],
        now: float,
    ) -> None:
        """Forward, change, delay or drop a frame, as the action of its stream requires."""
        state = self._directions[direction]
        already_sent = state.flushed_bytes
        state.flushed_bytes = 0
        if (
            already_sent
            or state.is_relaying_data_frame
            or not frame.stream_id
            or (stream is None and not self._is_modified)
        ):
            # A frame passes unchanged if the receiver already has part of it, or if no fault can apply to it.
            state.output.append(frame.raw[already_sent:])
            state.is_relaying_data_frame = frame.kind == http2_codec.DATA and not frame.is_last_part
            if stream is not None:
                stream.offered_to_toxics = True
        elif stream is None or (stream.action is not None and stream.action.replies_locally):
            self._discard_frame(direction, frame)
        elif frame.kind == http2_codec.HEADERS:
            self._relay_headers(direction, frame, stream, fields, now)
        elif frame.kind == http2_codec.DATA:
            self._relay_data(direction, frame, stream, message_ends, now)
        elif frame.kind == http2_codec.RST_STREAM:
            self._relay_reset(direction, frame, stream, now)
        else:
            state.enqueue(frame.raw)

    def _discard_frame(self, direction: int, frame: Frame) -> None:
        """Drop a frame whose stream was never opened at the receiver, or is already closed there."""
        if frame.kind == http2_codec.HEADERS:
            self._directions[direction].reencodes_headers = True
        self._refund_window(direction, frame.window_bytes)

    def _refund_window(self, direction: int, byte_count: int, stream_id: int = 0) -> None:
        """Return flow-control credit to the sender for dropped bytes, which the receiver will never acknowledge."""
        if byte_count:
            self._is_modified = True
            self._directions[1 - direction].enqueue(http2_codec.window_update_frame(stream_id, byte_count))

    def _relay_headers(self, direction: int, frame: Frame, stream: Http2Stream, fields: HeaderList, now: float) -> None:
        state = self._directions[direction]
        if direction == UPSTREAM and not stream.offered_to_toxics:
            self._offer_to_toxics(stream, self._toxics, can_intercept=True)
        action = stream.action
        if action is not None and action.replies_locally:
            state.reencodes_headers = True
            if action.delays_messages:
                self._schedule_local_reply(stream, action, frame, now)
            else:
                self._terminate_stream(stream, action)
            return
        if (
            direction == DOWNSTREAM
            and stream.response_header_blocks == 1
            and action is not None
            and action.fault_name_headers
        ):
            fields = fields + action.fault_name_headers
            state.reencodes_headers = True
        if stream.has_delayed_frames(direction) or (
            frame.ends_stream and action is not None and _delays_direction(action, direction)
        ):
            state.reencodes_headers = True
            self._delay_frame(
                stream,
                direction,
                http2_codec.encode_header_block(stream.stream_id, fields, end=frame.ends_stream),
                frame,
                0,
                now,
            )
        elif state.reencodes_headers:
            self._is_modified = True
            state.enqueue(http2_codec.encode_header_block(stream.stream_id, fields, end=frame.ends_stream))
        else:
            state.enqueue(frame.raw)

    def _relay_data(
        self, direction: int, frame: Frame, stream: Http2Stream, message_ends: list[int], now: float
    ) -> None:
        state = self._directions[direction]
        action = stream.action
        action_applies = action is not None and direction in action.directions and stream.is_grpc
        payload = frame.payload
        should_truncate = False
        if action is not None and action_applies and action.truncate_after_messages:
            should_truncate = stream.messages_since_action + len(message_ends) >= action.truncate_after_messages
            if should_truncate:
                payload = payload[: message_ends[action.truncate_after_messages - stream.messages_since_action - 1]]
            stream.messages_since_action += len(message_ends)
        must_delay = stream.has_delayed_frames(direction) or (
            action is not None and action_applies and action.delays_messages
        )
        if (
            frame.is_first_part
            and not must_delay
            and not should_truncate
            and (frame.is_last_part or not action_applies)
        ):
            state.enqueue(frame.raw)
            state.is_relaying_data_frame = not frame.is_last_part
            return
        # The receiver will not return flow-control credit for bytes that are dropped here. Refund the padding, which
        # re-encoding removes, to the stream's window. Refund both the padding and any truncated payload to the
        # connection's window.
        self._refund_window(direction, frame.window_bytes - len(frame.payload), stream.stream_id)
        self._refund_window(direction, frame.window_bytes - len(payload))
        frames = b""
        if payload or (frame.ends_stream and not should_truncate):
            frames = http2_codec.encode_data_frames(
                stream.stream_id, payload, end=frame.ends_stream and not should_truncate
            )
        self._is_modified = True
        if must_delay:
            self._delay_frame(stream, direction, frames, frame, len(message_ends), now)
        elif frames:
            state.enqueue(frames)
        if should_truncate and action is not None:
            self._terminate_stream(stream, action)

    def _schedule_local_reply(self, stream: Http2Stream, action: StreamAction, frame: Frame, now: float) -> None:
        """Queue a delayed reply to a stream that the server never sees.

        The reply is a single header block, which gRPC calls a Trailers-Only response.
        """
        fields = _GRPC_RESPONSE_HEADERS + (action.trailers or [])
        self._directions[DOWNSTREAM].reencodes_headers = True
        stream.closed = [True, True]
        stream.status = grpc_to_http_status(fields) or 0
        self._delay_frame(
            stream, DOWNSTREAM, http2_codec.encode_header_block(stream.stream_id, fields, end=True), frame, 0, now
        )

    def _terminate_stream(self, stream: Http2Stream, action: StreamAction) -> None:
        """End the stream with the action's trailers or with a reset. Its later frames are dropped."""
        self._is_modified = True
        to_client = self._directions[DOWNSTREAM]
        to_server = self._directions[UPSTREAM]
        if action.trailers is None:
            to_client.enqueue(http2_codec.rst_stream_frame(stream.stream_id, http2_codec.INTERNAL_ERROR))
        else:
            to_client.reencodes_headers = True
            fields = action.trailers if stream.response_header_blocks else _GRPC_RESPONSE_HEADERS + action.trailers
            to_client.enqueue(http2_codec.encode_header_block(stream.stream_id, fields, end=True))
        if not action.replies_locally and not all(stream.closed):
            to_server.enqueue(http2_codec.rst_stream_frame(stream.stream_id, http2_codec.CANCEL))
        self._retire(stream, grpc_to_http_status(action.trailers or []) or 0)
        action.on_terminated()

    def _relay_reset(self, direction: int, frame: Frame, stream: Http2Stream, now: float) -> None:
        """Forward an RST_STREAM frame, and drop the stream's delayed frames in the opposite direction."""
        if stream.has_delayed_frames(direction):
            self._delay_frame(stream, direction, frame.raw, frame, 0, now)
        else:
            self._directions[direction].enqueue(frame.raw)
        queue = stream.delay_queues[1 - direction]
        if queue is not None:
            dropped_chunks = queue.flush()
            self._delayed_bytes[1 - direction] -= sum(len(data) for _, data, _, _ in dropped_chunks)
            self._refund_window(
                1 - direction, sum(http2_codec.flow_controlled_bytes(data) for _, data, _, _ in dropped_chunks)
            )
            self._release_due_frames(stream, 1 - direction, now)

    # ---- Delayed frames

    def _delay_frame(
        self, stream: Http2Stream, direction: int, data: bytes, frame: Frame, completed_messages: int, now: float
    ) -> None:
        """Queue `data` in place of `frame`, which completes `completed_messages` gRPC messages."""
        self._is_modified = True
        action = stream.action
        due_time = now
        if action is not None and stream.message_counters is not None and _delays_direction(action, direction):
            message_count = stream.message_counters[direction].count
            # Find the index of the first message that has data in this frame. A frame without message data uses the
            # index of the last complete message.
            message_index = (
                message_count - completed_messages
                if frame.kind == http2_codec.DATA and frame.payload
                else max(0, message_count - 1)
            )
            due_time = action.due_time(direction, message_index, now)
        queue = stream.delay_queues[direction]
        if queue is None:
            queue = stream.delay_queues[direction] = DelayQueue(self._pipeline.budget)
        queue.push(due_time, data)
        # The queue keeps frames in order, so it postpones this frame if an earlier one is due after `due_time`.
        queued_due_time, _, _, _ = queue.chunks[-1]
        heapq.heappush(self._deadlines, (queued_due_time, stream.stream_id, direction))
        self._delayed_bytes[direction] += len(data)
        self._delayed_streams[stream] = None

    def _release_due_frames(self, stream: Http2Stream, direction: int, now: float) -> None:
        """Send the stream's delayed frames that are due at `now`. If `now` is `NEVER` (infinity), send them all."""
        queue = stream.delay_queues[direction]
        if queue is not None:
            for _, data, _, _ in queue.pop_due(now):
                self._delayed_bytes[direction] -= len(data)
                self._directions[direction].enqueue(data)
        if not stream.has_delayed_frames(UPSTREAM) and not stream.has_delayed_frames(DOWNSTREAM):
            self._delayed_streams.pop(stream, None)
            self._retire_if_closed(stream)
        if not self._delayed_streams:
            self._deadlines.clear()

    @property
    def delayed_count(self) -> int:  # type: ignore[override]
        """The number of streams that have delayed frames."""
        return len(self._delayed_streams)

    def send_due(self, now: float, out: list[Command]) -> None:
        self._now = now
        while self._deadlines and self._deadlines[0][0] <= now:
            _, stream_id, direction = heapq.heappop(self._deadlines)
            if (stream := self._streams.get(stream_id)) is not None:  # The stream may have closed since.
                self._release_due_frames(stream, direction, now)
        self._emit_output(now, out)

    def next_deadline(self) -> float:
        return self._deadlines[0][0] if self._deadlines else NEVER

    def is_full(self, direction: int) -> bool:
        """Return whether so much data is delayed in this direction that reading should pause.

        That is the case if the direction holds more than an ordinary buffer, and either its own limit or the limit for
        all connections together is exceeded.
        """
        delayed_bytes = self._delayed_bytes[direction]
        return delayed_bytes > limits.PROXY_BUFFER_BYTES and (
            delayed_bytes > limits.MAX_DELAYED_BYTES
            or self._pipeline.budget.queued_bytes > limits.MAX_TOTAL_DELAYED_BYTES
        )

    def waiting_since(self, *, client_closed: bool) -> float:
        """Return the time since which the oldest complete request has waited for response headers, or `NEVER`.

        Args:
            client_closed: Whether the client has closed its direction. Incomplete requests then count as well, and each
                wait is measured from the start of the stream.
        """
        waiting_streams = [stream for stream in self._streams.values() if not stream.response_header_blocks]
        return min(
            (stream.started_at if client_closed else stream.request_ended_at for stream in waiting_streams),
            default=NEVER,
        )

    def on_close(self) -> None:
        for stream in self._delayed_streams:
            for queue in stream.delay_queues:
                if queue is not None:
                    queue.flush()
        self._delayed_streams = {}
        self._deadlines.clear()
        for stream in list(self._streams.values()):
            self._retire(stream, 0)

    # ---- Output

    @property
    def session_state(self) -> SessionState:
        return SessionState.IN_USE if self._streams else SessionState.IDLE

    @property
    def has_pending_work(self) -> bool:
        return self._is_modified or any(len(state.reader.buffer) > state.flushed_bytes for state in self._directions)

    def flush_partial(self, direction: int, now: float, out: list[Command]) -> None:
        """Send the buffered bytes of an incomplete frame, unless the connection is modified.

        For UPSTREAM, also send all delayed frames of that direction at once.
        """
        if direction == UPSTREAM:
            for stream in list(self._delayed_streams):
                self._release_due_frames(stream, direction, NEVER)
        self._emit_output(now, out)
        if not self._is_modified:
            self._pipeline.emit(direction, None, self._take_partial_frame(direction), now, out)

    def _take_partial_frame(self, direction: int) -> bytes:
        """Return the unsent bytes of an incomplete frame, and mark them as relayed."""
        state = self._directions[direction]
        buffered_data = state.reader.buffer
        already_sent = state.flushed_bytes
        state.flushed_bytes = len(buffered_data)
        return buffered_data[already_sent:]

    def _emit_output(self, now: float, out: list[Command]) -> None:
        for direction, state in enumerate(self._directions):
            self._pipeline.emit(direction, None, state.take_output(), now, out)


def _delays_direction(action: StreamAction, direction: int) -> bool:
    return action.delays_messages and direction in action.directions
