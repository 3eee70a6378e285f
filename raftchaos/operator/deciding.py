"""Chooses the operator's next action for a ChaosOrchestration resource.

The choice is level-triggered: it depends only on the resource's current state and the time, never on the event that led
there. "The cluster" means the raftchaos peers, which run the resource as a task or a schedule.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from enum import Enum, auto
from functools import cached_property
from typing import Any, Final

from msgspec import convert

from raftchaos.operator.status import Phase, Status

FINALIZER: Final = "raftchaos.io/revert"
"""The finalizer that keeps Kubernetes from deleting a resource before its faults are reverted."""
TRACE: Final = "raftchaos.io/task"
"""The annotation that holds the task ID. Unlike the status, it survives in copies and backups."""
PAUSED: Final = "raftchaos.io/paused"
"""The annotation with which users pause (`true`) and resume (`false`) an experiment, whose spec is immutable."""
START_WITHIN: Final = 600.0
"""An experiment must start within this time of its creation, so that a forgotten one injects no faults."""

_TASK_NAME: Final = 43  # With a hyphen and a UID, this reaches the maximum length of a task ID.
_UID: Final = 36
_SCHEDULE_NAME: Final = 40
_SCHEDULE_SUFFIX_LENGTH: Final = 8


class Action(Enum):
    """The next step in reconciling a resource."""

    NOTHING = auto()
    CLAIM = auto()
    """Add the finalizer, record the task ID in the status, and submit the experiment."""
    SUBMIT = auto()
    """Submit the experiment to the cluster, possibly for a second time."""
    MIRROR = auto()
    """Copy the state of the task into the resource's status."""
    REJECT_COPY = auto()
    """Mark the resource as not started, because it is a copy of one that has already run."""
    REJECT_OLD = auto()
    """Mark the resource as not started, because its start deadline has passed."""
    WITHDRAW = auto()
    """Cancel the task, and remove the finalizer once the faults are reverted."""
    GIVE_UP = auto()
    """Stop submitting and mark the resource as not started, unless the cluster has accepted it after all."""
    RELEASE = auto()
    """Remove the finalizer, so that Kubernetes can delete the resource."""
    KEEP = auto()
    """Create or update the resource's schedule in the cluster."""
    DROP = auto()
    """Delete the resource's schedule, and then remove the finalizer."""


@dataclass(frozen=True)
class Resource:
    """A ChaosOrchestration resource as the API server returned it."""

    data: dict[str, Any]

    @cached_property
    def status(self) -> Status:
        """The parsed `status` field."""
        return convert(self.data.get("status", {}), Status)

    @property
    def metadata(self) -> dict[str, Any]:
        """The `metadata` field."""
        metadata: dict[str, Any] = self.data["metadata"]
        return metadata

    @property
    def uid(self) -> str:
        """The UID, which no other resource has or ever had."""
        return str(self.metadata["uid"])

    @property
    def version(self) -> tuple[str, str]:
        """The UID and the resource version, which together identify this state of the resource."""
        return self.uid, str(self.metadata.get("resourceVersion", ""))

    @property
    def place(self) -> tuple[str, str]:
        """The namespace and the name."""
        return str(self.metadata["namespace"]), str(self.metadata["name"])

    @property
    def label(self) -> str:
        """The resource as `NAMESPACE/NAME`, for messages."""
        return "/".join(self.place)

    @property
    def task(self) -> str:
        """The ID of the resource's task. It never changes, so the resource runs once however often it is submitted."""
        return f"{self.metadata['name'][:_TASK_NAME].rstrip('.-')}-{self.uid}"

    @property
    def scheduled(self) -> bool:
        """Whether the resource has a schedule, or had one when its status was written."""
        return self.data["spec"].get("schedule") is not None or self.status.phase is Phase.SCHEDULED

    @property
    def schedule(self) -> str:
        """The name of the resource's schedule in the cluster. A part of the UID makes it unique."""
        return f"{self.metadata['name'][:_SCHEDULE_NAME].rstrip('.-')}-{self.uid[:_SCHEDULE_SUFFIX_LENGTH]}"

    @property
    def finalizers(self) -> list[str]:
        """The names of the finalizers."""
        return list(self.metadata.get("finalizers", []))

    @property
    def trace(self) -> str:
        """The task ID in the resource's annotation, or an empty string."""
        return str(self.metadata.get("annotations", {}).get(TRACE, ""))

    @property
    def held(self) -> bool:
        """Whether the resource has both the operator's finalizer and the annotation with its own task ID."""
        return FINALIZER in self.finalizers and self.trace == self.task

    @property
    def copied(self) -> bool:
        """Whether the resource refers to the task of an earlier resource with the same name.

        This happens when it is restored from a backup or from the output of `kubectl get -o yaml`. A copy with a
        different name counts as a new experiment.
        """
        has_foreign_status = self.status.task_id not in (None, self.task)
        return has_foreign_status or (self.trace != self.task and self.trace[:-_UID] == self.task[:-_UID])

    @property
    def created(self) -> float:
        """The creation time, in seconds since the epoch."""
        return datetime.fromisoformat(self.metadata["creationTimestamp"]).timestamp()

    def age(self, now: float) -> float:
        """Return the seconds since the resource was created."""
        return now - self.created


def next_action(resource: Resource, now: float) -> Action:
    """Return the next action for a resource. `now` is in seconds since the epoch."""
    if resource.scheduled:
        if resource.metadata.get("deletionTimestamp"):
            return Action.DROP if FINALIZER in resource.finalizers else Action.NOTHING
        is_spec_observed = resource.status.observed_generation == resource.metadata["generation"]
        return Action.NOTHING if is_spec_observed and resource.status.phase is Phase.REFUSED else Action.KEEP
    phase = resource.status.phase
    has_started = resource.status.task_id == resource.task
    has_ended = phase is not None and phase.ended
    if resource.metadata.get("deletionTimestamp"):
        if FINALIZER not in resource.finalizers:
            return Action.NOTHING
        return Action.WITHDRAW if has_started and not has_ended else Action.RELEASE
    if has_started:
        if has_ended:
            return Action.NOTHING
        if phase is not Phase.SUBMITTING:
            return Action.MIRROR
        return Action.SUBMIT if resource.age(now) < START_WITHIN else Action.GIVE_UP
    if phase in (Phase.NOT_STARTED, Phase.REFUSED):
        return Action.NOTHING
    if resource.copied:
        return Action.REJECT_COPY
    return Action.CLAIM if resource.age(now) < START_WITHIN else Action.REJECT_OLD
