"""The `redis_error` fault, which rejects Redis commands with the server's own errors.

Each error corresponds to a state of the server, such as being a replica or being out of memory. The state determines
which commands are rejected, and what INFO, ROLE and HELLO report.

The fault asks the server for the flags of its commands and for its product name. It does so on a client's connection,
which is already authenticated and, if necessary, encrypted. Until it has an answer, it uses a built-in table.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import ClassVar, Final, NamedTuple

from raftchaos.common.schema.safe_regex import Glob
from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.catalog.redis_error import RedisErrorParameters
from raftchaos.proxy.faults.base.refusal import RefusingFault, RefusingToxic
from raftchaos.proxy.protocols.redis.codec import RedisCommand
from raftchaos.proxy.protocols.redis.command_table import BUILT_IN_TABLE, CommandFlag, parse_command_table
from raftchaos.proxy.protocols.redis.scripts import SCRIPT_COMMANDS, WRITABLE_SCRIPT_COMMANDS, translate_write_error
from raftchaos.proxy.protocols.redis.toxic import RedisToxic, ReplyRewrite, ServerQuery
from raftchaos.proxy.protocols.redis.unblocking import UNBLOCKED_REPLY
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.toxics.toxic import ClientInfo, Toxic

_MAX_ASKING_CONNECTIONS: Final = 8
"""The number of connections on which one fault asks the server, at most.

