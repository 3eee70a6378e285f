"""The small Protocols through which the rooms of one peer meet.

Sibling rooms (api, agent, telemetry, faults, proxy, consensus) never import one another. What one of them needs from
another is defined here. The replicated log and the control of the proxy process have twins in memory for tests
(`tests/in_memory`), which pass the same conformance suites as the real parts.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

from msgspec import Struct

from raftchaos import limits
from raftchaos.core.proxied import NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.core.tickets import Deal, Seen
from raftchaos.model.api.cluster import Quorum
from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.model.resolved import ResolvedStep


class Entry(NamedTuple):
    """One committed command, as the state machine receives it."""

    index: int  # type: ignore[assignment]  # a field here, a method of every tuple
    """Position in the Raft log; grows by at least one from entry to entry (entries of Raft itself are not shown)."""
    term: int
    """Term of the leader that appended it."""
    request_id: str
    """Chosen by the proposer; the same id may arrive twice and must then change nothing."""
    wall_ms: int
    """Milliseconds since 1970-01-01 UTC, read by the leader when it appended the entry. May step backwards: the state
    machine takes the time of the entry before instead while a task continues."""
    command: bytes
    """`core.commands.encode` of a command."""


class Outcome(NamedTuple):
    """The result of a proposal."""

    index: int  # type: ignore[assignment]  # a field here, a method of every tuple
    """Log index of the entry that carried it."""
    result: dict[str, Any]
    """What `StateMachine.apply` returned on this peer."""


class StateMachine(Protocol):
    """Driven by the replicated log. Called from the loop's thread only; deterministic; never raises in `apply`."""

    def apply(self, entry: Entry) -> object:
        """Apply one committed entry; returns the result as a msgpack-able dict."""
        ...

    def snapshot(self) -> bytes:
        """The whole state as bytes, at most `limits.SNAPSHOT`."""
        ...

    def restore(self, data: bytes) -> None:
        """Replace the whole state. Raises ValueError if the bytes are invalid."""
        ...


class ReplicaStatus(Struct, frozen=True):
    """One consistent look at the replica."""

    name: str
    role: str
    """`leader`, `follower`, `candidate`, or `observer` for a member that does not vote."""
    term: int
    leader: str | None
    """Name of the leader this peer knows in its term."""
    commit_index: int
    applied_index: int
    last_index: int
    quorum: Quorum
    ready: bool
    """It has applied everything that was committed when it started, and it knows a leader."""
    leader_ready: bool
    """It leads, and an entry of its own term is committed and applied."""
    observers: tuple[str, ...] = ()
    """Names of the members that are sent the log and do not vote, sorted."""
    last_term: int = 0
    """The term of the last entry in the log."""


class LogFigures(NamedTuple):
    """Measurements of a replica besides its status."""

    entries: int
    """Entries that its log keeps."""
    apply_lag: int
    """Entries that it knows as committed, by a leader's word, and has not applied."""
    election_timeout: float
    """Seconds without a leader's message after which it may ask for an election, at the earliest."""
    links: Mapping[str, bool]
    """Whether it is connected to each other voter, by name."""


