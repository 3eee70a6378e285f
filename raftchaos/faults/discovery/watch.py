"""Watch for some seconds which service of this node connects to which address.

Open connections come from the socket tables, and new ones from the kernel's tracepoint. Without the right to trace,
the tables are sampled instead. A short connection then shows only while it is in TIME_WAIT, and without its process.
"""

import contextlib
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common.network.socket_table import ClientSocket, read_socket_table
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery.connection_use import LASTING_SECONDS, is_idle, is_quiet, list_connections
from raftchaos.faults.discovery.containers import ContainerReader
from raftchaos.faults.discovery.inventory import NamespaceSnapshot, NodeReader, ServiceProcess, add_sockets
from raftchaos.faults.discovery.lookup_observer import LookupObserver
from raftchaos.faults.discovery.name_history import NODE_HISTORY
from raftchaos.faults.discovery.naming import ServiceName, program_name
from raftchaos.faults.discovery.protocol_observer import CallConnections, ProtocolObserver, received_protocols
from raftchaos.faults.discovery.releases import find_releases
from raftchaos.faults.discovery.server_names import name_servers
from raftchaos.faults.discovery.sidecars import find_sidecar
from raftchaos.faults.discovery.tracepoint import (
    Connected,
    ConnectionTrace,
    EnteredNamespace,
    Executed,
    Forked,
    TraceEvent,
)
from raftchaos.faults.discovery.truncation import truncate_inventory
from raftchaos.faults.discovery.units import find_bound_services
from raftchaos.faults.discovery.unix_sockets import paths_held_by, read_socket_paths
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.results.inventory import (
    OWN_SERVICE,
    DiscoveryGap,
    DiscoveryGapKind,
    LocalService,
    NodeInventory,
    OutboundCall,
    WireProtocol,
)

MAX_CALLS: Final = 4096
"""The maximum number of pairs of a client and a destination in an inventory."""
_MAX_REMEMBERED_PROCESSES: Final = 16_384
_STOP_CHECK_SECONDS: Final = 0.5
_MIN_TRACE_PAUSE_SECONDS: Final = 0.02
_MIN_SAMPLE_PAUSE_SECONDS: Final = 0.25
# Each pause is long enough to keep the watch below these shares of one processor.
_MAX_TRACE_CPU_SHARE: Final = 0.1
_MAX_SAMPLE_CPU_SHARE: Final = 0.01


class _Call(NamedTuple):
    namespace: int
    service: ServiceName | None
    destination: TcpAddress


class _Origin(NamedTuple):
    """What the trace has said about a process. None means that a property is still that of the ancestor."""

    ancestor: int
    """The nearest process, itself or above it, that existed before the watch."""
    process_name: str | None = None
    namespace: int | None = None


def watch_node(
    seconds: float, containers: ContainerReader | None = None, stop: threading.Event | None = None
) -> NodeInventory:
    """Block for some seconds, and return this node's inventory with its open connections and those of that time.

    Args:
        containers: The source of the containers' names. By default, it is the container engine.
        stop: An event that ends the watch early.

    Raises:
        HostEnvironmentError: This is not Linux.
    """
    return truncate_inventory(_Watch(containers or ContainerReader(), seconds, stop or threading.Event()).run())


