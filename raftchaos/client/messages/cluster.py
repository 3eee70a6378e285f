"""The API's requests and responses for the cluster, its nodes and its halts (emergency stops)."""

from collections.abc import Iterable
from typing import Annotated, Any

import msgspec
from msgspec import Meta, field

from raftchaos.analytics.results.views import InsightWarning, NextLimit, ObjectiveSummary, UncheckedCause, UncheckedNode
from raftchaos.client.messages.autopilot import AutopilotView, DirectoryId
from raftchaos.client.messages.faults import ActiveFault
from raftchaos.client.messages.problems import ProblemView, UnfinishedSuiteRun
from raftchaos.client.messages.reverts import RevertConfirmation
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state.unconfirmed import UnconfirmedFault
from raftchaos.common import limits
from raftchaos.common.network.address import parse_address
from raftchaos.common.schema.api_body import (
    Address,
    ApiObject,
    ApiRequestBody,
    ApiResponse,
    CertificateRequestPem,
    Flag,
    Name,
    Reason,
    ShortText,
)
from raftchaos.raft.quorum import Quorum


class NodeCounts(ApiObject, frozen=True):
    """The number of nodes in total, the number that are drained, and the number in each status."""

    total: int
    drained: int
    active: int
    degraded: int
    failed: int


class HaltView(ApiObject, frozen=True):
    """A halt (emergency stop) that is in force."""

    id: str
    reason: str
    origin: str
    """The name of the peer that received the halt first."""
    wall_ms: int


class NotificationCounts(ApiObject, frozen=True):
    """The state of the queue of notifications to external receivers."""

    pending: int
    dropped: int
    """The number of notifications that were discarded undelivered because the queue was full."""


class StateDifference(ApiObject, frozen=True):
    """The nodes whose replicated states differ although they have applied the same log."""

    index: int
    """The log index at which the difference was first seen."""
    nodes: tuple[str, ...]
    """The nodes whose state differs from the majority's. Without a majority, these are all nodes that were compared."""
    majority: tuple[str, ...]
    """The voters that have the same state, if they are a majority. Otherwise it is empty."""


class ExposedCaKey(ApiObject, frozen=True):
    """A trusted certificate authority (CA) whose key may be on the disk of a removed node."""

    node: str
    needs_rotation: bool
    """Whether a user must rotate the CA, because it cannot cross-sign. Otherwise it is being replaced."""


class ClusterStatus(ApiResponse, frozen=True):
    """A summary of the responding peer and its cluster."""

    name: str
    version: str
    cluster: str
    insecure: bool
    """Whether the peer was started with --insecure."""
    api_address: str
    """The address at which others reach the peer's API. It is empty until the peer is registered."""
    role: str
    """`leader`, `follower`, `candidate` or `observer`."""
    leader: str
    """The name of the leader, or empty if the peer knows of none."""
    term: int
    quorum: Quorum
    observers: tuple[str, ...]
    autopilot: AutopilotView
    ready: bool
    reasons: tuple[str, ...]
    """The reasons why the peer is not ready or not healthy."""
    last_quorum_contact_ms: int
    """The last time at which a majority confirmed that this peer is up to date.

    It is 0 if that has not happened since the peer started. If the cluster has no quorum, this time shows how old the
    peer's information is.
    """
    halted: bool
    halts: tuple[HaltView, ...]
    unsafe_reasons: tuple[str, ...]
    """The reasons not to start an experiment now, such as a warning at any node. They are advice, and block nothing."""
    nodes_with_faults: tuple[str, ...]
    """The names of the nodes on which faults are, or may still be, active."""
    nodes: NodeCounts
    tasks_unfinished: int
    tasks_finished: int
    notifications: NotificationCounts
    active_faults: tuple[ActiveFault, ...]
    """The faults that are active on this peer."""
    commit_index: int
    last_term: int
    """The term of the last log entry.

    Among several peers, the one with the highest `lastTerm` has the most complete log. A tie is decided by the higher
    `lastIndex`.
    """
    last_index: int
    state_hash: str
    """A hash of the replicated state. It is the same on all peers at the same `index`."""
    warnings: tuple[InsightWarning, ...] = ()
    """The warnings of all nodes, most urgent first. The field is omitted if there are none."""
    unchecked_nodes: tuple[UncheckedNode, ...] = ()
    """The nodes whose warnings are unknown. The field is omitted if there are none."""
    report_ages: dict[str, float] = field(default_factory=dict)
    """For each other node, the age in seconds of the report from which its warnings and its health are taken."""
    objectives: tuple[ObjectiveSummary, ...] = ()
    """The state of each objective, most urgent first. The field is omitted if there are none."""
    health_scores: dict[str, float] = field(default_factory=dict)
    """The health of each node in the last minute, from 0 to 100."""
    nodes_without_traffic: tuple[str, ...] = ()
    """The nodes whose health score covers no requests through proxies, and so does not show that a service works."""
    nodes_without_forecasts: tuple[str, ...] = ()
    """The nodes that have too few readings for a forecast, as in their first five minutes."""
    unknown_resources: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """For the other nodes, the metrics of the memory, disks and inodes that could run out without a warning."""
    next_limits: tuple[NextLimit, ...] = ()
    """The five resources of hosts and objectives that will run out first, and then the first of each other node."""
    next_limits_note: str | None = None
    """What `nextLimits` leaves out, in plain words. It is never missing if that list is empty."""
    unconfirmed_faults: tuple[UnconfirmedFault, ...] = ()
    """The faults that may be active on any node, including removed ones. The field is omitted if there are none."""
    incompatible_voters: tuple[str, ...] = ()
    """The voters whose release has another protocol, if the peer can reach no majority because of them."""
    state_difference: StateDifference | None = None
    """The result of the leader's latest comparison of the peers' states. The field is omitted if none differs."""
    failed_observers: tuple[str, ...] = ()
    """The `observers` that have been declared failed. The field is omitted if there are none."""
    exposed_ca_key: ExposedCaKey | None = None
    """The field is omitted if no removed node can have the key of a trusted CA."""
    problems: tuple[ProblemView, ...] = ()
    """The broken services, and the work that is suspended, is overdue or has tested nothing. Omitted if empty."""
    suite_runs: tuple[UnfinishedSuiteRun, ...] = ()
    """The suite runs that are running or waiting, in their order. The field is omitted if there are none."""
    suspended_suites: tuple[str, ...] = ()
    """The suites whose schedules are suspended, for whatever reason. The field is omitted if there are none."""

    def with_reachability(self, nodes: Iterable[NodeView]) -> tuple[NodeView, ...]:
        """Return the nodes, with those that have no current report in this status marked as not reachable.

        The registry takes some seconds to notice that a node is frozen, or that an observer is gone.
        """
        silent = {unchecked.node for unchecked in self.unchecked_nodes if unchecked.cause is UncheckedCause.UNREACHABLE}
        return tuple(msgspec.structs.replace(node, reachable=False) if node.name in silent else node for node in nodes)


