"""The backend interface of the HTTP API: everything that the API needs from its peer.

The cluster's registry and experiments refer to a peer as a node.

The peer implements `PeerServices`. The API and its tests know nothing else about a peer. All methods are called from
the event loop's thread. Properties and synchronous methods are cheap, do no I/O and never raise. Coroutines raise only
subclasses of `RaftchaosError`.

The module also defines the data classes that these methods exchange, and the functions that turn a refused or failed
write into an error.

A *clustered upstream* is a service with several servers, each of which needs its own proxy.
"""

import ssl
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from cryptography.hazmat.primitives.asymmetric import ec

from raftchaos.analytics.results.collection import CollectionState, QueryCheck, QueryProblem
from raftchaos.analytics.results.resources import SeriesValue
from raftchaos.analytics.results.views import HealthScore, Insight, NodeWarnings
from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.client.messages.access import IssuedToken
from raftchaos.client.messages.autopilot import RejoinBody, RejoinResponse
from raftchaos.client.messages.cluster import HaltResponse, JoinBody, JoinResponse, StateDifference
from raftchaos.client.messages.faults import ActiveFault
from raftchaos.client.messages.reverts import RevertConfirmation
from raftchaos.client.messages.temporary_proxies import TemporaryProxyBody
from raftchaos.cluster.state.autopilot import RejoinOutcome
from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.cluster.state_machine.audit import AuditLine
from raftchaos.cluster.state_machine.commands import Command
from raftchaos.common.errors import UsageError
from raftchaos.common.events import Event
from raftchaos.common.identity.callers import Caller
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.identity.roles import Role
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.results.inventory import NodeInventory
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.faults.runtime.interface import DryRunDetails
from raftchaos.measurements.traffic_totals import TrafficTotals
from raftchaos.monitoring.peer_health import PeerHealth
from raftchaos.node.health.own_warnings import AnalystResults
from raftchaos.node.health.reports import ReportedWarnings
from raftchaos.node.observation.report_collector import PeerQueries, ReportCollector, TaskRecords
from raftchaos.node.proxies.proxy_config import ProxyRecord
from raftchaos.probes.runtime.query_process import QueryProcess
from raftchaos.raft.replicated_log import ProposalResult, ReplicaStatus
from raftchaos.verdicts.results.tasks import PlannedMetricProbe

LAST_EVENT_NUMBER = 2**31 - 1
"""An upper bound on `EventId.number`. An ID with this number sorts after all events with the same log index."""
_MAX_DIGITS = 19


@dataclass(frozen=True, order=True, slots=True)
class EventId:
    """The position of an event: the log index of its command, and its number among that command's events.

    The position is the same on all peers, so a stream can resume at another peer.
    """

    index: int
    number: int

    def __str__(self) -> str:
        return f"{self.index}-{self.number}"

    @classmethod
    def parse(cls, text: str) -> EventId:
        """Parse `INDEX-NUMBER`, or `INDEX` alone for the position after all events of that index.

        Raises:
            UsageError: If the text has neither form.
        """
        index, dash, number = text.partition("-")
        if index.isascii() and index.isdigit() and len(index) <= _MAX_DIGITS:
            if not dash:
                return cls(int(index), LAST_EVENT_NUMBER)
            if number.isascii() and number.isdigit() and len(number) <= _MAX_DIGITS:
                return cls(int(index), int(number))
        raise UsageError(f"invalid event id {text[:60]!r}: expected INDEX-NUMBER, such as 120-0, or an index")


@dataclass(frozen=True, slots=True)
class EventGap:
    """A marker for events that are missing from a stream, because the peer has dropped them or never saw them.

    A reader that needs the missing information has to fetch the tasks again. `after` is the position of the last event
    that the reader received. `before` is the position of the next event in the stream, or the newest position that the
    peer knows.
    """

    after: EventId
    before: EventId


