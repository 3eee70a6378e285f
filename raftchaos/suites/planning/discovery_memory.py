"""Adds a watch of the running system to what earlier watches have seen, and resolves the names that users write.

A watch is evidence only of what it has seen. So a link, its traffic, its lasting connections, its protocol and its
host name all stay known when a later watch misses them. So do the instances on a live node that did not answer.
"""

import copy
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_address
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.seen_services import SeenLink, SeenService, SeenServices
from raftchaos.cluster.state_machine.commands import RecordSeenServices
from raftchaos.common import limits
from raftchaos.common.network.moved_addresses import MOVED_NETWORKS
from raftchaos.common.records.record import pack
from raftchaos.common.schema.names import is_name, sanitize_name
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH
from raftchaos.experiments.suite_plan import MAX_SERVICE_DEPENDENCIES, ServiceSettings, SuitePlan
from raftchaos.faults.parameters.common_parameters import is_address
from raftchaos.faults.results.inventory import OWN_SERVICE, ServiceKind
from raftchaos.faults.results.service_map import DependencyKind, MappedService, ServiceLink, ServiceMap
from raftchaos.suites.planning.service_plan import ERROR_FAULTS

DAY_MS: Final = 86_400_000
_MAX_ADDRESSES: Final = 32
_MAX_ALIASES: Final = 16
_MAX_PORTS: Final = 16
_MAX_UNIX_SOCKETS: Final = 8
_MAX_COMMAND_BYTES: Final = limits.MAX_COMMAND_BYTES // 2


def remember(
    seen: SeenServices,
    service_map: ServiceMap,
    now_ms: int,
    under_test: Collection[str] = (),
    nodes: Iterable[Node] = (),
) -> dict[str, SeenService]:
    """Return what is known of all services after a further watch.

    Args:
        under_test: The services that may have felt a fault. The watch adds only which services they have called.
        nodes: The nodes of the cluster. The instances on one that has failed are forgotten.
    """
    day = now_ms // DAY_MS
    links_by_service: dict[str | None, list[ServiceLink]] = defaultdict(list)
    for link in filter(_leads_to_other_server, service_map.links):
        links_by_service[link.service].append(link)
    running = {service.name: service for service in service_map.services if _can_be_listed(service.name)}
    updated = {
        name: earlier if name in under_test else _unseen(earlier, service_map)
        for name, earlier in seen.items()
        if name not in running
    }
    missing_nodes = {missing.name for missing in service_map.missing_nodes}
    missing_nodes -= {node.name for node in nodes if node.status is NodeStatus.FAILED}
    for name, service in running.items():
        links = links_by_service[name]
        if name not in under_test:
            # Behind a proxy, the packets go to that instead, so a fault on the dependency would miss them.
            known = _seen_service(service, [link for link in links if link.proxy is None], seen.get(name), day)
            if name in seen:
                known = _with_unseen_instances(known, seen[name], missing_nodes)
            updated[name] = _with_other_calls(known, (link for link in links if link.proxy is not None))
        elif name in seen:
            updated[name] = _with_other_calls(seen[name], (link for link in links if link.dependency in running))
    return updated


def memory_commands(
    seen: SeenServices,
    service_map: ServiceMap,
    now_ms: int,
    under_test: Collection[str] = (),
    nodes: Iterable[Node] = (),
) -> Iterator[RecordSeenServices]:
    """Yield the commands that store what `remember` adds. There are none if a watch has seen nothing new that day."""
    batch: list[SeenService] = []
    batch_bytes = 0
    for service in remember(seen, service_map, now_ms, under_test, nodes).values():
        if service == seen.get(service.name):
            continue
        size = len(pack(service))
        if batch and batch_bytes + size > _MAX_COMMAND_BYTES:
            yield RecordSeenServices(tuple(batch))
            batch = []
            batch_bytes = 0
        batch.append(service)
        batch_bytes += size
    if batch:
        yield RecordSeenServices(tuple(batch))


def _leads_to_other_server(link: ServiceLink) -> bool:
    """Return whether a link leads to another server that is up."""
    is_other_server = link.dependency not in (link.service, OWN_SERVICE)
    is_up = link.dependency_kind is not DependencyKind.NOT_LISTENING
    return is_other_server and is_up and _can_be_listed(link.dependency)


def _can_be_listed(name: str) -> bool:
    """Return whether a suite's file can have a name. Any user of a host may give a program an odd one."""
    return len(name) <= MAX_CELL_TEXT_LENGTH and name.isprintable()


def _unseen(earlier: SeenService, service_map: ServiceMap) -> SeenService:
    if earlier.name in service_map.other_names:
        return replace(earlier, is_gone=False)
    return earlier if earlier.is_gone else replace(earlier, is_gone=service_map.lacks(earlier.name))


