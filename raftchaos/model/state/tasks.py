"""The replicated state of a task, which is an experiment that the cluster has accepted.

A *run* is one step of a task on one node, and is *granted* when the node may start it. A *hook* is an action before the
first fault or after the last one. A *rollout* repeats the steps in *stages*, each on more nodes. An *exploration* is an
automatic search for faults that break the service.
"""

from __future__ import annotations

from raftchaos.model.explore.findings import ExplorationRecord
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.state.evaluation import Evaluation
from raftchaos.model.state.probe_failures import ProbeFailure
from raftchaos.model.state.resolved import HookAt, ResolvedOrchestration, seed_of_name
from raftchaos.model.state.statuses import FINAL_TASK_STATUSES, TaskStatus
from raftchaos.records.record import Count, Record


class HookCall(Record, frozen=True, array_like=True):
    """The result of calling a hook."""

    hook: Count
    """The hook's index in the document."""
    at: HookAt
    failure: ProbeFailure | None = None
    """The reason for the failure, or None if the call succeeded."""


class Task(Record, frozen=True):
    """A task that has not ended yet. All times are wall-clock milliseconds, as stamped by a leader."""

    id: str
    orchestration: ResolvedOrchestration
    targets: tuple[str, ...]
    """The sorted names of the nodes that the task may affect. They are fixed at submission."""
    max_nodes: Count
    """The maximum number of nodes with active faults, from any task, while this task runs."""
    submitted_ms: Count
    deadline_ms: Count
    status: TaskStatus = TaskStatus.PENDING
    final_status: TaskStatus | None = None
    """The status with which the task will end. It is set when the task is stopped early."""
    explanation: Explanation = Explanation()
    """The reason why the task was stopped early."""
    started_ms: Count = 0
    awaiting_health_since_ms: Count = 0
    """The time at which the task began to wait for a healthy service before its next fault.

    This is set when a step leaves the service unhealthy or the task is resumed, and reset to 0 when the next fault is
    planned.
    """
    recovering_since_ms: Count = 0
    """The time at which the last fault was reverted, if the task has been waiting for recovery since then."""
    evaluation: Evaluation = Evaluation()
    """The evaluation of the service during the finished steps."""
    reserved_bytes: Count = 0
    """The maximum number of bytes that the task and its runs may occupy in a snapshot."""
    submitted_by: str = ""
    """The name of the caller who submitted the task or saved its schedule."""
    token_id: str = ""
    """The ID of the API token that `submitted_by` used. The task ends if the token is revoked."""
    leader_at_submission: str = ""
    """The node that was the leader at submission."""
    approved_by: str = ""
    """The name of the caller who approved the task, if it required approval."""
    approved_ms: Count = 0
    hook_phase: HookAt | None = None
    """The group of hooks that is being called, or was called last."""
    hooks_due_ms: Count = 0
    """The time at which the hooks of `hook_phase` became due."""
    hook_calls: tuple[HookCall, ...] = ()
    """The results of the hooks that have been called."""
    services: tuple[str, ...] = ()
    """The services that the task's granted runs have targeted. Only the first few in alphabetical order are kept.

    Each is the name of the proxy in front of the service, or `node:NAME` for a run that targets no proxy.
    """
    pods_refreshed_after_ms: Count = 0
    """The end time of the run after which the task's pods were last looked up.

    It is 0 if the pods have not been looked up again since the task was submitted.
    """
    pods_iteration: Count = 1
    """The iteration for which the pods were last looked up. A later iteration may have begun since."""
    first_stages: tuple[Count, ...] = ()
    """In a rollout, the first stage in which each of the `targets` takes part. Each stage is one iteration."""
    exploration_progress: ExplorationRecord = ExplorationRecord()
    """The progress of the exploration, if the task is one."""

    @property
    def seed(self) -> int:
        """The random seed of the task's faults.

        A non-sequential exploration marks requests with tokens in a header. Its seed also depends on the task's ID, so
        that a later task from the same document does not accept those tokens.
        """
        experiment = self.orchestration
        if experiment.explore is None or experiment.is_sequential_exploration:
            return experiment.seed
        return seed_of_name(f"{experiment.seed}/{self.id}")

    @property
    def iterations(self) -> int:
        """The number of times that the sequence of steps runs."""
        return max(self.first_stages, default=self.orchestration.iterations)

    def targets_in(self, iteration: int) -> tuple[str, ...]:
        """Return the targets that take part in an iteration."""
        if not self.first_stages:
            return self.targets
        return tuple(
            name for name, first_stage in zip(self.targets, self.first_stages, strict=True) if first_stage <= iteration
        )

    @property
    def may_have_injected(self) -> bool:
        """Whether any of the task's faults may have been active.

        While this is false, the task may wait for the faults of other tasks to end.
        """
        return bool(self.services)

    @property
    def unfinished(self) -> bool:
        """Whether the task's status can still change."""
        return self.status not in FINAL_TASK_STATUSES
