"""A peer's replica of the Raft log, which is the only interface between consensus and the other packages.

A member is a *voter*, or an *observer* that receives the log but does not vote. The *journal* holds the log, the
snapshot and the vote on disk. A *tick* is one pass in which the Raft node does its pending work. *Application messages*
are messages of other packages that travel over the Raft connections.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, Self

from raftchaos import limits
from raftchaos.clock import Clock, SystemClock
from raftchaos.consensus import status
from raftchaos.consensus.conf_change import MembershipChanges
from raftchaos.consensus.config import ReplicaConfig
from raftchaos.consensus.driver import Driver
from raftchaos.consensus.notify import Waiters, call_each
from raftchaos.consensus.proposals import Proposals, quorum_details
from raftchaos.consensus.raft.node import RaftNode
from raftchaos.consensus.read_api import Reads
from raftchaos.consensus.storage import bootstrap
from raftchaos.consensus.storage.wal import DurableJournal
from raftchaos.consensus.transport.tcp import TcpNetwork
from raftchaos.core.ports.api_backend import no_quorum_hint, no_quorum_message
from raftchaos.core.ports.components import CommittedEntry, ProposalResult, ReplicaMetrics, ReplicaStatus, StateMachine
from raftchaos.core.stats.counters import Meter
from raftchaos.errors import HostEnvironmentError, NoQuorum
from raftchaos.files import corruption_error

__all__ = ["Replica", "ReplicaConfig"]

logger = logging.getLogger(__name__)

_MAX_UNSENT_BYTES_FOR_MESSAGES: Final = 1024 * 1024
"""An application message is dropped if its recipient has a larger backlog, because the log has priority."""


class Replica:
    """The implementation of `core.ports.components.ReplicatedLog`, which documents the main methods in full.

    Get a replica from `create`, `join` or `open` inside a running event loop, then await `start`, and finally `close`.
    All methods must be called from that loop's thread.
    """

    def __init__(
        self, config: ReplicaConfig, machine: StateMachine, journal: DurableJournal, clock: Clock, rng: random.Random
    ) -> None:
        self.config = config
        self.name = config.name
        self.meter = Meter()
        """The receiver of measurements. The default discards them, until the peer installs a real meter."""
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
        self._change_scheduled = True  # Changes are first reported by `start`.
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
        self._changes = MembershipChanges(
            self.node, self.waiters, no_quorum=self._no_quorum, is_removed=lambda: self.removed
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
        """Create a peer that waits for a leader to add it. The options and errors are those of `create`.

        `members` maps the names of the cluster's voters to their Raft addresses.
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
        """Continue from the data directory. `clock` stamps the entries that this peer appends as the leader.

        Raises:
            DataCorrupt: A file is damaged. The error names it.
            MachineUnusable: A file cannot be accessed or has another format version.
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
        """Return whether the data directory holds a replica, so that `open` applies rather than `create` or `join`."""
        return bootstrap.exists(data_dir)

    async def start(self) -> None:
        """Bind the Raft port and take part in the cluster.

        Raises:
            MachineUnusable: The port cannot be bound.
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
        """Stop permanently, because this replica's disk failed or an invariant was violated."""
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

    # Status

    @property
    def leader(self) -> str | None:
        """The name of the leader, if this peer is connected to one."""
        return self.node.state.leader

    @property
    def members(self) -> dict[str, str]:
        """The name and Raft address of every voter."""
        return self.node.membership.voters

    @property
    def configuration_index(self) -> int:
        """The index of the newest membership change in the log."""
        return self.node.state.configuration.index

    @property
    def committed_configuration_index(self) -> int:
        """The index of the newest membership change that is known to be committed."""
        return self.node.state.committed_configuration.index

    @property
    def is_member(self) -> bool:
        """Whether this peer votes or observes according to its log, including uncommitted changes."""
        return self.name in self.node.state.configuration

    @property
    def is_committed_member(self) -> bool:
        """Whether this peer is a member, and its addition can no longer be undone by a change of leader."""
        return self.is_member and self.name in self.node.state.committed_configuration

    @property
    def refused(self) -> bool:
        """Whether most of the other voters say that this peer is not a member."""
        return status.is_refused_as_member(self.node, self.network.refused_by)

    @property
    def removed(self) -> bool:
        """Whether this peer was removed, according to its log or to the other voters."""
        return self.node.membership.removal_committed or self.refused

    @property
    def recovering(self) -> bool:
        """Whether this peer was restored from a backup and has not caught up yet."""
        return self._journal.recovering

    def report_data_loss(self, evidence: str) -> None:
        """Stop voting until this peer has caught up. `evidence` is logged as the reason to suspect data loss."""
        self.node.report_data_loss(evidence)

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
        """Replicate a command through any peer, and wait until this one has applied it."""
        self._check_running()
        return await self._proposals.propose(request_id, command, timeout)

    def propose_as_leader(self, request_id: str, command: bytes, term: int) -> bool:
        """Append a command only if this peer leads in exactly `term`. The command is never forwarded or repeated."""
        if self.stopped.is_set() or not self.node.state.leads_in(term) or len(command) > limits.MAX_COMMAND_BYTES:
            return False
        return self.node.append_command(request_id, command)

    async def read_barrier(self, *, timeout: float) -> int:
        """Return a linearizable read index once this peer has applied it."""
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

    async def add_voter(self, name: str, raft_address: str, *, timeout: float) -> None:
        """Send a running peer the log, and then make it a voter."""
        self._check_running()
        await self._changes.add_voter(name, raft_address, timeout)

    async def add_observer(self, name: str, raft_address: str, *, timeout: float) -> None:
        """Send a running peer the log, and then make it an observer."""
        self._check_running()
        await self._changes.add_observer(name, raft_address, timeout)

    async def remove_member(self, name: str, *, timeout: float) -> None:
        """Remove a voter or an observer. A leader that removes itself hands over first."""
        self._check_running()
        await self._changes.remove_member(name, timeout)

    async def transfer_leadership(self, *, timeout: float) -> bool:
        """Hand the leadership to the most up-to-date voter, and return whether that happened in time."""
        self._check_running()
        return await self._changes.transfer_leadership(timeout)

    def set_address(self, name: str, raft_address: str) -> None:
        """Connect to a member at another address from now on. Names of non-members are ignored."""
        if name in self.network.addresses:
            self.network.add_peer(name, raft_address)

    # Application messages and callbacks

    def send(self, peer: str, message: dict[str, Any]) -> bool:
        """Send an unreliable application message to a peer, which may be this one."""
        if self.stopped.is_set():
            return False
        if peer == self.name:
            self._loop.call_soon(call_each, self._message_handlers, peer, message)
            return True
        if self.network.unsent_bytes(peer) > _MAX_UNSENT_BYTES_FOR_MESSAGES:
            return False
        return self.network.send(peer, {"type": "application", "body": message})

    def on_message(self, handler: Callable[[str, dict[str, Any]], None]) -> None:
        """Register a handler of application messages, which receives the sender's name and the message."""
        self._message_handlers.append(handler)

    def on_applied(self, callback: Callable[[], None]) -> None:
        """Register a callback that runs after each batch of applied entries and each installed snapshot."""
        self._applied_callbacks.append(callback)

    def on_change(self, callback: Callable[[], None]) -> None:
        """Register a callback for changes of the leader, the term, the connections or the members."""
        self._change_callbacks.append(callback)

    # The node's interface; see `raft.state.RaftOwner`

    def wake(self) -> None:
        """Schedule a tick."""
        self._driver.wake()

    def apply(self, entry: CommittedEntry) -> None:
        """Apply a committed command, and answer the local callers that wait for it."""
        result = self._machine.apply(entry)
        self._proposals.on_applied(
            entry.request_id, ProposalResult(entry.index, result if isinstance(result, dict) else {})
        )

    def snapshot(self) -> bytes:
        """Return the state after the last applied entry."""
        return self._machine.snapshot()

    def restore(self, state: bytes) -> None:
        """Replace the state with the leader's."""
        self._machine.restore(state)
        self._proposals.on_snapshot_installed()

    def on_snapshot(self, seconds: float) -> None:
        """Record how long a snapshot took."""
        self.meter.snapshot_made(seconds)

    def on_tick(self) -> None:
        """Report newly applied entries, and wake the waiters whose condition is now true."""
        applied_index = self.node.state.library.applied_index
        if applied_index != self._reported_applied_index:
            self._reported_applied_index = applied_index
            call_each(self._applied_callbacks)
        self.waiters.check()

    def on_status_change(self) -> None:
        """Schedule one report for all changes in this turn of the event loop."""
        if not self._change_scheduled:
            self._change_scheduled = True
            self._loop.call_soon(self._report_change)

    def _report_change(self) -> None:
        self._change_scheduled = False
        if self.failure is None:
            self._proposals.resubmit_if_rerouted()
            self.waiters.check()
        call_each(self._change_callbacks)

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
                self._changes.on_removal_request(peer)

    # The network's interface; see `transport.tcp.NetworkListener`

    def on_hello(self, peer: str, committed_configuration_index: int) -> None:
        """Learn from a connecting peer whether the local configuration is out of date."""
        self.node.recovery.on_peer_configuration(peer, committed_configuration_index)

    def on_connected(self, peer: str) -> None:
        """Pass a new connection on to the node."""
        self.node.on_connected(peer)

    def on_disconnected(self, peer: str) -> None:
        """Pass the end of a connection on to the node."""
        self.node.on_disconnected(peer)

    def on_received(self, peer: str, message: dict[str, Any]) -> None:
        """Pass a message on to the node."""
        self.node.on_message(peer, message)


def _disk_error(config: ReplicaConfig, error: OSError) -> HostEnvironmentError:
    return HostEnvironmentError(f"cannot write the Raft log in {config.data_dir}: {error.strerror or error}")
