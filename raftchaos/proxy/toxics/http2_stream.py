"""The state of an HTTP/2 stream, and the action that a fault takes on it.

Each stream carries one request and its response, usually a gRPC call. The framing of gRPC messages is specified in
https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md.

The *filter* is the part of the proxy that parses an HTTP/2 connection and carries out the actions.
"""

from typing import Final

from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.catalog.grpc import HTTP_STATUSES
from raftchaos.proxy.commands import DOWNSTREAM
from raftchaos.proxy.toxics.delay_queue import NEVER, DelayQueue
from raftchaos.proxy.wire.http1 import RequestHead
from raftchaos.proxy.wire.http2 import HeaderList

_MESSAGE_PREFIX_BYTES: Final = 5  # A compression flag and a four-byte length precede each gRPC message.
_GRPC_CONTENT_TYPE: Final = b"application/grpc"


def grpc_to_http_status(fields: HeaderList) -> int | None:
    """Return the HTTP equivalent of the `grpc-status` field, or None if there is no such field."""
    code = dict(fields).get(b"grpc-status")
    if code is None:
        return None
    if code.isdigit() and int(code) < len(HTTP_STATUSES):
        return HTTP_STATUSES[int(code)]
    return 500  # An invalid code is treated like the gRPC status UNKNOWN.


class GrpcMessageCounter:
    """Finds the message boundaries in one direction of a gRPC call."""

    __slots__ = ("_prefix", "_remaining", "count")

    def __init__(self) -> None:
        self._prefix = b""
        # The number of bytes of the current message that are still to come, or -1 while its prefix is incomplete.
        self._remaining = -1
        self.count = 0
        """The number of complete messages so far."""

    def find_message_ends(self, data: bytes) -> list[int]:
        """Consume the payload of a DATA frame, and return the offsets in it at which messages end."""
        message_ends: list[int] = []
        position = 0
        while True:
            if self._remaining < 0:
                prefix_part = data[position : position + _MESSAGE_PREFIX_BYTES - len(self._prefix)]
                self._prefix += prefix_part
                position += len(prefix_part)
                if len(self._prefix) < _MESSAGE_PREFIX_BYTES:
                    break
                self._remaining = int.from_bytes(self._prefix[1:], "big")
                self._prefix = b""
            consumed_bytes = min(self._remaining, len(data) - position)
            position += consumed_bytes
            self._remaining -= consumed_bytes
            if self._remaining:
                break
            self._remaining = -1
            message_ends.append(position)
        self.count += len(message_ends)
        return message_ends


class StreamAction:
    """A toxic's instructions for one stream: reply to it, truncate it or delay it.

    The methods are hooks for subclasses. By default, the fault never ends and no data is delayed.
    """

    __slots__ = (
        "delays_messages",
        "directions",
        "fault_name_headers",
        "replies_locally",
        "trailers",
        "truncate_after_messages",
    )

    def __init__(self, directions: tuple[int, ...] = ()) -> None:
        self.directions = directions
        """The directions in which messages are delayed or are counted toward `truncate_after_messages`."""
        self.replies_locally = False
        """Whether the proxy responds with `trailers` itself, so that the server never sees the stream."""
        self.truncate_after_messages = 0
        """The number of messages to forward under this action before ending the stream, or 0 for no limit."""
        self.delays_messages = False
        """Whether messages are delayed until their `due_time`."""
        self.trailers: HeaderList | None = None
        """The trailers with which to end the stream, or None to reset it."""
        self.fault_name_headers: HeaderList = []
        """The response header fields that identify the fault."""

    @property
    def fault_ended(self) -> bool:
        """Whether the fault has been reverted."""
        return False

    def due_time(self, direction: int, message_index: int, now: float) -> float:
        """Return the time at which to forward the data that arrived at time `now`.

        Args:
            message_index: The index of the message that contains the data. For a frame that only ends the stream, this
                is the index of the last message.
        """
        return now

    def on_terminated(self) -> None:
        """Record that the filter has replied to the stream or truncated it."""


class Http2Stream:
    """A stream that the client has opened."""

    __slots__ = (
        "action",
        "call",
        "cancelled_by_client",
        "closed",
        "delay_queues",
        "head",
        "is_in_sample",
        "message_counters",
        "messages_since_action",
        "number",
        "offered_to_toxics",
        "request_ended_at",
        "response_header_blocks",
        "started_at",
        "status",
        "stream_id",
    )

    def __init__(self, stream_id: int, number: int, fields: HeaderList, now: float) -> None:
        # If a field is repeated, its first value is kept.
        first_values = dict(reversed(fields))
        headers = tuple((bytes(name), bytes(value)) for name, value in fields if not name.startswith(b":"))
        method = first_values.get(b":method", b"").decode("latin-1")
        target = bytes(first_values.get(b":path", b""))
        self.stream_id = stream_id
        self.number = number
        """The position of the stream on its connection, starting at 0."""
        self.head = RequestHead(
            method, target, "2", headers, upgrade=False, expect_continue=False, chunked=True, length=0
        )
        """The request's method, path and headers, in the form that is also used for HTTP/1.1."""
        is_grpc = first_values.get(b"content-type", b"").startswith(_GRPC_CONTENT_TYPE)
        self.message_counters = (GrpcMessageCounter(), GrpcMessageCounter()) if is_grpc else None
        self.closed = [False, False]
        """For each direction, whether the sender has closed its side."""
        self.started_at = now
        self.request_ended_at = NEVER
        """The time at which the client finished sending, or `NEVER`."""
        self.status = 0
        """The HTTP status or its equivalent for gRPC, or 0 while there is none."""
        self.cancelled_by_client = False
        """Whether the client reset the stream after the response began. Streaming calls often end that way."""
        self.response_header_blocks = 0
        """The number of header blocks received from the server."""
        self.offered_to_toxics = False
        """Whether it is too late to offer the stream to toxics as a new request."""
        self.is_in_sample: bool | None = None
        """Whether the stream is in a fault's *sample*, the share of clients to which that fault is limited.

        The value is None if no fault with a sample has seen the stream.
        """
        self.action: StreamAction | None = None
        self.call: ActiveCall | None = None
        """The stream as a call, or None if calls were not being tracked when it began."""
        self.messages_since_action = 0
        """The number of messages forwarded since the action was attached."""
        self.delay_queues: list[DelayQueue | None] = [None, None]
        """For each direction, the frames that are being delayed."""

    def on_response_headers(self, fields: HeaderList) -> None:
        """Update the status from the response's headers or trailers."""
        status = grpc_to_http_status(fields)
        if status is not None:
            self.status = status
            return
        code = dict(fields).get(b":status", b"")
        # gRPC also uses 200 for failed calls, and reports the real outcome in the trailers.
        if code.isdigit() and len(code) == 3 and not (self.is_grpc and code == b"200"):
            self.status = int(code)

    def on_reset(self, *, by_client: bool) -> None:
        """Handle an RST_STREAM frame. Unless the response was already complete, this clears the status."""
        if not self.closed[DOWNSTREAM]:
            self.status = 0
            self.cancelled_by_client = by_client and self.response_header_blocks > 0

    @property
    def is_grpc(self) -> bool:
        """Whether the stream is a gRPC call, whose messages can be delimited."""
        return self.message_counters is not None

    def has_delayed_frames(self, direction: int) -> bool:
        """Return whether frames are delayed in this direction. If so, later frames must queue behind them."""
        queue = self.delay_queues[direction]
        return queue is not None and bool(queue.chunks)
