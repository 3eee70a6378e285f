"""The `redis_error` fault: a proxy rejects Redis commands with the server's own errors."""

from typing import Annotated, Literal

from raftchaos.common.schema.base import Shorthand
from raftchaos.common.schema.values import Globs, Probability
from raftchaos.proxy.spec.fault_parameters import ConnectionMatch, ProxyFaultType, ServerErrorParameters

RedisErrorName = Annotated[
    Literal[
        "readonly",
        "loading",
        "oom",
        "clusterdown",
        "masterdown",
        "noreplicas",
        "busy",
        "tryagain",
        "miss",
        "watch_conflict",
    ],
    Shorthand(lambda name: name.lower() if isinstance(name, str) else name),
]
"""The first word of a Redis error reply, such as READONLY. Users can write it in uppercase or lowercase."""


class CommandMatch(ConnectionMatch):
    """Selects commands. All fields must match; a list matches if any of its values does. `*` is a wildcard."""

    command: Annotated[Globs | None, "Name of the command, such as get or incr*, or a list."] = None
    key: Annotated[
        Globs | None,
        "Pattern for the command's first argument, such as cart:*, or a list. For nearly all commands, that argument "
        "is a key.",
    ] = None


class RedisErrorParameters(ServerErrorParameters):
    """Rejects commands as Redis would in the state that `error` names. They have no effect on the real server.

    The replies to INFO, ROLE, HELLO and CLUSTER INFO also report that state, unless `match` or `probability` selects
    only some commands. The server itself says which commands write. Under `readonly` and `noreplicas`, a script fails
    at its first write. `readonly` and `masterdown` also unblock and disconnect clients that wait in BLPOP or the like.
    """

    error: Annotated[
        RedisErrorName,
        "The server state to imitate. readonly (the default): a replica refuses to write, as after a failover; "
        "loading: the server has just started; oom: the server is out of memory; clusterdown, tryagain: errors of a "
        "Redis Cluster node; masterdown, noreplicas: the server has lost its master or its replicas; busy: a script "
        "is running; miss: no error, but lookups such as GET do not find their first key, as after an eviction; "
        "watch_conflict: EXEC after WATCH discards its transaction and returns nil, as if a watched key had changed. "
        "Unless `match` names commands, a command fails only if a real server would reject it.",
    ] = "readonly"
    probability: Annotated[
        Probability, "Share of the matching commands that are rejected, 0 to 1; default 1; 0 rejects none."
    ] = 1.0
    match: Annotated[
        CommandMatch | None,
        "Affects only commands that match all given fields: {clientAddress, host, command, key}; if omitted, all "
        "commands.",
    ] = None


FAULT = ProxyFaultType(
    type="redis_error",
    parameters=RedisErrorParameters,
    protocol="tcp",
    summary="Redis refuses commands with its native errors, as in a failover",
    symptom="wrong",
    activity_phrase="while its commands were refused",
    example={"error": "readonly"},
    affects_calls_unevenly=False,
    call_delay=None,
    may_be_http=False,
)
