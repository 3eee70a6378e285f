"""Read the inventory of this node from /proc. All functions are blocking.

A node consists of the peer's network namespace and those of all containers. If the peer shares the namespace of PID 1,
it stands for the whole machine, and also has every other namespace in which no peer runs.

Any user can bind a socket to an address of another host, or give that address to a network namespace of their own. Such
claims are dropped here, so that neither a fault nor the service map ever sees them.
"""

import contextlib
import os
import pwd
import re
from collections import defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import ip_address
from typing import Final

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.network import socket_table as sockets
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.network.well_known_services import service_for_server
from raftchaos.common.system import portability
from raftchaos.faults.discovery.link_protocol import PRODUCTS_BY_POOLER
from raftchaos.faults.discovery.naming import (
    NO_CONTAINERS,
    CgroupMembership,
    ContainerCatalog,
    ServiceName,
    name_service,
    parse_cgroups,
    program_name,
)
from raftchaos.faults.machine.procfs import read_command_line
from raftchaos.faults.results.inventory import (
    OWN_SERVICE,
    DiscoveryGap,
    DiscoveryGapKind,
    LocalNamespace,
    LocalService,
    NodeInventory,
    RelatedProcesses,
    ServiceKind,
    ServiceListener,
)

_STATUS: Final = re.compile(
    r"Name:\t(?P<name>[^\n]*).*?\nPPid:\t(?P<parent>\d+).*?\nUid:\t(?P<real_user>\d+)\t(?P<effective_user>\d+)",
    re.DOTALL,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceProcess:
    """A process, with the service to which it belongs."""

    pid: int
    parent: int
    user_id: int
    real_user_id: int
    """The user who runs the process, even if its program has the set-user-ID bit."""
    namespace: int
    cgroups: CgroupMembership
    service: ServiceName
    program: str
    product: str | None
    """The well-known server that the program is."""
    is_peer: bool


@dataclass(slots=True)
class NamespaceSnapshot:
    """The processes and sockets of a network namespace at one time."""

    processes: dict[int, ServiceProcess] = field(default_factory=dict)
    addresses: tuple[str, ...] = ()
    table: sockets.SocketTable = field(default_factory=lambda: sockets.SocketTable({}, []))
    owners: dict[int, ServiceProcess] = field(default_factory=dict)
    """The process of each socket of the table, by inode, as far as it is visible."""

    def has_address(self, address: TcpAddress) -> bool:
        """Return whether connections to an address can arrive in this namespace."""
        return address.is_wildcard or address.is_loopback or address.host in self.addresses


def read_inventory(containers: ContainerCatalog = NO_CONTAINERS) -> NodeInventory:
    """Return the services of this node, without their connections.

    Raises:
        HostEnvironmentError: This is not Linux.
    """
    reader = NodeReader(containers)
    namespaces = reader.read_namespaces()
    for namespace in namespaces.values():
        add_sockets(namespace, with_clients=False)
    return reader.to_inventory(namespaces)


class NodeReader:
    """Reads and names the processes of this node, and remembers whose processes it may not inspect."""

    def __init__(self, containers: ContainerCatalog) -> None:
        """Create the reader. Raises HostEnvironmentError if this is not Linux."""
        if not portability.IS_LINUX:
            raise HostEnvironmentError(
                "services can be discovered only on Linux",
                hint="ask a cluster of Linux hosts instead, after `raftchaos login`",
            )
        self._containers = containers
        self._own_cgroups = parse_cgroups(_read_text("/proc/self/cgroup"))
        self._hidden_user_ids: set[int] = set()
        self.own_namespace = os.stat("/proc/self/ns/net").st_ino

    def update_containers(self, containers: ContainerCatalog) -> None:
        """Use a newer catalog, but remember the addresses of the containers that have ended."""
        networks = sorted({*self._containers.networks, *containers.networks})
        self._containers = replace(containers, networks=tuple(networks))

    def name(self, program: str, cgroups: CgroupMembership) -> ServiceName:
        """Return the service of a program that runs in these cgroups."""
        return name_service(program, cgroups, self._own_cgroups, self._containers)

    def read_process(self, pid: int) -> ServiceProcess | None:
        """Return a process, or None if it is gone, hidden from this user, or a kernel thread."""
        argv = read_command_line(pid)
        if not argv:
            return None
        try:
            status = _STATUS.match(_read_text(f"/proc/{pid}/status"))
            cgroups = parse_cgroups(_read_text(f"/proc/{pid}/cgroup"))
        except OSError:
            return None
        if status is None:
            return None
        process_name = status["name"]
        user_id = int(status["effective_user"])
        program = program_name(process_name, argv)
        try:
            namespace = os.stat(f"/proc/{pid}/ns/net").st_ino
        except OSError as error:
            # The kernel also denies access to a process that has just exited, and to the sandboxes of raftchaos.
            if isinstance(error, PermissionError) and program != OWN_SERVICE and read_command_line(pid):
                self._hidden_user_ids.add(user_id)
            return None
        return ServiceProcess(
            pid=pid,
            parent=int(status["parent"]),
            user_id=user_id,
            real_user_id=int(status["real_user"]),
            namespace=namespace,
            cgroups=cgroups,
            service=self.name(program, cgroups),
            program=program,
            product=PRODUCTS_BY_POOLER.get(program)
            or service_for_server([program.lower(), process_name.lower()], argv),
            is_peer=program == OWN_SERVICE and "peer" in argv,
        )

    def read_namespaces(self) -> dict[int, NamespaceSnapshot]:
        """Return the network namespaces of this node by inode, with their processes but without sockets."""
        namespaces: dict[int, NamespaceSnapshot] = defaultdict(NamespaceSnapshot)
        for name in os.listdir("/proc"):
            if name.isdigit() and (process := self.read_process(int(name))):
                namespaces[process.namespace].processes[process.pid] = process
        stands_for_machine = 1 in namespaces[self.own_namespace].processes
        own_namespaces = {}
        for inode, namespace in namespaces.items():
            processes = namespace.processes.values()
            has_peer = any(process.is_peer for process in processes)
            has_container = any(self._is_in_other_container(process) for process in processes)
            if inode == self.own_namespace or (not has_peer and (has_container or stands_for_machine)):
                own_namespaces[inode] = namespace
        return own_namespaces

    def to_inventory(self, namespaces: Mapping[int, NamespaceSnapshot]) -> NodeInventory:
        """Group the processes of the namespaces into services."""
        services = []
        described_namespaces = []
        starters = find_starters(
            process for namespace in namespaces.values() for process in namespace.processes.values()
        )
        for inode, namespace in namespaces.items():
            services += _group_into_services(namespace, starters)
            listeners = namespace.table.listeners
            unowned = {listeners[socket_inode] for socket_inode in listeners.keys() - namespace.owners.keys()}
            described_namespaces.append(
                LocalNamespace(
                    inode=inode,
                    is_host=inode == self.own_namespace,
                    addresses=tuple(host for host in namespace.addresses if not ip_address(host).is_link_local),
                    unowned_listeners=tuple(sorted(unowned)),
                )
            )
        # A translation without a name is a published port, whose address the owner of the container has chosen.
        translations = tuple(
            translation
            for translation in self._containers.translations
            if translation.name is not None or namespaces[self.own_namespace].has_address(translation.address)
        )
        gaps = list(self._containers.gaps)
        if self._hidden_user_ids or not os.access("/proc/1/status", os.R_OK):  # hidepid hides even the users.
            user_names = tuple(sorted(map(_user_name, self._hidden_user_ids)))
            gaps.append(DiscoveryGap(DiscoveryGapKind.HIDDEN_USERS, user_names))
        return NodeInventory(
            boot_id=_read_text("/proc/sys/kernel/random/boot_id").strip(),
            services=tuple(sorted(services, key=lambda service: (service.name, service.namespace))),
            namespaces=tuple(described_namespaces),
            translations=translations,
            container_networks=self._containers.networks,
            gaps=tuple(gaps),
        )

    def _is_in_other_container(self, process: ServiceProcess) -> bool:
        return process.cgroups.container_id not in (None, self._own_cgroups.container_id)


def add_sockets(namespace: NamespaceSnapshot, *, with_clients: bool) -> None:
    """Read the addresses and sockets of a namespace into its snapshot. One without live processes gets none.

    The namespace of an ordinary user gets no address but loopback, because nothing shows that others can reach it.
    """
    for pid in namespace.processes:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):  # It has exited.
            if not sockets.is_in_namespace_of_ordinary_user(pid):
                namespace.addresses = sockets.read_addresses(pid)
            table = sockets.read_socket_table(pid, with_clients=with_clients)
            listeners = {inode: address for inode, address in table.listeners.items() if namespace.has_address(address)}
            namespace.table = replace(table, listeners=listeners)
            break
    inodes = [*namespace.table.listeners, *(client.inode for client in namespace.table.clients if client.inode)]
    # PID 1 comes last, because systemd keeps a copy of each socket that it has passed to a service.
    pids = sorted(namespace.processes, reverse=True)
    namespace.owners = {inode: namespace.processes[pid] for inode, pid in sockets.find_owners(inodes, pids).items()}


