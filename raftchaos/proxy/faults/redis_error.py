"""redis_error: Redis refuses commands, in its own words."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import ClassVar, Final, NamedTuple

from raftchaos.model.proxy_faults.redis_error import RedisErrorParameters
from raftchaos.patterns import Glob
from raftchaos.proxy.refusing import RefusingFault
from raftchaos.proxy.resp import RedisCommand


def _words(text: str) -> frozenset[str]:
    return frozenset(text.split())


_WRITES: Final = _words(
    "append bitfield bitop blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin copy decr decrby del expire"
    " expireat flushall flushdb geoadd georadius georadiusbymember geosearchstore getdel getex getset hdel hincrby"
    " hincrbyfloat hmset hset hsetnx incr incrby incrbyfloat linsert lmove lmpop lpop lpush lpushx lrem lset ltrim"
    " migrate move mset msetnx persist pexpire pexpireat pfadd pfmerge psetex rename renamenx restore rpop rpoplpush"
    " rpush rpushx sadd sdiffstore set setbit setex setnx setrange sinterstore smove sort spop srem sunionstore swapdb"
    " unlink xack xadd xautoclaim xclaim xdel xgroup xreadgroup xsetid xtrim zadd zdiffstore zincrby zinterstore zmpop"
    " zpopmax zpopmin zrangestore zrem zremrangebylex zremrangebyrank zremrangebyscore zunionstore"
    " pfdebug restore-asking hexpire hexpireat hpexpire hpexpireat hpersist hgetdel hgetex hsetex"
)
_FREES: Final = _words(
    "blmpop blpop brpop bzmpop bzpopmax bzpopmin del expire expireat flushall flushdb getdel getex hdel lmpop lpop lrem"
    " ltrim migrate move persist pexpire pexpireat rename renamenx rpop smove spop srem swapdb unlink xack xautoclaim"
    " xclaim xdel xgroup xreadgroup xtrim zmpop zpopmax zpopmin zrem zremrangebylex zremrangebyrank"
    " zremrangebyscore hpersist hgetdel hgetex"
)
"""Of these a server does more when its memory is full."""
_ALWAYS: Final = _words(
    "auth client command config debug discard echo exec hello info lastsave multi psubscribe publish punsubscribe quit"
    " readonly readwrite replconf reset role select shutdown spublish ssubscribe subscribe sunsubscribe time"
    " unsubscribe unwatch watch acl latency monitor pubsub slowlog"
)
"""A server answers them while it loads its data."""
_STALE: Final = _ALWAYS | _words("cluster failover replicaof slaveof")
"""A replica does without its primary."""
_BUSY: Final = _words("auth discard hello multi quit replconf reset shutdown unwatch watch")
"""A server does while a script runs."""
_KEYLESS: Final = _STALE | _words(
    "asking bgrewriteaof bgsave dbsize flushall flushdb function keys lolwut module ping randomkey save scan script"
    " swapdb wait"
)
_REPLICA: Final = {b"role:master": b"role:slave\r\nmaster_link_status:up"}
_ROLE: Final = b"*5\r\n$5\r\nslave\r\n$9\r\n127.0.0.1\r\n:0\r\n$9\r\nconnected\r\n:0\r\n"
"""Of a replica whose primary nobody can reach."""


class _State(NamedTuple):
    """A server that refuses commands."""

    words: str
    """Those of Redis 7.0."""
    only: frozenset[str] = frozenset()
    """What it refuses; empty: all but `never`."""
    never: frozenset[str] = frozenset()
    info: Mapping[bytes, bytes] = {}
    """Lines of INFO and CLUSTER INFO, and what they say instead."""


_STATES: Final = {
    "readonly": _State("READONLY You can't write against a read only replica.", _WRITES, info=_REPLICA),
    "loading": _State(
        "LOADING Redis is loading the dataset in memory", never=_ALWAYS, info={b"loading:0": b"loading:1"}
    ),
    "oom": _State("OOM command not allowed when used memory > 'maxmemory'.", _WRITES - _FREES),
    "clusterdown": _State(
        "CLUSTERDOWN The cluster is down", never=_KEYLESS, info={b"cluster_state:ok": b"cluster_state:fail"}
    ),
    "masterdown": _State(
        "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
        never=_STALE,
        info={
            b"role:master": b"role:slave\r\nmaster_link_status:down",
            b"master_link_status:up": b"master_link_status:down",
        },
    ),
    "noreplicas": _State("NOREPLICAS Not enough good replicas to write.", _WRITES),
    "busy": _State(
        "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.", never=_BUSY
    ),
    "tryagain": _State("TRYAGAIN Multiple keys request during rehashing of slot", never=_KEYLESS),
}
_READONLY: Final = f"-{_STATES['readonly'].words}\r\n".encode()


class RedisError(RefusingFault):
    """`error`."""

    type: ClassVar[str] = "redis_error"
    protocol: ClassVar[str] = "redis"

    def __init__(self, parameters: RedisErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._state = _STATES[parameters.error]
        match = parameters.match
        self._names = [Glob(name.lower()) for name in match.command or ()] if match else []
        self._keys = [Glob(key) for key in match.key or ()] if match else []
        self._error = f"-{self._state.words}\r\n".encode()

    def answer(self, request: RedisCommand) -> bytes | None:
        name, state = request.name, self._state
        wanted = name in state.only if state.only else name not in state.never
        if self._names:
            wanted = any(glob.matches(name) for glob in self._names)
        if wanted and (not self._keys or any(glob.matches(request.argument) for glob in self._keys)):
            return _READONLY if state is _STATES["masterdown"] and name in _WRITES else self._error  # as any replica
        self.unmatched()
        return None

    def kind(self, request: RedisCommand) -> str:
        return "commands"

    def amend(self, request: RedisCommand) -> Callable[[bytes], bytes] | None:
        """What makes the answer of a server in this state of the true one. With a matcher it is in no state."""
        name, lines = request.name, {} if self._names or self._keys else self._state.info
        if lines and (name == "info" or (name, request.argument.lower()) == ("cluster", "info")):
            return partial(_info, lines)
        return _as_replica if name in ("role", "hello") and b"role:master" in lines else None


def _info(lines: Mapping[bytes, bytes], answer: bytes) -> bytes:
    if answer[:1] not in b"$=":  # an error, or it is queued
        return answer
    text = answer.partition(b"\r\n")[2][:-2]
    kind = text[:4] if answer[:1] == b"=" else b""
    text = kind + b"\r\n".join(lines.get(line, line) for line in text[len(kind) :].split(b"\r\n"))
    return b"%s%d\r\n%s\r\n" % (answer[:1], len(text), text)


def _as_replica(answer: bytes) -> bytes:
    if answer.startswith(b"*3\r\n$6\r\nmaster\r\n"):
        return _ROLE
    return answer.replace(b"role\r\n$6\r\nmaster\r\n", b"role\r\n$7\r\nreplica\r\n")
