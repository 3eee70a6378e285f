"""The interfaces of the replicated log, and of the state machine that it drives.

Other components depend on these rather than on PySyncObj. `tests/support/fakes` has an in-memory fake of
`ReplicatedLog`, which passes the same conformance suite as the real implementation.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Any, NamedTuple, Protocol

from msgspec import Struct

from raftchaos.common import limits
from raftchaos.raft.quorum import Quorum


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
    """The command, as encoded by `raftchaos.cluster.state_machine.commands.encode`."""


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
        """Return the whole state in at most `raftchaos.cluster.state_machine.backup.MAX_SNAPSHOT_BYTES` bytes."""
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
    stopped: bool = False
    """Whether the replica was closed or has failed. `quorum` then lists nobody as reachable."""
    recovering: bool = False
    """Whether this peer has lost data, and may not vote until it has caught up."""

    @property
    def disk_full(self) -> bool:
        """Whether this peer takes no part in Raft because its own disk is full. It then knows no leader."""
        return self.name in self.quorum.disk_full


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


class MembershipChanger(Protocol):
    """Changes the members and the leader of a replicated log. `conf_change` implements it."""

    async def add_voter(
        self, name: str, raft_address: str, *, timeout: float, on_queued: Callable[[], object] = ...
    ) -> None:
        """Add a voter, or promote an observer. Only the leader may call this, for one change at a time.

        Args:
            on_queued: Called when the change gets its place in the log. A command that it proposes as the leader is
                the next entry, and is replicated together with the change.

        Raises:
            Refused: If there would be more than `limits.MAX_VOTERS` voters.
        """
        ...

    async def add_observer(self, name: str, raft_address: str, *, timeout: float) -> None:
        """Add a member that does not vote. Only the leader may call this, for one change at a time."""
        ...

    async def demote_voter(self, name: str, *, timeout: float, on_queued: Callable[[], object] = ...) -> None:
        """Make another voter an observer. Only the leader may call this. See `add_voter` for `on_queued`.

        Raises:
            Refused: If the remaining voters would have no quorum.
        """
        ...

    async def remove_member(self, name: str, *, timeout: float) -> None:
        """Remove a voter or observer. Only the leader may call this.

        A leader that removes itself first hands over leadership.
        """
        ...

    async def transfer_leadership(self, *, timeout: float, avoid: Collection[str] = ()) -> bool:
        """Transfer leadership to the most up-to-date reachable voter, and return whether it happened in time.

        A voter in `avoid` is chosen only if there is no other.
        """
        ...


class ReplicatedLog(Protocol):
    """The replicated log, as other components use it. All methods are called from the event loop's thread."""

    @property
    def membership_changes(self) -> MembershipChanger:
        """The operations that add and remove members, and transfer the leadership."""
        ...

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

    def is_connected(self, peer: str) -> bool:
        """Return whether this peer has a connection to another. One to a resting peer may have broken unnoticed."""
        ...

    def set_resting(self, is_resting: bool) -> None:
        """Say whether this peer has no work that needs a failure to be noticed promptly.

        An observer then checks its connections rarely. A leader lets all voters rest once the log has been quiet for a
        few seconds: it sends heartbeats rarely, and the voters wait longer for them.
        """
        ...

    def keep_full_pace(self) -> None:
        """Keep the voters from resting for the length of a lease, if this peer leads.

        Every voter that takes part in a later `confirm_leadership` has returned to its usual timeouts before.
        """
        ...

    def overdue_voters(self) -> dict[str, float]:
        """Return for how many seconds each other voter has owed this leader a reply, or {} if it does not lead."""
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

    def replication_lag(self) -> dict[str, int]:
        """Return how many committed entries each other member may lack, or {} if this peer does not lead."""
        ...

    def reconnect(self, name: str, raft_address: str) -> None:
        """Dial a member at this `HOST:PORT` now, however long it has been unreachable, unless it is connected."""
        ...

    def set_address(self, name: str, raft_address: str) -> None:
        """Change the `HOST:PORT` at which a peer is contacted."""
        ...
