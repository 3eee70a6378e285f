"""The facts about a running service and its dependencies, from discovery and from the user's settings."""

from collections.abc import Mapping, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.experiments.suite_plan import CheckSettings
from raftchaos.faults.parameters.network_parameters import MAX_RECONNECTED, is_dns_name
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.results.service_map import InstanceChoice
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.onboarding.http_request import Json

STEP_SECONDS: Final = 15
"""The usual length of a fault: three times the outage that a probe tolerates, so that a longer one is certain."""
OUTAGE_SECONDS: Final = 65
"""The usual length of the long outage. Many clients give up reconnecting after a minute or less."""
RESTART_SECONDS: Final = 180
"""The longest wait for a restart: twice the time after which systemd kills a unit that does not stop."""
ERROR_FAULTS: Final[Mapping[str | None, tuple[str, Json]]] = {
    "http": ("http_error", {"statusCode": 503}),
    "grpc": ("grpc", {"status": "UNAVAILABLE"}),
    "redis": ("redis_error", {"error": "loading"}),
    "postgresql": ("postgresql_error", {"error": "query_canceled", "match": {"query": "*"}}),
    "mysql": ("mysql_error", {"error": "interrupted", "match": {"query": "*"}}),
    "mongodb": ("mongodb_error", {"error": "max_time_expired"}),
    "amqp": ("amqp_error", {"error": "connection_close"}),
    "kafka": ("kafka_error", {"error": "not_leader_or_follower"}),
}
"""The fault and its parameters for each protocol. These errors reach reads too, and discard no data unnoticed."""
READ_ONLY_FAULTS: Final[Mapping[str | None, tuple[str, str]]] = {
    "redis": ("redis_error", "readonly"),
    "postgresql": ("postgresql_error", "read_only_sql_transaction"),
    "mysql": ("mysql_error", "read_only"),
}
"""The fault and the error of a demoted primary, for each protocol whose clients do not discover the new one."""
_PROTOCOLS_WITH_OPTIONAL_TLS: Final = ("postgresql", "mysql")
_PROTOCOLS_WITH_ROLES: Final = frozenset({"redis", "postgresql", "mysql", "mongodb", "kafka", "memcached"})
"""The protocols whose servers are primaries or shards. Their cluster moves no role for a fault that one client sees."""
_WEB_PROTOCOLS: Final = frozenset({"http", "https", "http2", "grpc"})


class Replicas(Enum):
    """What is known of whether the other instances of a dependency can replace one."""

    KNOWN = auto()
    POSSIBLE = auto()
    """They may be shards, or there may be no other. Only a service that goes on without one settles it."""
    HAVE_ROLES = auto()
    NOT_CHOSEN = auto()
    """The service was not seen to know more than one address."""
    NONE = auto()
    """There is only one instance, or one virtual address."""


