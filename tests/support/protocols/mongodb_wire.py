"""Builds and reads MongoDB messages without the proxy's codec."""

import struct
import zlib
from compression import zstd
from typing import Any

import bson

SNAPPY = 1
ZLIB = 2
ZSTD = 3


def frame(opcode: int, payload: bytes, message_id: int = 1, response_to: int = 0) -> bytes:
    return struct.pack("<iiii", 16 + len(payload), message_id, response_to, opcode) + payload


def message(body: dict[str, Any], flags: int = 0, message_id: int = 1, response_to: int = 0) -> bytes:
    """Return an OP_MSG."""
    return frame(2013, struct.pack("<IB", flags, 0) + bson.encode(body), message_id, response_to)


def reply(body: dict[str, Any], flags: int = 0, message_id: int = 7, response_to: int = 1) -> bytes:
    """Return an OP_MSG that by default responds to a default `message`."""
    return message(body, flags, message_id, response_to)


def compressed(original: bytes, compressor: int = ZLIB) -> bytes:
    """Return an OP_COMPRESSED with the content of an OP_MSG. That of snappy has only the right header."""
    _, message_id, response_to, opcode = struct.unpack_from("<iiii", original)
    header = struct.pack("<iiB", opcode, len(original) - 16, compressor)
    compress = zstd.compress if compressor == ZSTD else zlib.compress
    return frame(2012, header + compress(original[16:]), message_id, response_to)


def bodies(stream: bytes) -> list[dict[str, Any]]:
    """Return the bodies of the OP_MSG messages in a stream."""
    documents: list[dict[str, Any]] = []
    while stream:
        size = int.from_bytes(stream[:4], "little")
        documents.append(bson.decode(stream[21:size]))
        stream = stream[size:]
    return documents
