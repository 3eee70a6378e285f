"""Makes a real server reject the writes of a Lua script or function, as a replica would.

The proxy cannot know whether a script writes, but the server can: since Redis 7.0, each command that runs a script has
a read-only variant, under which the script fails at its first write. The proxy sends that variant, and translates the
resulting error. See https://redis.io/docs/latest/develop/programmability/#read-only-scripts.

The variants are stricter than a replica in one respect: they also reject PUBLISH, SPUBLISH and PFCOUNT.
"""

import re
from collections.abc import Callable
from typing import Final

from raftchaos.proxy.protocols.redis.codec import ReplyReader

WRITABLE_SCRIPT_COMMANDS: Final = frozenset({"eval", "evalsha", "fcall"})
SCRIPT_COMMANDS: Final = WRITABLE_SCRIPT_COMMANDS | {f"{name}_ro" for name in WRITABLE_SCRIPT_COMMANDS}

_COMMAND_START: Final = re.compile(rb"(\*[^\n]*\n)\$[^\n]*\n(\w+)")
_WRITE_ATTEMPT: Final = re.compile(
    rb"-ERR (?:Write commands are not allowed from read-only scripts\."
    rb"|Can not execute a script with write flag using \*_ro command\.)"
)
"""The error for a script that tried to write or declares that it may. The script's location can follow."""
_VARIANT_UNAVAILABLE: Final = re.compile(rb"-(?:NOPERM [^\r]*|ERR unknown command )['`](?:eval|evalsha|fcall)_ro", re.I)


def make_read_only(command_start: bytes) -> bytes:
    """Replace the name at the start of a command with that of its read-only variant."""
    if match := _COMMAND_START.match(command_start):
        array_header, name = match.groups()
        return b"%s$%d\r\n%s_RO%s" % (array_header, len(name + b"_RO"), name, command_start[match.end() :])
    name = command_start.split(maxsplit=1)[0]  # This is an inline command.
    return command_start.replace(name, name + b"_RO", 1)


def translate_write_error(reply: bytes, error: bytes) -> bytes | None:
    """Return `error` with the script's location if the reply says that a script tried to write, and otherwise None.

    If the client may not use the read-only variant, the script has not run, and counts as one that writes.
    """
    if match := _WRITE_ATTEMPT.match(reply):
        return error.removesuffix(b"\r\n") + reply[match.end() :]
    return error if _VARIANT_UNAVAILABLE.match(reply) else None


def translate_transaction(translate: Callable[[bytes], bytes], reply: bytes) -> bytes:
    """Apply `translate` to each error among the results in a complete reply to EXEC."""
    header, separator, results = reply.partition(b"\r\n")
    if not header.startswith(b"*"):
        return reply
    translated = [translate(result.data) if result.is_error else result.data for result in ReplyReader().feed(results)]
    return b"".join((header, separator, *translated))
