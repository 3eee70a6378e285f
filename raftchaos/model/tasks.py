"""A task: one accepted execution of an orchestration."""

from __future__ import annotations

from raftchaos.model.judged import Judged
from raftchaos.model.probe_failures import ProbeFailure
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.resolved import HookAt, ResolvedOrchestration, seed_of_name
from raftchaos.model.statuses import FINAL, TaskStatus
from raftchaos.model.weak_spots import Searched
from raftchaos.records.record import Count, Record


class Called(Record, frozen=True, array_like=True):
    """A hook that was called."""

    hook: Count
    """Its place in the document."""
    at: HookAt
    failure: ProbeFailure | None = None
    """None if it succeeded."""


class Task(Record, frozen=True):
    """A task that has not ended. Times are wall-clock milliseconds that a leader stamped."""

    id: str
    orchestration: ResolvedOrchestration
    targets: tuple[str, ...]
    """The nodes that it may touch, in name order, fixed at submit."""
    max_nodes: Count
    """At most this many nodes may be under faults of any task while this one runs."""
    submitted_ms: Count
    deadline_ms: Count
    status: TaskStatus = TaskStatus.PENDING
    final: TaskStatus | None = None
    """What it ends as; set once it is ended before its time."""
    explanation: Explanation = Explanation()
    """Why it is ended before its time."""
    started_ms: Count = 0
    resting_ms: Count = 0
    """Since when no fault may begin until the service is healthy: a step left it unhealthy, or the task was resumed.
    0 once the next fault is planned."""
    recovering_ms: Count = 0
    """When its last fault was off, if it has waited since then for the service to recover."""
    judged: Judged = Judged()
    """What was seen of the service in the steps that are over."""
    reserved: Count = 0
    """Bytes that it and its runs may take in a snapshot at most."""
    submitted_by: str = ""
    """Name of the caller who submitted it, or saved its schedule."""
    token: str = ""
    """Id of the API token with which they did. The task ends when that is revoked."""
    led_by: str = ""
    """The leader when it was submitted."""
    approved_by: str = ""
    """Name of the caller who let it begin, if it needed that."""
    approved_ms: Count = 0
    hooks_at: HookAt | None = None
    """Its hooks of this moment are being called, or were."""
    hooks_ms: Count = 0
    """Since when."""
    called: tuple[Called, ...] = ()
    services: tuple[str, ...] = ()
    """What its runs were granted: names of proxies, which stand before services; of a run on no proxy `node:NAME`. Only
    the first by name are kept."""
    pods_ms: Count = 0
    """When its last run had ended before its pods were last looked up; 0: they are those of its submit."""
    iteration: Count = 1
    """The one that its pods were last looked up for; a later one may have begun."""
    joins: tuple[Count, ...] = ()
    """In a rollout: the first stage of each target. A stage is an iteration."""
    searched: Searched = Searched()
    """Of a search for weak spots."""

    @property
    def seed(self) -> int:
        """Of its faults. The tickets of one search must mean nothing to the next one of the same document."""
        wanted = self.orchestration
        return wanted.seed if wanted.explore is None or wanted.one_by_one else seed_of_name(f"{wanted.seed}/{self.id}")

    @property
    def iterations(self) -> int:
        """How often its steps are run through."""
        return max(self.joins, default=self.orchestration.iterations)

    def targets_in(self, iteration: int) -> tuple[str, ...]:
        """The targets that have runs in an iteration."""
        if not self.joins:
            return self.targets
        return tuple(name for name, first in zip(self.targets, self.joins, strict=True) if first <= iteration)

    @property
    def touched(self) -> bool:
        """Whether any of its faults may have been on. Until then it may wait for the faults of other tasks."""
        return bool(self.services)

    @property
    def unfinished(self) -> bool:
        """Whether it can still change."""
        return self.status not in FINAL
