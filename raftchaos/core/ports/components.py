"""The interfaces between the components of a peer.

The components (api, agent, telemetry, faults, proxy, consensus) never import one another. Each depends on the protocols
defined here instead. `tests/support/fakes` has in-memory fakes of `ReplicatedLog` and `ProxyControl`. The fakes pass
the same conformance suites as the real implementations.

Experiments refer to a peer as a node. The *effects* of a fault are counters of what it did.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

from msgspec import Struct

from raftchaos import limits
from raftchaos.core.ports.proxy_spec import NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.core.ports.scan import ScanCommand, ScanReply
from raftchaos.model.api.cluster import Quorum
from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.model.state.resolved import ResolvedStep


class CommittedEntry(NamedTuple):
    """A committed command, as the state machine receives it."""

    index: int  # type: ignore[assignment]  # The field shadows `tuple.index`.
    """The position in the Raft log. Indexes have gaps, because Raft's own entries are not passed on."""
    term: int
    """The term of the leader that appended the entry."""
    request_id: str
    """An ID that the proposer chose. A second entry with the same ID must change nothing."""
    wall_ms: int
    """The time at which the leader appended the entry, in milliseconds since the Unix epoch.

    This time can be earlier than the previous entry's. In that case, the state machine uses the previous entry's time
    instead if any task is unfinished.
    """
    command: bytes
    """The command, as encoded by `raftchaos.core.fsm.commands.encode`."""


class ProposalResult(NamedTuple):
    """The result of a proposal."""

    index: int  # type: ignore[assignment]  # The field shadows `tuple.index`.
    """The log index of the entry that carried the command."""
    result: dict[str, Any]
    """The value that `StateMachine.apply` returned on this peer."""


class StateMachine(Protocol):
    """A deterministic state machine that the replicated log drives from the event loop's thread."""

    def apply(self, entry: CommittedEntry) -> object:
        """Apply a committed entry and return the result as a dict that msgpack can encode. Must not raise."""
        ...

    def snapshot(self) -> bytes:
        """Return the whole state in at most `limits.MAX_SNAPSHOT_BYTES` bytes."""
        ...

    def restore(self, data: bytes) -> None:
        """Replace the whole state with a snapshot.

        Raises:
            ValueError: If the bytes are invalid.
        """
        ...


class ReplicaStatus(Struct, frozen=True):
    """A consistent view of a replica's Raft state."""

    name: str
    role: str
    """`leader`, `follower`, `candidate`, or `observer` for a member that does not vote."""
    term: int
    leader: str | None
    """The name of the leader in this peer's current term, or None if it is unknown."""
    commit_index: int
    applied_index: int
    last_index: int
    quorum: Quorum
    ready: bool
    """Whether this peer knows a leader and has applied all entries that were committed before the peer started."""
    leader_ready: bool
    """Whether this peer leads and has applied an entry of its own term."""
    observers: tuple[str, ...] = ()
    """The sorted names of the members that receive the log but do not vote."""
    last_term: int = 0
    """The term of the last entry in the log."""


def needs_new_cluster(voter_count: int, recovering_count: int) -> bool:
    """Return whether so many voters were restored from backups that the remaining voters are not a majority."""
    majority = voter_count // 2 + 1
    return recovering_count > 0 and voter_count - recovering_count < majority


class ReplicaMetrics(NamedTuple):
    """Metrics of a replica that its status does not include."""

    entries: int
    """The number of entries in the log."""
    apply_lag: int
    """The number of entries that a leader has reported as committed but that are not applied yet."""
    election_timeout: float
    """The minimum number of seconds without a message from the leader before this peer starts an election."""
    links: Mapping[str, bool]
    """Whether this peer is connected to each other voter, by name."""


