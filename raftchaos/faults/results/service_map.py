"""The service map: the services of all nodes, and which of them calls which."""

from enum import StrEnum
from typing import Final

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.schema.api_body import ApiObject, ApiResponse, MissingNode
from raftchaos.faults.results.inventory import DiscoveryGap, DiscoveryGapKind, PodController, ServiceKind

DEFAULT_WATCH_SECONDS: Final = 5
MAX_WATCH_SECONDS: Final = 300


class ServiceInstance(ApiObject, frozen=True, kw_only=True):
    """A service on one host, or in one container or pod."""

    node: str
    addresses: tuple[TcpAddress, ...]
    """The addresses at which it listens. A wildcard is replaced by the addresses of its network namespace."""
    wildcard_ports: tuple[int, ...] = ()
    """The ports on which it listens at every address of its network namespace, and therefore also on loopback."""
    container: str | None = None
    """The name that selects only this container of a Compose service."""
    unix_sockets: tuple[str, ...] = ()
    """The paths of some Unix sockets that it serves or is connected to. Calls through them are missing from the map."""


class MappedService(ApiObject, frozen=True, kw_only=True):
    """A service that listens on a TCP port, or was seen to connect to one."""

    name: str
    kind: ServiceKind
    aliases: tuple[str, ...]
    """Other names that select the service."""
    instances: tuple[ServiceInstance, ...]
    release: str | None = None
    """A short digest of the program or image that runs, or null if that is unknown. A restart does not change it."""
    bound_services: tuple[str, ...] | None = None
    """The other services that systemd takes down with a restart of this one, or null if that is unknown."""
    controller: PodController | None = None
    """What replaces its pods, or null if it has none, or they are those of a Job, static or bare."""
    has_volumes: bool = False
    """Whether its pods can write to volumes that outlast them."""
    server_program: str | None = None
    """The program that listens on all of its ports, such as nginx, or null unless there is exactly one."""

    @property
    def nodes(self) -> tuple[str, ...]:
        """The sorted names of the nodes that have an instance."""
        return tuple(sorted({instance.node for instance in self.instances}))

    @property
    def listens(self) -> bool:
        """Whether any instance accepts TCP connections."""
        return any(instance.addresses for instance in self.instances)


class DependencyKind(StrEnum):
    """What is known about the server of a link."""

    SERVICE = "service"
    """It is a service, which a fault selects with `dependency`. All other kinds are selected by HOST:PORT."""
    EXTERNAL = "external"
    """Its address belongs to none of the nodes that responded, or to one of another environment."""
    UNIDENTIFIED = "unidentified"
    """Its address belongs to a node, but its process is not known."""
    NOT_LISTENING = "notListening"
    """Its address belongs to a node, but no process listens there."""


class InstanceChoice(StrEnum):
    """The evidence that a client knows several instances of its dependency."""

    CALLS = "calls"
    """It has called several. They may be replicas or shards."""
    NAME = "name"
    """The one name that it dials has several addresses."""
    QUORUM = "quorum"
    """They are a group such as etcd or Sentinel, whose clients are meant to know all members and to ask any."""


class ServiceLink(ApiObject, frozen=True, kw_only=True):
    """The calls from one service to one port of a dependency."""

    service: str | None
    """The name of the client, or null if its process could not be seen."""
    nodes: tuple[str, ...]
    """The nodes on which the calls were seen."""
    dependency: str
    """The name of the server if it is a service, and otherwise HOST:PORT, with its host name if that is known."""
    dependency_kind: DependencyKind
    dependency_nodes: tuple[str, ...]
    port: int
    """The port on which the server listens."""
    addresses: tuple[TcpAddress, ...]
    """The addresses that the clients dialed, and all others of the host name in `dependency`."""
    protocol: str | None
    """What the server's responses have shown, such as http, grpc or redis. Otherwise a guess, or null."""
    open_connections: int
    """The connections that were open when the watch ended."""
    new_connections: int
    """The attempts to connect that were seen during the watch."""
    brief_connections: int = 0
    """Those of the open connections that were seen to be only a few seconds old, as for one request."""
    idle_connections: int = 0
    """Those of the open connections that were seen to carry no data during the watch, nor shortly before."""
    proxy: str | None = None
    """The proxy of raftchaos that the clients dialed. The dependency is then its upstream."""
    host_names: tuple[str, ...] = ()
    """The names that the clients were seen to look up in DNS, and that gave these addresses."""
    is_protocol_guessed: bool = False
    """Whether `protocol` comes from the server's program or port. It ends in +tls if TLS was seen to wrap it."""
    is_encrypted: bool = False
    """Whether all responses that showed a protocol were under TLS."""
    quiet_connections: int = 0
    """Those of the open connections that were seen to carry no data during the watch."""
    instance_count: int = 1
    """The instances or addresses of the dependency that a client can dial. A virtual address counts as one."""
    instance_choice: InstanceChoice | None = None
    """How the clients are known to have a choice among those, if they are."""
    name_server_count: int = 0
    """The most name servers that a client has, if one was seen to look up the dependency."""
    cluster_host_name: str | None = None
    """The DNS name of the Kubernetes Service whose ClusterIP the clients dialed, such as db.shop.svc."""
    busy_pod_uids: tuple[str, ...] = ()
    """Some of the client's pods that were seen to use the link during the watch."""

    @property
    def has_lasting_connections(self) -> bool:
        """Whether a connection may stay open between requests."""
        return self.open_connections > self.brief_connections

    @property
    def is_idle(self) -> bool:
        """Whether the clients were seen neither to connect nor to use their open connections."""
        return not self.new_connections and 0 < self.open_connections <= self.idle_connections

    @property
    def is_quiet(self) -> bool:
        """Whether the same holds for the watch alone, as for a link that was last used when the service connected."""
        return not self.new_connections and 0 < self.open_connections <= self.quiet_connections


class WatchedNode(ApiObject, frozen=True, kw_only=True):
    """A node that has contributed to the map."""

    name: str
    gaps: tuple[DiscoveryGap, ...]


class ServiceMap(ApiResponse, frozen=True, kw_only=True):
    """The services of the cluster's nodes, and the TCP connections between them."""

    watched_seconds: float
    """The shortest time for which a node has watched. A rarer call may be missing."""
    services: tuple[MappedService, ...]
    links: tuple[ServiceLink, ...]
    nodes: tuple[WatchedNode, ...]
    missing_nodes: tuple[MissingNode, ...]
    other_names: tuple[str, ...] = ()
    """The names of what runs but is not among `services`, such as a worker that made no call."""
    system_programs: tuple[str, ...] = ()
    """Those of `services` that belong to the platform or to raftchaos. No suite is proposed for their calls."""

    def lacks(self, name: str) -> bool:
        """Return whether it is certain that no service has a name, because every node has listed all of its own."""
        gaps = {gap.kind for node in self.nodes for gap in node.gaps} - {DiscoveryGapKind.NO_TRACING}
        if self.missing_nodes or gaps:
            return False
        return name not in self.other_names and not self.services_named(name)

    def services_named(self, name: str) -> list[MappedService]:
        """Return the service that has a name or, if there is none, all that have it as an alias."""
        exact_matches = [service for service in self.services if service.name == name]
        return exact_matches or [service for service in self.services if name in service.aliases]

    def links_from(self, service: str) -> list[ServiceLink]:
        """Return the links whose client is the service of this name."""
        return [link for link in self.links if link.service == service]