class _Watch:
    def __init__(self, containers: ContainerReader, seconds: float, stop: threading.Event) -> None:
        self._containers = containers
        self._reader = NodeReader(containers.read())
        self._seconds = seconds
        self._stop = stop
        self._deadline = time.monotonic() + seconds
        self._new_connections = Counter[_Call]()
        self._gaps: list[DiscoveryGap] = []
        self._is_truncated = False
        self._observed: list[NetNamespace] = []
        self._sidecar_pids: set[int] = set()
        """The sidecars of meshes, whose calls only repeat those of their pods' programs."""
        self._earlier_sockets: dict[int, set[int]] | None = None
        """The inodes of the connections that were open `LASTING_SECONDS` before the end, by their namespace."""

    def run(self) -> NodeInventory:
        self._observed = self._find_namespaces() if self._seconds else []
        for sidecar in filter(None, map(find_sidecar, self._observed)):
            self._sidecar_pids |= sidecar.pids
        with (
            contextlib.closing(ProtocolObserver(self._observed)) as observer,
            LookupObserver(self._observed) as lookups,
        ):
            trace = self._start_trace() if self._seconds else None
            self._deadline = time.monotonic() + self._seconds
            if trace is None:
                with observer.observing():
                    namespaces = self._sample_tables()
            else:
                with contextlib.closing(trace), observer.observing():
                    self._follow(trace)
                namespaces = self._snapshot()
        return self._to_inventory(namespaces, observer, lookups)

    def _find_namespaces(self) -> list[NetNamespace]:
        return [
            NetNamespace(inode, f"/proc/{min(namespace.processes)}/ns/net")
            for inode, namespace in self._reader.read_namespaces().items()
            if namespace.processes
        ]

    def _start_trace(self) -> ConnectionTrace | None:
        try:
            return ConnectionTrace()
        except OSError as error:
            reason = "tracing them needs root" if isinstance(error, PermissionError) else f"tracing failed: {error}"
            self._gaps.append(DiscoveryGap(DiscoveryGapKind.NO_TRACING, (reason,)))
            return None

    def _follow(self, trace: ConnectionTrace) -> None:
        clients = _ClientTracker(self._reader)
        while True:
            self._note_earlier_sockets()
            is_last_round = self._is_over()
            cpu_before = time.thread_time()
            for event in trace.read(min(_STOP_CHECK_SECONDS, self._remaining_seconds())):
                if (call := clients.apply(event)) and event.pid not in self._sidecar_pids:
                    self._count(call)
            if is_last_round:
                break
            self._pause(max(_MIN_TRACE_PAUSE_SECONDS, (time.thread_time() - cpu_before) / _MAX_TRACE_CPU_SHARE))
        self._is_truncated |= trace.has_lost_events

    def _sample_tables(self) -> dict[int, NamespaceSnapshot]:
        """Count the connections that appear between snapshots, and return the last snapshot."""
        previous_sockets = None
        while True:
            self._note_earlier_sockets()
            cpu_before = time.thread_time()
            namespaces = self._snapshot()
            current_sockets = set()
            for inode, namespace in namespaces.items():
                for client in namespace.table.clients:
                    key = (inode, client.source, client.destination)
                    current_sockets.add(key)
                    if previous_sockets is not None and key not in previous_sockets:
                        self._count(_Call(inode, _owner(namespace, client.inode), client.destination))
            if self._is_over():
                return namespaces
            previous_sockets = current_sockets
            self._pause(max(_MIN_SAMPLE_PAUSE_SECONDS, (time.thread_time() - cpu_before) / _MAX_SAMPLE_CPU_SHARE))

    def _note_earlier_sockets(self) -> None:
        if self._earlier_sockets is None and self._remaining_seconds() <= LASTING_SECONDS:
            self._earlier_sockets = {
                namespace: {connection.inode for connection in connections}
                for namespace, connections in list_connections(self._observed).items()
            }

    def _is_brief(self, namespace: int, client: ClientSocket) -> bool:
        earlier_sockets = (self._earlier_sockets or {}).get(namespace)
        return earlier_sockets is not None and client.inode not in earlier_sockets

    def _snapshot(self) -> dict[int, NamespaceSnapshot]:
        self._reader.update_containers(self._containers.read())
        namespaces = self._reader.read_namespaces()
        for namespace in namespaces.values():
            add_sockets(namespace, with_clients=True)
            repeated = {inode for inode, owner in namespace.owners.items() if owner.pid in self._sidecar_pids}
            namespace.table.clients[:] = [client for client in namespace.table.clients if client.inode not in repeated]
        return namespaces

    def _count(self, call: _Call) -> None:
        if call in self._new_connections or len(self._new_connections) < MAX_CALLS:
            self._new_connections[call] += 1
        else:
            self._is_truncated = True

    def _remaining_seconds(self) -> float:
        return max(0.0, self._deadline - time.monotonic())

    def _is_over(self) -> bool:
        return self._stop.is_set() or not self._remaining_seconds()

    def _pause(self, seconds: float) -> None:
        self._stop.wait(min(seconds, self._remaining_seconds()))

    def _to_inventory(
        self, namespaces: Mapping[int, NamespaceSnapshot], observer: ProtocolObserver, lookups: LookupObserver
    ) -> NodeInventory:
        inventory = self._reader.to_inventory(namespaces)
        open_connections = Counter[_Call]()
        brief_connections = Counter[_Call]()
        idle_connections = Counter[_Call]()
        quiet_connections = Counter[_Call]()
        sockets = [each for connections in list_connections(self._observed).values() for each in connections]
        idle_sockets = {each.inode for each in sockets if is_idle(each, self._seconds)}
        quiet_sockets = {each.inode for each in sockets if is_quiet(each, self._seconds)}
        open_ports: dict[_Call, set[int]] = defaultdict(set)
        holders: dict[_Call, int] = {}
        for inode, namespace in namespaces.items():
            for client in _open_clients(namespace):
                call = _Call(inode, _owner(namespace, client.inode), client.destination)
                open_connections[call] += 1
                brief_connections[call] += self._is_brief(inode, client)
                idle_connections[call] += client.inode in idle_sockets
                quiet_connections[call] += client.inode in quiet_sockets
                open_ports[call].add(client.source_port)
                if owner := namespace.owners.get(client.inode):
                    holders[call] = owner.pid
        # Any other namespace belongs to another node, or to a container that is gone.
        busiest_first = (open_connections + self._new_connections).most_common()
        own_calls = [call for call, _ in busiest_first if call.namespace in namespaces]
        if self._is_truncated or len(own_calls) > MAX_CALLS:
            self._gaps.append(DiscoveryGap(DiscoveryGapKind.TRUNCATED))
        protocols = _find_protocols(
            {call: CallConnections(open_ports[call], self._new_connections[call]) for call in own_calls}, observer
        )
        host_names = _find_host_names(own_calls, self._new_connections, lookups)
        services = {(service.namespace, service.name): service for service in inventory.services}
        calls = []
        caller_pids = {}
        for call in own_calls[:MAX_CALLS]:
            if call.service is not None and (call.namespace, call.service.name) not in services:
                if call.service.kind.is_containerized:  # It is gone, and another may have its namespace's inode.
                    continue
                services[call.namespace, call.service.name] = _exited_service(call.service, call.namespace)
            calls.append(
                OutboundCall(
                    service=call.service.name if call.service else None,
                    namespace=call.namespace,
                    destination=call.destination,
                    open_connections=open_connections[call],
                    new_connections=self._new_connections[call],
                    brief_connections=brief_connections[call],
                    idle_connections=idle_connections[call],
                    quiet_connections=quiet_connections[call],
                    protocols=tuple(sorted(protocols[call])),
                    host_name=host_names.get(call),
                )
            )
            if call in holders:
                caller_pids[calls[-1]] = holders[call]
        inventory = replace(
            inventory,
            services=_with_details(services.values(), calls, self._containers.read_images()),
            calls=tuple(calls),
            watched_seconds=self._seconds - self._remaining_seconds(),
            gaps=(*inventory.gaps, *self._gaps),
        )
        return replace(inventory, calls=name_servers(inventory, caller_pids, lookups, NODE_HISTORY))


