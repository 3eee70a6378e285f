"""What the HTTP API needs from its peer.

The composition root implements `PeerServices` over the replica, the replicated state, the agent and the proxies; the
API and its tests know nothing else about a peer. All methods are called from the loop's thread. Properties and plain
methods are cheap, do no I/O and never raise; `async` ones may wait and raise only subclasses of `RaftchaosError`.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Collection, Mapping, Sequence
from typing import Any, Protocol

from raftchaos.core.commands import Command
from raftchaos.core.interfaces import Deeds, Outcome, ReplicaStatus
from raftchaos.core.measures.traffic import Traffic
from raftchaos.core.service_records import EventId, Gap, Gathered, Health, ProxyRecord
from raftchaos.core.state import ClusterState, HaltRecord
from raftchaos.core.task_records import TaskRecord
from raftchaos.errors import NoQuorum, error_of_code
from raftchaos.hints import HINT_KEYS, Hint, RunCommand, decode_hint
from raftchaos.model.api.access import AuditLine, IssuedToken
from raftchaos.model.api.analytics import HealthScore
from raftchaos.model.api.cluster import HaltAnswer, JoinAnswer, JoinBody
from raftchaos.model.api.faults import ActiveFault, SeenFault
from raftchaos.model.events import Event
from raftchaos.model.resolved import ResolvedOrchestration


class AccessServices(Protocol):
    """Tokens and certificates, as the API sees them. Writes wait and raise as those of `PeerServices`; without TLS
    (--insecure) they raise Refused."""

    @property
    def certificate(self) -> bytes:
        """The certificate that this peer presents to API clients, as DER; empty without TLS."""
        ...

    async def create_token(self, name: str, role: str, seconds: float) -> IssuedToken:
        """Give a caller an API token. Raises Conflict for a name that is taken."""
        ...

    async def create_certificate(self, name: str, role: str, seconds: float, request: str) -> tuple[str, str]:
        """Give a caller a certificate instead of a token: listed and revoked like a token. `request` is PKCS #10, PEM.

        Returns the certificate with that of its CA, and the CAs to trust, both PEM. Refused on a peer without the CA
        key.
        """
        ...

    async def create_join_token(self, seconds: float, single: bool) -> IssuedToken:
        """Make a token with which peers join: any number of them, or one."""
        ...

    async def revoke_token(self, token: str) -> str:
        """End a token, named by its id or its name; returns the id. Raises NotFound."""
        ...

    async def rotate(self) -> str:
        """Begin to replace the CA; returns the fingerprint of the new one. Refused on a peer without the CA key."""
        ...


class AnalystServices(Protocol):
    """The analyst process of the peer, for questions of the API."""

    async def ask(self, what: str, **fields: Any) -> bytes:
        """The answer to a question as JSON, as the API gives it; sums for other peers as they travel. Raises
        AnalystUnavailable, Busy if too many questions wait, and what the analyst refuses."""
        ...


class OtherPeers(Protocol):
    """The other peers of the cluster, for questions of this one's API."""

    async def ask(self, path: str, query: Mapping[str, str], nodes: Collection[str] | None = None) -> Gathered:
        """Ask every other peer (or those of `nodes`) for `path` below /analytics, in parallel, for
        `limits.PEERS_PATIENCE` seconds at most. Never raises for a peer that does not answer, or whose answer is too
        long; Busy if too many such questions are under way."""
        ...

    async def pass_on(self, node: str, method: str, target: str, body: bytes) -> bytes:
        """The JSON that the peer of this node answers to a request; `target` is its path with its query. It takes this
        peer for the caller. Raises what it refuses, and Unreachable."""
        ...


class TaskRecords(Protocol):
    """What this peer has seen of tasks, for their reports."""

    async def read(self, task: str) -> TaskRecord | None:
        """What this peer has seen of a task that is in the history; None if it has nothing (any more)."""
        ...

    async def so_far(self, task: str, until_ms: int) -> TaskRecord | None:
        """What it has seen until then of a task that has not ended; None if it knows no such task."""
        ...


