"""explore: the proxies of a search for weak spots give tickets to requests, and inject what these name.

It is internal: `spec.explore` resolves to it, and no document may name it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Final

from raftchaos import limits
from raftchaos.model.parameters.proxied import ProxyFaultType, ProxyParameters
from raftchaos.model.proxy_faults.grpc import DELAY_MS, HTTP_STATUSES, code_of
from raftchaos.model.violations import FieldConflict, Violation
from raftchaos.model.weak_spots import Candidate, Exploration
from raftchaos.records.record import from_plain

Named = tuple[str, Mapping[str, Any]]
"""A type of fault with its parameters."""

PER_REQUEST: Final = ("blackhole", "grpc", "http_abort", "http_error", "http_modify", "latency", "reset_peer")
"""The types that a ticket can name: they are injected into one request or call."""
IN_TURNS: Final = (
    *PER_REQUEST,
    *("bandwidth", "corrupt", "kafka_error", "limit_data", "limit_time", "mysql_error"),
    *("postgresql_error", "rate_limit", "redis_error", "slicer", "slow_close", "websocket"),
)
"""The types that everybody can get. Missing are those that act before a connection is there."""
ON_BYTES: Final = ("blackhole", "latency", "reset_peer")
"""If all requests get one of these, calls of gRPC do, too."""
_CHOOSING: Final = ("proxy", "calls", "match", "sample", "pulse")
_GRPC_STATUSES: Final = {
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


def validate_candidate(type_: str, parameters: Mapping[str, Any], *, everybody: bool) -> Violation | None:
    """Check that a search can inject this fault, and return None if it can. `parameters` are valid for the type, and
    have the names that documents use. `everybody`: it is given in turns."""
    types = IN_TURNS if everybody else PER_REQUEST
    if type_ not in types:
        turns = ", or this one only at proxies that `everybody` names" if type_ in IN_TURNS else ""
        return FieldConflict(f"one of the types {', '.join(sorted(types))}{turns}")
    chosen = [name for name in _CHOOSING if parameters.get(name) is not None]
    if parameters.get("probability", 1) != 1:
        chosen.append("probability")
    if parameters.get("pattern", "random") != "random":
        chosen.append("pattern")
    return (
        FieldConflict(f"a fault without {chosen[0]}: the search chooses the requests that get it") if chosen else None
    )


def over_http(candidate: Candidate) -> Named:
    """The fault that injects it into a request of HTTP/1.1. One of gRPC that did nothing there would seem to hold."""
    type_, said = candidate.type, candidate.parameters
    match type_, said.get("action", "status"):
        case "reset_peer", _ if not candidate.everybody:  # by the clock it would hit another request, or none
            return type_, {**said, "since": "firstByte"}
        case "grpc", "status":
            status = HTTP_STATUSES[code_of(said.get("status", "UNAVAILABLE"))]
            return "http_error", {"statusCode": status, "delayMs": said.get("delayMs", 0.0)}
        case "grpc", "abort":
            return "http_abort", {}
        case "grpc", "delay":
            delay = {"latencyMs": said.get("delayMs", DELAY_MS), "jitterMs": said.get("jitterMs", 0.0)}
            return "latency", {"direction": said.get("direction", "downstream"), "match": {"path": ["*"]}, **delay}
    return type_, said


def over_grpc(candidate: Candidate) -> Named | None:
    """The fault that injects it into one call of gRPC; None if a client would not notice."""
    type_, said = candidate.type, candidate.parameters
    direction = said.get("direction", "downstream")
    status = said.get("statusCode") or (said.get("statusCodes") or [503 * (type_ == "http_error")])[0]
    match type_:
        case "grpc":
            return type_, said
        case "http_error" | "http_modify" if status >= 400:
            return "grpc", {"status": _GRPC_STATUSES.get(status, "UNKNOWN"), "delayMs": said.get("delayMs", 0.0)}
        case "reset_peer":
            return "grpc", {"status": "UNAVAILABLE"}
        case "latency":
            points = said.get("quantiles") or [said]
            median = next((one for one in points if one.get("percent", 50) >= 50), points[-1])
            delay = {"delayMs": median.get("latencyMs", 100.0), "jitterMs": said.get("jitterMs", 0.0)}
            return "grpc", {"action": "delay", "direction": direction, **delay}
        case "blackhole" | "http_abort" if type_ == "blackhole" or said.get("ending") == "stall":
            return "grpc", {"action": "delay", "direction": direction, "delayMs": 1000 * limits.EXPLORE_HELD}
        case "http_abort" | "http_modify" if type_ == "http_abort" or {"body", "keepBytes", "corruptRate"} & {*said}:
            return "grpc", {"action": "abort", "direction": direction}
    return None


class ExploreParameters(ProxyParameters):
    """Makes proxies take part in a search for weak spots. By itself it harms nobody."""

    in_pods = False

    exploration: Annotated[dict[str, Any], "What is searched: an `Exploration` as plain data."]

    def explored(self) -> Exploration:
        """What is searched. Raises ValueError."""
        return from_plain(self.exploration, Exploration)

    def proxies(self, available: list[str]) -> list[str]:
        """Unless it names some: the entry and the proxies of the candidates, as far as the node has them."""
        if self.proxy is not None:
            return list(self.proxy)
        exploration = self.explored()
        wanted = {exploration.entry, *(candidate.proxy for candidate in exploration.candidates)}
        return [name for name in available if name in wanted]


FAULT = ProxyFaultType(
    type="explore",
    parameters=ExploreParameters,
    protocol="tcp",
    summary="requests through proxies draw the faults of a search for weak spots",
    deed="while weak spots were searched",
)
