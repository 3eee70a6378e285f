"""Derives the addresses at which a client reaches a service from the inventories of the nodes.

A rule in the client's namespace sees an address before any NAT. So the addresses that lead to the service, such as a
published port or a ClusterIP, count as well as those on which it listens.
"""

import operator
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence, Set
from functools import partial
from ipaddress import ip_address
from typing import Final

from raftchaos.common.errors import NotFound
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.text import join_names
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.results.inventory import AddressTranslation, LocalService, NodeInventory
from raftchaos.faults.selection.lookup import OtherNodes, find_instances, similar_name, unknown_name

_LOOPBACK_HOSTS: Final = ("127.0.0.1", "127.0.1.1", "::1")
"""The loopback addresses that clients dial. Debian resolves a machine's own name to the second."""


def qualify_for_pod(name: str, pod: str, inventories: Sequence[NodeInventory]) -> str:
    """Return NAMESPACE/NAME if the namespace of the pod NAMESPACE/POD has such a service, or else the name itself.

    A bare name thus means what it means in the pod's DNS, whatever other tenants call their workloads.
    """
    namespace, _, _ = pod.partition("/")
    qualified = f"{namespace}/{name}"
    for inventory in inventories:
        has_translation = any(translation.name == qualified for translation in inventory.translations)
        has_service = any(service.has_name(qualified) for service in inventory.services)
        if has_translation or has_service or inventory.may_omit(qualified):
            return qualified
    return name


def dependency_endpoints(
    name: str, client_namespace: int, inventories: Sequence[NodeInventory], previous: frozenset[Endpoint] = frozenset()
) -> tuple[frozenset[Endpoint], frozenset[Endpoint]]:
    """Return the current addresses of a dependency, and those of `previous` that no other service has taken over.

    Args:
        client_namespace: The inode of the client's network namespace.
        inventories: The inventory of the client's node, followed by those of the other nodes.

    Raises:
        NotFound: An inventory may lack an instance.
        Refused: The name is ambiguous.
    """
    instances = find_instances(name, inventories, only_servers=True)
    current = _reachable_endpoints(lambda service: service in instances, name, client_namespace, inventories)
    vacated = previous - current
    if vacated:
        vacated -= _reachable_endpoints(lambda service: service not in instances, None, client_namespace, inventories)
    return current, vacated


def instance_endpoints(
    name: str, client_namespace: int, inventories: Sequence[NodeInventory]
) -> list[frozenset[Endpoint]]:
    """Return for each instance of a dependency the addresses that lead only to it, unlike a ClusterIP.

    The arguments and errors are those of `dependency_endpoints`. An instance without such an address is left out.
    """
    reachable = [
        _reachable_endpoints(partial(operator.is_, instance), None, client_namespace, inventories)
        for instance in find_instances(name, inventories, only_servers=True)
    ]
    # Peers that share a machine report the same instances.
    distinct = {endpoints for endpoints in reachable if not any(endpoints < other for other in reachable)}
    counts = Counter(endpoint for endpoints in distinct for endpoint in endpoints)
    shared = {endpoint for endpoint, count in counts.items() if count > 1}
    return [endpoints - shared for endpoints in distinct if endpoints - shared]


def unreachable_dependency(name: str, inventories: Sequence[NodeInventory], others: OtherNodes) -> NotFound:
    """Return the error that says why a dependency has no address in these inventories."""
    if others.failed:
        return NotFound(
            f"the dependency {name} was not found, but may run where a peer has failed: "
            f"{join_names(list(others.failed), 3)}",
            hint="check the name, and start those peers or give the address as `externalHost`",
        )
    if any(service.has_name(name) for inventory in inventories for service in inventory.services):
        return unknown_name(f"the dependency {name} listens on no TCP address that its client can reach", name, ())
    return unknown_name(f"no node runs the dependency {name}", name, _servers(inventories), others.other_environments)


