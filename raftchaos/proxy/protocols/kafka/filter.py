"""The protocol filter for Kafka, which pairs responses with requests and lets toxics change both.

A *local response* comes from a fault, not from the broker.

Brokers respond in the order of the requests (https://kafka.apache.org/protocol#protocol_network). A local response is
therefore sent only after the responses to all earlier requests.
"""

import contextlib
from collections import deque
from collections.abc import Callable, Iterator
from typing import ClassVar, Final, NamedTuple

from raftchaos.common import limits
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, CloseMode, Command
from raftchaos.proxy.protocols.base import SessionState
from raftchaos.proxy.protocols.kafka import messages as kafka
from raftchaos.proxy.protocols.kafka.calls import client_software, describe_request, topics_of
from raftchaos.proxy.protocols.kafka.codec import FrameSplitter
from raftchaos.proxy.protocols.kafka.messages import RequestHeader
from raftchaos.proxy.protocols.request_response import ProtocolError, RequestFragment, RequestResponseFilter
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.toxics.call_tracker import ReplyQueue
from raftchaos.proxy.toxics.pipeline import Pipeline
from raftchaos.proxy.toxics.toxic import Toxic

_MAX_METADATA_BYTES: Final = 128 * 1024
"""The maximum size of a Metadata response from which topic names are read, enough for about 3,000 partitions."""
_MAX_TOPIC_NAMES: Final = 10_000
_MAX_TOPIC_NAME_BYTES: Final = 249
_FIRST_METADATA_VERSION_WITH_IDS: Final = 10
_MAX_PENDING_RESPONSES_FACTOR: Final = 32
"""Parsing stops when the number of pending responses reaches this multiple of `limits.MAX_PIPELINED_REQUESTS`.

Backpressure normally pauses reading long before that.
"""
_CORRELATION_ID_END: Final = 12
"""The offset in a request after its correlation ID, which differs when the request is repeated."""

TOPIC_NAMES: Final[dict[int, bytes]] = {}
"""Topic names by topic ID, for the newer requests that carry only IDs.

A client may learn an ID on one connection and use it on a connection to another proxy. The whole process therefore
shares one table, which is safe because IDs are globally unique.
"""

ResponseRewrite = Callable[[bytes, float], bytes]
"""A function that takes a broker's response and its arrival time, and returns the bytes to send to the client.

It raises `ProtocolError` if it cannot decode the response. For Fetch, it receives only the first fragment.
"""


class RequestChange(NamedTuple):
    """A fault's decision about one request."""

    request: bytes = b""
    """The frame for the broker. If it is empty, the broker gets nothing and the client gets `local_response`."""
    local_response: bytes = b""
    rewrite_response: ResponseRewrite | None = None


class KafkaToxic(Toxic):
    """The base class of toxics that act on Kafka requests."""

    __slots__ = ()

    protocol = "kafka"

    def handles_api(self, key: int) -> bool:
        """Return whether the toxic may change requests with this API key. The filter buffers such requests in full."""
        return False

    def change_request(self, request: RequestHeader, frame: bytes) -> RequestChange | None:
        """Return the change to a complete request, or None to leave it as it is.

        Raises:
            ProtocolError: The request cannot be decoded.
        """
        return None


class _PendingResponse(NamedTuple):
    """A response that the client is waiting for."""

    request: RequestHeader
    local_response: bytes = b""
    """The response that a fault supplies, or b"" if the broker responds."""
    rewrites: tuple[ResponseRewrite, ...] = ()
    request_size: int = 0
    """The size of the request in bytes if a fault changed the request or its response, and otherwise 0.

    It serves as an estimate of the memory that this entry retains.
    """


class _RequestParser:
    """Adapts a `FrameSplitter` to the `RequestParser` interface.

    Each parsed request is a tuple of its header (None if it has none) and its first fragment.
    """

    __slots__ = ("buffer", "splitter")

    def __init__(self, splitter: FrameSplitter) -> None:
        self.splitter = splitter
        self.buffer = b""

    def feed(self, data: bytes) -> Iterator[RequestFragment]:
        self.buffer = b""
        for fragment, is_first in self.splitter.feed(data):
            yield RequestFragment(fragment, (kafka.parse_request_header(fragment), fragment) if is_first else None)
        self.buffer = self.splitter.buffer


