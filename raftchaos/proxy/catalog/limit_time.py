"""The `limit_time` fault: a proxy closes each connection a fixed time after its first byte."""

from typing import Annotated

from raftchaos.common.schema.values import Milliseconds
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ProxyFaultType


class LimitTimeParameters(ConnectionFaultParameters):
    """Closes each connection through a proxy a given time after its first byte."""

    limit_ms: Annotated[
        Milliseconds,
        "Time after which a connection is closed, in milliseconds, 0 to 600000. It counts from the first byte that "
        "the connection carries while the fault is active.",
    ]


FAULT = ProxyFaultType(
    type="limit_time",
    parameters=LimitTimeParameters,
    protocol="tcp",
    summary="connections through a proxy are closed some time after their first byte",
    symptom="down",
    activity_phrase="while its connections were cut off at a time limit",
    example={"limitMs": 1000.0},
    affects_calls_unevenly=False,
    call_delay=None,
)