def find_starters(processes: Iterable[ServiceProcess]) -> dict[int, int | None]:
    """Return the user who has started each process, by PID, or None for the system's units and containers.

    A process that a process of the same name has started counts as started by the same user, as a server's workers do.
    """
    by_pid = {process.pid: process for process in processes}
    starters: dict[int, int | None] = {}
    for process in by_pid.values():
        lineage = set()
        first = process
        while first.pid not in starters and first.pid not in lineage:  # A reused PID can make a cycle.
            lineage.add(first.pid)
            parent = by_pid.get(first.parent)
            if parent is not None and parent.service == first.service and first.service.kind is ServiceKind.PROGRAM:
                first = parent
        own_starter = first.real_user_id if first.service.kind is ServiceKind.PROGRAM else first.cgroups.manager
        starters |= dict.fromkeys(lineage, starters.get(first.pid, own_starter))
    return starters


def _group_into_services(namespace: NamespaceSnapshot, starters: Mapping[int, int | None]) -> list[LocalService]:
    processes_by_name = defaultdict(list)
    for process in namespace.processes.values():
        processes_by_name[process.service.name].append(process)
    listeners_by_name = defaultdict(set)
    listening_pids = set()
    for inode, address in namespace.table.listeners.items():
        if owner := namespace.owners.get(inode):
            listeners_by_name[owner.service.name].add(ServiceListener(address, owner.product))
            listening_pids.add(owner.pid)
    return [
        _describe_service(
            processes,
            listeners_by_name[name],
            _group_by_starter(processes, starters, listening_pids),
            {process.program for process in processes if process.pid in listening_pids},
        )
        for name, processes in processes_by_name.items()
    ]


