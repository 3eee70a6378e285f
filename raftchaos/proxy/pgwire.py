"""PostgreSQL's protocol, version 3, as far as it tells where messages end and what a client asks. Pure.

https://www.postgresql.org/docs/current/protocol-message-formats.html
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftchaos.proxy.spoken import Piece, Unreadable

_TEXT: Final = 4 * 1024
"""Bytes that are read of a message: the beginning of a statement."""
_LONGEST: Final = 1 << 30
_ERROR: Final = 64 * 1024  # bytes of an error that are waited for
_ASKS: Final = b"BCDEFHPQSXcdfp"
_READ: Final = (b"", b"Q", b"P", b"B")
_SAYS: Final = b"123ACDEGHIKNRSTVWZcdnstv"
READY: Final = b"Z\0\0\0\5"
"""Before the last byte of what a server says when it waits for the client."""


class Message(NamedTuple):
    """The beginning of what a client says."""

    kind: bytes
    """Its letter; b"" for the first one, which has none."""
    text: bytes
    """What follows its length, of the kinds that ask for something."""


class AskedReader:
    """Cuts what a client sends into pieces of messages."""

    __slots__ = ("_starts", "left", "part")

    def __init__(self) -> None:
        self._starts = True
        self.part = b""
        """What has come of the beginning of a message."""
        self.left = 0
        """Bytes of the present message that are still to come."""

    def skim(self, data: bytes) -> list[tuple[bytes, bytes]] | None:
        """Kind and text of the messages that mean something to a follower, if these are whole messages and nothing
        before them is open; else None. A third of the time of `feed`."""
        if self._starts or self.left or self.part:
            return None
        at = 0
        size = len(data)
        found = []
        while at + 5 <= size:
            end = at + 1 + int.from_bytes(data[at + 1 : at + 5], "big")
            if data[at] not in b"DEHd":
                found.append((data[at : at + 1], data[at + 5 : end if end - at < _TEXT else at + _TEXT]))
            at = end
        return found if at == size else None

    def feed(self, data: bytes) -> Iterator[Piece]:
        """Raises Unreadable."""
        data = self.part + data
        self.part = b""
        at = 0
        while at < len(data):
            begin = at
            message = None
            if not self.left:
                head = 4 if self._starts else 5
                kind = b"" if self._starts else data[at : at + 1]
                size = head - 4 + _length(data, at + head - 4) if len(data) >= at + head else 0
                if kind not in _ASKS:
                    raise Unreadable
                wanted = min(size, head + _TEXT) if kind in _READ else head
                if not size or len(data) < at + wanted:
                    break
                message = Message(kind, data[at + head : at + wanted])
                self._starts = self._starts and not is_start(message)
                self.left = size
            taken = min(self.left, len(data) - at)
            self.left -= taken
            at += taken
            yield Piece(data[begin:at], message)
        self.part = data[at:]


class SaidPiece(NamedTuple):
    """Bytes from a server."""

    data: bytes
    is_error: bool
    """They are one whole error; else none is in them."""


class SaidReader:
    """Cuts what a server sends into pieces of messages. Only errors are waited for."""

    __slots__ = ("_left", "part")

    def __init__(self) -> None:
        self._left = 0
        self.part = b""
        """What has come of the beginning of a message, or of an error."""

    @property
    def rests(self) -> bool:
        """Whether the next byte begins a message."""
        return not (self._left or self.part)

    def feed(self, data: bytes) -> Iterator[SaidPiece]:
        """Raises Unreadable."""
        data = self.part + data
        self.part = b""
        begin = at = 0
        while at < len(data):
            is_error = False
            if not self._left:
                if data[at] not in _SAYS:
                    raise Unreadable
                size = 1 + _length(data, at + 1) if len(data) >= at + 5 else 0
                is_error = data[at] == 0x45 and size <= _ERROR  # E
                if not size or (is_error and len(data) < at + size):
                    break
                self._left = size
            if is_error and at > begin:
                yield SaidPiece(data[begin:at], False)
                begin = at
            taken = min(self._left, len(data) - at)
            self._left -= taken
            at += taken
            if is_error:
                yield SaidPiece(data[begin:at], True)
                begin = at
        if at > begin:
            yield SaidPiece(data[begin:at], False)
        self.part = data[at:]


def _length(data: bytes, at: int) -> int:
    found = int.from_bytes(data[at : at + 4], "big")
    if not 4 <= found <= _LONGEST:
        raise Unreadable
    return found


def is_start(message: Message) -> bool:
    """Whether a client begins a session with this; before, it may ask for encryption."""
    return message.kind == b"" and message.text[:2] == b"\0\3"


def error(severity: str, code: str, words: str) -> bytes:
    """A whole ErrorResponse."""
    body = f"S{severity}\0V{severity}\0C{code}\0M{words}\0\0".encode()
    return b"E" + (4 + len(body)).to_bytes(4, "big") + body


def status(name: bytes, value: bytes) -> bytes:
    """A whole ParameterStatus."""
    return b"S" + (6 + len(name) + len(value)).to_bytes(4, "big") + name + b"\0" + value + b"\0"


def parse(rest: bytes, text: bytes) -> bytes:
    """A whole Parse of the unnamed statement with this text; `rest` is what follows the text."""
    return b"P" + (6 + len(text) + len(rest)).to_bytes(4, "big") + b"\0" + text + b"\0" + rest


def is_whole(message: Message) -> bool:
    """Whether nothing is missing of its text."""
    return len(message.text) < _TEXT


def query(text: bytes) -> bytes:
    """A whole Query with this statement."""
    return b"Q" + (5 + len(text)).to_bytes(4, "big") + text + b"\0"


def bind(portal: bytes, statement: bytes) -> bytes:
    """A whole Bind of a prepared statement, without parameters."""
    body = portal + b"\0" + statement + b"\0" + bytes(6)
    return b"B" + (4 + len(body)).to_bytes(4, "big") + body
