"""Estimates the time of an experiment that has never run. Afterwards, the history of its cell is the better guide.

The figures are the usual ones of real runs, on a small shop and on Buildbot with an audit of its builds.
"""

from typing import Final

from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.onboarding.http_request import Json
from raftchaos.suites.planning.service_plan import ERROR_FAULTS

_BASELINE_SECONDS: Final = 12
"""The time before the first fault of a handwritten experiment, in which the probes learn what is normal."""
_NEW_BASELINE_SECONDS: Final = 27
"""The same for the first cell of a link, whose traffic has not been watched yet. A redirect needs a new one too."""
_KNOWN_BASELINE_SECONDS: Final = 5
"""The same for the link's later cells."""
_RECOVERY_SECONDS: Final = 11
"""The time after a step until the service has been seen to be healthy."""
_AUDITED_RECOVERY_SECONDS: Final = 21
"""The same if jobs have to be seen to finish."""
_OPEN_ENDED_STEP_SECONDS: Final = 45
"""The mean length of a step whose duration is only an upper limit. Most end in seconds, and a failure takes minutes."""
_REDIRECTED_FAULTS: Final = frozenset(fault_type for fault_type, _ in ERROR_FAULTS.values())
_OPEN_ENDED_FAULTS: Final = ("process_restart", "pod_kill", "pod_evict", "pod_rollout")


def estimate_seconds(experiment: ResolvedOrchestration) -> float:
    """Return the seconds that an experiment will probably take. One that fails takes longer, as it awaits recovery."""
    has_audit = any(load.parameters.audit is not None for load in experiment.load)
    recovery_seconds = _AUDITED_RECOVERY_SECONDS if has_audit else _RECOVERY_SECONDS
    step_seconds = [_fault_seconds(step) + recovery_seconds for step in experiment.steps]
    iteration_seconds = max(step_seconds) if experiment.steps_in_parallel else sum(step_seconds)
    return _BASELINE_SECONDS + experiment.iterations * iteration_seconds


def estimate_planned_seconds(spec: Json, *, is_first_of_link: bool) -> float:
    """Return the same estimate for the spec of a planned document, which need not be resolved for that."""
    has_audit = any("audit" in load for load in spec.get("load", ()))
    recovery_seconds = _AUDITED_RECOVERY_SECONDS if has_audit else _RECOVERY_SECONDS
    seconds: float = _NEW_BASELINE_SECONDS if is_first_of_link else _KNOWN_BASELINE_SECONDS
    if any(step.get("scenario") in _REDIRECTED_FAULTS for step in spec["steps"]):
        seconds = _NEW_BASELINE_SECONDS + 2 * recovery_seconds  # Its start and its end are judged like a recovery.
    for step in spec["steps"]:
        is_open_ended = "until" in step or step.get("scenario") in _OPEN_ENDED_FAULTS
        duration = step["durationSeconds"]
        seconds += (min(duration, _OPEN_ENDED_STEP_SECONDS) if is_open_ended else duration) + recovery_seconds
    return seconds


def _fault_seconds(step: ResolvedStep) -> float:
    is_restart = bool(step.replaced_services) or any(fault.restarted_dependency for fault in step.faults)
    is_open_ended = step.until_recovered or is_restart
    return min(step.duration_seconds, _OPEN_ENDED_STEP_SECONDS) if is_open_ended else step.duration_seconds
