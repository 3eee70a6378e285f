"""The messages between a peer and the process that reads a service's packets. Each is one datagram."""

from ipaddress import ip_address
from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common.network.moved_addresses import MOVED_NETWORKS
from raftchaos.common.records.record import Count, Record
from raftchaos.probes.results.service_activity import MAX_ROUTES, LinkActivity, RouteActivity

MAX_DATAGRAM_BYTES: Final = 128 * 1024
MAX_COUNTED_LINKS: Final = 64
"""The most links that the process tells apart. The peer chooses among them, since it also knows the idle ones."""


class ReportRequest(Record, frozen=True):
    """A request for the traffic since the previous one, with what the process needs to know from now on."""

    listening_ports: frozenset[int] = frozenset()
    dependency: frozenset[tuple[bytes, int]] = frozenset()
    """The packed address and the port of each endpoint of the dependency."""

    def is_dependency(self, address: bytes, port: int) -> bool:
        """Return whether an endpoint is the dependency's, or the new address that a fault has given it."""
        if (address, port) in self.dependency:
            return True
        if all(port != known_port for _, known_port in self.dependency):
            return False
        parsed_address = ip_address(address)
        return parsed_address in MOVED_NETWORKS[parsed_address.version]


class TrafficReport(Record, frozen=True):
    """The traffic between two requests. Its links lack the facts about open connections."""

    routes: Annotated[tuple[RouteActivity, ...], Meta(max_length=MAX_ROUTES)] = ()
    links: Annotated[tuple[LinkActivity, ...], Meta(max_length=MAX_COUNTED_LINKS)] = ()
    background_calls: Count = 0
    is_incomplete: bool = False