class ReplicatedLog(Protocol):
    """The replicated log, as other components use it. All methods are called from the event loop's thread."""

    def status(self) -> ReplicaStatus:
        """Return the current status. The call is cheap."""
        ...

    async def propose(
        self, request_id: str, command: bytes, *, timeout: float = limits.WRITE_TIMEOUT
    ) -> ProposalResult:
        """Replicate a command and wait until this peer has applied it.

        The command is forwarded to the leader. After a leader change it is retried with the same request ID, until
        `timeout` seconds have passed.

        Raises:
            NoQuorum: If the command certainly did not enter the log.
            Busy: If this peer has too many proposals in flight.
            OutcomeUnknown: If the command may or may not have entered the log.
        """
        ...

    def propose_as_leader(self, request_id: str, command: bytes, term: int) -> bool:
        """Append a command if this peer leads in exactly `term`, and return whether it was appended.

        The command is never forwarded or retried.
        """
        ...

    async def read_barrier(self, *, timeout: float) -> int:
        """Wait until this peer has applied everything that was committed before the call, and return the log index.

        This is Raft's ReadIndex, which makes a subsequent read linearizable.

        Raises:
            NoQuorum: If no leader confirms the index in time.
        """
        ...

    async def confirm_leadership(self, *, timeout: float) -> int:
        """Confirm with a majority that this peer still leads, and return the commit index.

        A majority of voters must answer, in the current term, a message that was sent after this call began. Concurrent
        callers share one round of messages.

        Raises:
            NoQuorum: If the leadership cannot be confirmed.
        """
        ...

    def send(self, peer: str, message: dict[str, Any]) -> bool:
        """Send a best-effort application message over the Raft connection. `peer` may be this peer's own name.

        Returns False if the peer is not connected. True does not guarantee delivery.
        """
        ...

    def on_message(self, handler: Callable[[str, dict[str, Any]], None]) -> None:
        """Register the handler of application messages, which receives the sender's name and the message."""
        ...

    def on_applied(self, callback: Callable[[], None]) -> None:
        """Register a callback that runs after each batch of applied entries and after a snapshot is restored."""
        ...

    def on_change(self, callback: Callable[[], None]) -> None:
        """Register a callback for changes of leader, term, connections or quorum."""
        ...

    async def add_voter(self, name: str, raft_address: str, *, timeout: float) -> None:
        """Add a voter, or promote an observer. Only the leader may call this, for one change at a time.

        Raises:
            Refused: If there would be more than `limits.MAX_VOTERS` voters.
        """
        ...

    async def add_observer(self, name: str, raft_address: str, *, timeout: float) -> None:
        """Add a member that does not vote. Only the leader may call this, for one change at a time."""
        ...

    async def remove_member(self, name: str, *, timeout: float) -> None:
        """Remove a voter or observer. Only the leader may call this.

        A leader that removes itself first hands over leadership.
        """
        ...

    def replication_lag(self) -> dict[str, int]:
        """Return how many committed entries each other member may lack, or {} if this peer does not lead."""
        ...

    def set_address(self, name: str, raft_address: str) -> None:
        """Change the `HOST:PORT` at which a peer is contacted."""
        ...

    async def transfer_leadership(self, *, timeout: float) -> bool:
        """Transfer leadership to the most up-to-date reachable voter, and return whether it happened in time."""
        ...


class Lease(Protocol):
    """A read-only view of this peer's lease (see "Leases" in `docs/explanations/architecture.md`)."""

    @property
    def end(self) -> float:
        """The expiry time, in seconds on `Clock.boot()`. It can be in the past, and is 0.0 before the first lease."""
        ...

    @property
    def epoch(self) -> int:
        """The lease's sequence number, or 0 before the first lease.

        An expired lease is never extended. It is replaced by a lease with a new epoch.
        """
        ...

    def is_valid(self, now: float) -> bool:
        """Return whether a fault may be injected at `now`, a reading of `Clock.boot()`."""
        ...


