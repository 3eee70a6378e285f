"""`typical_causes` adds a hint about what usually makes a service fail under a given kind of fault."""

from __future__ import annotations

from typing import Final

from raftchaos.model.api.tasks import TaskView
from raftchaos.model.faults import FAULTS

_CAUSES_BY_SYMPTOM: Final = {
    "slow": "a missing or long client timeout; sequential calls whose delays add up",
    "down": "an unhandled error; a missing client timeout; long waits between retries",
    "wrong": "an unhandled error; a response that is used without validation",
}


def typical_causes(task: TaskView) -> str:
    """Return the typical causes of a failure under the fault that broke the service, or an empty string."""
    steps = (step for step in task.steps if task.broke_in and step.index == task.broke_in.step)
    symptoms = (FAULTS[fault.type].symptom for step in steps for fault in step.faults if fault.type in FAULTS)
    return next((_CAUSES_BY_SYMPTOM[symptom] for symptom in symptoms if symptom in _CAUSES_BY_SYMPTOM), "")
