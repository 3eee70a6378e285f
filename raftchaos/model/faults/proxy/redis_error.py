"""The `redis_error` fault: a proxy rejects Redis commands with the server's own errors."""

from __future__ import annotations

from typing import Annotated, Literal

from raftchaos.model.faults.proxy_base import ConnectionFaultParameters, ConnectionMatch, ProxyFaultType
from raftchaos.model.schema.base import Shorthand
from raftchaos.model.schema.values import Globs, Probability

RedisErrorName = Annotated[
    Literal["readonly", "loading", "oom", "clusterdown", "masterdown", "noreplicas", "busy", "tryagain"],
    Shorthand(lambda name: name.lower() if isinstance(name, str) else name),
]
"""The first word of the error reply, in any letter case."""


class CommandMatch(ConnectionMatch):
    """Selects commands. All fields must match; a list matches if any of its values does. `*` is a wildcard."""

    command: Annotated[Globs | None, "Name of the command, such as get or incr*, or a list."] = None
    key: Annotated[Globs | None, "Its first argument, which is a key for nearly all, such as cart:*, or a list."] = None


class RedisErrorParameters(ConnectionFaultParameters):
    """Rejects commands as a Redis server in the given state would. The server never sees these commands.

    INFO, ROLE, HELLO and CLUSTER INFO also report that state, unless `match` or `probability` selects only some
    commands. The proxy cannot see what a script writes; to reject scripts, name EVAL and EVALSHA in `match`.
    """

    error: Annotated[
        RedisErrorName,
        "readonly (the default): a replica refuses to write, as after a failover; loading: it has just started; "
        "oom: its memory is full; clusterdown, tryagain: as nodes of a cluster; masterdown, noreplicas: a part of "
        "it is lost; busy: a script runs. Only commands that the real server would refuse fail, unless `match` "
        "names commands.",
    ] = "readonly"
    probability: Annotated[
        Probability, "Share of these commands that are refused, 0 to 1; default 1; 0 refuses none."
    ] = 1.0
    match: Annotated[
        CommandMatch | None,
        "Only commands for which all fields match: {clientAddress, host, command, key}; if omitted, all.",
    ] = None


FAULT = ProxyFaultType(
    type="redis_error",
    parameters=RedisErrorParameters,
    protocol="tcp",
    summary="Redis refuses commands with its native errors, as in a failover",
    symptom="wrong",
    activity_phrase="while its commands were refused",
    example={"error": "readonly"},
)