class NodeView(ApiResponse, frozen=True):
    """A node as the registry records it, with its role in the cluster."""

    name: str
    incarnation: int
    """A number that increases with every start of the peer."""
    directory_id: str
    """The ID of the peer's data directory."""
    raft_address: str
    api_address: str
    status: NodeStatus
    drained: bool
    labels: dict[str, str]
    capabilities: tuple[str, ...]
    proxies: tuple[str, ...]
    recently_used_proxies: tuple[str, ...]
    """The names of the proxies that clients have called recently."""
    version: str
    failed_index: int
    """The log index at which the node was last declared failed, or 0 if it never was."""
    reasons: tuple[str, ...]
    notifiers: tuple[str, ...]
    environment: str
    """The only environment whose experiments the node accepts, or empty if it accepts all."""
    role: str
    """`voter`, `observer`, or empty if the node is not a member."""
    leader: bool
    voter: bool
    reachable: bool
    lag_entries: int | None
    """The number of committed entries that the node has not acknowledged.

    Only the leader reports this number. If the node has never answered it, only the entries of its term count.
    """
    live_runs: tuple[str, ...]
    """The IDs of the node's runs that have started and not ended."""
    unconfirmed_faults: tuple[UnconfirmedFault, ...] = ()
    """The faults that may be active on the node. The field is omitted if there are none."""
    observer_only: bool = False
    """Whether the node is never promoted automatically. The field is omitted if it is false."""

    @property
    def is_failed_observer(self) -> bool:
        """Whether the node has been declared failed and has no vote, as after the replacement of its host."""
        return self.status is NodeStatus.FAILED and not self.voter

    @property
    def status_label(self) -> str:
        """The status for readers, which is `unreachable` for a silent node that has not been declared failed yet."""
        return self.status if self.reachable or self.status is NodeStatus.FAILED else "unreachable"


class Nodes(ApiResponse, frozen=True):
    """All nodes, sorted by name."""

    nodes: tuple[NodeView, ...]


class NodeRemovalResponse(ApiResponse, frozen=True):
    """The confirmation that a node was removed."""

    removed: str
    unconfirmed_faults: tuple[UnconfirmedFault, ...] = ()
    """The faults that may still be active on the node. They stay listed in the status until they are dismissed."""
    exposed_ca_key: ExposedCaKey | None = None
    """The field is omitted if no removed node can have the key of a trusted CA."""


class MoveConfirmation(ApiResponse, frozen=True):
    """The answer to a user's word that the voters with new addresses are no copies."""

    voters: tuple[str, ...]
    """The voters that were told to vote again."""


class TargetGroup(ApiObject, frozen=True):
    """A node as a scrape target, in the format of Prometheus' HTTP service discovery."""

    targets: tuple[str, ...]
    """The address of the node's API."""
    labels: dict[str, str]
    """The node's name, as `__meta_raftchaos_node`. Prometheus drops this label unless a relabeling rule copies it."""


