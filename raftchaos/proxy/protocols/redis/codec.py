"""Incremental parsers that find the boundaries of Redis commands and replies in RESP2 and RESP3.

RESP is Redis' serialization protocol; see https://redis.io/docs/latest/develop/reference/protocol-spec/. The parsers
read only the length fields and the first two words of each command, so large values cost little and are never buffered.
They yield fragments of commands and replies.
"""

import re
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from raftchaos.proxy.protocols.redis.command_table import BUILT_IN_TABLE
from raftchaos.proxy.protocols.request_response import ProtocolError, RequestFragment

_MAX_LINE_BYTES: Final = 64 * 1024
"""The maximum number of bytes to buffer for one line, or for the first two words of a command.

Redis itself limits lines to the same size.
"""
_MAX_PARSED_WORD_BYTES: Final = 16 * 1024  # A longer argument, such as the text of a script, is skipped.
_MAX_SHORTCUT_COMMAND_BYTES: Final = 1024  # Larger commands do not use the shortcut `read_single`.
_PARSED_WORDS: Final = 2  # The command's name and its first argument.
_PARSED_CLIENT_WORDS: Final = 4  # CLIENT SETINFO names the client library in its third and fourth word.
_BULK_TYPES: Final = b"$=!"  # Bulk string, verbatim string and bulk error
_SEQUENCE_TYPES: Final = b"*~>"  # Array, set and push
_SIMPLE_TYPES: Final = b"+-:,#_("  # The types that consist of a single line
_BULK_STRING_TYPE: Final = ord("$")
_INLINE_COMMAND: Final = re.compile(rb"([A-Za-z_]{2,32})(?: (?!/|[^\n]* HTTP/)[^\r\n]*)?(\r?\n)")
"""A line that is not an HTTP request line. Groups: its first word and its ending."""
_MEMCACHED_COMMANDS: Final = (b"append", b"decr", b"get", b"incr", b"quit", b"set", b"touch")


class RedisCommand(Struct, frozen=True):
    """The name and first argument of a command."""

    name: str
    """The name in lowercase, such as `set`."""
    first_argument: str
    """The first argument, which is nearly always a key, or "" if there is none or it is very long."""
    options: tuple[bytes, ...] = ()
    """The next two arguments of the command CLIENT. Those of other commands are not read."""
    word_count: int = 0
    """The number of words, including the name."""


