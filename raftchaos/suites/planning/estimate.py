"""Estimates the time of an experiment from its steps, for a service that recovers without delay."""

from typing import Final

from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.resolved import ResolvedStep

_BASELINE_SECONDS: Final = 12
"""The usual time before the first fault, in which the probes learn what is normal."""
_RECOVERY_SECONDS: Final = 10
"""The usual time after a step until the service has been seen to be healthy."""
_OPEN_ENDED_STEP_SECONDS: Final = 30
"""The usual length of a step whose duration is only an upper limit, such as a failover or a restart."""


def estimate_seconds(experiment: ResolvedOrchestration) -> float:
    """Return the seconds that an experiment will probably take. One that fails takes longer, as it awaits recovery."""
    step_seconds = [_fault_seconds(step) + _RECOVERY_SECONDS for step in experiment.steps]
    iteration_seconds = max(step_seconds) if experiment.steps_in_parallel else sum(step_seconds)
    return _BASELINE_SECONDS + experiment.iterations * iteration_seconds


def _fault_seconds(step: ResolvedStep) -> float:
    is_open_ended = step.until_recovered or any(fault.restarted_dependency for fault in step.faults)
    return min(step.duration_seconds, _OPEN_ENDED_STEP_SECONDS) if is_open_ended else step.duration_seconds
