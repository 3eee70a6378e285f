"""explore: the proxies of a search for weak spots give tickets to requests, and inject what these name.

It is internal: `spec.explore` resolves to it, and no document may name it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Final

from raftchaos import limits
from raftchaos.model.parameters.proxied import ProxyFaultType, ProxyParameters
from raftchaos.model.weak_spots import Exploration
from raftchaos.records.record import from_plain

PER_REQUEST: Final = ("blackhole", "grpc", "http_abort", "http_error", "http_modify", "latency", "reset_peer")
"""The types that a ticket can name: they are injected into one request or call."""
IN_TURNS: Final = (
    *PER_REQUEST,
    *("bandwidth", "corrupt", "graphql", "kafka_error", "limit_data", "limit_time", "mysql_error"),
    *("postgresql_error", "rate_limit", "redis_error", "slicer", "slow_close", "websocket"),
)
"""The types that everybody can get. Missing are those that act before a connection is there."""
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


def unfit_candidate(type_: str, parameters: Mapping[str, Any], *, everybody: bool) -> str:
    """What would be right, if a search cannot inject this fault; "" if it can. `parameters` are valid for the type, and
    have the names that documents use. `everybody`: it is given in turns."""
    types = IN_TURNS if everybody else PER_REQUEST
    if type_ not in types:
        turns = ", or this one only at proxies that `everybody` names" if type_ in IN_TURNS else ""
        return f"one of the types {', '.join(sorted(types))}{turns}"
    chosen = [name for name in _CHOOSING if parameters.get(name) is not None]
    if parameters.get("probability", 1) != 1:
        chosen.append("probability")
    if parameters.get("pattern", "random") != "random":
        chosen.append("pattern")
    return f"a fault without {chosen[0]}: the search chooses the requests that get it" if chosen else ""


def over_grpc(type_: str, said: Mapping[str, Any]) -> tuple[str, Mapping[str, Any]] | None:
    """The fault that does to one call of gRPC what this one does to a request; None if a client would not notice."""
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
