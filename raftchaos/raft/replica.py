"""A peer's replica of the Raft log, through which the other packages of a running peer use Raft.

"The node" is the peer's `RaftNode`, which runs the Raft algorithm.

*Application messages* are messages that other packages send over the Raft connections.
"""

import asyncio
import logging
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, Self

from raftchaos.common import limits
from raftchaos.common.counters.interface import Meter
from raftchaos.common.errors import HostEnvironmentError, NoQuorum
from raftchaos.common.system.clock import Clock, SystemClock
from raftchaos.common.system.files import corruption_error
from raftchaos.raft import status
from raftchaos.raft.conf_change import MembershipChanges
from raftchaos.raft.config import ReplicaConfig
from raftchaos.raft.driver import Driver
from raftchaos.raft.no_quorum import no_quorum_hint, no_quorum_message
from raftchaos.raft.notify import Waiters, call_each
from raftchaos.raft.proposals import Proposals, quorum_details
from raftchaos.raft.protocol.node import RaftNode
from raftchaos.raft.read_api import Reads
from raftchaos.raft.replicated_log import CommittedEntry, ProposalResult, ReplicaMetrics, ReplicaStatus, StateMachine
from raftchaos.raft.storage import bootstrap
from raftchaos.raft.storage.wal import DurableJournal
from raftchaos.raft.transport.duplicates import RegisteredProcess
from raftchaos.raft.transport.tcp import TcpNetwork

__all__ = ["Replica", "ReplicaConfig"]

logger = logging.getLogger(__name__)

_MAX_UNSENT_BYTES_FOR_MESSAGES: Final = 1024 * 1024
"""An application message is dropped if more bytes than this are already queued for its recipient.

Replicating the log has priority over application messages.
"""


