"""Incremental parsers and encoders for version 3 of PostgreSQL's frontend/backend protocol.

The parsers, called *readers*, find message boundaries. They skip the contents of messages, except for the start of each
statement from the client and the errors from the server. See
https://www.postgresql.org/docs/current/protocol-message-formats.html.

The *frontend* is the client, and the *backend* is the server.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from msgspec import Struct

from raftchaos.proxy.protocols.postgres.message_types import BackendType, FrontendType
from raftchaos.proxy.protocols.request_response import ProtocolError, RequestFragment
from raftchaos.proxy.results.calls import ConstraintKind, ConstraintViolation, DatabaseLogin

MAX_PARSED_BYTES: Final = 4 * 1024
"""The number of leading bytes of a message that are parsed, enough for the start of a statement."""
_MAX_WHOLE_QUERY_BYTES: Final = 256 * 1024
_MAX_MESSAGE_BYTES: Final = 1 << 30
_MAX_BUFFERED_ERROR_BYTES: Final = 64 * 1024
_FRONTEND_TYPES: Final = b"BCDEFHPQSXcdfp"
_TYPES_WITH_PARSED_BODY: Final = (b"", FrontendType.QUERY, FrontendType.PARSE, FrontendType.BIND)
"""A startup message has no type byte."""
_ERROR_RESPONSE_TYPE: Final = ord("E")
_CONSTRAINT_KIND_BY_SQLSTATE: Final = {
    b"23001": ConstraintKind.FOREIGN_KEY,  # It is declared with RESTRICT.
    b"23502": ConstraintKind.NOT_NULL,
    b"23503": ConstraintKind.FOREIGN_KEY,
    b"23505": ConstraintKind.UNIQUE,
    b"23514": ConstraintKind.CHECK,
    b"23P01": ConstraintKind.EXCLUSION,
}
_VERSION_BYTES: Final = 4
_MAX_NAME_BYTES: Final = 63
_LENGTH_BYTES: Final = 4
# A header is the type byte and the length field. The length includes the length field but not the type byte.
HEADER_BYTES: Final = 5
BACKEND_TYPES: Final = b"123ACDEGHIKNRSTVWZcdnstv"
READY_FOR_QUERY_HEADER: Final = b"Z\0\0\0\5"
"""A ReadyForQuery message without its last byte, the transaction status."""


class FrontendMessage(NamedTuple):
    """The start of a message from the client."""

    kind: bytes
    """The type byte. It is b"" for the messages that open a connection, because they have no type byte."""
    body: bytes
    """The start of the body. It may be empty for types whose body is not needed."""
    whole_query: bytes | None = None
    """The whole text of a Query, if the reader was asked to keep it and it is not too long."""


class FrontendReader:
    """Splits a client's byte stream into message fragments."""

    __slots__ = ("_awaits_startup", "buffer", "keeps_whole_queries", "max_parsed_bytes", "remaining_bytes")

    def __init__(self) -> None:
        self._awaits_startup = True
        self.keeps_whole_queries = False
        """Whether `feed` waits for the end of a Query, and sets `FrontendMessage.whole_query`."""
        self.max_parsed_bytes = MAX_PARSED_BYTES
        """How much of the body of a Query, a Parse or a Bind `feed` waits for and returns."""
        self.buffer = b""
        """The incomplete start of a message."""
        self.remaining_bytes = 0
        """The number of bytes of the current message that have not been yielded yet."""

    def read_complete_messages(self, data: bytes) -> list[tuple[bytes, bytes]] | None:
        """Return the type and the start of the body of each message in `data`, or None if `feed` is needed instead.

        This shortcut is three times as fast as `feed`, but works only after startup and only if `data` consists of
        whole messages. It omits Describe, Execute, Flush and CopyData messages, because the caller does not need them.
        """
        if self._awaits_startup or self.remaining_bytes or self.buffer:
            return None
        offset = 0
        size = len(data)
        messages = []
        while offset + HEADER_BYTES <= size:
            body_start = offset + HEADER_BYTES
            end = offset + 1 + int.from_bytes(data[offset + 1 : body_start], "big")
            if data[offset] not in b"DEHd":  # Describe, Execute, Flush and CopyData
                body_end = end if end - offset < MAX_PARSED_BYTES else offset + MAX_PARSED_BYTES
                messages.append((data[offset : offset + 1], data[body_start:body_end]))
            offset = end
        return messages if offset == size else None

    def feed(self, data: bytes) -> Iterator[RequestFragment]:
        """Yield the fragments of `data`, or raise `ProtocolError` if it is malformed."""
        data = self.buffer + data
        self.buffer = b""
        offset = 0
        while offset < len(data):
            start = offset
            message = None
            if not self.remaining_bytes:
                header_size = _LENGTH_BYTES if self._awaits_startup else HEADER_BYTES
                kind = b"" if self._awaits_startup else data[offset : offset + 1]
                size = 0
                if len(data) >= offset + header_size:
                    size = len(kind) + _read_length(data, offset + len(kind))
                if kind not in _FRONTEND_TYPES:
                    raise ProtocolError
                body_bytes = self.max_parsed_bytes if kind else MAX_PARSED_BYTES
                needed_bytes = min(size, header_size + body_bytes) if kind in _TYPES_WITH_PARSED_BODY else header_size
                is_kept = self.keeps_whole_queries and kind == FrontendType.QUERY and size <= _MAX_WHOLE_QUERY_BYTES
                if not size or len(data) < offset + (size if is_kept else needed_bytes):
                    break
                whole_query = data[offset + header_size : offset + size - 1] if is_kept else None
                message = FrontendMessage(kind, data[offset + header_size : offset + needed_bytes], whole_query)
                self._awaits_startup = self._awaits_startup and not is_startup_message(message)
                self.remaining_bytes = size
            consumed_bytes = min(self.remaining_bytes, len(data) - offset)
            self.remaining_bytes -= consumed_bytes
            offset += consumed_bytes
            yield RequestFragment(data[start:offset], message)
        self.buffer = data[offset:]


