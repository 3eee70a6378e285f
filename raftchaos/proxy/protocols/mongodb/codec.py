"""Framing for MongoDB's wire protocol, and access to the BSON documents in its messages.

The *body* is the document that holds a command or its reply. BSON is handled by the package `bson` of pymongo, which is
optional and is imported on first use.
"""

import functools
import logging
import re
import struct
import zlib
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, NamedTuple

lazy import bson

from raftchaos.common import zstandard
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.results.coverage import MissCause

Document = Mapping[str, Any]

OP_REPLY: Final = 1
OP_QUERY: Final = 2004
OP_COMPRESSED: Final = 2012
OP_MSG: Final = 2013

MORE_TO_COME: Final = 1 << 1
"""The flag of a request that gets no reply, or of a reply that is followed by another one."""
EXHAUST_ALLOWED: Final = 1 << 16
"""The flag of a request that may get a stream of replies."""
_CHECKSUM_PRESENT: Final = 1 << 0
_CHECKSUM_BYTES: Final = 4

HEADER: Final = struct.Struct("<iiii")
"""The size of a message, its ID, the ID of the message to which it responds, and its opcode."""
FIRST_REQUEST: Final = re.compile(rb"..\0\0....\0\0\0\0[\xd4\xdd]\x07\0\0", re.DOTALL)
"""The header of an OP_QUERY or OP_MSG request of less than 64 KiB, with which every connection begins."""
INSPECTED_BYTES: Final = 64 * 1024
"""How much of a message is read if no fault needs it. A hello that lists the maximum of 50 members fits into it."""
MISSING_BSON: Final = "the package pymongo is not installed; install it with: pip install 'raftchaos[mongodb]'"

_MAX_MESSAGE_BYTES: Final = 64 * 1024 * 1024  # Servers accept 48 MB.
_COMPRESSION_HEADER: Final = struct.Struct("<iiB")  # The original opcode, the original size, and the compressor.
_NO_COMPRESSOR: Final = 0
_ZLIB_COMPRESSOR: Final = 2
_ZSTD_COMPRESSOR: Final = 3
_MIN_COMPRESSED_FRAGMENT_BYTES: Final = HEADER.size + _COMPRESSION_HEADER.size + zstandard.MAX_FIRST_BLOCK_BYTES
"""With less of a message in zstd, even its flags may be unreadable, and they tell whether a reply will follow."""
_REPLY_PREFIX: Final = struct.Struct("<iqii")  # Flags, cursor ID, first position, and number of documents.
_QUERY_LIMITS_BYTES: Final = 8  # The numbers of documents to skip and to return.
_QUERY_WRAPPER: Final = b"\x03$query\0"
_BODY_SECTION: Final = b"\0"
_SEQUENCE_SECTION: Final = b"\1"
_INT32_BYTES: Final = 4
_MAX_SECTIONS: Final = 16  # No command has more than three.

log = logging.getLogger("raftchaos.proxy")


class MessageSplitter:
    """Splits a stream into fragments. It buffers no more of a message than it takes to read `bytes_needed` bytes."""

    __slots__ = ("_bytes_needed", "buffer", "remaining_bytes")

    def __init__(self, bytes_needed: Callable[[], int]) -> None:
        """Create a splitter whose first fragments have at least `bytes_needed()` bytes, or are whole messages."""
        self._bytes_needed = bytes_needed
        self.buffer = b""
        """The start of a message, while it is too short to be a first fragment."""
        self.remaining_bytes = 0
        """The number of bytes of the current message that follow the latest fragment."""

    def feed(self, data: bytes) -> Iterator[tuple[bytes, bool]]:
        """Yield each fragment, and whether it is the first of its message.

        Raises:
            ProtocolError: The size of a message is invalid.
        """
        data = self.buffer + data
        self.buffer = b""
        position = 0
        while position < len(data):
            available = len(data) - position
            is_first = not self.remaining_bytes
            if is_first:
                if available < HEADER.size:
                    break
                size, _, _, opcode = HEADER.unpack_from(data, position)
                if not HEADER.size < size <= _MAX_MESSAGE_BYTES:
                    raise ProtocolError
                bytes_needed = self._bytes_needed()
                if opcode == OP_COMPRESSED:
                    bytes_needed = max(bytes_needed, _MIN_COMPRESSED_FRAGMENT_BYTES)
                if available < min(size, bytes_needed):
                    break
                self.remaining_bytes = size
            fragment = data[position : position + self.remaining_bytes]
            position += len(fragment)
            self.remaining_bytes -= len(fragment)
            yield fragment, is_first
        self.buffer = data[position:]


