"""Find the host name of a server that a service calls, so that all its addresses count as one dependency.

A service with a pool, a cache or an entry in /etc/hosts makes no lookup that a watch could see. Its *candidates* are
then, in this order, the names that it is known to have used, the hosts in its environment and arguments, the only name
that was looked up for the address in its network namespace, and the names in its /etc/hosts. A candidate counts only
if it gives the dialed address when it is resolved as the service would do. The exception is a name that has moved on
and left open connections behind. All functions block.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from ipaddress import ip_address
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery import service_dns
from raftchaos.faults.discovery.deadline import map_within
from raftchaos.faults.discovery.lookup_observer import LookupObserver
from raftchaos.faults.discovery.name_history import NameHistory
from raftchaos.faults.discovery.service_dns import Resolution
from raftchaos.faults.machine.procfs import oldest_pid, read_command_line
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.parameters.network_parameters import is_dns_name
from raftchaos.faults.results.inventory import OWN_SERVICE, NodeInventory, OutboundCall

_TIMEOUT_SECONDS: Final = 2.5
_THREAD_COUNT: Final = 8
_MAX_CONFIGURED_HOSTS: Final = 32
_MAX_LISTED_ADDRESSES: Final = 16
"""The most addresses of a name that each of its calls reports. An object store may give new ones in every response."""
_MAX_ENVIRONMENT_BYTES: Final = 128 * 1024
_HOST_SETTING: Final = re.compile(r"[\w.-]*host(?:name)?=([\w.-]+)", re.ASCII | re.IGNORECASE)
_URL: Final = re.compile(r"[\w.:=+-]++(?<=:)//(?:[^@/?#]*+@)?(?P<servers>[\w.:,-]++)(?:[/?;][^@]*)?", re.ASCII)
"""A URL in which no part of a password can be taken for the host, because its only @ precedes that."""
_SERVER_LIST: Final = re.compile(r"(?:[\w.-]+=)?(?P<servers>[\w.-]+:\d+(?:,[\w.-]+:\d+)*)", re.ASCII)


class ServiceView(NamedTuple):
    """The sources of host names that one service has."""

    resolve: Callable[[str], Resolution | None]
    configured_hosts: Sequence[str]
    static_names: Callable[[str], Sequence[str]]
    """Returns the names of an IP address in its /etc/hosts."""


def name_servers(
    inventory: NodeInventory, caller_pids: Mapping[OutboundCall, int], lookups: LookupObserver, history: NameHistory
) -> tuple[OutboundCall, ...]:
    """Return the calls of a watch with the names of their servers, and all addresses of those names.

    Args:
        caller_pids: A process that holds a connection of each call, if one does.
    """
    inner_hosts = {host for namespace in inventory.namespaces for host in namespace.addresses}
    inner_hosts |= {translation.address.host for translation in inventory.translations}
    named: dict[OutboundCall, OutboundCall] = {}
    unnamed: dict[tuple[int, str], list[OutboundCall]] = defaultdict(list)
    for call in inventory.calls:
        if call.destination.is_loopback or call.service == OWN_SERVICE:
            continue
        is_inner = call.destination.host in inner_hosts
        if call.host_name is not None:
            hosts = lookups.hosts_of(call.namespace, call.host_name)
            named[call] = _with_addresses(call, call.host_name, hosts, None if is_inner else history)
        elif call.service is not None and not is_inner:
            unnamed[call.namespace, call.service].append(call)
    pids_by_service = {(service.namespace, service.name): service.pids for service in inventory.services}
    resolutions: dict[tuple[int, service_dns.ResolverSettings, str], Resolution | None] = {}

    def name_calls_of(service: tuple[int, str]) -> dict[OutboundCall, OutboundCall]:
        calls = unnamed[service]
        holders = [caller_pids[call] for call in calls if call in caller_pids]
        pid = holders[0] if holders else service_dns.choose_process(pids_by_service[service])
        if pid is None:
            return {}
        namespace, _ = service
        # A worker may have overwritten its environment and arguments with its title.
        pids = {pid, oldest_pid(pids_by_service[service])}
        view = _read_view(pid, pids, namespace, {call.destination.port for call in calls}, resolutions)
        completed = {}
        for call in calls:
            looked_up = list(lookups.lookups_of(namespace, call.destination.host))
            used_names = history.names_of(namespace, call.destination, call.service)
            if found := infer_name(call, view, used_names, looked_up):
                inferred = replace(call, inferred_host_name=found.name)
                completed[call] = _with_addresses(inferred, found.name, map(str, found.addresses), history)
        return completed

    for completed in map_within(_TIMEOUT_SECONDS, name_calls_of, unnamed, thread_count=_THREAD_COUNT).values():
        named |= completed
    return _with_name_server_counts([named.get(call, call) for call in inventory.calls], pids_by_service)


def _with_name_server_counts(
    calls: Sequence[OutboundCall], pids_by_service: Mapping[tuple[int, str], Sequence[int]]
) -> tuple[OutboundCall, ...]:
    """Return the calls. Those that followed a lookup get the number of their client's name servers."""

    def count_name_servers(service: tuple[int, str]) -> int:
        pid = service_dns.choose_process(pids_by_service.get(service, ()))
        return 0 if pid is None else len(service_dns.read_name_servers(pid))

    clients = {call: (call.namespace, call.service) for call in calls if call.host_name and call.service}
    counts = map_within(_TIMEOUT_SECONDS, count_name_servers, set(clients.values()), thread_count=_THREAD_COUNT)
    return tuple(
        replace(call, name_server_count=counts.get(clients[call], 0)) if call in clients else call for call in calls
    )


