"""The checksummed layout of stored files, which distinguishes corruption from a torn (partly written) last record.

A file starts with a header line that names its format and version. A *sealed file* then holds one record, and a log
holds a sequence of records. Each record is laid out as:

    body length | CRC-32 of the body | CRC-32 of the first two fields | body

Without the second checksum, a corrupt length in the middle of a log would look like an incomplete last record, and all
later records would be lost silently.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from typing import Final

_RECORD_HEAD: Final = struct.Struct("<II")
_HEAD_CHECKSUM: Final = struct.Struct("<I")
_BODY_OFFSET: Final = _RECORD_HEAD.size + _HEAD_CHECKSUM.size
_TORN_WRITE_ZEROS: Final = 16  # This many zero bytes at the end of a file indicate a torn write rather than corruption.
_SECTOR_BYTES: Final = 512  # A disk writes a sector atomically.


def encode_record(body: bytes) -> bytes:
    """Prefix a body with its length and checksums."""
    head = _RECORD_HEAD.pack(len(body), zlib.crc32(body))
    return head + _HEAD_CHECKSUM.pack(zlib.crc32(head)) + body


def iter_records(data: bytes, start: int) -> Iterator[tuple[int, bytes]]:
    """Yield the end offset in the file and the body of each complete record.

    Iteration stops before an incomplete last record, which a crash of the process or the machine leaves behind.

    Args:
        data: The content of the file from `start` to its end.
        start: The file offset of the first record.

    Raises:
        ValueError: A record is damaged in any other way.
    """
    size = len(data)
    offset = 0
    nonzero_end = len(data.rstrip(b"\0"))
    last_sector_offset = (start + size - 1) // _SECTOR_BYTES * _SECTOR_BYTES - start
    # Trailing zeros indicate a torn write if there are enough of them, or if they fill the last sector.
    torn_write_boundary = max(size - _TORN_WRITE_ZEROS, last_sector_offset)
    while offset < size:
        body_offset = offset + _BODY_OFFSET
        end = body_offset
        head = data[offset : offset + _RECORD_HEAD.size]
        if body_offset <= size and _head_checksum_at(data, offset) == zlib.crc32(head):
            length, checksum = _RECORD_HEAD.unpack(head)
            end += length
            body = data[body_offset:end]
            if end <= size and zlib.crc32(body) == checksum:
                yield start + end, body
                offset = end
                continue
        # A file system may extend a file before it writes the data, which then reads as zeros after a power failure.
        is_all_zeros = nonzero_end <= offset
        ends_in_unwritten_zeros = nonzero_end < end and nonzero_end <= torn_write_boundary
        is_torn_write = is_all_zeros or ends_in_unwritten_zeros
        if end <= size and not is_torn_write:
            damaged_part = "the header of the record" if end == body_offset else "the record"
            raise ValueError(f"{damaged_part} at byte {start + offset} does not match its checksum")
        return


def _head_checksum_at(data: bytes, record_offset: int) -> int:
    """Return the stored checksum of the first two fields of the record at this offset."""
    (checksum,) = _HEAD_CHECKSUM.unpack_from(data, record_offset + _RECORD_HEAD.size)
    return int(checksum)


def seal(header: bytes, body: bytes) -> bytes:
    """Return the content of a sealed file: the header line, followed by the body as one record."""
    return header + encode_record(body)


def unseal(header: bytes, data: bytes) -> bytes:
    """Verify a sealed file and return its body. Raises ValueError, which describes the damage."""
    offset = len(header)
    if data[:offset] != header:
        raise ValueError(f"it begins with {data[:offset]!r}, expected {header!r}")
    head = data[offset : offset + _RECORD_HEAD.size]
    body = data[offset + _BODY_OFFSET :]
    if len(data) < offset + _BODY_OFFSET or _head_checksum_at(data, offset) != zlib.crc32(head):
        raise ValueError("its record header is truncated or does not match its checksum")
    length, checksum = _RECORD_HEAD.unpack(head)
    if len(body) != length:
        raise ValueError(f"its content has {len(body)} bytes instead of {length}: the file was truncated or extended")
    if zlib.crc32(body) != checksum:
        raise ValueError("its checksum does not match its content")
    return body
