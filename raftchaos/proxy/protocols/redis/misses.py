"""Forges a cache miss by asking for a key that does not exist, so that the server chooses the form of the reply."""

import re
from typing import Final

from raftchaos.proxy.protocols.redis.calls import command_set

LOOKUP_COMMANDS: Final = command_set(
    "exists get getex hexists hget hgetall hmget hvals json.get lrange mget smembers zrange zrevrange"
)
_UNTIL_KEY: Final = re.compile(rb"(?P<name>\*\d+\r\n\$\d+\r\n[^\r]*\r\n)\$(?P<length>\d{1,9})\r\n")
_SUFFIX: Final = b":raftchaos-miss"


def with_absent_key(command: bytes) -> bytes:
    """Replace the first key of a command. It stays as it is if the command is inline, or ends within that key."""
    match = _UNTIL_KEY.match(command)
    if match is None or (key_end := match.end() + int(match["length"])) > len(command):
        return command
    key = command[match.end() : key_end]
    # A hash tag keeps the key in the same slot of a cluster.
    absent_key = (key if b"}" in key else b"{%s}" % key) + _SUFFIX
    return b"%s$%d\r\n%s%s" % (match["name"], len(absent_key), absent_key, command[key_end:])
