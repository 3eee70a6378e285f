"""Foresees which services will have inconclusive cells, because nothing speaks for clients that cannot be read.

The judge cannot see the errors that a client gets under TLS. It then needs a watched caller, a request on a kept
connection, or an objective (see `raftchaos.verdicts.evaluation.service.unread_clients`).
"""

from collections.abc import Iterable
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from raftchaos.experiments.suite_plan import CheckSettings
from raftchaos.faults.discovery.link_protocol import likely_protocol
from raftchaos.faults.results.inventory import WireProtocol
from raftchaos.faults.results.service_map import MappedService, ServiceMap
from raftchaos.suites.planning.service_plan import ServicePlan

_READABLE_PROTOCOLS: Final = (WireProtocol.HTTP, WireProtocol.HTTP2, WireProtocol.GRPC)


class UnreadFront(NamedTuple):
    """A service without a watched caller, and a port on which its clients cannot be read."""

    service: str
    port: int
    uses_tls: bool
    """False if the clients' protocol is another one, or unknown."""


def find_unread_fronts(plans: Iterable[ServicePlan], service_map: ServiceMap) -> list[UnreadFront]:
    """Return those of some services for whose clients nothing speaks.

    Discovery sees only the clients on hosts with a peer. Of the others, it knows just the port that they would call.
    """
    ports_by_service = {service.name: _ports_of(service) for service in service_map.services}
    all_ports = set[int]().union(*ports_by_service.values())
    fronts = []
    for plan in plans:
        ports = ports_by_service.get(plan.service.name, set())
        # A check of a port that no service has goes through a load balancer, which may lead to any front.
        is_checked = any(port in ports or port not in all_ports for port in _checked_ports(plan.checks))
        if not (plan.callers or plan.has_application or plan.objectives or is_checked):
            fronts += _unread_ports(plan.service.name, ports, service_map)[:1]
    return fronts


def _ports_of(service: MappedService) -> set[int]:
    return {address.port for instance in service.instances for address in instance.addresses}


def _checked_ports(checks: Iterable[CheckSettings]) -> list[int]:
    urls = (urlsplit(check.url) for check in checks if not check.is_audit and check.as_written().get("keepAlive", True))
    return [url.port or (443 if url.scheme == "https" else 80) for url in urls]


def _unread_ports(service: str, ports: set[int], service_map: ServiceMap) -> list[UnreadFront]:
    """Return the ports of a service that cannot be read, beginning with those of TLS."""
    protocols = {port: "https" for port in ports if likely_protocol(None, port) == "https"}
    seen = {link.port: link.protocol for link in service_map.links if link.dependency == service and not link.is_idle}
    unread = [
        UnreadFront(service, port, uses_tls=protocol is not None and protocol.endswith(("https", "tls")))
        for port, protocol in (protocols | seen).items()
        if protocol not in _READABLE_PROTOCOLS
    ]
    return sorted(unread, key=lambda front: (not front.uses_tls, front.port))