def _seen_service(
    service: MappedService, links: Sequence[ServiceLink], earlier: SeenService | None, day: int
) -> SeenService:
    nodes = service.nodes
    on_first_node = (instance.container for instance in service.instances if instance.node == nodes[0])
    ports = {address.port for instance in service.instances for address in instance.addresses}
    return SeenService(
        name=service.name,
        kind=service.kind,
        nodes=nodes,
        seen_day=day,
        aliases=service.aliases[:_MAX_ALIASES],
        instance_count=len(service.instances),
        container=next(on_first_node, None) if service.kind is ServiceKind.COMPOSE else None,
        listens=service.listens,
        release=service.release or (None if earlier is None else earlier.release),
        links=_merge_links(() if earlier is None else earlier.links, links, day),
        bound_services=_bound_services(service, earlier),
        controller=service.controller,
        has_volumes=service.has_volumes,
        other_calls=() if earlier is None else earlier.other_calls,
        ports=tuple(sorted(ports)[:_MAX_PORTS]),
        unix_sockets=_unix_sockets(service, earlier),
        server_program=service.server_program,
    )


def _with_unseen_instances(service: SeenService, earlier: SeenService, missing_nodes: set[str]) -> SeenService:
    """Return a service with the instances, of its own and of its dependencies, that missing nodes may still have."""
    earlier_links = {link.dependency: link for link in earlier.links}
    links = []
    for link in service.links:
        known = earlier_links.get(link.dependency, link)
        if unseen := missing_nodes.intersection(known.server_nodes):
            nodes = tuple(sorted(unseen.union(link.server_nodes)))
            count = max(link.instance_count, known.instance_count)
            links.append(replace(link, server_nodes=nodes, instance_count=count))
        else:
            links.append(link)
    service = replace(service, links=tuple(links))
    if unseen := missing_nodes.intersection(earlier.nodes):
        # The node of `container` stays the first.
        nodes = (*service.nodes, *sorted(unseen))
        return replace(service, nodes=nodes, instance_count=max(service.instance_count, earlier.instance_count))
    return service


def _with_other_calls(service: SeenService, links: Iterable[ServiceLink]) -> SeenService:
    names = {*service.other_calls, *(link.dependency for link in links)} - {link.dependency for link in service.links}
    return replace(service, other_calls=tuple(sorted(names)[:MAX_SERVICE_DEPENDENCIES]))


def _unix_sockets(service: MappedService, earlier: SeenService | None) -> tuple[str, ...]:
    if service.kind is ServiceKind.WORKLOAD:  # The same path is another socket in each pod.
        return ()
    paths = sorted(path for instance in service.instances for path in instance.unix_sockets)
    latest = list(dict.fromkeys([*paths, *(() if earlier is None else earlier.unix_sockets)]))
    return tuple(sorted(latest[:_MAX_UNIX_SOCKETS]))


def _bound_services(service: MappedService, earlier: SeenService | None) -> tuple[str, ...]:
    """Return the latest answer of systemd. Unlike a link, a relation between units cannot be missed by a watch."""
    if service.bound_services is not None:
        return tuple(filter(_can_be_listed, service.bound_services))
    return earlier.bound_services if earlier is not None and service.kind is ServiceKind.UNIT else ()


def _merge_links(earlier_links: Iterable[SeenLink], links: Sequence[ServiceLink], day: int) -> tuple[SeenLink, ...]:
    known = {link.dependency: link for link in earlier_links}
    # A watch without a lookup knows a dependency only by its address, and one with a lookup by its name.
    names_by_address = {address: link.dependency for link in known.values() for address in _other_addresses(link)}
    links_by_name: dict[str, list[ServiceLink]] = defaultdict(list)
    host_names = {link.host_name for link in known.values() if link.host_name is not None}
    for link in links:
        name = names_by_address.get(link.dependency, link.dependency)
        if name in known or not _is_moved_by_fault(link, host_names):
            links_by_name[name].append(link)
    for name, same_links in links_by_name.items():
        known[name] = _merge_link(known.get(name), _seen_link(name, same_links, day))
    for named in list(known.values()):
        for address in _other_addresses(named):
            if (unnamed := known.pop(address, None)) is not None and named.dependency in known:
                known[named.dependency] = _merge_link(unnamed, known[named.dependency])
    latest = sorted(known.values(), key=lambda link: (-link.seen_day, link.dependency))[:MAX_SERVICE_DEPENDENCIES]
    return tuple(sorted(latest, key=lambda link: link.dependency))


def _is_moved_by_fault(link: ServiceLink, known_host_names: set[str]) -> bool:
    """Return whether a link seems to lead to the address that `address_change` has given one of some host names."""
    hosts = [ip_address(address.host) for address in link.addresses]
    has_moved_addresses = bool(hosts) and all(host in MOVED_NETWORKS[host.version] for host in hosts)
    # A watch that has missed the lookup does not know the name.
    return has_moved_addresses and not known_host_names.isdisjoint(link.host_names or known_host_names)


