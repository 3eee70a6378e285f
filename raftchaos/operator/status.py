"""The `status` of a ChaosOrchestration resource, which mirrors the state of its task in the raftchaos cluster.

The docstrings of the two models and the descriptions of their fields appear in the CustomResourceDefinition.
"""

from __future__ import annotations

from datetime import UTC, datetime
from enum import StrEnum
from typing import Annotated, Any, Final, Literal

from msgspec import Meta
from msgspec.structs import replace

from raftchaos.model.api.tasks import TaskRow, TaskView
from raftchaos.model.explained import explain_task, verdict_words
from raftchaos.model.part import Part, Schema
from raftchaos.model.statuses import Verdict

_PROGRESS: Final = 5  # Finer steps would cause one write per second for each experiment.


class Phase(StrEnum):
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
    def _missing_(cls, value: object) -> Phase:
        # A newer release wrote this phase. Mirroring the task replaces it with a known one.
        return cls.RUNNING

    @property
    def ended(self) -> bool:
        """Whether the experiment has ended or will never start."""
        return self in _ENDED


_ENDED = frozenset(
    {
        *(Phase.NOT_STARTED, Phase.REFUSED, Phase.LOST),
        *(Phase.COMPLETED, Phase.FAILED, Phase.ABORTED, Phase.CANCELLED, Phase.HALTED, Phase.REVERT_FAILED),
    }
)

Time = Annotated[str, Schema({"type": "string", "format": "date-time"})]
"""A time in the format of Kubernetes: RFC 3339, in UTC and whole seconds."""


_Kind = Literal["Valid", "Progressing", "Reverted", "Complete"]


class Condition(Part):
    """Something that is so, or is not."""

    type: Annotated[
        _Kind,
        "Valid: the cluster has accepted it. Progressing: it has not ended. Reverted: none of its faults is active any "
        "more. Complete: nothing more comes of it, whatever its verdict, also if it was refused.",
    ]
    status: Annotated[Literal["True", "False"], "Whether it is so."]
    reason: Annotated[str, "The phase that made it so."]
    last_transition_time: Annotated[Time, "Since when it is so."]


class Status(Part):
    """What came of it. The cluster of peers knows the truth; this mirrors it."""

    phase: Annotated[
        Phase | None,
        "The status of its task; or Waiting for the cluster, Submitting, NotStarted (a copy of one that ran, or "
        "too old), Refused by the cluster, Lost (the cluster does not know its task any more), Scheduled.",
    ] = None
    message: Annotated[str | None, "Why, in a sentence."] = None
    verdict: Annotated[Verdict | None, "What it proved about the service; of a schedule, what its last task did."] = (
        None
    )
    task_id: Annotated[
        str | None, "Its task in the cluster: `raftchaos task show TASK`; of a schedule, the last that has ended."
    ] = None
    observed_generation: Annotated[int | None, "The generation of the spec that was started."] = None
    current_step: Annotated[int | None, "The step that runs, from 1."] = None
    total_steps: Annotated[int | None, "How many steps there are."] = None
    progress: Annotated[Annotated[int, Meta(ge=0, le=100)] | None, "How much of it is over, in percent."] = None
    start_time: Annotated[Time | None, "When it began."] = None
    end_time: Annotated[Time | None, "When it ended."] = None
    failed_steps: Annotated[list[str] | None, "Names of the steps that failed."] = None
    affected_pods: Annotated[list[str] | None, "Its pods, as NAMESPACE/NAME."] = None
    conditions: Annotated[list[Condition], "For `kubectl wait`."] = []

    def changed(self, now: float, **fields: Any) -> Status:
        """Return a copy with these fields and the resulting conditions. `now` is in seconds since the epoch."""
        status = replace(self, **fields)
        return replace(status, conditions=_conditions(status, now))

    def mirroring(self, task: TaskRow, now: float) -> Status:
        """Return a copy that reflects the current state of the task."""
        phase = Phase(task.status[0].upper() + task.status[1:])
        message = verdict_words(task) if task.verdict else explain_task(task)
        steps = task.steps if isinstance(task, TaskView) else ()
        pods = dict.fromkeys(pod for step in steps for pod in step.pods)  # Only a `TaskView` names the pods.
        return self.changed(
            now,
            phase=phase,
            message=message or None,
            verdict=task.verdict,
            current_step=task.current_step,
            total_steps=task.step_count,
            progress=100 if phase.ended else int(task.progress * 100) // _PROGRESS * _PROGRESS,
            start_time=written(task.started_ms / 1000) if task.started_ms else None,
            end_time=written(task.ended_ms / 1000) if phase.ended else None,
            failed_steps=list(task.failed_steps) or None,
            affected_pods=list(pods) or self.affected_pods,
        )


def written(seconds: float) -> str:
    """Format seconds since the epoch as a Kubernetes timestamp."""
    return datetime.fromtimestamp(int(seconds), UTC).isoformat().replace("+00:00", "Z")


def _conditions(status: Status, now: float) -> list[Condition]:
    """Return the conditions that follow from the phase. An unchanged condition keeps its time and its reason."""
    phase = status.phase
    if phase in (None, Phase.WAITING, Phase.SUBMITTING, Phase.SCHEDULED):
        return status.conditions
    truth_values: dict[_Kind, bool | None] = {
        "Valid": None if phase is Phase.NOT_STARTED else phase is not Phase.REFUSED,
        "Progressing": not phase.ended,
        "Reverted": phase is Phase.RECOVERING or (phase.ended and phase not in (Phase.REVERT_FAILED, Phase.LOST)),
        "Complete": phase.ended,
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
                last_transition_time=written(now),
            )
        conditions.append(condition)
    return conditions
