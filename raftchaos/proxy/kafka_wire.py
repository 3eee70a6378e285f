"""Kafka's protocol: frames, and fields by a layout. Pure.

What is read can be written again byte for byte, with tagged fields that nobody here knows. A layout may describe only
the beginning of a message, so that the rest need not be there.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from raftchaos.proxy.spoken import Unreadable

_FRAME: Final = 1 << 28  # bytes; brokers take 100 MiB by default, and a record of TLS would be longer than this
_ELEMENTS: Final = 50_000  # of all arrays and tagged fields in a message: 0.3 s, and 20 MiB

STRING: Final = "string"
BYTES: Final = "bytes"
NUMBERS: Final = "numbers"
"""An array of 32-bit numbers, as their bytes."""
COUNT: Final = "count"
"""The length of an array, without its elements."""
TAGS: Final = "tags"
"""Tagged fields, as their bytes. In flexible versions they end each element of an array, without being named."""

Fields = dict[str, Any]


class Field(NamedTuple):
    """A field of a message."""

    name: str
    kind: int | str | tuple[Field, ...]
    """The bytes of a number, one of the kinds above, or the layout of the elements of an array."""
    since: int = 0
    """The first version that has it."""
    until: int = 99
    """The last."""
    default: Any = 0
    """What is written if it has no value; 0 is also an empty string or array, None is null."""


Layout = tuple[Field, ...]


class Cursor:
    """A place in the bytes of a message. Its methods raise Unreadable."""

    __slots__ = ("_elements", "at", "data", "flexible", "version")

    def __init__(self, data: bytes, at: int, version: int, flexible: bool) -> None:
        self.data = data
        self.at = at
        self.version = version
        self.flexible = flexible
        self._elements = 0

    def read(self, layout: Layout) -> Fields:
        """The fields that follow; strings are bytes."""
        found: Fields = {}
        for name, kind, since, until, _ in layout:
            if not since <= self.version <= until:
                continue
            if isinstance(kind, int):
                found[name] = int.from_bytes(self._take(kind), signed=True)
            elif kind == TAGS:
                found[name] = self.tags()
            elif (length := self._length(2 if kind == STRING else 4)) < 0:
                found[name] = None
            elif isinstance(kind, tuple):
                found[name] = [{**self.read(kind), TAGS: self.tags()} for _ in self._so_many(length)]
            else:
                found[name] = length if kind == COUNT else self._take(length * (4 if kind == NUMBERS else 1))
        return found

    def tags(self) -> bytes:
        """The tagged fields that follow; b"" in versions without any."""
        begin = self.at
        for _ in self._so_many(self._varint()) if self.flexible else ():
            self._varint()
            self._take(self._varint())
        return self.data[begin : self.at]

    def _so_many(self, count: int) -> range:
        self._elements += count
        if self._elements > _ELEMENTS:
            raise Unreadable
        return range(count)

    def _take(self, count: int) -> bytes:
        self.at += count
        if self.at > len(self.data):
            raise Unreadable
        return self.data[self.at - count : self.at]

    def _length(self, size: int) -> int:
        length = self._varint() - 1 if self.flexible else int.from_bytes(self._take(size), signed=True)
        if length < -1:
            raise Unreadable
        return length

    def _varint(self) -> int:
        found = 0
        for shift in range(0, 35, 7):
            byte = self._take(1)[0]
            found |= (byte & 0x7F) << shift
            if byte < 0x80:
                return found
        raise Unreadable


def written(layout: Layout, fields: Fields, version: int, flexible: bool) -> bytes:
    """The bytes of these fields; the others of the layout get their defaults."""
    out = []
    for name, kind, since, until, default in layout:
        if not since <= version <= until:
            continue
        value = fields.get(name, default)
        if isinstance(kind, int):
            out.append(value.to_bytes(kind, signed=True))
        elif kind == TAGS:
            out.append(value or b"\0" * flexible)
        else:
            count = -1 if value is None else value if isinstance(value, int) else len(value)
            count //= 4 if kind == NUMBERS else 1
            out.append(varint(count + 1) if flexible else count.to_bytes(2 if kind == STRING else 4, signed=True))
            if isinstance(kind, tuple):
                out += (written((*kind, Field(TAGS, TAGS)), one, version, flexible) for one in value or ())
            elif kind != COUNT:
                out.append(value or b"")
    return b"".join(out)


def varint(number: int) -> bytes:
    """Seven bits a byte, the lowest first."""
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def spliced(frame: bytes, begin: int, end: int, new: bytes) -> bytes:
    """A frame, or its beginning, with other bytes in place of those from `begin` to `end`, and with its new length."""
    size = int.from_bytes(frame[:4]) + len(new) - (end - begin)
    return b"".join((size.to_bytes(4), frame[4:begin], new, frame[end:]))


class Frames:
    """Cuts a stream into pieces of frames."""

    __slots__ = ("_wants", "left", "part")

    def __init__(self, wants: Callable[[bytes, int], int]) -> None:
        """`wants` says, for the first eight bytes of a frame and its whole length, how many of them have to be in its
        first piece."""
        self._wants = wants
        self.part = b""
        """What has come of a first piece."""
        self.left = 0
        """Bytes of the present frame that are still to come."""

    def single(self, data: bytes) -> bool:
        """Whether this is one whole frame, and nothing before it is open: then it need not be fed."""
        return not (self.left or self.part) and int.from_bytes(data[:4]) == len(data) - 4

    def feed(self, data: bytes) -> Iterator[tuple[bytes, bool]]:
        """Each piece, and whether it is the first of its frame; `left` is 0 at the last. Raises Unreadable."""
        data = self.part + data
        self.part = b""
        at = 0
        while at < len(data):
            first = not self.left
            if first:
                there = len(data) - at
                size = 4 + int.from_bytes(data[at : at + 4]) if there >= 4 else 4
                if size > _FRAME:
                    raise Unreadable
                if there < size and (there < 8 or there < self._wants(data[at : at + 8], size)):
                    self.part = data[at:]
                    return
                self.left = size
            piece = data[at : at + self.left]
            self.left -= len(piece)
            at += len(piece)
            yield piece, first
