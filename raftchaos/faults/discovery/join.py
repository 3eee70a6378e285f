"""Join the inventories of the nodes to a service map, by finding the listener at each address that was dialed.

Nothing here performs I/O.
"""

import contextlib
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from typing import Final, NamedTuple

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.schema.api_body import MissingNode
from raftchaos.faults.discovery import releases
from raftchaos.faults.discovery.instance_choice import find_choice
from raftchaos.faults.discovery.link_protocol import is_encrypted, name_protocol
from raftchaos.faults.results.inventory import (
    OWN_SERVICE,
    AddressTranslation,
    DiscoveryGapKind,
    LocalNamespace,
    LocalProxy,
    LocalService,
    NodeInventory,
    OutboundCall,
    ServiceListener,
)
from raftchaos.faults.results.service_map import (
    DependencyKind,
    MappedService,
    ServiceInstance,
    ServiceLink,
    ServiceMap,
    WatchedNode,
)

_PORT_FORWARDERS: Final = frozenset({"docker", "docker-proxy"})
"""The unit and the program that relay a published port. Their calls to containers repeat those of the real clients."""
_MAX_BUSY_PODS: Final = 8
"""An experiment needs only a few to choose from, and a map should not grow with the number of pods."""


@dataclass(frozen=True, slots=True, eq=False)
class _Network:
    """A network namespace of a node, with its contents."""

    node: str
    namespace: LocalNamespace
    services: list[LocalService]
    calls: list[OutboundCall]
    may_lack_services: bool
    listeners_by_port: dict[int, list[tuple[LocalService, ServiceListener]]] = field(default_factory=dict)


class _Server(NamedTuple):
    """The server that a client reaches at an address."""

    name: str
    kind: DependencyKind
    port: int
    network: _Network | None = None
    product: str | None = None
    proxy: str | None = None
    """The proxy of raftchaos through which the client reaches it."""
    is_host_name: bool = False
    """Whether `name` has the host name of a server that is not a service, and thus stands for all its addresses."""
    cluster_host_name: str | None = None
    """The DNS name of the Kubernetes Service whose ClusterIP the client has dialed."""


class _ResolvedCall(NamedTuple):
    node: str
    call: OutboundCall
    server: _Server
    pod_uid: str | None


def join_inventories(
    inventories: Mapping[str, NodeInventory],
    missing_nodes: Iterable[MissingNode] = (),
    environments: Mapping[str, str] | None = None,
) -> ServiceMap:
    """Return the map for the inventories of the nodes, which are given by the node's name.

    A network namespace that several peers of one machine report counts once. The peers' calls to each other are left
    out, and so are services that neither listen nor call.

    Args:
        environments: The environment of each node that is reserved for one. A server in another environment than its
            client is shown by its address, since its name does not select it.
    """
    networks = _distinct_networks(inventories)
    index = _AddressIndex(networks, inventories)
    host_names = _shared_host_names(networks)
    calls_by_link = defaultdict(list)
    for network in networks:
        pod_uids = {service.name: service.pod_uid for service in network.services}
        for call in network.calls:
            client = _client_of(call, network)
            pod_uid = None if client is None else pod_uids.get(client)
            host_name = call.host_name or call.inferred_host_name or host_names.get((client, call.destination))
            for server in index.find_servers_behind_proxies(call.destination, network):
                if _is_dependency(client, call, server):
                    visible_server = _seen_from_node(network.node, server, call.destination, environments or {})
                    visible_server = _with_host_name(visible_server, host_name, call.destination)
                    kind = None if visible_server.is_host_name else visible_server.kind
                    link_key = (client, visible_server.name, kind, visible_server.port, server.proxy)
                    calls_by_link[link_key].append(_ResolvedCall(network.node, call, visible_server, pod_uid))
    services = _describe_services(networks, {client for client, *_ in calls_by_link})
    by_name = {service.name: service for service in services}
    links = [_describe_link(client, calls, by_name) for (client, *_), calls in calls_by_link.items()]
    links.sort(key=lambda link: (link.service is None, link.service, link.dependency, link.port))
    return ServiceMap(
        watched_seconds=min((inventory.watched_seconds for inventory in inventories.values()), default=0.0),
        services=services,
        links=tuple(links),
        nodes=tuple(WatchedNode(name=name, gaps=inventories[name].gaps) for name in sorted(inventories)),
        missing_nodes=tuple(sorted(missing_nodes, key=lambda node: node.name)),
        other_names=_other_names(inventories.values(), services),
    )