class Dependency(NamedTuple):
    """A server that the service calls."""

    name: str
    """The name of its service, or HOST:PORT."""
    protocol: str | None
    """The protocol whose errors it gets. Its other ports may have other protocols."""
    node: str
    """A node on which the service was seen to call it. The experiments get its environment, but do not name it."""
    is_optional: bool = False
    speaks_http: bool = False
    """Whether all calls to it were observed to be HTTP, or the user has said so."""
    server_nodes: tuple[str, ...] = ()
    """The nodes on which the dependency itself runs."""
    has_lasting_connections: bool = True
    """Whether the service keeps a connection to it open between requests."""
    is_idle: bool = False
    """Whether the service has connections to it, but was not seen to use them."""
    kind: ServiceKind | None = None
    """What runs the dependency, or None if no node does."""
    restart_command: tuple[str, ...] = ()
    """The command from the peer's plug-in folder that restarts it, if the user has given one."""
    host_name: str | None = None
    """The name by which the service finds it in DNS, if a lookup, a Kubernetes Service or the user has told it."""
    addresses: tuple[str, ...] = ()
    """For a dependency without a peer, the addresses that the service has dialed, as HOST:PORT."""
    is_looked_up: bool = False
    """Whether a lookup of its name was seen, so that the service does not only look it up at its start."""
    is_cluster_service: bool = False
    """Whether the service dials the ClusterIP of a Kubernetes Service, whose name it must have looked up once."""
    list_index: int = 0
    """Its place among the `dependencies` in the service's settings."""
    is_system_program: bool = False
    """Whether it belongs to the platform. A restart of Docker, for one, would take down every container."""
    bound_services: tuple[str, ...] = ()
    """The services that systemd takes down with its restart."""
    is_quiet: bool = False
    """Whether its connections carried nothing while they were watched. Unlike idle ones, they may have just before."""
    may_be_disconnected: bool = True
    """Whether the suite allows an outage of this link, so that another link's cell may close its connections."""
    is_encrypted: bool = False
    instance_count: int = 1
    instance_choice: InstanceChoice | None = None
    name_server_count: int = 0

    @property
    def port_of_ip_address(self) -> str | None:
        """The port in its name, if that is ADDRESS:PORT."""
        host, _, port = self.name.rpartition(":")
        return port if host and port.isdigit() and not is_dns_name(host) else None

    @property
    def is_found_by_name(self) -> bool:
        """Whether the service is known to ask DNS for it."""
        return self.is_looked_up or self.is_cluster_service

    @property
    def can_be_restarted(self) -> bool:
        """Whether something is known to start it again. A system program is restarted only by the user's command."""
        has_supervisor = self.kind not in (None, ServiceKind.PROGRAM)
        return bool(self.restart_command) or (has_supervisor and not self.is_system_program)

    @property
    def has_error_fault(self) -> bool:
        """Whether raftchaos can imitate the errors of its protocol."""
        return self.protocol in ERROR_FAULTS

    @property
    def relevant_consents(self) -> tuple[Consent, ...]:
        """The consents that injecting these errors may need."""
        if self.protocol in _PROTOCOLS_WITH_OPTIONAL_TLS:
            return Consent.CLOSE_DATABASE_CONNECTIONS, Consent.DISABLE_TLS
        return (Consent.CLOSE_DATABASE_CONNECTIONS,) if self.has_error_fault and not self.speaks_http else ()


class UserRequests(NamedTuple):
    """Entries of an experiment's `steadyState` and `load`."""

    probes: Sequence[Json] = ()
    loads: Sequence[Json] = ()


class SharedRequests(NamedTuple):
    """What the other services of a suite mean for the requests in the cells of one service."""

    of_callers: UserRequests = UserRequests()
    """The applications and audits of the services that call it, directly or through others. The nearest are first."""
    label: str | None = None
    """The name that tells its own requests from those of other services, or None if no other has any."""


class Caller(NamedTuple):
    """A service that calls the tested one, directly or through others."""

    name: str
    dependency: str
    """The next service on its way to the tested one."""


