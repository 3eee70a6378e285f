"""An HTTP/1.1 parser that finds the boundaries of messages (RFC 9112).

The *head* of a message is its start line and header section. Only the fields that determine the message's framing are
parsed eagerly; the others are parsed when a fault needs them.

The parser rejects any head whose framing two implementations could interpret differently, as in request smuggling (RFC
9112, 11.2). Such a connection is relayed unchanged, because what the proxy takes for a complete request might be only
part of one for the server.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final, NamedTuple

HEAD_END: Final = re.compile(rb"\n\r?\n")  # Most servers accept a bare LF as a line ending.
_DIGITS: Final = 18
_REMEMBERED: Final = 2_048  # Larger heads are parsed every time, to keep the cache small.

_TOKEN: Final = rb"[!#$%&'*+.^_`|~0-9A-Za-z-]{1,32}"
_METHOD: Final = re.compile(_TOKEN)
_REQUEST: Final = re.compile(rb"(%s) ++([^\0\r\n]*[^\0\r\n ]) ++HTTP/(1\.[01]) *\r?\n" % _TOKEN)
REQUEST_LINES: Final = re.compile(rb"^[A-Z]+ [^\r\n]+ HTTP/1\.[01]\r?$", re.M)
_RESPONSE: Final = re.compile(rb"HTTP/(1\.[01]) +([1-9][0-9][0-9])(?: [^\r\n]*)?\r?\n")
_SENDER: Final = re.compile(rb"PROXY (?:UNKNOWN|TCP[46] )[^\r\n]{0,90}\r\n")
_BINARY_SENDER: Final = b"\0\r\nQUIT\n"
"""The signature of version 2 of the PROXY protocol, without the two CRLFs that begin it."""
_PROXY_V2_LENGTH_START: Final = 10
_PROXY_V2_LENGTH_END: Final = 12
"""The position of the length field, relative to the start of `_PROXY_V2_SIGNATURE`."""
_FOLD: Final = re.compile(rb"\r?\n[ \t]+")

# The first pattern matches anything that some parser might take for Content-Length or Transfer-Encoding. The next two
# match only the single-line forms on which all parsers agree.
_FRAMING: Final = re.compile(rb"[\r\n][^a-z\r\n]*(?:content[^a-z]?length|transfer[^a-z]?encoding)(?![-\w])", re.I)
_LENGTH: Final = re.compile(rb"\ncontent-length: *([0-9]{1,18})(?: *, *\1)* *(?=\r?\n(?![ \t]))", re.I)
_CODING: Final = re.compile(
    rb"\n(transfer-encoding): *(?:(?:x-)?(?:gzip|deflate|compress) *, *)*chunked *(?=\r?\n(?![ \t]))", re.I
)
_IDENTITY: Final = re.compile(rb"\ntransfer-encoding: *identity *(?=\r?\n(?![ \t]))")
_CONNECTION: Final = re.compile(rb"\nconnection:([^\r\n]*)", re.I)
_EXPECT: Final = re.compile(rb"\nexpect:[ \t]*100-continue", re.I)

# Ordinary fields are unfolded lines that do not affect framing, expectations or upgrades. Each line is matched
# possessively, so that a failed match costs no more than a successful one. The outer loop avoids `*+`, because Python
# 3.11 loses its position in a possessive group.
_LINES: Final = rb"(?:(?![CETUcetu](?i:ontent.?l|rans|xpect|pgrade:))[A-Za-z][ -~]*+\r\n)*"
# A simple message has only ordinary fields and at most one Content-Length. Nearly all messages are simple.
_REST: Final = _LINES + rb"(?:[Cc]ontent-[Ll]ength: ([0-9]{1,15})\r\n" + _LINES + rb")?\r\n"
_REQUEST_USUAL: Final = re.compile(rb"((?:GET|POST|PUT|PATCH|DELETE|OPTIONS) [!-~]++) HTTP/1\.1\r\n" + _REST).match
_RESPONSE_USUAL: Final = re.compile(rb"HTTP/1\.[01] ([2-5][0-9][0-9])(?: [ -~]*+)?\r\n" + _REST).match
_BODILESS: Final = (b"204", b"304")

_KNOWN: Final = (
    b"GET HEAD POST PUT DELETE CONNECT OPTIONS TRACE PATCH PROPFIND PROPPATCH MKCOL COPY MOVE LOCK UNLOCK SEARCH "
    b"REPORT MKACTIVITY CHECKOUT MERGE NOTIFY SUBSCRIBE UNSUBSCRIBE PURGE LINK UNLINK BIND REBIND UNBIND ACL QUERY "
    b"LIST BAN"
).split()

Fields = tuple[tuple[bytes, bytes], ...]


class NotHttp(ValueError):
    """The bytes cannot be parsed as HTTP/1.1."""

    why = ""
    """The name of the counter for later requests on the connection, which are no longer parsed."""


class Unclear(NotHttp):
    """Two parsers could disagree about the length of the message."""

    why = "unfollowed_size"


class UnclearLines(NotHttp):
    """Two parsers could disagree about where the lines of the message end."""

    why = "unfollowed_lines"


class TooLong(NotHttp):
    """The head exceeds the buffer limit."""

    why = "unfollowed_long"


class RequestHead(NamedTuple):
    """The parts of a request that are needed to find its end, respond to it and match it."""

    method: str
    target: bytes
    version: str
    fields: bytes | Fields
    """The raw head, or its parsed header fields."""
    upgrade: bool
    """Whether the request asks to switch protocols, with Upgrade or CONNECT. The response decides."""
    expect_continue: bool
    chunked: bool
    length: int
    plain: bool = True
    """Whether all lines end in CRLF. If not, only a response proves that the server saw the same end of the head."""

    @property
    def keep_alive(self) -> bool:
        """Whether the client intends to reuse the connection."""
        connection = _connection(self.fields) if isinstance(self.fields, bytes) else b""
        return b"keep-alive" in connection if self.version == "1.0" else b"close" not in connection

    @property
    def headers(self) -> Fields:
        """The name and value of each header field."""
        return _fields(self.fields)


class ResponseHead(NamedTuple):
    """The parts of a response that are needed to find its end."""

    status: int
    fields: bytes | Fields
    chunked: bool
    length: int | None
    """The Content-Length. Without one, a body that is not chunked lasts until the connection closes."""
    plain: bool
    """Whether the line endings and framing conform to the standard. Faults edit only such responses."""

    @property
    def headers(self) -> Fields:
        """The name and value of each header field."""
        return _fields(self.fields)


def _connection(head: bytes) -> bytes:
    """Return the combined value of the Connection fields in lowercase."""
    return b",".join(_CONNECTION.findall(head)).lower()


def _fields(head: bytes | Fields) -> Fields:
    if not isinstance(head, bytes):
        return head
    lines = [line.partition(b":") for line in _FOLD.sub(b" ", head).split(b"\n")[1:]]
    return tuple((name.strip(), value.strip()) for name, colon, value in lines if colon)


def _plain(head: bytes) -> bool:
    """Return whether all lines end in CRLF, as opposed to a bare LF.

    Raises:
        AmbiguousLineEndingError: The head contains a bare CR or a NUL.
    """
    if len(head.splitlines()) == head.count(b"\r\n") and b"\0" not in head:
        return True
    if head.count(b"\r") != head.count(b"\r\n") or b"\0" in head:
        raise UnclearLines("a carriage return or a zero within a line")
    return False


def _framing(head: bytes, lower_head: bytes) -> tuple[bool, int | None]:
    """Return whether the body is chunked, and its Content-Length if there is one (RFC 9112, 6.3).

    Raises:
        AmbiguousLengthError: The framing fields are malformed or conflict.
    """
    if b"transfer" not in lower_head:
        start = lower_head.find(b"length")
        if start < 0:
            return False, None
        # Nearly all heads contain "length" only once, in a canonical field, and need no regular expression. The
        # offsets are the lengths of "\ncontent-" (9), "length" (6) and "length: " (8).
        if lower_head.startswith(b"\ncontent-length: ", start - 9) and lower_head.find(b"length", start + 6) < 0:
            end = lower_head.find(b"\r\n", start)
            value = lower_head[start + 8 : end]
            if value.isdigit() and lower_head[end + 2] not in b" \t" and len(value) <= _DIGITS:
                return False, int(value)
    lengths = _LENGTH.findall(head)
    codings = _CODING.findall(head)
    if len(_FRAMING.findall(head)) != len(lengths) + len(codings) or len(codings) > 1 or len(set(lengths)) > 1:
        raise Unclear("an ambiguous content length")
    return bool(codings), int(lengths[0]) if lengths else None


def whole_request(data: bytes) -> bytes | None:
    """Return the raw method and target if `data` is exactly one simple request with its body, and None otherwise."""
    match = _REQUEST_USUAL(data)
    if match is None:
        return None
    method_and_target, length = match.groups()
    return method_and_target if match.end() + int(length or 0) == len(data) else None


def whole_response(data: bytes) -> int:
    """Return the status if `data` is exactly one simple final response with its body, and 0 otherwise."""
    match = _RESPONSE_USUAL(data)
    if match is None:
        return 0
    status, length = match.groups()
    if status in _BODILESS:
        length = b"0"
    return int(status) if length and match.end() + int(length) == len(data) else 0


def usual_request(data: bytes) -> RequestHead | None:
    """Return the head at the start of `data` if it is the complete head of a simple request, and None otherwise."""
    match = _REQUEST_USUAL(data)
    if match is None:
        return None
    method_and_target, length = match.groups()
    method, _, target = method_and_target.partition(b" ")
    head = data[: match.end()]
    return RequestHead(method.decode("ascii"), target, "1.1", head, False, False, False, int(length or 0))


def _parse_request(head: bytes) -> RequestHead:
    simple_head = usual_request(head)
    if simple_head is not None:
        return simple_head
    match = _REQUEST.match(head)
    if match is None:
        raise NotHttp("no request line")
    method, target, version = match.groups()
    lower_head = head.lower()
    well_formed = _plain(head)
    chunked, length = _framing(head, lower_head)
    if chunked and (length is not None or version == b"1.0"):
        raise Unclear("chunked encoding with a content length, or in a version without it")
    if not well_formed and (chunked or (length is not None and b"\r" in head)):
        raise UnclearLines("a body after lines that end in more than one way")
    return RequestHead(
        method=method.decode("ascii"),
        target=target,
        version=version.decode("ascii"),
        fields=head,
        upgrade=method == b"CONNECT" or (b"\nupgrade:" in lower_head and b"upgrade" in _connection(head)),
        expect_continue=b"\nexpect:" in lower_head and _EXPECT.search(head) is not None,
        chunked=chunked,
        length=length or 0,
        plain=well_formed,
    )


def _parse_response(head: bytes) -> ResponseHead:
    simple_match = _RESPONSE_USUAL(head)
    if simple_match is not None:
        status, size = simple_match.groups()
        return ResponseHead(int(status), head, False, int(size) if size else None, True)
    match = _RESPONSE.match(head)
    if match is None:
        raise NotHttp("no status line")
    well_formed = _plain(head)
    lower_head = head.lower()
    if b"identity" in lower_head:
        lower_head = _IDENTITY.sub(b"", lower_head)  # Old servers send this to mean no coding.
    chunked, length = _framing(lower_head, lower_head)
    if chunked and (length is not None or match[1] == b"1.0"):
        # Transfer-Encoding overrides Content-Length (RFC 9112, 6.3).
        well_formed = False
        length = None
    return ResponseHead(int(match[2]), head, chunked, length, well_formed)


_recent_request = lru_cache(maxsize=256)(_parse_request)
_recent_response = lru_cache(maxsize=256)(_parse_response)


def parse_request(head: bytes) -> RequestHead:
    """Parse a request head that includes its final empty line. Results are cached, since clients repeat heads.

    Raises:
        HttpParseError: The head is invalid or ambiguous.
    """
    return _recent_request(head) if len(head) <= _REMEMBERED else _parse_request(head)


def parse_response(head: bytes) -> ResponseHead:
    """Parse a response head that includes its final empty line.

    Raises:
        HttpParseError: The head is invalid or ambiguous.
    """
    return _recent_response(head) if len(head) <= _REMEMBERED else _parse_response(head)


def end_of_sender(data: bytes, position: int) -> int:
    """Return the offset after the header of HAProxy's PROXY protocol, by which a load balancer identifies its client.

    The result is `position` if no such header starts there, and exceeds `len(data)` if the header is incomplete.
    """
    if match := _SENDER.match(data, position):
        return match.end()
    if not _BINARY_SENDER.startswith(data[position : position + len(_BINARY_SENDER)]):
        return position
    length_field = data[position + _PROXY_V2_LENGTH_START : position + _PROXY_V2_LENGTH_END]
    if len(length_field) != 2:
        return len(data) + 1
    return position + _PROXY_V2_LENGTH_END + int.from_bytes(length_field, "big")


def may_begin_request(prefix: bytes) -> bool:
    """Return whether an incomplete head could still turn out to be a request."""
    if b"\n" in prefix:
        return _REQUEST.match(prefix) is not None
    method = prefix.partition(b" ")[0].rstrip(b"\r")
    return _METHOD.fullmatch(method) is not None


def begins_request(prefix: bytes) -> bool:
    """Return whether the bytes are clearly the start of a request, so that more will follow.

    Other bytes must not be held back: they may be a complete message of another protocol, whose client is waiting for a
    response.
    """
    method, space, rest = prefix.partition(b" ")
    if space:
        return b"\n" in prefix or method in _KNOWN or rest[:1] in (b"/", b"*")
    return any(known_method.startswith(method) for known_method in _KNOWN)
