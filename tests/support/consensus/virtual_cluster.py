"""Real `RaftNode`s with PySyncObj, on a virtual clock, a virtual network and virtual disks.

A test either feeds one peer by hand with `VirtualPeer.receive`, or lets a whole cluster `run`. Peers are ticked only
when they ask for it, as in production, and Raft's safety properties are checked after every tick.
"""

import contextlib
import heapq
import itertools
import math
import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from raftchaos.raft import codec, pysyncobj_adapter
from raftchaos.raft.config import ReplicaConfig
from raftchaos.raft.entries import (
    APPLY_COMMAND,
    FIRST_ENTRY,
    OBSERVER_CHANGE,
    VOTER_CHANGE,
    Call,
    LogEntry,
    MemberChange,
)
from raftchaos.raft.protocol.node import RaftNode
from raftchaos.raft.pysyncobj_adapter import Message
from raftchaos.raft.replicated_log import CommittedEntry
from raftchaos.raft.storage.journal import MemoryJournal
from raftchaos.raft.storage.snapshot import Snapshot
from raftchaos.raft.transport.messages import validate


def command_entry(request_id: str, index: int, term: int) -> LogEntry:
    """Return a log entry that holds an empty command."""
    return Call(APPLY_COMMAND, request_id, 0, b"").encode(), index, term


def append_entries(term: int, previous: tuple[int, int], entries: Sequence[LogEntry] = (), commit: int = 0) -> Message:
    """Return a leader's message. `previous` is the index and the term of the entry before `entries`."""
    return {
        "type": "append_entries",
        "term": term,
        "commit_index": commit,
        "prevLogIdx": previous[0],
        "prevLogTerm": previous[1],
        "entries": tuple(entries),
        "attempt": 1,
        "resting": False,
    }


def acknowledgment(term: int, index: int, *, recovering: bool = False) -> Message:
    """Return a follower's acknowledgment that it has the log up to `index`."""
    return {
        "type": "next_node_idx",
        "term": term,
        "next_node_idx": index + 1,
        "success": True,
        "reset": False,
        "attempt": 0,
        "recovering": recovering,
    }


@dataclass
class Disk:
    """The part of a journal that survives a crash."""

    entries: list[LogEntry]
    snapshot: Snapshot | None = None
    term: int = 0
    voted_for: str | None = None
    commit_index: int = 1
    recovering: bool = False
    is_full: bool = False
    """Whether every write fails, even that of the vote, as on a copy-on-write file system."""


class VirtualJournal(MemoryJournal):
    """A journal whose syncs take virtual time, or do not end while it is `stalled`."""

    def __init__(self, disk: Disk, schedule_sync: Callable[[Callable[[], None]], None]) -> None:
        super().__init__(disk.entries, disk.snapshot)
        self.disk = disk
        self.term = disk.term
        self.voted_for = disk.voted_for
        self.commit_index = max(self.commit_index, disk.commit_index)
        self.recovering = disk.recovering
        self.stalled = False
        self._schedule_sync = schedule_sync
        self._sync_scheduled = False

    @property
    def is_writing(self) -> bool:
        return self._sync_scheduled

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        super().setCurrentTerm(term, votedForNodeId)
        self._store_hard_state()

    def set_recovering(self, recovering: bool) -> None:
        super().set_recovering(recovering)
        self._store_hard_state()

    def _store_hard_state(self) -> None:
        if self.disk.is_full:
            self.disk_full = True
            return
        self.disk.term = self.term
        self.disk.voted_for = self.voted_for
        self.disk.recovering = self.recovering

    def rewrite(self) -> None:
        def finish() -> None:
            self.disk_full = False
            self._store_hard_state()
            self.sync()

        if not self._sync_scheduled:
            self._sync_scheduled = True
            self._schedule_sync(finish)

    def flush(self) -> None:
        has_changes = not self.is_synced or self.snapshot is not self.disk.snapshot
        if has_changes and not self.stalled and not self._sync_scheduled and not self.disk_full:
            self._sync_scheduled = True
            self._schedule_sync(self.sync)

    def sync(self) -> None:
        self._sync_scheduled = False
        if self.disk.is_full or self.disk_full:
            self.disk_full = True
            return
        self.disk.entries = self.entries[self.snapshot_index + 1 - self.first_index :]
        self.disk.snapshot = self.snapshot
        self.disk.commit_index = self.commit_index
        super().sync()