class BackendFragment(Struct, frozen=True):
    """Consecutive bytes from the server."""

    data: bytes
    is_error: bool
    """Whether the bytes are exactly one ErrorResponse. An oversized error is treated as ordinary data."""


class BackendReader:
    """Splits a server's byte stream into error messages and other data. Only errors are buffered until complete."""

    __slots__ = ("_remaining_bytes", "buffer")

    def __init__(self) -> None:
        self._remaining_bytes = 0
        self.buffer = b""
        """An incomplete message header or ErrorResponse."""

    @property
    def at_message_boundary(self) -> bool:
        """Whether the next byte starts a message."""
        return not (self._remaining_bytes or self.buffer)

    def feed(self, data: bytes) -> Iterator[BackendFragment]:
        """Yield the fragments of `data`, or raise `ProtocolError` if it is malformed."""
        data = self.buffer + data
        self.buffer = b""
        start = offset = 0
        while offset < len(data):
            is_error = False
            if not self._remaining_bytes:
                if data[offset] not in BACKEND_TYPES:
                    raise ProtocolError
                size = 1 + _read_length(data, offset + 1) if len(data) >= offset + HEADER_BYTES else 0
                is_error = data[offset] == _ERROR_RESPONSE_TYPE and size <= _MAX_BUFFERED_ERROR_BYTES
                if not size or (is_error and len(data) < offset + size):
                    break
                self._remaining_bytes = size
            if is_error and offset > start:
                yield BackendFragment(data[start:offset], False)
                start = offset
            consumed_bytes = min(self._remaining_bytes, len(data) - offset)
            self._remaining_bytes -= consumed_bytes
            offset += consumed_bytes
            if is_error:
                yield BackendFragment(data[start:offset], True)
                start = offset
        if offset > start:
            yield BackendFragment(data[start:offset], False)
        self.buffer = data[offset:]


