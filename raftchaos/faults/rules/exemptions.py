"""Generate the rules for the traffic that a packet fault spares. The module performs no I/O.

The rules come first in each of the injection's base chains. They accept a packet only as far as this fault is
concerned: the host's firewall and other faults still see it. `exemption_policy` decides what is spared.
"""

import ipaddress
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftchaos.faults.netstack import sock_diag
from raftchaos.faults.netstack.rule_names import KEYWORD_BY_IP_VERSION, NftScriptBuilder, base_chain_spec
from raftchaos.faults.rules import kubelet_rules, payload_match

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Endpoint = tuple[Address, int]

_LINK_CONDITIONS: Final = (
    "icmpv6 type 130-136",  # Multicast listener, router and neighbor discovery.
    "icmpv6 type packet-too-big",
    "icmp type destination-unreachable icmp code frag-needed",
    "udp sport 67-68 udp dport 67-68",  # DHCP
    "udp sport 546-547 udp dport 546-547",  # DHCPv6
)
_SCRAPE_PRIORITY: Final = -320
"""Scrapes are recognized before any chain of a fault runs."""
_SCRAPE_SET_OPTIONS: Final = "flags dynamic, timeout; timeout 2m; size 4096"
"""Each request renews its connection's element, so the timeout only has to outlast one response."""


@dataclass(frozen=True, slots=True)
class Scrapes:
    """The requests with which a monitoring server collects metrics.

    A scrape often has the same addresses and port as the service's requests, so it is recognized by its request line.

    Prometheus often shares its host with a load balancer or a probe, so sparing an address or a port would hide the
    outage. Only the SYN and its answer pass before the request, so the service accepts no other connection.
    """

    path: str
    scrapers: tuple[Address, ...]
    """The hosts whose SYN is answered, so that they can send a request. Only a scrape completes the handshake."""
    closed_ports: tuple[int, ...] = ()
    """The ports at which no SYN is answered, because a probe would take that for a healthy service."""


@dataclass(frozen=True, slots=True)
class Exemptions:
    """The traffic that is spared, in both directions. A packet needs to match only one field."""

    hosts: tuple[ipaddress.IPv4Network | ipaddress.IPv6Network, ...] = ()
    """Remote hosts."""
    ports: tuple[tuple[int, int], ...] = ()
    """Ranges of TCP and UDP ports at either end."""
    local_ports: tuple[int, ...] = ()
    """The ports of TCP servers in this namespace."""
    servers: tuple[Endpoint, ...] = ()
    """TCP servers anywhere."""
    dns_names: tuple[str, ...] = ()
    """Names whose lookups are spared."""
    scrapes: Scrapes | None = None
    kubelet_probes: tuple[sock_diag.Endpoint, ...] | None = None
    """The kubelet's ends of its open connections, if those and the tagged ones are spared. See `kubelet_rules`."""
    sidecar_ports: frozenset[int] = frozenset()
    """The ports of a sidecar. The connections that NAT leads to them are spared, so the fault acts behind it."""
    keeps_link: bool = False
    """Whether to spare what all other spared traffic depends on: neighbor discovery, path MTU discovery and DHCP."""


class LeadingRules(NamedTuple):
    """The first rules of the base chains in each hook."""

    input: list[str]
    output: list[str]
    forward: list[str]


def add_exemptions(builder: NftScriptBuilder, exemptions: Exemptions) -> LeadingRules:
    """Add the sets and chains that the exemptions need, and return the rules with which the base chains must begin."""
    common_rules = [f"{condition} accept" for condition in _conditions_for_all_hooks(builder, exemptions)]
    jump = [f"jump {builder.add_chain('spare', common_rules)}"] if common_rules else []
    from_hosts = [f"{KEYWORD_BY_IP_VERSION[host.version]} saddr {host} accept" for host in exemptions.hosts]
    to_hosts = [f"{KEYWORD_BY_IP_VERSION[host.version]} daddr {host} accept" for host in exemptions.hosts]
    to_local_ports = [f"tcp dport {port} accept" for port in exemptions.local_ports]
    from_local_ports = [f"tcp sport {port} accept" for port in exemptions.local_ports]
    return LeadingRules(
        input=[*jump, *from_hosts, *to_local_ports],
        output=[*jump, *to_hosts, *from_local_ports],
        forward=[*jump, *from_hosts, *to_hosts],
    )


