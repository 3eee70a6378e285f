"""The `websocket` fault: a proxy drops, delays or corrupts WebSocket messages, or closes the connection."""

from typing import Annotated, Literal

from msgspec import Meta

from raftchaos.common.schema.base import Constraint
from raftchaos.common.schema.values import CorruptionRate, Direction, Milliseconds, Probability
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.proxy.spec.fault_parameters import CallSelection, ProxyFaultType, RequestSelectionParameters

_RESERVED_CLOSE_CODES = frozenset({1004, 1005, 1006, 1015})
"""The close codes that must not appear in a close frame (RFC 6455, 7.4)."""


def _is_sendable_close_code(code: int) -> bool:
    """Return whether a close frame may carry this code.

    Codes from 1016 to 2999 are rejected too, because the protocol reserves them for future use.
    """
    return code not in _RESERVED_CLOSE_CODES and not 1016 <= code < 3000


class WebsocketParameters(RequestSelectionParameters):
    """Drops, delays or corrupts WebSocket messages (RFC 6455), also on connections that are already open."""

    probability: Annotated[
        Probability, "Share of the messages that are affected, 0 to 1; default 1; 0 affects none."
    ] = 1.0
    action: Annotated[
        Literal["close", "drop", "delay", "corrupt"],
        "What happens to a message. drop (the default): it is not delivered; delay: it is delayed, along with the "
        "messages behind it; corrupt: some of its bytes are changed; close: both ends get a close frame instead of "
        "the message.",
    ] = "drop"
    close_code: Annotated[
        int,
        Meta(ge=1000, le=4999),
        Constraint(
            _is_sendable_close_code, "a close code that may be sent (RFC 6455, 7.4), such as 1001, 1011 or 4000"
        ),
        "Close code when `action` is close, 1000 to 4999; default 1011. Code 1011 means an unexpected server error.",
    ] = 1011
    delay_ms: Annotated[
        Milliseconds, "Delay of a message when `action` is delay, in milliseconds, 0 to 600000; default 1000."
    ] = 1000.0
    rate: Annotated[
        CorruptionRate,
        "Share of a message's bytes that are changed when `action` is corrupt, 0 to 0.1; default 0.01. The first byte "
        "is always changed.",
    ] = 0.01
    direction: Annotated[
        Direction,
        "Which messages are affected: downstream (from the service, the default), upstream (from the client), or both.",
    ] = "downstream"
    call: Annotated[
        CallSelection | None, "Affects only some of the new connections: {name: connect, number, count}."
    ] = None

    def validate(self) -> Violation | None:
        if self.call is not None and not self.call.is_connect:
            return FieldConflict("call only with name: connect, because WebSocket messages are not calls")
        return None


FAULT = ProxyFaultType(
    type="websocket",
    parameters=WebsocketParameters,
    protocol="http",
    summary="WebSocket messages are dropped, delayed or corrupted, or connections are closed with a close code",
    symptom="wrong",
    activity_phrase="while its messages were disrupted",
    example={"action": "drop", "probability": 0.1},
    affects_calls_unevenly=False,
    call_delay=None,
)
