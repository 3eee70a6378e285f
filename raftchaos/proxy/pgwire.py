"""Incremental parsers and encoders for version 3 of PostgreSQL's frontend/backend protocol.

The parsers find message boundaries, and read only the start of a client's statements and the server's errors. See
https://www.postgresql.org/docs/current/protocol-message-formats.html.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftchaos.proxy.spoken import Piece, Unreadable

_TEXT: Final = 4 * 1024
"""The number of bytes that are read of a message, which covers the start of its statement."""
_LONGEST: Final = 1 << 30
_ERROR: Final = 64 * 1024
_ASKS: Final = b"BCDEFHPQSXcdfp"
_READ: Final = (b"", b"Q", b"P", b"B")  # The untyped first messages, Query, Parse and Bind
_ERROR_RESPONSE_TYPE: Final = ord("E")
_LENGTH_BYTES: Final = 4
_HEADER_BYTES: Final = 5  # The type and the length, which includes itself but not the type.
_SAYS: Final = b"123ACDEGHIKNRSTVWZcdnstv"
READY: Final = b"Z\0\0\0\5"
"""A ReadyForQuery message without its last byte, the transaction status."""


class Message(NamedTuple):
    """The start of a message from the client."""

    kind: bytes
    """The type byte, or b"" for the messages that open a connection, which have none."""
    text: bytes
    """The start of the body. It may be empty for types whose body is not needed."""


class AskedReader:
    """Splits a client's byte stream into message fragments."""

    __slots__ = ("_starts", "left", "part")

    def __init__(self) -> None:
        self._starts = True
        self.part = b""
        """The incomplete start of a message."""
        self.left = 0
        """The number of bytes that are missing from the current message."""

    def skim(self, data: bytes) -> list[tuple[bytes, bytes]] | None:
        """Return the type and body of each relevant message, or None unless `data` is a series of complete messages.

        This shortcut is three times as fast as `feed`.
        """
        if self._starts or self.left or self.part:
            return None
        offset = 0
        size = len(data)
        messages = []
        while offset + _HEADER_BYTES <= size:
            body_start = offset + _HEADER_BYTES
            end = offset + 1 + int.from_bytes(data[offset + 1 : body_start], "big")
            if data[offset] not in b"DEHd":  # Describe, Execute, Flush and CopyData do not affect the filter.
                body_end = end if end - offset < _TEXT else offset + _TEXT
                messages.append((data[offset : offset + 1], data[body_start:body_end]))
            offset = end
        return messages if offset == size else None

    def feed(self, data: bytes) -> Iterator[Piece]:
        """Yield the fragments of `data`, or raise `ProtocolError` if it is malformed."""
        data = self.part + data
        self.part = b""
        offset = 0
        while offset < len(data):
            start = offset
            message = None
            if not self.left:
                header_size = _LENGTH_BYTES if self._starts else _HEADER_BYTES
                kind = b"" if self._starts else data[offset : offset + 1]
                size = 0
                if len(data) >= offset + header_size:
                    size = len(kind) + _length(data, offset + len(kind))
                if kind not in _ASKS:
                    raise Unreadable
                needed = min(size, header_size + _TEXT) if kind in _READ else header_size
                if not size or len(data) < offset + needed:
                    break
                message = Message(kind, data[offset + header_size : offset + needed])
                self._starts = self._starts and not is_start(message)
                self.left = size
            consumed = min(self.left, len(data) - offset)
            self.left -= consumed
            offset += consumed
            yield Piece(data[start:offset], message)
        self.part = data[offset:]


class SaidPiece(NamedTuple):
    """Consecutive bytes from the server."""

    data: bytes
    is_error: bool
    """Whether the bytes are exactly one ErrorResponse. Other fragments contain none, unless it is oversized."""


class SaidReader:
    """Splits a server's byte stream into complete errors and everything else, which is not buffered."""

    __slots__ = ("_left", "part")

    def __init__(self) -> None:
        self._left = 0
        self.part = b""
        """An incomplete message header or ErrorResponse."""

    @property
    def rests(self) -> bool:
        """Whether the next byte starts a message."""
        return not (self._left or self.part)

    def feed(self, data: bytes) -> Iterator[SaidPiece]:
        """Yield the fragments of `data`, or raise `ProtocolError` if it is malformed."""
        data = self.part + data
        self.part = b""
        start = offset = 0
        while offset < len(data):
            is_error = False
            if not self._left:
                if data[offset] not in _SAYS:
                    raise Unreadable
                size = 1 + _length(data, offset + 1) if len(data) >= offset + _HEADER_BYTES else 0
                is_error = data[offset] == _ERROR_RESPONSE_TYPE and size <= _ERROR
                if not size or (is_error and len(data) < offset + size):
                    break
                self._left = size
            if is_error and offset > start:
                yield SaidPiece(data[start:offset], False)
                start = offset
            consumed = min(self._left, len(data) - offset)
            self._left -= consumed
            offset += consumed
            if is_error:
                yield SaidPiece(data[start:offset], True)
                start = offset
        if offset > start:
            yield SaidPiece(data[start:offset], False)
        self.part = data[offset:]


def _length(data: bytes, offset: int) -> int:
    length = int.from_bytes(data[offset : offset + _LENGTH_BYTES], "big")
    if not _LENGTH_BYTES <= length <= _LONGEST:
        raise Unreadable
    return length


def is_start(message: Message) -> bool:
    """Return whether this is a StartupMessage, as opposed to a request for encryption that may precede it."""
    return message.kind == b"" and message.text[:2] == b"\0\3"


def error(severity: str, code: str, message: str) -> bytes:
    """Return an ErrorResponse with the SQLSTATE `code`."""
    return _encode_message(b"E", f"S{severity}\0V{severity}\0C{code}\0M{message}\0\0".encode())


def status(name: bytes, value: bytes) -> bytes:
    """Return a ParameterStatus message."""
    return _encode_message(b"S", name + b"\0" + value + b"\0")


def parse(parameter_types: bytes, sql: bytes) -> bytes:
    """Return a Parse message for the unnamed statement. `parameter_types` must already be encoded."""
    return _encode_message(b"P", b"\0" + sql + b"\0" + parameter_types)


def is_whole(message: Message) -> bool:
    """Return whether the message is short enough that the reader has kept its entire body."""
    return len(message.text) < _TEXT


def query(sql: bytes) -> bytes:
    """Return a Query message."""
    return _encode_message(b"Q", sql + b"\0")


def bind(portal: bytes, statement: bytes) -> bytes:
    """Return a Bind message for a prepared statement without parameters."""
    zero_counts = bytes(6)  # No parameter formats, no parameters and no result formats
    return _encode_message(b"B", portal + b"\0" + statement + b"\0" + zero_counts)


def _encode_message(kind: bytes, body: bytes) -> bytes:
    return kind + (_LENGTH_BYTES + len(body)).to_bytes(_LENGTH_BYTES, "big") + body
