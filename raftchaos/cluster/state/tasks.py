"""The replicated state of a task, which is an experiment that the cluster has accepted."""

from msgspec import field
from msgspec.structs import replace

from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.redirects import RedirectState
from raftchaos.cluster.state.registry import NodeIncident
from raftchaos.common.records.record import Count, Record
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.resolved import HookAt, ResolvedOrchestration
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES, TaskStatus
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.probes.results.response_shapes import TaskBaselines
from raftchaos.probes.spec.resolved import ResolvedProbe


class HookCall(Record, frozen=True, array_like=True):
    """The result of calling a hook."""

    hook_index: Count
    phase: HookAt
    failure: ProbeFailure | None = None
    """The reason for the failure, or None if the call succeeded."""


class Task(Record, frozen=True):
    """A task that has not ended yet. All times are wall-clock milliseconds, as stamped by a leader."""

    id: str
    orchestration: ResolvedOrchestration
    targets: tuple[str, ...]
    """The sorted names of the nodes that the task may affect. They are fixed at submission."""
    max_nodes: Count
    """The maximum number of nodes that may have active faults while this task runs. Faults of other tasks count too."""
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

    This is set when a step leaves the service unhealthy, and when the task is resumed. It is reset to 0 when the next
    fault is planned.
    """
    recovering_since_ms: Count = 0
    """The time at which the last fault was reverted and the wait for the service's recovery began, or 0 before that."""
    evaluation: Evaluation = Evaluation()
    """The evaluation of the service during the finished steps."""
    reserved_bytes: Count = 0
    """The maximum number of bytes that the task and its runs may occupy in a Raft snapshot."""
    submitted_by: str = ""
    """The name of the caller who submitted the task, or who saved the schedule that started it."""
    token_id: str = ""
    """The ID of the API token that `submitted_by` used. The task ends if the token is revoked."""
    leader_at_submission: str = ""
    """The node that was the leader at submission."""
    approved_by: str = ""
    """The name of the caller who approved the task, if it required approval."""
    approved_ms: Count = 0
    hook_phase: HookAt | None = None
    """The phase (start or end of the task) whose hooks are being called, or were called last."""
    hooks_due_ms: Count = 0
    """The time at which the hooks of `hook_phase` became due."""
    hook_calls: tuple[HookCall, ...] = ()
    """The results of the hooks that have been called."""
    services: tuple[str, ...] = ()
    """The services that the task's granted runs have targeted. Only the first few in alphabetical order are kept.

    An entry is the name of the proxy in front of a service, or `node:NAME` for a run that targets no proxy.
    """
    pods_refreshed_after_ms: Count = 0
    """The end time of the last run that ended before the latest lookup of the task's Kubernetes pods.

    It is 0 if the pods have not been looked up again since the task was submitted.
    """
    pod_lookup_iteration: Count = 1
    """The iteration for which the pods were last looked up. A later iteration may have begun since."""
    first_stages: tuple[Count, ...] = ()
    """In a rollout, the first stage in which each of the `targets` takes part. Each stage is one iteration."""
    response_baselines: TaskBaselines | None = None
    """The shapes of the good HTTP responses before the first fault, or None if none have been recorded."""
    redirect: RedirectState | None = None
    """The progress of the task's redirects, or None if none has been planned."""
    removed_targets: dict[str, NodeIncident] = field(default_factory=dict)
    """The targets that have been removed from the cluster, each with its absence, sorted by name.

    A new node with such a name takes no part: the task has not selected it, and has no baseline of it.
    """

    @property
    def iterations(self) -> int:
        """The number of times that the sequence of steps runs. A rollout has one iteration per stage."""
        return max(self.first_stages, default=self.orchestration.iterations)

    def targets_in(self, iteration: int) -> tuple[str, ...]:
        """Return the targets that take part in an iteration."""
        if not self.first_stages:
            return self.targets
        return tuple(
            name for name, first_stage in zip(self.targets, self.first_stages, strict=True) if first_stage <= iteration
        )

    def may_affect(self, node: str) -> bool:
        """Return whether the node that now has this name is one that the task has selected."""
        return node in self.targets and node not in self.removed_targets

    def nodes_of(self, step: ResolvedStep) -> tuple[str, ...]:
        """Return the nodes on which a step or a redirect may run."""
        return step.nodes or self.targets

    @property
    def baseline_since_ms(self) -> int:
        """The time at which the baseline began anew because of a redirect, or 0."""
        return 0 if self.redirect is None else self.redirect.baseline_since_ms

    @property
    def awaits_verdict(self) -> bool:
        """Whether the service is still being judged. After an abort it is, unless the task was then cancelled too."""
        if self.status is not TaskStatus.REVERTING:
            return True
        return self.final_status is TaskStatus.ABORTED and not self.recovering_since_ms

    @property
    def may_have_injected(self) -> bool:
        """Whether any of the task's faults may have been active.

        This becomes true when the first run is granted, because the grant adds an entry to `services`. Until then, the
        task is allowed to wait for the faults of other tasks to end.
        """
        return bool(self.services)

    @property
    def probes(self) -> tuple[ResolvedProbe, ...]:
        """The probes of the experiment as they run now, with the timeouts that were derived from the baseline."""
        if self.response_baselines is None or not self.response_baselines.timeouts:
            return self.orchestration.steady_state
        timeouts = self.response_baselines.timeouts
        return tuple(
            replace(probe, timeout_seconds=timeouts.get(probe.name, probe.timeout_seconds))
            for probe in self.orchestration.steady_state
        )

    @property
    def collects_baselines(self) -> bool:
        """Whether the responses that arrive now still belong to the response baselines."""
        return self.response_baselines is None and not self.may_have_injected

    @property
    def unfinished(self) -> bool:
        """Whether the task's status can still change."""
        return self.status not in FINAL_TASK_STATUSES
