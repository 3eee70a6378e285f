"""Find the open TCP connections whose packets a fault selects, and reset them at both ends.

The public functions block and use the network namespace of the calling thread. They raise `CommandError`.

Idle connections are reset too, or a subscriber would never notice an outage. Closing a socket through sock_diag gives
its program ECONNABORTED, which no server can cause. So each socket gets a stray SYN, and the fault's own rule resets
the ACK with which it answers. A second SYN then makes the server send an ACK, for which no socket is left. sock_diag
remains for the sockets that are certainly selected but do not answer, and one that even that cannot close is a miss.
"""

import contextlib
import os
import time
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.faults.discovery.sidecars import without_inner_legs
from raftchaos.faults.netstack import nftables, sock_diag, stray_syn
from raftchaos.faults.netstack.sock_diag import TcpSocket
from raftchaos.faults.rules.exemptions import Exemptions
from raftchaos.faults.rules.ruleset import Network, PacketMatch, Ports, RuleSpec
from raftchaos.faults.traffic import SocketOwner, Traffic

_RESET_TIMEOUT_SECONDS: Final = 0.1
"""The time that a local socket gets to answer a stray SYN. No network is involved, so it usually does so at once."""
_POLL_SECONDS: Final = 0.02


class ResetCounts(NamedTuple):
    """The result of resetting connections."""

    rejected: int
    """The connections that ended because a rule rejected one of their packets."""
    aborted: int
    """The connections that the kernel had to be asked to close."""
    still_open: int
    """The connections that are certainly selected, but could not be closed."""


def find_selected(packet_match: PacketMatch) -> list[TcpSocket]:
    """Return the established connections that the match selects.

    A socket shows neither its interface nor whether it carries scrapes, so those two conditions are not applied. The
    sockets of a redirect's proxy are left out, because they end with the client's own.
    """
    connections = [
        connection
        for connection in without_inner_legs(sock_diag.list_established(), packet_match.exemptions.sidecar_ports)
        if _has_selected_ends(packet_match, connection) and not connection.is_proxy_socket
    ]
    if packet_match.traffic is None:
        return connections
    return _select_traffic(packet_match.traffic, connections)


def reset(rule_spec: RuleSpec) -> ResetCounts:
    """Reset the selected connections at both ends. The rules must be in place, and record the connections they reject.

    Each local socket is made to send a packet, so the rules have the last word on what is selected, and the program
    gets ECONNRESET as from a real server.

    The rules reset a busy connection before it can be listed, so only their record shows it. Its remote end has to be
    told as well, or a server would wait for its request forever.
    """
    packet_match = rule_spec.packet_match
    current = find_selected(packet_match)
    stray_syn.send_to_local_ends(connection.ends for connection in current)
    survivors = _wait_until_closed(current)
    ended = nftables.read_connections(rule_spec.table, rule_spec.name) | {connection.ends for connection in current}
    ended -= {connection.ends for connection in survivors}
    stray_syn.send_to_remote_ends(ended)
    if not _is_decided_by_sockets(packet_match):
        return ResetCounts(rejected=len(ended), aborted=0, still_open=0)
    # The peer may lack CAP_NET_RAW, or the host's firewall may have dropped the SYN.
    aborted_count = sock_diag.close(survivors)
    return ResetCounts(rejected=len(ended), aborted=aborted_count, still_open=len(_still_open(survivors)))


def reset_listed(connections: Sequence[TcpSocket]) -> int:
    """Reset some connections at both ends, and return how many have ended. Rules must reject their packets."""
    stray_syn.send_to_local_ends(connection.ends for connection in connections)
    survivors = _wait_until_closed(connections)
    stray_syn.send_to_remote_ends({each.ends for each in connections} - {each.ends for each in survivors})
    sock_diag.close(survivors)
    return len(connections) - len(_still_open(survivors))


def _is_decided_by_sockets(packet_match: PacketMatch) -> bool:
    """Return whether the rules certainly match every connection that `find_selected` returns."""
    has_destinations = packet_match.traffic is not None and packet_match.traffic.destinations is not None
    names_remote_end = has_destinations or packet_match.hosts is not None
    return names_remote_end and packet_match.interface is None and packet_match.exemptions.scrapes is None


def _wait_until_closed(connections: Sequence[TcpSocket]) -> list[TcpSocket]:
    """Wait briefly for the connections to end, and return those that have not."""
    deadline = time.monotonic() + _RESET_TIMEOUT_SECONDS
    while (survivors := _still_open(connections)) and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
    return survivors


def _still_open(connections: Sequence[TcpSocket]) -> list[TcpSocket]:
    handles = {connection.handle for connection in connections}
    if not handles:
        return []
    return [connection for connection in sock_diag.list_established() if connection.handle in handles]


def _has_selected_ends(packet_match: PacketMatch, connection: TcpSocket) -> bool:
    if packet_match.ports and not _is_in_ranges(connection.remote.port, packet_match.ports):
        return False
    if packet_match.local_ports and not _is_in_ranges(connection.local.port, packet_match.local_ports):
        return False
    if _is_exempt(packet_match.exemptions, connection):
        return False
    if packet_match.hosts is not None:
        return _leads_to(packet_match.hosts, connection)
    includes_loopback = packet_match.loopback or packet_match.traffic is not None or packet_match.interface == "lo"
    return includes_loopback or not _crosses_loopback(connection)


def _is_exempt(exemptions: Exemptions, connection: TcpSocket) -> bool:
    return (
        _leads_to(exemptions.hosts, connection)
        or connection.local.port in exemptions.local_ports
        or any(end in (exemptions.kubelet_probes or ()) for end in connection.ends)
        or any(_is_in_ranges(end.port, exemptions.ports) or end in exemptions.servers for end in connection.ends)
    )


def _select_traffic(traffic: Traffic, connections: list[TcpSocket]) -> list[TcpSocket]:
    """Apply the conditions of `raftchaos.faults.rules.selection_rules` to sockets."""
    client = traffic.client
    if client.spared is not None:
        spared = owned_by(client.spared, connections)
        connections = [connection for connection in connections if connection not in spared]
    if traffic.destinations is not None:
        connections = [connection for connection in connections if connection.remote in traffic.destinations]
    elif client.owner is None:
        connections = [connection for connection in connections if not _crosses_loopback(connection)]
    if client.owner is None:
        return connections
    owned = owned_by(client.owner, connections)
    return [connection for connection in connections if connection in owned or connection.local in client.listeners]


def owned_by(owner: SocketOwner, connections: Sequence[TcpSocket]) -> set[TcpSocket]:
    """Return those of the sockets that were opened in the owner's cgroups, or by its users."""
    cgroup_ids = set()
    for cgroup in owner.cgroups:
        for directory, _, _ in os.walk(cgroup.directory):
            with contextlib.suppress(OSError):  # The cgroup has just been removed.
                cgroup_ids.add(Path(directory).stat().st_ino)
    return {
        connection for connection in connections if connection.cgroup_id in cgroup_ids or connection.uid in owner.uids
    }


def _leads_to(networks: Collection[Network], connection: TcpSocket) -> bool:
    return any(connection.remote.address in network for network in networks)


def _is_in_ranges(port: int, ranges: Ports) -> bool:
    return any(first <= port <= last for first, last in ranges)


def _crosses_loopback(connection: TcpSocket) -> bool:
    return connection.remote.address.is_loopback or connection.remote.address == connection.local.address