def _conditions_for_all_hooks(builder: NftScriptBuilder, exemptions: Exemptions) -> list[str]:
    conditions = list(_LINK_CONDITIONS) if exemptions.keeps_link else []
    for first, last in exemptions.ports:
        ports = str(first) if first == last else f"{first}-{last}"
        conditions += [f"{field} {ports}" for field in ("tcp sport", "tcp dport", "udp sport", "udp dport")]
    for version, family in KEYWORD_BY_IP_VERSION.items():
        if elements := [f"{address} . {port}" for address, port in exemptions.servers if address.version == version]:
            servers = builder.add_set(f"spared_servers{version}", f"type ipv{version}_addr . inet_service", elements)
            conditions += _either_end(family, servers)
    for name in exemptions.dns_names:
        (question,) = payload_match.dns_question(name, with_search_domains=True)["udp"]
        conditions += [f"udp dport 53 {question}", f"udp sport 53 {question}"]
    if exemptions.kubelet_probes is not None:
        conditions += kubelet_rules.track_probes(builder, exemptions.kubelet_probes)
    for port in sorted(exemptions.sidecar_ports):
        conditions.append(f"meta l4proto tcp ct status dnat ct reply proto-src {port}")
    if exemptions.scrapes is not None:
        conditions += _track_scrapes(builder, exemptions.scrapes)
        conditions += _handshake_conditions(exemptions.scrapes)
    return conditions


def _either_end(family: str, endpoint_set: str) -> list[str]:
    return [f"{family} saddr . tcp sport {endpoint_set}", f"{family} daddr . tcp dport {endpoint_set}"]


def _track_scrapes(builder: NftScriptBuilder, scrapes: Scrapes) -> list[str]:
    """Keep sets of the clients whose latest request is a scrape, and return the conditions for their packets."""
    is_scrape = []
    for end_of_path in " ?":
        is_scrape += payload_match.tcp_payload_starts_with(f"GET {scrapes.path}{end_of_path}".encode())
    # A load balancer may use one connection for a scrape and then for the service's requests.
    is_other_use = [*payload_match.tcp_has_payload(), "tcp flags & (syn | ack) == syn"]
    rules = []
    conditions = []
    for version, family in KEYWORD_BY_IP_VERSION.items():
        definition = f"type ipv{version}_addr . inet_service; {_SCRAPE_SET_OPTIONS}"
        clients = builder.add_set(f"scrapes{version}", definition, [])
        element = f"{clients} {{ {family} saddr . tcp sport }}"
        rules += [f"meta nfproto ipv{version} {condition} update {element} accept" for condition in is_scrape]
        rules += [f"meta nfproto ipv{version} {condition} delete {element}" for condition in is_other_use]
        conditions += _either_end(family, clients)
    track = [builder.lease_guard(), f"goto {builder.add_chain('track_scrapes', rules)}"]
    for hook in ("prerouting", "output"):
        builder.add_chain(f"scrapes_{hook}", track, base_chain_spec("filter", hook, _SCRAPE_PRIORITY))
    return conditions


def _handshake_conditions(scrapes: Scrapes) -> list[str]:
    to_open_port = "".join(f" tcp dport != {port}" for port in scrapes.closed_ports)
    from_open_port = "".join(f" tcp sport != {port}" for port in scrapes.closed_ports)
    conditions = []
    for address in scrapes.scrapers:
        family = KEYWORD_BY_IP_VERSION[address.version]
        conditions.append(f"{family} saddr {address} tcp flags & (syn | ack) == syn{to_open_port}")
        conditions.append(f"{family} daddr {address} tcp flags & (syn | ack) == syn | ack{from_open_port}")
    return conditions