def _shared_host_names(networks: Iterable[_Network]) -> dict[tuple[str | None, TcpAddress], str]:
    """Return the names by which any instance of a service knows some addresses, for the instances that do not tell."""
    names: dict[tuple[str | None, TcpAddress], str] = {}
    for network in networks:
        for call in network.calls:
            name = call.host_name or call.inferred_host_name
            if name is not None and call.service is not None and not call.destination.is_loopback:
                for address in (call.destination, *call.other_addresses):
                    names[call.service, address] = min(name, names.get((call.service, address), name))
    return names


def _with_host_name(server: _Server, host_name: str | None, dialed: TcpAddress) -> _Server:
    """Call a server NAME:PORT if it is otherwise known only by the address that was dialed."""
    if host_name is None or server.proxy or server.kind not in (DependencyKind.EXTERNAL, DependencyKind.UNIDENTIFIED):
        return server
    return server._replace(name=f"{host_name}:{dialed.port}", is_host_name=True)


def _other_names(inventories: Iterable[NodeInventory], services: Iterable[MappedService]) -> tuple[str, ...]:
    names: set[str] = set()
    for inventory in inventories:
        names.update(service.name for service in inventory.services)
        names.update(translation.name for translation in inventory.translations if translation.name)
    return tuple(sorted(names - {service.name for service in services}))


def listening_addresses(service: LocalService, namespace: LocalNamespace) -> tuple[TcpAddress, ...]:
    """Return where a service listens. A wildcard becomes the addresses of its namespace, or else loopback."""
    addresses = []
    for listener in service.listeners:
        if listener.address.is_wildcard:
            candidates = [TcpAddress(host, listener.address.port) for host in namespace.addresses]
            accepted = [address for address in candidates if _accepts(listener.address, address)]
            addresses += accepted or [TcpAddress("127.0.0.1", listener.address.port)]
        else:
            addresses.append(listener.address)
    return tuple(dict.fromkeys(addresses))


