"""The `connection_limit` fault: a proxy accepts only a limited number of concurrent connections."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.proxy.spec.fault_parameters import ConnectionAttemptParameters, ProxyFaultType


class ConnectionLimitParameters(ConnectionAttemptParameters):
    """Resets connections that exceed a limit, like a service whose connection pool is full."""

    max_connections: Annotated[
        int,
        Meta(ge=0, le=limits.MAX_PROXY_CONNECTIONS),
        "Maximum number of concurrent connections; additional ones are reset. Connections that are already open when "
        "the fault begins count toward the limit, but stay open.",
    ]


FAULT = ProxyFaultType(
    type="connection_limit",
    parameters=ConnectionLimitParameters,
    protocol="tcp",
    summary="a proxy accepts a limited number of connections at a time",
    symptom="down",
    activity_phrase="while its connections were limited",
    example={"maxConnections": 10},
    affects_calls_unevenly=True,
    call_delay=None,
)
