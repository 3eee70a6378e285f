"""The `reset_peer` fault: a proxy resets connections (TCP RST)."""

from __future__ import annotations

from typing import Annotated, Literal

from raftchaos.model.faults.proxy_base import ConnectionFaultParameters, ProxyFaultType
from raftchaos.model.schema.values import Direction, Milliseconds


class ResetPeerParameters(ConnectionFaultParameters):
    """Resets connections through a proxy, as if the service had crashed."""

    after_ms: Annotated[
        Milliseconds,
        "Time under the fault before a connection is reset, in milliseconds, 0 to 600000; default 0: at once.",
    ] = 0.0
    since: Annotated[
        Literal["open", "firstByte"],
        "When afterMs starts: open (the default): when the connection opened, or the fault began if that was "
        "later; firstByte: at its first byte after that, which no longer arrives.",
    ] = "open"
    direction: Annotated[
        Direction,
        "Which first byte is waited for: both (the default): the first of either; downstream (from the service) "
        "or upstream (from the client). Without firstByte it makes no difference.",
    ] = "both"


FAULT = ProxyFaultType(
    type="reset_peer",
    parameters=ResetPeerParameters,
    protocol="tcp",
    summary="connections through a proxy are reset, at once or after a while",
    symptom="down",
    activity_phrase="while its connections were reset",
    example={"probability": 0.2},
)