class _ClientTracker:
    """Finds the service of a process that has connected, even if the process has exited by now."""

    def __init__(self, reader: NodeReader) -> None:
        self._reader = reader
        self._processes: dict[int, ServiceProcess | None] = {}
        self._origins: dict[int, _Origin] = {}

    def apply(self, event: TraceEvent) -> _Call | None:
        """Take note of an event. Return the call if it is a connection whose network namespace is known."""
        origin = self._origins.get(event.pid) or _Origin(event.pid)
        match event:
            case Connected():
                return self._identify(event, origin)
            case Forked():
                origin = self._origins.get(event.parent) or _Origin(event.parent)
            case Executed():
                origin = origin._replace(process_name=event.process_name)
            case EnteredNamespace():
                origin = origin._replace(namespace=event.namespace)
        self._processes.pop(event.pid, None)
        self._origins[event.pid] = origin
        if len(self._origins) > _MAX_REMEMBERED_PROCESSES:
            oldest_pid = next(iter(self._origins))
            del self._origins[oldest_pid]
            self._processes.pop(oldest_pid, None)
        return None

    def _identify(self, event: Connected, origin: _Origin) -> _Call | None:
        if process := self._process(event.pid):
            return _Call(process.namespace, process.service, event.destination)
        ancestor = self._process(origin.ancestor)
        if ancestor is None or origin.namespace not in (None, ancestor.namespace):
            return None if origin.namespace is None else _Call(origin.namespace, None, event.destination)
        service = ancestor.service
        if origin.process_name is not None:
            service = self._reader.name(program_name(origin.process_name), ancestor.cgroups)
        return _Call(ancestor.namespace, service, event.destination)

    def _process(self, pid: int) -> ServiceProcess | None:
        if pid not in self._processes:
            self._processes[pid] = self._reader.read_process(pid)
        return self._processes[pid]


