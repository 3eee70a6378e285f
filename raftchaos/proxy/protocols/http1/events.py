"""The boundaries of the events in a streamed response.

An *event* is a server-sent event (https://html.spec.whatwg.org/multipage/server-sent-events.html), or a line in a
stream of JSON lines (https://jsonlines.org).
"""

import re
from collections.abc import Iterator
from typing import Final

from raftchaos.common.network.sse import JSON_LINES_TYPES
from raftchaos.proxy.wire.http1 import AmbiguousLengthError, ChunkedBody, ResponseHead, is_event_stream, media_type
from raftchaos.proxy.wire.http1_edits import content_codings

_EMPTY_LINE: Final = re.compile(rb"\r\n\r\n|\n\n|\r\r")
_END_OF_JSON_LINE: Final = re.compile(rb"[^\r\n]\r?\n")  # Empty lines only keep the connection alive.
_MAX_SEPARATOR_BYTES: Final = 4
_START_OF_HEAD: Final = b"HTTP/"


def has_events(response: ResponseHead) -> bool:
    """Return whether the body of a response consists of server-sent events or JSON lines."""
    return is_event_stream(response) or _has_json_lines(response)


def _has_json_lines(response: ResponseHead) -> bool:
    return media_type(response).endswith(JSON_LINES_TYPES)


class ContentScanner:
    """Finds the ends of events in content that arrives in pieces, without any chunk framing."""

    __slots__ = ("_separator", "_tail")

    def __init__(self, separator: re.Pattern[bytes]) -> None:
        self._separator = separator
        self._tail = b""  # The last bytes of the previous piece, in which a separator may have begun.

    @classmethod
    def for_response(cls, response: ResponseHead) -> ContentScanner:
        """Return a scanner for the kind of events that a response has."""
        return cls(_END_OF_JSON_LINE if _has_json_lines(response) else _EMPTY_LINE)

    def event_ends(self, data: bytes) -> Iterator[int]:
        """Yield the offset after each event that ends in the next piece."""
        tail_length = len(self._tail)
        text = self._tail + data
        self._tail = b""
        position = 0
        for separator in self._separator.finditer(text):
            position = separator.end()
            yield position - tail_length
        self._tail = text[position:][1 - _MAX_SEPARATOR_BYTES :]


class ResponseScanner:
    """Finds the ends of events in a response as it is sent to the client. The head counts as the first event.

    A fault may begin in the middle of a response, in which case the scanner sees no head.
    """

    __slots__ = ("_chunks", "_content", "_has_begun", "_head")

    def __init__(self, response: ResponseHead) -> None:
        self._has_begun = False
        self._head: ContentScanner | None = None
        self._content = ContentScanner.for_response(response)
        # A body that the proxy decodes may be sent in chunks although it arrived without.
        self._chunks = ChunkedBody() if response.chunked or content_codings(response) else None

    def event_ends(self, data: bytes) -> Iterator[int]:
        """Yield the offset after each event that ends in the next piece."""
        if not self._has_begun and data.startswith(_START_OF_HEAD[: len(data)]):
            self._head = ContentScanner(_EMPTY_LINE)
        self._has_begun = True
        body_start = 0
        if self._head is not None:
            body_start = next(self._head.event_ends(data), 0)
            if not body_start:
                return
            self._head = None
            yield body_start
        for start, stop in self._content_spans(data, body_start):
            for end in self._content.event_ends(data[start:stop]):
                yield start + end

    def _content_spans(self, data: bytes, start: int) -> list[tuple[int, int]]:
        """Return the (start, end) offsets of the content, so that the line breaks around chunks end no event."""
        if self._chunks is not None:
            self._chunks.data_spans = []
            try:
                self._chunks.consume(data, start)
                return self._chunks.data_spans
            except AmbiguousLengthError:
                # The body has no chunks after all, the scan began within one, or another fault has damaged them.
                self._chunks = None
        return [(start, len(data))]


class EventCountdown:
    """Finds where the first `count` events end in a stream that arrives in pieces."""

    __slots__ = ("_remaining", "_scanner")

    def __init__(self, count: int, scanner: ContentScanner | ResponseScanner) -> None:
        self._remaining = count
        self._scanner = scanner

    def consume(self, data: bytes) -> int:
        """Return how many leading bytes of `data` belong to the first `count` events."""
        if not self._remaining:
            return 0
        for end in self._scanner.event_ends(data):
            self._remaining -= 1
            if not self._remaining:
                return end
        return len(data)