class ReplicatedLog(Protocol):
    """The replicated log as the other rooms see it. All methods are called from the loop's thread."""

    def status(self) -> ReplicaStatus:
        """The present state; cheap."""
        ...

    async def propose(self, request_id: str, command: bytes, *, timeout: float = limits.WRITE_TIMEOUT) -> Outcome:
        """Replicate a command through any peer and wait until it is applied on this one.

        It is forwarded to the leader, and repeated across changes of the leader with the same request id until
        `timeout` seconds have passed. Raises NoQuorum (it certainly did not enter the log), Busy (too many in flight
        here) or OutcomeUnknown.
        """
        ...

    def propose_as_leader(self, request_id: str, command: bytes, term: int) -> bool:
        """Append a command only if this peer leads in exactly `term`; never forwarded nor repeated.

        Returns False if it was not appended.
        """
        ...

    async def read_barrier(self, *, timeout: float) -> int:
        """A linearizable read index; returns once this peer has applied it. Raises NoQuorum."""
        ...

    async def confirm_leadership(self, *, timeout: float) -> int:
        """Leader only: the commit index, after a majority of the voters answered, in this leader's own term, a message
        that was sent after this call. Concurrent callers share a round. Raises NoQuorum.
        """
        ...

    def send(self, peer: str, message: dict[str, Any]) -> bool:
        """Send an unreliable application message to a peer (this one included) over the Raft connection.

        Returns False if the peer is not connected. True does not mean that it arrives.
        """
        ...

    def on_message(self, handler: Callable[[str, dict[str, Any]], None]) -> None:
        """Register the handler of application messages: called with the sender's name and the message."""
        ...

    def on_applied(self, callback: Callable[[], None]) -> None:
        """Register a callback for after each batch of applied entries and after each restore."""
        ...

    def on_change(self, callback: Callable[[], None]) -> None:
        """Register a callback for changes of leader, term, connections or quorum."""
        ...

    async def add_voter(self, name: str, raft_address: str, *, timeout: float) -> None:
        """Make a peer, which may be an observer by now, a voting member (leader only, one change at a time).

        Raises Refused above `limits.VOTERS`.
        """
        ...

    async def add_observer(self, name: str, raft_address: str, *, timeout: float) -> None:
        """Make a peer a member that gets the log and does not vote (leader only, one change at a time)."""
        ...

    async def remove_member(self, name: str, *, timeout: float) -> None:
        """Remove a voter or an observer from the members (leader only; a leader that removes itself hands over)."""
        ...

    def behind(self) -> dict[str, int]:
        """How many committed entries each other member is not known to have; empty unless this peer leads."""
        ...

    def set_address(self, name: str, raft_address: str) -> None:
        """Connect to this peer at `HOST:PORT` from now on."""
        ...

    async def transfer_leadership(self, *, timeout: float) -> bool:
        """Hand leadership to the most advanced reachable voter; False if it did not happen in `timeout` seconds."""
        ...


class Lease(Protocol):
    """This peer's lease, as known to its keeper (docs/architecture.md, "Leases")."""

    @property
    def end(self) -> float:
        """When it ends, in seconds of `Clock.boot()`; 0.0 if there never was one. It may have passed."""
        ...

    @property
    def epoch(self) -> int:
        """Its number: grows whenever a new lease begins; one that has ended is never extended. 0 before the first."""
        ...

    def running(self, now: float) -> bool:
        """Whether something may be started at this instant of `Clock.boot()`."""
        ...


class HasFileno(Protocol):
    """An open socket, for its descriptor alone."""

    def fileno(self) -> int:
        """Its file descriptor."""
        ...

    def close(self) -> None:
        """Close it."""
        ...


class ProxyControl(Protocol):
    """The data plane, as main commands it: the proxy process.

    The implementation keeps the wanted table (proxies and faults) and sends it again to a restarted process, each fault
    only while its lease runs. A `key` is that of one `FaultSpec`. Every method raises `RaftchaosError` with the reason
    if the process fails to do it.
    """

    @property
    def ready(self) -> bool:
        """The process runs, answers, and has the whole wanted table."""
        ...

    @property
    def socket_path(self) -> str:
        """The path of the control socket. Undo plans name it, so that the reaper finds the process without main."""
        ...

    def set_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """Tell the process the end of a lease, without waiting. If the end that it had has passed, every fault under it
        is gone from the wanted table and from the process first."""
        ...

    async def inject(self, wanted: FaultSpec) -> None:
        """Inject a fault into a proxy; returns once it is active. Idempotent. If it raises, the fault is not active, or
        a later `revert` reverts it. An active fault gets the new values in one step and keeps its connections; if that
        raises `FaultRefused`, it keeps its old values."""
        ...

    async def revert(self, key: str) -> dict[str, int]:
        """Revert a fault and drop it from the wanted table; returns its effects. Idempotent; {} for an unknown one. If
        the process is gone, so are its faults: that is a success with the last known effects."""
        ...

    async def effects(self) -> dict[str, dict[str, int]]:
        """What every fault has done that is active, or was reverted and not yet forgotten, by key. The count `touched`
        tells whether it did anything."""
        ...

    async def active(self) -> dict[str, tuple[str, str]]:
        """The active faults, as the process itself reports them: type and proxy by key. Raises ProxyUnavailable."""
        ...

    async def forget(self, key: str) -> None:
        """Drop the counters of a reverted fault. Idempotent."""
        ...

    async def exchange(self, key_prefix: str, deal: Deal | None) -> Seen:
        """Give a deal to the faults `explore` whose keys are `<key_prefix>@<proxy>`, in place of the one before; None:
        that one stays until it expires. Returns what they have seen since the last call; nothing if there are none.
        Raises ProxyUnavailable: then the deal may have been taken, and what was seen may be lost."""
        ...

    async def add_proxy(self, proxy: ProxySpec, sock: HasFileno) -> None:
        """Relay from this listening socket, which stays the caller's. Idempotent. Raises Refused."""
        ...

    async def remove_proxy(self, name: str) -> None:
        """Stop relaying and close the process's copy of the socket. Idempotent."""
        ...

    async def take_sockets(self) -> dict[str, HasFileno]:
        """The listening sockets of a process that outlived its main, by the name of the proxy; {} if there is none."""
        ...

    @property
    def cells_dropped(self) -> int:
        """How many cells were dropped since the start, as nobody took them in time."""
        ...

    def take_cells(self) -> list[bytes]:
        """Cells (`core.measures.cells`) of what the proxies relayed, one for each second that nobody has taken yet,
        oldest first; a bounded number of them is kept. Does not block.
        """
        ...

    async def stats(self) -> dict[str, ProxyStatistics]:
        """Counters of the traffic of each proxy by name."""
        ...


