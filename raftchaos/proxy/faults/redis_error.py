"""The `redis_error` fault, which rejects Redis commands with the server's own errors.

Each error corresponds to a state of the server, such as being a replica or being out of memory. The state determines
which commands are rejected, and what INFO, ROLE and HELLO report.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import ClassVar, Final, NamedTuple

from raftchaos.model.faults.proxy.redis_error import RedisErrorParameters
from raftchaos.proxy.faults.base import RefusingFault
from raftchaos.proxy.protocols.redis.calls import WRITE_COMMANDS, command_set
from raftchaos.proxy.protocols.redis.codec import RedisCommand
from raftchaos.proxy.protocols.redis.unblocking import UNBLOCKED_REPLY, BlockedCommand
from raftchaos.safe_regex import Glob

_ALLOWED_WHEN_OUT_OF_MEMORY: Final = command_set(
    "blmpop blpop brpop bzmpop bzpopmax bzpopmin del expire expireat flushall flushdb getdel getex hdel lmpop lpop lrem"
    " ltrim migrate move persist pexpire pexpireat rename renamenx rpop smove spop srem swapdb unlink xack xautoclaim"
    " xclaim xdel xgroup xreadgroup xtrim zmpop zpopmax zpopmin zrem zremrangebylex zremrangebyrank"
    " zremrangebyscore hpersist hgetdel hgetex"
)
"""The write commands that a server still executes when its memory is full."""
_ALLOWED_WHILE_LOADING: Final = command_set(
    "auth client command config debug discard echo exec hello info lastsave multi psubscribe publish punsubscribe quit"
    " readonly readwrite replconf reset role select shutdown spublish ssubscribe subscribe sunsubscribe time"
    " unsubscribe unwatch watch acl latency monitor pubsub slowlog"
)
"""The commands that a server answers while it loads its data."""
_ALLOWED_ON_STALE_REPLICA: Final = _ALLOWED_WHILE_LOADING | command_set("cluster failover replicaof slaveof")
"""The commands that a replica answers after it has lost its primary."""
_ALLOWED_DURING_SCRIPT: Final = command_set("auth discard hello multi quit replconf reset shutdown unwatch watch")
"""The commands that a server answers while a script is running."""
_KEYLESS_COMMANDS: Final = _ALLOWED_ON_STALE_REPLICA | command_set(
    "asking bgrewriteaof bgsave dbsize flushall flushdb function keys lolwut module ping randomkey save scan script"
    " swapdb wait"
)
"""The commands that take no key."""
_REPLICA_INFO: Final = {b"role:master": b"role:slave\r\nmaster_link_status:up"}
_REPLICA_ROLE_REPLY: Final = b"*5\r\n$5\r\nslave\r\n$9\r\n127.0.0.1\r\n:0\r\n$9\r\nconnected\r\n:0\r\n"
"""A replica's reply to ROLE. It gives the primary's port as 0, so that no client can connect to that address."""


class _ServerState(NamedTuple):
    """A state in which a server rejects some commands."""

    message: str
    """The error message, as Redis 7.0 sends it."""
    rejected_commands: frozenset[str] = frozenset()
    """The commands that are rejected. If empty, all commands except `allowed_commands` are rejected."""
    allowed_commands: frozenset[str] = frozenset()
    info_replacements: Mapping[bytes, bytes] = {}
    """A mapping from lines in the replies to INFO and CLUSTER INFO to the lines that replace them."""


_SERVER_STATES: Final = {
    "readonly": _ServerState(
        "READONLY You can't write against a read only replica.", WRITE_COMMANDS, info_replacements=_REPLICA_INFO
    ),
    "loading": _ServerState(
        "LOADING Redis is loading the dataset in memory",
        allowed_commands=_ALLOWED_WHILE_LOADING,
        info_replacements={b"loading:0": b"loading:1"},
    ),
    "oom": _ServerState(
        "OOM command not allowed when used memory > 'maxmemory'.", WRITE_COMMANDS - _ALLOWED_WHEN_OUT_OF_MEMORY
    ),
    "clusterdown": _ServerState(
        "CLUSTERDOWN The cluster is down",
        allowed_commands=_KEYLESS_COMMANDS,
        info_replacements={b"cluster_state:ok": b"cluster_state:fail"},
    ),
    "masterdown": _ServerState(
        "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
        allowed_commands=_ALLOWED_ON_STALE_REPLICA,
        info_replacements={
            b"role:master": b"role:slave\r\nmaster_link_status:down",
            b"master_link_status:up": b"master_link_status:down",
        },
    ),
    "noreplicas": _ServerState("NOREPLICAS Not enough good replicas to write.", WRITE_COMMANDS),
    "busy": _ServerState(
        "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
        allowed_commands=_ALLOWED_DURING_SCRIPT,
    ),
    "tryagain": _ServerState(
        "TRYAGAIN Multiple keys request during rehashing of slot", allowed_commands=_KEYLESS_COMMANDS
    ),
}
_READONLY_REPLY: Final = f"-{_SERVER_STATES['readonly'].message}\r\n".encode()


class RedisError(RefusingFault):
    """Rejects the commands that a server in the chosen state would reject.

    If the parameter `match` lists commands or `call` selects some, the fault rejects those instead. If `match` lists
    keys, only commands on those keys are rejected.
    """

    type: ClassVar[str] = "redis_error"
    protocol: ClassVar[str] = "redis"

    def __init__(self, parameters: RedisErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._state = _SERVER_STATES[parameters.error]
        match = parameters.match
        self._command_globs = [Glob(name.lower()) for name in match.command or ()] if match else []
        self._key_globs = [Glob(key) for key in match.key or ()] if match else []
        self._error_reply = f"-{self._state.message}\r\n".encode()

    def error_reply(self, request: RedisCommand | BlockedCommand) -> bytes | None:
        if isinstance(request, BlockedCommand):
            return UNBLOCKED_REPLY if self._unblocks(request) else None
        name = request.name
        state = self._state
        is_rejected = name in state.rejected_commands if state.rejected_commands else name not in state.allowed_commands
        if self._command_globs:
            is_rejected = any(glob.matches(name) for glob in self._command_globs)
        elif self.call_selector is not None:  # Only the selected calls get here.
            is_rejected = True
        # `request.argument` is the command's first argument, which is nearly always its key.
        if is_rejected and (not self._key_globs or any(glob.matches(request.argument) for glob in self._key_globs)):
            # A replica rejects writes as READONLY, even when its primary is down.
            if state is _SERVER_STATES["masterdown"] and name in WRITE_COMMANDS:
                return _READONLY_REPLY
            return self._error_reply
        self.count_unmatched()
        return None

    def _unblocks(self, command: BlockedCommand) -> bool:
        """Return whether the fault imitates a demotion that ends this command. The command's key is not known."""
        if b"role:master" not in self._state.info_replacements or self._key_globs or self.call_selector is not None:
            return False
        return not self._command_globs or any(glob.matches(command.name) for glob in self._command_globs)

    def counter_name(self, request: RedisCommand) -> str:
        return "commands"

    def override_state_query(self, request: RedisCommand) -> Callable[[bytes], bytes] | None:
        """Return a function that rewrites the server's reply to report the imitated state, or None.

        If `match` names commands or keys, only some commands fail, so the server keeps reporting its real state.
        """
        name = request.name
        replacements = {} if self._command_globs or self._key_globs else self._state.info_replacements
        if replacements and (name == "info" or (name, request.argument.lower()) == ("cluster", "info")):
            return partial(_rewrite_info_reply, replacements)
        return _rewrite_role_reply if name in ("role", "hello") and b"role:master" in replacements else None


def _rewrite_info_reply(replacements: Mapping[bytes, bytes], reply: bytes) -> bytes:
    """Replace lines in a reply to INFO, which is a bulk string (`$`) or a RESP3 verbatim string (`=`)."""
    if reply[:1] not in b"$=":  # The reply is an error, or QUEUED within a transaction.
        return reply
    text = reply.partition(b"\r\n")[2][:-2]
    format_prefix = text[:4] if reply[:1] == b"=" else b""
    text = format_prefix + b"\r\n".join(
        replacements.get(line, line) for line in text[len(format_prefix) :].split(b"\r\n")
    )
    return b"%s%d\r\n%s\r\n" % (reply[:1], len(text), text)


def _rewrite_role_reply(reply: bytes) -> bytes:
    """Rewrite a primary's reply to ROLE or HELLO into that of a replica."""
    if reply.startswith(b"*3\r\n$6\r\nmaster\r\n"):
        return _REPLICA_ROLE_REPLY
    return reply.replace(b"role\r\n$6\r\nmaster\r\n", b"role\r\n$7\r\nreplica\r\n")