def _other_addresses(link: SeenLink) -> list[str]:
    """Return the addresses of a dependency that is known by its name."""
    return [] if link.dependency in link.addresses else list(link.addresses)


def _seen_link(name: str, links: Sequence[ServiceLink], day: int) -> SeenLink:
    main_link = max(links, key=lambda link: (link.protocol in ERROR_FAULTS, link.open_connections))
    addresses = sorted({str(address) for link in links for address in link.addresses}) if is_address(name) else []
    return SeenLink(
        dependency=name,
        node=min(main_link.nodes),
        seen_day=day,
        protocol=main_link.protocol,
        is_protocol_guessed=main_link.is_protocol_guessed,
        # A redirect covers all ports of a dependency.
        speaks_http=all(link.protocol == "http" for link in links),
        server_nodes=main_link.dependency_nodes,
        has_lasting_connections=any(link.has_lasting_connections for link in links),
        is_idle=all(link.is_idle for link in links),
        host_name=min((host_name for link in links for host_name in link.host_names), default=None),
        addresses=tuple(addresses[:_MAX_ADDRESSES]),
        is_quiet=all(link.is_quiet for link in links),
        is_encrypted=main_link.is_encrypted,
        instance_count=main_link.instance_count,
        instance_choice=main_link.instance_choice,
        name_server_count=max(link.name_server_count for link in links),
        cluster_host_name=main_link.cluster_host_name,
    )


def _merge_link(earlier: SeenLink | None, link: SeenLink) -> SeenLink:
    if earlier is None:
        return link
    was_observed = earlier.protocol is not None and not earlier.is_protocol_guessed
    protocol_source = earlier if link.protocol is None or (link.is_protocol_guessed and was_observed) else link
    addresses = [*link.addresses, *(address for address in earlier.addresses if address not in link.addresses)]
    return replace(
        link,
        protocol=protocol_source.protocol,
        is_protocol_guessed=protocol_source.is_protocol_guessed,
        speaks_http=protocol_source.speaks_http,
        has_lasting_connections=link.has_lasting_connections or earlier.has_lasting_connections,
        is_idle=link.is_idle and earlier.is_idle,
        is_quiet=link.is_quiet and (earlier.is_quiet or earlier.is_idle),
        is_encrypted=protocol_source.is_encrypted,
        instance_choice=link.instance_choice or earlier.instance_choice,
        name_server_count=link.name_server_count or earlier.name_server_count,
        host_name=link.host_name or earlier.host_name,
        cluster_host_name=link.cluster_host_name or earlier.cluster_host_name,
        addresses=tuple(sorted(addresses[:_MAX_ADDRESSES])),
    )


def host_of(address: str) -> str:
    """Return the host name or the IP address in HOST:PORT."""
    return address.rpartition(":")[0].strip("[]")


def _normal_host_name(name: str) -> str:
    return name.lower().removesuffix(".")


def _with_host_name(dependency: str, host_name: str) -> str:
    """Return NAME:PORT for a dependency that is known only as ADDRESS:PORT. Any other keeps its name."""
    try:
        ip_address(host_of(dependency))
    except ValueError:
        return dependency
    return f"{host_name}:{dependency.rpartition(':')[2]}"


def _with_named_links(service: SeenService, host_names: Mapping[str, str]) -> SeenService:
    """Return a service whose links to some addresses have host names. The links of one name and port become one."""
    links: dict[str, SeenLink] = {}
    for link in sorted(service.links, key=lambda link: link.seen_day):
        named = link
        if link.dependency in host_names:
            name = _with_host_name(link.dependency, host_names[link.dependency])
            named = replace(link, dependency=name)
        links[named.dependency] = _merge_link(links.get(named.dependency), named)
    return replace(service, links=tuple(links[name] for name in sorted(links)))


