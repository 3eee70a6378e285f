"""An HTTP/1.1 parser that finds the boundaries of messages (RFC 9112).

The *head* of a message is its start line and header section. Only the fields that determine the message's framing are
parsed eagerly; the others are parsed when a fault needs them.

The parser rejects any head whose framing two implementations could interpret differently, as in request smuggling (RFC
9112, 11.2). After such a head, the proxy and the server might disagree about where a request ends. The proxy therefore
stops parsing and relays the rest of the connection unchanged.

A message is *simple* if it has at most one Content-Length and no other field that affects framing, `Expect` handling or
upgrades. Nearly all messages are simple, and a single regular expression match recognizes each of them.

The `Body` classes find the end of a message body (RFC 9112, 6 and 7.1).
"""

import re
from functools import lru_cache
from http import HTTPStatus
from typing import Final, Protocol
from urllib.parse import unquote_to_bytes

from msgspec import Struct

from raftchaos.common import limits

HEAD_END: Final = re.compile(rb"\n\r?\n")  # Most servers accept a bare LF as a line ending.
_MAX_LENGTH_DIGITS: Final = 18
_MAX_CACHED_HEAD_BYTES: Final = 2_048  # Larger heads are parsed every time, to keep the cache small.

_TOKEN: Final = rb"[!#$%&'*+.^_`|~0-9A-Za-z-]{1,32}"
_METHOD: Final = re.compile(_TOKEN)
_REQUEST_LINE: Final = re.compile(rb"(%s) ++([^\0\r\n]*[^\0\r\n ]) ++HTTP/(1\.[01]) *\r?\n" % _TOKEN)
REQUEST_LINES: Final = re.compile(rb"^[A-Z]+ [^\r\n]+ HTTP/1\.[01]\r?$", re.M)
"""Finds the request lines in data that is no longer parsed, so that the requests can still be counted."""
_STATUS_LINE: Final = re.compile(rb"HTTP/(1\.[01]) +([1-9][0-9][0-9])(?: [^\r\n]*)?\r?\n")
_PROXY_V1_HEADER: Final = re.compile(rb"PROXY (?:UNKNOWN|TCP[46] )[^\r\n]{0,90}\r\n")
_PROXY_V2_SIGNATURE: Final = b"\0\r\nQUIT\n"
"""The signature of version 2 of the PROXY protocol, without its two leading CRLFs, which the caller skips."""
_PROXY_V2_LENGTH_START: Final = 10
_PROXY_V2_LENGTH_END: Final = 12
"""The start and end offsets of the header's length field, relative to the start of `_PROXY_V2_SIGNATURE`."""
_OBSOLETE_FOLD: Final = re.compile(rb"\r?\n[ \t]+")

# The first pattern matches anything that some parser might take for Content-Length or Transfer-Encoding. The next two
# match only the single-line forms on which all parsers agree.
_POSSIBLE_FRAMING_FIELD: Final = re.compile(
    rb"[\r\n][^a-z\r\n]*(?:content[^a-z]?length|transfer[^a-z]?encoding)(?![-\w])", re.I
)
_CONTENT_LENGTH: Final = re.compile(rb"\ncontent-length: *([0-9]{1,18})(?: *, *\1)* *(?=\r?\n(?![ \t]))", re.I)
_CHUNKED_CODING: Final = re.compile(
    rb"\n(transfer-encoding): *(?:(?:x-)?(?:gzip|deflate|compress) *, *)*chunked *(?=\r?\n(?![ \t]))", re.I
)
_IDENTITY_CODING: Final = re.compile(rb"\ntransfer-encoding: *identity *(?=\r?\n(?![ \t]))")
_CONNECTION: Final = re.compile(rb"\nconnection:([^\r\n]*)", re.I)
_EXPECT_CONTINUE: Final = re.compile(rb"\nexpect:[ \t]*100-continue", re.I)

# Ordinary fields are single lines that do not affect framing, `Expect` handling or upgrades. The lookahead excludes
# names that start like Content-Length, Transfer-Encoding, Expect or Upgrade. The lines are matched possessively
# (without backtracking), so that a failed match costs no more than a successful one.
_ORDINARY_FIELDS: Final = rb"(?:(?![CETUcetu](?i:ontent.?l|rans|xpect|pgrade:))[A-Za-z][ -~]*+\r\n)*+"
# A simple message has only ordinary fields and at most one Content-Length.
_SIMPLE_HEADER_SECTION: Final = (
    _ORDINARY_FIELDS + rb"(?:[Cc]ontent-[Ll]ength: ([0-9]{1,15})\r\n" + _ORDINARY_FIELDS + rb")?\r\n"
)
_match_simple_request: Final = re.compile(
    rb"((?:GET|POST|PUT|PATCH|DELETE|OPTIONS) [!-~]++) HTTP/1\.1\r\n" + _SIMPLE_HEADER_SECTION
).match
_match_simple_response: Final = re.compile(
    rb"HTTP/1\.[01] ([2-5][0-9][0-9])(?: [ -~]*+)?\r\n" + _SIMPLE_HEADER_SECTION
).match
STATUSES_WITHOUT_BODY: Final = (204, 304)