class AccessServices(Protocol):
    """The management of tokens and certificates.

    These methods write to the replicated log, with the same timeout and errors as the writes of `PeerServices`. If the
    peer runs without TLS (`--insecure`), they raise `Refused`.
    """

    @property
    def certificate(self) -> bytes:
        """The DER-encoded certificate that this peer presents to API clients, or empty without TLS."""
        ...

    @property
    def external_authorities(self) -> Mapping[str, str]:
        """The CAs of `--tls-ca` as PEM, by fingerprint. There are none if the cluster has its own CA, or no TLS."""
        ...

    def unvouched_key(self, connection: ssl.SSLObject) -> ec.EllipticCurvePublicKey | None:
        """Return the key of a client's certificate if its CA is no longer trusted, and otherwise None."""
        ...

    async def create_token(self, name: str, role: str, seconds: float, replaces: str | None = None) -> IssuedToken:
        """Issue an API token. Its first use revokes the token with the ID `replaces`.

        Raises:
            Conflict: If the name is taken.
        """
        ...

    async def create_certificate(self, name: str, role: str, seconds: float, request: str) -> tuple[str, str]:
        """Issue a client certificate. It appears in the list of API tokens, and `revoke_token` revokes it.

        Args:
            request: A PKCS #10 certificate request in PEM format.

        Returns:
            The certificate chain and the CAs to trust, both in PEM format.

        Raises:
            Refused: If this peer does not have the CA's key.
        """
        ...

    async def create_join_token(self, seconds: float, single_use: bool) -> IssuedToken:
        """Issue a join token. It admits one peer if `single_use` is true, and any number of peers otherwise."""
        ...

    async def revoke_token(self, token: str) -> str:
        """Revoke a token by its ID or name, and return its ID.

        Raises:
            NotFound: If there is no such token.
        """
        ...

    async def rotate_ca(self) -> str:
        """Start rotating the CA, and return the new CA's fingerprint.

        Raises:
            Refused: If this peer does not have the CA's key.
        """
        ...


class AdmissionServices(Protocol):
    """The admission of joining peers."""

    async def admit(self, body: JoinBody) -> JoinResponse:
        """Add a new peer to the cluster. The call is idempotent.

        The request must already be authorized: either the new peer has proved that it holds the join token, or the API
        caller is allowed to admit peers.

        Raises:
            Conflict: If a peer with a different data directory already has this name.
        """
        ...

    async def readmit(self, body: RejoinBody, *, is_certificate_expired: bool) -> RejoinOutcome:
        """Decide whether a peer may rejoin. If so, have the leader connect to it, and readmit it if need be.

        The caller must have checked that the peer's certificate has its name and its data directory.
        """
        ...

    async def recertify(
        self, body: RejoinBody, key: ec.EllipticCurvePublicKey, *, is_certificate_expired: bool
    ) -> RejoinResponse:
        """Give a certificate to a peer that has missed a rotation, if it may rejoin and the cluster knows its key."""
        ...


class ServiceAccountServices(Protocol):
    """The authentication of pods by their service accounts. Methods raise `Unauthenticated`, `Forbidden` or `Busy`."""

    async def authenticate_operator(self, token: str, address: str) -> Caller:
        """Return the caller that presents a pod's token in a request to the API."""
        ...

    async def authenticate_joiner(self, token: str, body: JoinBody, address: str) -> Caller:
        """Return the caller that presents a pod's token in a join request, if it may join as it asks to."""
        ...


class KubernetesUserServices(Protocol):
    """The identities and rights of people who log in with their kubeconfig. Both methods may raise `Busy`."""

    async def identify(self, secret: str) -> Impersonation:
        """Return the user who has logged in with a secret. Raises `Unauthenticated`."""
        ...

    async def role_of(self, user: Impersonation, namespace: str | None) -> Role | None:
        """Return a user's role in a namespace or, for None, in the whole cluster."""
        ...


class TemporaryProxyServices(Protocol):
    """The proxies that exist only for as long as their *owner*, a client on this machine, renews them."""

    async def open(self, request: TemporaryProxyBody) -> ProxyRecord:
        """Return the owner's proxy for an upstream, and create it if necessary. This also renews the owner's proxies.

        Raises:
            UsageError: If an address is invalid.
            Refused: If the upstream belongs to the peer, or there are too many proxies.
        """
        ...

    async def set_upstream(self, owner: str, name: str, upstream: str) -> ProxyRecord:
        """Send the new connections of a proxy to another upstream.

        Raises:
            NotFound: If the owner has no such proxy.
            Refused: If the upstream is of another kind than before, or belongs to the peer.
        """
        ...

    def renew(self, owner: str) -> tuple[str, ...]:
        """Keep an owner's proxies for `limits.TEMPORARY_PROXY_LEASE` seconds, and return their names."""
        ...

    async def release(self, owner: str) -> None:
        """Remove an owner's proxies, each as soon as no experiment uses it."""
        ...