class _AddressIndex:
    """Finds the servers that a client reaches at an address."""

    def __init__(self, networks: Iterable[_Network], inventories: Mapping[str, NodeInventory]) -> None:
        self._networks_by_host: dict[str, list[_Network]] = defaultdict(list)
        for network in networks:
            for host in network.namespace.addresses:
                self._networks_by_host[host].append(network)
        # A wildcard or a loopback address applies only on its own node, and is listed under that instead of a host.
        self._translations: dict[tuple[str, int], list[tuple[str, AddressTranslation]]] = defaultdict(list)
        self._node_translations: dict[tuple[str, int], list[tuple[str, AddressTranslation]]] = defaultdict(list)
        for node, inventory in sorted(inventories.items()):
            for translation in inventory.translations:
                address = translation.address
                if address.is_wildcard or address.is_loopback:
                    self._node_translations[node, address.port].append((node, translation))
                else:
                    self._translations[address.host, address.port].append((node, translation))
        # The peers of one machine share a network namespace, which is listed under only one of them.
        self._proxies_by_port: dict[int, list[tuple[str, LocalProxy]]] = defaultdict(list)
        self._hosts_by_node = {node: _host_namespace(inventory) for node, inventory in inventories.items()}
        for node, inventory in sorted(inventories.items()):
            for proxy in inventory.proxies:
                self._proxies_by_port[proxy.listen.port].append((node, proxy))
        self._container_networks = {
            ip_network(text)
            for inventory in inventories.values()
            if _sees_all_processes(inventory)
            for text in inventory.container_networks
        }
        self._prefixes = {(network.version, network.prefixlen) for network in self._container_networks}

    def find_servers_behind_proxies(self, address: TcpAddress, client: _Network) -> list[_Server]:
        """Return the servers at an address, with each proxy of raftchaos replaced by its upstream."""
        servers = []
        for server in self.find_servers(address, client):
            proxy = self._find_proxy(server, address)
            if proxy is None or server.network is None:
                servers.append(server)
            else:
                upstreams = self._find_upstreams(proxy, server.network)
                servers += [upstream._replace(proxy=proxy.name) for upstream in upstreams]
        return servers

    def _find_proxy(self, server: _Server, dialed: TcpAddress) -> LocalProxy | None:
        if server.name != OWN_SERVICE or server.network is None:
            return None
        host = self._hosts_by_node[server.network.node]
        proxies = [proxy for node, proxy in self._proxies_by_port[server.port] if self._hosts_by_node[node] == host]
        return min(proxies, key=lambda proxy: proxy.listen.host != dialed.host, default=None)

    def _find_upstreams(self, proxy: LocalProxy, network: _Network) -> list[_Server]:
        """Return the servers behind a proxy. A host name is not looked up, and stands for an external server."""
        with contextlib.suppress(ValueError):
            ip_address(proxy.upstream.host)
            return self.find_servers(proxy.upstream, network)
        if proxy.upstream.host == "localhost":
            return self.find_servers(TcpAddress("127.0.0.1", proxy.upstream.port), network)
        return [_Server(str(proxy.upstream), DependencyKind.EXTERNAL, proxy.upstream.port)]

    def find_servers(self, address: TcpAddress, client: _Network) -> list[_Server]:
        """Return the servers at an address. There are several if the address is that of a load balancer."""
        is_local = address.is_loopback or address.host in client.namespace.addresses
        network = client if is_local else self._find_network(address.host, client.node)
        servers = []
        translated_name = None
        for node, translation in self._find_translations(address, network):
            translated_name = translation.name or translated_name
            for target in translation.targets:
                server = _server_in(self._find_network(target.host, node), target)
                if server.kind is DependencyKind.SERVICE:
                    servers.append(server._replace(cluster_host_name=translation.host_name))
        if servers:
            return servers
        if translated_name is not None:
            return [_Server(translated_name, DependencyKind.SERVICE, address.port)]
        return [] if self._is_of_former_container(address.host) else [_server_in(network, address)]

    def _find_translations(self, address: TcpAddress, network: _Network | None) -> list[tuple[str, AddressTranslation]]:
        """Return the translations that apply to an address, which belongs to `network`, each with its node."""
        translations = list(self._translations.get((address.host, address.port), ()))
        if network is not None and network.namespace.is_host:
            at_node = self._node_translations.get((network.node, address.port), ())
            translations += [(node, each) for node, each in at_node if _accepts(each.address, address)]
        return translations

    def _is_of_former_container(self, host: str) -> bool:
        """Return whether an address is one of those for containers and pods, but none has it now."""
        if host in self._networks_by_host:
            return False
        address = ip_address(host)
        lengths = [length for version, length in self._prefixes if version == address.version]
        return any(ip_network((address, length), strict=False) in self._container_networks for length in lengths)

    def _find_network(self, host: str, client_node: str) -> _Network | None:
        """Return the namespace that has an address, or None if that is not known."""
        candidates = self._networks_by_host.get(host, [])
        # The addresses of bridges and their containers repeat on every node.
        candidates = [network for network in candidates if network.node == client_node] or candidates
        return candidates[0] if len(candidates) == 1 else None