def _find_protocols(
    connections: Mapping[_Call, CallConnections], observer: ProtocolObserver
) -> dict[_Call, set[WireProtocol]]:
    clients_by_server = defaultdict(list)
    for call, client in connections.items():
        clients_by_server[call.namespace, call.destination].append(client)
    protocols = {}
    for call, client in connections.items():
        protocols_by_port = observer.protocols_by_port(call.namespace, call.destination)
        all_clients = clients_by_server[call.namespace, call.destination]
        protocols[call] = received_protocols(client, all_clients, protocols_by_port)
    return protocols


def _with_details(
    services: Collection[LocalService], calls: Iterable[OutboundCall], images: Mapping[str, Sequence[str]]
) -> tuple[LocalService, ...]:
    """Add what only a watch reads to the services that listen or call, since only those appear in the map."""
    clients = {(call.namespace, call.service) for call in calls}

    def is_mapped(service: LocalService) -> bool:
        return bool(service.pids and (service.listeners or (service.namespace, service.name) in clients))

    mapped = [service for service in services if is_mapped(service) and service.name != OWN_SERVICE]
    releases = find_releases(mapped, images)
    bound = find_bound_services(mapped)
    paths_by_namespace: dict[int, dict[int, str]] = {}
    completed = []
    for service in services:
        paths: tuple[str, ...] = ()
        if is_mapped(service):
            if service.namespace not in paths_by_namespace:
                namespace = NetNamespace(service.namespace, f"/proc/{service.pids[0]}/ns/net")
                paths_by_namespace[service.namespace] = read_socket_paths(namespace)
            paths = paths_held_by(service.pids, paths_by_namespace[service.namespace])
        completed.append(
            replace(service, unix_sockets=paths, releases=releases.get(service, ()), bound_services=bound.get(service))
        )
    return tuple(completed)


def _find_host_names(
    calls: Sequence[_Call], new_connections: Mapping[_Call, int], lookups: LookupObserver
) -> dict[_Call, str]:
    """Return the names that the clients of calls have looked up.

    A response shows only its namespace. It is attributed to a client if no other of that namespace has opened a
    connection to the address during the watch. raftchaos connects to its peers, but looks up a name only once for each.
    """
    clients_by_host = defaultdict(set)
    own_connections = Counter[tuple[int, str]]()
    new_calls = [call for call in calls if new_connections.get(call)]
    for call in new_calls:
        if call.service is not None and call.service.name == OWN_SERVICE:
            own_connections[call.namespace, call.destination.host] += new_connections[call]
        else:
            clients_by_host[call.namespace, call.destination.host].add(call.service)
    host_names = {}
    for call in new_calls:
        host = (call.namespace, call.destination.host)
        for name, count in lookups.lookups_of(*host).most_common(1):
            if clients_by_host[host] == {call.service} and count > own_connections[host]:
                host_names[call] = name
    return host_names


def _open_clients(namespace: NamespaceSnapshot) -> list[ClientSocket]:
    """Return the open connections of a snapshot, without those that were closed before their process was found.

    Only a second reading of the table tells these from the connections of a process that cannot be seen.
    """
    clients = [client for client in namespace.table.clients if client.is_open]
    if all(client.inode in namespace.owners for client in clients):
        return clients
    for pid in namespace.processes:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The process has exited.
            current = set(read_socket_table(pid, with_clients=True).clients)
            return [client for client in clients if client.inode in namespace.owners or client in current]
    return clients


def _owner(namespace: NamespaceSnapshot, socket_inode: int) -> ServiceName | None:
    process = namespace.owners.get(socket_inode)
    return process.service if process else None


def _exited_service(service: ServiceName, namespace: int) -> LocalService:
    return LocalService(name=service.name, kind=service.kind, aliases=service.aliases, namespace=namespace)