def _read_length(data: bytes, offset: int) -> int:
    length = int.from_bytes(data[offset : offset + _LENGTH_BYTES], "big")
    if not _LENGTH_BYTES <= length <= _MAX_MESSAGE_BYTES:
        raise ProtocolError
    return length


def is_startup_message(message: FrontendMessage) -> bool:
    """Return whether this is a StartupMessage, as opposed to an SSLRequest or a GSSENCRequest."""
    return message.kind == b"" and message.body[:2] == b"\0\3"


def read_login(startup_message: bytes) -> DatabaseLogin | None:
    """Return the user and the database in the body of a StartupMessage, or None if it names no user."""
    words = startup_message[_VERSION_BYTES:].split(b"\0")[:-1]
    parameters = dict(zip(words[::2], words[1::2], strict=False))
    if not (user := parameters.get(b"user")):
        return None
    database = parameters.get(b"database") or user
    return DatabaseLogin(*(name[:_MAX_NAME_BYTES].decode(errors="replace") for name in (user, database)))


def read_violation(error: bytes) -> ConstraintViolation | None:
    """Return the constraint that an ErrorResponse reports, or None for any other error. The message may be cut off."""
    fields = {field[:1]: field[1:] for field in error[HEADER_BYTES:].split(b"\0")[:-1]}
    kind = _CONSTRAINT_KIND_BY_SQLSTATE.get(fields.get(b"C", b""))
    name = fields.get(b"n", b"")[:_MAX_NAME_BYTES].decode(errors="replace")
    return None if kind is None else ConstraintViolation(kind, name)


def encode_error_response(severity: str, code: str, message: str) -> bytes:
    """Return an ErrorResponse with the SQLSTATE `code`."""
    return encode_message(BackendType.ERROR, f"S{severity}\0V{severity}\0C{code}\0M{message}\0\0".encode())


def encode_parameter_status(name: bytes, value: bytes) -> bytes:
    """Return a ParameterStatus message."""
    return encode_message(BackendType.PARAMETER_STATUS, name + b"\0" + value + b"\0")


def encode_parse(parameter_types: bytes, sql: bytes) -> bytes:
    """Return a Parse message for the unnamed statement. `parameter_types` must already be encoded."""
    return encode_message(FrontendType.PARSE, b"\0" + sql + b"\0" + parameter_types)


def has_complete_body(message: FrontendMessage) -> bool:
    """Return whether the message is short enough that the reader has kept its entire body."""
    return len(message.body) < MAX_PARSED_BYTES


def encode_query(sql: bytes) -> bytes:
    """Return a Query message."""
    return encode_message(FrontendType.QUERY, sql + b"\0")


def encode_bind(portal: bytes, statement: bytes) -> bytes:
    """Return a Bind message for a prepared statement without parameters."""
    zero_counts = bytes(6)  # No parameter formats, no parameters and no result formats
    return encode_message(FrontendType.BIND, portal + b"\0" + statement + b"\0" + zero_counts)


def encode_execute(portal: bytes) -> bytes:
    """Return an Execute message that asks for all rows."""
    return encode_message(FrontendType.EXECUTE, portal + b"\0" + bytes(4))


def encode_named_execution(name: bytes, sql: bytes) -> bytes:
    """Return Close, Parse, Bind, Execute and two more Close messages, which run a statement and leave nothing of it.

    The first Close removes what an earlier execution has left if it was cancelled.
    """
    close_statement = encode_message(FrontendType.CLOSE, b"S" + name + b"\0")
    parse = encode_message(FrontendType.PARSE, name + b"\0" + sql + b"\0" + bytes(2))
    close_portal = encode_message(FrontendType.CLOSE, b"P" + name + b"\0")
    return close_statement + parse + encode_bind(name, name) + encode_execute(name) + close_portal + close_statement


def encode_message(kind: bytes, body: bytes) -> bytes:
    """Return a message with this type byte and body."""
    return kind + (_LENGTH_BYTES + len(body)).to_bytes(_LENGTH_BYTES, "big") + body