One is not enough, because its user may lack the permission. A limit is needed, because the reply to COMMAND is about
100 KB, and each refusal is an entry in the server's ACL LOG.
"""
_COMMAND_QUERY: Final = b"*1\r\n$7\r\nCOMMAND\r\n"
_HELLO_QUERY: Final = b"*1\r\n$5\r\nHELLO\r\n"  # Without arguments, HELLO changes nothing and needs no permission.
_VALKEY_IN_HELLO: Final = b"\r\nserver\r\n$6\r\nvalkey\r\n"
_PRODUCT_PLACEHOLDER: Final = "{product}"
_COMMANDS_COUNTER: Final = "commands"
_REPLICA_INFO: Final = {b"role:master": b"role:slave\r\nmaster_link_status:up"}
_REPLICA_ROLE_REPLY: Final = b"*5\r\n$5\r\nslave\r\n$9\r\n127.0.0.1\r\n:0\r\n$9\r\nconnected\r\n:0\r\n"
"""A replica's reply to ROLE. It gives the primary's port as 0, so that no client can connect to that address."""


class _ServerState(NamedTuple):
    """A state in which a server rejects some commands. At most one of the two flags is set."""

    message: str
    rejected_flag: CommandFlag | None = None
    """The commands with this flag are rejected."""
    allowed_flag: CommandFlag | None = None
    """The commands without this flag are rejected, and so are all scripts."""
    info_replacements: Mapping[bytes, bytes] = {}
    """A mapping from lines in the replies to INFO and CLUSTER INFO to the lines that replace them."""

    @property
    def is_replica(self) -> bool:
        return b"role:master" in self.info_replacements

    @property
    def rejects_only_writes(self) -> bool:
        """Whether a script fails only if it writes."""
        return self.rejected_flag in (CommandFlag.WRITE, CommandFlag.DENY_OOM)

    def rejects(self, name: str, flags: CommandFlag) -> bool:
        if self.rejected_flag is not None:
            return self.rejected_flag in flags
        return name in SCRIPT_COMMANDS or (self.allowed_flag is not None and self.allowed_flag not in flags)


_SERVER_STATES: Final = {
    "readonly": _ServerState(
        "READONLY You can't write against a read only replica.", CommandFlag.WRITE, info_replacements=_REPLICA_INFO
    ),
    "loading": _ServerState(
        "LOADING {product} is loading the dataset in memory",
        allowed_flag=CommandFlag.LOADING,
        info_replacements={b"loading:0": b"loading:1"},
    ),
    "oom": _ServerState("OOM command not allowed when used memory > 'maxmemory'.", CommandFlag.DENY_OOM),
    "clusterdown": _ServerState(
        "CLUSTERDOWN The cluster is down",
        CommandFlag.HAS_KEYS,
        info_replacements={b"cluster_state:ok": b"cluster_state:fail"},
    ),
    "masterdown": _ServerState(
        "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
        allowed_flag=CommandFlag.STALE,
        info_replacements={
            b"role:master": b"role:slave\r\nmaster_link_status:down",
            b"master_link_status:up": b"master_link_status:down",
        },
    ),
    "noreplicas": _ServerState("NOREPLICAS Not enough good replicas to write.", CommandFlag.WRITE),
    "busy": _ServerState(
        "BUSY {product} is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
        allowed_flag=CommandFlag.ALLOW_BUSY,
    ),
    "tryagain": _ServerState("TRYAGAIN Multiple keys request during rehashing of slot", CommandFlag.HAS_KEYS),
    "miss": _ServerState(""),
    "watch_conflict": _ServerState(""),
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
        self.spares_new_connections = parameters.only_open_connections
        self._state = _SERVER_STATES[parameters.error]
        self._forges_misses = parameters.error == "miss"
        self._forges_conflicts = parameters.error == "watch_conflict"
        match = parameters.match
        self._command_globs = [Glob(name.lower()) for name in match.command or ()] if match else []
        self._key_globs = [Glob(key) for key in match.key or ()] if match else []
        self._state_selects_commands = not self._command_globs and self.call_selector is None
        self._table = BUILT_IN_TABLE
        self._error_by_command: dict[str, bytes | None] = {}  # A cache, for commands of the table only.
        self._set_product("Redis")
        self._asking_connections = 0
        self._open_queries: dict[bytes, ServerQuery] = {}
        if self._state_selects_commands and self._state.message:
            self._open_queries[_COMMAND_QUERY] = ServerQuery(_COMMAND_QUERY, self._on_command_reply)
        if _PRODUCT_PLACEHOLDER in self._state.message:
            self._open_queries[_HELLO_QUERY] = ServerQuery(_HELLO_QUERY, self._on_hello_reply)

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        if not self.samples_connection(connection_number, client._replace(in_sample_by_fault=None)):
            return None
        return _RedisErrorToxic(self, connection_number, client)

    # ---- Asking the server

    @property
    def has_queries(self) -> bool:
        """Whether the fault lacks an answer from the server, and may ask again."""
        return bool(self._open_queries) and self._asking_connections < _MAX_ASKING_CONNECTIONS

    def take_queries(self) -> list[ServerQuery]:
        """Return the unanswered queries, and count one more connection that asks them."""
        self._asking_connections += 1
        return list(self._open_queries.values())

    def _on_command_reply(self, reply: bytes) -> None:
        if _COMMAND_QUERY in self._open_queries and (table := parse_command_table(reply)) is not None:
            del self._open_queries[_COMMAND_QUERY]
            self._table = table
            self._error_by_command.clear()

    def _on_hello_reply(self, reply: bytes) -> None:
        if not reply.startswith(b"-NOAUTH"):
            self._open_queries.pop(_HELLO_QUERY, None)
            self._set_product("Valkey" if _VALKEY_IN_HELLO in reply else "Redis")

    def _set_product(self, product: str) -> None:
        self.state_error = f"-{self._state.message.replace(_PRODUCT_PLACEHOLDER, product)}\r\n".encode()
        self._error_by_command.clear()

    # ---- Judging commands

    def hides_key(self, request: RedisCommand) -> bool:
        """Return whether the fault forges misses, and `match` selects this lookup."""
        return (
            self._forges_misses and bool(request.first_argument) and self._matches(request.name, request.first_argument)
        )

    def reports_conflict(self, watched_key: str) -> bool:
        """Return whether the fault forges conflicts, and `match` selects an EXEC that watches this key."""
        return self._forges_conflicts and self._matches("exec", watched_key)

    def _matches(self, name: str, key: str) -> bool:
        conditions = ((self._command_globs, name), (self._key_globs, key))
        return all(not globs or any(glob.matches(text) for glob in globs) for globs, text in conditions)

    def error_reply(self, request: RedisCommand) -> bytes | None:
        if not self._state.message:
            return None
        # A command's first argument is nearly always its key.
        if self._key_globs and not any(glob.matches(request.first_argument) for glob in self._key_globs):
            error = None
        elif request.name in self._error_by_command:
            error = self._error_by_command[request.name]
        elif not request.name or (request.name in WRITABLE_SCRIPT_COMMANDS and self.inspects_scripts):
            return None  # An empty line is not a command, and `intercept_script` counts scripts.
        else:
            error = self._find_error(request)
            if request.name in self._table.flags and request.name not in self._table.containers:
                self._error_by_command[request.name] = error
        if error is None:
            self.count_unmatched()
        return error

    def _find_error(self, request: RedisCommand) -> bytes | None:
        name = request.name
        flags = self._table.look_up(name, request.first_argument)
        if self._command_globs:
            is_rejected = any(glob.matches(name) for glob in self._command_globs)
        elif self.call_selector is not None:  # Only the selected calls get here.
            is_rejected = True
        elif flags is not None:
            is_rejected = self._state.rejects(name, flags)
        elif self._table is not BUILT_IN_TABLE or name in self._table.containers:
            is_rejected = False  # In any state, the server answers that it does not know the command.
        else:
            # This is probably the command of a module. Such commands have keys, and need a server that is ready.
            is_rejected = not self._state.rejects_only_writes
            if not is_rejected:
                self.effect.add(MissCause.REDIS_COMMAND)
        if not is_rejected:
            return None
        # A replica rejects writes as READONLY, even when its primary is down.
        is_write = flags is not None and CommandFlag.WRITE in flags
        return _READONLY_REPLY if is_write and self._state.is_replica else self.state_error

    @property
    def inspects_scripts(self) -> bool:
        """Whether the fate of a script depends on what it writes."""
        return self._state_selects_commands and self._state.rejects_only_writes and not self._key_globs

    def can_detect_writes(self, script: RedisCommand) -> bool:
        """Return whether running a script read-only makes it fail exactly if it would in the imitated state.

        That is not so for a server without memory, on which a script may still delete.
        """
        return self._state.rejected_flag is CommandFlag.WRITE and f"{script.name}_ro" in self._table.flags

    def unblocks(self, name: str) -> bool:
        """Return whether the fault imitates a demotion that ends a blocked command. The command's key is not known."""
        if not self._state.is_replica or self._key_globs or self.call_selector is not None:
            return False
        return not self._command_globs or any(glob.matches(name) for glob in self._command_globs)

    def counter_name(self, request: RedisCommand) -> str:
        return _COMMANDS_COUNTER

    def override_state_query(self, request: RedisCommand) -> ReplyRewrite | None:
        """Return a function that rewrites the server's reply to report the imitated state, or None.

        If `match` names commands or keys, only some commands fail, so the server keeps reporting its real state.
        """
        name = request.name
        replacements = {} if self._command_globs or self._key_globs else self._state.info_replacements
        if replacements and (name == "info" or (name, request.first_argument.lower()) == ("cluster", "info")):
            return partial(_rewrite_info_reply, replacements)
        return _rewrite_role_reply if name in ("role", "hello") and b"role:master" in replacements else None


