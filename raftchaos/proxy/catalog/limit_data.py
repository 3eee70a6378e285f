"""The `limit_data` fault: a proxy closes each connection after a number of bytes."""

from typing import Annotated, Literal

from raftchaos.common.schema.values import ByteCount
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ProxyFaultType


class LimitDataParameters(ConnectionFaultParameters):
    """Closes each connection through a proxy after it has carried a given number of bytes."""

    limit_bytes: Annotated[
        ByteCount,
        "Number of bytes after which a connection is closed, counted from when the fault first affects the connection.",
    ]
    direction: Annotated[
        Literal["downstream", "upstream"],
        "Which bytes are counted: downstream (from the service, the default) or upstream (from the client).",
    ] = "downstream"


FAULT = ProxyFaultType(
    type="limit_data",
    parameters=LimitDataParameters,
    protocol="tcp",
    summary="connections through a proxy are closed after a given number of bytes",
    symptom="down",
    activity_phrase="while its connections were cut off at a size limit",
    example={"limitBytes": 1000},
    affects_calls_unevenly=False,
    call_delay=None,
)