@dataclass(frozen=True, slots=True)
class Revert:
    """The result of reverting a run."""

    ok: bool
    """All its faults are reverted, and the undo journal says so."""
    effects: tuple[dict[str, int], ...]
    """What each fault of the step did, in the step's order; each has `touched`."""
    error: str = ""
    """Why not all faults are reverted."""


Deeds = Sequence[Mapping[str, str]]
"""What each step of a document would do beyond what it says itself, by node."""


class RunExecutor(Protocol):
    """Injects and reverts runs on this machine (`faults.executor`). Keeps the undo journal."""

    @property
    def ready(self) -> bool:
        """A fault may be injected now: the undo journal is ours, a reaper runs and knows the lease, the proxy process
        answers."""
        ...

    @property
    def clean(self) -> bool:
        """The faults that earlier incarnations left are reverted. Until then nothing is registered or injected."""
        ...

    async def resolve(self, step: ResolvedStep) -> tuple[str, ...]:
        """What a step would touch on this node, as sorted targets such as `proxy:payments`. Raises `NotFound` for a
        target that is not here, `Refused` for one that may not or cannot be touched so, and `UsageError` for parameters
        that this release does not take."""
        ...

    async def foretell(self, step: ResolvedStep) -> tuple[str, ...]:
        """What a step would do here beyond what it says itself, such as how many bytes of which file system: a text for
        each fault and target. Changes nothing; raises as `resolve` does."""
        ...

    async def start(
        self, run: str, step: ResolvedStep, targets: tuple[str, ...], seed: int, permit: Callable[[], float]
    ) -> None:
        """Inject all faults of a step once its undo record is on disk; returns when all are on.

        `permit` is called under the undo journal's lock: it returns the end of the lease or raises `Refused`, which
        means that nothing was injected. After any other `RaftchaosError` a fault may be active: call `revert`.
        """
        ...

    async def revert(self, run: str) -> Revert:
        """Revert all faults of a run. Idempotent; never raises for a fault that cannot be reverted."""
        ...

    def uses(self, run: str) -> tuple[tuple[str, str], ...]:
        """What a started run does, as pairs of the type of a fault and its target."""
        ...

    def troubles(self) -> Mapping[str, str]:
        """Runs that failed while they were active, and why: a fault ended by itself, or could not be switched. With the
        reason `reasons.REPLACED` a run has not failed, but is to continue elsewhere; with `reasons.BACK` it is over."""
        ...

    def happened(self) -> dict[str, bool]:
        """One-shot runs of the undo journal that were done (True), or that may have been (False): their peer ended
        between the act and its record."""
        ...

    def untouched(self, run: str) -> str | None:
        """In a sentence, which faults of a reverted run had no effect; None if all had one."""
        ...

    def reverted(self) -> dict[str, tuple[dict[str, int], ...]]:
        """Runs that the undo journal marks as done, with their effects; also what a reaper marked."""
        ...

    def unfinished(self) -> frozenset[str]:
        """Runs whose undo record is open."""
        ...

    async def forget(self, run: str) -> None:
        """The cluster knows the end of this run: its record and counters are not needed any more."""
        ...
