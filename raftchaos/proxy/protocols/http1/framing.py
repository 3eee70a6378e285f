"""HTTP/1.1 message framing: split both streams into messages, and pair responses with requests (RFC 9112).

The readers yield fragments. Every input byte appears in exactly one fragment, in order. An incomplete head stays in the
reader's `buffer` until it is complete. Once a stream turns out not to be HTTP, the rest of it is yielded as `RAW`
fragments.

A message is *simple* if it has at most one Content-Length and no other header that affects framing, expectations or
upgrades. Faults report the requests that they miss because parsing has stopped in *counters*, whose names give the
reason.
"""

from collections import deque
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from raftchaos.common import limits
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.wire.http1 import (
    HEAD_END,
    STATUSES_WITHOUT_BODY,
    AmbiguousLengthError,
    AmbiguousLineEndingError,
    Body,
    FixedLengthBody,
    HeadTooLongError,
    HttpParseError,
    ResponseHead,
    may_begin_request,
    parse_request,
    parse_response,
    parse_simple_request,
    parse_simple_response,
    request_body,
    response_body,
    skip_proxy_protocol_header,
)

HEAD: Final = "head"
BODY: Final = "body"
RAW: Final = "raw"
_VERSION_PREFIX: Final = b"HTTP/1."
UNPARSED_OTHER_COUNTER: Final = "unparsed_http"
"""The name of the counter for requests that are not parsed because they follow non-HTTP data."""
_LAST_CHUNK: Final = b"0\r\n\r\n"


class MessageFragment(Struct, frozen=True):
    """Consecutive bytes of one message.

    The first fragment of a request or of a final response has the kind `HEAD` and contains the entire head. All other
    HTTP fragments have the kind `BODY`.
    """

    kind: str
    exchange: Exchange | None
    data: bytes
    is_last: bool
    """Whether this is the last fragment of its message."""


