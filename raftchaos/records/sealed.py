"""How bytes stand in the files that are believed only after every check.

A file begins with a line that names its kind and version. Then comes one record (a sealed file), or one after the other
(a log). A record is the length of its body, the checksum of the body, the checksum of these two, and the body. Without
the second checksum, damage to a length inside a log looks like an incomplete last record, and what follows would be
lost.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from typing import Final

_HEAD: Final = struct.Struct("<II")
_CHECK: Final = struct.Struct("<I")
_BODY: Final = _HEAD.size + _CHECK.size
_ZEROS: Final = 16  # this many at the end of the file are no part of a record that is damaged otherwise
_SECTOR: Final = 512  # bytes that a disk writes wholly or not at all


def record(body: bytes) -> bytes:
    """The body with its head."""
    head = _HEAD.pack(len(body), zlib.crc32(body))
    return head + _CHECK.pack(zlib.crc32(head)) + body


def records(data: bytes, start: int) -> Iterator[tuple[int, bytes]]:
    """The body of each whole record, and where it ends in the file; `data` is all that the file holds from `start` on.

    Ends before an incomplete last record, which a process or a machine that died has left. Raises ValueError for any
    other damage.
    """
    size, at = len(data), 0
    arrived = len(data.rstrip(b"\0"))
    zeros_from = max(size - _ZEROS, (start + size - 1) // _SECTOR * _SECTOR - start)
    while at < size:
        end = body_at = at + _BODY
        head = data[at : at + _HEAD.size]
        if body_at <= size and _CHECK.unpack_from(data, at + _HEAD.size)[0] == zlib.crc32(head):
            length, checksum = _HEAD.unpack(head)
            end += length
            body = data[body_at:end]
            if end <= size and zlib.crc32(body) == checksum:
                yield start + end, body
                at = end
                continue
        # A file system may give a file its new size before the bytes: after a power cut they are zeros.
        never_arrived = arrived <= at or (arrived < end and arrived <= zeros_from)
        if end <= size and not never_arrived:
            what = "the head of the record" if end == body_at else "the record"
            raise ValueError(f"{what} at byte {start + at} does not match its checksum")
        return


def seal(kind: bytes, body: bytes) -> bytes:
    """A file that `unseal` believes. `kind` is its first line."""
    return kind + record(body)


def unseal(kind: bytes, data: bytes) -> bytes:
    """The body of a sealed file. Raises ValueError that says what is wrong with it."""
    at = len(kind)
    if data[:at] != kind:
        raise ValueError(f"it begins with {data[:at]!r}, expected {kind!r}")
    head, body = data[at : at + _HEAD.size], data[at + _BODY :]
    if len(data) < at + _BODY or _CHECK.unpack_from(data, at + _HEAD.size)[0] != zlib.crc32(head):
        raise ValueError("its head is cut off, or does not match its checksum")
    length, checksum = _HEAD.unpack(head)
    if len(body) != length:
        raise ValueError(f"it holds {len(body)} bytes after its head, expected {length}: it is cut off or grew")
    if zlib.crc32(body) != checksum:
        raise ValueError("its checksum does not match its content")
    return body