class HasFileno(Protocol):
    """An open socket, reduced to the methods for getting its file descriptor and closing it."""

    def fileno(self) -> int:
        """Return the file descriptor."""
        ...

    def close(self) -> None:
        """Close the socket."""
        ...


class ProxyControl(Protocol):
    """The interface through which the main process controls the data plane.

    The implementation keeps the *desired state* (proxies and faults) and resends it to a restarted data plane, except
    for faults whose lease has expired. A `key` identifies one `FaultSpec`. Every method raises `RaftchaosError` if the
    data plane fails to perform the operation.
    """

    @property
    def ready(self) -> bool:
        """Whether the data plane is running, responds, and has the whole desired state."""
        ...

    @property
    def socket_path(self) -> str:
        """The path of the control socket. Undo records contain it, so that the reaper can connect on its own."""
        ...

    def set_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """Send the data plane a lease's new expiry time, without waiting for a reply.

        If the previous expiry time has passed, all faults under that lease are first removed from the desired state and
        from the data plane.
        """
        ...

    async def inject(self, fault: FaultSpec) -> None:
        """Inject a fault into a proxy, and return once it is active. The call is idempotent.

        If the call raises, the fault is either inactive or can be reverted with `revert`. A fault that is already
        active is updated atomically and keeps its connections. If the update raises `FaultRefused`, the fault keeps its
        old parameters.
        """
        ...

    async def revert(self, key: str) -> dict[str, int]:
        """Revert a fault and return its effects, or {} for an unknown key. The call is idempotent.

        If the data plane has died, its faults ended with it. The call then succeeds with the last known effects.
        """
        ...

    async def effects(self) -> dict[str, dict[str, int]]:
        """Return the effect counters of each fault, by key. Reverted faults are included until `forget` is called.

        The counter `affected` is the number of requests or connections that a fault affected.
        """
        ...

    async def types_and_proxies(self) -> dict[str, tuple[str, str]]:
        """Return the type and proxy of each active fault by key, as the data plane itself reports them.

        Raises:
            ProxyUnavailable: If the data plane does not respond.
        """
        ...

    async def forget(self, key: str) -> None:
        """Drop the counters of a reverted fault. The call is idempotent."""
        ...

    async def exchange_scan(self, command: ScanCommand) -> ScanReply:
        """Pass a message of a scan's client to the data plane.

        Raises:
            Refused: If a trial fault cannot be injected. The active ones are then unchanged.
            ProxyUnavailable: If the data plane does not respond. The message may have arrived.
        """
        ...

    async def add_proxy(self, proxy: ProxySpec, *sockets: HasFileno) -> None:
        """Start a proxy on listening sockets, which the caller continues to own. The call is idempotent.

        Only a temporary proxy has several sockets. If it exists, it gets the new upstream.

        Raises:
            Refused: If the data plane rejects the proxy.
        """
        ...

    async def remove_proxy(self, name: str) -> None:
        """Stop a proxy and close the data plane's copy of its socket. The call is idempotent."""
        ...

    async def take_sockets(self) -> dict[str, HasFileno]:
        """Take over the listening sockets of a data plane that outlived the previous main process.

        Return the sockets by proxy name, or {} if there is no such data plane.
        """
        ...

    async def proxies(self) -> dict[str, ProxySpec]:
        """Return the running proxies by name, including any that the previous main process started."""
        ...

    @property
    def dropped_buckets(self) -> int:
        """The number of traffic buckets that were dropped because `take_buckets` was not called in time."""
        ...

    def take_buckets(self) -> list[bytes]:
        """Remove and return the buffered traffic buckets, oldest first, without blocking.

        A *traffic bucket* holds the traffic statistics of one second, in the encoding of
        `raftchaos.core.stats.traffic_bucket`. The buffer is bounded.
        """
        ...

    async def stats(self) -> dict[str, ProxyStatistics]:
        """Return the traffic counters of each proxy, by name."""
        ...


