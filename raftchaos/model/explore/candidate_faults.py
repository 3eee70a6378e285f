"""Translation of an exploration's candidate faults into their equivalents for HTTP/1.1 and for gRPC.

An *exploration* is the automatic search for faults that break a service, and a *candidate* is one kind of fault at one
proxy. A candidate names one fault type, but its proxy may carry both protocols. A fault that has no effect on one
protocol would make the service look resilient, so it is replaced by its closest equivalent in that protocol.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from msgspec import convert
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.model.explore.findings import Candidate
from raftchaos.model.faults.proxy import proxy_fault_type
from raftchaos.model.faults.proxy.blackhole import BlackholeParameters
from raftchaos.model.faults.proxy.grpc import (
    DEFAULT_DELAY_MS,
    HTTP_STATUSES,
    GrpcParameters,
    StatusName,
    grpc_status_number,
)
from raftchaos.model.faults.proxy.http_abort import HttpAbortParameters
from raftchaos.model.faults.proxy.http_error import HttpErrorParameters
from raftchaos.model.faults.proxy.http_modify import HttpModifyParameters
from raftchaos.model.faults.proxy.latency import LatencyParameters
from raftchaos.model.faults.proxy.reset_peer import ResetPeerParameters
from raftchaos.model.faults.proxy_base import HttpMatch, ProxyParameters

_GRPC_STATUSES: Final[dict[int, StatusName]] = {
    400: "INVALID_ARGUMENT",
    401: "UNAUTHENTICATED",
    403: "PERMISSION_DENIED",
    404: "NOT_FOUND",
    408: "DEADLINE_EXCEEDED",
    409: "ABORTED",
    429: "RESOURCE_EXHAUSTED",
    499: "CANCELLED",
    500: "INTERNAL",
    501: "UNIMPLEMENTED",
    502: "UNAVAILABLE",
    503: "UNAVAILABLE",
    504: "DEADLINE_EXCEEDED",
}
"""The gRPC status that corresponds to each HTTP error status."""
_FIRST_ERROR_STATUS: Final = 400
_MEDIAN_PERCENT: Final = 50
_STALL_MS: Final = 1000 * limits.MAX_TRIAL_HANG_SECONDS
"""The delay that imitates a response that never arrives."""


class CandidateFault(NamedTuple):
    """A fault type of the proxy with its typed parameters."""

    type: str
    parameters: ProxyParameters


def decode_candidate(candidate: Candidate) -> CandidateFault:
    """Return a candidate's fault with typed parameters. Raise `ValueError` if they are invalid for the fault type."""
    return CandidateFault(candidate.type, convert(candidate.parameters, proxy_fault_type(candidate.type).parameters))


def http_equivalent(fault: CandidateFault, *, is_global: bool) -> CandidateFault:
    """Return the equivalent fault for HTTP/1.1.

    Args:
        fault: The candidate's fault, as `decode_candidate` returns it.
        is_global: Whether the fault affects all requests while it is active, rather than individually selected ones.
    """
    match fault.parameters:
        # Time the reset from the first byte of the selected request. If it were timed from the opening of the
        # connection, it could hit another request, or none.
        case ResetPeerParameters() as reset if not is_global:
            return CandidateFault(fault.type, replace(reset, since="firstByte"))
        case GrpcParameters(action="status") as grpc:
            status_code = HTTP_STATUSES[grpc_status_number(grpc.status or "UNAVAILABLE")]
            error = HttpErrorParameters(status_code=status_code, delay_ms=grpc.delay_ms or 0.0)
            return CandidateFault("http_error", error)
        case GrpcParameters(action="abort"):
            return CandidateFault("http_abort", HttpAbortParameters())
        case GrpcParameters(action="delay") as grpc:
            latency = LatencyParameters(
                latency_ms=DEFAULT_DELAY_MS if grpc.delay_ms is None else grpc.delay_ms,
                jitter_ms=grpc.jitter_ms,
                direction=grpc.direction,
                match=HttpMatch(path=["*"]),
            )
            return CandidateFault("latency", latency)
    return fault


def grpc_equivalent(fault: CandidateFault) -> CandidateFault | None:
    """Return the equivalent fault for a gRPC call, or None if a gRPC client would not notice the fault."""
    parameters = _grpc_parameters(fault.parameters)
    return None if parameters is None else CandidateFault("grpc", parameters)


def _grpc_parameters(parameters: ProxyParameters) -> GrpcParameters | None:
    """Return the parameters of the closest `grpc` fault, or None if a gRPC client would not notice the original."""
    match parameters:
        case GrpcParameters():
            return parameters
        case HttpErrorParameters() if parameters.possible_status_codes()[0] >= _FIRST_ERROR_STATUS:
            return _grpc_error(parameters.possible_status_codes()[0], parameters.delay_ms)
        case HttpModifyParameters(status_code=int(status_code)) if status_code >= _FIRST_ERROR_STATUS:
            return _grpc_error(status_code, 0.0)
        case HttpModifyParameters() if _changes_body(parameters):
            return GrpcParameters(action="abort", direction=parameters.direction)
        case ResetPeerParameters():
            return GrpcParameters(status="UNAVAILABLE")
        case LatencyParameters():
            return GrpcParameters(
                action="delay",
                direction=parameters.direction,
                delay_ms=_median_latency_ms(parameters),
                jitter_ms=parameters.jitter_ms,
            )
        case BlackholeParameters():
            return GrpcParameters(action="delay", direction=parameters.direction, delay_ms=_STALL_MS)
        case HttpAbortParameters(ending="stall"):
            return GrpcParameters(action="delay", delay_ms=_STALL_MS)
        case HttpAbortParameters():
            return GrpcParameters(action="abort")
    return None


def _grpc_error(http_status: int, delay_ms: float) -> GrpcParameters:
    return GrpcParameters(status=_GRPC_STATUSES.get(http_status, "UNKNOWN"), delay_ms=delay_ms)


def _changes_body(parameters: HttpModifyParameters) -> bool:
    return any(value is not None for value in (parameters.body, parameters.keep_bytes, parameters.corrupt_rate))


def _median_latency_ms(parameters: LatencyParameters) -> float:
    """Return the median delay. With quantiles, use the first one at or above 50%, or else the last one."""
    if not parameters.quantiles:
        return parameters.latency_ms
    upper_half = (quantile for quantile in parameters.quantiles if quantile.percent >= _MEDIAN_PERCENT)
    return next(upper_half, parameters.quantiles[-1]).latency_ms
