"""The `redis_error` fault, which rejects Redis commands with the server's own errors.

Each error corresponds to a state of the server, such as being a replica or being out of memory. The state determines
which commands are rejected, and what INFO, ROLE and HELLO report.
"""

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
"""The write commands that a server still executes when its memory is full."""
_ALWAYS: Final = _words(
    "auth client command config debug discard echo exec hello info lastsave multi psubscribe publish punsubscribe quit"
    " readonly readwrite replconf reset role select shutdown spublish ssubscribe subscribe sunsubscribe time"
    " unsubscribe unwatch watch acl latency monitor pubsub slowlog"
)
"""The commands that a server answers while it loads its data."""
_STALE: Final = _ALWAYS | _words("cluster failover replicaof slaveof")
"""The commands that a replica answers after it has lost its primary."""
_BUSY: Final = _words("auth discard hello multi quit replconf reset shutdown unwatch watch")
"""The commands that a server answers while a script is running."""
_KEYLESS: Final = _STALE | _words(
    "asking bgrewriteaof bgsave dbsize flushall flushdb function keys lolwut module ping randomkey save scan script"
    " swapdb wait"
)
_REPLICA: Final = {b"role:master": b"role:slave\r\nmaster_link_status:up"}
_ROLE: Final = b"*5\r\n$5\r\nslave\r\n$9\r\n127.0.0.1\r\n:0\r\n$9\r\nconnected\r\n:0\r\n"
"""A replica's reply to ROLE. It names the primary at port 0, which no client can connect to."""


class _State(NamedTuple):
    """A state in which a server rejects some commands."""

    words: str
    """The error message, as Redis 7.0 sends it."""
    only: frozenset[str] = frozenset()
    """The commands that are rejected. If empty, all commands except `allowed` are rejected."""
    never: frozenset[str] = frozenset()
    info: Mapping[bytes, bytes] = {}
    """Lines of the replies to INFO and CLUSTER INFO, each with its replacement."""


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
    """Rejects the commands that a server in the chosen state would reject, or those that the matcher names."""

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
        name = request.name
        state = self._state
        is_rejected = name in state.only if state.only else name not in state.never
        if self._names:
            is_rejected = any(glob.matches(name) for glob in self._names)
        if is_rejected and (not self._keys or any(glob.matches(request.argument) for glob in self._keys)):
            # A replica rejects writes as READONLY, even when its primary is down.
            return _READONLY if state is _STATES["masterdown"] and name in _WRITES else self._error
        self.unmatched()
        return None

    def kind(self, request: RedisCommand) -> str:
        return "commands"

    def amend(self, request: RedisCommand) -> Callable[[bytes], bytes] | None:
        """Return a function that rewrites the true reply to report the imitated state, or None.

        With a matcher, only some commands fail, so the server keeps reporting its true state.
        """
        name = request.name
        replacements = {} if self._names or self._keys else self._state.info
        if replacements and (name == "info" or (name, request.argument.lower()) == ("cluster", "info")):
            return partial(_info, replacements)
        return _as_replica if name in ("role", "hello") and b"role:master" in replacements else None


def _info(replacements: Mapping[bytes, bytes], reply: bytes) -> bytes:
    """Replace lines in a reply to INFO, which is a bulk string (`$`) or a RESP3 verbatim string (`=`)."""
    if reply[:1] not in b"$=":  # The reply is an error, or QUEUED within a transaction.
        return reply
    text = reply.partition(b"\r\n")[2][:-2]
    format_prefix = text[:4] if reply[:1] == b"=" else b""
    text = format_prefix + b"\r\n".join(
        replacements.get(line, line) for line in text[len(format_prefix) :].split(b"\r\n")
    )
    return b"%s%d\r\n%s\r\n" % (reply[:1], len(text), text)


def _as_replica(reply: bytes) -> bytes:
    """Rewrite a primary's reply to ROLE or HELLO into that of a replica."""
    if reply.startswith(b"*3\r\n$6\r\nmaster\r\n"):
        return _ROLE
    return reply.replace(b"role\r\n$6\r\nmaster\r\n", b"role\r\n$7\r\nreplica\r\n")
