"""The inventory of one node: its services, their addresses, and the connections that they opened."""

import re
import zlib
from enum import StrEnum
from typing import Final

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.schema.api_body import ApiObject, ApiResponse

OWN_SERVICE: Final = "raftchaos"
"""The service to which the processes of raftchaos itself belong."""
_HOST_AND_PORT: Final = re.compile(r"[\w.-]+:[0-9]+")
"""A name that a fault would take for an address."""


class ServiceKind(StrEnum):
    """The source of a service's name."""

    UNIT = "unit"
    """A systemd unit."""
    COMPOSE = "compose"
    """A service of a Compose project."""
    WORKLOAD = "workload"
    """A Kubernetes workload, such as a Deployment."""
    CONTAINER = "container"
    """Any other container."""
    PROGRAM = "program"
    """A program, or the script that an interpreter runs."""

    @property
    def is_containerized(self) -> bool:
        """Whether the name is that of a container or a pod, and covers all programs in it."""
        return self in (ServiceKind.COMPOSE, ServiceKind.WORKLOAD, ServiceKind.CONTAINER)


class PodController(StrEnum):
    """The kind of controller that replaces the pods of a workload."""

    DEPLOYMENT = "deployment"
    STATEFUL_SET = "statefulSet"
    DAEMON_SET = "daemonSet"
    ARGO_ROLLOUT = "argoRollout"
    OTHER = "other"
    """A bare ReplicaSet, or the resource of an operator."""


class ServiceListener(ApiObject, frozen=True):
    """An address at which a service accepts connections. It is a wildcard, or its network namespace has it."""

    address: TcpAddress
    product: str | None = None
    """The well-known server that the listening program is, such as PostgreSQL or Redis."""


class RelatedProcesses(ApiObject, frozen=True, kw_only=True):
    """The processes of a service that the same user has started, such as a master and its workers."""

    starter: int | None
    """That user, or null for the system's units and containers, which only an administrator can set up."""
    user_ids: tuple[int, ...]
    """The real users as which the processes run."""
    pid: int
    """One of the processes."""
    listens: bool


class LocalService(ApiObject, frozen=True, kw_only=True):
    """The processes of one service in one network namespace of a node."""

    name: str
    kind: ServiceKind
    aliases: tuple[str, ...] = ()
    """Other names that select the service, such as `shop.service` or the name of a Kubernetes Service."""
    namespace: int
    """The inode of the network namespace."""
    pids: tuple[int, ...] = ()
    user_ids: tuple[int, ...] = ()
    """The effective users of the processes."""
    cgroups: tuple[str, ...] = ()
    """The paths of the processes in the cgroup v2 hierarchy."""
    container_ids: tuple[str, ...] = ()
    container: str | None = None
    """The alias that selects only this container of a Compose service."""
    pod_uid: str | None = None
    listeners: tuple[ServiceListener, ...] = ()
    programs: tuple[RelatedProcesses, ...] = ()
    """The processes by who has started them. Any user can give a program the name of a service."""
    unix_sockets: tuple[str, ...] = ()
    """The paths of some Unix sockets that it serves or is connected to. They are read only during a watch."""
    releases: tuple[str, ...] = ()
    """The digests of the programs or images that run. They are read only during a watch."""
    bound_services: tuple[str, ...] | None = None
    """The other services that systemd takes down with a restart of this one, or null unless a watch has asked it."""
    controller: PodController | None = None
    """What replaces the pod, or null if this is no pod, or one of a Job, a static one or a bare one."""
    has_volumes: bool = False
    """Whether this is a pod that can write to a volume which outlasts it."""
    server_program: str | None = None
    """The program that listens on all of its ports, such as nginx, or null unless there is exactly one."""

    def has_name(self, name: str) -> bool:
        """Return whether a name is that of the service, or one of its aliases."""
        return name == self.name or name in self.aliases


class LocalNamespace(ApiObject, frozen=True, kw_only=True):
    """A network namespace of a node."""

    inode: int
    is_host: bool
    """Whether the peer itself runs in it."""
    addresses: tuple[str, ...] = ()
    """Its IP addresses, without loopback and link-local ones."""
    unowned_listeners: tuple[TcpAddress, ...] = ()
    """The listening addresses whose process could not be seen."""


class AddressTranslation(ApiObject, frozen=True, kw_only=True):
    """An address that leads to others, such as a published port or a ClusterIP."""

    address: TcpAddress
    """The address that clients dial. A wildcard stands for all addresses of the node's own network namespace."""
    targets: tuple[TcpAddress, ...]
    name: str | None = None
    """The name for targets that are in no node's inventory, such as that of a Kubernetes Service."""
    host_name: str | None = None
    """For a ClusterIP, the name of its Service in the cluster's DNS, without the cluster's domain."""


