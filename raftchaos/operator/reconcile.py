"""Chooses the operator's next action for a ChaosOrchestration resource.

The choice is level-triggered: it depends only on the resource's current state and the time, never on the event that
caused that state. "The cluster" means the raftchaos peers, which run the resource as a single task or a schedule.
"""

from dataclasses import dataclass
from datetime import datetime
from enum import Enum, auto
from functools import cached_property
from typing import Final

from msgspec import convert

from raftchaos.operator.resource import CustomResource
from raftchaos.operator.status import ResourcePhase, ResourceStatus

FINALIZER: Final = "raftchaos.io/revert"
"""The finalizer that keeps Kubernetes from deleting a resource before its faults are reverted."""
TASK_ANNOTATION: Final = "raftchaos.io/task"
"""The annotation that holds the task ID. Unlike the status, an annotation is preserved in copies and backups."""
PAUSED_ANNOTATION: Final = "raftchaos.io/paused"
"""The annotation with which users pause (`true`) and resume (`false`) an experiment.

This is an annotation rather than a spec field, because the spec cannot be edited once the experiment has started.
"""
START_DEADLINE_SECONDS: Final = 600.0
"""An experiment must start within this time of its creation, so that a forgotten resource cannot inject faults later.
"""

# A task ID is a prefix of the resource's name, a hyphen and the UID. This is the longest prefix that fits in an ID.
_TASK_PREFIX_LENGTH: Final = 43
_UID_LENGTH: Final = 36
_SCHEDULE_PREFIX_LENGTH: Final = 40
_SCHEDULE_SUFFIX_LENGTH: Final = 8


class ReconcileAction(Enum):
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
    """Stop submitting, because the start deadline has passed.

    Mark the resource as not started, unless the cluster turns out to have accepted an earlier submission.
    """
    REMOVE_FINALIZER = auto()
    """Remove the finalizer, so that Kubernetes can delete the resource."""
    SYNC_SCHEDULE = auto()
    """Create or update the resource's schedule in the cluster."""
    DELETE_SCHEDULE = auto()
    """Delete the resource's schedule, and then remove the finalizer."""


@dataclass(frozen=True)
class ExperimentResource(CustomResource):
    """A ChaosOrchestration resource as the API server returned it."""

    plural = "chaosorchestrations"

    @cached_property
    def status(self) -> ResourceStatus:
        """The parsed `status` field."""
        return convert(self.manifest.get("status", {}), ResourceStatus)

    @property
    def task_id(self) -> str:
        """The ID of the resource's task.

        The ID never changes, so the experiment runs only once even if it is submitted repeatedly.
        """
        return f"{self.metadata['name'][:_TASK_PREFIX_LENGTH].rstrip('.-')}-{self.uid}"

    @property
    def is_scheduled(self) -> bool:
        """Whether the spec has a schedule, or the status still shows the phase `Scheduled`."""
        return self.manifest["spec"].get("schedule") is not None or self.status.phase is ResourcePhase.SCHEDULED

    @property
    def schedule_name(self) -> str:
        """The name of the resource's schedule in the cluster. It ends with a part of the UID, for uniqueness."""
        return f"{self.metadata['name'][:_SCHEDULE_PREFIX_LENGTH].rstrip('.-')}-{self.uid[:_SCHEDULE_SUFFIX_LENGTH]}"

    @property
    def annotated_task_id(self) -> str:
        """The task ID in the resource's annotation, or an empty string."""
        return str(self.metadata.get("annotations", {}).get(TASK_ANNOTATION, ""))

    @property
    def is_claimed(self) -> bool:
        """Whether the resource has both the operator's finalizer and the annotation with its own task ID."""
        return FINALIZER in self.finalizers and self.annotated_task_id == self.task_id

    @property
    def is_copy(self) -> bool:
        """Whether the resource refers to the task of an earlier resource with the same name.

        This happens when the resource is restored from a backup or from the output of `kubectl get -o yaml`. A copy
        with a different name counts as a new experiment.
        """
        has_foreign_status = self.status.task_id not in (None, self.task_id)
        # A task ID is the resource's name followed by its UID.
        has_same_name = self.annotated_task_id[:-_UID_LENGTH] == self.task_id[:-_UID_LENGTH]
        return has_foreign_status or (has_same_name and self.annotated_task_id != self.task_id)

    @property
    def created_at(self) -> float:
        """The creation time, in seconds since the epoch."""
        return datetime.fromisoformat(self.metadata["creationTimestamp"]).timestamp()

    def age_seconds(self, now: float) -> float:
        """Return the seconds since the resource was created."""
        return now - self.created_at


def next_action(resource: ExperimentResource, now: float) -> ReconcileAction:
    """Return the next action for a resource. `now` is in seconds since the epoch."""
    if resource.is_scheduled:
        if resource.metadata.get("deletionTimestamp"):
            return ReconcileAction.DELETE_SCHEDULE if FINALIZER in resource.finalizers else ReconcileAction.NOTHING
        is_spec_observed = resource.status.observed_generation == resource.metadata["generation"]
        return (
            ReconcileAction.NOTHING
            if is_spec_observed and resource.status.phase is ResourcePhase.REFUSED
            else ReconcileAction.SYNC_SCHEDULE
        )
    phase = resource.status.phase
    has_recorded_task_id = resource.status.task_id == resource.task_id
    has_ended = phase is not None and phase.is_final
    if resource.metadata.get("deletionTimestamp"):
        if FINALIZER not in resource.finalizers:
            return ReconcileAction.NOTHING
        return ReconcileAction.WITHDRAW if has_recorded_task_id and not has_ended else ReconcileAction.REMOVE_FINALIZER
    if has_recorded_task_id:
        if has_ended:
            return ReconcileAction.NOTHING
        if phase is not ResourcePhase.SUBMITTING:
            return ReconcileAction.MIRROR
        return ReconcileAction.SUBMIT if resource.age_seconds(now) < START_DEADLINE_SECONDS else ReconcileAction.GIVE_UP
    if phase in (ResourcePhase.NOT_STARTED, ResourcePhase.REFUSED):
        return ReconcileAction.NOTHING
    if resource.is_copy:
        return ReconcileAction.REJECT_COPY
    return ReconcileAction.CLAIM if resource.age_seconds(now) < START_DEADLINE_SECONDS else ReconcileAction.REJECT_OLD