class RequestReader:
    """Splits a client's byte stream into requests."""

    __slots__ = (
        "_awaits_continue",
        "_scanned_bytes",
        "_unconfirmed",
        "body",
        "buffer",
        "current_exchange",
        "is_paused",
        "is_unparsable",
        "request_count",
        "unparsable_counter",
    )

    def __init__(self) -> None:
        # The previous exchange, if the lines of its request end in a bare LF. The server might disagree with the proxy
        # about where that request ends. Only a response confirms that the server also considers it complete.
        self._unconfirmed: Exchange | None = None
        self._awaits_continue = False  # Whether the client waits for `100 Continue` before it sends the body.
        self._scanned_bytes = 0  # The length of the prefix of `buffer` that is known not to contain the end of a head.
        self.request_count = 0
        self.buffer = b""
        """An incomplete head or, while the reader is paused, all data after the current request."""
        self.body: Body | None = None
        self.current_exchange: Exchange | None = None
        self.is_paused = False
        """Whether parsing is suspended until the current request has its response.

        This happens after an upgrade request, since its response determines the protocol of the following bytes, and
        after a request whose local reply is delayed.
        """
        self.is_unparsable = False
        """Whether the stream has turned out not to be HTTP."""
        self.unparsable_counter: str | None = None
        """The name of the counter for the requests that follow a parse failure, or None if there is none."""

    @property
    def awaits_upgrade(self) -> bool:
        """Whether the reader is paused until the server answers an upgrade request.

        In that case, the buffered data is meant for the server. This is not so if the request gets a local reply.
        """
        return self.is_paused and self.current_exchange is not None and self.current_exchange.local_reply is None

    @property
    def is_idle(self) -> bool:
        """Whether the next byte starts a request."""
        return not (self.buffer or self.body is not None or self.is_paused or self.is_unparsable)

    def read_single(self, data: bytes, *, allow_body: bool = True) -> Exchange | None:
        """Return a new exchange if `data` is the head of a simple request, followed by no more than its body.

        This shortcut handles most requests. If the result is None, nothing was consumed and the caller must use `feed`.

        Args:
            allow_body: Whether `data` may contain bytes of the body.
        """
        if (
            self.buffer
            or self.body is not None
            or self.is_paused
            or self.is_unparsable
            or self._unconfirmed is not None
        ):
            return None
        head = parse_simple_request(data)
        if head is None:
            return None
        # `head.fields` holds the raw bytes of the head, and `head.length` is the length of the body.
        body_bytes = len(data) - len(head.fields)
        if body_bytes > (head.length if allow_body else 0):
            return None
        self.current_exchange = exchange = Exchange(self.request_count, head)
        self.request_count += 1
        if body_bytes < head.length:
            self.body = FixedLengthBody(head.length - body_bytes)
            self._awaits_continue = False
        else:
            exchange.request_complete = True
        return exchange

    def feed(self, data: bytes) -> Iterator[MessageFragment]:
        """Yield the fragments of `data`, and keep any incomplete head in `buffer`."""
        position = 0
        if self.buffer and self.body is None:
            data = self.buffer + data
            self.buffer = b""
        while position < len(data):
            if self.is_paused:
                self.buffer += data[position:]
                return
            if self.is_unparsable:
                yield MessageFragment(RAW, None, data[position:], False)
                return
            try:
                fragment, position = (
                    self._read_body(data, position) if self.body is not None else self._read_head(data, position)
                )
            except HttpParseError as error:
                self.is_unparsable = True
                self.unparsable_counter = error.counter or (UNPARSED_OTHER_COUNTER if self.request_count else None)
                continue
            if fragment is None:
                self.buffer = data[position:]
                # The last three bytes may be the start of the empty line that ends the head.
                self._scanned_bytes = max(0, len(self.buffer) - 3)
                return
            yield fragment

    def _read_body(self, data: bytes, position: int) -> tuple[MessageFragment, int]:
        assert self.body is not None
        assert self.current_exchange is not None
        if self._awaits_continue:
            self._awaits_continue = False
            if self.current_exchange.status and self.current_exchange.local_reply is None:
                raise AmbiguousLengthError(
                    "the request was rejected before its body, so the next bytes may be the body or a new request"
                )
        end = self.body.consume(data, position)
        is_complete = self.body.done
        if is_complete:
            self._finish(self.current_exchange)
        body_data = data if end - position == len(data) else data[position:end]
        return MessageFragment(BODY, self.current_exchange, body_data, is_complete), end

    def _read_head(self, data: bytes, position: int) -> tuple[MessageFragment | None, int]:
        start = position
        # MongoDB's first message begins with its size, whose low byte may look like a line break.
        is_binary = not self.request_count and data.startswith(b"\0\0", start + 2)
        while not is_binary and position < len(data) and data[position] in b"\r\n":
            position += 1
        if position > start:  # Empty lines between requests are passed on without starting a new request.
            return MessageFragment(BODY, self.current_exchange, data[start:position], False), position
        # A PROXY protocol header can only precede the first request.
        if (
            not self.request_count
            and data[position] in b"P\0"
            and (end := skip_proxy_protocol_header(data, position)) > position
        ):
            self._scanned_bytes = 0
            if end > len(data):  # The header is incomplete.
                return None, position
            return MessageFragment(BODY, None, data[position:end], False), end
        head_end = HEAD_END.search(data, position + self._scanned_bytes)
        self._scanned_bytes = 0
        if head_end is None:
            if not may_begin_request(data[position:]):
                raise HttpParseError("not an HTTP request")
            if len(data) - position > limits.PROXY_BUFFER_BYTES:
                raise HeadTooLongError("the message head is too long")
            return None, position
        end = head_end.end()
        raw_head = data[position:end]
        unconfirmed_exchange = self._unconfirmed
        self._unconfirmed = None
        if (
            unconfirmed_exchange is not None
            and not unconfirmed_exchange.status
            and unconfirmed_exchange.local_reply is None
        ):
            raise AmbiguousLineEndingError("data follows an unanswered request with bare LF line endings")
        head = parse_request(raw_head)
        if not head.well_formed and len(data) - end > head.length:
            raise AmbiguousLineEndingError("data follows a request with bare LF line endings")
        self.current_exchange = exchange = Exchange(self.request_count, head)
        if not head.well_formed:
            self._unconfirmed = exchange
        self.request_count += 1
        self.body = request_body(head)
        self._awaits_continue = head.expect_continue and end == len(data)
        if self.body is None:
            self._finish(exchange)
        return MessageFragment(HEAD, exchange, raw_head, exchange.request_complete), end

    def _finish(self, exchange: Exchange) -> None:
        """Mark the request as complete. Pause if it asks the server for an upgrade or gets a delayed local reply."""
        self.body = None
        exchange.request_complete = True
        self.is_paused = exchange.head.upgrade if exchange.local_reply is None else exchange.local_reply_at > 0