_KNOWN_METHODS: Final = (
    b"GET HEAD POST PUT DELETE CONNECT OPTIONS TRACE PATCH PROPFIND PROPPATCH MKCOL COPY MOVE LOCK UNLOCK SEARCH "
    b"REPORT MKACTIVITY CHECKOUT MERGE NOTIFY SUBSCRIBE UNSUBSCRIBE PURGE LINK UNLINK BIND REBIND UNBIND ACL QUERY "
    b"LIST BAN"
).split()

_MAX_CHUNK_LINE_BYTES: Final = 4 * 1024
_MAX_CHUNK_SIZE_DIGITS: Final = 15
_HEX_DIGITS: Final = b"0123456789abcdefABCDEF"


HeaderFields = tuple[tuple[bytes, bytes], ...]

_PERCENT_SIGN: Final = ord("%")
_REASON_PHRASES: Final = {status.value: status.phrase for status in HTTPStatus}


class HttpParseError(ValueError):
    """The bytes cannot be parsed as HTTP/1.1."""

    counter: str | None = None
    """The name of the counter in which faults report the requests that they miss after this error.

    The proxy stops parsing the connection after an error. The prefix "unfollowed" in the names means "not parsed".
    """


class AmbiguousLengthError(HttpParseError):
    """Two parsers could disagree about the length of the message."""

    counter = "ambiguous_length"


class AmbiguousLineEndingError(HttpParseError):
    """Two parsers could disagree about where the lines of the message end."""

    counter = "ambiguous_line_breaks"


class HeadTooLongError(HttpParseError):
    """The head exceeds the buffer limit."""

    counter = "head_too_long"


class RequestHead(Struct, frozen=True):
    """The parts of a request that are needed to find its end, to respond to it, and to decide which faults apply."""

    method: str
    target: bytes
    version: str
    fields: bytes | HeaderFields
    """The raw bytes of the whole head or, for an HTTP/2 request, the parsed header fields."""
    upgrade: bool
    """Whether the request asks to switch protocols, with Upgrade or CONNECT. The server may still decline."""
    expect_continue: bool
    chunked: bool
    length: int
    """The Content-Length, or 0 if there is none."""
    well_formed: bool = True
    """Whether all lines end in CRLF. If not, the server might disagree about where the head ends."""

    @property
    def keep_alive(self) -> bool:
        """Whether the client intends to reuse the connection."""
        head = self.fields if isinstance(self.fields, bytes) else b""
        if self.version == "1.0":
            return b"keep-alive" in _connection_options(head)
        # Few heads contain the word at all, and looking for it is much cheaper than finding the fields.
        return head.lower().find(b"close") < 0 or b"close" not in _connection_options(head)

    @property
    def headers(self) -> HeaderFields:
        """The name and value of each header field."""
        return _parse_fields(self.fields)


class ResponseHead(Struct, frozen=True):
    """The parts of a response that are needed to find its end."""

    status: int
    fields: bytes | HeaderFields
    """The raw bytes of the whole head, or the parsed header fields."""
    chunked: bool
    length: int | None
    """The Content-Length. Without one, a body that is not chunked lasts until the connection closes."""
    well_formed: bool
    """Whether the line endings and framing conform to the standard. Faults edit only such responses."""

    @property
    def headers(self) -> HeaderFields:
        """The name and value of each header field."""
        return _parse_fields(self.fields)


def _connection_options(head: bytes) -> bytes:
    """Return the combined value of the Connection fields in lowercase."""
    return b",".join(_CONNECTION.findall(head)).lower()


def _parse_fields(head: bytes | HeaderFields) -> HeaderFields:
    if not isinstance(head, bytes):
        return head
    lines = [line.partition(b":") for line in _OBSOLETE_FOLD.sub(b" ", head).split(b"\n")[1:]]
    return tuple((name.strip(), value.strip()) for name, colon, value in lines if colon)


