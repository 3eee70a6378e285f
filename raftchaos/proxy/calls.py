"""The state of an HTTP/2 stream, and the action that a fault takes on it.

Each stream carries one request and its response, usually a gRPC call. The framing of gRPC messages is specified in
https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md.
"""

from __future__ import annotations

from typing import Final

from raftchaos.model.proxy_faults.grpc import HTTP_STATUSES
from raftchaos.proxy.commands import DOWNSTREAM
from raftchaos.proxy.delayline import NEVER, DelayLine
from raftchaos.proxy.heads import RequestHead
from raftchaos.proxy.http1_messages import Watcher
from raftchaos.proxy.http2 import Fields

_PREFIX: Final = 5  # A compression flag and a four-byte length precede each gRPC message.
_GRPC: Final = b"application/grpc"


def status_of(fields: Fields) -> int | None:
    """Return the HTTP equivalent of the `grpc-status` field, or None if there is no such field."""
    code = dict(fields).get(b"grpc-status")
    if code is None:
        return None
    if code.isdigit() and int(code) < len(HTTP_STATUSES):
        return HTTP_STATUSES[int(code)]
    return 500  # Any other code is treated like UNKNOWN.


class MessageCounter:
    """Finds the message boundaries in one direction of a gRPC call."""

    __slots__ = ("_head", "_left", "count")

    def __init__(self) -> None:
        self._head = b""
        self._left = -1  # The missing bytes of the current message, or -1 while its prefix is incomplete.
        self.count = 0
        """The number of complete messages so far."""

    def ends(self, data: bytes) -> list[int]:
        """Consume the payload of a DATA frame, and return the offsets in it at which messages end."""
        message_ends: list[int] = []
        position = 0
        while True:
            if self._left < 0:
                prefix_part = data[position : position + _PREFIX - len(self._head)]
                self._head += prefix_part
                position += len(prefix_part)
                if len(self._head) < _PREFIX:
                    break
                self._left = int.from_bytes(self._head[1:], "big")
                self._head = b""
            consumed = min(self._left, len(data) - position)
            position += consumed
            self._left -= consumed
            if self._left:
                break
            self._left = -1
            message_ends.append(position)
        self.count += len(message_ends)
        return message_ends


class Touch:
    """A toxic's instructions for one stream: reply to it, truncate it or delay it."""

    __slots__ = ("after", "at_once", "delays", "directions", "name", "trailers")

    def __init__(self, directions: tuple[int, ...] = ()) -> None:
        self.directions = directions
        """The directions whose messages are counted or delayed."""
        self.at_once = False
        """Whether the proxy responds with `trailers` itself, so that the server never sees the stream."""
        self.after = 0
        """The number of further messages after which the stream is ended, or 0 for no limit."""
        self.delays = False
        """Whether messages are delayed until their `due_time`."""
        self.trailers: Fields | None = None
        """The trailers with which to end the stream, or None to reset it."""
        self.name: Fields = []
        """The response header fields that identify the fault."""

    @property
    def gone(self) -> bool:
        """Whether the fault has been reverted."""
        return False

    def due(self, direction: int, message_index: int, now: float) -> float:
        """Return the time at which to forward data that has arrived now.

        Args:
            message_index: The index of the message that the data belongs to or, for the end of the stream, follows.
        """
        return now

    def done(self) -> None:
        """Record that the filter has replied to the stream or truncated it."""


class Call:
    """A stream that the client has opened."""

    __slots__ = (
        "asked",
        "began",
        "closed",
        "counters",
        "head",
        "heads",
        "left",
        "lines",
        "number",
        "passed",
        "said",
        "sampled",
        "status",
        "stream",
        "touch",
        "watcher",
    )

    def __init__(self, stream_id: int, number: int, fields: Fields, now: float) -> None:
        first_values = dict(reversed(fields))
        headers = tuple((bytes(name), bytes(value)) for name, value in fields if not name.startswith(b":"))
        method = first_values.get(b":method", b"").decode("latin-1")
        target = bytes(first_values.get(b":path", b""))
        self.stream = stream_id
        self.number = number
        """The position of the stream on its connection, starting at 0."""
        self.head = RequestHead(method, target, "2", headers, False, False, True, 0)
        is_grpc = first_values.get(b"content-type", b"").startswith(_GRPC)
        self.counters = (MessageCounter(), MessageCounter()) if is_grpc else None
        self.closed = [False, False]
        """For each direction, whether the sender has closed its side."""
        self.began = now
        self.said = NEVER
        """The time at which the client finished sending, or `NEVER`."""
        self.status = 0
        """The HTTP status or its equivalent for gRPC, or 0 while there is none."""
        self.left = False
        """Whether the client reset the stream after the response began, which is a normal end of a streaming call."""
        self.heads = 0
        """The number of header blocks received from the server."""
        self.asked = False
        """Whether the toxics have had their chance to select the stream."""
        self.sampled: bool | None = None
        """Whether a fault's sample includes the stream, or None if no sampling fault saw it."""
        self.touch: Touch | None = None
        self.watcher: Watcher | None = None
        self.passed = 0
        """The number of messages forwarded since the action was attached."""
        self.lines: list[DelayLine | None] = [None, None]
        """For each direction, the frames that are being delayed."""

    def answered(self, fields: Fields) -> None:
        """Update the status from the response's headers or trailers."""
        status = status_of(fields)
        if status is not None:
            self.status = status
            return
        code = dict(fields).get(b":status", b"")
        # gRPC also uses 200 for failed calls, and reports the real outcome in the trailers.
        if code.isdigit() and len(code) == 3 and not (self.is_grpc and code == b"200"):
            self.status = int(code)

    def given_up(self, *, by_client: bool) -> None:
        """Handle an RST_STREAM frame. The stream has no status unless its response was already complete."""
        if not self.closed[DOWNSTREAM]:
            self.status = 0
            self.left = by_client and self.heads > 0

    @property
    def is_grpc(self) -> bool:
        """Whether the stream is a gRPC call, whose messages can be delimited."""
        return self.counters is not None

    @property
    def apart(self) -> bool:
        """Whether the stream is left out of the proxy's traffic statistics."""
        return self.watcher is not None and self.watcher.apart

    def waits(self, direction: int) -> bool:
        """Return whether frames are delayed in this direction, so that later ones must queue behind them."""
        queue = self.lines[direction]
        return queue is not None and bool(queue.chunks)
