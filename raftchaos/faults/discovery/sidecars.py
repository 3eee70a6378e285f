"""Finds the *sidecar* of a network namespace: a proxy to which NAT leads the calls of the other programs there.

Istio and Linkerd work like that. Each call then has an inner leg, from the program to the sidecar, and an outer one.
Faults and observers act on the outer leg, so that the sidecar's timeouts and retries take part.

Connection tracking shows the translations, whichever tool has written the rules. It remembers a connection for two
minutes after its end, so a sidecar that has had no call for longer is not found.
"""

from collections.abc import Sequence, Set

from raftchaos.common.network import socket_table
from raftchaos.faults.machine import procfs
from raftchaos.faults.netstack import conntrack, netns
from raftchaos.faults.netstack.netns import CommandError, NamespaceGoneError, NetNamespace
from raftchaos.faults.netstack.sock_diag import Endpoint, TcpSocket
from raftchaos.faults.traffic import Sidecar


def find_sidecar(namespace: NetNamespace, destinations: Set[Endpoint] | None = None) -> Sidecar | None:
    """Return the sidecar of a container or pod, or None if none is seen. The call blocks.

    Args:
        destinations: The addresses of one dependency. If the sidecar gets calls to them, but passes those on to other
            addresses, as in a tunnel, the result is None: only the inner leg then shows whom a call is for.
    """
    try:
        return None if namespace.is_own else _find_sidecar(namespace, destinations or frozenset())
    except CommandError, NamespaceGoneError, OSError:  # The kernel tracks no connections, or the pod is gone.
        return None


def _find_sidecar(namespace: NetNamespace, destinations: Set[Endpoint]) -> Sidecar | None:
    routes = netns.call_in(namespace, conntrack.list_tcp_routes)
    diverted = [route for route in routes if route.reached.address.is_loopback and not route.dialed.address.is_loopback]
    pids = sorted(netns.list_processes(namespace)) if diverted else []
    if not pids:
        return None
    # The proxy of a redirect listens here too, but its process is outside of the namespace.
    reached_ports = {route.reached.port for route in diverted}
    listeners = socket_table.read_socket_table(pids[0], with_clients=False).listeners
    owners = socket_table.find_owners((inode for inode in listeners if listeners[inode].port in reached_ports), pids)
    ports = frozenset(listeners[inode].port for inode in owners)
    inner_routes = {route for route in diverted if route.reached.port in ports}
    intercepted = frozenset(route.dialed for route in inner_routes)
    is_tunneled = intercepted & destinations and not any(
        route.dialed in destinations for route in routes - inner_routes
    )
    if not ports or is_tunneled:
        return None
    uids = {user.uid for user in filter(None, map(procfs.read_user, owners.values()))}
    return Sidecar(ports, tuple(sorted(uids)), intercepted, frozenset(owners.values()))


def without_inner_legs(connections: Sequence[TcpSocket], sidecar_ports: Set[int]) -> list[TcpSocket]:
    """Return a namespace's sockets without both ends of the connections to its sidecar."""
    if not sidecar_ports:
        return list(connections)
    accepted = {each for each in connections if each.local.address.is_loopback and each.local.port in sidecar_ports}
    callers = {each.remote for each in accepted}
    return [each for each in connections if each not in accepted and each.local not in callers]
