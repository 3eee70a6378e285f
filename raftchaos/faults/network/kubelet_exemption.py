"""Keeps a packet fault from blocking the kubelet's probes, for which Kubernetes would kill a sound pod.

`raftchaos.faults.rules.kubelet_rules` says how the probes are recognized. The kubelet is told from the node's other
programs by its cgroup v2. Without one, every direct connection of its user to a pod is spared. All calls block.
"""

import contextlib
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from ipaddress import ip_network
from typing import Final

from raftchaos.common.errors import Refused
from raftchaos.faults.netstack import netns, nftables, sock_diag
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.network import open_connections
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.results.inventory import LocalService, NodeInventory
from raftchaos.faults.rules import kubelet_rules, selection_rules
from raftchaos.faults.rules.exemptions import Address
from raftchaos.faults.rules.ruleset import TABLE_PREFIX, Network
from raftchaos.faults.selection import resolver
from raftchaos.faults.traffic import SocketOwner, Traffic
from raftchaos.proxy.spec.kubelet_probes import KUBELET_PROBES_SAFEGUARD

_KUBELET_PORT: Final = 10_250
"""This also finds a kubelet that is part of another program, such as k3s."""


@dataclass(frozen=True, slots=True)
class KubeletExemption:
    """The connections from a node's kubelet to some of its pods."""

    node: NetNamespace
    kubelet: SocketOwner
    pod_networks: tuple[Network, ...]

    def start(self, stack: contextlib.ExitStack, peers: Sequence[tuple[Address, int]]) -> tuple[Endpoint, ...]:
        """Tag the packets until `stack` is closed, and return the kubelet's ends of the connections that are open now.

        Args:
            peers: The peers from which the fault is to cut off this one, which may have the kubelet's user.

        Raises:
            CommandError: The kernel has refused the rules.
        """
        ignored = [Endpoint(*peer) for peer in peers]
        table = f"{TABLE_PREFIX}kubelet_{secrets.token_hex(4)}"
        script = kubelet_rules.render_tagging(table, self.kubelet, self.pod_networks, ignored)
        stack.enter_context(nftables.install_owned_table(self.node, script))
        to_pods = [
            connection
            for connection in netns.call_in(self.node, sock_diag.list_established)
            if connection.remote not in ignored
            and any(connection.remote.address in network for network in self.pod_networks)
        ]
        return tuple(connection.local for connection in open_connections.owned_by(self.kubelet, to_pods))


def may_block_probes(namespace: NetNamespace, traffic: Traffic | None) -> bool:
    """Return whether a fault can meet the kubelet's packets. One on a pod's or a service's own calls cannot."""
    if namespace.is_own:
        return traffic is None or traffic.client.is_whole_host
    return traffic is None or traffic.destinations is None


def find_exemption(namespace: NetNamespace, inventory: NodeInventory) -> KubeletExemption | None:
    """Return the probes of the pod with this namespace, or those of all pods for the node's. None if there are none.

    Raises:
        Refused: The kernel cannot tag the probes.
    """
    node = netns.own_namespace()
    kubelet = _find_kubelet([service for service in inventory.services if service.namespace == node.inode])
    addresses = inventory.container_networks
    if not namespace.is_own:
        addresses = next((local.addresses for local in inventory.namespaces if local.inode == namespace.inode), ())
    if kubelet is None or not addresses:
        return None
    if reason := capabilities.unsupported_reason(["ownedTables"]):
        raise Refused(
            f"the kubelet's probes cannot be spared: {reason}",
            hint=f"add {KUBELET_PROBES_SAFEGUARD} to `safety.disableSafeguards`, and Kubernetes may restart the pods",
        )
    return KubeletExemption(node, _socket_owner(kubelet, inventory), tuple(map(ip_network, addresses)))


def _find_kubelet(services: Sequence[LocalService]) -> LocalService | None:
    for service in services:
        if any(listener.address.port == _KUBELET_PORT for listener in service.listeners):
            return service
    return next((service for service in services if service.has_name("kubelet")), None)


def _socket_owner(kubelet: LocalService, inventory: NodeInventory) -> SocketOwner:
    with contextlib.suppress(Refused):
        owner = resolver.client_of(kubelet, inventory).owner
        if owner is not None and not capabilities.unsupported_reason(selection_rules.requirements(owner)):
            return owner
    return SocketOwner(uids=kubelet.user_ids)