class CommandReader:
    """Splits a client's byte stream into command fragments."""

    __slots__ = ("_remaining_arguments", "buffer", "remaining_bytes")

    def __init__(self) -> None:
        self.buffer = b""
        """The incomplete start of a command, or an incomplete length line within one."""
        self._remaining_arguments = 0
        self.remaining_bytes = 0
        """The number of bytes of the current argument that have not been read yet."""

    @property
    def is_between_commands(self) -> bool:
        """Whether the next byte starts a command."""
        return not (self._remaining_arguments or self.remaining_bytes or self.buffer)

    def read_single(self, data: bytes) -> bytes:
        """Return the lowercase name of the command if `data` is exactly one small command, and b"" otherwise.

        The result is also b"" while an earlier command is incomplete. This shortcut is four times as fast as `feed`.
        """
        if (
            self._remaining_arguments
            or self.remaining_bytes
            or self.buffer
            or data[:1] != b"*"
            or len(data) > _MAX_SHORTCUT_COMMAND_BYTES
        ):
            return b""
        lines = data.split(b"\r\n")
        if lines[0] != b"*%d" % (len(lines) // 2 - 1) or lines[-1]:
            return b""
        for index in range(1, len(lines) - 1, 2):
            if lines[index] != b"$%d" % len(lines[index + 1]):
                return b""
        return lines[2].lower()

    def feed(self, data: bytes) -> Iterator[RequestFragment]:
        """Yield the fragments of `data`, or raise `ProtocolError` if it is not RESP."""
        data = self.buffer + data
        self.buffer = b""
        offset = 0
        while offset < len(data):
            start = offset
            command = None
            if not (self._remaining_arguments or self.remaining_bytes):
                command_start = self._read_command_start(data, offset)
                if command_start is None:
                    break
                offset, command = command_start
            offset, is_complete = self._skip_arguments(data, offset)
            if offset > start:
                yield RequestFragment(data[start:offset], command)
            if not is_complete:
                break
        self.buffer = data[offset:]
        if len(self.buffer) > _MAX_LINE_BYTES:
            raise ProtocolError

    def _read_command_start(self, data: bytes, offset: int) -> tuple[int, RedisCommand] | None:
        """Parse the first two words of a command.

        Returns:
            A tuple of the offset after those words and the parsed command, or None if more data is needed.
        """
        end = data.find(b"\n", offset)
        if end < 0:
            return None
        if data[offset : offset + 1] != b"*":  # An inline command, as typed by a person.
            words = data[offset:end].split()
            return end + 1, _make_command(words[:_PARSED_WORDS], len(words))
        count = _parse_length(data[offset + 1 : end])
        offset = end + 1
        words = []
        parsed_words = _PARSED_WORDS
        while len(words) < count and len(words) < parsed_words:
            end = data.find(b"\n", offset)
            if end < 0:
                return None
            if data[offset] != _BULK_STRING_TYPE:
                raise ProtocolError
            size = _parse_length(data[offset + 1 : end])
            if size > _MAX_PARSED_WORD_BYTES:
                if not words:
                    raise ProtocolError
                break
            offset = end + 1
            if len(data) < offset + size + 2:
                return None
            words.append(data[offset : offset + size])
            offset += size + 2
            if size == len(b"client") and words[0].lower() == b"client":
                parsed_words = _PARSED_CLIENT_WORDS
        self._remaining_arguments = count - len(words)
        return offset, _make_command(words, count)

    def _skip_arguments(self, data: bytes, offset: int) -> tuple[int, bool]:
        """Skip the arguments, as far as they are in `data`.

        Returns:
            A tuple of the new offset and a flag that is true if the command is complete.
        """
        while self._remaining_arguments or self.remaining_bytes:
            if not self.remaining_bytes:
                end = data.find(b"\n", offset)
                if end < 0:
                    return offset, False
                if data[offset] != _BULK_STRING_TYPE:
                    raise ProtocolError
                self.remaining_bytes = _parse_length(data[offset + 1 : end]) + 2
                offset = end + 1
                self._remaining_arguments -= 1
            offset += self.remaining_bytes
            if offset > len(data):
                self.remaining_bytes = offset - len(data)
                return len(data), False
            self.remaining_bytes = 0
        return offset, True


class ReplyFragment(Struct, frozen=True):
    """Consecutive bytes from the server that belong to one reply."""

    data: bytes
    is_last: bool
    """Whether the reply ends with this fragment."""
    is_push: bool
    """Whether this is a RESP3 push message, which does not reply to any command."""
    is_error: bool
    """Whether the reply is an error."""


class ReplyReader:
    """Splits a server's byte stream into reply fragments, without holding back any bytes."""

    __slots__ = ("_is_error", "_is_push", "_partial_line", "_remaining_values", "remaining_bytes")

    def __init__(self) -> None:
        # An incomplete line. Its bytes were already yielded, but it still has to be parsed.
        self._partial_line = b""
        self._remaining_values = 0  # The number of values in the current reply that have not started yet.
        self._is_push = False
        self._is_error = False
        self.remaining_bytes = 0
        """The number of bytes of the current value that have not been read yet."""

    @property
    def accepts_only_subscriptions(self) -> bool:
        """Whether the server sends messages as arrays, and accepts only commands that manage subscriptions."""
        return False

    def continue_from(self, other: ReplyReader) -> None:
        """Take over the position of another reader."""
        for attribute in ReplyReader.__slots__:
            setattr(self, attribute, getattr(other, attribute))

    @property
    def is_between_replies(self) -> bool:
        """Whether the next byte starts a reply."""
        return not (self._remaining_values or self.remaining_bytes or self._partial_line)

    def is_single_reply(self, data: bytes) -> bool:
        """Return whether `data` is exactly one string, integer or error, and no earlier reply is incomplete.

        If so, the caller can use `data` directly instead of calling `feed`.
        """
        if self._remaining_values or self.remaining_bytes or self._partial_line or data[-2:] != b"\r\n":
            return False
        if data[0] == _BULK_STRING_TYPE:
            length_line, _, value = data.partition(b"\r\n")
            return length_line == b"$%d" % (len(value) - 2)
        return data[0] in b"+:-" and data.find(b"\r\n") == len(data) - 2

    def feed(self, data: bytes) -> Iterator[ReplyFragment]:
        """Yield the fragments of `data`, or raise `ProtocolError` if it is not RESP."""
        start = len(self._partial_line)
        data = self._partial_line + data
        offset = 0
        while offset < len(data):
            if self.remaining_bytes:
                consumed_bytes = min(self.remaining_bytes, len(data) - offset)
                self.remaining_bytes -= consumed_bytes
                offset += consumed_bytes
                if self.remaining_bytes:
                    break
            else:
                end = data.find(b"\r\n", offset)
                if end < 0:
                    break
                self._start_value(data, offset, end)
                offset = end + 2
            if not (self._remaining_values or self.remaining_bytes):
                yield ReplyFragment(data[start:offset], True, self._is_push, self._is_error)
                start = offset
        self._partial_line = data[offset:]
        if len(self._partial_line) > _MAX_LINE_BYTES:
            raise ProtocolError
        if start < len(data):
            yield ReplyFragment(data[start:], False, self._is_push, self._is_error)

    def _start_value(self, data: bytes, offset: int, end: int) -> None:
        """Parse the first line of a value, which is `data[offset:end]`."""
        kind = data[offset : offset + 1]
        if not self._remaining_values:
            self._remaining_values = 1
            self._is_push = kind == b">"
            self._is_error = kind in b"-!"
        self._remaining_values -= 1
        if kind in _SIMPLE_TYPES:
            return
        count = _parse_length(data[offset + 1 : end], minimum=-1)  # A length of -1 means null.
        if kind in _BULK_TYPES:
            self.remaining_bytes = count + 2 if count >= 0 else 0
        elif kind in _SEQUENCE_TYPES:
            self._remaining_values += max(0, count)
        elif kind == b"%":  # A map has a key and a value for each entry.
            self._remaining_values += 2 * count
        elif kind == b"|":  # An attribute is a map that precedes the value it describes.
            self._remaining_values += 2 * count + 1
        else:
            raise ProtocolError


def starts_with_inline_command(data: bytes) -> bool:
    """Return whether the first bytes of a connection are a Redis command in the form of a line of text.

    Other protocols also consist of lines. A name that is not in uppercase therefore counts only if the line ends in
    CRLF, and memcached has no such command.
    """
    match = _INLINE_COMMAND.match(data)
    if match is None:
        return False
    name, line_ending = match.groups()
    is_distinctive = name.isupper() or (line_ending == b"\r\n" and name not in _MEMCACHED_COMMANDS)
    return is_distinctive and name.decode().lower() in BUILT_IN_TABLE.flags


def _make_command(words: list[bytes], word_count: int) -> RedisCommand:
    name = words[0].decode(errors="replace") if words else ""
    argument = words[1].decode(errors="replace") if len(words) > 1 else ""
    return RedisCommand(name.lower(), argument, tuple(words[_PARSED_WORDS:]), word_count)


def _parse_length(digits: bytes, minimum: int = 0) -> int:
    try:
        length = int(digits)
    except ValueError:
        raise ProtocolError from None
    if length < minimum:
        raise ProtocolError
    return length
