"""Incremental parsers that find the boundaries of Redis commands and replies in RESP2 and RESP3.

Only lengths and the first two words of a command are read, so large values cost little and are never buffered. See
https://redis.io/docs/latest/develop/reference/protocol-spec/.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftchaos.proxy.spoken import Piece, Unreadable

_LINE: Final = 64 * 1024
"""The limit on a buffered line or on the first words of a command. Redis has the same limit for lines."""
_USUAL: Final = 1024  # Larger commands do not use the shortcut `read_single`.
_WORDS: Final = 2  # The command's name and its first argument.
_BULK: Final = b"$=!"  # Bulk string, verbatim string and bulk error
_LIST: Final = b"*~>"  # Array, set and push
_SHORT: Final = b"+-:,#_("  # The types that consist of a single line
_BULK_STRING_TYPE: Final = ord("$")


class RedisCommand(NamedTuple):
    """The name and first argument of a command."""

    name: str
    """The name in lowercase, such as `set`."""
    argument: str
    """The first argument, which is nearly always a key, or "" if there is none."""


class CommandReader:
    """Splits a client's byte stream into command fragments."""

    __slots__ = ("_left", "part", "skip")

    def __init__(self) -> None:
        self.part = b""
        """The incomplete start of a command, or an incomplete length line within one."""
        self._left = 0
        self.skip = 0
        """The number of bytes that are missing from the current argument."""

    def single(self, data: bytes) -> bytes:
        """Return the lowercase name if `data` is exactly one small command at a command boundary, and b"" otherwise.

        This shortcut is four times as fast as `feed`.
        """
        if self._left or self.skip or self.part or data[:1] != b"*" or len(data) > _USUAL:
            return b""
        lines = data.split(b"\r\n")
        if lines[0] != b"*%d" % (len(lines) // 2 - 1) or lines[-1]:
            return b""
        for index in range(1, len(lines) - 1, 2):
            if lines[index] != b"$%d" % len(lines[index + 1]):
                return b""
        return lines[2].lower()

    def feed(self, data: bytes) -> Iterator[Piece]:
        """Yield the fragments of `data`, or raise `ProtocolError` if it is not RESP."""
        data = self.part + data
        self.part = b""
        offset = 0
        while offset < len(data):
            start = offset
            command = None
            if not (self._left or self.skip):
                command_start = self._begin(data, offset)
                if command_start is None:
                    break
                offset, command = command_start
            offset, is_complete = self._rest(data, offset)
            if offset > start:
                yield Piece(data[start:offset], command)
            if not is_complete:
                break
        self.part = data[offset:]
        if len(self.part) > _LINE:
            raise Unreadable

    def _begin(self, data: bytes, offset: int) -> tuple[int, RedisCommand] | None:
        """Parse the first words of a command. Return the offset after them and the command, or None if incomplete."""
        end = data.find(b"\n", offset)
        if end < 0:
            return None
        if data[offset : offset + 1] != b"*":  # An inline command, as typed by a person.
            words = data[offset:end].split()[:_WORDS]
            return end + 1, _command(words)
        count = _number(data[offset + 1 : end])
        offset = end + 1
        words = []
        for _ in range(min(count, _WORDS)):
            end = data.find(b"\n", offset)
            if end < 0:
                return None
            if data[offset : offset + 1] != b"$":
                raise Unreadable
            size = _number(data[offset + 1 : end])
            offset = end + 1
            if size > _LINE:
                raise Unreadable
            if len(data) < offset + size + 2:
                return None
            words.append(data[offset : offset + size])
            offset += size + 2
        self._left = max(0, count - _WORDS)
        return offset, _command(words)

    def _rest(self, data: bytes, offset: int) -> tuple[int, bool]:
        """Skip the available arguments, and return the offset reached and whether the command is complete."""
        while self._left or self.skip:
            if not self.skip:
                end = data.find(b"\n", offset)
                if end < 0:
                    return offset, False
                if data[offset : offset + 1] != b"$":
                    raise Unreadable
                self.skip = _number(data[offset + 1 : end]) + 2
                offset = end + 1
                self._left -= 1
            consumed = min(self.skip, len(data) - offset)
            self.skip -= consumed
            offset += consumed
            if self.skip:
                return offset, False
        return offset, True


class AnswerPiece(NamedTuple):
    """Consecutive bytes from the server that belong to one reply."""

    data: bytes
    ends: bool
    """Whether the reply ends with this fragment."""
    pushed: bool
    """Whether this is a RESP3 push message, which does not reply to any command."""
    failed: bool
    """Whether the reply is an error."""


class AnswerReader:
    """Splits a server's byte stream into reply fragments, without holding back any bytes."""

    __slots__ = ("_failed", "_left", "_line", "_pushed", "skip")

    def __init__(self) -> None:
        self._line = b""  # Already yielded, but kept until the line can be parsed.
        self._left = 0  # The values of the current reply that have not started yet.
        self._pushed = False
        self._failed = False
        self.skip = 0
        """The number of bytes that are missing from the current value."""

    def single(self, data: bytes) -> bool:
        """Return whether `data` is exactly one string, integer or error at a reply boundary, and needs no `feed`."""
        if self._left or self.skip or self._line or data[-2:] != b"\r\n":
            return False
        if data[0] == _BULK_STRING_TYPE:
            length_line, _, value = data.partition(b"\r\n")
            return length_line == b"$%d" % (len(value) - 2)
        return data[0] in b"+:-" and data.find(b"\r\n") == len(data) - 2

    def feed(self, data: bytes) -> Iterator[AnswerPiece]:
        """Yield the fragments of `data`, or raise `ProtocolError` if it is not RESP."""
        start = len(self._line)
        data = self._line + data
        offset = 0
        while offset < len(data):
            if self.skip:
                consumed = min(self.skip, len(data) - offset)
                self.skip -= consumed
                offset += consumed
                if self.skip:
                    break
            else:
                end = data.find(b"\r\n", offset)
                if end < 0:
                    break
                self._value(data, offset, end)
                offset = end + 2
            if not (self._left or self.skip):
                yield AnswerPiece(data[start:offset], True, self._pushed, self._failed)
                start = offset
        self._line = data[offset:]
        if len(self._line) > _LINE:
            raise Unreadable
        if start < len(data):
            yield AnswerPiece(data[start:], False, self._pushed, self._failed)

    def _value(self, data: bytes, offset: int, end: int) -> None:
        """Parse the first line of a value, which is `data[offset:end]`."""
        kind = data[offset : offset + 1]
        if not self._left:
            self._left = 1
            self._pushed = kind == b">"
            self._failed = kind in b"-!"
        self._left -= 1
        if kind in _SHORT:
            return
        count = _number(data[offset + 1 : end], minimum=-1)  # A length of -1 means null.
        if kind in _BULK:
            self.skip = count + 2 if count >= 0 else 0
        elif kind in _LIST:
            self._left += max(0, count)
        # A map has a key and a value for each entry.
        elif kind == b"%":
            self._left += 2 * count
        elif kind == b"|":  # An attribute is a map that precedes the value it describes.
            self._left += 2 * count + 1
        else:
            raise Unreadable


def _command(words: list[bytes]) -> RedisCommand:
    name = words[0].decode(errors="replace") if words else ""
    argument = words[1].decode(errors="replace") if len(words) > 1 else ""
    return RedisCommand(name.lower(), argument)


def _number(digits: bytes, minimum: int = 0) -> int:
    try:
        length = int(digits)
    except ValueError:
        raise Unreadable from None
    if length < minimum:
        raise Unreadable
    return length