class Message(NamedTuple):
    """A message, as far as its first fragment reveals it."""

    id: int
    response_to: int
    opcode: int
    """The opcode, or for a compressed message that of its content."""
    flags: int = 0
    """The flags of an OP_MSG, and 0 for other opcodes."""
    body: bytes = b""
    """The encoded body. Unless `is_complete` is true, it may be truncated or empty."""
    sequences: tuple[bytes, ...] = ()
    """The document sequences of an OP_MSG. Each is a name that ends in a zero byte, followed by encoded documents."""
    is_complete: bool = True


def parse_message(fragment: bytes, max_bytes: int) -> Message:
    """Parse the first fragment of a message. A compressed message is expanded to at most `max_bytes`.

    Raises:
        ProtocolError: The message is malformed, or has an opcode or a compressor that the proxy does not know.
    """
    size, message_id, response_to, opcode = HEADER.unpack_from(fragment)
    payload = fragment[HEADER.size :]
    payload_size = size - HEADER.size
    if opcode == OP_COMPRESSED:
        opcode, payload_size, payload = _decompress(payload, max_bytes)
    message = Message(message_id, response_to, opcode, is_complete=len(payload) == payload_size)
    if opcode == OP_MSG:
        return _read_sections(message, payload)
    if opcode == OP_REPLY:
        return message._replace(body=_sized_part(payload, _REPLY_PREFIX.size))
    if opcode == OP_QUERY:
        namespace_end = payload.find(b"\0", _INT32_BYTES) + 1
        body = _sized_part(payload, namespace_end + _QUERY_LIMITS_BYTES)
        if body.startswith(_QUERY_WRAPPER, _INT32_BYTES):
            body = _sized_part(body, _INT32_BYTES + len(_QUERY_WRAPPER))
        return message._replace(body=body)
    raise ProtocolError


def _decompress(payload: bytes, max_bytes: int) -> tuple[int, int, bytes]:
    """Return the opcode and the size of the content of an OP_COMPRESSED, and the start of that content."""
    try:
        opcode, size, compressor = _COMPRESSION_HEADER.unpack_from(payload)
        content = payload[_COMPRESSION_HEADER.size :]
        if compressor == _ZLIB_COMPRESSOR:
            content = zlib.decompressobj().decompress(content, max_bytes)
        elif compressor == _ZSTD_COMPRESSOR and zstandard.is_available():
            content = zstandard.ZstandardStream().decompress_start(content, max_bytes)
        elif compressor != _NO_COMPRESSOR:
            raise ProtocolError(MissCause.COMPRESSION)
    except (struct.error, zlib.error, zstandard.ZstandardError) as error:
        raise ProtocolError from error
    return opcode, size, content


def _read_sections(message: Message, payload: bytes) -> Message:
    flags = _int32(payload, 0)
    has_checksum = flags & _CHECKSUM_PRESENT and message.is_complete
    end = len(payload) - _CHECKSUM_BYTES if has_checksum else len(payload)
    body = b""
    sequences: list[bytes] = []
    position = _INT32_BYTES
    while position + _INT32_BYTES < end:
        kind = payload[position : position + 1]
        section = _sized_part(payload, position + 1)
        if kind == _BODY_SECTION and not body:
            body = section
        elif kind == _SEQUENCE_SECTION and len(sequences) < _MAX_SECTIONS:
            sequences.append(section[_INT32_BYTES:])
        else:
            raise ProtocolError
        position += 1 + len(section)
    return message._replace(flags=flags, body=body, sequences=tuple(sequences))