class DiscoveryServices(Protocol):
    """The discovery of this node's services."""

    async def watch(self, seconds: int) -> NodeInventory:
        """Return the inventory with the connections of the next seconds. Raises Busy or HostEnvironmentError."""
        ...


class ServiceMapping(Protocol):
    """The discovery of all nodes' services."""

    async def service_map(self, seconds: int) -> ServiceMap:
        """Return which service calls which during the next seconds. Raises Busy."""
        ...


class CollectorServices(Protocol):
    """The peer's collector, which fetches the readings of objectives."""

    async def check(self, source: PrometheusSource, objective_limits: Mapping[str, float]) -> QueryCheck:
        """Try a query on a node that has access to its server, within `limits.QUERY_CHECK_TIMEOUT` seconds."""
        ...

    async def read_values(self, source: PrometheusSource) -> tuple[SeriesValue, ...] | QueryProblem:
        """Run a query on this peer, and return its present, finite values."""
        ...

    def states(self) -> dict[str, CollectionState]:
        """Return the states of this peer's objectives, and of those that no peer collects, by name."""
        ...


class AnalystServices(AnalystResults, Protocol):
    """The peer's analyst: the child process that records metrics and answers analytics queries."""

    async def query(self, what: str, **fields: Any) -> bytes:
        """Return the encoded response to a query.

        The response is JSON if it is meant for an API client. If it is meant for another peer, it holds aggregated data
        in the format that peers exchange. If the analyst rejects the query, its error is raised here.

        Args:
            what: The kind of query.

        Raises:
            AnalystUnavailable: If the analyst is unavailable.
            Busy: If too many queries are waiting.
        """
        ...


class MetricsServices(Protocol):
    """The exporter of a peer's metrics."""

    def capture(self) -> Callable[[], str]:
        """Return a function that renders the present metrics; see `MetricsExporter.capture`."""
        ...


class OtherPeers(PeerQueries, Protocol):
    """A client for the APIs of the cluster's other peers."""

    async def forward(self, node: str, method: str, target: str, body: bytes) -> bytes:
        """Forward a request to the peer named `node`, and return the JSON response.

        The other peer sees this peer as the caller. If the other peer rejects the request, its error is raised here.

        Args:
            target: The request's path and query string.

        Raises:
            Unreachable: If the other peer cannot be reached.
        """
        ...