def _host_namespace(inventory: NodeInventory) -> tuple[str, int | None]:
    """Return what identifies the network namespace of a node's peer among those of all machines."""
    return inventory.boot_id, next((local.inode for local in inventory.namespaces if local.is_host), None)


def _sees_all_processes(inventory: NodeInventory) -> bool:
    has_hidden_users = any(gap.kind is DiscoveryGapKind.HIDDEN_USERS for gap in inventory.gaps)
    return not has_hidden_users and not inventory.is_truncated


def _server_in(network: _Network | None, address: TcpAddress) -> _Server:
    if network is None:
        return _Server(str(address), DependencyKind.EXTERNAL, address.port)
    servers = {}
    for unowned in network.namespace.unowned_listeners:
        if _accepts(unowned, address):
            servers[unowned] = _Server(str(address), DependencyKind.UNIDENTIFIED, address.port, network)
    for service, listener in network.listeners_by_port.get(address.port, ()):
        if _accepts(listener.address, address):
            server = _Server(service.name, DependencyKind.SERVICE, address.port, network, listener.product)
            servers[listener.address] = server
    if not servers:
        kind = DependencyKind.UNIDENTIFIED if network.may_lack_services else DependencyKind.NOT_LISTENING
        return _Server(str(address), kind, address.port, network)
    return servers[min(servers, key=lambda listener: listener.precedence)]


def _accepts(listener: TcpAddress, address: TcpAddress) -> bool:
    """Return whether a listener accepts connections to an address of its namespace."""
    if listener.port != address.port:
        return False
    return listener.host in (address.host, "::") or (listener.is_wildcard and ":" not in address.host)


def _distinct_networks(inventories: Mapping[str, NodeInventory]) -> list[_Network]:
    networks: dict[tuple[str, int], _Network] = {}
    for node in sorted(inventories, key=lambda name: (len(inventories[name].gaps), name)):
        inventory = inventories[node]
        by_inode = {
            namespace.inode: _Network(node, namespace, [], [], inventory.is_truncated)
            for namespace in inventory.namespaces
        }
        for service in inventory.services:
            network = by_inode[service.namespace]
            network.services.append(service)
            for listener in service.listeners:
                network.listeners_by_port.setdefault(listener.address.port, []).append((service, listener))
        for call in inventory.calls:
            by_inode[call.namespace].calls.append(call)
        for inode, network in by_inode.items():
            networks.setdefault((inventory.boot_id, inode), network)
    return sorted(networks.values(), key=lambda network: network.node)


def _client_of(call: OutboundCall, network: _Network) -> str | None:
    """Return the client of a call. In a container with a single service, an unseen process belongs to that."""
    if call.service is None and not network.namespace.is_host and len(network.services) == 1:
        return network.services[0].name
    return call.service


def _is_dependency(client: str | None, call: OutboundCall, server: _Server) -> bool:
    if client in _PORT_FORWARDERS and server.network is not None and not server.network.namespace.is_host:
        return False
    if server.kind is DependencyKind.NOT_LISTENING:
        # Without an attempt to connect, this may as well be the accepted end of a connection.
        return call.new_connections > 0
    return server.name != OWN_SERVICE or client not in (OWN_SERVICE, None)


def _seen_from_node(node: str, server: _Server, dialed: TcpAddress, environments: Mapping[str, str]) -> _Server:
    """Return the server, but without its name if the two nodes are reserved for different environments."""
    if server.kind is not DependencyKind.SERVICE or server.network is None:
        return server
    reserved_for = {environments[name] for name in (node, server.network.node) if name in environments}
    if len(reserved_for) < 2:
        return server
    return server._replace(name=str(dialed), kind=DependencyKind.EXTERNAL, port=dialed.port)