def _group_by_starter(
    processes: Iterable[ServiceProcess], starters: Mapping[int, int | None], listening_pids: Container[int]
) -> tuple[RelatedProcesses, ...]:
    processes_by_starter = defaultdict(list)
    for process in processes:
        processes_by_starter[starters[process.pid]].append(process)
    return tuple(
        RelatedProcesses(
            starter=starter,
            user_ids=tuple(sorted({process.real_user_id for process in related})),
            pid=min(process.pid for process in related),
            listens=any(process.pid in listening_pids for process in related),
        )
        for starter, related in processes_by_starter.items()
    )


def _describe_service(
    processes: Sequence[ServiceProcess],
    listeners: Iterable[ServiceListener],
    programs: tuple[RelatedProcesses, ...],
    server_programs: set[str],
) -> LocalService:
    # A unit or a container keeps its aliases even if a program has the same name.
    first = min(processes, key=lambda process: process.service.kind is ServiceKind.PROGRAM)
    memberships = {process.cgroups for process in processes}
    return LocalService(
        name=first.service.name,
        kind=first.service.kind,
        aliases=first.service.aliases,
        namespace=first.namespace,
        pids=tuple(sorted(process.pid for process in processes)),
        user_ids=tuple(sorted({process.user_id for process in processes})),
        cgroups=tuple(sorted({cgroups.path for cgroups in memberships if cgroups.path})),
        container_ids=tuple(sorted({cgroups.container_id for cgroups in memberships if cgroups.container_id})),
        container=first.service.container,
        pod_uid=first.cgroups.pod_uid,
        listeners=tuple(sorted(listeners, key=lambda listener: listener.address)),
        programs=programs,
        server_program=min(server_programs) if len(server_programs) == 1 else None,
        controller=first.service.controller,
        has_volumes=first.service.has_volumes,
    )


def _user_name(user_id: int) -> str:
    try:
        return pwd.getpwuid(user_id).pw_name
    except KeyError:
        return str(user_id)


def _read_text(path: str) -> str:
    with open(path, "rb", buffering=0) as file:
        return file.readall().decode(errors="replace")