def _has_crlf_line_endings(head: bytes) -> bool:
    """Return whether all lines end in CRLF, as opposed to a bare LF.

    Raises:
        AmbiguousLineEndingError: The head contains a bare CR or a NUL.
    """
    if len(head.splitlines()) == head.count(b"\r\n") and b"\0" not in head:
        return True
    if head.count(b"\r") != head.count(b"\r\n") or b"\0" in head:
        raise AmbiguousLineEndingError("a line contains a bare CR or a NUL byte")
    return False


def _parse_framing(head: bytes, lower_head: bytes) -> tuple[bool, int | None]:
    """Return whether the body is chunked, and its Content-Length if there is one (RFC 9112, 6.3).

    Raises:
        AmbiguousLengthError: The framing fields are malformed or conflict.
    """
    if b"transfer" not in lower_head:
        start = lower_head.find(b"length")
        if start < 0:
            return False, None
        # Fast path: in nearly all heads, "length" occurs only once, in a plain `Content-Length: N` line, so no regular
        # expression is needed. The offsets are the lengths of "\ncontent-" (9), "length" (6) and "length: " (8).
        if lower_head.startswith(b"\ncontent-length: ", start - 9) and lower_head.find(b"length", start + 6) < 0:
            end = lower_head.find(b"\r\n", start)
            value = lower_head[start + 8 : end]
            if value.isdigit() and lower_head[end + 2] not in b" \t" and len(value) <= _MAX_LENGTH_DIGITS:
                return False, int(value)
    lengths = _CONTENT_LENGTH.findall(head)
    codings = _CHUNKED_CODING.findall(head)
    if (
        len(_POSSIBLE_FRAMING_FIELD.findall(head)) != len(lengths) + len(codings)
        or len(codings) > 1
        or len(set(lengths)) > 1
    ):
        raise AmbiguousLengthError("the content length is ambiguous")
    return bool(codings), int(lengths[0]) if lengths else None


def match_complete_request(data: bytes) -> bytes | None:
    """Return the raw method and target if `data` is exactly one simple request with its body, and None otherwise."""
    match = _match_simple_request(data)
    if match is None:
        return None
    method_and_target, length = match.groups()
    return method_and_target if match.end() + int(length or 0) == len(data) else None


def match_complete_response(data: bytes) -> int:
    """Return the status if `data` is exactly one simple final response with its body, and 0 otherwise."""
    match = _match_simple_response(data)
    if match is None:
        return 0
    digits, length = match.groups()
    status = int(digits)
    if status in STATUSES_WITHOUT_BODY:
        length = b"0"
    return status if length and match.end() + int(length) == len(data) else 0


def parse_simple_request(data: bytes) -> RequestHead | None:
    """Return the head at the start of `data` if it is the complete head of a simple request, and None otherwise."""
    match = _match_simple_request(data)
    if match is None:
        return None
    method_and_target, length = match.groups()
    method, _, target = method_and_target.partition(b" ")
    head = data[: match.end()]
    return RequestHead(
        method=method.decode("ascii"),
        target=target,
        version="1.1",
        fields=head,
        upgrade=False,
        expect_continue=False,
        chunked=False,
        length=int(length or 0),
    )


def parse_simple_response(data: bytes) -> ResponseHead | None:
    """Return the head at the start of `data` if it is the complete head of a simple final response, or else None."""
    match = _match_simple_response(data)
    if match is None:
        return None
    status, length = match.groups()
    return ResponseHead(int(status), data[: match.end()], False, int(length) if length else None, True)


def _parse_request(head: bytes) -> RequestHead:
    simple_head = parse_simple_request(head)
    if simple_head is not None:
        return simple_head
    match = _REQUEST_LINE.match(head)
    if match is None:
        raise HttpParseError("invalid request line")
    method, target, version = match.groups()
    lower_head = head.lower()
    well_formed = _has_crlf_line_endings(head)
    chunked, length = _parse_framing(head, lower_head)
    if chunked and (length is not None or version == b"1.0"):
        raise AmbiguousLengthError("chunked encoding is combined with Content-Length or with HTTP/1.0")
    if not well_formed and (chunked or (length is not None and b"\r" in head)):
        raise AmbiguousLineEndingError("a request with a body has bare LF line endings")
    return RequestHead(
        method=method.decode("ascii"),
        target=target,
        version=version.decode("ascii"),
        fields=head,
        upgrade=method == b"CONNECT" or (b"\nupgrade:" in lower_head and b"upgrade" in _connection_options(head)),
        expect_continue=b"\nexpect:" in lower_head and _EXPECT_CONTINUE.search(head) is not None,
        chunked=chunked,
        length=length or 0,
        well_formed=well_formed,
    )


