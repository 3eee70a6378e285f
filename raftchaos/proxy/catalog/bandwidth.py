"""The `bandwidth` fault: a proxy limits the number of bytes that it relays per second."""

from typing import Annotated, Literal

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.values import Direction
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ProxyFaultType


class BandwidthParameters(ConnectionFaultParameters):
    """Limits how fast data flows through a proxy."""

    kilobytes_per_second: Annotated[
        float,
        Meta(ge=1e-3, le=limits.MAX_TRAFFIC_BYTES / 1000),
        "The limit, in kilobytes (1000 bytes) per second, for each direction separately.",
    ]
    shared_by: Annotated[
        Literal["connection", "proxy"],
        "Scope of the limit. connection (the default): each connection has its own limit; proxy: all connections of "
        "the proxy share one limit, as on a network link.",
    ] = "connection"
    direction: Annotated[Direction, "Which data is limited: downstream (the default), upstream, or both."] = (
        "downstream"
    )


FAULT = ProxyFaultType(
    type="bandwidth",
    parameters=BandwidthParameters,
    protocol="tcp",
    summary="data through a proxy flows no faster than a limit",
    symptom="slow",
    activity_phrase="while its bandwidth was limited",
    example={"kilobytesPerSecond": 50.0},
    affects_calls_unevenly=False,
    call_delay=None,
)
