"""HTTP/1.1 message framing: split both streams into messages, and pair responses with requests (RFC 9112).

The readers yield *fragments*. Every input byte appears in exactly one fragment, in order, except that an incomplete
head stays in the reader's `buffer`. Once a stream turns out not to be HTTP, the rest of it is yielded as `RAW`
fragments.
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
"""The name of the counter for requests that are not parsed because they follow data that is not HTTP."""
_NO_CHUNKS: Final = b"0\r\n\r\n"


class Watcher:
    """Receives the outcome of one request. All hooks do nothing by default."""

    __slots__ = ()

    apart: ClassVar[bool] = False
    """Whether the request is left out of the proxy's traffic statistics."""

    def hear(self, exchange: Exchange, data: bytes) -> None:
        """Receive HTTP/1.1 response bytes. The first call for the final response includes its entire head."""

    def ended(self, status: int, seconds: float) -> None:
        """Receive the status and duration. Status 0 means that the client got no full response, or gave up."""


class Exchange:
    """A request, its response, and the state that faults keep about them."""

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
        """The time at which the request's head was complete."""
        self.sampled: bool | None
        """Whether a fault's sample includes the request, or None if no sampling fault saw it. Set with `started_at`."""
        self.number = number
        """The position of the request on its connection, starting at 0."""
        self.head = head
        self.complete = False
        """Whether the entire request has been read."""
        self.answer: bytes | None = None
        """The response that a fault sends instead of the server, which then never sees the request."""
        self.answer_at = 0.0
        """The earliest time at which to send the local reply, or 0 for immediately."""
        self.answered_by: object = None
        """The toxic that produced the local reply."""
        self.continued = False
        """Whether the proxy has sent `100 Continue` for a request that gets a local reply."""
        self.response: ResponseHead | None = None
        """The head of the final response, once it is complete."""
        self.status = 0
        """The status that the client receives, or 0 while it is unknown."""
        self.touched = False
        """Whether a fault replies to, changes or delays the exchange."""
        self.edited: list[EditedMessage | None] | None = None
        """For each direction, the editor that applies the faults' changes to the message."""
        self.watcher: Watcher | None = None
        self.drawn: object = None
        """The toxic of the fault that the request's trial token selects for this proxy."""


class Piece(NamedTuple):
    """Consecutive bytes of one message.

    The first fragment of a request or of a final response has the kind `HEAD` and contains the entire head. All other
    HTTP fragments have the kind `BODY`.
    """

    kind: str
    exchange: Exchange | None
    data: bytes
    end: bool
    """Whether this is the last fragment of its message."""


class RequestReader:
    """Splits a client's byte stream into requests."""

    __slots__ = ("_doubt", "_expects", "_seen", "body", "broken", "count", "current", "part", "waiting", "why")

    def __init__(self) -> None:
        # A request with bare LFs. Only its response proves that the server saw it end where the proxy did.
        self._doubt: Exchange | None = None
        self._expects = False  # Whether the client waits for `100 Continue` before it sends the body.
        self._seen = 0  # The length of the prefix of `buffer` that is known not to contain the end of a head.
        self.count = 0
        self.part = b""
        """An incomplete head or, while the reader is paused, all data after the current request."""
        self.body: Body | None = None
        self.current: Exchange | None = None
        self.waiting = False
        """Whether parsing is suspended until the current request has its response.

        This happens after an upgrade request, since its response determines the protocol of the following bytes, and
        after a request whose local reply is delayed.
        """
        self.broken = False
        """Whether the stream has turned out not to be HTTP."""
        self.why = ""
        """The name of the counter for the requests that are no longer parsed."""

    @property
    def passes(self) -> bool:
        """Whether the reader is paused by an upgrade request, so that all following data is meant for the server."""
        return self.waiting and self.current is not None and self.current.answer is None

    @property
    def rests(self) -> bool:
        """Whether the next byte starts a request."""
        return not (self.part or self.body is not None or self.waiting or self.broken)

    def single(self, data: bytes, *, allow_body: bool = True) -> Exchange | None:
        """Return a new exchange if `data` is exactly one simple request. This shortcut handles most requests.

        If the result is None, nothing was consumed and the caller must use `feed`.

        Args:
            allow_body: Whether to accept a request that has a body.
        """
        if self.part or self.body is not None or self.waiting or self.broken or self._doubt is not None:
            return None
        head = usual_request(data)
        if head is None or len(head.fields) + head.length != len(data) or (head.length and not allow_body):
            return None
        self.current = exchange = Exchange(self.count, head)
        self.count += 1
        exchange.complete = True
        return exchange

    def feed(self, data: bytes) -> Iterator[Piece]:
        """Yield the fragments of `data`, and keep any incomplete head in `buffer`."""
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
                fragment, position = self._body(data, position) if self.body is not None else self._head(data, position)
            except NotHttp as error:
                self.broken = True
                self.why = error.why or (OTHER if self.count else "")
                continue
            if fragment is None:
                self.part = data[position:]
                # The last three bytes may be the start of the empty line that ends the head.
                self._seen = max(0, len(self.part) - 3)
                return
            yield fragment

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
        if position > start:  # Empty lines between requests belong to neither request.
            return Piece(BODY, self.current, data[start:position], False), position
        # A PROXY protocol header can only precede the first request.
        if not self.count and data[position] in b"P\0" and (end := end_of_sender(data, position)) > position:
            self._seen = 0
            return (None, position) if end > len(data) else (Piece(BODY, None, data[position:end], False), end)
        head_end = HEAD_END.search(data, position + self._seen)
        self._seen = 0
        if head_end is None:
            if not may_begin_request(data[position:]):
                raise NotHttp("no request")
            if len(data) - position > limits.PROXY_BUFFER:
                raise TooLong("no end of a head")
            return None, position
        end = head_end.end()
        raw_head = data[position:end]
        unconfirmed = self._doubt
        self._doubt = None
        if unconfirmed is not None and not unconfirmed.status and unconfirmed.answer is None:
            raise UnclearLines("more after a head whose end the service may not have seen")
        head = parse_request(raw_head)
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
        return Piece(HEAD, exchange, raw_head, exchange.complete), end

    def _finish(self, exchange: Exchange) -> None:
        self.body = None
        exchange.complete = True
        self.waiting = exchange.head.upgrade if exchange.answer is None else exchange.answer_at > 0


