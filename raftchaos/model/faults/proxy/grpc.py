"""The `grpc` fault: a proxy fails gRPC calls with a status, aborts them after some messages, or delays them."""

from __future__ import annotations

from typing import Annotated, Final, Literal, get_args

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.faults.proxy_base import ConnectionMatch, ProxyFaultType, ProxyParameters, Sample
from raftchaos.model.schema.base import ErrorMessage
from raftchaos.model.schema.values import Direction, HeaderPatterns, Milliseconds, Paths, Probability

StatusName = Literal[
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
]
"""The gRPC error statuses in numeric order, starting at 1. Status 0, OK, is not an error."""
HTTP_STATUSES: Final = (200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401)
"""The HTTP equivalent of each gRPC status, indexed by its number (google/rpc/code.proto)."""
DEFAULT_DELAY_MS: Final = 1000.0
_EXPECTED_STATUS = ErrorMessage("a gRPC error status code, such as UNAVAILABLE or 14")


def grpc_status_number(status: str | int) -> int:
    """Return the number of a gRPC status that is given by name or by number."""
    return status if isinstance(status, int) else 1 + get_args(StatusName).index(status)


class CallMatch(ConnectionMatch):
    """Selects calls. All fields must match; a list matches if any of its values does. `*` is a wildcard."""

    path: Annotated[
        Paths | None, "Service and method, such as /shop.Cart/* or */AddItem, or a list; * matches any characters."
    ] = None
    header: Annotated[
        HeaderPatterns | None, "Metadata by name with the value that it must have, or a list; * matches any characters."
    ] = None


class GrpcParameters(ProxyParameters):
    """Fails, aborts or delays gRPC calls. Calls over TLS pass unchanged unless the proxy terminates TLS."""

    probability: Annotated[Probability, "Share of the calls that are affected, 0 to 1; default 1; 0 affects none."] = (
        1.0
    )
    match: Annotated[
        CallMatch | None, "Only calls for which all fields match: {clientAddress, host, path, header}; if omitted, all."
    ] = None
    sample: Annotated[
        Sample | None,
        "Affect only a sample of the users, the same on every node: {percent, by}; the others are counted as the "
        "control group.",
    ] = None
    action: Annotated[
        Literal["status", "abort", "delay"],
        "status (the default): the call fails without reaching the service; abort: it is cut off after some "
        "messages; delay: its messages and its end are delayed. The last two also affect calls that are already "
        "open.",
    ] = "status"
    status: Annotated[
        StatusName | Annotated[int, Meta(ge=1, le=16)] | None,
        _EXPECTED_STATUS,
        "Status code by name or number, e.g. UNAVAILABLE or 14 (the default of status); if abort has none, the "
        "stream is reset (RST_STREAM), which clients report as INTERNAL.",
    ] = None
    message: Annotated[
        str, Meta(max_length=limits.MAX_HEADER_LENGTH), "Text of the status; default: a line that names raftchaos."
    ] = "raftchaos: this error was injected by an experiment"
    after_messages: Annotated[
        int,
        Meta(ge=1, le=limits.MAX_TRAFFIC_BYTES),
        "Messages of a call that arrive before it is cut (abort), at least 1; default 1.",
    ] = 1
    delay_ms: Annotated[
        Milliseconds | None,
        "Delay of a message (delay; if omitted, 1000) or of the error (status; if omitted, 0), in milliseconds, 0 "
        "to 600000.",
    ] = None
    jitter_ms: Annotated[
        Milliseconds,
        "Delays are drawn uniformly from delayMs - jitterMs to delayMs + jitterMs, none below 0; default 0.",
    ] = 0.0
    direction: Annotated[
        Direction,
        "Whose messages are counted or delayed: downstream (from the service, the default), upstream (from the "
        "client), or both.",
    ] = "downstream"
    name_fault: Annotated[bool, "Whether the response metadata raftchaos-fault names the fault; default false."] = False


FAULT = ProxyFaultType(
    type="grpc",
    parameters=GrpcParameters,
    protocol="http",
    summary="gRPC calls fail with a status, break off after some messages, or are late",
    symptom="wrong",
    activity_phrase="while its calls were disrupted",
    example={"action": "status", "probability": 0.1},
)
