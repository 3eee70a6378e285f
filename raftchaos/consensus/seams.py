"""The one file that knows PySyncObj's private names.

The class is called `_SyncObj` on purpose: Python mangles `self.__name` with the class name stripped of its leading
underscores, so here `__name` is the very `_SyncObj__name` of the base class, to read and to override. Everything else
in this room uses the plain names that are defined here. `typings/pysyncobj` declares them for mypy, and
`tests/unit/consensus/test_seams.py` checks that each one still exists.
"""

from __future__ import annotations

import random
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, Final, Protocol

import pysyncobj.syncobj as base

from raftchaos.consensus import codec
from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.storage import MemoryLog
from raftchaos.consensus.timings import Timings

FOLLOWER: Final = 0
CANDIDATE: Final = 1
LEADER: Final = 2
NEVER: Final = float("-inf")


class _NoPoller:
    """PySyncObj wants to poll sockets; ours belong to the event loop."""

    def poll(self, timeout: float) -> None:
        """Nothing to wait for."""

    def subscribe(self, *arguments: object) -> None:
        """Nothing to watch."""

    def unsubscribe(self, *arguments: object) -> None:
        """Nothing was watched."""


def install() -> None:
    """Put our parts in the places where PySyncObj would take its own; changes nothing the second time."""
    codec.install()
    base.createJournal = lambda log: log
    base.createPoller = lambda kind: _NoPoller()
    base.PIPE_NOTIFIER_ENABLED = False  # its pipe blocks for ever at the 65 537th proposal


def use_time(source: Callable[[], float] = time.monotonic) -> None:
    """Every timeout of every replica in this process is measured by this clock of seconds.

    By default the clock of asyncio's loops. PySyncObj brings CLOCK_MONOTONIC_RAW, which drifts against it.
    """
    base.monotonicTime = source


install()
use_time()


def now() -> float:
    """The time of `use_time`; only differences mean something."""
    return base.monotonicTime()


class PeerTransport(base.Transport, ABC):
    """What Raft needs of the network: ordered messages on one connection a pair, or the connection breaks.

    PySyncObj's base class holds the callbacks. A frame of an earlier connection is never delivered, and nothing is
    sent again on the next one. `transport.TcpTransport` is the real one, tests have others.
    """

    def __init__(self) -> None:
        super().__init__(None, None, [])

    @abstractmethod
    def addNode(self, node: PeerNode) -> None:
        """Keep a connection to this peer from now on. Known peers get the new address."""

    @abstractmethod
    def dropNode(self, node: PeerNode) -> None:
        """No longer connect to this peer, nor let it connect."""

    @abstractmethod
    def send(self, node: PeerNode, message: dict[str, Any]) -> bool:
        """Send if connected; False if not."""

    @abstractmethod
    def pending(self, node: PeerNode) -> int:
        """Bytes that wait to be sent to this peer."""

    @abstractmethod
    def destroy(self) -> None:
        """Close everything at once."""


class RaftOwner(Protocol):
    """What Raft needs of the replica that holds it. Every method is called from the loop's thread."""

    def wake(self) -> None:
        """Run a tick soon; many calls make one tick."""

    def apply(self, index: int, term: int, content: bytes) -> None:
        """Apply a committed entry; in order, each exactly once since the last restore."""

    def snapshot(self) -> bytes:
        """The state after the entry applied last."""

    def restore(self, state: bytes) -> None:
        """Replace the state. Raises ValueError if it is invalid."""

    def changed(self) -> None:
        """The role, term, leader, a connection or the configuration changed."""

    def ticked(self) -> None:
        """A tick is complete."""

    def snapshot_made(self, seconds: float) -> None:
        """A snapshot of this peer was written to disk, this long after it was begun."""

    def connected(self, peer: str) -> None:
        """A connection is established, and nothing was sent on it yet."""

    def received(self, peer: str, message: dict[str, Any]) -> None:
        """A message that is not Raft's own arrived."""


class RaftEvents(Protocol):
    """Where PySyncObj's callbacks lead: to `raft.Raft`."""

    def receive(self, node: PeerNode, message: dict[str, Any]) -> None:
        """A checked message arrived."""

    def connected(self, node: PeerNode) -> None:
        """A connection is established."""

    def disconnected(self, node: PeerNode) -> None:
        """A connection broke."""

    def send_appends(self) -> None:
        """This peer has become the leader, and has appended the first entry of its term."""