def relevant_parts(name: str, former: frozenset[Endpoint], inventories: Sequence[NodeInventory]) -> list[NodeInventory]:
    """Return the inventories without what has no bearing on a dependency. Those of which nothing remains are left out.

    The functions above give the same results for the parts as for the whole, provided that the client's own inventory
    is complete. What remains are the services and translations with the name, and all that competes for or leads to
    their addresses or the former ones.

    Args:
        former: The addresses that will be passed to `dependency_endpoints` as `previous`.
    """
    servers = _servers(inventories)
    suggested_name = None if any(server.has_name(name) for server in servers) else similar_name(name, servers)

    def is_named(known: str) -> bool:
        return known in (name, suggested_name) or known.endswith(f"/{name}")  # A pod may mean NAMESPACE/NAME.

    by_node = [_endpoints_in_question(inventory, is_named, former) for inventory in inventories]
    everywhere = {endpoint for endpoint in former.union(*by_node) if not endpoint.address.is_loopback}
    parts = [
        _part_of(inventory, is_named, everywhere | on_node)
        for inventory, on_node in zip(inventories, by_node, strict=True)
    ]
    return [part for part in parts if part.services or part.translations or part.is_truncated]


def _endpoints_in_question(
    inventory: NodeInventory, is_named: Callable[[str], bool], former: frozenset[Endpoint]
) -> set[Endpoint]:
    """Return where a node's services with the name listen, and where its translations of former addresses lead."""
    endpoints: set[Endpoint] = set()
    for service in inventory.services:
        if any(map(is_named, (service.name, *service.aliases))):
            for listener in service.listeners:
                endpoints |= _expand(listener.address, service.namespace, inventory)
    is_former = _address_test(inventory, former)
    host_namespace = _host_namespace(inventory)
    for translation in inventory.translations:
        if is_former(translation.address, host_namespace):
            endpoints |= {Endpoint(ip_address(target.host), target.port) for target in translation.targets}
    return endpoints


def _part_of(inventory: NodeInventory, is_named: Callable[[str], bool], endpoints: Set[Endpoint]) -> NodeInventory:
    """Return the part of an inventory that has the name, or has to do with one of the endpoints."""
    is_in_question = _address_test(inventory, endpoints)
    host_namespace = _host_namespace(inventory)
    services = tuple(
        service
        for service in inventory.services
        if any(map(is_named, (service.name, *service.aliases)))
        or any(is_in_question(listener.address, service.namespace) for listener in service.listeners)
    )
    translations = tuple(
        translation
        for translation in inventory.translations
        if (translation.name is not None and is_named(translation.name))
        or any(is_in_question(address, host_namespace) for address in (translation.address, *translation.targets))
    )
    inodes = {host_namespace, *(service.namespace for service in services)}
    hosts = {str(endpoint.address) for endpoint in endpoints} if translations else set()
    return NodeInventory(
        node=inventory.node,
        boot_id=inventory.boot_id,
        services=services,
        namespaces=tuple(
            local for local in inventory.namespaces if local.inode in inodes or not hosts.isdisjoint(local.addresses)
        ),
        translations=translations,
        omitted_names=inventory.omitted_names,
    )


def _address_test(inventory: NodeInventory, endpoints: Set[Endpoint]) -> Callable[[TcpAddress, int | None], bool]:
    """Return a function that says whether an address, in a namespace of the node, covers one of the endpoints."""
    ports = {endpoint.port for endpoint in endpoints}
    return lambda address, namespace: (
        address.port in ports and not _expand(address, namespace, inventory).isdisjoint(endpoints)
    )


def _host_namespace(inventory: NodeInventory) -> int | None:
    return next((namespace.inode for namespace in inventory.namespaces if namespace.is_host), None)


def listening_endpoints(service: LocalService, inventory: NodeInventory) -> frozenset[Endpoint]:
    """Return the addresses at which a service accepts connections, as seen from its own namespace."""
    return _Ports(inventory).endpoints_of(service)


