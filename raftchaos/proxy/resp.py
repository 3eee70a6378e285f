"""Redis' protocol, RESP2 and RESP3, as far as it tells where commands and answers end. Pure.

Nothing is read but lengths and the first words of a command, so large values cost little and are never held.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftchaos.proxy.spoken import Piece, Unreadable

_LINE: Final = 64 * 1024
"""Bytes of a line, or of a command's first words, that are waited for: those of Redis itself."""
_USUAL: Final = 1024  # bytes of a command that is looked at as a whole
_WORDS: Final = 2  # words of a command that are read: its name and the first argument
_BULK: Final = b"$=!"
_LIST: Final = b"*~>"
_SHORT: Final = b"+-:,#_("


class RedisCommand(NamedTuple):
    """The beginning of a command."""

    name: str
    """In small letters, as set."""
    argument: str
    """Its first argument, nearly always a key; "" if there is none."""


class CommandReader:
    """Cuts what a client sends into pieces of commands."""

    __slots__ = ("_left", "part", "skip")

    def __init__(self) -> None:
        self.part = b""
        """What has come of the beginning of a command, or of a length in it."""
        self._left = 0  # arguments of the present command that are still to come
        self.skip = 0
        """Bytes of the present argument that are still to come."""

    def single(self, data: bytes) -> bytes:
        """The name of the command, in small letters, if this is one whole usual one and nothing before it is open;
        else b"". Four times as fast as `feed`."""
        if self._left or self.skip or self.part or data[:1] != b"*" or len(data) > _USUAL:
            return b""
        words = data.split(b"\r\n")
        if words[0] != b"*%d" % (len(words) // 2 - 1) or words[-1]:
            return b""
        for place in range(1, len(words) - 1, 2):
            if words[place] != b"$%d" % len(words[place + 1]):
                return b""
        return words[2].lower()

    def feed(self, data: bytes) -> Iterator[Piece]:
        """Raises Unreadable."""
        data = self.part + data
        self.part = b""
        at = 0
        while at < len(data):
            begin = at
            command = None
            if not (self._left or self.skip):
                found = self._begin(data, at)
                if found is None:
                    break
                at, command = found
            at, whole = self._rest(data, at)
            if at > begin:
                yield Piece(data[begin:at], command)
            if not whole:
                break
        self.part = data[at:]
        if len(self.part) > _LINE:
            raise Unreadable

    def _begin(self, data: bytes, at: int) -> tuple[int, RedisCommand] | None:
        """The command that begins here, and where what was read of it ends; None if its first words are not there."""
        end = data.find(b"\n", at)
        if end < 0:
            return None
        if data[at : at + 1] != b"*":  # as people type it
            words = data[at:end].split()[:_WORDS]
            return end + 1, _command(words)
        count = _number(data[at + 1 : end])
        at = end + 1
        words = []
        for _ in range(min(count, _WORDS)):
            end = data.find(b"\n", at)
            if end < 0:
                return None
            if data[at : at + 1] != b"$":
                raise Unreadable
            size = _number(data[at + 1 : end])
            at = end + 1
            if size > _LINE:
                raise Unreadable
            if len(data) < at + size + 2:
                return None
            words.append(data[at : at + size])
            at += size + 2
        self._left = max(0, count - _WORDS)
        return at, _command(words)

    def _rest(self, data: bytes, at: int) -> tuple[int, bool]:
        """Where the present command ends, or as much as there is of it; and whether it ends here."""
        while self._left or self.skip:
            if not self.skip:
                end = data.find(b"\n", at)
                if end < 0:
                    return at, False
                if data[at : at + 1] != b"$":
                    raise Unreadable
                self.skip = _number(data[at + 1 : end]) + 2
                at = end + 1
                self._left -= 1
            taken = min(self.skip, len(data) - at)
            self.skip -= taken
            at += taken
            if self.skip:
                return at, False
        return at, True


class AnswerPiece(NamedTuple):
    """Bytes from a server that belong to one answer."""

    data: bytes
    ends: bool
    """It is the last of them."""
    pushed: bool
    """It answers no command, but tells something (RESP3)."""
    failed: bool
    """It is an error."""


class AnswerReader:
    """Cuts what a server sends into pieces of answers. Every byte is in a piece at once."""

    __slots__ = ("_failed", "_left", "_line", "_pushed", "skip")

    def __init__(self) -> None:
        self._line = b""  # what has come, and was given out, of the line in which something begins
        self._left = 0  # values of the present answer that are still to begin
        self._pushed = self._failed = False
        self.skip = 0
        """Bytes of the present value that are still to come."""

    def single(self, data: bytes) -> bool:
        """Whether this is one whole usual answer, and nothing before it is open."""
        if self._left or self.skip or self._line or data[-2:] != b"\r\n":
            return False
        if data[0] == 0x24:  # $
            head, _, value = data.partition(b"\r\n")
            return head == b"$%d" % (len(value) - 2)
        return data[0] in b"+:-" and data.find(b"\r\n") == len(data) - 2

    def feed(self, data: bytes) -> Iterator[AnswerPiece]:
        """Raises Unreadable."""
        begin = len(self._line)
        data = self._line + data
        at = 0
        while at < len(data):
            if self.skip:
                taken = min(self.skip, len(data) - at)
                self.skip -= taken
                at += taken
                if self.skip:
                    break
            else:
                end = data.find(b"\r\n", at)
                if end < 0:
                    break
                self._value(data, at, end)
                at = end + 2
            if not (self._left or self.skip):
                yield AnswerPiece(data[begin:at], True, self._pushed, self._failed)
                begin = at
        self._line = data[at:]
        if len(self._line) > _LINE:
            raise Unreadable
        if begin < len(data):
            yield AnswerPiece(data[begin:], False, self._pushed, self._failed)

    def _value(self, data: bytes, at: int, end: int) -> None:
        """A value begins with this line."""
        kind = data[at : at + 1]
        if not self._left:
            self._left = 1
            self._pushed = kind == b">"
            self._failed = kind in b"-!"
        self._left -= 1
        if kind in _SHORT:
            return
        count = _number(data[at + 1 : end], least=-1)
        if kind in _BULK:
            self.skip = count + 2 if count >= 0 else 0
        elif kind in _LIST:
            self._left += max(0, count)
        elif kind == b"%":
            self._left += 2 * count
        elif kind == b"|":  # comes before the value that it describes
            self._left += 2 * count + 1
        else:
            raise Unreadable


def _command(words: list[bytes]) -> RedisCommand:
    name, argument = (*(word.decode(errors="replace") for word in words), "", "")[:_WORDS]
    return RedisCommand(name.lower(), argument)


def _number(digits: bytes, least: int = 0) -> int:
    try:
        found = int(digits)
    except ValueError:
        raise Unreadable from None
    if found < least:
        raise Unreadable
    return found