@dataclass
class VirtualPeer:
    """A process that owns a `RaftNode` and acts as its network. Its state machine is a list of request IDs."""

    cluster: VirtualCluster
    name: str
    applied: list[str] = field(default_factory=list)
    addresses: dict[str, str] = field(default_factory=dict)
    sent: list[tuple[str, Message]] = field(default_factory=list)
    """The messages to peers that the test plays by hand."""
    snapshots_installed: int = 0
    awake: bool = True
    next_tick_at: float = math.inf
    paused_until: float = 0.0
    """Until this time the process does not run. Afterwards it ticks before it reads the messages that have arrived."""

    def __post_init__(self) -> None:
        cluster = self.cluster
        self.journal = VirtualJournal(cluster.disks[self.name], self._schedule_sync)
        if self.journal.snapshot is not None:
            self.applied = list(codec.loads(self.journal.snapshot.state))
        self.node = RaftNode(
            ReplicaConfig(self.name, "test", self.name, 1, cluster.folder, "", "", **cluster.options),
            owner=self,
            network=self,
            journal=self.journal,
            snapshot_working_file=cluster.folder / f"{self.name}.pysyncobj",
            rng=random.Random(cluster.rng.random()),
            wall_clock=lambda: cluster.time + cluster.wall_clock_offsets.get(self.name, 0.0),
        )
        self.state = self.node.state

    @property
    def commit_index(self) -> int:
        return self.state.library.commit_index

    def tick(self) -> None:
        """Tick the node until it no longer requests another tick."""
        self.awake = True
        while self.awake:
            self.awake = False
            self.node.tick()
            self.cluster.check_safety(self)
        self.next_tick_at = self.node.next_tick_at()

    def receive(self, sender: str, message: Message) -> list[tuple[str, Message]]:
        """Deliver a message, let the disk catch up, and return what was sent to the peers played by hand."""
        self.sent.clear()
        self.node.on_message(sender, validate(codec.loads(codec.dumps(message))))
        self.cluster.run(0)
        return list(self.sent)

    def _schedule_sync(self, sync: Callable[[], None]) -> None:
        def finish() -> None:
            if self.cluster.peers.get(self.name) is self:
                sync()
                self.wake()

        self.cluster.schedule(self.cluster.sync_delay(), finish)

    # raft.state.Network

    def add_peer(self, name: str, address: str) -> None:
        self.addresses[name] = address

    def remove_peer(self, name: str) -> None:
        del self.addresses[name]

    def send(self, name: str, *messages: Message) -> bool:
        if name not in self.state.connected:
            return False
        for message in messages:
            received = validate(codec.loads(codec.dumps(message)))
            if name in self.cluster.peers:
                self.cluster.transmit(self.name, name, received)
            else:
                self.sent.append((name, received))
        return True

    # raft.state.RaftOwner

    def wake(self) -> None:
        self.awake = True

    def apply(self, entry: CommittedEntry) -> None:
        self.applied.append(entry.request_id)
        assert self.cluster.applied.setdefault(entry.index, entry) == entry, f"{self.name} applied another {entry}"

    def snapshot(self) -> bytes:
        return codec.dumps(self.applied)

    def restore(self, state: bytes) -> None:
        self.applied = list(codec.loads(state))
        self.snapshots_installed += 1

    def on_peer_message(self, peer: str, message: Message) -> None:
        self.cluster.other_messages.append((peer, self.name, message))

    def is_registered(self) -> bool:
        return True

    def on_status_change(self) -> None: ...
    def on_tick(self) -> None: ...
    def on_snapshot(self, seconds: float) -> None: ...
    def on_peer_connected(self, peer: str) -> None: ...


