"""The `slow_close` fault: after one end closes a connection, the other end stays open for a while."""

from typing import Annotated

from raftchaos.common.schema.values import Direction, Milliseconds
from raftchaos.proxy.spec.fault_parameters import ConnectionAttemptParameters, ProxyFaultType


class SlowCloseParameters(ConnectionAttemptParameters):
    """Delays the closing of connections through a proxy."""

    delay_ms: Annotated[
        Milliseconds, "Delay before a close is passed on to the other end, in milliseconds, 0 to 600000; default 1000."
    ] = 1000.0
    direction: Annotated[
        Direction,
        "Which close is delayed: downstream (a close by the service, the default), upstream (a close by the client), "
        "or both.",
    ] = "downstream"


FAULT = ProxyFaultType(
    type="slow_close",
    parameters=SlowCloseParameters,
    protocol="tcp",
    summary="connections through a proxy close late",
    symptom="slow",
    activity_phrase="while its connections closed slowly",
    example={"delayMs": 1000.0},
    affects_calls_unevenly=False,
    call_delay=None,
)
