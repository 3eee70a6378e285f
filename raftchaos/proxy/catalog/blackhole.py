"""The `blackhole` fault: a proxy stops relaying data, as if a cable had been unplugged."""

from typing import Annotated, Literal

from raftchaos.common.schema.base import INTERNAL
from raftchaos.common.schema.values import Direction, Milliseconds
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ProxyFaultType


class BlackholeParameters(ConnectionFaultParameters):
    """Holds back the data that flows through a proxy, while the connections stay open."""

    close_after_ms: Annotated[
        Milliseconds,
        "Closes a connection after the fault has affected it for this long, in milliseconds, 0 to 600000; default 0. "
        "With 0, connections are never closed.",
    ] = 0.0
    direction: Annotated[
        Direction,
        "Which data is held: downstream (responses from the service, the default), upstream (requests to it), or both.",
    ] = "downstream"
    afterwards: Annotated[
        Literal["resume", "close"],
        "What happens to a connection when the fault ends. resume (the default): the held data is delivered, as when "
        "a network recovers; close: the connection is closed, and the held data is lost.",
    ] = "resume"
    # With "dropped", the data is discarded instead of held. Only raftchaos's toxiproxy-compatible API sets that value.
    data: Annotated[Literal["held", "dropped"], INTERNAL] = "held"


FAULT = ProxyFaultType(
    type="blackhole",
    parameters=BlackholeParameters,
    protocol="tcp",
    summary="data through a proxy stops arriving; the connection stays open",
    symptom="slow",
    activity_phrase="while it did not respond",
    affects_calls_unevenly=False,
    call_delay="unbounded",
)
