"""The safety check that keeps a network fault from cutting raftchaos off from its cluster.

A fault is refused in any of these cases:

- It matches loopback traffic on all ports.
- It names ports that match connections between this peer and another peer, in either direction.

A fault that names no port spares those connections instead (see `exemption_policy`).

An experiment can turn the check off with `safety.disableSafeguards: [selfHarm]`. The module performs no I/O.

The check examines connections, not the document. It runs at admission, at injection, and for each new address of a host
name while the fault is active. A fault that cut the peer off would end with the lease, after three seconds.
"""

import ipaddress
from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.common.errors import Refused
from raftchaos.common.network.address import parse_address
from raftchaos.faults.rules.ruleset import PacketMatch, Ports
from raftchaos.faults.spec.safeguards import DISABLE_SAFEGUARD_HINT
from raftchaos.faults.traffic import Traffic

_LOOPBACK: Final = (ipaddress.ip_network("127.0.0.0/8"), ipaddress.ip_network("::1/128"))
_LOOPBACK_HOSTS: Final = (ipaddress.ip_network("127.0.0.1/32"), ipaddress.ip_network("::1/128"))
SELF_ISOLATION_HINT: Final = f"choose other hosts or ports, or {DISABLE_SAFEGUARD_HINT}"
_MAX_EPHEMERAL_FRACTION: Final = 0.1
"""The largest fraction of the ephemeral ports that a fault may match.

Peers connect to each other from ephemeral ports, so enough of these ports must remain unaffected.
"""

Address = ipaddress.IPv4Address | ipaddress.IPv6Address


def split_cluster_addresses(addresses: Iterable[str]) -> tuple[list[tuple[Address, int]], list[tuple[str, int]]]:
    """Split the cluster's HOST:PORT addresses into those with an IP address and those with a host name.

    For each port that occurs in `addresses`, the first list also contains 127.0.0.1 and ::1 with that port.
    """
    ip_endpoints: list[tuple[Address, int]] = []
    named_endpoints: list[tuple[str, int]] = []
    for address in addresses:
        host, port = parse_address(address)
        try:
            ip_endpoints.append((ipaddress.ip_address(host), port))
        except ValueError:
            named_endpoints.append((host, port))
    ports = sorted({port for _, port in (*ip_endpoints, *named_endpoints)})
    loopback_endpoints = [(network.network_address, port) for port in ports for network in _LOOPBACK_HOSTS]
    return [*ip_endpoints, *loopback_endpoints], named_endpoints


def check_packet_match(
    packet_match: PacketMatch, *, own: bool, cluster: Sequence[tuple[Address, int]], ephemeral: tuple[int, int]
) -> None:
    """Raise `Refused` if a fault on the packets that `packet_match` selects could isolate this peer.

    Args:
        own: Whether the fault applies to this peer's own network namespace.
        cluster: The addresses and ports of all peers, with host names resolved.
        ephemeral: The lowest and highest ephemeral port. Outgoing connections take their source port from this range.
    """
    if not own:
        return
    if not packet_match.ports and not packet_match.local_ports:
        if _matches_loopback(packet_match):
            raise Refused(
                "the fault would cut this peer off from loopback",
                hint=f"omit `hosts` and `interface` to affect everything but loopback, {SELF_ISOLATION_HINT}",
            )
        return
    for address, port in cluster:
        if _matches_peer_traffic(packet_match, address, port, {cluster_port for _, cluster_port in cluster}, ephemeral):
            raise Refused(
                f"the fault would cut this peer off from its own cluster: it affects the peer's traffic with {address} "
                f"(port {port})",
                hint=SELF_ISOLATION_HINT,
            )


def check_traffic(traffic: Traffic, cluster: Sequence[tuple[Address, int]]) -> None:
    """Raise `Refused` if traffic that was selected by name may include this peer's calls to another peer."""
    if traffic.client.owner is not None or not traffic.client.namespace.is_own:
        return
    for address, port in cluster:
        if (address, port) in (traffic.destinations or ()):
            raise Refused(f"{address} (port {port}) is a peer of this cluster", hint=SELF_ISOLATION_HINT)


def check_peer_names(unresolvable: Iterable[str]) -> None:
    """Raise `Refused` unless `unresolvable` is empty. It holds the peers' host names that a DNS fault would block."""
    if names := sorted(unresolvable):
        raise Refused(
            f"the fault would cut this peer off from its own cluster: the peer needs DNS to resolve {', '.join(names)}",
            hint=SELF_ISOLATION_HINT,
        )


def _matches_loopback(packet_match: PacketMatch) -> bool:
    return packet_match.interface == "lo" or any(
        network.overlaps(loopback)
        for network in packet_match.hosts or ()
        for loopback in _LOOPBACK
        if network.version == loopback.version
    )


def _matches_peer_traffic(
    packet_match: PacketMatch, address: Address, port: int, cluster_ports: Iterable[int], ephemeral: tuple[int, int]
) -> bool:
    """Return whether the fault matches connections between this peer and the peer at `address` and `port`."""
    if packet_match.protocol in ("udp", "icmp") or not _matches_address(packet_match, address):
        return False
    # An outbound connection goes from a local ephemeral port to the other peer's port. An inbound connection goes from
    # a remote ephemeral port to one of the cluster's ports on this machine. `packet_match.ports` are remote ports.
    matches_peer_port = _matches_port(packet_match.ports, port)
    matches_outbound = matches_peer_port and _matches_many_ephemeral_ports(packet_match.local_ports, ephemeral)
    matches_own_port = any(_matches_port(packet_match.local_ports, cluster_port) for cluster_port in cluster_ports)
    matches_inbound = matches_own_port and _matches_many_ephemeral_ports(packet_match.ports, ephemeral)
    return matches_outbound or matches_inbound


def _matches_address(packet_match: PacketMatch, address: Address) -> bool:
    """Return whether the fault can match packets to an address.

    Routes are not consulted: every interface except `lo` is assumed to reach every non-loopback address.
    """
    if packet_match.hosts is not None and not any(
        network.version == address.version and address in network for network in packet_match.hosts
    ):
        return False
    if packet_match.interface is not None:
        return (packet_match.interface == "lo") is address.is_loopback
    return packet_match.hosts is not None or packet_match.loopback or not address.is_loopback


def _matches_port(ports: Ports, port: int) -> bool:
    return not ports or any(first <= port <= last for first, last in ports)


def _matches_many_ephemeral_ports(ports: Ports, ephemeral: tuple[int, int]) -> bool:
    """Return whether `ports` covers more than `_MAX_EPHEMERAL_FRACTION` of the ephemeral range.

    An empty `ports` matches all ports.
    """
    if not ports:
        return True
    low, high = ephemeral
    covered = sum(max(0, min(last, high) - max(first, low) + 1) for first, last in ports)
    return covered > _MAX_EPHEMERAL_FRACTION * (high - low + 1)
