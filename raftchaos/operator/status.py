"""What a ChaosOrchestration in Kubernetes says about itself: `status`."""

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

_PROGRESS: Final = 5  # percent: finer steps would be a write a second for each experiment


class Phase(StrEnum):
    """Where it is: the words of the operator, then those of `TaskStatus`, spelled as Kubernetes does."""

    WAITING = "Waiting"
    """The cluster does not answer, so nothing was begun."""
    SUBMITTING = "Submitting"
    """It is being handed to the cluster, which may have it already."""
    NOT_STARTED = "NotStarted"
    """It will not run: it is a copy of one that ran, or too old."""
    REFUSED = "Refused"
    """The cluster did not accept it."""
    LOST = "Lost"
    """The cluster does not know its task any more."""
    SCHEDULED = "Scheduled"
    """The cluster starts its tasks by itself."""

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
        return cls.RUNNING  # of a later release; its task tells what it is in the words of this one

    @property
    def ended(self) -> bool:
        """Whether nothing more comes of it."""
        return self in _ENDED


_ENDED = frozenset(
    {
        *(Phase.NOT_STARTED, Phase.REFUSED, Phase.LOST),
        *(Phase.COMPLETED, Phase.FAILED, Phase.ABORTED, Phase.CANCELLED, Phase.HALTED, Phase.REVERT_FAILED),
    }
)

Time = Annotated[str, Schema({"type": "string", "format": "date-time"})]
"""As Kubernetes writes it: UTC, in seconds."""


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
        """With these fields, and the conditions that follow from them at this time (seconds since 1970)."""
        new = replace(self, **fields)
        return replace(new, conditions=_conditions(new, now))

    def mirroring(self, task: TaskRow, now: float) -> Status:
        """With what the cluster says about its task."""
        phase = Phase(task.status[0].upper() + task.status[1:])
        why = verdict_words(task) if task.verdict else explain_task(task)
        steps = task.steps if isinstance(task, TaskView) else ()
        pods = dict.fromkeys(pod for step in steps for pod in step.pods)  # a list of tasks does not name them
        return self.changed(
            now,
            phase=phase,
            message=why or None,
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
    """A time since 1970 as Kubernetes writes it."""
    return datetime.fromtimestamp(int(seconds), UTC).isoformat().replace("+00:00", "Z")


def _conditions(status: Status, now: float) -> list[Condition]:
    """Those that can be told. One that stays as it was keeps its time and its reason."""
    phase = status.phase
    if phase in (None, Phase.WAITING, Phase.SUBMITTING, Phase.SCHEDULED):
        return status.conditions
    holds: dict[_Kind, bool | None] = {
        "Valid": None if phase is Phase.NOT_STARTED else phase is not Phase.REFUSED,
        "Progressing": not phase.ended,
        "Reverted": phase is Phase.RECOVERING or (phase.ended and phase not in (Phase.REVERT_FAILED, Phase.LOST)),
        "Complete": phase.ended,
    }
    before: dict[str, Condition] = {condition.type: condition for condition in status.conditions}
    found = []
    for type_, so in holds.items():
        if so is None:
            continue
        old = before.get(type_)
        if old is None or (old.status == "True") is not so:
            old = Condition(
                type=type_, status="True" if so else "False", reason=phase, last_transition_time=written(now)
            )
        found.append(old)
    return found
