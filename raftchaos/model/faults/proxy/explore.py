"""The internal `explore` fault, which makes proxies take part in a search for weak spots.

A *search* (or exploration) tries faults automatically to find *weak spots*, which are minimal sets of faults that break
a service. The *entry* is the proxy in front of the service. It adds a *trial token* to requests: a header value that
says which faults the request should get. The other proxies then inject those faults.

An experiment document cannot specify this fault directly. raftchaos generates it from the document's `spec.explore`
section.

This module also defines which fault types a search can use as *candidates*, the faults that it tries. A candidate is
either injected into single requests, or is a *global fault*, which affects all requests while it is active.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Final

from raftchaos.model.explore.findings import Exploration
from raftchaos.model.faults.proxy_base import ProxyFaultType, ProxyParameters
from raftchaos.model.schema.violations import FieldConflict, Violation
from raftchaos.records.record import from_plain

PER_REQUEST_TYPES: Final = ("blackhole", "grpc", "http_abort", "http_error", "http_modify", "latency", "reset_peer")
"""The fault types that can be injected into a single request or gRPC call, and so can appear in a trial token."""
GLOBAL_FAULT_TYPES: Final = (
    *PER_REQUEST_TYPES,
    *("bandwidth", "corrupt", "kafka_error", "limit_data", "limit_time", "mongodb_error", "mysql_error"),
    *("postgresql_error", "rate_limit", "redis_error", "slicer", "slow_close", "websocket"),
)
"""The types that can be global faults. This excludes the types that act before a connection is established."""
BYTE_STREAM_TYPES: Final = ("blackhole", "latency", "reset_peer")
"""The fault types that act on the byte stream. As global faults, they affect gRPC calls without any translation."""
_SELECTING_PARAMETERS: Final = ("proxy", "calls", "call", "match", "sample", "pulse")
"""The parameters that select traffic. A candidate must not set them, because the search makes that selection."""


def validate_candidate(type_: str, parameters: Mapping[str, Any], *, is_global: bool) -> Violation | None:
    """Return why a search cannot use this fault as a candidate, or None if it can.

    Args:
        parameters: Valid parameters of the fault type, by their names in documents.
        is_global: Whether the candidate is a global fault rather than one that is injected into single requests.
    """
    allowed_types = GLOBAL_FAULT_TYPES if is_global else PER_REQUEST_TYPES
    if type_ not in allowed_types:
        hint = (
            "; this type is allowed only at proxies that are listed in `everybody`"
            if type_ in GLOBAL_FAULT_TYPES
            else ""
        )
        return FieldConflict(f"one of the types {', '.join(sorted(allowed_types))}{hint}")
    selectors = [name for name in _SELECTING_PARAMETERS if parameters.get(name) is not None]
    if parameters.get("probability", 1) != 1:
        selectors.append("probability")
    if parameters.get("pattern", "random") != "random":
        selectors.append("pattern")
    if selectors:
        return FieldConflict(f"a fault without {selectors[0]}: the search chooses which requests are affected")
    return None


class ExploreParameters(ProxyParameters):
    """Makes proxies take part in a search for weak spots. By itself, it does not affect any request."""

    supports_pods = False

    exploration: Annotated[dict[str, Any], "What to explore: an `Exploration` as plain data."]

    def decode_exploration(self) -> Exploration:
        """Decode the parameter `exploration`.

        Raises:
            ValueError: The data is not a valid `Exploration`.
        """
        return from_plain(self.exploration, Exploration)

    def target_proxies(self, available: list[str]) -> list[str]:
        """Return the names of the proxies that get this fault.

        If the parameter `proxy` is set, return its names. Otherwise, return each proxy in `available` that is the
        exploration's entry or has a candidate.
        """
        if self.proxy is not None:
            return list(self.proxy)
        exploration = self.decode_exploration()
        involved_proxies = {exploration.entry, *(candidate.proxy for candidate in exploration.candidates)}
        return [name for name in available if name in involved_proxies]


FAULT = ProxyFaultType(
    type="explore",
    parameters=ExploreParameters,
    protocol="tcp",
    summary="requests through proxies get the faults that an exploration chooses",
    activity_phrase="during the search for weak spots",
)
