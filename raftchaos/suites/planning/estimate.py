"""Estimates the time of an experiment from its steps, for a service that recovers without delay."""

from collections.abc import Iterable
from typing import Final

from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.onboarding.http_request import Json

_BASELINE_SECONDS: Final = 12
"""The usual time before the first fault, in which the probes learn what is normal."""
_RECOVERY_SECONDS: Final = 10
"""The usual time after a step until the service has been seen to be healthy."""
_OPEN_ENDED_STEP_SECONDS: Final = 30
"""The usual length of a step whose duration is only an upper limit, such as a failover or a restart."""
_OPEN_ENDED_FAULTS: Final = ("process_restart", "pod_kill", "pod_evict", "pod_rollout")


def estimate_seconds(experiment: ResolvedOrchestration) -> float:
    """Return the seconds that an experiment will probably take. One that fails takes longer, as it awaits recovery."""
    step_seconds = [_fault_seconds(step) + _RECOVERY_SECONDS for step in experiment.steps]
    iteration_seconds = max(step_seconds) if experiment.steps_in_parallel else sum(step_seconds)
    return _BASELINE_SECONDS + experiment.iterations * iteration_seconds


def estimate_planned_seconds(steps: Iterable[Json]) -> float:
    """Return the same estimate for the steps of a planned document, which need not be resolved for that."""
    seconds: float = _BASELINE_SECONDS
    for step in steps:
        is_open_ended = "until" in step or step.get("scenario") in _OPEN_ENDED_FAULTS
        duration = step["durationSeconds"]
        seconds += (min(duration, _OPEN_ENDED_STEP_SECONDS) if is_open_ended else duration) + _RECOVERY_SECONDS
    return seconds


def _fault_seconds(step: ResolvedStep) -> float:
    is_restart = bool(step.replaced_services) or any(fault.restarted_dependency for fault in step.faults)
    is_open_ended = step.until_recovered or is_restart
    return min(step.duration_seconds, _OPEN_ENDED_STEP_SECONDS) if is_open_ended else step.duration_seconds
