"""Resolves a selection to the clients on this node and to the addresses that they dial.

A service may be restarted under a packet fault of the same step. The fault then selects the service's user, since its
cgroup is created anew, and a program connects sooner than any follower could notice that. For the same reason, a
service with a network namespace of its own is refused: its first call would get through, and a weak service would pass.
"""

import contextlib
import os
import re
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import PurePosixPath
from typing import Final

from msgspec import structs

from raftchaos.common import limits
from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.subprocesses.sandbox import SANDBOX_UID
from raftchaos.faults.discovery.naming import parse_cgroups
from raftchaos.faults.discovery.sidecars import find_sidecar
from raftchaos.faults.machine.cgroups import unified_mount_point
from raftchaos.faults.machine.containers import read_cgroup_file
from raftchaos.faults.machine.procfs import oldest_pid, with_descendants
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.parameters.network_parameters import Namespace
from raftchaos.faults.results.inventory import OWN_SERVICE, LocalService, NodeInventory, ServiceKind
from raftchaos.faults.selection import destinations, host_resolver, instance_order, outside_hosts, target_resolver
from raftchaos.faults.selection.clients import exclusive_owner, exclusive_users
from raftchaos.faults.selection.follower import ChangeHandler, Follower, FoundDestinations, is_running
from raftchaos.faults.selection.lookup import DependencyQuery, OtherNodes, find_instances, unknown_name
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.traffic import Cgroup, Client, Selection, SocketOwner, Traffic

_MAX_FORMER_ADDRESSES: Final = 1_000
_QUOTABLE_PATH: Final = re.compile(r"[\w/.:@\\+=, -]+", re.ASCII)
"""The paths that are safe between quotes in a script for `nft`. Unprivileged users can name their own cgroups."""
_FOLLOWER_THREADS: Final = ThreadPoolExecutor(limits.MAX_TARGET_LOOKUPS, "follow")
"""A pool of its own, so that a slow lookup cannot delay a revert."""