def _describe_link(
    client: str | None, resolved_calls: Sequence[_ResolvedCall], services: Mapping[str, MappedService]
) -> ServiceLink:
    servers = [resolved.server for resolved in resolved_calls]
    # A call to a load balancer is listed once for each server behind it.
    calls = {(resolved.node, resolved.call) for resolved in resolved_calls}
    server = min(servers, key=lambda server: server.kind is not DependencyKind.EXTERNAL)
    addresses = {call.destination for _, call in calls}
    if server.is_host_name:
        addresses.update(address for _, call in calls for address in call.other_addresses)
    protocol = name_protocol([call for _, call in calls], server.product, server.port, is_one_host=server.is_host_name)
    known_server = services.get(server.name) if server.kind is DependencyKind.SERVICE else None
    instance_count, choice = find_choice(calls, known_server, server.product, server.port)
    busy_calls = (each for each in resolved_calls if each.call.is_in_use)
    busy_pod_uids = sorted({each.pod_uid for each in busy_calls if each.pod_uid is not None})
    return ServiceLink(
        service=client,
        nodes=tuple(sorted({node for node, _ in calls})),
        dependency=server.name,
        dependency_kind=server.kind,
        dependency_nodes=tuple(sorted({server.network.node for server in servers if server.network})),
        port=server.port,
        addresses=tuple(sorted(addresses)),
        protocol=protocol.name,
        is_protocol_guessed=protocol.is_guess,
        open_connections=sum(call.open_connections for _, call in calls),
        new_connections=sum(call.new_connections for _, call in calls),
        brief_connections=sum(call.brief_connections for _, call in calls),
        idle_connections=sum(call.idle_connections for _, call in calls),
        quiet_connections=sum(call.quiet_connections for _, call in calls),
        is_encrypted=is_encrypted([call for _, call in calls]),
        instance_count=instance_count,
        instance_choice=choice,
        name_server_count=max(call.name_server_count for _, call in calls),
        proxy=server.proxy,
        host_names=tuple(sorted({call.host_name for _, call in calls if call.host_name})),
        cluster_host_name=min((each.cluster_host_name for each in servers if each.cluster_host_name), default=None),
        busy_pod_uids=tuple(busy_pod_uids[:_MAX_BUSY_PODS]),
    )


def _describe_services(networks: Sequence[_Network], clients: set[str | None]) -> tuple[MappedService, ...]:
    instances_by_name = defaultdict(list)
    aliases_by_name: dict[str, set[str]] = defaultdict(set)
    releases_by_name: dict[str, set[str]] = defaultdict(set)
    bound_by_name: dict[str, set[str]] = {}
    samples_by_name: dict[str, LocalService] = {}
    with_volumes = set()
    for network in networks:
        for service in network.services:
            if service.listeners or service.name in clients:
                addresses = listening_addresses(service, network.namespace)
                wildcards = [listener.address for listener in service.listeners if listener.address.is_wildcard]
                instance = ServiceInstance(
                    node=network.node,
                    addresses=addresses,
                    wildcard_ports=tuple(sorted({address.port for address in wildcards})),
                    container=service.container,
                    unix_sockets=service.unix_sockets,
                )
                instances_by_name[service.name].append(instance)
                aliases_by_name[service.name].update(service.aliases)
                releases_by_name[service.name].update(service.releases)
                if service.bound_services is not None:
                    bound_by_name.setdefault(service.name, set()).update(service.bound_services)
                samples_by_name[service.name] = service
                if service.has_volumes:
                    with_volumes.add(service.name)
    return tuple(
        MappedService(
            name=name,
            kind=sample.kind,
            aliases=tuple(sorted(aliases_by_name[name])),
            instances=tuple(instances_by_name[name]),
            release=releases.combine(releases_by_name[name]),
            bound_services=tuple(sorted(bound_by_name[name])) if name in bound_by_name else None,
            controller=sample.controller,
            has_volumes=name in with_volumes,
            server_program=sample.server_program,
        )
        for name, sample in sorted(samples_by_name.items())
    )
