"""Decide which traffic a packet fault spares.

A fault that names ports or a dependency affects what it names, apart from its own exclusions. Any other fault could cut
off everything, so it also spares the peers' own traffic, SSH, and the monitoring on which the verdict rests. Traffic of
the probes to the service is never spared by default, because that would hide the outage.

In Kubernetes, every fault spares the kubelet's probes. A sidecar's connections within its pod are spared too.

Only `look_up` performs I/O.
"""

import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from raftchaos.faults.netstack import sock_diag
from raftchaos.faults.parameters.network_parameters import (
    NamespaceParameters,
    NetworkParameters,
    is_dns_name,
    port_range,
)
from raftchaos.faults.rules.exemptions import Endpoint, Exemptions, Scrapes
from raftchaos.faults.rules.ruleset import PacketMatch
from raftchaos.faults.selection import host_resolver
from raftchaos.faults.spec.verdict_traffic import VerdictTraffic

_SSH_PORT: Final = 22


@dataclass(frozen=True, slots=True)
class VerdictEndpoints:
    """The destinations of a task's probes, with their addresses as this node resolves them."""

    traffic: VerdictTraffic = field(default_factory=VerdictTraffic)
    monitoring: tuple[Endpoint, ...] = ()
    service: tuple[Endpoint, ...] = ()


def look_up(parameters: NamespaceParameters, traffic: VerdictTraffic | None) -> VerdictEndpoints:
    """Resolve the hosts of the probes if the fault needs them, skipping unknown names. The call blocks."""
    if traffic is None or not isinstance(parameters, NetworkParameters) or not parameters.selects_all_ports:
        return VerdictEndpoints()
    monitoring = host_resolver.resolve_endpoints_blocking([(server.host, server.port) for server in traffic.monitoring])
    service = host_resolver.resolve_endpoints_blocking([(server.host, server.port) for server in traffic.service])
    return VerdictEndpoints(traffic, tuple(monitoring), tuple(dict.fromkeys(service)))


def with_exemptions(
    packet_match: PacketMatch,
    parameters: NetworkParameters,
    verdict: VerdictEndpoints,
    *,
    peers: Sequence[Endpoint],
    peer_names: Sequence[str],
    spares_peers: bool,
    is_pod: bool,
) -> PacketMatch:
    """Return the match with the traffic that the fault spares.

    Args:
        peers: The Raft and API endpoints of all peers.
        peer_names: The host names among the peers' addresses.
        spares_peers: Whether the safeguard `selfHarm` is on.
        is_pod: Whether the fault is in a pod, which has neither a peer nor the host's SSH server.
    """
    exemptions = Exemptions(
        hosts=tuple(ipaddress.ip_network(host) for host in parameters.exclude_hosts or ()),
        ports=tuple(port_range(port) for port in parameters.exclude_ports or ()),
    )
    if not parameters.selects_all_ports:
        # Neighbor discovery is ICMPv6, and without it no peer and no SSH client can reach the host over IPv6.
        has_all_hosts = packet_match.hosts is None or any(network.prefixlen == 0 for network in packet_match.hosts)
        keeps_link = parameters.protocol == "icmp" and has_all_hosts and spares_peers and not is_pod
        return replace(packet_match, exemptions=replace(exemptions, keeps_link=keeps_link))
    servers: list[Endpoint] = []
    local_ports: set[int] = set()
    names: set[str] = set()
    if parameters.spare_ssh and not is_pod:
        local_ports.add(_SSH_PORT)
    if spares_peers and not is_pod:
        servers += peers
        names.update(peer_names)
        # Any caller may reach the peer, so that `halt` works from a workstation.
        local_ports.update(port for _, port in peers)
    local_ports -= {destination.port for destination in verdict.traffic.service}
    scrapes = None
    if parameters.spare_scrapes and verdict.traffic.monitoring:
        servers += [server for server in verdict.monitoring if server not in verdict.service]
        names.update(server.host for server in verdict.traffic.monitoring)
        scrapes = _find_scrapes(parameters.scrape_path, verdict, peers)
    exemptions = replace(
        exemptions,
        local_ports=tuple(sorted(local_ports)),
        servers=tuple(dict.fromkeys(servers)),
        dns_names=tuple(sorted(filter(is_dns_name, names))),
        scrapes=scrapes,
    )
    exemptions = replace(exemptions, keeps_link=exemptions != Exemptions())
    is_whole_host = packet_match.hosts is None and packet_match.interface is None and parameters.service is None
    public_endpoints = tuple((address, port) for address, port in verdict.service if not address.is_loopback)
    return replace(packet_match, exemptions=exemptions, probed_servers=public_endpoints if is_whole_host else ())


def sparing_kubelet(packet_match: PacketMatch, open_probes: tuple[sock_diag.Endpoint, ...]) -> PacketMatch:
    """Return the match without the kubelet's probes, and without the neighbor discovery that they need over IPv6."""
    has_ports = bool(packet_match.ports or packet_match.local_ports)
    keeps_link = packet_match.exemptions.keeps_link or not has_ports
    exemptions = replace(packet_match.exemptions, kubelet_probes=open_probes, keeps_link=keeps_link)
    return replace(packet_match, exemptions=exemptions)


def behind_sidecar(packet_match: PacketMatch, sidecar_ports: frozenset[int]) -> PacketMatch:
    """Return the match without the connections to a sidecar, unless it asks for loopback, over which those run."""
    if packet_match.interface == "lo":
        return packet_match
    return replace(packet_match, exemptions=replace(packet_match.exemptions, sidecar_ports=sidecar_ports))


def _find_scrapes(path: str, verdict: VerdictEndpoints, peers: Sequence[Endpoint]) -> Scrapes | None:
    """Return how to recognize the scrapes, or None if a probe's requests look the same."""
    closed_ports = set()
    for destination in verdict.traffic.service:
        if destination.path is None:
            closed_ports.add(destination.port)
        elif destination.path.partition("?")[0].lower() == path.lower():
            return None
    scrapers = [address for address, _ in verdict.monitoring]
    if any(address.is_loopback for address in scrapers):  # The server is on whichever node runs the probe.
        scrapers += [address for address, _ in peers]
    return Scrapes(path, tuple(dict.fromkeys(scrapers)), tuple(sorted(closed_ports)))
