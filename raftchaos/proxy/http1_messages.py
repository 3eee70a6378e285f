"""Cuts the two byte streams of an HTTP/1.1 connection into messages and pairs responses with requests.

Every byte that goes in comes out once, in order, as part of a piece, except a head that is incomplete: it waits in the
reader's `part`. Once a stream turns out not to be HTTP, the rest comes out as RAW.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import ClassVar, Final, NamedTuple

from raftchaos import limits
from raftchaos.proxy.editing import EditedMessage
from raftchaos.proxy.heads import (
    HEAD_END,
    NotHttp,
    RequestHead,
    ResponseHead,
    TooLong,
    Unclear,
    UnclearLines,
    end_of_sender,
    may_begin_request,
    parse_request,
    parse_response,
    usual_request,
    whole_response,
)
from raftchaos.proxy.http1 import Body, request_body, response_body

HEAD: Final = "head"
BODY: Final = "body"
RAW: Final = "raw"
_VERSION: Final = b"HTTP/1."
OTHER: Final = "unfollowed_other"
"""The count of requests that come after something that is no HTTP, and are not followed any more."""
_NO_CHUNKS: Final = b"0\r\n\r\n"


class Watcher:
    """Learns what becomes of one request. The hooks do nothing here."""

    __slots__ = ()

    apart: ClassVar[bool] = False
    """The request counts in no cell."""

    def hear(self, exchange: Exchange, data: bytes) -> None:
        """Bytes of its response over HTTP/1.1; the first of the final one have all of its head."""

    def ended(self, status: int, seconds: float) -> None:
        """Its client has got a whole response after so long; status 0: it never will, or had given up."""


class Exchange:
    """One request and its response."""

    __slots__ = (
        "answer",
        "answer_at",
        "answered_by",
        "began",
        "complete",
        "continued",
        "drawn",
        "edited",
        "head",
        "number",
        "response",
        "sampled",
        "status",
        "touched",
        "watcher",
    )

    def __init__(self, number: int, head: RequestHead) -> None:
        self.began: float
        """The instant at which its head was complete."""
        self.sampled: bool | None
        """Whether the sample of a fault has taken it in; None if no fault with a sample has looked at it. Set with
        `began`."""
        self.number = number
        """Position of the request on its connection, from 0."""
        self.head = head
        self.complete = False
        """The whole request has been read."""
        self.answer: bytes | None = None
        """What a fault answers in place of the service, which then never sees the request."""
        self.answer_at = 0.0
        """Not before this instant; 0: at once."""
        self.answered_by: object = None
        """The toxic whose answer it is."""
        self.continued = False
        """The client was told to send the body of a request that will be answered here."""
        self.response: ResponseHead | None = None
        """The head of the final response, once it is complete."""
        self.status = 0
        """The status that the client is told, once that is known."""
        self.touched = False
        """A fault answers, changes or delays it."""
        self.edited: list[EditedMessage | None] | None = None
        """By direction: the message as faults change it."""
        self.watcher: Watcher | None = None
        self.drawn: object = None
        """The toxic of the fault which its ticket names for this proxy."""


class Piece(NamedTuple):
    """A part of a message. The first of a request, and of a final response, is its whole HEAD; all others are BODY."""

    kind: str
    exchange: Exchange | None
    data: bytes
    end: bool
    """The message ends with this piece."""


class RequestReader:
    """Cuts what a client sends into requests."""

    __slots__ = ("_doubt", "_expects", "_seen", "body", "broken", "count", "current", "part", "waiting", "why")

    def __init__(self) -> None:
        self._doubt: Exchange | None = None  # only its response shows whether the service sees its end where we do
        self._expects = False  # the client waits for `100 Continue` before it sends the body
        self._seen = 0  # how much of `part` is known to hold no end of a head
        self.count = 0
        self.part = b""
        """Bytes of a head that is not complete, or, while `waiting`, of what follows."""
        self.body: Body | None = None
        self.current: Exchange | None = None
        self.waiting = False
        """What follows a request waits for its response: it asked for another protocol, so that only the response says
        what that is; or a fault answers it later.
        """
        self.broken = False
        """Not HTTP, or no longer."""
        self.why = ""
        """The count of requests that come later, and are not followed any more."""

    @property
    def passes(self) -> bool:
        """Whether all that follows is for the service: a request has asked it for another protocol."""
        return self.waiting and self.current is not None and self.current.answer is None

    @property
    def rests(self) -> bool:
        """Whether the next byte begins a request."""
        return not (self.part or self.body is not None or self.waiting or self.broken)

    def single(self, data: bytes, *, bodies: bool = True) -> Exchange | None:
        """The exchange that `data` begins, if it is exactly one whole request: the quick way for most. `bodies`: also
        if it has one."""
        if self.part or self.body is not None or self.waiting or self.broken or self._doubt is not None:
            return None
        head = usual_request(data)
        if head is None or len(head.fields) + head.length != len(data) or (head.length and not bodies):
            return None
        self.current = exchange = Exchange(self.count, head)
        self.count += 1
        exchange.complete = True
        return exchange

    def feed(self, data: bytes) -> Iterator[Piece]:
        """The pieces of `data`; at most one incomplete head stays in `part`."""
        position = 0
        if self.part and self.body is None:
            data = self.part + data
            self.part = b""
        while position < len(data):
            if self.waiting:
                self.part += data[position:]
                return
            if self.broken:
                yield Piece(RAW, None, data[position:], False)
                return
            try:
                piece, position = self._body(data, position) if self.body is not None else self._head(data, position)
            except NotHttp as error:
                self.broken = True
                self.why = error.why or (OTHER if self.count else "")
                continue
            if piece is None:
                self.part = data[position:]
                self._seen = max(0, len(self.part) - 3)
                return
            yield piece

    def _body(self, data: bytes, position: int) -> tuple[Piece, int]:
        assert self.body is not None
        assert self.current is not None
        if self._expects:
            self._expects = False
            if self.current.status and self.current.answer is None:
                raise Unclear("a request was refused before its body: what follows may be that, or the next one")
        end = self.body.take(data, position)
        done = self.body.done
        if done:
            self._finish(self.current)
        return Piece(BODY, self.current, data if end - position == len(data) else data[position:end], done), end

    def _head(self, data: bytes, position: int) -> tuple[Piece | None, int]:
        start = position
        while position < len(data) and data[position] in b"\r\n":
            position += 1
        if position > start:  # empty lines between requests belong to no request
            return Piece(BODY, self.current, data[start:position], False), position
        if not self.count and data[position] in b"P\0" and (end := end_of_sender(data, position)) > position:
            self._seen = 0
            return (None, position) if end > len(data) else (Piece(BODY, None, data[position:end], False), end)
        found = HEAD_END.search(data, position + self._seen)
        self._seen = 0
        if found is None:
            if not may_begin_request(data[position:]):
                raise NotHttp("no request")
            if len(data) - position > limits.PROXY_BUFFER:
                raise TooLong("no end of a head")
            return None, position
        end = found.end()
        text = data[position:end]
        doubt = self._doubt
        self._doubt = None
        if doubt is not None and not doubt.status and doubt.answer is None:
            raise UnclearLines("more after a head whose end the service may not have seen")
        head = parse_request(text)
        if not head.plain and len(data) - end > head.length:
            raise UnclearLines("more after a head whose end the service may not see")
        self.current = exchange = Exchange(self.count, head)
        if not head.plain:
            self._doubt = exchange
        self.count += 1
        self.body = request_body(head)
        self._expects = head.expect_continue and end == len(data)
        if self.body is None:
            self._finish(exchange)
        return Piece(HEAD, exchange, text, exchange.complete), end

    def _finish(self, exchange: Exchange) -> None:
        self.body = None
        exchange.complete = True
        self.waiting = exchange.head.upgrade if exchange.answer is None else exchange.answer_at > 0


class ResponseReader:
    """Cuts what a service sends into responses to the exchanges of `queue`, oldest first.

    The caller takes an exchange off the queue when its response ends, before it asks for the next piece.
    """

    __slots__ = ("_empty", "body", "broken", "part", "queue", "switched", "why")

    def __init__(self, queue: deque[Exchange]) -> None:
        self.queue = queue
        self._empty = False  # a response without a body announced chunks: some services still send the last one
        self.part = b""
        """Bytes of a head that is not complete."""
        self.body: Body | None = None
        self.broken = False
        """Not HTTP, or nobody asked for it; nothing is known of the stream from here on."""
        self.switched = False
        """The connection speaks another protocol from here on."""
        self.why = ""
        """The count of requests that come later, and are not followed any more."""

    @property
    def rests(self) -> bool:
        """Whether the next byte begins a response."""
        return not (self.part or self.body is not None or self.broken or self.switched or self._empty)

    def single(self, data: bytes) -> bool:
        """True if `data` is exactly one whole response, or lies within a body of known length; the quick way for most.

        The caller then takes the oldest exchange off the queue if `body` is None.
        """
        body = self.body
        if body is not None:
            remaining: int = getattr(body, "remaining", 0)
            if len(data) > remaining:
                return False
            body.take(data, 0)
            if body.done:
                self.body = None
            return True
        if self.part or not self.queue or self.broken or self.switched:
            return False
        oldest = self.queue[0]
        if oldest.head.method in ("HEAD", "CONNECT"):  # the length says nothing of the extent of a body
            return False
        status = whole_response(data)
        if status:
            oldest.status = status
            self._empty = False
        return status > 0

    def feed(self, data: bytes) -> Iterator[Piece]:
        """The pieces of `data`; at most one incomplete head stays in `part`."""
        position = 0
        if self.part:
            data = self.part + data
            self.part = b""
        while position < len(data):
            if self.broken or self.switched:
                yield Piece(RAW, None, data[position:], False)
                return
            gap = self._gap(data, position) if self.body is None else position
            if gap > position:
                yield Piece(BODY, None, data[position:gap], False)
                position = gap
                continue
            if not self.queue or self.queue[0].answer is not None:
                self.broken = True
                self.why = OTHER
                continue
            try:
                piece, position = self._body(data, position) if self.body is not None else self._head(data, position)
            except NotHttp as error:
                self.broken = True
                self.why = error.why or OTHER
                continue
            if piece is None:
                self.part = data[position:]
                return
            yield piece

    def _body(self, data: bytes, position: int) -> tuple[Piece, int]:
        assert self.body is not None
        end = self.body.take(data, position)
        done = self.body.done
        if done:
            self.body = None
        return Piece(BODY, self.queue[0], data if end - position == len(data) else data[position:end], done), end

    def _gap(self, data: bytes, position: int) -> int:
        """The offset of the next response; what is before it belongs to none."""
        if self._empty:
            self._empty = False
            if data.startswith(_NO_CHUNKS, position):
                return position + len(_NO_CHUNKS)
        while position < len(data) and data[position] in b"\r\n":
            position += 1
        return position

    def _head(self, data: bytes, position: int) -> tuple[Piece | None, int]:
        found = HEAD_END.search(data, position)
        if found is None:
            if not _VERSION.startswith(data[position : position + len(_VERSION)]):
                raise NotHttp("no response")
            if len(data) - position > limits.PROXY_BUFFER:
                raise TooLong("no end of a head")
            return None, position
        text = data[position : found.end()]
        return self._begin(parse_response(text), text), found.end()

    def _begin(self, head: ResponseHead, text: bytes) -> Piece:
        """Take a complete head."""
        exchange = self.queue[0]
        method = exchange.head.method
        if head.status == 101 or (method == "CONNECT" and 200 <= head.status < 300):
            self.switched = True
            exchange.status = head.status
            return Piece(BODY, exchange, text, True)
        if head.status < 200:
            return Piece(BODY, exchange, text, False)  # an interim response; the final one follows
        exchange.response = head
        exchange.status = head.status
        self.body = response_body(head, method)
        self._empty = self.body is None and head.chunked
        return Piece(HEAD, exchange, text, self.body is None)
