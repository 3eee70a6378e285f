"""Finds the addresses at which a client reaches a dependency that is given by its host name. All calls block.

These are all addresses that the name has for the client, since it would try the next if a fault took only one. They
also include former addresses of the name to which the client is still connected.
"""

import contextlib
import os
from ipaddress import ip_address

from raftchaos.common.errors import NotFound
from raftchaos.common.network import socket_table
from raftchaos.common.network.moved_addresses import Address
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery import service_dns
from raftchaos.faults.discovery.name_history import NODE_HISTORY, NameHistory
from raftchaos.faults.discovery.service_dns import ProcessResolver, Resolution
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.selection import host_resolver
from raftchaos.faults.traffic import Client


def find_endpoints(name: str, port: int, client: Client, history: NameHistory = NODE_HISTORY) -> frozenset[Endpoint]:
    """Return the endpoints of NAME:PORT for a client. Raises `NotFound` if the name has no address."""
    namespace = client.namespace
    pids = client.pids or (frozenset() if namespace.is_own else netns.list_processes(namespace))
    pid = service_dns.choose_process(pids) or os.getpid()
    resolver = ProcessResolver.of(pid, namespace)
    try:
        resolution = _resolve(name, resolver)
    except NotFound:
        # A program may ask a name server of its own, as nginx does. Only a watch has then seen the addresses.
        seen = history.addresses_of(namespace.inode, service_dns.normalize(name))
        if not any(address.port == port for address in seen):
            raise
        return frozenset(Endpoint(ip_address(address.host), port) for address in seen if address.port == port)
    current = {TcpAddress(str(address), port) for address in resolution.addresses}
    history.record(namespace.inode, resolution.name, current)
    former = {address for address in history.addresses_of(namespace.inode, resolution.name) if address.port == port}
    left_behind = {
        address
        for address in _connected(former - current, pid, client)
        if not _has_other_name(address, resolution.name, resolver, history)
    }
    return frozenset(Endpoint(ip_address(address.host), port) for address in current | left_behind)


def _resolve(name: str, resolver: ProcessResolver) -> Resolution:
    """Resolve a name as the client would. Raises `NotFound`.

    The peer's C library also knows nscd and the like. It comes before plain DNS if the client has the peer's settings,
    and otherwise is the last resort.
    """
    if static := resolver.look_up_in_hosts_file(name):
        return static
    own = ProcessResolver.of(os.getpid(), netns.own_namespace())
    is_like_peer = resolver.namespace.is_own and resolver.settings == own.settings
    if not is_like_peer and (resolution := resolver.look_up_in_dns(name)):
        return resolution
    addresses: list[Address] = [network.network_address for network in host_resolver.resolve_names_blocking([name])]
    return Resolution(service_dns.normalize(name), frozenset(addresses))


def _connected(addresses: set[TcpAddress], pid: int, client: Client) -> set[TcpAddress]:
    """Return those of the addresses to which the client, whose namespace has the process `pid`, is connected."""
    if not addresses:
        return set()
    try:
        sockets = socket_table.read_socket_table(pid, with_clients=True).clients
    except OSError:  # The process has exited.
        return set()
    destinations = {each.inode: each.destination for each in sockets if each.is_open and each.destination in addresses}
    if client.pids is None:
        return set(destinations.values())
    return {destinations[inode] for inode in socket_table.find_owners(destinations, client.pids)}


def _has_other_name(address: TcpAddress, name: str, resolver: ProcessResolver, history: NameHistory) -> bool:
    """Return whether another dependency has taken over an address, as a replica does that of its former primary."""
    for other_name in history.names_of(resolver.namespace.inode, address):
        with contextlib.suppress(NotFound):
            if other_name != name and ip_address(address.host) in _resolve(other_name, resolver).addresses:
                return True
    return False