class ResponseReader:
    """Splits a server's byte stream into the responses to the exchanges in `queue`, oldest first.

    When a response ends, the caller must remove its exchange from the queue before it takes the next fragment.
    """

    __slots__ = ("_empty", "body", "broken", "part", "queue", "switched", "why")

    def __init__(self, queue: deque[Exchange]) -> None:
        self.queue = queue
        # Some servers send the last chunk even for a response that announces chunks but cannot have a body.
        self._empty = False
        self.part = b""
        """The bytes of an incomplete head."""
        self.body: Body | None = None
        self.broken = False
        """Whether the server has sent something that is not HTTP, or a response without a request."""
        self.switched = False
        """Whether the connection has switched to another protocol."""
        self.why = ""
        """The name of the counter for the requests that are no longer parsed."""

    @property
    def rests(self) -> bool:
        """Whether the next byte starts a response."""
        return not (self.part or self.body is not None or self.broken or self.switched or self._empty)

    def single(self, data: bytes) -> bool:
        """Consume `data` if it is exactly one simple response or lies within a fixed-length body.

        This shortcut handles most responses. If it returns True and `body` is None, the response has ended and the
        caller must remove the oldest exchange from the queue. If it returns False, the caller must use `feed`.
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
        # Content-Length does not frame these responses.
        if oldest.head.method in ("HEAD", "CONNECT"):
            return False
        status = whole_response(data)
        if status:
            oldest.status = status
            self._empty = False
        return status > 0

    def feed(self, data: bytes) -> Iterator[Piece]:
        """Yield the fragments of `data`, and keep any incomplete head in `buffer`."""
        position = 0
        if self.part:
            data = self.part + data
            self.part = b""
        while position < len(data):
            if self.broken or self.switched:
                yield Piece(RAW, None, data[position:], False)
                return
            padding_end = self._gap(data, position) if self.body is None else position
            if padding_end > position:
                yield Piece(BODY, None, data[position:padding_end], False)
                position = padding_end
                continue
            if not self.queue or self.queue[0].answer is not None:
                self.broken = True
                self.why = OTHER
                continue
            try:
                fragment, position = self._body(data, position) if self.body is not None else self._head(data, position)
            except NotHttp as error:
                self.broken = True
                self.why = error.why or OTHER
                continue
            if fragment is None:
                self.part = data[position:]
                return
            yield fragment

    def _body(self, data: bytes, position: int) -> tuple[Piece, int]:
        assert self.body is not None
        end = self.body.take(data, position)
        done = self.body.done
        if done:
            self.body = None
        return Piece(BODY, self.queue[0], data if end - position == len(data) else data[position:end], done), end

    def _gap(self, data: bytes, position: int) -> int:
        """Return the offset of the next response, skipping empty lines and a stray last chunk."""
        if self._empty:
            self._empty = False
            if data.startswith(_NO_CHUNKS, position):
                return position + len(_NO_CHUNKS)
        while position < len(data) and data[position] in b"\r\n":
            position += 1
        return position

    def _head(self, data: bytes, position: int) -> tuple[Piece | None, int]:
        head_end = HEAD_END.search(data, position)
        if head_end is None:
            if not _VERSION.startswith(data[position : position + len(_VERSION)]):
                raise NotHttp("no response")
            if len(data) - position > limits.PROXY_BUFFER:
                raise TooLong("no end of a head")
            return None, position
        raw_head = data[position : head_end.end()]
        return self._begin(parse_response(raw_head), raw_head), head_end.end()

    def _begin(self, head: ResponseHead, raw_head: bytes) -> Piece:
        """Apply a complete head to the oldest exchange, and return its fragment."""
        exchange = self.queue[0]
        method = exchange.head.method
        if head.status == 101 or (method == "CONNECT" and 200 <= head.status < 300):
            self.switched = True
            exchange.status = head.status
            return Piece(BODY, exchange, raw_head, True)
        if head.status < 200:
            return Piece(BODY, exchange, raw_head, False)  # An interim response precedes the final one.
        exchange.response = head
        exchange.status = head.status
        self.body = response_body(head, method)
        self._empty = self.body is None and head.chunked
        return Piece(HEAD, exchange, raw_head, self.body is None)