class _SyncObj(base.SyncObj):
    """PySyncObj's object with its private fields under plain names. `state.RaftState` adds the fields that it lacks."""

    def __init__(
        self,
        me: PeerNode,
        *,
        events: RaftEvents,
        owner: RaftOwner,
        transport: PeerTransport,
        log: MemoryLog,
        timings: Timings,
        rng: random.Random,
    ) -> None:
        self._events, self.owner, self.timings, self.random = events, owner, timings, rng
        self.__newAppendEntriesTime = 0.0  # read by name before PySyncObj sets it
        self.__others: list[PeerNode] = []
        super().__init__(me, [], timings.configuration(log), nodeClass=None, transport=transport)
        self.__needLoadDumpFile = False

    # ---- what PySyncObj calls

    def __onMessageReceived(self, node: PeerNode, message: dict[str, Any]) -> None:
        self._events.receive(node, message)

    def __onNodeConnected(self, node: PeerNode) -> None:
        super().__onNodeConnected(node)
        self._events.connected(node)

    def __onNodeDisconnected(self, node: PeerNode) -> None:
        super().__onNodeDisconnected(node)
        self._events.disconnected(node)

    def __sendAppendEntries(self) -> None:
        self._events.send_appends()

    def __generateRaftTimeout(self) -> float:
        return self.random.uniform(self.timings.election_min, self.timings.election_max)

    def __doApplyCommand(self, command: bytes) -> None:
        index = self.__raftLastApplied + 1
        self.owner.apply(index, self.__raftLog[index - self.__raftLog[0][1]][2], command)

    def __setCurrentTerm(self, term: int, vote: str | None) -> None:
        self.__raftLog.setCurrentTerm(term, vote)  # safe before it is used; the base class does it the other way round
        self.__raftCurrentTerm, self.__votedForNodeId = term, vote

    # ---- what Raft uses

    @property
    def me(self) -> PeerNode:
        """This peer."""
        return self.__selfNode

    @property
    def role(self) -> int:
        """FOLLOWER, CANDIDATE or LEADER."""
        return self.__raftState

    def set_role(self, role: int) -> None:
        """Change the role and tell the owner."""
        if role != self.__raftState:
            self.__setState(role)
            self.owner.changed()

    @property
    def term(self) -> int:
        """The present term."""
        return self.__raftCurrentTerm

    @property
    def vote(self) -> str | None:
        """Whom this peer voted for in the present term."""
        return self.__votedForNodeId

    def set_term(self, term: int, vote: str | None) -> None:
        """Remember term and vote on disk, then use them."""
        self.__setCurrentTerm(term, vote)

    @property
    def leader(self) -> PeerNode | None:
        """The leader of the present term, if known."""
        return self.__raftLeader

    def set_leader(self, leader: PeerNode | None) -> None:
        """Change who is followed and tell the owner."""
        if leader != self.__raftLeader:
            self.__raftLeader = leader
            self.owner.changed()

    @property
    def election_at(self) -> float:
        """When an election is due if no leader is heard."""
        return self.__raftElectionDeadline

    @election_at.setter
    def election_at(self, at: float) -> None:
        self.__raftElectionDeadline = at

    def election_timeout(self) -> float:
        """A random wait between the shortest and the longest."""
        return self.__generateRaftTimeout()

    @property
    def log(self) -> MemoryLog:
        """The Raft log."""
        return self.__raftLog

    @property
    def commit_index(self) -> int:
        """Every entry up to this one is committed."""
        return self.__raftCommitIndex

    def set_commit_index(self, index: int) -> None:
        """Commit up to this entry."""
        self.__raftCommitIndex = index
        self.__raftLog.setRaftCommitIndex(index)

    @property
    def applied_index(self) -> int:
        """Every entry up to this one is applied."""
        return self.__raftLastApplied

    def set_applied_index(self, index: int) -> None:
        """The state was restored up to this entry."""
        self.__raftLastApplied = index

    def apply_committed(self) -> None:
        """Apply what is committed and not yet applied."""
        self.__applyLogEntries()

    @property
    def next_index(self) -> dict[PeerNode, int]:
        """The entry that each follower is sent next."""
        return self.__raftNextIndex

    @property
    def match_index(self) -> dict[PeerNode, int]:
        """The entry up to which each follower's log is known to agree."""
        return self.__raftMatchIndex

    @property
    def answered_at(self) -> dict[PeerNode, float]:
        """When each follower answered last."""
        return self.__lastResponseTime

    @property
    def others(self) -> list[PeerNode]:
        """The other voters in the order of their names (the base class keeps a set, whose order is random). It is
        replaced, never changed.
        """
        return self.__others

    def set_others(self, nodes: list[PeerNode]) -> None:
        """Change who the other voters are; connections and progress are the caller's."""
        self.__otherNodes, self.__others = set(nodes), sorted(nodes, key=lambda node: node.name)

    def is_connected(self, node: PeerNode) -> bool:
        """There is a connection to this peer."""
        return node in self.__connectedNodes

    @property
    def noop_index(self) -> int:
        """The first entry of the term that this peer leads; 0 before it has led."""
        return self.__noopIDx or 0

    @property
    def beat_at(self) -> float:
        """When the leader sends its next message, even if nothing is new."""
        return self.__newAppendEntriesTime

    @beat_at.setter
    def beat_at(self, at: float) -> None:
        self.__newAppendEntriesTime = at

    @property
    def transport(self) -> PeerTransport:
        """The network."""
        return self.__transport

    def take_leadership(self) -> None:
        """PySyncObj's part of becoming the leader: fresh indices, an empty entry, the first messages."""
        self.__onBecomeLeader()

    def second_passed(self, at: float) -> bool:
        """True once for each second since the start."""
        if at - self.__startTime <= self.__numOneSecondDumps:
            return False
        self.__numOneSecondDumps = int(at - self.__startTime) + 1
        return True


Seams = _SyncObj