def infer_name(
    call: OutboundCall, view: ServiceView, used_names: Sequence[str], looked_up: Sequence[str]
) -> Resolution | None:
    """Return the name by which a service knows a server although no lookup of its own was seen, or None.

    Args:
        used_names: The names by which it has called the address before, the latest first.
        looked_up: The names that have given the address to any program of its network namespace during the watch.
    """
    candidates = [*used_names, *view.configured_hosts]
    if call.new_connections and len(looked_up) == 1:
        candidates += looked_up
    candidates += view.static_names(call.destination.host)
    dialed = ip_address(call.destination.host)
    for candidate in candidates:
        resolution = view.resolve(candidate)
        if resolution is not None and dialed in resolution.addresses:
            return resolution
    # A fault finds a former address only by its open connections.
    if used_names and call.has_lasting_connections:
        return view.resolve(used_names[0])
    return None


def configured_hosts(settings: Iterable[str], ports: Iterable[int]) -> list[str]:
    """Return the host names in some environment variables or arguments.

    Each is going to be sent to a name server, so nothing counts that might be a secret: only the host of a URL, the
    value of a setting whose name ends in "host", and HOST:PORT with one of the ports.
    """
    port_texts = set(map(str, ports))
    hosts = [host.lower() for setting in settings for host in _hosts_in(setting, port_texts) if is_dns_name(host)]
    return list(dict.fromkeys(hosts))[:_MAX_CONFIGURED_HOSTS]


def _hosts_in(setting: str, ports: set[str]) -> Iterator[str]:
    if host_setting := _HOST_SETTING.fullmatch(setting):
        yield host_setting[1]
    elif match := _URL.fullmatch(setting) or _SERVER_LIST.fullmatch(setting):
        for server in match["servers"].split(","):
            host, _, port = server.partition(":")
            if not port or port in ports:
                yield host


def _read_view(
    pid: int,
    configured_pids: Iterable[int],
    namespace: int,
    ports: Iterable[int],
    resolutions: dict[tuple[int, service_dns.ResolverSettings, str], Resolution | None],
) -> ServiceView:
    """Return the view of a process. Services with the same name servers share their answers in `resolutions`."""
    resolver = service_dns.ProcessResolver.of(pid, NetNamespace(namespace, f"/proc/{pid}/ns/net"))

    @cache
    def resolve(name: str) -> Resolution | None:
        if static := resolver.look_up_in_hosts_file(name):
            return static
        key = (namespace, resolver.settings, name)
        if key not in resolutions:
            resolutions[key] = resolver.look_up_in_dns(name)
        return resolutions[key]

    settings = [
        text for each in sorted(configured_pids) for text in (*_read_environment(each), *read_command_line(each))
    ]
    return ServiceView(resolve, configured_hosts(settings, ports), resolver.static_names)


def _read_environment(pid: int) -> list[str]:
    try:
        with open(f"/proc/{pid}/environ", "rb") as file:
            *variables, _unfinished = file.read(_MAX_ENVIRONMENT_BYTES).decode(errors="replace").split("\0")
    except OSError:
        return []
    return sorted(variables)


def _with_addresses(call: OutboundCall, name: str, hosts: Iterable[str], history: NameHistory | None) -> OutboundCall:
    """Return a call with the addresses of its server's name, and record them if there is a history."""
    addresses = sorted(TcpAddress(host, call.destination.port) for host in hosts)
    if history is not None:
        history.record(call.namespace, name, [*addresses, call.destination], call.service)
    others = [address for address in addresses if address != call.destination]
    return replace(call, other_addresses=tuple(others[:_MAX_LISTED_ADDRESSES]))
