"""mysql_error: MySQL or MariaDB refuses statements, in its own words."""

from __future__ import annotations

from typing import Annotated, Literal

from raftchaos.model.parameters.proxied import ProxyFaultType
from raftchaos.model.parameters.statements import StatementFaultParameters

MySqlErrorName = Literal["read_only", "deadlock", "lock_wait_timeout", "interrupted", "disk_full"]


class MySqlErrorParameters(StatementFaultParameters):
    """Refuses statements as a server does that is in this state. Connections with TLS or compression pass as they
    are."""

    error: Annotated[
        MySqlErrorName,
        "read_only (1290, the default): a replica refuses to write; deadlock (1213): the transaction is rolled back; "
        "lock_wait_timeout (1205), interrupted (1317), disk_full (1021). Only statements that write fail, unless "
        "`match` names others.",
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
