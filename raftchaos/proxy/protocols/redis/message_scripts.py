"""Recognizes the Lua scripts with which a client adds a job to a queue.

Such a script pushes to a list or a stream, and takes nothing from a list. The scripts of a worker push too, but they
move or finish a job that they have taken, and a rate limiter trims its list. Clients send a source once and then only
its SHA-1 digest, on any connection, so the whole process shares what it has learned.
"""

import hashlib
import re
from typing import Final

from raftchaos.proxy.protocols.redis.codec import RedisCommand
from raftchaos.proxy.toxics.lru import LruTable

_MAX_COMMAND_BYTES: Final = 256 * 1024
"""A longer source stays unknown. BullMQ's longest has 40 KB."""
_SOURCE_HEADER: Final = re.compile(rb"\*\d+\r\n\$\d+\r\n(?:eval|script\r\n\$4\r\nload)\r\n\$(\d{1,9})\r\n", re.I)
_PUSH: Final = re.compile(rb"""["'](?:[lr]push|xadd)["']""", re.IGNORECASE)
_TAKE: Final = re.compile(rb"""["'](?:[lr]pop|lmpop|rpoplpush|lmove|lrem|ltrim|zpopm(?:in|ax)|xack)["']""", re.I)
_IS_MESSAGE_BY_DIGEST: Final[LruTable[bool]] = LruTable()


def runs_message_script(command: RedisCommand) -> bool:
    """Return whether a command is an EVALSHA of a script that is known to add a message."""
    return command.name == "evalsha" and _IS_MESSAGE_BY_DIGEST.get(command.first_argument.lower(), False)


class ScriptSourceReader:
    """Reads the sources in the commands EVAL and SCRIPT LOAD of one connection."""

    __slots__ = ("_command_start",)

    def __init__(self) -> None:
        self._command_start: bytearray | None = None  # None unless a source is being read.

    def feed(self, command: RedisCommand | None, data: bytes) -> bool:
        """Return whether a fragment completes the source of a script that adds a message.

        Args:
            command: The command that the fragment starts, or None if it continues one.
        """
        if command is not None:
            self._command_start = bytearray() if command.name in ("eval", "script") else None
        if self._command_start is None or len(self._command_start) > _MAX_COMMAND_BYTES:
            return False
        self._command_start += data
        header = _SOURCE_HEADER.match(self._command_start)
        if header is None or len(self._command_start) < (end := header.end() + int(header[1])):
            return False
        source = self._command_start[header.end() : end]
        self._command_start = None
        is_message = _PUSH.search(source) is not None and _TAKE.search(source) is None
        _IS_MESSAGE_BY_DIGEST.put(hashlib.sha1(source, usedforsecurity=False).hexdigest(), is_message)
        return is_message
