"""The cluster, its nodes and its halts, as the API takes and answers them."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec
from msgspec import Meta

from raftchaos import limits
from raftchaos.address import parse_address
from raftchaos.model.api.faults import ActiveFault
from raftchaos.model.api.parts import END, Address, Answer, Body, Flag, Name, Part, Reason, Request, Word
from raftchaos.model.nodes import NodeStatus


class Quorum(Part, frozen=True, omit_defaults=True):
    """Who votes and whom of them a peer can reach now."""

    voters: tuple[str, ...]
    """Names of all voting members, sorted."""
    reachable: tuple[str, ...]
    """Voters with a live connection, the peer itself included if it votes, sorted."""
    has_quorum: bool
    """A majority of the voters is reachable and not recovering."""
    missing: int
    """How many more voters must be reachable for a majority; 0 if there is one."""
    recovering: tuple[str, ...] = ()
    """Reachable voters that do not count, because they were restored from a backup and have not caught up with a
    leader yet."""


class NodeCounts(Part, frozen=True):
    """How many nodes there are, how many of them are drained, and how many are of each status."""

    total: int
    drained: int
    active: int
    degraded: int
    failed: int


class HaltView(Part, frozen=True):
    """A halt that is in force."""

    id: str
    reason: str
    origin: str
    """Name of the peer that was told first."""
    wall_ms: int


class Notices(Part, frozen=True):
    """Notices for receivers outside."""

    waiting: int
    dropped: int
    """How many were never delivered, since newer ones needed their room."""


class Status(Answer, frozen=True):
    """A peer and the cluster at a glance."""

    name: str
    version: str
    cluster: str
    insecure: bool
    """Whether it was started with --insecure."""
    api_address: str
    """Under which others reach its API; empty before it is registered."""
    role: str
    """`leader`, `follower`, `candidate` or `observer`."""
    leader: str
    """Empty if it sees none."""
    term: int
    quorum: Quorum
    observers: tuple[str, ...]
    ready: bool
    reasons: tuple[str, ...]
    """Why it is not ready or not healthy."""
    confirmed_ms: int
    """When a majority last confirmed that this peer is up to date: without a quorum all that it knows is from then. 0
    if never since its start."""
    halted: bool
    halts: tuple[HaltView, ...]
    unsafe: tuple[str, ...]
    """Why no experiment should begin now, as far as this peer knows; empty if one may."""
    faulty: tuple[str, ...]
    """Names of the nodes at which faults are, or may still be, active."""
    nodes: NodeCounts
    tasks_unfinished: int
    tasks_finished: int
    notices: Notices
    active_faults: tuple[ActiveFault, ...]
    """What is active at this peer."""
    commit_index: int
    last_term: int
    """The term of the last entry. The most complete log has the highest one, and then the highest `lastIndex`."""
    last_index: int
    state_hash: str
    """Equal on all peers at equal `index`."""


class NodeView(Answer, frozen=True):
    """A peer as the registry knows it, and its part in the cluster."""

    name: str
    incarnation: int
    directory: str
    raft_address: str
    api_address: str
    status: NodeStatus
    drained: bool
    labels: dict[str, str]
    capabilities: tuple[str, ...]
    proxies: tuple[str, ...]
    called: tuple[str, ...]
    """Those of them that clients have called lately."""
    version: str
    failed_index: int
    reasons: tuple[str, ...]
    notifiers: tuple[str, ...]
    environment: str
    """It takes experiments for this environment only; empty: all."""
    role: str
    """`voter`, `observer`, or empty for a node that is no member."""
    leader: bool
    voter: bool
    reachable: bool
    behind: int | None
    """Committed entries that it is not known to have; only the leader knows it."""
    live_runs: tuple[str, ...]


class Nodes(Answer, frozen=True):
    """All nodes by name."""

    nodes: tuple[NodeView, ...]


class Removed(Answer, frozen=True):
    """What is there no more."""

    removed: str


class JoinBody(Body, frozen=True):
    """A new peer asks to become a member."""

    name: Name
    directory: Annotated[
        str, Meta(pattern=f"^[0-9a-f]{{32}}{END}", description="the id of a data directory: 32 hexadecimal digits")
    ]
    raft_address: Address
    api_address: Address
    version: Word = ""
    observer: Flag = False
    request: Request = ""
    """For its certificate; empty if it needs none."""
    hosts: Annotated[
        tuple[Annotated[str, Meta(min_length=1)], ...],
        Meta(max_length=8, description="a list of at most 8 names or addresses"),
    ] = ()
    token: Word = ""
    """Id of a join token; empty if the caller may let peers in."""
    proof: Annotated[str, Meta(max_length=2 * limits.NAME, description="a signature with the join token, base64")] = ""

    def __post_init__(self) -> None:
        parse_address(self.raft_address, what="the field 'raftAddress'")
        parse_address(self.api_address, what="the field 'apiAddress'")

    def asked(self) -> dict[str, Any]:
        """What the proof signs."""
        told: dict[str, Any] = msgspec.to_builtins(msgspec.structs.replace(self, token="", proof=""))
        return told


class JoinAnswer(Answer, frozen=True):
    """What a new peer needs to take part."""

    cluster: str
    """Id of the cluster."""
    members: dict[str, str]
    """Raft address of every voter by name, and of the new peer: whom it has to be connected to."""
    certificate: str = ""
    """Its certificate and that of the CA, PEM."""
    authorities: str = ""
    """The CAs to trust, PEM."""


class HaltBody(Body, frozen=True):
    """Stop everything."""

    reason: Reason = ""
    id: Annotated[str, Meta(max_length=limits.TASK_ID, description=f"an id of at most {limits.TASK_ID} characters")] = (
        ""
    )
    """Chosen by a caller who may have to repeat the request."""


class HaltAnswer(Answer, frozen=True):
    """A halt is in force."""

    id: str
    logged: bool
    """Whether it is in the Raft log already. If not, every peer that knows it proposes it once there is a quorum."""
    told: tuple[str, ...]
    """Names of the peers that it was sent to directly, the asked one included, sorted. A frozen one obeys later."""


class ResumeBody(Body, frozen=True):
    """Lift halts."""

    halts: Annotated[
        Annotated[tuple[Annotated[str, Meta(min_length=1)], ...], Meta(max_length=1000)] | None,
        Meta(description="a list of at most 1000 ids of halts, or no such field for all"),
    ] = None


class ResumeAnswer(Answer, frozen=True):
    """These halts are not in force any more."""

    lifted: tuple[str, ...]


class HealthCheck(Part, frozen=True, omit_defaults=True):
    """Whether a peer works. Who has not said who he is learns only the first two."""

    live: bool
    ready: bool
    name: str = ""
    reasons: tuple[str, ...] | None = None
