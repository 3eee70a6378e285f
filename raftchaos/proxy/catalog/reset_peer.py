"""The `reset_peer` fault: a proxy resets connections (TCP RST)."""

from collections.abc import Mapping
from typing import Annotated, Any, Literal

from raftchaos.common.schema.values import Direction, Milliseconds
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ProxyFaultType


class ResetPeerParameters(ConnectionFaultParameters):
    """Resets connections through a proxy, as if the service had crashed."""

    after_ms: Annotated[
        Milliseconds,
        "Delay before a connection is reset, in milliseconds, 0 to 600000; default 0. `since` determines when the "
        "delay starts.",
    ] = 0.0
    since: Annotated[
        Literal["open", "firstByte"],
        "When afterMs starts counting. open (the default): when the connection opens or the fault begins, whichever "
        "is later; firstByte: at the connection's first byte after that moment. That byte is not delivered.",
    ] = "open"
    direction: Annotated[
        Direction,
        "Direction of the byte that starts the delay: both (the default; whichever comes first), downstream (from the "
        "service), or upstream (from the client). Ignored unless `since` is firstByte.",
    ] = "both"

    @classmethod
    def ends_connections(cls, parameters: Mapping[str, Any]) -> bool:
        """Return True, since a reset ends its connection."""
        return True


FAULT = ProxyFaultType(
    type="reset_peer",
    parameters=ResetPeerParameters,
    protocol="tcp",
    summary="connections through a proxy are reset, at once or after a while",
    symptom="down",
    activity_phrase="while its connections were reset",
    example={"probability": 0.2},
    affects_calls_unevenly=False,
    call_delay=None,
)
