"""mysql_error: MySQL or MariaDB refuses statements, in its own words."""

from __future__ import annotations

from typing import Annotated, Final, Literal, get_args

from raftchaos.model.parameters.proxied import ProxyFaultType
from raftchaos.model.parameters.statements import StatementFaultParameters
from raftchaos.model.part import Written

MySqlErrorName = Literal[
    "read_only", "deadlock", "lock_wait_timeout", "interrupted", "disk_full", "too_many_connections"
]
NUMBERS: Final = dict(zip(get_args(MySqlErrorName), (1290, 1213, 1205, 1317, 1021, 1040), strict=True))
_NAMES: Final = {str(number): name for name, number in NUMBERS.items()}
_OF_CLIENTS: Final = {
    "2002": "connection_refused",
    "2003": "connection_refused",
    "2006": "reset_peer",
    "2013": "reset_peer",
}
"""Errors that clients make of what happens to a connection, with the fault that does that."""


def _named(said: object) -> object:
    if fault := _OF_CLIENTS.get(str(said)):
        raise ValueError(f"an error that a server sends; clients make this one themselves: use the fault {fault}")
    return _NAMES.get(str(said), said)


class MySqlErrorParameters(StatementFaultParameters):
    """Refuses statements as a server does that is in this state. A replica says so when it is asked for
    `read_only`. Connections with compression, or with TLS that the proxy does not end (`proxy add --tls`), pass as they
    are, and make the verdict inconclusive."""

    error: Annotated[
        MySqlErrorName,
        Written(_named),
        "read_only (1290, the default): a replica refuses to write; deadlock (1213): the transaction is rolled back; "
        "lock_wait_timeout (1205), interrupted (1317), disk_full (1021); too_many_connections (1040): logins fail. "
        "Only statements that write fail, unless `match` names others. The number may replace the name.",
    ] = "read_only"


FAULT = ProxyFaultType(
    type="mysql_error",
    parameters=MySqlErrorParameters,
    protocol="tcp",
    summary="MySQL or MariaDB refuses statements in its own words, as in a failover",
    shows="wrong",
    deed="while its statements were refused",
    example={"error": "read_only"},
)