class ServicePlan(NamedTuple):
    """Everything that determines the experiments of a service."""

    service: SeenService
    dependencies: Sequence[Dependency]
    application: Json | None = None
    """The spec of the Application whose requests are probed."""
    objectives: Sequence[str] = ()
    checks: Sequence[CheckSettings] = ()
    """The requests that the users of the whole system need."""
    shared_requests: SharedRequests = SharedRequests()
    consents: frozenset[Consent] = frozenset()
    instance_parameters: Json | None = None
    """The parameters with which an `http` probe reaches the instance on its own node, whichever that is."""
    environments: Mapping[str, str] = {}
    """The environment of each node that is restricted to one."""
    step_seconds: int = STEP_SECONDS
    audit_load: Json | None = None
    """The load that queues jobs and looks for lost ones, if the user has described one."""
    outage_seconds: int | None = None
    """The length of the long outage, if the user has chosen one."""
    other_dependencies: frozenset[str] = frozenset()
    """The service's further dependencies, which are excluded or not listed."""
    restart_command: tuple[str, ...] = ()
    """The command from the peer's plug-in folder that restarts the service, if the user has given one."""
    namespace: str = ""
    """The `metadata.namespace` of the experiments, if they have one."""
    restartable_others: frozenset[str] = frozenset()
    """Those of the other services that are bound to it or to a dependency, and that the suite may restart."""

    callers: Sequence[Caller] = ()
    """The callers that its cells watch, the nearest first."""

    @property
    def has_application(self) -> bool:
        """Whether there are requests to probe."""
        return self.application is not None

    @property
    def has_audit(self) -> bool:
        """Whether the cells queue jobs, for the service itself, for one of its callers or for the whole suite."""
        has_service_audit = self.audit_load is not None or bool(self.shared_requests.of_callers.loads)
        return has_service_audit or any(check.is_audit for check in self.checks)

    @property
    def can_restart_service(self) -> bool:
        """Whether something is known to start the service again."""
        return bool(self.restart_command) or self.service.kind is not ServiceKind.PROGRAM

    @property
    def can_start_under_fault(self) -> bool:
        """Whether a fault can outlast the service's restart. Only a pod keeps its network when a container ends."""
        has_lasting_network = self.service.kind is ServiceKind.WORKLOAD or not self.service.kind.is_containerized
        return self.can_restart_service and has_lasting_network

    @property
    def covers_all_links(self) -> bool:
        """Whether the plan has all of the service's dependencies, so that a fault may reach any of them."""
        return not self.other_dependencies

    @property
    def first_looked_up(self) -> Dependency | None:
        """The first listed dependency with traffic whose name the service is known to look up, if any.

        The cell for DNS is named after it. `init --all` appends new links, so these do not rename the cell.
        """
        looked_up = (each for each in self.dependencies if each.is_found_by_name and not self.lacks_traffic(each))
        return min(looked_up, key=lambda each: each.list_index, default=None)

    def lacks_traffic(self, dependency: Dependency) -> bool:
        """Return whether a link will be idle during the experiments. An audit gives work to a service without any."""
        may_wait_for_jobs = not self.service.listens or all(other.is_idle for other in self.dependencies)
        return dependency.is_idle and not (self.has_audit and may_wait_for_jobs)

    def reconnected_for(self, dependency: Dependency) -> list[Dependency]:
        """Return the busy links whose connections are closed under the faults of one that seems to be unused.

        A service may call Sentinel, a registry or a store of sessions only when it has to connect to something else.
        """
        if not (dependency.is_quiet or dependency.is_idle):
            return []
        return self.closable_links

    @property
    def closable_links(self) -> list[Dependency]:
        """The busy links with lasting connections that a fault on something else may close."""
        may_close_any = Consent.CLOSE_DATABASE_CONNECTIONS in self.consents
        busy = (each for each in self.dependencies if not (each.is_quiet or each.is_idle))
        closable = (each for each in busy if each.may_be_disconnected and (may_close_any or each.speaks_http))
        return [each for each in closable if each.has_lasting_connections][:MAX_RECONNECTED]

    def replicas_of(self, dependency: Dependency) -> Replicas:
        """Return whether the service can be expected to go on without one instance of a dependency."""
        if dependency.instance_count <= 1:
            # A member of a quorum without a peer is known only by its address, and each that is called is a link.
            port = dependency.port_of_ip_address
            if dependency.instance_choice is not InstanceChoice.QUORUM or port is None or not dependency.is_quiet:
                return Replicas.NONE
            has_others = any(each != dependency and each.port_of_ip_address == port for each in self.dependencies)
            return Replicas.KNOWN if has_others else Replicas.POSSIBLE
        if dependency.instance_choice is InstanceChoice.QUORUM:
            return Replicas.KNOWN
        if (dependency.protocol or "").removesuffix("+tls") in _PROTOCOLS_WITH_ROLES:
            return Replicas.HAVE_ROLES
        if dependency.instance_choice is None:
            return Replicas.NOT_CHOSEN
        is_web_name = dependency.instance_choice is InstanceChoice.NAME and dependency.protocol in _WEB_PROTOCOLS
        return Replicas.KNOWN if is_web_name else Replicas.POSSIBLE

    def is_hidden_by_tls(self, dependency: Dependency) -> bool:
        """Return whether the calls to a database were seen to use TLS, which the user has not allowed to turn off."""
        return dependency.is_encrypted and Consent.DISABLE_TLS in self.missing_consents(dependency)

    def unconsented(self, bound_services: Sequence[str]) -> list[str]:
        """Return those of the services that go down with a restart which may not be restarted."""
        own = {self.service.name} if Consent.RESTART_SERVICE in self.consents else set()
        return [name for name in bound_services if name not in own and name not in self.restartable_others]

    def missing_consents(self, dependency: Dependency) -> list[Consent]:
        """Return the consents that a dependency's errors may need, and that the user has not given."""
        return [consent for consent in dependency.relevant_consents if consent not in self.consents]
