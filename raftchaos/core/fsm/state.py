"""The replicated state: frozen records in plain dicts that are copied on write.

A published state is never modified, and publishing a new one sets a single reference. Readers therefore need no lock,
and may keep a state for as long as they like.

A *notice* is a notification for an external receiver.
"""

from __future__ import annotations

from msgspec import Struct, field

from raftchaos.core.fsm.access import Access
from raftchaos.core.fsm.notices import Notice
from raftchaos.model.state.nodes import Node
from raftchaos.model.state.runs import Run, RunId
from raftchaos.model.state.schedules import Freeze, Schedule
from raftchaos.model.state.tasks import Task
from raftchaos.records.record import Count, Record


class HaltRecord(Record, frozen=True):
    """A halt (an emergency stop of all faults) that is in effect."""

    id: str
    reason: str
    origin: str
    """The name of the node at which the halt was requested."""
    wall_ms: Count
    """The time of the halt, in milliseconds since the Unix epoch."""


class ClusterState(Struct, frozen=True):
    """Everything that the peers agree on."""

    nodes: dict[str, Node] = field(default_factory=dict)
    tasks: dict[str, Task] = field(default_factory=dict)
    """The unfinished tasks."""
    runs: dict[RunId, Run] = field(default_factory=dict)
    """The runs of unfinished tasks."""
    finished_tasks: dict[str, bytes] = field(default_factory=dict)
    """The summaries of the finished tasks by ID, oldest first.

    Each summary is encoded by `raftchaos.core.fsm.task_summary.summarize`.
    """
    retired_task_hashes: dict[bytes, None] = field(default_factory=dict)
    """The hashed IDs of the tasks that were evicted from `finished_tasks`, as an ordered set with the oldest first.

    The hashes are kept to prevent these IDs from being reused.
    """
    unreverted_runs: dict[RunId, Run] = field(default_factory=dict)
    """The runs whose faults could not be reverted, including runs of finished tasks.

    Such a run counts toward the limits on simultaneous faults until its node reports a successful revert, restarts or
    is removed.
    """
    halts: dict[str, HaltRecord] = field(default_factory=dict)
    lifted_halts: dict[str, None] = field(default_factory=dict)
    """The IDs of the most recently lifted halts, as an ordered set with the oldest first."""
    term: int = 0
    """The Raft term of the most recent leader that has announced its election in the log."""
    leader: str = ""
    leader_ms: int = 0
    """The time of that announcement, in milliseconds since the Unix epoch."""
    schedules: dict[str, Schedule] = field(default_factory=dict)
    freezes: dict[str, Freeze] = field(default_factory=dict)
    """The periods during which no task is accepted, by ID."""
    outcome_counts: dict[str, int] = field(default_factory=dict)
    """The number of finished tasks, for metrics. Each key has the form "<verdict or status>/<coordination mode>"."""
    access: Access = field(default_factory=Access)
    """The tokens, trusted CAs and revocations."""
    notices: dict[str, Notice] = field(default_factory=dict)
    """The undelivered notices by ID, oldest first. Their number is limited."""
    notices_dropped: int = 0
    """The number of undelivered notices that were dropped because `notices` was full."""

    @property
    def halted(self) -> bool:
        """Whether a halt is in effect, in which case no task or run may start."""
        return bool(self.halts)

    def runs_of(self, task: str) -> list[Run]:
        """Return the runs of a task, sorted by ID."""
        return [self.runs[key] for key in sorted(key for key in self.runs if key.task == task)]
