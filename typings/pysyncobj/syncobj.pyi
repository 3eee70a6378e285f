from collections.abc import Callable
from typing import Any

from pysyncobj.config import SyncObjConf

from raftchaos.consensus.node import PeerNode
from raftchaos.consensus.seams import PeerTransport
from raftchaos.consensus.storage import MemoryLog

PIPE_NOTIFIER_ENABLED: bool
createJournal: Callable[[MemoryLog], MemoryLog]
createPoller: Callable[[str], object]
monotonicTime: Callable[[], float]

class Transport:
    def __init__(self, syncObj: None, selfNode: None, otherNodes: list[PeerNode]) -> None: ...
    def _onMessageReceived(self, node: PeerNode, message: dict[str, Any]) -> None: ...
    def _onNodeConnected(self, node: PeerNode) -> None: ...
    def _onNodeDisconnected(self, node: PeerNode) -> None: ...

class SyncObj:
    __selfNode: PeerNode
    __otherNodes: set[PeerNode]
    __connectedNodes: set[PeerNode]
    __raftState: int
    __raftCurrentTerm: int
    __votedForNodeId: str | None
    __raftLeader: PeerNode | None
    __raftElectionDeadline: float
    __raftLog: MemoryLog
    __raftCommitIndex: int
    __raftLastApplied: int
    __raftNextIndex: dict[PeerNode, int]
    __raftMatchIndex: dict[PeerNode, int]
    __lastResponseTime: dict[PeerNode, float]
    __noopIDx: int | None
    __newAppendEntriesTime: float
    __transport: PeerTransport
    __startTime: float
    __numOneSecondDumps: int
    __needLoadDumpFile: bool

    def __init__(
        self,
        selfNode: PeerNode,
        otherNodes: list[PeerNode],
        conf: SyncObjConf,
        *,
        nodeClass: None,
        transport: PeerTransport,
    ) -> None: ...
    @property
    def hasQuorum(self) -> bool: ...
    def __onMessageReceived(self, node: PeerNode, message: dict[str, Any]) -> None: ...
    def __onNodeConnected(self, node: PeerNode) -> None: ...
    def __onNodeDisconnected(self, node: PeerNode) -> None: ...
    def __onBecomeLeader(self) -> None: ...
    def __sendAppendEntries(self) -> None: ...
    def __generateRaftTimeout(self) -> float: ...
    def __doApplyCommand(self, command: bytes) -> None: ...
    def __applyLogEntries(self) -> bool: ...
    def __setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None: ...
    def __setState(self, newState: int) -> None: ...