class ResponseReader:
    """Splits a server's byte stream into the responses to the exchanges in `queue`, oldest first.

    When a response ends, the caller must remove its exchange from the queue before it takes the next fragment.
    """

    __slots__ = (
        "_may_get_last_chunk",
        "body",
        "buffer",
        "has_switched_protocols",
        "is_unparsable",
        "queue",
        "unparsable_counter",
    )

    def __init__(self, queue: deque[Exchange]) -> None:
        self.queue = queue
        # Whether a stray terminating chunk may follow. Some servers send one after a response that is marked as chunked
        # but must not have a body, such as a 204.
        self._may_get_last_chunk = False
        self.buffer = b""
        """The bytes of an incomplete head."""
        self.body: Body | None = None
        self.is_unparsable = False
        """Whether the server has sent something that is not HTTP, or a response without a request."""
        self.has_switched_protocols = False
        """Whether the connection has switched to another protocol."""
        self.unparsable_counter: str | None = None
        """The name of the counter for the requests that follow a parse failure, or None if there is none."""

    @property
    def is_idle(self) -> bool:
        """Whether the next byte starts a response."""
        return not (
            self.buffer
            or self.body is not None
            or self.is_unparsable
            or self.has_switched_protocols
            or self._may_get_last_chunk
        )

    def read_single(self, data: bytes) -> bool:
        """Consume `data` if it lies within one simple response of known length, and contains no incomplete head.

        This shortcut handles most responses. If it returns True and `body` is None, the response has ended and the
        caller must remove the oldest exchange from the queue. If it returns False, the caller must use `feed`.
        """
        body = self.body
        if body is not None:
            remaining_bytes: int = getattr(body, "remaining", 0)
            if len(data) > remaining_bytes:
                return False
            body.consume(data, 0)
            if body.done:
                self.body = None
            return True
        if self.buffer or not self.queue or self.is_unparsable or self.has_switched_protocols:
            return False
        oldest_exchange = self.queue[0]
        # In responses to these methods, Content-Length does not give the length of a body that follows.
        if oldest_exchange.head.method in ("HEAD", "CONNECT"):
            return False
        head = parse_simple_response(data)
        if head is None:
            return False
        length = 0 if head.status in STATUSES_WITHOUT_BODY else head.length
        if length is None or (missing_bytes := len(head.fields) + length - len(data)) < 0:
            return False
        oldest_exchange.response = head
        oldest_exchange.status = head.status
        self._may_get_last_chunk = False
        if missing_bytes:
            self.body = FixedLengthBody(missing_bytes)
        return True

    def feed(self, data: bytes) -> Iterator[MessageFragment]:
        """Yield the fragments of `data`, and keep any incomplete head in `buffer`."""
        position = 0
        if self.buffer:
            data = self.buffer + data
            self.buffer = b""
        while position < len(data):
            if self.is_unparsable or self.has_switched_protocols:
                yield MessageFragment(RAW, None, data[position:], False)
                return
            padding_end = self._skip_padding(data, position) if self.body is None else position
            if padding_end > position:
                yield MessageFragment(BODY, None, data[position:padding_end], False)
                position = padding_end
                continue
            if not self.queue or self.queue[0].local_reply is not None:
                self.is_unparsable = True
                self.unparsable_counter = UNPARSED_OTHER_COUNTER
                continue
            try:
                fragment, position = (
                    self._read_body(data, position) if self.body is not None else self._read_head(data, position)
                )
            except HttpParseError as error:
                self.is_unparsable = True
                self.unparsable_counter = error.counter or UNPARSED_OTHER_COUNTER
                continue
            if fragment is None:
                self.buffer = data[position:]
                return
            yield fragment

    def _read_body(self, data: bytes, position: int) -> tuple[MessageFragment, int]:
        assert self.body is not None
        end = self.body.consume(data, position)
        is_complete = self.body.done
        if is_complete:
            self.body = None
        body_data = data if end - position == len(data) else data[position:end]
        return MessageFragment(BODY, self.queue[0], body_data, is_complete), end

    def _skip_padding(self, data: bytes, position: int) -> int:
        """Return the offset of the next response, skipping empty lines and a stray last chunk."""
        if self._may_get_last_chunk:
            self._may_get_last_chunk = False
            if data.startswith(_LAST_CHUNK, position):
                return position + len(_LAST_CHUNK)
        while position < len(data) and data[position] in b"\r\n":
            position += 1
        return position

    def _read_head(self, data: bytes, position: int) -> tuple[MessageFragment | None, int]:
        head_end = HEAD_END.search(data, position)
        if head_end is None:
            if not _VERSION_PREFIX.startswith(data[position : position + len(_VERSION_PREFIX)]):
                raise HttpParseError("not an HTTP response")
            if len(data) - position > limits.PROXY_BUFFER_BYTES:
                raise HeadTooLongError("the message head is too long")
            return None, position
        raw_head = data[position : head_end.end()]
        return self._start_response(parse_response(raw_head), raw_head), head_end.end()

    def _start_response(self, head: ResponseHead, raw_head: bytes) -> MessageFragment:
        """Record a parsed response head in the oldest exchange, and return the fragment that contains the head."""
        exchange = self.queue[0]
        method = exchange.head.method
        if head.status == 101 or (method == "CONNECT" and 200 <= head.status < 300):
            self.has_switched_protocols = True
            exchange.status = head.status
            return MessageFragment(BODY, exchange, raw_head, True)
        if head.status < 200:
            return MessageFragment(BODY, exchange, raw_head, False)  # An interim response precedes the final one.
        exchange.response = head
        exchange.status = head.status
        self.body = response_body(head, method)
        self._may_get_last_chunk = self.body is None and head.chunked
        return MessageFragment(HEAD, exchange, raw_head, self.body is None)
