"""HTTP/1.1 heads: where a message ends, and whether every reader sees its end there.

Reads only what decides that; other header fields are parsed when a fault asks for them. Ambiguous heads are refused and
relayed unchanged: what we take for a whole request might be half of one for the service.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final, NamedTuple

HEAD_END: Final = re.compile(rb"\n\r?\n")  # most servers accept a bare line feed as the end of a line
_DIGITS: Final = 18  # of a length
_REMEMBERED: Final = 2_048  # larger heads are read each time, so that the memory of recent ones stays small

_TOKEN: Final = rb"[!#$%&'*+.^_`|~0-9A-Za-z-]{1,32}"
_METHOD: Final = re.compile(_TOKEN)
_REQUEST: Final = re.compile(rb"(%s) ++([^\0\r\n]*[^\0\r\n ]) ++HTTP/(1\.[01]) *\r?\n" % _TOKEN)
REQUEST_LINES: Final = re.compile(rb"^[A-Z]+ [^\r\n]+ HTTP/1\.[01]\r?$", re.M)
_RESPONSE: Final = re.compile(rb"HTTP/(1\.[01]) +([1-9][0-9][0-9])(?: [^\r\n]*)?\r?\n")
_SENDER: Final = re.compile(rb"PROXY (?:UNKNOWN|TCP[46] )[^\r\n]{0,90}\r\n")
_BINARY_SENDER: Final = b"\0\r\nQUIT\n"  # behind an empty line
_FOLD: Final = re.compile(rb"\r?\n[ \t]+")

# All that some reader might take for a length or a coding, and the forms that all read alike, on a single line.
_FRAMING: Final = re.compile(rb"[\r\n][^a-z\r\n]*(?:content[^a-z]?length|transfer[^a-z]?encoding)(?![-\w])", re.I)
_LENGTH: Final = re.compile(rb"\ncontent-length: *([0-9]{1,18})(?: *, *\1)* *(?=\r?\n(?![ \t]))", re.I)
_CODING: Final = re.compile(
    rb"\n(transfer-encoding): *(?:(?:x-)?(?:gzip|deflate|compress) *, *)*chunked *(?=\r?\n(?![ \t]))", re.I
)
_IDENTITY: Final = re.compile(rb"\ntransfer-encoding: *identity *(?=\r?\n(?![ \t]))")
_CONNECTION: Final = re.compile(rb"\nconnection:([^\r\n]*)", re.I)
_EXPECT: Final = re.compile(rb"\nexpect:[ \t]*100-continue", re.I)

# Lines that say nothing of a length, a coding or another protocol, and end there. Each is taken whole,
# so that a failure costs no more than a match. The loop over them is none of `*+`: Python 3.11 loses its place in that.
_LINES: Final = rb"(?:(?![CETUcetu](?i:ontent.?l|rans|xpect|pgrade:))[A-Za-z][ -~]*+\r\n)*"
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
    """These bytes are not HTTP/1.1."""

    why = ""
    """The count of requests that come later on the connection, and are not followed any more."""


class Unclear(NotHttp):
    """Two readers could take the length of this message differently."""

    why = "unfollowed_size"


class UnclearLines(NotHttp):
    """Two readers could take the lines of this message differently."""

    why = "unfollowed_lines"


class TooLong(NotHttp):
    """The head is longer than what may be held."""

    why = "unfollowed_long"


class RequestHead(NamedTuple):
    """What is needed of a request to find its end, to answer it, and to match it."""

    method: str
    target: bytes
    version: str
    fields: bytes | Fields
    """As they came, or read."""
    upgrade: bool
    """It asks for another protocol (Upgrade, CONNECT); whether it gets one the response says."""
    expect_continue: bool
    chunked: bool
    length: int
    plain: bool = True
    """Its lines end as the standard says. Else only a response shows that the service, too, has seen its end."""

    @property
    def keep_alive(self) -> bool:
        """Whether the client wants to use the connection again."""
        connection = _connection(self.fields) if isinstance(self.fields, bytes) else b""
        return b"keep-alive" in connection if self.version == "1.0" else b"close" not in connection

    @property
    def headers(self) -> Fields:
        """(name, value) of each header."""
        return _fields(self.fields)


class ResponseHead(NamedTuple):
    """What is needed of a response to find its end."""

    status: int
    fields: bytes | Fields
    chunked: bool
    length: int | None
    """None: until the connection closes, unless chunked or without a body."""
    plain: bool
    """It is of the form that the standard wants, so that it may be changed."""

    @property
    def headers(self) -> Fields:
        """(name, value) of each header."""
        return _fields(self.fields)


def _connection(head: bytes) -> bytes:
    """What a head says of its connection, in lower case."""
    return b",".join(_CONNECTION.findall(head)).lower()


def _fields(given: bytes | Fields) -> Fields:
    if not isinstance(given, bytes):
        return given
    lines = [line.partition(b":") for line in _FOLD.sub(b" ", given).split(b"\n")[1:]]
    return tuple((name.strip(), value.strip()) for name, colon, value in lines if colon)


def _plain(head: bytes) -> bool:
    """Whether all lines end as the standard says. Raises UnclearLines for anything worse than bare line feeds."""
    if len(head.splitlines()) == head.count(b"\r\n") and b"\0" not in head:
        return True
    if head.count(b"\r") != head.count(b"\r\n") or b"\0" in head:
        raise UnclearLines("a carriage return or a zero within a line")
    return False


def _framing(head: bytes, lower: bytes) -> tuple[bool, int | None]:
    """(chunked, content length) of a head. Raises Unclear."""
    if b"transfer" not in lower:
        start = lower.find(b"length")
        if start < 0:
            return False, None
        if lower.startswith(b"\ncontent-length: ", start - 9) and lower.find(b"length", start + 6) < 0:
            end = lower.find(b"\r\n", start)
            value = lower[start + 8 : end]
            if value.isdigit() and lower[end + 2] not in b" \t" and len(value) <= _DIGITS:  # as nearly all do
                return False, int(value)
    lengths = _LENGTH.findall(head)
    codings = _CODING.findall(head)
    if len(_FRAMING.findall(head)) != len(lengths) + len(codings) or len(codings) > 1 or len(set(lengths)) > 1:
        raise Unclear("a length that readers could take differently")
    return bool(codings), int(lengths[0]) if lengths else None


def whole_request(data: bytes) -> bytes | None:
    """Method and target, as received, if this is exactly one request that asks for nothing but a response."""
    found = _REQUEST_USUAL(data)
    if found is None:
        return None
    line, length = found.groups()
    return line if found.end() + int(length or 0) == len(data) else None


def whole_response(data: bytes) -> int:
    """The status if this is exactly the final response to such a request; else 0."""
    found = _RESPONSE_USUAL(data)
    if found is None:
        return 0
    code, length = found.groups()
    if code in _BODILESS:
        length = b"0"
    return int(code) if length and found.end() + int(length) == len(data) else 0


def usual_request(data: bytes) -> RequestHead | None:
    """The head with which `data` begins; None unless it is complete and one that `whole_request` takes."""
    found = _REQUEST_USUAL(data)
    if found is None:
        return None
    line, length = found.groups()
    method, _, target = line.partition(b" ")
    head = data[: found.end()]
    return RequestHead(method.decode("ascii"), target, "1.1", head, False, False, False, int(length or 0))


def _parse_request(head: bytes) -> RequestHead:
    usual = usual_request(head)
    if usual is not None:
        return usual
    found = _REQUEST.match(head)
    if found is None:
        raise NotHttp("no request line")
    method, target, version = found.groups()
    lower = head.lower()
    plain = _plain(head)
    chunked, length = _framing(head, lower)
    if chunked and (length is not None or version == b"1.0"):
        raise Unclear("chunks, and a length or a version that knows none")
    if not plain and (chunked or (length is not None and b"\r" in head)):
        raise UnclearLines("a body after lines that end in more than one way")
    return RequestHead(
        method=method.decode("ascii"),
        target=target,
        version=version.decode("ascii"),
        fields=head,
        upgrade=method == b"CONNECT" or (b"\nupgrade:" in lower and b"upgrade" in _connection(head)),
        expect_continue=b"\nexpect:" in lower and _EXPECT.search(head) is not None,
        chunked=chunked,
        length=length or 0,
        plain=plain,
    )


def _parse_response(head: bytes) -> ResponseHead:
    usual = _RESPONSE_USUAL(head)
    if usual is not None:
        code, size = usual.groups()
        return ResponseHead(int(code), head, False, int(size) if size else None, True)
    found = _RESPONSE.match(head)
    if found is None:
        raise NotHttp("no status line")
    plain = _plain(head)
    lower = head.lower()
    if b"identity" in lower:
        lower = _IDENTITY.sub(b"", lower)  # old services say so that there is no coding
    chunked, length = _framing(lower, lower)
    if chunked and (length is not None or found[1] == b"1.0"):
        # chunks take precedence over a length (RFC 9112, 6.3)
        plain = False
        length = None
    return ResponseHead(int(found[2]), head, chunked, length, plain)


_recent_request = lru_cache(maxsize=256)(_parse_request)
_recent_response = lru_cache(maxsize=256)(_parse_response)


def parse_request(head: bytes) -> RequestHead:
    """The request whose head, blank line included, is `head`. Raises NotHttp. Caches recent heads, since clients repeat
    them.
    """
    return _recent_request(head) if len(head) <= _REMEMBERED else _parse_request(head)


def parse_response(head: bytes) -> ResponseHead:
    """The response whose head, blank line included, is `head`. Raises NotHttp."""
    return _recent_response(head) if len(head) <= _REMEMBERED else _parse_response(head)


def end_of_sender(data: bytes, position: int) -> int:
    """Where the header ends by which a load balancer says who its client is (HAProxy's PROXY protocol). `position` if
    there is none; more than there is if it goes on.
    """
    if found := _SENDER.match(data, position):
        return found.end()
    if not _BINARY_SENDER.startswith(data[position : position + len(_BINARY_SENDER)]):
        return position
    size = data[position + 10 : position + 12]
    return position + 12 + int.from_bytes(size, "big") if len(size) == 2 else len(data) + 1


def may_begin_request(part: bytes) -> bool:
    """Whether bytes without a complete head may still become a request."""
    if b"\n" in part:
        return _REQUEST.match(part) is not None
    method = part.partition(b" ")[0].rstrip(b"\r")
    return _METHOD.fullmatch(method) is not None


def begins_request(part: bytes) -> bool:
    """Whether more is sure to follow such bytes. If not, they must not be held: they may be a word of another protocol,
    whose client waits for an answer.
    """
    method, space, rest = part.partition(b" ")
    if space:
        return b"\n" in part or method in _KNOWN or rest[:1] in (b"/", b"*")
    return any(known.startswith(method) for known in _KNOWN)