class SeenSystem:
    """The services that discovery has seen, with the lookups that planning needs."""

    def __init__(self, services: SeenServices) -> None:
        self.services = services
        self._namespace = ""
        self._given_host_names: dict[str, dict[str, str]] = {}
        """The `dnsNames` that have been applied, by service and dependency."""
        self._by_alias: dict[str, set[str]] = defaultdict(set)
        self._by_host: dict[str, set[str]] = defaultdict(set)
        self._callers: dict[str, set[str]] = defaultdict(set)
        self._by_plain_name: dict[str, set[str]] = defaultdict(set)
        self._bound_services = {name for service in services.values() for name in service.bound_services}
        for service in services.values():
            self._by_plain_name[sanitize_name(service.name)].add(service.name)
            for alias in service.aliases:
                self._by_alias[alias].add(service.name)
            for link in service.links:
                self._callers[link.dependency].add(service.name)
                for address in _other_addresses(link):
                    self._by_alias[address].add(link.dependency)
                if is_address(link.dependency):
                    for address in (link.dependency, *link.addresses):
                        self._by_host[host_of(address)].add(link.dependency)
                if link.host_name is not None:
                    self._by_host[link.host_name].add(link.dependency)

    def within(self, namespace: str) -> SeenSystem:
        """Return the system as a document with this `metadata.namespace` names it. "" stands for no namespace."""
        system = copy.copy(self)
        system._namespace = namespace
        return system

    def as_named_by(self, plan: SuitePlan) -> SeenSystem:
        """Return the system with the namespace and the `dnsNames` of a suite."""
        return self.within(plan.namespace).with_host_names(plan.services or ())

    def with_host_names(self, services: Iterable[ServiceSettings]) -> SeenSystem:
        """Return the system as if it had seen the host names that the settings of some services give.

        A fault on ADDRESS:PORT spares the other addresses of the name, so the service would seem to survive it.
        """
        given: dict[str, dict[str, str]] = {}
        for settings in services:
            service = self.full_name(settings.name)
            if settings.dns_names and service not in self._given_host_names:
                host_names = {key: _normal_host_name(name) for key, name in settings.dns_names.items()}
                given.setdefault(service, {}).update(host_names)
        if not given:
            return self
        renamed = {name: _with_named_links(self.services[name], given[name]) for name in given if name in self.services}
        system = SeenSystem({**self.services, **renamed}).within(self._namespace)
        system._given_host_names = self._given_host_names | given
        for service, host_names in system._given_host_names.items():
            for key, host_name in host_names.items():
                dependency = system.dependency_name(service, key)
                system._by_host[host_name].add(dependency)
                if is_address(key) and key != dependency:  # No watch may have seen the link.
                    system._by_alias[key].add(dependency)
                    system._by_host[host_of(key)].add(dependency)
        return system

    def dependency_name(self, service: str, name: str) -> str:
        """Return the full name of a dependency of a service, which is given by its own full name.

        An address stands for a host name only if this service calls it by that name. Another may dial it directly.
        """
        if not is_address(name):
            return self.full_name(name)
        links = self.links_of(service)
        if any(link.dependency == name for link in links):
            return name
        named = [link.dependency for link in links if name in link.addresses]
        if len(named) == 1:
            return named[0]
        host_name = self._given_host_names.get(service, {}).get(name)
        return name if host_name is None else _with_host_name(name, host_name)

    def full_link(self, service: str, dependency: str | None) -> tuple[str, str | None]:
        """Return the full names of a service and, if there is one, of its dependency."""
        service = self.full_name(service)
        return service, None if dependency is None else self.dependency_name(service, dependency)

    def full_name(self, name: str) -> str:
        """Return the name of the one service or dependency that a name or an alias stands for, or else that name.

        Within a namespace, a bare name is that of a workload there, unless only a host has a service of that name.
        """
        local_name = self._local_name(name)
        if local_name is not None and (self.knows(local_name) or name not in self.services):
            name = local_name
        matches = self._by_alias.get(name, ())
        return name if name in self.services or len(matches) != 1 else min(matches)

    def all_names(self, name: str) -> set[str]:
        """Return everything that a name may stand for, which is what an exclusion must cover. It may be a host."""
        local_name = self._local_name(name)
        local_names = set() if local_name is None else self.all_names(local_name)
        if name in self.services:
            return {name, *local_names}
        return {
            name,
            *local_names,
            *self._by_alias.get(name, ()),
            *self._by_host.get(_normal_host_name(name), ()),
            *self._by_plain_name.get(name, ()),
        }

    def names_of_address(self, address: str) -> set[str]:
        """Return the dependencies that any service has called at ADDRESS:PORT, and that address."""
        return {address, *self._by_alias.get(address, ())}

    def _local_name(self, name: str) -> str | None:
        return f"{self._namespace}/{name}" if self._namespace and is_name(name) else None

    def knows(self, name: str) -> bool:
        """Return whether a name stands for anything that was seen."""
        seen_names = (self.services, self._callers, self._bound_services)
        return any(each in names for each in self.all_names(name) for names in seen_names)

    def links_of(self, service: str) -> tuple[SeenLink, ...]:
        """Return the links that a service was seen to have."""
        return self.services[service].links if service in self.services else ()

    def bound_to(self, service: str) -> tuple[str, ...]:
        """Return the other services that systemd takes down with a restart of a service."""
        return self.services[service].bound_services if service in self.services else ()

    def callers_of(self, dependency: str) -> set[str]:
        """Return the services that were seen to call a dependency."""
        return self._callers.get(dependency, set())