def _parse_response(head: bytes) -> ResponseHead:
    simple_head = parse_simple_response(head)
    if simple_head is not None:
        return simple_head
    match = _STATUS_LINE.match(head)
    if match is None:
        raise HttpParseError("invalid status line")
    well_formed = _has_crlf_line_endings(head)
    lower_head = head.lower()
    if b"identity" in lower_head:
        # Old servers send `Transfer-Encoding: identity` to mean that there is no transfer coding.
        lower_head = _IDENTITY_CODING.sub(b"", lower_head)
    chunked, length = _parse_framing(lower_head, lower_head)
    if chunked and (length is not None or match[1] == b"1.0"):
        # Transfer-Encoding overrides Content-Length (RFC 9112, 6.3).
        well_formed = False
        length = None
    return ResponseHead(int(match[2]), head, chunked, length, well_formed)


_parse_request_cached = lru_cache(maxsize=256)(_parse_request)
_parse_response_cached = lru_cache(maxsize=256)(_parse_response)


def parse_request(head: bytes) -> RequestHead:
    """Parse a request head that includes its final empty line. Results are cached, since clients repeat heads.

    Raises:
        HttpParseError: The head is invalid or ambiguous.
    """
    return _parse_request_cached(head) if len(head) <= _MAX_CACHED_HEAD_BYTES else _parse_request(head)


def parse_response(head: bytes) -> ResponseHead:
    """Parse a response head that includes its final empty line.

    Raises:
        HttpParseError: The head is invalid or ambiguous.
    """
    return _parse_response_cached(head) if len(head) <= _MAX_CACHED_HEAD_BYTES else _parse_response(head)


def skip_proxy_protocol_header(data: bytes, position: int) -> int:
    """Return the offset after a PROXY protocol header that starts at `position`.

    A load balancer such as HAProxy sends this header to pass on the address of its client. The result is `position` if
    no such header starts there, and exceeds `len(data)` if the header is incomplete.
    """
    if match := _PROXY_V1_HEADER.match(data, position):
        return match.end()
    if not _PROXY_V2_SIGNATURE.startswith(data[position : position + len(_PROXY_V2_SIGNATURE)]):
        return position
    length_field = data[position + _PROXY_V2_LENGTH_START : position + _PROXY_V2_LENGTH_END]
    if len(length_field) != 2:
        return len(data) + 1
    return position + _PROXY_V2_LENGTH_END + int.from_bytes(length_field, "big")


def may_begin_request(prefix: bytes) -> bool:
    """Return whether an incomplete head could still turn out to be a request."""
    if b"\n" in prefix:
        return _REQUEST_LINE.match(prefix) is not None
    method = prefix.partition(b" ")[0].rstrip(b"\r")
    return _METHOD.fullmatch(method) is not None


def certainly_begins_request(prefix: bytes) -> bool:
    """Return whether the bytes are clearly the start of a request, so that it is safe to wait for the rest.

    If the result is False, the caller must not hold the bytes back. They might be a complete message of another
    protocol, whose client is waiting for a response.
    """
    method, space, rest = prefix.partition(b" ")
    if space:
        return b"\n" in prefix or method in _KNOWN_METHODS or rest[:1] in (b"/", b"*")
    return any(known_method.startswith(method) for known_method in _KNOWN_METHODS)


class Body(Protocol):
    """An incremental parser that finds the end of one message body."""

    done: bool

    def consume(self, data: bytes, start: int) -> int:
        """Consume the body's bytes in `data` from `start` onward, and return the offset after the last one.

        Raises:
            AmbiguousLengthError: The chunked framing is malformed.
        """
        ...


class FixedLengthBody:
    """A body whose length is given by Content-Length."""

    __slots__ = ("done", "remaining")

    def __init__(self, length: int) -> None:
        self.remaining = length
        self.done = length == 0

    def consume(self, data: bytes, start: int) -> int:
        end = start + self.remaining
        size = len(data)
        self.done = end <= size
        self.remaining = 0 if self.done else end - size
        return end if self.done else size


class CloseDelimitedBody:
    """A body that ends when the connection closes."""

    __slots__ = ("done",)

    def __init__(self) -> None:
        self.done = False

    def consume(self, data: bytes, start: int) -> int:
        return len(data)


