"""The adapter for PySyncObj, the Raft library. No other module uses the library's private names.

PySyncObj runs Raft in a `SyncObj`. Here that object has no thread and no sockets. The caller delivers messages, and
calls `tick` to let the library do its pending work. Each call returns the messages that the library wants to send. What
the library calls a node is called a peer in the rest of raftchaos.

The private names are listed in `PRIVATE_NAMES`, and `tests/unit/raft/test_pysyncobj_adapter.py` checks
that no others are used. The adapter overrides none of the methods of `SyncObj`, but it depends on the undocumented
formats of messages and entries. The library's version is therefore pinned.
"""

import math
import time
from collections.abc import Callable, Iterable
from enum import IntEnum
from pathlib import Path
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.raft import codec
from raftchaos.raft.entries import LogEntry, MemberChange
from raftchaos.raft.pysyncobj_import import Node, SyncObj, SyncObjConf, SyncObjConsumer, Transport, syncobj
from raftchaos.raft.storage.journal import MemoryJournal

PRIVATE_NAMES: Final = {
    "pickle": "replaced by `codec`, so that messages hold only data",
    "createJournal": "replaced, because the library's journal is not synced and can lose entries in a crash",
    "monotonicTime": "replaced by the event loop's clock, or by a simulated one",
    "_SyncObj__sendAppendEntries": "called, because the library otherwise sends entries only with heartbeats",
    "_SyncObj__updateClusterConfiguration": "called to keep the library's voters equal to those in its log",
    "_onMessageReceived": "a helper that `Transport` offers to subclasses",
    "_onNodeConnected": "a helper that `Transport` offers to subclasses",
    "_onNodeDisconnected": "a helper that `Transport` offers to subclasses",
    "_onReadonlyNodeConnected": "a helper that `Transport` offers to subclasses",
    "_onReadonlyNodeDisconnected": "a helper that `Transport` offers to subclasses",
}

BATCH_BYTES: Final = limits.MAX_COMMAND_BYTES + 64 * 1024
"""The payload size at which the library starts a new message. It exceeds the largest entry, so no entry is split."""
SNAPSHOT_CHUNK_BYTES: Final = 256 * 1024
_NEVER: Final = 1e9
"""A timeout in seconds that switches off one of the library's timers."""

Message = dict[str, Any]
Outgoing = list[tuple[str, Message]]
"""Messages with the names of their recipients."""

syncobj.pickle = codec
# The library passes its `journalFile` setting to this function. That setting holds the journal object itself.
syncobj.createJournal = lambda journal: journal
syncobj.monotonicTime = time.monotonic


def use_clock(clock: Callable[[], float] = time.monotonic) -> None:
    """Measure the timeouts of all replicas in this process with the given clock, which returns seconds."""
    syncobj.monotonicTime = clock


def now() -> float:
    """Return the current time in seconds, according to the clock that was passed to `use_clock`."""
    return syncobj.monotonicTime()


class Role(IntEnum):
    """A peer's role in Raft. The values are the same as PySyncObj's."""

    FOLLOWER = 0
    CANDIDATE = 1
    LEADER = 2


class _NamedNode(str, Node):
    """A node that compares and hashes as its name. It needs no address, because the network layer tracks those."""

    def __init__(self, name: str) -> None:
        Node.__init__(self, name)


def _to_node(description: str | tuple[str, str]) -> _NamedNode:
    """Return the node for a name, or for the name and address in a membership entry."""
    return _NamedNode(description if isinstance(description, str) else description[0])


class _CollectingTransport(Transport):
    """A transport that collects the library's messages instead of sending them.

    The library keeps sending `append_entries` to every node that it believes to be connected, until that node has the
    whole log. To allow flow control, the adapter reports a node as connected only when it wants one message for that
    node. `send` then reports the node as disconnected again.
    """

    def __init__(self) -> None:
        super().__init__(None, None, ())
        self.outgoing: Outgoing = []
        self.reset_peers: set[str] = set()
        """The peers whose replication progress the library has reset because of a membership change."""

    def send(self, node: Node, message: Message) -> bool:
        if message["type"] == "append_entries":
            chunk = message.get("serialized")
            # Entries are sent in one message, but a snapshot is sent as several chunks. Report the node as disconnected
            # after the last message, so that the library stops sending.
            _, _, is_last_message = chunk or (None, None, True)
            if is_last_message:
                self._onNodeDisconnected(node)
            if "serialized" in message and not chunk:  # The snapshot is being replaced, or cannot be read.
                return False
        self.outgoing.append((node.id, message))
        return True

    def addNode(self, node: Node) -> None:
        """Note that the library has added a voter, which resets that voter's progress."""
        self.reset_peers.add(node.id)

    def dropNode(self, node: Node) -> None:
        """Note that the library has removed a voter, which resets that voter's progress."""
        self.reset_peers.add(node.id)

    def take_outgoing(self) -> Outgoing:
        outgoing = self.outgoing
        self.outgoing = []
        if len(outgoing) > 1:
            # The library iterates over sets, whose order differs between processes. Simulations must be repeatable.
            outgoing.sort(key=_recipient_of)
        return outgoing