class KafkaFilter(RequestResponseFilter):
    """Tracks the requests and responses of one connection to a broker."""

    __slots__ = (
        "_awaiting_calls",
        "_changed_request_bytes",
        "_flushed_response_bytes",
        "_in_pending_response",
        "_pending",
        "_request_frames",
        "_response_frames",
    )

    protocol: ClassVar[str] = "kafka"

    def __init__(self, pipeline: Pipeline) -> None:
        self._request_frames = FrameSplitter(self._request_bytes_needed)
        super().__init__(pipeline, _RequestParser(self._request_frames))
        self._response_frames = FrameSplitter(self._response_bytes_needed)
        self._pending: deque[_PendingResponse] = deque()
        self._awaiting_calls = ReplyQueue()
        self._changed_request_bytes = 0  # The sum of `request_size` over all pending responses.
        # Whether the frame now arriving from the broker answers the oldest pending request.
        self._in_pending_response = False
        # The number of bytes in `_response_frames.buffer` that were already relayed.
        self._flushed_response_bytes = 0

    @property
    def session_state(self) -> SessionState:
        # A transaction of Kafka does not depend on a connection.
        return SessionState.IN_USE if self._pending or self._request_frames.buffer else SessionState.IDLE

    @property
    def has_pending_work(self) -> bool:
        return self._discarding_request or self._changed_request_bytes > 0

    def is_full(self, direction: int) -> bool:
        return direction == UPSTREAM and (
            len(self._pending) >= limits.MAX_PIPELINED_REQUESTS
            or self._changed_request_bytes > limits.PROXY_BUFFER_BYTES
        )

    def skippable_bytes(self, direction: int) -> int:
        """Return how many bytes may bypass the filter: the rest of the current frame, except its last byte.

        The filter must see that byte to notice the end of the frame.
        """
        splitter = self._request_frames if direction == UPSTREAM else self._response_frames
        return splitter.remaining_bytes - 1

    def on_skipped(self, direction: int, count: int) -> None:
        splitter = self._request_frames if direction == UPSTREAM else self._response_frames
        splitter.remaining_bytes -= count

    def _toxics_for_api(self, key: int) -> list[KafkaToxic]:
        return [toxic for toxic in self.toxics if isinstance(toxic, KafkaToxic) and toxic.handles_api(key)]

    def _request_bytes_needed(self, prefix: bytes, size: int) -> int:
        """Return how many bytes of a request to buffer: all of them if a toxic may change it."""
        may_change = (
            self.toxics and size <= limits.MAX_REWRITE_BYTES and self._toxics_for_api(int.from_bytes(prefix[4:6]))
        )
        return size if may_change else kafka.INSPECTED_BYTES

    def _response_bytes_needed(self, prefix: bytes, size: int) -> int:
        """Return how many bytes of a response to buffer, in order to rewrite it or to inspect it."""
        if (pending := self._match_response(prefix)) is None:
            return 0
        if pending.rewrites:
            needs_only_prefix = pending.request.api is kafka.FETCH or size > limits.MAX_REWRITE_BYTES
            return kafka.INSPECTED_BYTES if needs_only_prefix else size
        limit = _MAX_METADATA_BYTES if pending.request.api is kafka.METADATA else kafka.INSPECTED_BYTES
        return size if size <= limit else 0

    def _match_response(self, response: bytes) -> _PendingResponse | None:
        """Return the oldest pending entry if the broker's `response` has its correlation ID, and otherwise None.

        An entry with a local response never matches. Neither does a frame without a correlation ID, such as a raw SASL
        authentication token.
        """
        if not self._pending:
            return None
        pending = self._pending[0]
        if pending.local_response or pending.request.correlation_id != int.from_bytes(response[4:8], signed=True):
            return None
        return pending

    # ---- Requests

    def parse_passively(self, direction: int, data: bytes) -> None:
        if direction == UPSTREAM:
            if self._request_frames.is_single_frame(data):
                self.on_request_forwarded((kafka.parse_request_header(data), data))
            else:
                self.observe_requests(data)
        elif self._response_frames.is_single_frame(data):
            self._track_response(data, is_first=True)
        else:
            for fragment, is_first in self._response_frames.feed(data):
                self._track_response(fragment, is_first=is_first)
            self._flushed_response_bytes = len(self._response_frames.buffer)

    def on_request_forwarded(self, request: tuple[RequestHeader | None, bytes]) -> None:
        header, frame = request
        if header is not None and header.api is kafka.API_VERSIONS:
            self.calls.client_library = client_software(header, frame)
        if header is not None and header.expects_response:
            self._expect_response(_PendingResponse(header))

    def start_reporting_calls(self) -> None:
        self._awaiting_calls = ReplyQueue(len(self._pending))

    def report_request(self, request: tuple[RequestHeader | None, bytes], data: bytes, now: float) -> None:
        header, _ = request
        if header is None:
            self.calls.current[UPSTREAM] = None
            return
        call = self.calls.begin(describe_request(header, data), now, data[_CORRELATION_ID_END:])
        if call is not None and self.calls.is_recorded:
            call.destinations = topics_of(header, data)
        if header.expects_response:
            self._awaiting_calls.append(call)
        else:
            self.calls.complete(call, now)

    def _expect_response(self, pending: _PendingResponse) -> None:
        if len(self._pending) >= _MAX_PENDING_RESPONSES_FACTOR * limits.MAX_PIPELINED_REQUESTS:
            raise ProtocolError
        self._pending.append(pending)
        self.command_timer.on_request(kafka.api_name(pending.request.key))

    def intercept_request(
        self, request: tuple[RequestHeader | None, bytes], now: float, out: list[Command]
    ) -> bytes | None:
        header, frame = request
        if header is None:
            return None
        change = RequestChange(frame)
        rewrites = []
        for toxic in self._toxics_for_api(header.key):
            try:
                if header.api is None or self._request_frames.remaining_bytes:
                    # The API version is unknown, or the request was not buffered in full.
                    raise ProtocolError
                if (next_change := toxic.change_request(header, change.request)) is None:
                    continue
            except ProtocolError:
                # This counter records the Kafka messages that a fault could not decode.
                toxic.on_unsupported_traffic(MissCause.KAFKA_MESSAGE)
                continue
            change = next_change
            self.calls.mark_affected(self.calls.current[UPSTREAM], toxic)
            if change.rewrite_response:
                rewrites.append(change.rewrite_response)
            if not change.request:
                break
        if change.request is frame and not rewrites:
            return None
        if header.expects_response:
            self._expect_response(
                _PendingResponse(header, change.local_response, tuple(reversed(rewrites)), len(frame))
            )
            self._changed_request_bytes += len(frame)
        else:
            # A producer with acks=0 expects no response. Like a real broker, the filter can report an error to it only
            # by closing the connection.
            self.close_mode = CloseMode.CLOSE
        return change.request

    # ---- Responses

    def after_client_data(self, now: float, out: list[Command]) -> None:
        self._send_local_responses(now, out)

    def unsent_bytes(self, direction: int) -> bytes:
        if direction == UPSTREAM:
            return super().unsent_bytes(direction)
        return self._response_frames.buffer[self._flushed_response_bytes :]

    def flush_partial(self, direction: int, now: float, out: list[Command]) -> None:
        if direction == UPSTREAM:
            super().flush_partial(direction, now, out)
        else:
            self.forward(DOWNSTREAM, self.unsent_bytes(DOWNSTREAM), now, out)
            self._flushed_response_bytes = len(self._response_frames.buffer)

    def on_server_data(self, data: bytes, now: float, out: list[Command]) -> None:
        for fragment, is_first in self._response_frames.feed(data):
            pending = self._match_response(fragment) if is_first else None
            already_sent = self._flushed_response_bytes
            self._flushed_response_bytes = 0
            if pending is None or already_sent:
                output = fragment[already_sent:]
            else:
                output = self._apply_rewrites(pending, fragment, now)
            self.calls.current[DOWNSTREAM] = self._awaiting_calls.oldest()
            self._track_response(fragment, is_first=is_first, rewritten=output)
            self.forward(DOWNSTREAM, output, now, out, length=len(fragment) - already_sent)
            self._send_local_responses(now, out)
        if not (self._pending and self._pending[0].rewrites):
            self.calls.current[DOWNSTREAM] = self._awaiting_calls.oldest()
            self.flush_partial(DOWNSTREAM, now, out)

    def _apply_rewrites(self, pending: _PendingResponse, response: bytes, now: float) -> bytes:
        """Return the rewritten response. If a rewrite fails, skip the remaining rewrites and notify the toxics."""
        try:
            for rewrite in pending.rewrites:
                response = rewrite(response, now)
        except ProtocolError:
            for toxic in self._toxics_for_api(pending.request.key):
                toxic.on_unsupported_traffic(MissCause.KAFKA_MESSAGE)
        return response

    def _send_local_responses(self, now: float, out: list[Command]) -> None:
        """Send the local responses at the front of the queue.

        Send none while a frame from the broker is only partly received, because nothing may be inserted into a frame.
        """
        while (
            self._pending
            and self._pending[0].local_response
            and not (self._response_frames.remaining_bytes or self._response_frames.buffer)
        ):
            response = self._apply_rewrites(self._pending[0], self._pending[0].local_response, now)
            self.calls.current[DOWNSTREAM] = self._awaiting_calls.oldest()
            self._on_response_complete(failed=True)
            self.pipeline.emit(DOWNSTREAM, None, response, now, out)

    def _track_response(self, fragment: bytes, *, is_first: bool, rewritten: bytes = b"") -> None:
        """Update the pending responses for a fragment from the broker.

        Args:
            rewritten: The bytes that the client receives instead, if a fault rewrites the fragment.
        """
        has_failed = False
        if is_first:
            pending = self._match_response(fragment)
            self._in_pending_response = pending is not None
            if pending is None and self._pending:
                # Either the broker did not respond to a request, or the filter misread other bytes as a request.
                raise ProtocolError
            if pending is not None and pending.request.api is kafka.METADATA and len(fragment) <= _MAX_METADATA_BYTES:
                _record_topic_names(pending.request, fragment)
            has_failed = pending is not None and pending.request.is_error_response(
                rewritten if pending.rewrites else fragment
            )
        if self._in_pending_response and not self._response_frames.remaining_bytes:
            self._on_response_complete(failed=has_failed)

    def _on_response_complete(self, *, failed: bool) -> None:
        self.command_timer.on_response(failed=failed)
        pending = self._pending.popleft()
        self._changed_request_bytes -= pending.request_size
        if self.calls.is_active:
            self.calls.complete(self._awaiting_calls.pop(), self.command_timer.now, failed=failed)


def _record_topic_names(request: RequestHeader, response: bytes) -> None:
    """Add the topics of a Metadata response to `TOPIC_NAMES`. If the table is too large, evict its oldest entries."""
    if request.version < _FIRST_METADATA_VERSION_WITH_IDS:
        return
    with contextlib.suppress(ProtocolError):
        for topic in request.read_response(response, kafka.METADATA.response_schema).fields["topics"] or ():
            if topic["id"] and topic["name"]:
                TOPIC_NAMES.pop(topic["id"], None)
                TOPIC_NAMES[topic["id"]] = topic["name"][:_MAX_TOPIC_NAME_BYTES]
    while len(TOPIC_NAMES) > _MAX_TOPIC_NAMES:
        del TOPIC_NAMES[next(iter(TOPIC_NAMES))]