def _sized_part(data: bytes, start: int) -> bytes:
    """Return the available bytes of a document or section, which begins with its own size."""
    size = _int32(data, start)
    if size <= _INT32_BYTES:
        raise ProtocolError
    return data[start : start + size]


def _int32(data: bytes, start: int) -> int:
    return int.from_bytes(data[start : start + _INT32_BYTES], "little")


def encode_message(message: Message, body: Document) -> bytes:
    """Return an OP_MSG or OP_REPLY with the IDs and flags of `message`, without compression and checksum.

    Raises:
        ProtocolError: The body cannot be encoded.
    """
    if message.opcode == OP_REPLY:
        prefix = _REPLY_PREFIX.pack(0, 0, 0, 1)
    else:
        prefix = (message.flags & ~_CHECKSUM_PRESENT).to_bytes(_INT32_BYTES, "little") + _BODY_SECTION
    payload = prefix + encode(body)
    return HEADER.pack(HEADER.size + len(payload), message.id, message.response_to, message.opcode) + payload


def encode_request(message: Message) -> bytes:
    """Return a complete OP_MSG with its own body and sequences, without flags and compression."""
    sections = [_BODY_SECTION + message.body]
    for sequence in message.sequences:
        size = _INT32_BYTES + len(sequence)
        sections.append(_SEQUENCE_SECTION + size.to_bytes(_INT32_BYTES, "little") + sequence)
    payload = b"".join((bytes(_INT32_BYTES), *sections))
    return HEADER.pack(HEADER.size + len(payload), message.id, message.response_to, OP_MSG) + payload


# ---- BSON


class _Bson(NamedTuple):
    """The parts of the package `bson` that the proxy uses."""

    decode_all: Callable[[bytes], Iterator[Document]]
    encode: Callable[[Document], bytes]
    errors: tuple[type[Exception], ...]


@functools.cache
def _import_bson() -> _Bson | None:
    try:
        # With these options, every value that a server accepts can be decoded.
        options: bson.CodecOptions[dict[str, Any]] = bson.CodecOptions(
            unicode_decode_error_handler="replace", datetime_conversion=bson.DatetimeConversion.DATETIME_MS
        )
    except ImportError:
        log.warning("cannot read MongoDB's protocol: %s", MISSING_BSON)
        return None
    errors = (bson.errors.BSONError, RecursionError, ValueError, OverflowError, struct.error)
    return _Bson(functools.partial(bson.decode_iter, codec_options=options), bson.encode, errors)


def has_bson() -> bool:
    """Return whether pymongo is installed. If it is not, all functions below raise `ProtocolError`."""
    return _import_bson() is not None


def decode_all(data: bytes) -> Iterator[Document]:
    """Yield the consecutive documents in `data`, or raise `ProtocolError`."""
    if (bson := _import_bson()) is None:
        raise ProtocolError
    try:
        yield from bson.decode_all(data)
    except bson.errors as error:
        raise ProtocolError from error


def decode(data: bytes) -> Document:
    """Return the document in `data`, or raise `ProtocolError`."""
    for document in decode_all(data):
        return document
    raise ProtocolError


def encode(document: Document) -> bytes:
    """Return a document as BSON, or raise `ProtocolError`."""
    if (bson := _import_bson()) is None:
        raise ProtocolError
    try:
        return bson.encode(document)
    except bson.errors as error:
        raise ProtocolError from error


def subdocument(document: Document, key: str) -> Document:
    """Return the document under a key, or an empty one if the value is missing or has another type."""
    value = document.get(key)
    return value if isinstance(value, dict) else {}
