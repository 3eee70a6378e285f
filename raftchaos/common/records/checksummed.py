"""The checksummed layout of stored files, which distinguishes corruption from a torn (partly written) last record.

A file starts with the *file header*, a line that names its format and version. A *sealed file* then holds one record,
and a log holds a sequence of records. Each record is laid out as follows. Its first two fields are the *record header*.

    body length | CRC-32 of the body | CRC-32 of the record header | body

Without the second checksum, a corrupt length in the middle of a log would look like an incomplete last record, and all
later records would be lost silently.
"""

import struct
import zlib
from collections.abc import Iterator
from typing import Final

_RECORD_HEADER: Final = struct.Struct("<II")
_RECORD_HEADER_CHECKSUM: Final = struct.Struct("<I")
_BODY_OFFSET: Final = _RECORD_HEADER.size + _RECORD_HEADER_CHECKSUM.size
_TORN_WRITE_ZEROS: Final = 16  # At least this many trailing zero bytes indicate a torn write, not corruption.
_SECTOR_BYTES: Final = 512  # A disk writes a sector atomically.


def encode_record(body: bytes, initial_crc: int = 0) -> bytes:
    """Prefix a body with its length and checksums. The body's checksum continues from `initial_crc`."""
    record_header = _RECORD_HEADER.pack(len(body), zlib.crc32(body, initial_crc))
    return record_header + _RECORD_HEADER_CHECKSUM.pack(zlib.crc32(record_header)) + body


def iter_records(data: bytes, start: int) -> Iterator[tuple[int, bytes]]:
    """Yield `(end_offset, body)` for each complete record, where `end_offset` is the file offset just past the record.

    Iteration stops without an error at a torn last record, which can result from a crash of the process or the machine.

    Args:
        data: The content of the file from `start` to its end.
        start: The file offset of the first record.

    Raises:
        ValueError: A record is corrupt rather than torn.
    """
    size = len(data)
    offset = 0
    trailing_zeros_start = len(data.rstrip(b"\0"))
    last_sector_offset = (start + size - 1) // _SECTOR_BYTES * _SECTOR_BYTES - start
    # Trailing zeros indicate a torn write if there are at least `_TORN_WRITE_ZEROS` of them, or if they fill the last
    # sector. In both cases, they start at or before this offset.
    max_torn_zeros_start = max(size - _TORN_WRITE_ZEROS, last_sector_offset)
    while offset < size:
        body_offset = offset + _BODY_OFFSET
        record_end = body_offset
        record_header = data[offset : offset + _RECORD_HEADER.size]
        if body_offset <= size and _record_header_checksum_at(data, offset) == zlib.crc32(record_header):
            length, checksum = _RECORD_HEADER.unpack(record_header)
            record_end += length
            body = data[body_offset:record_end]
            if record_end <= size and zlib.crc32(body) == checksum:
                yield start + record_end, body
                offset = record_end
                continue
        # A file system may extend a file before it writes the data, which then reads as zeros after a power failure.
        is_all_zeros = trailing_zeros_start <= offset
        ends_in_unwritten_zeros = trailing_zeros_start < record_end and trailing_zeros_start <= max_torn_zeros_start
        is_torn_write = is_all_zeros or ends_in_unwritten_zeros
        if record_end <= size and not is_torn_write:
            damaged_part = "the header of the record" if record_end == body_offset else "the record"
            raise ValueError(f"{damaged_part} at byte {start + offset} does not match its checksum")
        return


def _record_header_checksum_at(data: bytes, record_offset: int) -> int:
    """Return the stored checksum of the header of the record at this offset."""
    (checksum,) = _RECORD_HEADER_CHECKSUM.unpack_from(data, record_offset + _RECORD_HEADER.size)
    return int(checksum)


def seal(header: bytes, body: bytes, *, covers_header: bool = False) -> bytes:
    """Return the content of a sealed file: the file header `header`, followed by the body as one record.

    With `covers_header`, the checksum of the body includes the file header.
    """
    return header + encode_record(body, zlib.crc32(header) if covers_header else 0)


def unseal(header: bytes, data: bytes, *, covers_header: bool = False) -> bytes:
    """Verify a sealed file and return its body. `header` and `covers_header` are those that `seal` was given.

    Raises:
        ValueError: The file is damaged. The message describes the damage.
    """
    offset = len(header)
    if data[:offset] != header:
        raise ValueError(f"it begins with {data[:offset]!r}, expected {header!r}")
    record_header = data[offset : offset + _RECORD_HEADER.size]
    body = data[offset + _BODY_OFFSET :]
    if len(data) < offset + _BODY_OFFSET or _record_header_checksum_at(data, offset) != zlib.crc32(record_header):
        raise ValueError("its record header is truncated or does not match its checksum")
    length, checksum = _RECORD_HEADER.unpack(record_header)
    if len(body) != length:
        raise ValueError(f"its content has {len(body)} bytes instead of {length}: the file was truncated or extended")
    if zlib.crc32(body, zlib.crc32(header) if covers_header else 0) != checksum:
        raise ValueError("its checksum does not match its content")
    return body