@dataclass(frozen=True, slots=True)
class RevertResult:
    """The result of reverting a run."""

    ok: bool
    """Whether all faults are reverted and are marked as reverted in the undo journal."""
    effects: tuple[dict[str, int], ...]
    """The effects of each fault, in the step's order.

    The counter `affected` is the number of requests, processes or resources that the fault affected.
    """
    error: str = ""
    """The reason why some faults are not reverted."""


DryRunDetails = Sequence[Mapping[str, str]]
"""For each step of an experiment, a description of what the step would do on each node, by node name."""


class RunExecutor(Protocol):
    """Injects and reverts runs on this machine and keeps the undo journal. See `raftchaos.faults.runtime.executor`."""

    @property
    def ready(self) -> bool:
        """Whether faults may be injected now.

        This requires that this process owns the undo journal, that a reaper is running and knows the lease, and that
        the data plane responds.
        """
        ...

    @property
    def has_reverted_leftovers(self) -> bool:
        """Whether the faults from before the peer's last restart are reverted.

        Until then, the peer may neither register with the cluster nor inject faults.
        """
        ...

    async def resolve(self, step: ResolvedStep) -> tuple[str, ...]:
        """Return the sorted targets of a step on this node, such as `proxy:payments`.

        Raises:
            NotFound: If a target does not exist on this node.
            Refused: If a fault is forbidden or impossible on a target.
            UsageError: If this release does not accept the parameters.
        """
        ...

    async def dry_run(self, step: ResolvedStep) -> tuple[str, ...]:
        """Describe what each fault of a step would do to each target, beyond what the fault's parameters already say.

        An example is how many bytes a fault would write, and to which file system. The call changes nothing, and raises
        the same errors as `resolve`.
        """
        ...

    async def start(
        self, run: str, step: ResolvedStep, targets: tuple[str, ...], seed: int, permit: Callable[[], float]
    ) -> None:
        """Write the undo record, inject all faults of a step, and return once they are active.

        Args:
            permit: A callback that confirms that the faults may still be injected. It is called while the undo journal
                is locked, and returns the lease's expiry time or raises `Refused`.

        Raises:
            Refused: If `permit` raised it, in which case nothing was injected.
            RaftchaosError: On any other failure. A fault may then be active, so the caller must call `revert`.
        """
        ...

    async def revert(self, run: str) -> RevertResult:
        """Revert all faults of a run. The call is idempotent, and reports failures in its result."""
        ...

    def injections(self, run: str) -> tuple[tuple[str, str], ...]:
        """Return a (fault type, target) pair for each fault that a started run has injected into a target."""
        ...

    def early_end_reasons(self) -> Mapping[str, str]:
        """Return the active runs that have to end early, each with the reason.

        Usually the run has failed, because a fault ended by itself or could not be switched on or off. Two reasons are
        not failures. With `run_reasons.TARGET_REPLACED`, the run continues on a new target. With
        `run_reasons.TARGET_RECOVERED`, the run is complete.
        """
        ...

    def one_shot_outcomes(self) -> dict[str, bool]:
        """For each one-shot run in the undo journal, return whether its action is known to have been performed.

        A *one-shot* run performs an action that cannot be reverted, such as killing a process. False means that the
        outcome is unknown: the peer may have exited between performing the action and recording it.
        """
        ...

    def describe_ineffective_faults(self, run: str) -> str | None:
        """Return a sentence that lists a reverted run's faults that had no effect, or None if there are none."""
        ...

    def reverted_runs(self) -> dict[str, tuple[dict[str, int], ...]]:
        """Return the effects of each run that the undo journal marks as reverted.

        This includes the runs that the reaper reverted.
        """
        ...

    def unfinished_runs(self) -> frozenset[str]:
        """Return the runs that have an undo record but are not yet marked as reverted."""
        ...

    async def forget(self, run: str) -> None:
        """Drop a run's undo record and counters. Call this once the cluster has recorded the end of the run."""
        ...
