"""The `status` of a ChaosOrchestration resource, which mirrors the state of its task in the raftchaos cluster.

The docstrings and field descriptions of `Condition` and `ResourceStatus` appear in the CustomResourceDefinition.
"""

from datetime import UTC, datetime
from enum import StrEnum
from typing import Annotated, Any, Final, Literal

from msgspec import Meta
from msgspec.structs import replace

from raftchaos.cluster.state.unconfirmed import node_names, of_ended_runs
from raftchaos.common.schema.base import SchemaOverride, SpecModel
from raftchaos.common.verdict import Verdict
from raftchaos.verdicts.results.tasks import TaskRow
from raftchaos.verdicts.wording.explanations import explain_task, explain_verdict

# Progress is rounded down to a multiple of this. Otherwise each experiment would cause one status write per second.
_PROGRESS_STEP_PERCENT: Final = 5


class ResourcePhase(StrEnum):
    """The phase of a resource: the operator's own phases, followed by those of `TaskStatus` in PascalCase."""

    WAITING = "Waiting"
    """The cluster is unavailable, so the experiment has not been submitted."""
    SUBMITTING = "Submitting"
    """The experiment is being submitted. The cluster may already have accepted it."""
    NOT_STARTED = "NotStarted"
    """The experiment will not run, because it is too old or is a copy of one that has run."""
    REFUSED = "Refused"
    """The cluster did not accept the experiment."""
    LOST = "Lost"
    """The cluster no longer knows the task."""
    SCHEDULED = "Scheduled"
    """The cluster starts the experiment according to its schedule."""

    AWAITING_APPROVAL = "AwaitingApproval"
    PENDING = "Pending"
    RUNNING = "Running"
    PAUSED = "Paused"
    REVERTING = "Reverting"
    RECOVERING = "Recovering"
    COMPLETED = "Completed"
    FAILED = "Failed"
    ABORTED = "Aborted"
    CANCELLED = "Cancelled"
    HALTED = "Halted"
    REVERT_FAILED = "RevertFailed"

    @classmethod
    def _missing_(cls, value: object) -> ResourcePhase:
        # An unknown phase was written by a newer release of the operator. Treat it as running, so that the operator
        # copies the task's state again and thereby overwrites the phase with a known one.
        return cls.RUNNING

    @property
    def is_final(self) -> bool:
        """Whether the experiment has ended or will never start."""
        return self in _FINAL_PHASES


_FINAL_PHASES = frozenset(
    {
        ResourcePhase.NOT_STARTED,
        ResourcePhase.REFUSED,
        ResourcePhase.LOST,
        ResourcePhase.COMPLETED,
        ResourcePhase.FAILED,
        ResourcePhase.ABORTED,
        ResourcePhase.CANCELLED,
        ResourcePhase.HALTED,
        ResourcePhase.REVERT_FAILED,
    }
)

Timestamp = Annotated[str, SchemaOverride({"type": "string", "format": "date-time"})]
"""A time in the format of Kubernetes: RFC 3339, in UTC and whole seconds."""


_ConditionType = Literal["Valid", "Progressing", "Reverted", "Complete"]


class Condition(SpecModel):
    """One aspect of the state of the experiment, as a Kubernetes condition."""

    type: Annotated[
        _ConditionType,
        "Valid: the cluster has accepted the experiment. Progressing: the experiment has not ended. Reverted: all "
        "nodes have confirmed that its faults are reverted. Complete: the experiment has ended with any verdict, or "
        "will never start.",
    ]
    status: Annotated[Literal["True", "False"], "Whether the condition holds."]
    reason: Annotated[str, "The phase that caused the last transition."]
    last_transition_time: Annotated[Timestamp, "When the condition last changed."]