class VirtualCluster:
    """Peers with one-letter names. All running peers are connected unless the test disconnects them."""

    def __init__(self, folder: Path, voters: str, observers: str = "", seed: int = 1, **options: Any) -> None:
        """Prepare the disks. `options` are fields of `ReplicaConfig`."""
        self.folder = folder
        self.options = options
        self.rng = random.Random(seed)
        self.time = 1000.0
        self.wall_clock_offsets: dict[str, float] = {}
        self.sync_delay: Callable[[], float] = lambda: 0.0
        self.message_delays: Callable[[Message], Sequence[float]] | None = None
        """A function that returns one delay per copy of a message. If None, messages arrive once and in order."""
        self.latency: Callable[[], float] = lambda: 0.001
        entries = [FIRST_ENTRY]
        for name in voters + observers:
            change = MemberChange(VOTER_CHANGE if name in voters else OBSERVER_CHANGE, "add", name, f"{name}:1")
            entries.append((change.encode(), len(entries) + 1, 0))
        self.last_initial_index = len(entries)
        self.disks = {name: Disk(list(entries)) for name in voters + observers}
        self.peers: dict[str, VirtualPeer] = {}
        self.applied: dict[int, CommittedEntry] = {}
        self.leaders: dict[int, str] = {}
        self.traffic: list[tuple[str, str, Message]] | None = None
        """If set, every message between running peers is recorded here."""
        self.other_messages: list[tuple[str, str, Message]] = []
        self._connections: dict[frozenset[str], int] = {}
        self._last_arrival: dict[tuple[str, str], float] = {}
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._counter = itertools.count()
        self._checked_commit_index = self.last_initial_index

    def __getitem__(self, name: str) -> VirtualPeer:
        return self.peers[name]

    # Processes and connections

    def start(self, names: str) -> None:
        """Start peers from their disks, and connect them to all running ones."""
        for name in names:
            self.peers[name] = VirtualPeer(self, name)
            self.peers[name].tick()
            for other in sorted(self.peers.keys() - {name}):
                self.connect(name, other)

    def start_alone(self, name: str) -> VirtualPeer:
        """Start one peer, connected to members that the test plays by hand."""
        self.start(name)
        for other in sorted(self.disks.keys() - {name}):
            self[name].node.on_connected(other)
        return self[name]

    def crash(self, name: str) -> None:
        """End a peer, which loses everything that it has not synced."""
        for other in sorted(self.peers.keys() - {name}):
            self.disconnect(name, other)
        del self.peers[name]

    def connect(self, first: str, second: str) -> None:
        if frozenset((first, second)) not in self._connections:
            self._connections[frozenset((first, second))] = next(self._counter)
            for name, other in ((first, second), (second, first)):
                self[name].node.recovery.on_peer_configuration(other, self[other].state.committed_configuration.index)
            self[first].node.on_connected(second)
            self[second].node.on_connected(first)

    def disconnect(self, first: str, second: str) -> None:
        if self._connections.pop(frozenset((first, second)), None) is not None:
            self[first].node.on_disconnected(second)
            self[second].node.on_disconnected(first)

    def isolate(self, names: str) -> None:
        """Break the connections between the named peers and all others."""
        for name, other in itertools.product(names, sorted(self.peers)):
            if other not in names:
                self.disconnect(name, other)

    def heal(self) -> None:
        for first, second in itertools.combinations(sorted(self.peers), 2):
            self.connect(first, second)

    def transmit(self, sender: str, recipient: str, message: Message) -> None:
        connection = self._connections.get(frozenset((sender, recipient)))
        if self.traffic is not None:
            self.traffic.append((sender, recipient, dict(message)))

        number = next(self._counter)

        def arrive() -> None:
            if connection is None or self._connections.get(frozenset((sender, recipient))) != connection:
                return
            if self.time < self[recipient].paused_until:
                heapq.heappush(self._events, (self[recipient].paused_until, number, arrive))
            else:
                self[recipient].node.on_message(sender, dict(message))

        if self.message_delays is not None:
            for delay in self.message_delays(message):
                self.schedule(delay, arrive)
            return
        arrival = max(self.time + self.latency(), self._last_arrival.get((sender, recipient), 0.0))
        self._last_arrival[sender, recipient] = arrival
        heapq.heappush(self._events, (arrival, number, arrive))

    # Time

    def schedule(self, delay: float, event: Callable[[], None]) -> None:
        heapq.heappush(self._events, (self.time + delay, next(self._counter), event))

    def run(self, seconds: float, until: Callable[[], object] = lambda: False) -> bool:
        """Let virtual time pass. Return True as soon as `until` holds."""
        end = self.time + seconds
        while True:
            next_time = math.inf
            for peer in list(self.peers.values()):
                if self.time < peer.paused_until:
                    peer.next_tick_at = peer.paused_until
                elif peer.awake or peer.next_tick_at <= self.time:
                    peer.tick()
                next_time = min(next_time, peer.next_tick_at)
            if until():
                return True
            if self._events and self._events[0][0] <= min(next_time, end):
                self.time, _, event = heapq.heappop(self._events)
                event()
            elif next_time <= end:
                self.time = next_time
            else:
                self.time = end
                return False

    def run_until(self, condition: Callable[[], object], timeout: float = 5.0) -> None:
        assert self.run(timeout, condition), f"the condition did not hold within {timeout} virtual seconds"

    # Shortcuts

    def leader(self) -> VirtualPeer | None:
        """Return the ready leader of the latest term."""
        leaders = [peer for peer in self.peers.values() if peer.state.leader_ready]
        return max(leaders, key=lambda peer: peer.state.term, default=None)

    def elect(self, name: str) -> VirtualPeer:
        """Let a running peer's timeout expire first, and wait until it leads and the others have heard of it."""
        self[name].node.election_timer.deadline = self.time
        self[name].wake()
        self.run_until(lambda: self[name].state.leader_ready)
        self.run(0.01)
        return self[name]

    def elect_by_hand(self, name: str) -> VirtualPeer:
        """Start one peer and grant it the votes of the voters played by hand. Its no-op entry is not committed."""
        peer = self.start_alone(name)
        self.run_until(lambda: peer.sent)
        other_voters = [voter for voter in peer.state.configuration.voters if voter != name]
        for voter in other_voters:
            peer.receive(voter, {"type": "pre_vote_granted", "term": peer.state.term, "round": 1})
        for voter in other_voters:
            peer.receive(voter, {"type": "response_vote", "term": peer.state.term})
        assert peer.state.is_leader
        return peer

    def write(self, *request_ids: str, size: int = 0) -> None:
        """Append commands at the leader, one after the other, and wait until it has applied them."""
        leader = self.leader()
        assert leader is not None
        for request_id in request_ids:
            assert leader.node.append_command(request_id, bytes(size))
            self.run_until(lambda request_id=request_id: request_id in leader.applied)

    def check_safety(self, peer: VirtualPeer) -> None:
        """Check that a term has one leader, and that a newly committed entry is on the disks of a majority."""
        state = peer.state
        if not state.is_leader:
            return
        assert self.leaders.setdefault(state.term, peer.name) == peer.name, f"two leaders in term {state.term}"
        assert state.is_voter, f"{peer.name} leads without a vote"
        index = peer.commit_index
        if index <= self._checked_commit_index or len(self.peers) == 1 < len(state.configuration.voters):
            return
        self._checked_commit_index = index
        term = peer.journal.term_at(index)
        # A change may have been appended right after the commit.
        assert any(
            sum(_holds(self.disks[voter], index, term) for voter in configuration.voters) >= configuration.majority
            for configuration in peer.journal.configurations[-2:]
        ), f"{peer.name} has committed entry {index}, which no majority has on disk"


def _holds(disk: Disk, index: int, term: int) -> bool:
    position = index - 1 - (0 if disk.snapshot is None else disk.snapshot.index)
    # A restored disk did hold the entry when it was acknowledged.
    return disk.recovering or position < 0 or (position < len(disk.entries) and disk.entries[position][2] == term)


@contextlib.contextmanager
def virtual_cluster(folder: Path, voters: str, observers: str = "", **options: Any) -> Iterator[VirtualCluster]:
    """Create a cluster, and let all replicas of this process read its clock."""
    cluster = VirtualCluster(folder, voters, observers, **options)
    pysyncobj_adapter.use_clock(lambda: cluster.time)
    try:
        yield cluster
    finally:
        pysyncobj_adapter.use_clock()
