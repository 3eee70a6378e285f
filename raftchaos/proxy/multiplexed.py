"""The protocol filter for HTTP/2 (RFC 9113), which tracks streams and lets toxics act on gRPC calls.

Bytes are relayed unchanged until a fault intervenes. From then on the connection is *modified*, and only streams that
both endpoints know are relayed. Once a header block has been dropped, inserted, changed or delayed, all later blocks in
that direction are re-encoded, because HPACK blocks refer to earlier ones (RFC 7541).
"""

from __future__ import annotations

import heapq
from collections.abc import Sequence

from raftchaos import limits
from raftchaos.proxy import http2
from raftchaos.proxy.calls import Call, Touch, status_of
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command
from raftchaos.proxy.delayline import NEVER, DelayLine
from raftchaos.proxy.followed import Followed
from raftchaos.proxy.http2 import Fields, Frame, NotHttp2
from raftchaos.proxy.pipes import DIRECTIONS, Pipes
from raftchaos.proxy.stats import Stats
from raftchaos.proxy.toxic import Toxic

_ACK = 0x1
_ANSWER: Fields = [(b":status", b"200"), (b"content-type", b"application/grpc")]


class Http2(Followed):
    """Tracks the streams of one HTTP/2 connection, and applies toxics to them."""

    __slots__ = (
        "_bytes",
        "_calls",
        "_count",
        "_due",
        "_holding",
        "_last",
        "_now",
        "_pipes",
        "_touched",
        "_toxics",
        "_ways",
        "broken",
        "lost",
        "stats",
    )

    def __init__(self, pipes: Pipes, stats: Stats) -> None:
        """Create a filter that records each stream's duration and equivalent HTTP status in `stats`."""
        self._pipes = pipes
        self.stats = stats
        self._now = 0.0
        self._ways = (http2.Way(http2.PREFACE), http2.Way(b""))
        self._calls: dict[int, Call] = {}  # The open streams by ID.
        self._last = 0
        self._count = 0
        self._toxics: list[Toxic] = []
        self._touched = False
        self._holding: dict[Call, None] = {}  # An ordered set.
        self._bytes = [0, 0]  # Indexed by direction.
        self._due: list[tuple[float, int, int]] = []  # A heap of (due time, stream ID, direction).
        self.broken = False
        self.lost = False

    # ---- Tracking

    def follow(self, direction: int, data: bytes, now: float) -> None:
        self._now = now
        state = self._ways[direction]
        try:
            for frame in state.reader.feed(data):
                stream, _, _ = self._track(direction, frame)
                self._forget(stream)
        except NotHttp2:
            self.broken = True
        state.released = len(state.reader.part)
        state.raw = state.reader.amid_data

    def _track(self, direction: int, frame: Frame) -> tuple[Call | None, Fields, list[int]]:
        """Update the connection's state for a frame.

        Returns:
            The frame's stream if it is open, its header fields, and the payload offsets at which gRPC messages end.

        Raises:
            Http2ParseError: A header block is invalid, or too many streams are open.
        """
        fields: Fields = []
        message_ends: list[int] = []
        stream = self._calls.get(frame.stream)
        if frame.kind == http2.SETTINGS and not frame.flags & _ACK:
            self._ways[1 - direction].blocks.settings(frame.payload)
        elif frame.kind == http2.HEADERS:
            fields = self._ways[direction].blocks.fields(frame.payload)
            if direction == UPSTREAM and frame.stream > self._last:
                stream = self._opened(frame.stream, fields)
        if stream is not None:
            if direction == DOWNSTREAM and frame.kind == http2.HEADERS:
                stream.heads += 1
                stream.answered(fields)
            if frame.kind == http2.DATA and stream.counters is not None:
                message_ends = stream.counters[direction].ends(frame.payload)
            if frame.ends:
                stream.closed[direction] = True
                if direction == UPSTREAM:
                    stream.said = self._now
            elif frame.kind == http2.RST_STREAM:
                stream.given_up(by_client=direction == UPSTREAM)
                stream.closed = [True, True]
        return stream, fields, message_ends

    def _opened(self, stream_id: int, fields: Fields) -> Call | None:
        self._last = stream_id
        if len(self._calls) >= limits.HTTP2_STREAMS:
            if not self._touched:
                raise NotHttp2("more open streams than are followed")
            # REFUSED_STREAM tells the client that it can safely retry (RFC 9113, 8.7).
            self._ways[DOWNSTREAM].put(http2.reset_frame(stream_id, http2.REFUSED_STREAM))
            return None
        self._calls[stream_id] = stream = Call(stream_id, self._count, fields, self._now)
        self._count += 1
        self.stats.requests += 1
        return stream

    def _forget(self, stream: Call | None) -> None:
        """Retire the stream if both sides are closed and none of its frames is delayed."""
        if stream is not None and all(stream.closed) and not stream.waits(UPSTREAM) and not stream.waits(DOWNSTREAM):
            self._over(stream, stream.status)

    def _over(self, stream: Call, status: int) -> None:
        """Stop tracking the stream, and record its outcome. Status 0 means that it got no response."""
        if self._calls.pop(stream.stream, None) is None:
            return
        if stream.watcher is not None:
            stream.watcher.ended(status, self._now - stream.began)
            if stream.watcher.apart:
                return
        if not stream.left:
            self.stats.counts.ended(stream.head, status, self._now - stream.began)
            if stream.sampled is not None:
                self.stats.counts.grouped(stream.sampled, status, self._now - stream.began)
            if stream.touch is not None:
                self.stats.counts.touch(stream.head)

    # ---- Applying toxics

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        self._now = now
        previous_toxics = self._toxics
        self._toxics = [toxic for toxic in toxics if toxic.calls]
        for stream in list(self._calls.values()):
            if stream.touch is not None and stream.touch.gone:
                stream.touch = None
                for direction in DIRECTIONS:
                    self._let_go(stream, direction, NEVER)
            self._ask(stream, [toxic for toxic in self._toxics if toxic not in previous_toxics], fresh=False)
        self._send(now, out)
        if not self._toxics and not self._touched:
            for direction in DIRECTIONS:
                self._pipes.emit(direction, None, self._unsent(direction), now, out)

    @staticmethod
    def _ask(stream: Call, toxics: Sequence[Toxic], *, fresh: bool) -> None:
        """Give the stream the action of the first toxic that selects it, unless it already has one.

        Args:
            fresh: Whether the server has yet to see the stream.
        """
        stream.asked = True
        if stream.touch is None:
            stream.touch = next((action for toxic in toxics if (action := toxic.call(stream, fresh=fresh))), None)
            stream.passed = 0

    def data(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        if not self._toxics and not self._touched:
            self.follow(direction, data, now)
            self._pipes.emit(direction, None, data, now, out)
            return
        self._now = now
        state = self._ways[direction]
        unrelayed = b""
        try:
            for frame in state.reader.feed(data):
                unrelayed = frame.raw
                stream, fields, message_ends = self._track(direction, frame)
                unrelayed = b""
                self._relay(direction, frame, stream, fields, message_ends, now)
                self._forget(stream)
                if not state.busy and state.later:
                    state.out.append(state.taken())
        except NotHttp2:
            self.broken = True
            self.lost = self._touched
            state.out.append((unrelayed + state.reader.part)[state.released :])
            self._ways[1 - direction].out.append(self._unsent(1 - direction))
        self._send(now, out)

    def _relay(
        self, direction: int, frame: Frame, stream: Call | None, fields: Fields, message_ends: list[int], now: float
    ) -> None:
        """Forward, change, delay or drop a frame, as the action of its stream requires."""
        state = self._ways[direction]
        already_sent = state.released
        state.released = 0
        if already_sent or state.raw or not frame.stream or (stream is None and not self._touched):
            # A frame passes unchanged if the receiver already has part of it, or if no fault can apply to it.
            state.out.append(frame.raw[already_sent:])
            state.raw = frame.kind == http2.DATA and not frame.last
            if stream is not None:
                stream.asked = True
        elif stream is None or (stream.touch is not None and stream.touch.at_once):
            self._swallow(direction, frame)
        elif frame.kind == http2.HEADERS:
            self._headers(direction, frame, stream, fields, now)
        elif frame.kind == http2.DATA:
            self._data(direction, frame, stream, message_ends, now)
        elif frame.kind == http2.RST_STREAM:
            self._reset(direction, frame, stream, now)
        else:
            state.put(frame.raw)

    def _swallow(self, direction: int, frame: Frame) -> None:
        """Drop a frame of a stream that the receiver does not know or considers closed."""
        if frame.kind == http2.HEADERS:
            self._ways[direction].rewriting = True
        self._give_back(direction, frame.window)

    def _give_back(self, direction: int, byte_count: int, stream_id: int = 0) -> None:
        """Return flow-control credit to the sender for dropped bytes, which the receiver will never acknowledge."""
        if byte_count:
            self._touched = True
            self._ways[1 - direction].put(http2.window_frame(stream_id, byte_count))

    def _headers(self, direction: int, frame: Frame, stream: Call, fields: Fields, now: float) -> None:
        state = self._ways[direction]
        if direction == UPSTREAM and not stream.asked:
            original_head = stream.head
            self._ask(stream, self._toxics, fresh=True)
            if stream.head is not original_head:
                fields = [*(field for field in fields if field[0].startswith(b":")), *stream.head.headers]
                state.rewriting = True
        action = stream.touch
        if action is not None and action.at_once:
            state.rewriting = True
            if action.delays:
                self._answer_later(stream, action, frame, now)
            else:
                self._finish(stream, action)
            return
        if direction == DOWNSTREAM and stream.heads == 1 and action is not None and action.name:
            fields = fields + action.name
            state.rewriting = True
        if stream.waits(direction) or (frame.ends and action is not None and _delays(action, direction)):
            state.rewriting = True
            self._hold(stream, direction, http2.headers_frame(stream.stream, fields, end=frame.ends), frame, 0, now)
        elif state.rewriting:
            self._touched = True
            state.put(http2.headers_frame(stream.stream, fields, end=frame.ends))
        else:
            state.put(frame.raw)

    def _data(self, direction: int, frame: Frame, stream: Call, message_ends: list[int], now: float) -> None:
        state = self._ways[direction]
        action = stream.touch
        action_applies = action is not None and direction in action.directions and stream.is_grpc
        payload = frame.payload
        truncate = False
        if action is not None and action_applies and action.after:
            truncate = stream.passed + len(message_ends) >= action.after
            if truncate:
                payload = payload[: message_ends[action.after - stream.passed - 1]]
            stream.passed += len(message_ends)
        must_delay = stream.waits(direction) or (action is not None and action_applies and action.delays)
        if frame.first and not must_delay and not truncate and (frame.last or not action_applies):
            state.put(frame.raw)
            state.raw = not frame.last
            return
        # Re-encoding drops the padding, for which the stream's own window needs a refund as well.
        self._give_back(direction, frame.window - len(frame.payload), stream.stream)
        self._give_back(direction, frame.window - len(payload))
        frames = b""
        if payload or (frame.ends and not truncate):
            frames = http2.data_frame(stream.stream, payload, end=frame.ends and not truncate)
        self._touched = True
        if must_delay:
            self._hold(stream, direction, frames, frame, len(message_ends), now)
        elif frames:
            state.put(frames)
        if truncate and action is not None:
            self._finish(stream, action)

    def _answer_later(self, stream: Call, action: Touch, frame: Frame, now: float) -> None:
        """Queue a delayed Trailers-Only response for a stream that the server never sees."""
        fields = _ANSWER + (action.trailers or [])
        self._ways[DOWNSTREAM].rewriting = True
        stream.closed = [True, True]
        stream.status = status_of(fields) or 0
        self._hold(stream, DOWNSTREAM, http2.headers_frame(stream.stream, fields, end=True), frame, 0, now)

    def _finish(self, stream: Call, action: Touch) -> None:
        """End the stream with the action's trailers or with a reset. Its later frames are dropped."""
        self._touched = True
        to_client = self._ways[DOWNSTREAM]
        to_server = self._ways[UPSTREAM]
        if action.trailers is None:
            to_client.put(http2.reset_frame(stream.stream, http2.INTERNAL_ERROR))
        else:
            to_client.rewriting = True
            fields = action.trailers if stream.heads else _ANSWER + action.trailers
            to_client.put(http2.headers_frame(stream.stream, fields, end=True))
        if not action.at_once and not all(stream.closed):
            to_server.put(http2.reset_frame(stream.stream, http2.CANCEL))
        self._over(stream, status_of(action.trailers or []) or 0)
        action.done()

    def _reset(self, direction: int, frame: Frame, stream: Call, now: float) -> None:
        """Forward an RST_STREAM frame, and drop the stream's delayed frames in the opposite direction."""
        if stream.waits(direction):
            self._hold(stream, direction, frame.raw, frame, 0, now)
        else:
            self._ways[direction].put(frame.raw)
        queue = stream.lines[1 - direction]
        if queue is not None:
            dropped = queue.flush()
            self._bytes[1 - direction] -= sum(len(data) for _, data, _ in dropped)
            self._give_back(1 - direction, sum(http2.window_of(data) for _, data, _ in dropped))
            self._let_go(stream, 1 - direction, now)

    # ---- Delayed frames

    def _hold(
        self, stream: Call, direction: int, data: bytes, frame: Frame, completed_messages: int, now: float
    ) -> None:
        """Queue `data` in place of `frame`, which completes `completed_messages` gRPC messages."""
        self._touched = True
        action = stream.touch
        due_time = now
        if action is not None and stream.counters is not None and _delays(action, direction):
            message_count = stream.counters[direction].count
            message_index = (
                message_count - completed_messages
                if frame.kind == http2.DATA and frame.payload
                else max(0, message_count - 1)
            )
            due_time = action.due(direction, message_index, now)
        queue = stream.lines[direction]
        if queue is None:
            queue = stream.lines[direction] = DelayLine(self._pipes.budget)
        queue.push(due_time, data)
        heapq.heappush(self._due, (queue.chunks[-1][0], stream.stream, direction))
        self._bytes[direction] += len(data)
        self._holding[stream] = None

    def _let_go(self, stream: Call, direction: int, now: float) -> None:
        """Send the stream's delayed frames that are due at `now`. Passing `NEVER` sends all of them."""
        queue = stream.lines[direction]
        if queue is not None:
            for _, data, _ in queue.due(now):
                self._bytes[direction] -= len(data)
                self._ways[direction].put(data)
        if not stream.waits(UPSTREAM) and not stream.waits(DOWNSTREAM):
            self._holding.pop(stream, None)
            self._forget(stream)
        if not self._holding:
            self._due.clear()

    @property
    def held(self) -> int:  # type: ignore[override]
        return len(self._holding)

    def settle(self, now: float, out: list[Command]) -> None:
        self._now = now
        while self._due and self._due[0][0] <= now:
            _, stream_id, direction = heapq.heappop(self._due)
            if (stream := self._calls.get(stream_id)) is not None:  # The stream may have closed since.
                self._let_go(stream, direction, now)
        self._send(now, out)

    def next(self) -> float:
        return self._due[0][0] if self._due else NEVER

    def full(self, direction: int) -> bool:
        delayed_bytes = self._bytes[direction]
        return delayed_bytes > limits.PROXY_BUFFER and (
            delayed_bytes > limits.PROXY_DELAYED or self._pipes.budget.held > limits.PROXY_DELAYED_TOTAL
        )

    def waits_since(self, *, client_closed: bool) -> float:
        waiting = [
            stream for stream in self._calls.values() if not (stream.heads or (stream.apart and not client_closed))
        ]
        return min((stream.began if client_closed else stream.said for stream in waiting), default=NEVER)

    def drop(self) -> None:
        for stream in self._holding:
            for queue in stream.lines:
                if queue is not None:
                    queue.flush()
        self._holding = {}
        self._due.clear()
        for stream in list(self._calls.values()):
            self._over(stream, 0)

    # ---- Output

    @property
    def unfinished(self) -> bool:
        return self._touched or any(len(state.reader.part) > state.released for state in self._ways)

    def release(self, direction: int, now: float, out: list[Command]) -> None:
        if direction == UPSTREAM:
            for stream in list(self._holding):
                self._let_go(stream, direction, NEVER)
        self._send(now, out)
        if not self._touched:
            self._pipes.emit(direction, None, self._unsent(direction), now, out)

    def _unsent(self, direction: int) -> bytes:
        """Return the unsent bytes of an incomplete frame, and mark them as relayed."""
        state = self._ways[direction]
        buffered = state.reader.part
        already_sent = state.released
        state.released = len(buffered)
        return buffered[already_sent:]

    def _send(self, now: float, out: list[Command]) -> None:
        for direction, state in enumerate(self._ways):
            self._pipes.emit(direction, None, state.taken(), now, out)


def _delays(action: Touch, direction: int) -> bool:
    return action.delays and direction in action.directions
