"""The `grpc` fault: a proxy fails gRPC calls with a status, aborts them after some messages, or delays them."""

from typing import Annotated, Final, Literal, get_args

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import ErrorMessage
from raftchaos.common.schema.values import Direction, HeaderPatterns, Milliseconds, Paths, Probability
from raftchaos.proxy.spec.fault_parameters import ConnectionMatch, ProxyFaultType, ProxyParameters, Sample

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
"""The equivalent HTTP status for each gRPC status, indexed by gRPC status number (see google/rpc/code.proto)."""
DEFAULT_DELAY_MS: Final = 1000.0
"""The delay that applies if `action` is `delay` and `delay_ms` is omitted."""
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
        HeaderPatterns | None,
        "Metadata keys, each with its required value or a list of allowed values; * matches any characters.",
    ] = None


class GrpcParameters(ProxyParameters):
    """Fails, aborts or delays gRPC calls. Calls over TLS pass unchanged unless the proxy terminates TLS."""

    probability: Annotated[Probability, "Share of the calls that are affected, 0 to 1; default 1; 0 affects none."] = (
        1.0
    )
    match: Annotated[
        CallMatch | None,
        "Affects only calls that match all given fields: {clientAddress, host, path, header}; if omitted, all calls.",
    ] = None
    sample: Annotated[
        Sample | None,
        "Affects only a sample of the users: {percent, by}. The sample is the same on every node, and the other users "
        "form the control group.",
    ] = None
    action: Annotated[
        Literal["status", "abort", "delay"],
        "What happens to a call. status (the default): the call fails without reaching the service; abort: the call "
        "is cut off after `afterMessages` messages; delay: the call's messages and its completion are delayed. abort "
        "and delay also affect calls that are already open.",
    ] = "status"
    status: Annotated[
        StatusName | Annotated[int, Meta(ge=1, le=16)] | None,
        _EXPECTED_STATUS,
        "gRPC status code, by name or number, such as UNAVAILABLE or 14. If omitted, the action status uses "
        "UNAVAILABLE, and the action abort resets the stream (RST_STREAM), which clients report as INTERNAL.",
    ] = None
    message: Annotated[
        str,
        Meta(max_length=limits.MAX_HEADER_LENGTH),
        "Error message that accompanies the status; default: a line that names raftchaos.",
    ] = "raftchaos: this error was injected by an experiment"
    after_messages: Annotated[
        int,
        Meta(ge=1, le=limits.MAX_TRAFFIC_BYTES),
        "Number of messages that are delivered before the call is cut off when `action` is abort, at least 1; default "
        "1.",
    ] = 1
    delay_ms: Annotated[
        Milliseconds | None,
        "Delay in milliseconds, 0 to 600000. When `action` is delay, it applies to each message and defaults to 1000. "
        "When `action` is status, it applies to the error and defaults to 0.",
    ] = None
    jitter_ms: Annotated[
        Milliseconds,
        "Random variation of the delay, in milliseconds; default 0. Each delay is drawn uniformly from delayMs - "
        "jitterMs to delayMs + jitterMs, and is never below 0.",
    ] = 0.0
    direction: Annotated[
        Direction,
        "Which messages are counted or delayed: downstream (from the service, the default), upstream (from the "
        "client), or both.",
    ] = "downstream"
    add_fault_header: Annotated[
        bool, "Whether to add the response metadata raftchaos-fault, which names the fault; default false."
    ] = False


FAULT = ProxyFaultType(
    type="grpc",
    parameters=GrpcParameters,
    protocol="http",
    summary="gRPC calls fail with a status, are aborted after some messages, or are delayed",
    symptom="wrong",
    activity_phrase="while its calls were disrupted",
    example={"action": "status", "probability": 0.1},
    affects_calls_unevenly=False,
    call_delay=None,
)