class WireProtocol(StrEnum):
    """A protocol that discovery recognizes by its bytes."""

    HTTP = "http"
    """HTTP/1."""
    HTTP2 = "http2"
    GRPC = "grpc"
    TLS = "tls"
    POSTGRESQL = "postgresql"
    MYSQL = "mysql"
    REDIS = "redis"
    MONGODB = "mongodb"
    AMQP = "amqp"
    """AMQP 0-9-1."""
    AMQP_1_0 = "amqp-1.0"


class OutboundCall(ApiObject, frozen=True, kw_only=True):
    """The connections of one service to one address."""

    service: str | None
    """The name of the client, or null if its process could not be seen."""
    namespace: int
    destination: TcpAddress
    """The address as the client dialed it."""
    open_connections: int = 0
    """The connections that were open when the watch ended."""
    new_connections: int = 0
    """The attempts to connect that were seen during the watch."""
    brief_connections: int = 0
    """Those of the open connections that were seen to be only a few seconds old."""
    idle_connections: int = 0
    """Those of the open connections that were seen to carry no data during the watch, nor shortly before."""
    quiet_connections: int = 0
    """Those of the open connections that were seen to carry no data during the watch."""
    protocols: tuple[WireProtocol, ...] = ()
    """The protocols in which the server was seen to respond during the watch."""
    host_name: str | None = None
    """The name that the client looked up in DNS during the watch, and that gave this address."""
    inferred_host_name: str | None = None
    """The name by which the client knows the server, if it was not seen to look that up."""
    other_addresses: tuple[TcpAddress, ...] = ()
    """The other addresses of either name."""
    name_server_count: int = 0
    """The number of servers in the client's /etc/resolv.conf, if it has looked up `host_name`."""

    @property
    def has_lasting_connections(self) -> bool:
        """Whether a connection may stay open between requests."""
        return self.open_connections > self.brief_connections

    @property
    def is_in_use(self) -> bool:
        """Whether the client has connected during the watch, or may have used a connection."""
        return self.new_connections > 0 or self.open_connections > self.quiet_connections


class LocalProxy(ApiObject, frozen=True, kw_only=True):
    """A proxy of the node's peer."""

    name: str
    listen: TcpAddress
    upstream: TcpAddress
    """The server to which it forwards. Its host may be a name."""


class DiscoveryGapKind(StrEnum):
    """A reason why services or connections may be missing."""

    HIDDEN_USERS = "hiddenUsers"
    """The processes of some users could not be inspected. The details are their names."""
    NO_TRACING = "noTracing"
    """The kernel did not report new connections, so short ones may be missing. The detail is the reason."""
    TRUNCATED = "truncated"
    """There were more connections than can be recorded or, if the detail says so, more services."""
    UNNAMED_CONTAINERS = "unnamedContainers"
    """The container engine or Kubernetes did not name the containers. The detail is the reason."""


class DiscoveryGap(ApiObject, frozen=True):
    """Something that a node could not see."""

    kind: DiscoveryGapKind
    details: tuple[str, ...] = ()


class NodeInventory(ApiResponse, frozen=True, kw_only=True):
    """The services of one node and, if it has watched them, their connections."""

    node: str | None = None
    """The name of the node, if the inventory comes from a lookup for a fault."""
    boot_id: str
    """The identifier of the running kernel. Nodes that share it also share the inodes of their namespaces."""
    services: tuple[LocalService, ...]
    """All visible processes, including those without a socket, unless `omittedNames` says otherwise."""
    namespaces: tuple[LocalNamespace, ...]
    translations: tuple[AddressTranslation, ...] = ()
    container_networks: tuple[str, ...] = ()
    """The IP addresses and ranges of the node's containers, including those that ended during the watch."""
    calls: tuple[OutboundCall, ...] = ()
    proxies: tuple[LocalProxy, ...] = ()
    """The peer's proxies, if the node has watched its connections."""
    watched_seconds: float = 0.0
    gaps: tuple[DiscoveryGap, ...] = ()
    omitted_names: tuple[int, ...] | None = ()
    """The CRC-32 of each name and alias of the services that did not fit, or null if any name may be affected."""

    @property
    def is_truncated(self) -> bool:
        """Whether services or their addresses were left out."""
        return self.omitted_names != ()

    def may_omit(self, name: str) -> bool:
        """Return whether a service with this name or alias may have been left out."""
        return self.omitted_names is None or name_checksum(name) in self.omitted_names


def service_of_unit(full_name: str) -> str:
    """Return the service of a systemd unit, such as `shop` for shop@8080.service. Other types keep their suffix."""
    unit = full_name.removesuffix(".service")
    template, _, instance = unit.partition("@")
    # shop@1 and shop@2 are copies of one service, while gunicorn@shop and gunicorn@billing are different services.
    name = template if instance.isdigit() else unit
    return f"{name}.service" if _HOST_AND_PORT.fullmatch(name) else name


def name_checksum(name: str) -> int:
    """Return the number that stands for a name in `NodeInventory.omitted_names`."""
    return zlib.crc32(name.encode(errors="replace"))