class PeerServices(Protocol):
    """One peer, as its API sees it.

    Every method that writes works on any peer (it is forwarded to the leader), waits at most `limits.WRITE_TIMEOUT`
    seconds unless it says otherwise, and raises

    * the error that a rejected result names (`raise_for_result` does that): NotFound, Conflict, Refused, Halted …;
    * `NoQuorum` if it certainly was not written; its message says how many peers are missing (`no_quorum_message`);
    * `OutcomeUnknown` if it is unknown, `Busy` if too many writes are in flight here.

    The returned `Outcome` has the index that carried the command; it is applied on this peer.
    """

    # ---- who this is -------------------------------------------------------------------------------------------

    @property
    def name(self) -> str:
        """Name of this peer and of its node."""
        ...

    @property
    def cluster(self) -> str:
        """Id of the cluster; empty until this peer is a member of one."""
        ...

    @property
    def insecure(self) -> bool:
        """Whether it was started with --insecure."""
        ...

    @property
    def certificate_end(self) -> float:
        """When its certificate ends, in seconds since 1970; 0 if it has none."""
        ...

    @property
    def access(self) -> AccessServices:
        """Tokens and certificates."""
        ...

    @property
    def analyst(self) -> AnalystServices:
        """The process that explains what this peer has recorded."""
        ...

    @property
    def peers(self) -> OtherPeers:
        """The other peers, and what they have recorded."""
        ...

    @property
    def records(self) -> TaskRecords:
        """What this peer has seen of ended tasks."""
        ...

    # ---- reads -------------------------------------------------------------------------------------------------

    @property
    def state(self) -> ClusterState:
        """The newest applied state; belongs to `applied_index` when both are read without an await between them."""
        ...

    @property
    def applied_index(self) -> int:
        """Raft index that `state` shows."""
        ...

    def state_hash(self) -> str:
        """Hash of `state` in hexadecimal: equal on all peers at equal index."""
        ...

    def status(self) -> ReplicaStatus:
        """The replica: role, term, leader, quorum, indexes."""
        ...

    @property
    def confirmed(self) -> float:
        """When this peer was certainly up to date last, in seconds since 1970: a majority has confirmed it. 0 if never
        since its start."""
        ...

    def behind(self) -> Mapping[str, int]:
        """How many committed entries each other member is not known to have; empty unless this peer leads."""
        ...

    def health(self) -> Health:
        """Whether it works; for /healthz and /readyz."""
        ...

    def health_score(self, *, unexplained: bool = False) -> HealthScore | None:
        """How well the services of this node did in the last minute, or only while no fault was active at it; None if
        nothing is known."""
        ...

    def active_faults(self) -> Sequence[ActiveFault]:
        """The faults that are active at this peer now, by run."""
        ...

    async def seen_faults(self) -> Sequence[SeenFault]:
        """The faults on this peer, as read back from the system, compared with its undo journal."""
        ...

    @property
    def unable(self) -> Mapping[str, str]:
        """The fault types that this peer's machine cannot inject, and why not."""
        ...

    def local_halts(self) -> Sequence[HaltRecord]:
        """The halts that this peer obeys although the state does not hold them (yet)."""
        ...

    async def read_barrier(self) -> int:
        """Waits until this peer has applied everything that was committed before this call.

        Returns that index. Raises NoQuorum.
        """
        ...

    def backup(self) -> bytes:
        """The state as `core.backup` encodes it: consistent, with a checksum, at most `backup.LARGEST` bytes."""
        ...

    async def audit(self, after: int | None, limit: int) -> Sequence[AuditLine]:
        """At most `limit` lines of the trail of this peer after this index, or the newest ones, oldest first."""
        ...

    def events(self, after: EventId | None) -> AsyncGenerator[Event | Gap, None]:
        """The events after that place, in order, for ever; from now on if it is None.

        Yields a `Gap` wherever events are missing. Ends when the peer stops. Bounded: a slow reader gets a gap, and
        does not use up the peer's memory. The iterator is closed with `aclose()`.
        """
        ...

    def metrics_text(self) -> str:
        """All metrics of this peer in the Prometheus text format 0.0.4."""
        ...

    async def decide(self, command: Command) -> Outcome:
        """Puts a command of the present caller into the log, for all that needs nothing else of the peer."""
        ...

    # ---- tasks -------------------------------------------------------------------------------------------------

    async def with_pods(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        """The orchestration with the pods of Kubernetes that its rules choose now; the same if it is done to nodes.

        Raises Refused if there are none that may be touched, or this peer cannot look.
        """
        ...

    async def check(self, task: str, orchestration: ResolvedOrchestration) -> Deeds:
        """Asks every target whether it can run its steps; an existing task is not checked again.

        Returns what each step would do beyond what it says itself, by node. Raises Refused with what each target lacks,
        or that it is active and does not answer. Changes nothing; does not wait for nodes known to be down.
        """
        ...

    async def submit(self, task: str, orchestration: ResolvedOrchestration) -> Outcome:
        """Accepts an orchestration as the task of this id.

        The id is the request id for ever: the same id with the same orchestration is answered with the task that
        exists. Raises Conflict if it belongs to another orchestration or has left the history, Halted, Refused.
        """
        ...

    # ---- nodes -------------------------------------------------------------------------------------------------

    async def remove_node(self, name: str) -> None:
        """Removes the node from the registry and from the members, whether it votes or observes.

        Refused while it is not failed and has live runs, and for the last voter. Repeating it is harmless.
        """
        ...

    async def promote_node(self, name: str) -> None:
        """Lets an observer vote. Repeating it is harmless. Raises NotFound, and Refused above `limits.VOTERS`."""
        ...

    async def join(self, body: JoinBody) -> JoinAnswer:
        """Makes a new peer a member; through the leader, whichever peer is asked. It has proved to have the join token
        that it names, or its caller may let peers in.

        The same request again is answered the same. Raises Conflict if another data directory has the name.
        """
        ...

    # ---- halt and resume ---------------------------------------------------------------------------------------

    async def halt(self, reason: str, halt_id: str = "") -> HaltAnswer:
        """Stops everything: reverts the faults of this peer, remembers the halt on disk, tells every peer that it
        reaches, and puts it into the log if there is a quorum.

        Works without a quorum and never raises NoQuorum. `halt_id` is chosen by a caller who may have to repeat the
        request; empty: the peer makes one.
        """
        ...

    async def resume(self, halts: Sequence[str] | None) -> Sequence[str]:
        """Lifts these halts, or all that this peer knows; returns the ids that were lifted.

        Raises NotFound for an id that is not in force.
        """
        ...

    # ---- proxies of this node ----------------------------------------------------------------------------------

    @property
    def traffic(self) -> Traffic:
        """What the proxies of this node have relayed."""
        ...

    async def proxies(self) -> Sequence[ProxyRecord]:
        """The proxies of this node, by name."""
        ...

    async def add_proxy(self, name: str, listen: str, upstream: str, *files: str, cluster: str = "") -> ProxyRecord:
        """Starts a proxy and keeps it in the data directory; the answer has the port that a `:0` became.

        `files` are `core.proxied.TlsFiles` on this machine; they are checked. `cluster`: see `ProxyRecord`.

        The same proxy again is answered the same. Raises Conflict if the name has other values, MachineUnusable if the
        address cannot be listened on, UsageError for invalid addresses.
        """
        ...

    async def remove_proxy(self, name: str) -> None:
        """Stops a proxy and forgets it. Raises NotFound, and Refused while a fault is active in it."""
        ...


def raise_for_result(result: Mapping[str, Any]) -> Mapping[str, Any]:
    """Returns the result of an applied command, or raises the error that a rejected one names.

    A rejected result is `{"ok": False, "code": ..., "error": ...}` and may have a `hint`; anything else in it becomes
    the details of the error.
    """
    if result.get("ok", False):
        return result
    message = str(result.get("error") or "the cluster refused the command")
    details = {key: value for key, value in result.items() if key not in ("ok", "code", "error", *HINT_KEYS)}
    raise error_of_code(str(result.get("code", "refused")), message, hint=decode_hint(result), details=details)


def no_quorum_message(status: ReplicaStatus) -> str:
    """The error of a write without a quorum: which peers are missing."""
    quorum = status.quorum
    voters = len(quorum.voters)
    reachable = len(quorum.reachable)
    if quorum.has_quorum and status.leader is not None:
        return f"the leader {status.leader} is known but did not answer in time: a disk or a peer may be slow"
    if quorum.has_quorum:
        return f"no leader: {reachable} of {voters} voting peers are reachable, and an election is running"
    missing = "1 peer is missing" if quorum.missing == 1 else f"{quorum.missing} peers are missing"
    if quorum.recovering:
        restored = f"{', '.join(quorum.recovering)} {'was' if len(quorum.recovering) == 1 else 'were'} restored"
        if _needs_new_cluster(status):
            return f"no quorum: {restored} from a backup, and the other voters are no majority"
        return f"no quorum: {restored} from a backup and cannot vote until a leader is elected; {missing} for that"
    return f"no quorum: {missing} for a majority of the {voters} voters (not reachable: {_unreachable_voters(status)})"


def no_quorum_hint(status: ReplicaStatus) -> Hint:
    """Return the remedy for the situation that `no_quorum_message` describes."""
    if status.quorum.has_quorum:
        return "wait a moment and repeat the request"
    if _needs_new_cluster(status):
        return RunCommand(
            "stop all peers, then run on the one with the newest data", "raftchaos node force-new-cluster"
        )
    if status.quorum.recovering:
        return (
            f"start {_unreachable_voters(status)} "
            "(if its data is lost for good, see 'The majority is lost for good' in docs/operations.md)"
        )
    return NoQuorum.spec.hint


def _needs_new_cluster(status: ReplicaStatus) -> bool:
    """Return whether so many voters were restored from backups that the others can never elect a leader."""
    voters = len(status.quorum.voters)
    restored = len(status.quorum.recovering)
    return restored > 0 and voters - restored <= voters // 2


def _unreachable_voters(status: ReplicaStatus) -> str:
    return ", ".join(name for name in status.quorum.voters if name not in status.quorum.reachable) or "unknown"