class RemovalResponse(ApiResponse, frozen=True):
    """The confirmation that something was removed."""

    removed: str
    """The name or ID of what was removed."""


_PeerProtocol = Annotated[
    Annotated[int, Meta(ge=0, le=1_000_000)] | None, Meta(description="the version of the protocol between peers")
]


class JoiningRelease(ApiRequestBody, frozen=True, forbid_unknown_fields=False):
    """The part of `JoinBody` that no release may change. It is checked first, because the rest may not be readable."""

    version: ShortText = ""
    protocol: _PeerProtocol = None


class JoinBody(ApiRequestBody, frozen=True):
    """A new peer's request to join the cluster."""

    name: Name
    directory_id: DirectoryId
    raft_address: Address
    api_address: Address
    version: ShortText = ""
    observer: Flag = False
    """Whether the peer must never be promoted automatically."""
    csr: CertificateRequestPem = ""
    """A certificate signing request, or empty if the peer needs no certificate."""
    hosts: Annotated[
        tuple[Annotated[str, Meta(min_length=1)], ...],
        Meta(max_length=8, description="a list of at most 8 names or addresses"),
    ] = ()
    token: ShortText = ""
    """The ID of a join token, or empty if the caller itself is allowed to admit peers."""
    proof: Annotated[
        str, Meta(max_length=2 * limits.MAX_NAME_LENGTH, description="a base64 signature made with the join token")
    ] = ""
    protocol: _PeerProtocol = None
    """If it is omitted, an incompatible peer is refused only when it connects to the Raft port."""

    def __post_init__(self) -> None:
        parse_address(self.raft_address, what="the field 'raftAddress'")
        parse_address(self.api_address, what="the field 'apiAddress'")

    def signed_fields(self) -> dict[str, Any]:
        """Return the fields that `proof` signs, as plain data."""
        fields: dict[str, Any] = msgspec.to_builtins(msgspec.structs.replace(self, token="", proof=""))
        return fields


class JoinResponse(ApiResponse, frozen=True):
    """The information that a new peer needs to join the cluster."""

    cluster: str
    """The ID of the cluster."""
    members: dict[str, str]
    """The Raft addresses of the new peer and of all voters, by node name. The new peer must connect to the voters."""
    certificate: str = ""
    """The new peer's certificate followed by its CA's certificate, in PEM format."""
    authorities: str = ""
    """The certificates of the CAs to trust, in PEM format."""


class HaltBody(ApiRequestBody, frozen=True):
    """A request for an emergency stop, which reverts all faults and prevents new ones."""

    reason: Reason = ""
    id: Annotated[
        str,
        Meta(
            max_length=limits.MAX_TASK_ID_LENGTH, description=f"an id of at most {limits.MAX_TASK_ID_LENGTH} characters"
        ),
    ] = ""
    """An ID that the caller may choose, so that the request can be retried safely."""
    confirm: Flag = True
    """Whether the response waits, for five seconds at most, until all nodes have confirmed their reverts."""


class HaltResponse(ApiResponse, frozen=True):
    """A halt that is in force. Only `reverts` says whether it has ended the faults."""

    id: str
    committed: bool
    """Whether the halt is already in the Raft log.

    If not, every peer that has received the halt proposes it once there is a quorum.
    """
    notified_peers: tuple[str, ...]
    """The sorted names of the peers to which the halt was sent directly, including the responding peer.

    A peer whose process is suspended applies the halt as soon as the process continues.
    """
    reverts: RevertConfirmation | None = None
    """Which nodes have confirmed that their faults are reverted. It is omitted if the request has `confirm: false`."""
    disk_full: tuple[str, ...] = ()
    """The responding peers whose disk is full. They do not learn whether the others have committed the halt."""
    unstored_at: tuple[str, ...] = ()
    """The responding peers that have failed to store the halt. They obey it, but would forget it in a restart."""


class ResumeBody(ApiRequestBody, frozen=True):
    """A request to lift halts."""

    halts: Annotated[
        Annotated[tuple[Annotated[str, Meta(min_length=1)], ...], Meta(max_length=1000)] | None,
        Meta(description="a list of at most 1000 halt IDs; omit the field to lift all halts"),
    ] = None


class ResumeResponse(ApiResponse, frozen=True):
    """The halts that were lifted."""

    lifted_halt_ids: tuple[str, ...]
    unconfirmed_faults: tuple[UnconfirmedFault, ...] = ()
    """The faults that may still be active. The field is omitted if there are none."""


class ReloadResponse(ApiResponse, frozen=True):
    """A peer that has begun to reload."""

    name: str
    incarnation: int
    """The incarnation that is ending. The reload is complete when the node has a higher one, and the peer is ready."""


class HealthCheck(ApiObject, frozen=True, omit_defaults=True):
    """The liveness and readiness of a peer. Unauthenticated callers get only `live` and `ready`."""

    live: bool
    ready: bool
    name: str = ""
    reasons: tuple[str, ...] | None = None