class PeerServices(Protocol):
    """A peer, as its API sees it.

    Writes work on any peer, because they are forwarded to the leader. Unless documented otherwise, they wait at most
    `limits.WRITE_TIMEOUT` seconds, and return once this peer has applied the command. They raise:

    - the error that a refusal names, such as `NotFound`, `Conflict`, `Refused` or `Halted` (see `raise_for_result`);
    - `NoQuorum` if the command was certainly not written (see `no_quorum_message`);
    - `OutcomeUnknown` if it may have been written;
    - `Busy` if this peer has too many writes in flight.
    """

    # Identity and components

    @property
    def name(self) -> str:
        """The name of this peer and of its node."""
        ...

    @property
    def cluster(self) -> str:
        """The ID of the cluster, or empty until this peer is a member."""
        ...

    @property
    def insecure(self) -> bool:
        """Whether the peer was started with `--insecure`."""
        ...

    @property
    def certificate_expiry(self) -> float:
        """The expiry time of the peer's certificate in seconds since the Unix epoch, or 0 if it has none."""
        ...

    @property
    def admission(self) -> AdmissionServices:
        """The admission of joining peers."""
        ...

    @property
    def service_accounts(self) -> ServiceAccountServices | None:
        """The authentication of pods, or None unless this is a voter with `--kubernetes-auth`."""
        ...

    @property
    def kubernetes_users(self) -> KubernetesUserServices | None:
        """The authentication of people, or None unless this is a voter with `--kubernetes-auth`."""
        ...

    @property
    def access(self) -> AccessServices:
        """The management of tokens and certificates."""
        ...

    @property
    def temporary_proxies(self) -> TemporaryProxyServices:
        """The proxies of programs whose connections are captured."""
        ...

    @property
    def service_mapper(self) -> ServiceMapping:
        """The maker of the cluster's service map."""
        ...

    @property
    def discovery(self) -> DiscoveryServices:
        """The component that finds this node's services and their connections."""
        ...

    @property
    def collector(self) -> CollectorServices:
        """The component that fetches the readings of this peer's objectives."""
        ...

    @property
    def analyst(self) -> AnalystServices:
        """The child process that records this peer's metrics and answers analytics queries."""
        ...

    @property
    def peers(self) -> OtherPeers:
        """The client for the other peers."""
        ...

    @property
    def queries(self) -> QueryProcess:
        """The sandboxed process that queries Prometheus."""
        ...

    @property
    def reports(self) -> ReportCollector:
        """The component that builds the reports of tasks."""
        ...

    @property
    def records(self) -> TaskRecords:
        """This peer's observations of tasks."""
        ...

    # Reads

    @property
    def state(self) -> ClusterState:
        """The newest applied state. It matches `applied_index` if no `await` separates the two reads."""
        ...

    @property
    def applied_index(self) -> int:
        """The Raft index of `state`."""
        ...

    def state_hash(self) -> str:
        """Return the hexadecimal hash of `state`, which is the same on all peers at the same index."""
        ...

    @property
    def state_difference(self) -> StateDifference | None:
        """The nodes whose replicated states differ, according to the leader's latest comparison."""
        ...

    def status(self) -> ReplicaStatus:
        """Return the replica's role, term, leader, quorum and indexes."""
        ...

    @property
    def last_confirmed_at(self) -> float:
        """The last Unix time, in seconds, at which a majority confirmed that this peer was up to date, or 0."""
        ...

    async def health_reports(self) -> Mapping[str, ReportedWarnings]:
        """Return the current report of each node that has one, within `limits.HEALTH_REPORTS_TIMEOUT` seconds."""
        ...

    def replication_lag(self) -> Mapping[str, int]:
        """Return how many committed entries each other member lacks, if known. Only the leader knows any."""
        ...

    def health(self) -> PeerHealth:
        """Return the peer's liveness and readiness, for /healthz and /readyz."""
        ...

    def health_score(self) -> HealthScore | None:
        """Return the health of this node's services in the last minute, or None if there is no data."""
        ...

    def own_warnings(self, insights: Iterable[Insight] | None = None) -> NodeWarnings:
        """Return this node's warnings and health; see `OwnWarnings.current`."""
        ...

    def active_faults(self) -> Sequence[ActiveFault]:
        """Return the faults that are active on this peer, ordered by run."""
        ...

    async def observed_faults(self) -> Sequence[ObservedFault]:
        """Inspect the machine for this peer's faults, and compare what is found with the undo journal."""
        ...

    @property
    def unsupported_faults(self) -> Mapping[str, str]:
        """The fault types that this machine cannot inject, each with the reason."""
        ...

    def local_halts(self) -> Sequence[HaltRecord]:
        """Return the halts that this peer obeys but that the replicated state does not contain yet."""
        ...

    async def read_barrier(self) -> int:
        """Wait until this peer has applied everything that was committed before the call, and return the log index.

        Raises:
            NoQuorum: If no leader confirms the index in time.
        """
        ...

    async def reload(self) -> int:
        """Begin to restart this peer in place, and return the incarnation that ends. Raises `Refused`."""
        ...

    def backup(self) -> bytes:
        """Return a consistent backup of the state, in the format of `raftchaos.cluster.state_machine.backup`."""
        ...

    async def read_audit_trail(self, after: int | None, limit: int) -> Sequence[AuditLine]:
        """Return up to `limit` audit records, oldest first.

        The records are those that follow the log index `after`, or the newest ones if `after` is None.
        """
        ...

    def events(self, after: EventId | None) -> AsyncGenerator[Event | EventGap]:
        """Stream the events after a position, or all future events if it is None, until the peer stops.

        An `EventGap` marks missing events. The buffer is bounded, so a slow reader gets a gap instead of exhausting the
        peer's memory. The caller must close the generator with `aclose()`.
        """
        ...

    @property
    def metrics(self) -> MetricsServices:
        """The exporter of this peer's metrics."""
        ...

    async def execute(self, command: Command) -> ProposalResult:
        """Replicate a command on behalf of the current API caller. Use this for writes without a dedicated method."""
        ...

    # Tasks

    async def resolve_pods(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        """Return the experiment with the Kubernetes pods that its rules select now.

        An experiment that targets nodes instead of pods is returned unchanged.

        Raises:
            Refused: If no pod may be targeted, or this peer cannot look up pods.
        """
        ...

    async def check_targets(self, task: str, orchestration: ResolvedOrchestration) -> DryRunDetails:
        """Ask every target node whether it can run its steps, and return each node's description of their consequences.

        The call changes nothing, and does not wait for nodes that are known to be down. If a task with the ID `task`
        already exists, the check is skipped.

        Raises:
            Refused: If a target cannot run its steps, or is active but does not answer.
        """
        ...

    async def preview_metrics(self, orchestration: ResolvedOrchestration) -> tuple[PlannedMetricProbe, ...]:
        """Run each `prometheus` probe of an experiment once on this peer, and return how its results lag.

        Raises:
            Refused: If a query cannot reach its limit.
        """
        ...

    async def submit(self, task: str, orchestration: ResolvedOrchestration) -> ProposalResult:
        """Accept an experiment, and give the resulting task the ID `task`.

        The ID is an idempotency key: submitting the same experiment again returns the existing task.

        Raises:
            Conflict: If the ID belongs to another experiment, or to a finished task that is no longer retained.
            Halted: If the cluster is halted.
            Refused: If the cluster's admission checks reject the experiment.
        """
        ...

    # Nodes

    async def remove_node(self, name: str) -> None:
        """Remove a voter or observer from the registry and from the Raft membership. The call is idempotent.

        Raises:
            Refused: If the node has runs whose faults may be active, or is the last voter.
        """
        ...

    async def promote_node(self, name: str) -> None:
        """Promote an observer to a voter. The call is idempotent.

        Raises:
            NotFound: If there is no such node.
            Refused: If there would be more voters than the autopilot wants, or than any cluster can want.
        """
        ...

    def confirm_move(self) -> tuple[str, ...]:
        """Let the reachable voters that have new addresses vote again, if the quorum depends on it. Return them."""
        ...

    # Halts

    async def halt(self, reason: str, halt_id: str = "") -> HaltResponse:
        """Halt the cluster. This works without a quorum and never raises `NoQuorum`.

        The peer reverts its own faults, records the halt on disk, and notifies every reachable peer. If there is a
        quorum, it also writes the halt to the replicated log.

        Args:
            halt_id: An ID that makes the request safe to retry. If it is empty, the peer generates one.
        """
        ...

    async def confirm_reverts(self, task: str | None, timeout: float) -> RevertConfirmation:
        """Ask the nodes whether they have reverted the faults of a task, or all faults if `task` is None.

        This needs no quorum. It waits up to `timeout` seconds for the nodes that have not confirmed yet.
        """
        ...

    async def resume(self, halts: Sequence[str] | None) -> Sequence[str]:
        """Lift these halts, or all known ones if `halts` is None, and return the lifted IDs.

        Raises:
            NotFound: If a named halt is not in effect.
        """
        ...

    # This node's proxies

    @property
    def traffic(self) -> TrafficTotals:
        """The traffic that this node's proxies have relayed."""
        ...

    async def proxies(self) -> Sequence[ProxyRecord]:
        """Return this node's proxies, sorted by name."""
        ...

    async def add_proxy(self, name: str, listen: str, upstream: str, *files: str, cluster: str = "") -> ProxyRecord:
        """Start a proxy and save it in the data directory. The call is idempotent.

        If `listen` has port 0, the result contains the port that was assigned.

        Args:
            files: The proxy's TLS settings, in the field order of `raftchaos.proxy.spec.proxy_spec.TlsFiles`. The files
                that they name are checked on this machine.
            cluster: For a clustered upstream, the port range (`HOST:FIRST-LAST`) for the proxies of its servers.

        Raises:
            Conflict: If a proxy with this name has other settings.
            HostEnvironmentError: If the address cannot be bound.
            UsageError: If an address is invalid.
        """
        ...

    async def remove_proxy(self, name: str) -> None:
        """Stop and delete a proxy.

        Raises:
            NotFound: If there is no such proxy.
            Refused: If a fault is active on it.
        """
        ...
