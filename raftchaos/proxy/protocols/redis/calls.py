"""Classifies Redis commands, and describes them as calls. See https://redis.io/docs/latest/commands/."""

import re
from typing import Final

from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.protocols.redis.command_table import BUILT_IN_TABLE, CommandFlag
from raftchaos.proxy.results.calls import CallKind, CallProtocol


def command_set(text: str) -> frozenset[str]:
    """Return the set of the command names in a text, which are separated by spaces."""
    return frozenset(text.split())


_WRITE_COMMANDS: Final = frozenset(
    name for name, flags in BUILT_IN_TABLE.flags.items() if CommandFlag.WRITE in flags
) | {"xgroup"}  # All of its subcommands write.
_NON_IDEMPOTENT_WRITES: Final = command_set(
    "append bitfield decr decrby getdel hgetdel hincrby hincrbyfloat incr incrby incrbyfloat linsert lmove lmpop lpop"
    " lpush lpushx lrem ltrim publish rpop rpoplpush rpush rpushx spop spublish swapdb xadd xreadgroup zincrby zmpop"
    " zpopmax zpopmin arinsert arring increx"
)
_MESSAGE_COMMANDS: Final = command_set("lpush publish rpush spublish xadd")
_READ_COMMANDS: Final = command_set(
    "bitcount bitfield_ro bitpos dbsize dump eval_ro evalsha_ro exists expiretime fcall_ro geodist geohash geopos"
    " geosearch get getbit getrange hexists hget hgetall hkeys hlen hmget hrandfield hscan hstrlen httl hvals keys"
    " lindex llen lpos lrange mget pexpiretime pfcount pttl randomkey scan scard sdiff sinter sintercard sismember"
    " smembers smismember sort_ro srandmember sscan strlen sunion touch ttl type xinfo xlen xpending xrange xread"
    " xrevrange zcard zcount zdiff zinter zlexcount zmscore zrandmember zrange zrangebylex zrangebyscore zrank"
    " zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion"
)
_BLOCKING_COMMANDS: Final = command_set(
    "blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin monitor psubscribe ssubscribe subscribe wait waitaof"
)
_KIND_BY_COMMAND: Final = {
    **dict.fromkeys(_READ_COMMANDS, CallKind.READ),
    **dict.fromkeys(_WRITE_COMMANDS | _NON_IDEMPOTENT_WRITES, CallKind.WRITE),
    **dict.fromkeys(_BLOCKING_COMMANDS, CallKind.BLOCKING),
    **dict.fromkeys(command_set("auth client hello readonly readwrite select"), CallKind.HANDSHAKE),
    **dict.fromkeys(
        command_set("asking cluster command config echo info ping quit reset role script sentinel time unwatch watch"),
        CallKind.CONTROL,
    ),
    "multi": CallKind.BEGIN,
    "exec": CallKind.COMMIT,
    "discard": CallKind.ROLLBACK,
}
_BLOCK_OPTION: Final = re.compile(rb"\r\nblock\r\n", re.IGNORECASE)


def describe_command(name: str, data: bytes, *, in_transaction: bool) -> CallDescription:
    """Return the description of a command, given its name as it appears in statistics and its first bytes."""
    command = name.lower()
    kind = _KIND_BY_COMMAND.get(command, CallKind.UNKNOWN)
    if command in ("xread", "xreadgroup") and _BLOCK_OPTION.search(data):
        kind = CallKind.BLOCKING
    may_accumulate = kind in (CallKind.UNKNOWN, CallKind.COMMIT, CallKind.BLOCKING) or command in _NON_IDEMPOTENT_WRITES
    return CallDescription(
        protocol=CallProtocol.REDIS,
        name=name,
        kind=kind,
        is_idempotent=not may_accumulate,
        in_transaction=in_transaction,
        is_message=command in _MESSAGE_COMMANDS,
    )
