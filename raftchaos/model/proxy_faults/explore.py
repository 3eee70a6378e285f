"""explore: the proxies of a search for weak spots give tickets to requests, and inject what these name.

It is internal: `spec.explore` resolves to it, and no document may name it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Final

from raftchaos.model.parameters.proxied import ProxyFaultType, ProxyParameters
from raftchaos.model.violations import FieldConflict, Violation
from raftchaos.model.weak_spots import Exploration
from raftchaos.records.record import from_plain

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