class ResourceStatus(SpecModel):
    """The state of the experiment, mirrored from its task in the raftchaos cluster."""

    phase: Annotated[
        ResourcePhase | None,
        "The status of the experiment's task, or one of: Waiting (the cluster is unavailable), Submitting, NotStarted "
        "(the resource is too old, or is a copy of one that ran), Refused (by the cluster), Lost (the cluster no "
        "longer knows the task), Scheduled.",
    ] = None
    message: Annotated[str | None, "A one-sentence explanation of the phase."] = None
    verdict: Annotated[
        Verdict | None, "What the experiment showed about the service. For a schedule, the verdict of its last task."
    ] = None
    task_id: Annotated[
        str | None, "The task's ID, for `raftchaos task show TASK`. For a schedule, the last task that has ended."
    ] = None
    observed_generation: Annotated[int | None, "The generation of the spec that was started."] = None
    current_step: Annotated[int | None, "The number of the current step, starting at 1."] = None
    total_steps: Annotated[int | None, "The total number of steps."] = None
    progress: Annotated[Annotated[int, Meta(ge=0, le=100)] | None, "The experiment's progress, in percent."] = None
    start_time: Annotated[Timestamp | None, "When the experiment started."] = None
    end_time: Annotated[Timestamp | None, "When the experiment ended."] = None
    failed_steps: Annotated[list[str] | None, "Names of the steps that failed."] = None
    lost_nodes: Annotated[list[str] | None, "The nodes on which a run has ended without a confirmed revert."] = None
    affected_pods: Annotated[list[str] | None, "The targeted pods, as NAMESPACE/NAME."] = None
    conditions: Annotated[list[Condition], "The conditions, for use with `kubectl wait`."] = []

    def updated(self, now: float, **fields: Any) -> ResourceStatus:
        """Return a copy with `fields` replaced and the conditions recomputed. `now` is in seconds since the epoch."""
        status = replace(self, **fields)
        return replace(status, conditions=_derive_conditions(status, now))

    def with_task_state(self, task: TaskRow, now: float) -> ResourceStatus:
        """Return a copy that reflects the current state of the task."""
        phase = ResourcePhase(task.status[0].upper() + task.status[1:])
        message = explain_verdict(task) if task.verdict else explain_task(task)
        percent = 100 if phase.is_final else int(task.progress * 100)
        return self.updated(
            now,
            phase=phase,
            message=message or None,
            verdict=task.verdict,
            current_step=task.current_step,
            total_steps=task.step_count,
            progress=percent // _PROGRESS_STEP_PERCENT * _PROGRESS_STEP_PERCENT,
            start_time=format_timestamp(task.started_ms / 1000) if task.started_ms else None,
            end_time=format_timestamp(task.ended_ms / 1000) if phase.is_final else None,
            failed_steps=list(task.failed_steps) or None,
            lost_nodes=node_names(of_ended_runs(task.unconfirmed_faults)) or None,
            affected_pods=list(task.pods) or self.affected_pods,
        )


def format_timestamp(seconds: float) -> str:
    """Format seconds since the epoch as a Kubernetes timestamp."""
    return datetime.fromtimestamp(int(seconds), UTC).isoformat().replace("+00:00", "Z")


def _derive_conditions(status: ResourceStatus, now: float) -> list[Condition]:
    """Return the conditions that follow from the phase. An unchanged condition keeps its time and its reason."""
    phase = status.phase
    if phase in (None, ResourcePhase.WAITING, ResourcePhase.SUBMITTING, ResourcePhase.SCHEDULED):
        return status.conditions
    has_ended_cleanly = phase.is_final and phase not in (ResourcePhase.REVERT_FAILED, ResourcePhase.LOST)
    # A condition whose value is None is omitted from the result.
    truth_values: dict[_ConditionType, bool | None] = {
        "Valid": None if phase is ResourcePhase.NOT_STARTED else phase is not ResourcePhase.REFUSED,
        "Progressing": not phase.is_final,
        "Reverted": (phase is ResourcePhase.RECOVERING or has_ended_cleanly) and not status.lost_nodes,
        "Complete": phase.is_final,
    }
    old_conditions: dict[str, Condition] = {condition.type: condition for condition in status.conditions}
    conditions = []
    for condition_type, is_true in truth_values.items():
        if is_true is None:
            continue
        condition = old_conditions.get(condition_type)
        if condition is None or (condition.status == "True") is not is_true:
            condition = Condition(
                type=condition_type,
                status="True" if is_true else "False",
                reason=phase,
                last_transition_time=format_timestamp(now),
            )
        conditions.append(condition)
    return conditions
