"""Decodes the header blocks of HPACK (RFC 7541) without having seen the earlier ones.

`hpack.Decoder` refuses an index into the part of the dynamic table that it has not seen. But new entries are added at
the front, so all entries since the first block that was seen are known. An older one is unknown, yet it can be told
from the others: its index grows by one with each new entry. Evictions do not matter, as no sender uses such an entry.
"""

import functools
from collections import deque
from typing import Final, NamedTuple

from hpack import HPACKDecodingError
from hpack.huffman_table import decode_huffman
from hpack.table import HeaderTable

_INDEXED: Final = 0x80
_ADDS_ENTRY: Final = 0x40
_SIZE_UPDATE: Final = 0x20
_HUFFMAN: Final = 0x80
_CONTINUES: Final = 0x80
_MAX_INTEGER_BITS: Final = 28
_MAX_ENTRIES: Final = 128
"""As many as a table of the usual size can have. The older entries of a larger one become unknown."""
_MAX_FIELDS: Final = 512
_MAX_WORD_BYTES: Final = 16
"""Enough for each name and value of interest but a path. Longer strings are not decoded."""
_MAX_PATH_BYTES: Final = 2048
_KEPT_PATH_BYTES: Final = 180
_DECODED_NAMES: Final = frozenset({None, b":method", b":status", b"grpc-status", b"grpc-timeout"})


class Field(NamedTuple):
    """A header field, as far as it is known."""

    name: bytes | None
    """None if it comes from an unknown entry."""
    value: bytes | None
    """None if the field is an unknown entry. A value that tells nothing about the call's fate is left empty."""
    entry: int | None = None
    """The serial number of the field in the dynamic table, or None if it is not there."""


_STATIC_FIELDS: Final = tuple(Field(name, value) for name, value in HeaderTable.STATIC_TABLE)


class PartialDecoder:
    """The decoder of one direction. It must see every block from its first one on."""

    __slots__ = ("_added_entries", "_entries")

    def __init__(self) -> None:
        self._entries: deque[Field] = deque(maxlen=_MAX_ENTRIES)
        self._added_entries = 0

    def decode(self, block: bytes) -> list[Field] | None:
        """Return the fields of a block, or None if it is invalid. The decoder is then of no further use."""
        try:
            return self._decode(block)
        except IndexError, HPACKDecodingError:
            return None

    def _decode(self, block: bytes) -> list[Field]:
        fields: list[Field] = []
        offset = 0
        while offset < len(block):
            if len(fields) == _MAX_FIELDS:
                raise HPACKDecodingError("too many fields")
            first_byte = block[offset]
            if first_byte & _INDEXED:
                index, offset = _integer(block, offset, 0x7F)
                fields.append(self._field_at(index))
            elif first_byte & (_ADDS_ENTRY | _SIZE_UPDATE) == _SIZE_UPDATE:
                _, offset = _integer(block, offset, 0x1F)
            else:
                field, offset = self._literal(block, offset, adds_entry=bool(first_byte & _ADDS_ENTRY))
                fields.append(field)
        return fields

    def _literal(self, block: bytes, offset: int, *, adds_entry: bool) -> tuple[Field, int]:
        index, offset = _integer(block, offset, 0x3F if adds_entry else 0x0F)
        name: bytes | None
        if index:
            name = self._field_at(index).name
        else:
            name, offset = _string(block, offset, _MAX_WORD_BYTES)
        if name == b":path":
            value, offset = _string(block, offset, _MAX_PATH_BYTES)
            value = value[:_KEPT_PATH_BYTES]
        else:
            value, offset = _string(block, offset, _MAX_WORD_BYTES if name in _DECODED_NAMES else 0)
        if not adds_entry:
            return Field(name, value), offset
        self._added_entries += 1
        field = Field(name, value, self._added_entries)
        self._entries.appendleft(field)
        return field, offset

    def _field_at(self, index: int) -> Field:
        if not index:
            raise HPACKDecodingError("the index 0 is not used")
        age = index - len(_STATIC_FIELDS) - 1
        if age < 0:
            return _STATIC_FIELDS[index - 1]
        return self._entries[age] if age < len(self._entries) else Field(None, None, self._added_entries - age)


def _integer(block: bytes, offset: int, prefix_mask: int) -> tuple[int, int]:
    """Return the integer at an offset (RFC 7541, 5.1), and the offset after it."""
    value = block[offset] & prefix_mask
    if value < prefix_mask:
        return value, offset + 1
    for shift in range(0, _MAX_INTEGER_BITS, 7):
        offset += 1
        value += (block[offset] & ~_CONTINUES) << shift
        if not block[offset] & _CONTINUES:
            return value, offset + 1
    raise HPACKDecodingError("the integer is too large")


def _string(block: bytes, offset: int, max_bytes: int) -> tuple[bytes, int]:
    """Return the string at an offset (RFC 7541, 5.2), or an empty one if it is too long, and the offset after it."""
    length, start = _integer(block, offset, 0x7F)
    end = start + length
    if end > len(block):
        raise HPACKDecodingError("the string is longer than the block")
    if length > max_bytes:
        return b"", end
    return _cached_huffman(block[start:end]) if block[offset] & _HUFFMAN else block[start:end], end


_cached_huffman: Final = functools.lru_cache(maxsize=1024)(decode_huffman)