class _RedisErrorToxic(RefusingToxic, RedisToxic):
    """The state of `RedisError` on one connection."""

    __slots__ = ("_has_asked",)

    _fault: RedisError

    def __init__(self, fault: RedisError, connection_number: int, client: ClientInfo) -> None:
        super().__init__(fault, connection_number, client)
        self._has_asked = False

    @property
    def has_queries(self) -> bool:
        return not self._has_asked and self._fault.has_queries

    def take_queries(self) -> Sequence[ServerQuery]:
        self._has_asked = True
        return self._fault.take_queries()

    @property
    def refuses_all_writes(self) -> bool:
        return self._fault.probability == 1

    def intercept_script(self, request: RedisCommand, *, can_run_read_only: bool) -> bytes | ReplyRewrite | None:
        fault = self._fault
        if not (fault.inspects_scripts and self._is_selected()):
            return None
        if not fault.can_detect_writes(request):
            fault.effect.add(MissCause.REDIS_SCRIPT)
            return None
        if can_run_read_only:
            return partial(self._translate_script_reply, self._client.current_call)
        self._count_affected(self._client.current_call)
        return fault.state_error

    def _translate_script_reply(self, call: ActiveCall | None, reply: bytes) -> bytes:
        error = translate_write_error(reply, self._fault.state_error)
        if error is None:
            self._fault.count_unmatched()
            return reply
        self._count_affected(call)
        return error

    def hides_key(self, request: RedisCommand) -> bool:
        return self._fault.hides_key(request) and self._affects_current_call()

    def reports_conflict(self, watched_key: str) -> bool:
        return self._fault.reports_conflict(watched_key) and self._affects_current_call()

    def _affects_current_call(self) -> bool:
        """Return whether `call` and `probability` select the current command, and count it if so."""
        call = self._client.current_call
        if self._fault.skips_call(call) or not self._is_selected():
            return False
        self._count_affected(call)
        return True

    def unblock(self, name: str) -> bytes | None:
        if not (self._fault.unblocks(name) and self._is_selected()):
            return None
        self._count_affected(self._client.current_call)
        return UNBLOCKED_REPLY

    def _is_selected(self) -> bool:
        """Return whether `probability` selects the next matching command."""
        self._request_number += 1
        fault = self._fault
        return (
            fault.is_selected_by_probability(self._connection_number, self._request_number) or fault.count_unaffected()
        )

    def _count_affected(self, call: ActiveCall | None) -> None:
        self._fault.effect.add_affected(_COMMANDS_COUNTER)
        if self._client.calls is not None:
            self._client.calls.mark_affected(call, self)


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