class ChunkedBody:
    """A body in the chunked transfer coding: chunks with size lines, then trailers up to an empty line."""

    __slots__ = ("_in_trailers", "_line", "_remaining", "_trailer_bytes", "data_spans", "done")

    def __init__(self) -> None:
        self.done = False
        self.data_spans: list[tuple[int, int]] | None = None
        """If the caller sets this to a list, `consume` appends the (start, end) offsets of chunk data to it.

        The caller is responsible for clearing the list.
        """
        self._remaining = 0  # The bytes left in the current chunk, including its CRLF.
        self._line = b""  # The incomplete size line or trailer line.
        self._in_trailers = False
        self._trailer_bytes = 0

    def consume(self, data: bytes, start: int) -> int:
        size = len(data)
        while start < size and not self.done:
            if self._remaining:
                start = self._consume_chunk_data(data, start)
                continue
            end = data.find(b"\n", start)
            self._line += data[start : end + 1] if end >= 0 else data[start:]
            if len(self._line) > _MAX_CHUNK_LINE_BYTES:
                raise AmbiguousLengthError("a chunk's line is too long")
            if end < 0:
                if not self._in_trailers and self._line[0] not in _HEX_DIGITS:
                    raise AmbiguousLengthError("a chunk's size is not a number")
                return size
            start = end + 1
            line = self._line
            self._line = b""
            self._parse_line(line)
        return start

    def decode(self, data: bytes) -> bytes:
        """Consume the next bytes, which another parser has found valid, and return the content without its framing."""
        self.data_spans = []
        self.consume(data, 0)
        return b"".join(data[start:end] for start, end in self.data_spans)

    def _consume_chunk_data(self, data: bytes, start: int) -> int:
        consumed_bytes = min(self._remaining, len(data) - start)
        remaining_before = self._remaining
        self._remaining -= consumed_bytes
        for distance_from_end, expected_byte in ((2, b"\r"), (1, b"\n")):  # Each chunk ends in CRLF.
            offset = remaining_before - distance_from_end
            if 0 <= offset < consumed_bytes and data[start + offset : start + offset + 1] != expected_byte:
                raise AmbiguousLengthError("a chunk's length does not match its declared size")
        if self.data_spans is not None and remaining_before > 2:
            self.data_spans.append((start, start + min(consumed_bytes, remaining_before - 2)))
        return start + consumed_bytes

    def _parse_line(self, line: bytes) -> None:
        if not line.endswith(b"\r\n") or line.count(b"\r") > 1:
            raise AmbiguousLengthError("invalid line ending in a chunked body")
        if self._in_trailers:
            self._trailer_bytes += len(line)
            if self._trailer_bytes > limits.MAX_HTTP_HEAD_BYTES:
                raise AmbiguousLengthError("too many trailers")
            self.done = line == b"\r\n"
            return
        digits = line[:-2].partition(b";")[0].rstrip(b" \t")
        if not 1 <= len(digits) <= _MAX_CHUNK_SIZE_DIGITS or not all(digit in _HEX_DIGITS for digit in digits):
            raise AmbiguousLengthError("a chunk's size is not a number")
        length = int(digits, 16)
        self._in_trailers = length == 0
        self._remaining = length + 2 if length else 0


def reason_phrase(status: int) -> str:
    """Return the reason phrase of an HTTP status, such as "Not Found"."""
    return _REASON_PHRASES.get(status, "Error")


def path_of(head: RequestHead) -> str:
    """Return the percent-decoded path of a request, without its query."""
    target = head.target.partition(b"?")[0]  # The query goes first, because it may contain "/" and "://".
    if not target.startswith(b"/") and b"://" in target:  # The absolute form (RFC 9112, 3.2.2).
        target = b"/" + target.partition(b"://")[2].partition(b"/")[2]
    return (unquote_to_bytes(target) if _PERCENT_SIGN in target else target).decode("utf-8", "replace")


def media_type(head: ResponseHead) -> str:
    """Return the media type of a response in lower case and without parameters, or "" if it has none."""
    content_type = next((value for name, value in head.headers if name.lower() == b"content-type"), b"")
    return content_type.partition(b";")[0].strip().lower().decode("latin-1")


def is_event_stream(head: ResponseHead) -> bool:
    """Return whether the response is a stream of server-sent events."""
    return media_type(head) == "text/event-stream"


def request_body(head: RequestHead) -> Body | None:
    """Return a parser for the request's body, or None if it has no body."""
    if head.chunked:
        return ChunkedBody()
    return FixedLengthBody(head.length) if head.length else None


def response_body(head: ResponseHead, method: str) -> Body | None:
    """Return a parser for the body of a response to `method`, or None if it has no body."""
    if method == "HEAD" or head.status in STATUSES_WITHOUT_BODY or head.status < 200:
        return None
    if head.chunked:
        return ChunkedBody()
    if head.length is None:
        return CloseDelimitedBody()
    return FixedLengthBody(head.length) if head.length else None