class ServiceResolver:
    """Resolves and follows selections on one node."""

    def __init__(
        self,
        read_local: Callable[[], NodeInventory],
        read_others: Callable[[DependencyQuery], OtherNodes] = lambda _: OtherNodes(),
    ) -> None:
        """Create a resolver from two blocking functions, which describe this node, and a dependency on the others."""
        self.read_local = read_local
        self._read_others = read_others

    def resolve(self, selection: Selection, pods: Sequence[Pod] = (), *, is_poll: bool = False) -> list[Traffic]:
        """Return the selected traffic of each network namespace. The call blocks.

        Args:
            pods: The step's pods on this node. If there are any, only they can be clients, each as a whole.
            is_poll: Whether the caller repeats the call until it succeeds.

        Raises:
            NotFound: The service does not run here, or the dependency has no address.
            Refused: A name is ambiguous, or the service cannot be told apart from other programs.
        """
        inventory = self.read_local()
        clients = _find_clients(selection, pods, inventory)
        if selection.called is None:
            return [_select_traffic(each, None, self._find_reconnected(selection, each, inventory)) for each in clients]
        # An address must remain usable while other nodes do not answer.
        others = OtherNodes()
        if selection.called_address is None:
            query = DependencyQuery(selection.environment, str(selection.dependency), needs_new_readings=not is_poll)
            others = self._read_others(query)
        selected = []
        for client in clients:
            endpoints, absence = self.find_destinations(selection, client, frozenset(), inventory, others)
            if absence is not None:
                raise absence
            if selection.instance is not None:
                endpoints = _instance_endpoints(selection, client, endpoints, [inventory, *others.inventories])
            reconnected = self._find_reconnected(selection, client, inventory) - endpoints
            selected.append(_select_traffic(client, endpoints, reconnected))
        return selected

    def _find_reconnected(self, selection: Selection, client: Client, local: NodeInventory) -> frozenset[Endpoint]:
        """Return the addresses of the other dependencies. One that is gone has no connections to close."""
        endpoints: set[Endpoint] = set()
        for name in selection.reconnected:
            other = Selection(selection.service, name, environment=selection.environment)
            with contextlib.suppress(NotFound):
                endpoints |= self.find_destinations(other, client, frozenset(), local).endpoints
        return frozenset(endpoints)

    def find_local_servers(self, name: str) -> list[LocalService]:
        """Return the instances of a service that listen on this node. The call blocks.

        Raises:
            NotFound: There is none.
            Refused: The name is ambiguous.
        """
        inventory = self.read_local()
        instances = find_instances(name, [inventory], only_servers=True)
        if not instances:
            raise unknown_name(f"the dependency {name} does not listen on this node", name, inventory.services)
        return instances

    def find_local_instances(self, name: str) -> list[LocalService]:
        """Return the instances of a service on this node, if any. The call blocks, and raises as `find_instances`."""
        return find_instances(name, [self.read_local()])

    def follow(self, selection: Selection, traffic: Traffic, on_change: ChangeHandler) -> Follower:
        """Start to follow one result of `resolve`, and call `on_change` whenever its rules need other elements."""
        namespace = traffic.client.namespace
        # A pod keeps its namespace while its containers restart, and its deletion is noticed elsewhere.
        # A user remains that of a restarted service, however long the service has no process.
        follows_client = selection.service is not None and not (namespace.pod or selection.outlasts_restart)
        # The numbers of the instances change as they come and go, so a fault stays with the one that it began with.
        follows_destinations = selection.called is not None and selection.instance is None
        return Follower(
            traffic,
            on_change,
            _FOLLOWER_THREADS,
            find_client=partial(self._find_client_again, selection, namespace) if follows_client else None,
            find_destinations=partial(self.find_destinations, selection) if follows_destinations else None,
        )

    def _find_client_again(self, selection: Selection, namespace: NetNamespace) -> Client:
        inventory = self.read_local()
        candidates = tuple(service for service in inventory.services if service.namespace == namespace.inode)
        instances = find_instances(str(selection.service), [structs.replace(inventory, services=candidates)])
        if not instances:
            raise NotFound(f"the service {selection.service} has stopped")
        return _service_client(selection, instances[0], namespace, inventory)

    def find_destinations(
        self,
        selection: Selection,
        client: Client,
        previous: frozenset[Endpoint],
        local: NodeInventory | None = None,
        others: OtherNodes | None = None,
    ) -> FoundDestinations:
        """Look up the called end. Former addresses are kept, since their connections may still be open."""
        if len(previous) > _MAX_FORMER_ADDRESSES:
            previous = frozenset()
        if selection.called_address is not None:
            return FoundDestinations(_find_host(*selection.called_address, client, previous))
        namespace = client.namespace
        name = str(selection.dependency)
        others = others or self._read_others(DependencyQuery(selection.environment, name, previous))
        inventories = [local or self.read_local(), *others.inventories]
        if namespace.pod:
            name = destinations.qualify_for_pod(name, namespace.pod, inventories)
        current, vacated = destinations.dependency_endpoints(name, namespace.inode, inventories, previous)
        absence = None if current else destinations.unreachable_dependency(name, inventories, others)
        return FoundDestinations(current | vacated, absence)


def _select_traffic(client: Client, endpoints: frozenset[Endpoint] | None, reconnected: frozenset[Endpoint]) -> Traffic:
    """Select the traffic behind a sidecar, unless that also serves neighbors, whose calls would be affected too."""
    sidecar = find_sidecar(client.namespace, endpoints) if client.owner is None else None
    return Traffic(client, endpoints, reconnected, sidecar)


def _instance_endpoints(
    selection: Selection, client: Client, endpoints: frozenset[Endpoint], inventories: Sequence[NodeInventory]
) -> frozenset[Endpoint]:
    """Return those of the called end's endpoints that belong to the selected instance. Raises `NotFound`."""
    if selection.called_address is None:
        name = str(selection.dependency)
        if client.namespace.pod:
            name = destinations.qualify_for_pod(name, client.namespace.pod, inventories)
        instances = destinations.instance_endpoints(name, client.namespace.inode, inventories)
    elif host_resolver.split_hosts([selection.called_address[0]])[0]:
        return endpoints  # An IP address is one instance already.
    else:
        instances = [frozenset({endpoint}) for endpoint in endpoints]
    return instance_order.choose(selection, client, instances)


def _find_host(host: str, port: int, client: Client, previous: frozenset[Endpoint]) -> frozenset[Endpoint]:
    """Return `previous` and the endpoints of HOST:PORT. Raises `NotFound` if there are none at all."""
    networks, _ = host_resolver.split_hosts([host])
    if networks:
        return previous | {Endpoint(network.network_address, port) for network in networks}
    try:
        return previous | outside_hosts.find_endpoints(host, port, client)
    except NotFound:
        if not previous:
            raise
        return previous  # Another fault may block DNS, and then the client learns no new address either.


