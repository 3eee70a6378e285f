"""The part of the replicated state from which tasks are evaluated."""

from msgspec import Struct, field

from raftchaos.cluster.state.damage import DamageKey, Dismissal, DismissalKey, StoredDamage
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.runs import Run, UnrevertedRun
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.runs import RunId


class ExecutionState(Struct, frozen=True):
    """The nodes of a cluster and what runs on them. `ClusterState` adds everything else that is replicated."""

    nodes: dict[str, Node] = field(default_factory=dict)
    tasks: dict[str, Task] = field(default_factory=dict)
    """The unfinished tasks."""
    runs: dict[RunId, Run] = field(default_factory=dict)
    """The runs of unfinished tasks."""
    finished_tasks: dict[str, bytes] = field(default_factory=dict)
    """The summaries of the finished tasks by ID, oldest first.

    Each summary is an encoded `raftchaos.cluster.state.task_summary.FinishedTask`.
    """
    unreverted_runs: dict[RunId, UnrevertedRun] = field(default_factory=dict)
    """The runs that have ended without a confirmed revert, including those of finished tasks and of removed nodes."""
    damage: dict[DamageKey, StoredDamage] = field(default_factory=dict)
    """What finished tasks have left broken, and no later one has found repaired. Its size is limited."""
    dismissals: dict[DismissalKey, Dismissal] = field(default_factory=dict)
    """The traffic that is no longer expected of each service. Their number is limited."""

    def fault_types_of(self, run: RunId) -> tuple[str, ...]:
        """Return the types of the faults of a run of an unfinished task."""
        return tuple(fault.type for fault in self.tasks[run.task].orchestration.stored_step_of(run).faults)

    def runs_of(self, task: str) -> list[Run]:
        """Return the runs of a task's steps, sorted by ID."""
        return [self.runs[key] for key in sorted(key for key in self.runs if key.task == task and not key.is_redirect)]

    def redirects_of(self, task: str) -> list[Run]:
        """Return the runs of a task's redirects, sorted by ID."""
        return [self.runs[key] for key in sorted(key for key in self.runs if key.task == task and key.is_redirect)]