class Replica:
    """The implementation of `raft.replicated_log.ReplicatedLog`, which documents the main methods in full.

    Get a replica from `create`, `join` or `open` inside a running event loop, then await `start`, and finally `close`.
    All methods must be called from that loop's thread.
    """

    def __init__(
        self, config: ReplicaConfig, machine: StateMachine, journal: DurableJournal, clock: Clock, rng: random.Random
    ) -> None:
        self.config = config
        self.name = config.name
        self.meter = Meter()
        """The receiver of measurements. The default meter discards them; the peer replaces it with a real one."""
        self.failure: BaseException | None = None
        """The error that has stopped this replica, or None."""
        self.stopped = asyncio.Event()
        """Set when the replica was closed or has failed."""
        self.waiters = Waiters()
        self._machine = machine
        self._journal = journal
        self._loop = asyncio.get_running_loop()
        self._message_handlers: list[Callable[[str, dict[str, Any]], None]] = []
        self._applied_callbacks: list[Callable[[], None]] = []
        self._change_callbacks: list[Callable[[], None]] = []
        self._change_scheduled = True  # This suppresses change callbacks until `start` resets the flag.
        self._reported_applied_index = max(1, journal.snapshot_index)
        if journal.snapshot is not None:
            try:
                machine.restore(journal.snapshot.state)
            except ValueError as error:
                raise corruption_error(journal.snapshot_path, f"its state is invalid: {error}") from None

        self._driver = Driver(self.on_failure, lambda seconds: self.meter.tick_late(seconds))
        journal.run_in_thread = self._driver.run_in_thread
        self.network = TcpNetwork(config, self, rng)
        self.node = RaftNode(
            config,
            owner=self,
            network=self.network,
            journal=journal,
            snapshot_working_file=journal.snapshot_path.with_suffix(".pysyncobj"),
            rng=rng,
            wall_clock=clock.wall,
        )
        self._proposals = Proposals(self.node, self.status)
        self._reads = Reads(self.node, self.waiters, config.incarnation)
        self.membership_changes = MembershipChanges(
            self.node,
            self.waiters,
            check_running=self._check_running,
            no_quorum=self._no_quorum,
            is_removed=lambda: self.removed,
        )

    # Life cycle

    @classmethod
    def create(cls, config: ReplicaConfig, machine: StateMachine, **options: Any) -> Self:
        """Create a new cluster whose only voter is this peer. The options and errors are those of `open`.

        Raises:
            Conflict: The data directory already holds a replica.
        """
        bootstrap.create_founder(
            config.data_dir, cluster_id=config.cluster_id, name=config.name, address=config.advertise
        )
        return cls.open(config, machine, **options)

    @classmethod
    def join(cls, config: ReplicaConfig, machine: StateMachine, *, members: dict[str, str], **options: Any) -> Self:
        """Create a replica that waits for the leader of an existing cluster to add it as a member.

        `members` maps the names of the cluster's voters to their Raft addresses. The options and errors are those of
        `create`.
        """
        bootstrap.create_joiner(config.data_dir, cluster_id=config.cluster_id, name=config.name, peers=members)
        return cls.open(config, machine, **options)

    @classmethod
    def open(
        cls,
        config: ReplicaConfig,
        machine: StateMachine,
        *,
        clock: Clock | None = None,
        rng: random.Random | None = None,
    ) -> Self:
        """Open the existing replica in the data directory.

        `clock` provides the timestamps of the entries that this peer appends as the leader.

        Raises:
            DataCorrupt: A file is damaged. The error names it.
            HostEnvironmentError: A file cannot be accessed or has an unsupported format version.
        """
        journal = bootstrap.open_journal(config.data_dir, cluster_id=config.cluster_id, name=config.name)
        try:
            return cls(config, machine, journal, clock or SystemClock(), rng or random.Random())
        except BaseException as error:
            journal.close(discard_changes=True)
            if isinstance(error, OSError):
                raise _disk_error(config, error) from error
            raise

    @staticmethod
    def exists(data_dir: Path) -> bool:
        """Return whether the data directory holds a replica. If it does, use `open` instead of `create` or `join`."""
        return bootstrap.exists(data_dir)

    async def start(self) -> None:
        """Bind the Raft port and take part in the cluster.

        Raises:
            HostEnvironmentError: The port cannot be bound.
        """
        self._driver.start(self.node)
        if self.failure is None:
            await self.network.start()
        self._change_scheduled = False
        self.on_status_change()

    async def close(self) -> None:
        """Stop without notifying the other peers, after finishing all writes to disk."""
        self._driver.stop()
        self._proposals.close("this peer is stopping")
        self.node.read_index.fail_all()
        self.waiters.close()
        await self.network.close()
        await self._driver.wait_for_writes()
        try:
            self._journal.close(discard_changes=self.failure is not None)
        except OSError as error:
            # Everything that was acknowledged is on disk already, so the error is only logged.
            logger.warning("%s", _disk_error(self.config, error))
        self.stopped.set()

    def on_failure(self, error: Exception) -> None:
        """Stop permanently, because this replica's disk is broken or an invariant was violated."""
        if self.failure is not None:
            return
        is_self_explanatory = isinstance(error, OSError | HostEnvironmentError)
        logger.critical("the replica stops: %s", error, exc_info=None if is_self_explanatory else error)
        self.failure = _disk_error(self.config, error) if isinstance(error, OSError) else error
        self._driver.stop()
        self.network.abort()
        self._proposals.close(f"this peer's replica has stopped ({self.failure})")
        self.node.read_index.fail_all()
        self.waiters.close()
        self.stopped.set()
        self.on_status_change()

    def _check_running(self) -> None:
        if self.failure is not None:
            raise NoQuorum(f"this peer's replica has stopped ({self.failure})")
        if self.stopped.is_set():
            raise NoQuorum("this peer is stopping")
        if self.disk_full:
            raise self._no_quorum("the request was refused")

    # Status

    @property
    def leader(self) -> str | None:
        """The name of the leader, if this peer is connected to one."""
        return self.node.state.leader

    @property
    def members(self) -> dict[str, str]:
        """The name and Raft address of every voter."""
        return self.node.peer_tracker.voters

    @property
    def configuration_index(self) -> int:
        """The index of the newest membership change in the log."""
        return self.node.state.configuration.index

    @property
    def committed_configuration_index(self) -> int:
        """The index of the newest membership change that is known to be committed."""
        return self.node.state.committed_configuration.index

    @property
    def timeout_factor(self) -> int:
        """How many times longer than configured the election timeout is. See `raft.election_backoff`."""
        return self.node.election_backoff.factor

    @property
    def has_recurring_elections(self) -> bool:
        """Whether the election timeout is longer than configured because of a series of elections."""
        return self.node.election_backoff.has_recurring_elections

    @property
    def is_member(self) -> bool:
        """Whether this peer is a voter or an observer according to its own log, including uncommitted changes."""
        return self.name in self.node.state.configuration

    @property
    def is_committed_member(self) -> bool:
        """Whether this peer is a member, and its addition can no longer be undone by a change of leader."""
        return self.is_member and self.name in self.node.state.committed_configuration

    @property
    def refused(self) -> bool:
        """Whether most of the other voters refuse this peer's connections because they do not consider it a member."""
        return status.is_refused_as_member(self.node, self.network.refused_by)

    @property
    def incompatible_voters(self) -> tuple[str, ...]:
        """The voters with another protocol, if this peer can reach no majority because of them."""
        return status.incompatible_voters(self.node, self.network.refused_by)

    @property
    def removed(self) -> bool:
        """Whether this peer was removed from the cluster, according to its own log or to the other voters."""
        return self.node.peer_tracker.removal_committed or self.refused

    @property
    def recovering(self) -> bool:
        """Whether this peer was restored from a backup and has not caught up yet."""
        return self._journal.recovering

    def report_data_loss(self, evidence: str) -> None:
        """Stop voting until this peer has caught up. `evidence` is logged as the reason to suspect data loss."""
        self.node.report_data_loss(evidence)

    def confirm_move(self) -> tuple[str, ...]:
        """Let the reachable voters that have moved vote again, on a user's word that they are no copies.

        Returns:
            Their names. There are none if the cluster has a quorum, which can check them without taking that risk.
        """
        quorum = self.status().quorum
        names = () if quorum.has_quorum else quorum.moved
        for name in names:
            if name == self.name:
                self.node.confirm_move()
            else:
                self.network.send(name, {"type": "confirm_move"})
        return names

    @property
    def duplicate_reason(self) -> str | None:
        """A voter's explanation that another process with this data directory is the member, if one has given it."""
        return next((refusal.reason for refusal in self.network.refused_by.values() if refusal.is_duplicate), None)

    @property
    def disk_full(self) -> bool:
        """Whether this peer takes no part in Raft, because a write or `report_full_disk` has found its disk full."""
        return self._journal.disk_full

    def report_full_disk(self) -> None:
        """Take no part in Raft until `retry_storage` succeeds. This may be called before `start`."""
        if not self.stopped.is_set():
            self.node.report_full_disk()

    def retry_storage(self) -> None:
        """Start storing the log anew if `disk_full` is set. When that succeeds, this peer takes part in Raft again."""
        if self.stopped.is_set():
            return
        try:
            self.node.retry_storage()
        except OSError as error:
            self.on_failure(error)

    def status(self) -> ReplicaStatus:
        """Return the role, the log positions and the quorum."""
        return status.replica_status(self.node, stopped=self.stopped.is_set(), removed=self.removed)

    def replication_lag(self) -> dict[str, int]:
        """Return how many committed entries each other member lacks, or {} if this peer does not lead."""
        return {} if self.stopped.is_set() else status.replication_lag(self.node)

    def replica_metrics(self) -> ReplicaMetrics:
        """Return the values that are exported as Raft metrics."""
        return status.replica_metrics(self.node)

    def _no_quorum(self, consequence: str) -> NoQuorum:
        current_status = self.status()
        return NoQuorum(
            f"{consequence}: {no_quorum_message(current_status)}",
            hint=no_quorum_hint(current_status),
            details=quorum_details(current_status),
        )

    # Writes and reads

    async def propose(
        self, request_id: str, command: bytes, *, timeout: float = limits.WRITE_TIMEOUT
    ) -> ProposalResult:
        """Replicate a command, and wait until this peer has applied it. A follower forwards it to the leader."""
        self._check_running()
        return await self._proposals.propose(request_id, command, timeout)

    def propose_as_leader(self, request_id: str, command: bytes, term: int) -> bool:
        """Append a command if this peer is the leader of `term`, and return whether the command was appended.

        The command is never forwarded or retried.
        """
        if self.stopped.is_set() or not self.node.state.leads_in(term) or len(command) > limits.MAX_COMMAND_BYTES:
            return False
        return self.node.append_command(request_id, command)

    async def read_barrier(self, *, timeout: float) -> int:
        """Wait until this peer has applied everything that was committed before this call, and return that log index.

        Reading the local state afterward is linearizable.
        """
        self._check_running()
        try:
            async with asyncio.timeout(timeout):
                return await self._reads.read_barrier()
        except TimeoutError:
            raise self._no_quorum("the current state is not known") from None

    async def confirm_leadership(self, *, timeout: float) -> int:
        """Return the commit index once a majority has confirmed that this peer still leads."""
        self._check_running()
        try:
            async with asyncio.timeout(timeout):
                index = await self._reads.confirm_leadership()
        except TimeoutError:
            index = None
        if index is None:
            raise self._no_quorum("leadership is not confirmed")
        return index

    # Members

    def set_address(self, name: str, raft_address: str) -> None:
        """Use a new address for future connections to a member. Do nothing if `name` is not a member."""
        if name in self.network.addresses:
            self.network.add_peer(name, raft_address)

    def reconnect(self, name: str, raft_address: str) -> None:
        """Dial a member at this address now, however long it has been unreachable, unless it is connected."""
        self.set_address(name, raft_address)
        self.network.retry_soon(name)

    # Application messages and callbacks

    def send(self, peer: str, message: dict[str, Any]) -> bool:
        """Send an application message to another peer or to this one.

        Returns False if the message was dropped. True does not guarantee delivery.
        """
        if self.stopped.is_set():
            return False
        if peer == self.name:
            self._loop.call_soon(call_each, self._message_handlers, peer, message)
            return True
        if self.network.unsent_bytes(peer) > _MAX_UNSENT_BYTES_FOR_MESSAGES:
            return False
        return self.network.send(peer, {"type": "application", "body": message})

    def is_connected(self, peer: str) -> bool:
        """Return whether this peer has a connection to another."""
        return peer in self.network.connections

    def set_resting(self, is_resting: bool) -> None:
        """Allow rare heartbeats and rare checks of this peer's connections, or return to the usual ones."""
        self.node.pace.may_rest = is_resting
        self.wake()

    def keep_full_pace(self) -> None:
        """Keep the voters from resting for the length of a lease, if this peer leads."""
        self.node.pace.keep_up()

    def overdue_voters(self) -> dict[str, float]:
        """Return for how many seconds each other voter has owed this leader a reply, or {} if it does not lead."""
        return self.node.pace.overdue_seconds() if self.node.state.is_leader else {}

    def on_message(self, handler: Callable[[str, dict[str, Any]], None]) -> None:
        """Register a handler of application messages, which receives the sender's name and the message."""
        self._message_handlers.append(handler)

    def on_applied(self, callback: Callable[[], None]) -> None:
        """Register a callback that runs after each batch of applied entries and each installed snapshot."""
        self._applied_callbacks.append(callback)

    def on_change(self, callback: Callable[[], None]) -> None:
        """Register a callback for changes of the leader, the term, the connections or the members."""
        self._change_callbacks.append(callback)

    # Methods that the node calls; see `raft.state.RaftOwner`

    def wake(self) -> None:
        """Schedule a tick."""
        self._driver.wake()

    def apply(self, entry: CommittedEntry) -> None:
        """Apply a committed command, and pass the result to any local `propose` call that is waiting for it."""
        result = self._machine.apply(entry)
        self._proposals.on_applied(
            entry.request_id, ProposalResult(entry.index, result if isinstance(result, dict) else {})
        )

    def snapshot(self) -> bytes:
        """Return the state after the last applied entry."""
        return self._machine.snapshot()

    def restore(self, state: bytes) -> None:
        """Replace the state with one from the leader's snapshot."""
        self._machine.restore(state)
        self._proposals.on_snapshot_installed()

    def on_snapshot(self, seconds: float) -> None:
        """Record how long a snapshot took."""
        self.meter.snapshot_made(seconds)

    def on_tick(self) -> None:
        """Run the `on_applied` callbacks if entries were applied, and wake the waiters whose condition now holds."""
        state = self.node.state
        self.network.set_resting(self.node.pace.may_rest and (state.is_observer or state.is_resting))
        applied_index = state.library.applied_index
        if applied_index != self._reported_applied_index:
            self._reported_applied_index = applied_index
            call_each(self._applied_callbacks)
        self.waiters.check()

    def on_status_change(self) -> None:
        """Schedule the `on_change` callbacks. They run once for all changes in the same event loop iteration."""
        if not self._change_scheduled:
            self._change_scheduled = True
            self._loop.call_soon(self._report_change)

    def _report_change(self) -> None:
        self._change_scheduled = False
        if self.failure is None:
            self._proposals.resubmit_if_rerouted()
            self.waiters.check()
        call_each(self._change_callbacks)

    def is_registered(self) -> bool:
        """Return True. A subclass that has a registry can delay the end of a recovery here."""
        return True

    def on_peer_connected(self, peer: str) -> None:
        """Do nothing. A subclass can send the first message of a connection here."""

    def on_peer_message(self, peer: str, message: dict[str, Any]) -> None:
        """Handle a message that is not part of Raft."""
        match message["type"]:
            case "application":
                call_each(self._message_handlers, peer, message["body"])
            case "command_refused":
                self._proposals.on_refused(message["request_id"], message["attempt"])
            case "read_index":
                self._reads.on_request(peer, message)
            case "read_index_reply":
                self._reads.on_reply(peer, message)
            case "remove_me":
                self.membership_changes.on_removal_request(peer)

    # Methods that the network calls; see `transport.tcp.NetworkListener`

    def is_observer(self, name: str) -> bool:
        """Return whether the named peer is a member without a vote, and is not being promoted."""
        return name in self.node.state.configuration.observers and name not in self.node.peer_tracker.learners

    def is_revoked(self, directory_id: str) -> bool:
        """Return False. A subclass that knows the removed members can refuse their data directories here."""
        return False

    def registered_directory(self, name: str) -> str | None:
        """Return None. A subclass that knows the members' data directories can return their IDs here."""
        return None

    def registered_process(self, name: str) -> RegisteredProcess | None:
        """Return None. A subclass that knows the members' latest starts can return them here."""
        return None

    def on_hello(self, peer: str, committed_configuration_index: int) -> None:
        """Check whether a connecting peer knows of a committed membership change that this peer lacks."""
        self.node.recovery.on_peer_configuration(peer, committed_configuration_index)

    def on_connected(self, peer: str) -> None:
        """Tell the node that a peer has connected."""
        self.node.on_connected(peer)

    def on_disconnected(self, peer: str) -> None:
        """Tell the node that a peer has disconnected."""
        self.node.on_disconnected(peer)

    def on_received(self, peer: str, message: dict[str, Any]) -> None:
        """Pass a message on to the node."""
        self.node.on_message(peer, message)


def _disk_error(config: ReplicaConfig, error: OSError) -> HostEnvironmentError:
    return HostEnvironmentError(f"cannot write the Raft log in {config.data_dir}: {error.strerror or error}")