def _recipient_of(addressed_message: tuple[str, Message]) -> str:
    recipient, _ = addressed_message
    return recipient


class PySyncObjRaft:
    """A `SyncObj` that is driven by its caller and refers to peers by name.

    `tick` must be called once before anything else, because the library loads its snapshot in its first tick.
    """

    def __init__(
        self,
        name: str,
        *,
        journal: MemoryJournal,
        consumer: SyncObjConsumer,
        check_quorum_timeout: float,
        on_role_change: Callable[[Role], None],
        snapshot_path: Path,
        write_snapshot: Callable[[Path, LogEntry, LogEntry], None],
        read_snapshot: Callable[[Path], tuple[LogEntry, LogEntry]],
    ) -> None:
        """Create the `SyncObj`.

        Args:
            name: This peer's name.
            journal: The stored log, term and vote to continue from.
            consumer: The object whose `@replicated` methods are called for committed entries.
            check_quorum_timeout: Seconds without an answer from a majority after which a leader steps down.
            on_role_change: Called with the new role. For a new leader, this happens before it appends its no-op entry.
            snapshot_path: The file in which the library keeps the snapshot that it sends to other peers.
            write_snapshot: Writes the current state to a file, given the last two entries that the state includes.
            read_snapshot: Reads such a file and returns those two entries, the older one first.
        """

        def serialize(path: str, metadata: tuple[LogEntry, LogEntry, object]) -> None:
            last_entry, previous_entry, _ = metadata
            write_snapshot(Path(path), previous_entry, last_entry)

        def deserialize(path: str) -> tuple[LogEntry, LogEntry, set[Node]]:
            previous_entry, last_entry = read_snapshot(Path(path))
            # Return the current voters unchanged. The caller sets the right ones from the log afterward.
            return last_entry, previous_entry, self._syncobj.otherNodes

        settings = SyncObjConf(
            autoTick=False,
            journalFile=journal,
            dynamicMembershipChange=True,
            commandsWaitLeader=False,
            onStateChanged=lambda _, role: on_role_change(Role(role)),
            leaderFallbackTimeout=check_quorum_timeout,
            appendEntriesPeriod=check_quorum_timeout / 2,
            appendEntriesBatchSizeBytes=BATCH_BYTES,
            # Disable the library's own triggers for elections and compaction. The caller uses `start_election` and
            # `request_snapshot` instead.
            raftMinTimeout=_NEVER,
            raftMaxTimeout=2 * _NEVER,
            connectionTimeout=2 * _NEVER,
            logCompactionMinEntries=math.inf,
            logCompactionMinTime=_NEVER,
            logCompactionBatchSize=SNAPSHOT_CHUNK_BYTES,
            fullDumpFile=str(snapshot_path),
            serializer=serialize,
            deserializer=deserialize,
        )
        self._transport = _CollectingTransport()
        self._nodes: dict[str, _NamedNode] = {}
        self._syncobj = SyncObj(name, [], settings, [consumer], nodeClass=_to_node, transport=self._transport)
        # The library uses this period both as the heartbeat interval and as the time limit of a tick.
        # `raft.flow_control` schedules the heartbeats, so only the time limit matters. Without a limit, each tick
        # empties the command queue, and no command stays queued into a later term. The `SyncObj` constructor would
        # reject such a long period, so it is set afterward.
        settings.appendEntriesPeriod = _NEVER
        self._settings = settings

    def set_check_quorum_timeout(self, seconds: float) -> None:
        """Change the time without an answer from a majority after which a leader steps down."""
        self._settings.leaderFallbackTimeout = seconds

    @property
    def commit_index(self) -> int:
        """The highest index known to be committed."""
        return self._syncobj.raftCommitIndex

    @property
    def applied_index(self) -> int:
        """The highest index that has been applied."""
        return self._syncobj.raftLastApplied

    def tick(self) -> Outgoing:
        """Run one pass of the library, and return the messages to send.

        The library first commits and applies entries. It then appends or forwards all queued commands, and finally
        compacts the log.
        """
        self._syncobj.doTick()
        return self._transport.take_outgoing()

    def deliver(self, sender: str, message: Message) -> Outgoing:
        """Pass a message to the library and return its replies."""
        self._transport._onMessageReceived(self._node(sender), message)
        return self._transport.take_outgoing()

    def adopt_term(self, term: int) -> None:
        """Advance to a later term, as a follower that knows no leader."""
        # The library has no method for this, so pass it a fake vote request. It adopts the request's term, and denies
        # the vote because the last log term is -1.
        request = {"type": "request_vote", "term": term, "last_log_term": -1, "last_log_index": 0}
        self._transport._onMessageReceived(self._syncobj.selfNode, request)

    def step_down(self) -> None:
        """Become a follower in the current term. Unlike `adopt_term`, this stores nothing."""
        # The library has no method for this, so pass it a heartbeat without entries, to which it does not reply.
        heartbeat = {"type": "append_entries", "term": self._syncobj.raftCurrentTerm, "commit_index": 0}
        self._transport._onMessageReceived(self._syncobj.selfNode, heartbeat)

    def start_election(self) -> Outgoing:
        """Become a candidate in the next term, and tick."""
        # The library campaigns when it gets `timeout_now` from its leader, provided that some node is connected.
        request = {"type": "timeout_now", "term": self._syncobj.raftCurrentTerm}
        self._transport._onMessageReceived(self._syncobj.getStatus()["leader"], request)
        other_voters = self._syncobj.otherNodes
        for node in other_voters:
            self._transport._onNodeConnected(node)
        outgoing = self.tick()
        for node in other_voters:
            self._transport._onNodeDisconnected(node)
        return outgoing

    def transfer_leadership(self, voter: str) -> Outgoing:
        """Return the message that makes a voter campaign, or an empty list if that voter still lacks entries."""
        self._syncobj.transferLeadership(self._node(voter))
        return self._transport.take_outgoing()

    # Replication

    def add_follower(self, name: str, next_index: int) -> None:
        """Start tracking a follower of this leader, and forget what the follower has acknowledged so far.

        Every follower is announced to the library as a read-only node. A follower counts towards majorities only while
        it is also a voter.
        """
        node = self._node(name)
        self._transport._onReadonlyNodeConnected(node)
        self._transport._onNodeDisconnected(node)
        self.set_next_index(name, next_index)

    def remove_follower(self, name: str) -> None:
        """Stop tracking a follower. A leader must not call this for a voter."""
        self._transport._onReadonlyNodeDisconnected(self._node(name))
        del self._nodes[name]

    def set_next_index(self, name: str, next_index: int) -> None:
        """Set the index of the first entry that the next message to a follower will carry."""
        self.deliver(name, {"type": "next_node_idx", "next_node_idx": next_index, "reset": True, "success": False})

    def take_reset_followers(self) -> set[str]:
        """Return the peers whose progress the library has reset since the last call, because of membership changes."""
        names = self._transport.reset_peers
        self._transport.reset_peers = set()
        return names

    def append_entries(self, followers: Iterable[str]) -> Outgoing:
        """Return the next `append_entries` message for each follower.

        For a follower that needs a snapshot, all chunks of the snapshot are returned.
        """
        for name in followers:
            self._transport._onNodeConnected(self._nodes[name])
        self._syncobj._SyncObj__sendAppendEntries()
        return self._transport.take_outgoing()

    def request_snapshot(self) -> None:
        """Make the next tick take a snapshot, and the tick after it compact the log."""
        self._syncobj.forceLogCompaction()

    # Commands and members

    def queue_entry(self, payload: bytes) -> None:
        """Queue an encoded entry for the next tick."""
        self._transport._onMessageReceived(self._syncobj.selfNode, {"type": "apply_command", "command": payload})

    def queue_voter_change(self, change: MemberChange) -> None:
        """Queue the addition or removal of a voter for the next tick."""
        node = Node(change.name, address=change.address)
        if change.action == "add":
            self._syncobj.addNodeToCluster(node)
        else:
            self._syncobj.removeNodeFromCluster(node)

    @property
    def other_voters(self) -> set[str]:
        """The peers whose votes and acknowledgments the library counts."""
        return {node.id for node in self._syncobj.otherNodes}

    def set_other_voters(self, names: Iterable[str]) -> None:
        """Replace the peers whose votes and acknowledgments the library counts."""
        self._syncobj._SyncObj__updateClusterConfiguration(list(names))

    def _node(self, name: str) -> _NamedNode:
        node = self._nodes.get(name)
        if node is None:
            node = _NamedNode(name)
            self._nodes[name] = node
        return node