def _find_clients(selection: Selection, pods: Sequence[Pod], inventory: NodeInventory) -> list[Client]:
    if pods and selection.outlasts_restart:
        raise _new_network(str(selection.service))
    if pods:  # The lookup of the pods has already narrowed them to those of the service.
        return [Client(namespace) for namespace in target_resolver.resolve_namespaces(None, pods)]
    if selection.service is None:
        return [Client(netns.own_namespace(), spared=_peer_owner(inventory))]
    instances = find_instances(selection.service, [inventory])
    if not instances:
        problem = f"the service {selection.service} does not run on this node"
        raise unknown_name(problem, selection.service, inventory.services)
    return [_service_client(selection, instance, namespace_of(instance), inventory) for instance in instances]


def client_of(service: LocalService, inventory: NodeInventory) -> Client:
    """Return what tells an instance outside of pods from its neighbors. Raises `NotFound` or `Refused`."""
    return _service_client(Selection(service.name), service, namespace_of(service), inventory)


def namespace_of(service: LocalService) -> NetNamespace:
    """Return the network namespace of an instance. Raises `NotFound` or `Refused`."""
    if service.namespace == netns.own_namespace().inode:
        return netns.own_namespace()
    return target_resolver.resolve_namespace(Namespace(pid=oldest_pid(service.pids)))


def _service_client(
    selection: Selection, service: LocalService, namespace: NetNamespace, inventory: NodeInventory
) -> Client:
    if service.pod_uid is not None and service.kind.is_containerized:
        raise Refused(
            f"the service {service.name} runs in a pod whose opt-in was not checked",
            hint="name its workload, in a cluster with the peers of deploy/kubernetes/nodes",
        )
    client = Client(namespace, pids=frozenset(service.pids), name=service.name)
    neighbors = _neighbors(service, inventory)
    if selection.outlasts_restart and not namespace.is_own:
        raise _new_network(service.name)
    if not neighbors and not namespace.is_own:
        return client
    listeners = frozenset() if selection.called else destinations.listening_endpoints(service, inventory)
    if selection.outlasts_restart:
        return replace(client, owner=exclusive_users(service, neighbors), listeners=listeners)
    return replace(client, owner=exclusive_owner(service, neighbors, _find_cgroup), listeners=listeners)


def _new_network(name: str) -> Refused:
    return Refused(
        f"{name} has a network of its own, which its restart may replace, so it could start before the fault holds",
        hint="only a service in the network of its host can be restarted under a packet fault",
    )


def _neighbors(service: LocalService, inventory: NodeInventory) -> list[LocalService]:
    """Return the other programs in a service's namespace, except for the commands that the service itself runs."""
    own_pids = with_descendants(service.pids)
    neighbors = []
    for other in inventory.services:
        # A short command may have exited since the inventory was read, and is then nobody's descendant.
        has_foreign_process = any(pid not in own_pids and is_running(pid) for pid in other.pids)
        is_command = other.kind is ServiceKind.PROGRAM and not other.listeners and not has_foreign_process
        if other is not service and other.namespace == service.namespace and not is_command:
            neighbors.append(other)
    return neighbors


def _peer_owner(inventory: NodeInventory) -> SocketOwner:
    """Return the peer's own cgroup or user, or else the user of its probes, loads and queries."""
    for service in inventory.services:
        if service.name == OWN_SERVICE and service.namespace == netns.own_namespace().inode:
            with contextlib.suppress(Refused):
                owner = exclusive_owner(_narrow_to_peer(service), _neighbors(service, inventory), _find_cgroup)
                # Programs of root come and go, even if none is running now.
                if 0 not in owner.uids:
                    return owner
    return SocketOwner(uids=(SANDBOX_UID,))


def _narrow_to_peer(service: LocalService) -> LocalService:
    """Leave out the cgroups and users of commands such as `raftchaos run`, which share them with a user's shell."""
    own_cgroup = parse_cgroups(read_cgroup_file(os.getpid()) or "").path
    return structs.replace(service, cgroups=(own_cgroup,) if own_cgroup else (), user_ids=(os.geteuid(), SANDBOX_UID))


def _find_cgroup(path: str) -> Cgroup | None:
    """Return the cgroup at a path of /proc/PID/cgroup, or None if it is the root or the peer cannot see it."""
    mount_point = unified_mount_point()
    _, *names = PurePosixPath(path).parts
    if mount_point is None or not names or ".." in names:
        return None
    directory = mount_point.joinpath(*names)
    if not _QUOTABLE_PATH.fullmatch(str(directory)):
        return None
    try:
        return Cgroup(str(directory), len(names), directory.stat().st_ino)
    except OSError:
        return None
