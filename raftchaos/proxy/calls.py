"""Calls over HTTP/2: what is known about each open one, and what a fault does to it. Pure."""

from __future__ import annotations

from typing import Final

from raftchaos.model.proxy_faults.grpc import HTTP_STATUSES
from raftchaos.proxy.commands import DOWNSTREAM
from raftchaos.proxy.delayline import NEVER, DelayLine
from raftchaos.proxy.heads import RequestHead
from raftchaos.proxy.http1_messages import Watcher
from raftchaos.proxy.http2 import Fields

_PREFIX: Final = 5  # of a gRPC message: whether it is compressed, and its length
_GRPC: Final = b"application/grpc"


def status_of(fields: Fields) -> int | None:
    """The status of a gRPC call that ends with these fields, as that of HTTP; None if they have none."""
    code = dict(fields).get(b"grpc-status")
    if code is None:
        return None
    return HTTP_STATUSES[int(code)] if code.isdigit() and int(code) < len(HTTP_STATUSES) else 500  # as UNKNOWN


class MessageCounter:
    """Finds the ends of the messages in one direction of a gRPC call."""

    __slots__ = ("_head", "_left", "count")

    def __init__(self) -> None:
        self._head = b""
        self._left = -1  # bytes of the present message that are still to come; -1: its prefix is
        self.count = 0
        """How many messages have come whole."""

    def ends(self, data: bytes) -> list[int]:
        """The offsets in this data at which messages end."""
        found: list[int] = []
        position = 0
        while True:
            if self._left < 0:
                taken = data[position : position + _PREFIX - len(self._head)]
                self._head += taken
                position += len(taken)
                if len(self._head) < _PREFIX:
                    break
                self._left = int.from_bytes(self._head[1:], "big")
                self._head = b""
            here = min(self._left, len(data) - position)
            position += here
            self._left -= here
            if self._left:
                break
            self._left = -1
            found.append(position)
        self.count += len(found)
        return found


class Touch:
    """What a fault does to one call; made by its toxic."""

    __slots__ = ("after", "at_once", "delays", "directions", "name", "trailers")

    def __init__(self, directions: tuple[int, ...] = ()) -> None:
        self.directions = directions
        """Whose messages are counted or delayed."""
        self.at_once = False
        """The call is answered with `trailers`; the service never sees it."""
        self.after = 0
        """After this many messages from now on it is cut, with `trailers` or by resetting its stream; 0: it is not."""
        self.delays = False
        """`due` says when messages may continue."""
        self.trailers: Fields | None = None
        self.name: Fields = []
        """Fields of the response's head that name the fault."""

    @property
    def gone(self) -> bool:
        """The fault has ended."""
        return False

    def due(self, direction: int, number: int, now: float) -> float:
        """When data that came now may be sent on: part of message `number`, from 0, or the end after it."""
        return now

    def done(self) -> None:
        """The call was answered or cut."""


class Call:
    """One stream that the client has opened."""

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

    def __init__(self, stream: int, number: int, fields: Fields, now: float) -> None:
        known = dict(reversed(fields))
        headers = tuple((bytes(name), bytes(value)) for name, value in fields if not name.startswith(b":"))
        method = known.get(b":method", b"").decode("latin-1")
        target = bytes(known.get(b":path", b""))
        self.stream = stream
        self.number = number
        """Position of the call on its connection, from 0."""
        self.head = RequestHead(method, target, "2", headers, False, False, True, 0)
        is_grpc = known.get(b"content-type", b"").startswith(_GRPC)
        self.counters = (MessageCounter(), MessageCounter()) if is_grpc else None
        self.closed = [False, False]
        """By direction: its sender sends nothing more."""
        self.began = now
        self.said = NEVER
        """When its client had said all of it."""
        self.status = 0
        """How it was answered, as a status of HTTP; 0 while it is not."""
        self.left = False
        """The client has given it up after the answer had begun, as it ends a stream of which it has enough."""
        self.heads = 0
        """How many header blocks have come of the response."""
        self.asked = False
        """The toxics know of it."""
        self.sampled: bool | None = None
        """As of an `Exchange`, by faults that take a sample of calls."""
        self.touch: Touch | None = None
        self.watcher: Watcher | None = None
        self.passed = 0
        """Messages that came through since the touch began."""
        self.lines: list[DelayLine | None] = [None, None]
        """By direction: frames that wait."""

    def answered(self, fields: Fields) -> None:
        """These fields of the response have arrived."""
        status = status_of(fields)
        if status is None:
            code = dict(fields).get(b":status", b"")
            status = int(code) if code.isdigit() and len(code) == 3 and not (self.is_grpc and code == b"200") else None
        self.status = self.status if status is None else status

    def given_up(self, *, by_client: bool) -> None:
        """One end has reset the stream. The call has failed, unless its whole answer had arrived."""
        if not self.closed[DOWNSTREAM]:
            self.status = 0
            self.left = by_client and self.heads > 0

    @property
    def is_grpc(self) -> bool:
        """Whether it is a gRPC call, in which messages can be told apart."""
        return self.counters is not None

    @property
    def apart(self) -> bool:
        """Whether it counts in no cell."""
        return self.watcher is not None and self.watcher.apart

    def waits(self, direction: int) -> bool:
        """Whether frames wait in this direction, so that later ones must queue behind them."""
        line = self.lines[direction]
        return line is not None and bool(line.chunks)
