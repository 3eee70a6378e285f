"""The messages between a peer and the process that reads a service's packets. Each is one datagram."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common.records.record import Count, Record
from raftchaos.probes.results.service_activity import MAX_ROUTES, LinkActivity, RouteActivity

MAX_DATAGRAM_BYTES: Final = 128 * 1024
MAX_COUNTED_LINKS: Final = 64
"""The most links that the process tells apart. The peer chooses among them, since it also knows the idle ones."""
_MOVED_PREFIXES: Final = (bytes([198, 18]), bytes([198, 19]), bytes.fromhex("200100020000"))
"""The networks 198.18.0.0/15 and 2001:2::/48, from which the fault `address_change` takes its addresses."""


class ReportRequest(Record, frozen=True):
    """A request for the traffic since the previous one, with what the process needs to know from now on."""

    listening_ports: frozenset[int] = frozenset()
    dependency: frozenset[tuple[bytes, int]] = frozenset()
    """The packed address and the port of each endpoint of the dependency."""

    def is_dependency(self, address: bytes, port: int) -> bool:
        """Return whether an endpoint is the dependency's, or the new address that a fault has given it."""
        if (address, port) in self.dependency:
            return True
        return address.startswith(_MOVED_PREFIXES) and any(port == known_port for _, known_port in self.dependency)


class TrafficReport(Record, frozen=True):
    """The traffic between two requests. Its links lack the facts about open connections."""

    routes: Annotated[tuple[RouteActivity, ...], Meta(max_length=MAX_ROUTES)] = ()
    links: Annotated[tuple[LinkActivity, ...], Meta(max_length=MAX_COUNTED_LINKS)] = ()
    background_calls: Count = 0
    is_incomplete: bool = False