class _Ports:
    """The listeners and translations of a node by port, which compete for the connections to an address."""

    def __init__(self, inventory: NodeInventory) -> None:
        self._inventory = inventory
        self._listeners: dict[tuple[int, int], list[TcpAddress]] = defaultdict(list)
        self._translations: dict[tuple[int, int], list[AddressTranslation]] = defaultdict(list)
        for service in inventory.services:
            for listener in service.listeners:
                self._listeners[service.namespace, listener.address.port].append(listener.address)
        for namespace in inventory.namespaces:
            for address in namespace.unowned_listeners:
                self._listeners[namespace.inode, address.port].append(address)
            if namespace.is_host:
                for translation in inventory.translations:
                    self._translations[namespace.inode, translation.address.port].append(translation)

    def endpoints_of(self, service: LocalService) -> frozenset[Endpoint]:
        """Return the addresses of a service's listeners, without those whose connections go elsewhere."""
        endpoints: set[Endpoint] = set()
        for listener in service.listeners:
            bound = _expand(listener.address, service.namespace, self._inventory)
            endpoints |= bound - self._taken_from(listener.address, service.namespace)
        return frozenset(endpoints)

    def _taken_from(self, address: TcpAddress, namespace: int) -> set[Endpoint]:
        """Return the endpoints that a more specific listener of the same port has, or that are translated."""
        taken: set[Endpoint] = set()
        for other in self._listeners[namespace, address.port]:
            if other.precedence < address.precedence:
                taken |= _expand(other, namespace, self._inventory)
        for translation in self._translations[namespace, address.port]:
            targets = {Endpoint(ip_address(target.host), target.port) for target in translation.targets}
            taken |= _expand(translation.address, namespace, self._inventory) - targets
        return taken


def _servers(inventories: Sequence[NodeInventory]) -> list[LocalService]:
    return [service for inventory in inventories for service in inventory.services if service.listeners]


def _reachable_endpoints(
    is_selected: Callable[[LocalService], bool],
    translation_name: str | None,
    client_namespace: int,
    inventories: Sequence[NodeInventory],
) -> frozenset[Endpoint]:
    """Return the addresses that lead from the client to the selected services, or that have `translation_name`."""
    listening = []
    for inventory in inventories:
        ports = _Ports(inventory)
        selected = filter(is_selected, _servers([inventory]))
        listening += [(inventory, service.namespace, ports.endpoints_of(service)) for service in selected]
    translated = []
    for inventory in inventories:
        host_namespace = _host_namespace(inventory)
        if host_namespace is None or not inventory.translations:
            continue
        targets = _seen_from(inventory, host_namespace, listening)
        for translation in inventory.translations:
            is_named = translation_name is not None and translation.name == translation_name
            if is_named or any(Endpoint(ip_address(to.host), to.port) in targets for to in translation.targets):
                translated.append((inventory, host_namespace, _expand(translation.address, host_namespace, inventory)))
    return _seen_from(inventories[0], client_namespace, [*listening, *translated])


def _seen_from(
    node: NodeInventory, namespace: int, offers: Sequence[tuple[NodeInventory, int, frozenset[Endpoint]]]
) -> frozenset[Endpoint]:
    """Return the endpoints that mean the same in a namespace of `node` as on the node and namespace that have them.

    Every namespace has its own loopback, and the private addresses of containers repeat from node to node.
    """
    local_addresses = {ip_address(address) for local in node.namespaces for address in local.addresses}
    visible = set()
    for offering_node, offering_namespace, endpoints in offers:
        for endpoint in endpoints:
            if endpoint.address.is_loopback:
                is_visible = offering_node is node and offering_namespace == namespace
            else:
                is_visible = offering_node is node or endpoint.address not in local_addresses
            if is_visible:
                visible.add(endpoint)
    return frozenset(visible)


def _expand(address: TcpAddress, namespace: int | None, inventory: NodeInventory) -> frozenset[Endpoint]:
    """Replace a wildcard by the addresses of its namespace. The wildcard of IPv6 also accepts IPv4."""
    bound_address = ip_address(address.host)
    if not address.is_wildcard:
        return frozenset({Endpoint(bound_address, address.port)})
    hosts = [host for local in inventory.namespaces if local.inode == namespace for host in local.addresses]
    candidates = map(ip_address, (*hosts, *_LOOPBACK_HOSTS))
    return frozenset(Endpoint(host, address.port) for host in candidates if host.version <= bound_address.version)
