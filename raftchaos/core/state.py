"""The replicated state: frozen records over plain dicts that are copied on write.

Publishing a state sets one reference; readers need no lock and may keep a state for any time. The dicts of a published
state are never changed.
"""

from __future__ import annotations

from msgspec import Struct, field

from raftchaos.core.access import Access
from raftchaos.core.notices import Notice
from raftchaos.model.nodes import Node
from raftchaos.model.runs import Run, RunId
from raftchaos.model.schedules import Freeze, Schedule
from raftchaos.model.tasks import Task
from raftchaos.records.record import Count, Record


class HaltRecord(Record, frozen=True):
    """A halt that is in force."""

    id: str
    reason: str
    origin: str
    wall_ms: Count


class ClusterState(Struct, frozen=True):
    """Everything that the peers agree on."""

    nodes: dict[str, Node] = field(default_factory=dict)
    tasks: dict[str, Task] = field(default_factory=dict)
    """Tasks that have not ended."""
    runs: dict[RunId, Run] = field(default_factory=dict)
    """Runs of tasks that have not ended."""
    finished: dict[str, bytes] = field(default_factory=dict)
    """Ended tasks, oldest first, each as the msgpack bytes of `core.history.summarize`."""
    forgotten: dict[bytes, None] = field(default_factory=dict)
    """Hashes of the ids of tasks that left the history, oldest first."""
    unreverted: dict[RunId, Run] = field(default_factory=dict)
    """Runs whose fault could not be reverted, also of ended tasks: they count for limits, targets and sequential until
    their node reports it as reverted, registers a new incarnation or is removed."""
    halts: dict[str, HaltRecord] = field(default_factory=dict)
    lifted: dict[str, None] = field(default_factory=dict)
    """Ids of halts that were lifted, oldest first, bounded."""
    term: int = 0
    """Of the newest leader that announced itself."""
    leader: str = ""
    leader_ms: int = 0
    """When that leader announced itself."""
    schedules: dict[str, Schedule] = field(default_factory=dict)
    freezes: dict[str, Freeze] = field(default_factory=dict)
    completed: dict[str, int] = field(default_factory=dict)
    """How many tasks ended, by "<verdict or status>/<mode>"; for the metrics."""
    access: Access = field(default_factory=Access)
    """Who may call and join, and which certificates count."""
    notices: dict[str, Notice] = field(default_factory=dict)
    """Notices that receivers still lack, by id, oldest first, bounded."""
    notices_dropped: int = 0
    """How many were never delivered, since newer ones needed their room."""

    @property
    def halted(self) -> bool:
        """Whether nothing may start."""
        return bool(self.halts)

    def runs_of(self, task: str) -> list[Run]:
        """The runs of a task, sorted by id."""
        return [self.runs[key] for key in sorted(key for key in self.runs if key.task == task)]
