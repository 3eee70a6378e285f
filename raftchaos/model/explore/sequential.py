"""The steps of a sequential exploration (`identity: none`), and a warning about its cost.

An exploration searches for *weak spots*: minimal fault sets that break a service. A *fault set* is a combination of
faults at different proxies. Normally, a header that the services propagate tells the proxies which faults to apply to
each request. Without such a header, faults cannot be limited to single requests. The exploration is then *sequential*:
each fault set becomes an ordinary step that affects all requests.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import Final

from raftchaos import limits
from raftchaos.model.explore.findings import Exploration, FaultSet
from raftchaos.model.state.resolved import ResolvedFault, ResolvedOrchestration, ResolvedStep, StepStage

DEFAULT_FAULT_SET_SECONDS: Final = 20.0
"""The default time for which each fault set is active."""
_PAUSE_FRACTION: Final = 0.25
"""The pause before a fault set, as a fraction of the set's duration.

Without the pause, requests delayed by one set could be counted against the next set.
"""


def enumerate_fault_sets(exploration: Exploration) -> Iterator[FaultSet]:
    """Yield the fault sets to try, smallest first.

    Each set has at most `exploration.at_once` faults, and at most one fault per proxy. Weak spots that the user has
    accepted (`exploration.known`) are skipped, and so are their supersets.
    """
    candidates = exploration.candidates
    accepted_weak_spots = set(exploration.known)
    eligible_sets: set[FaultSet] = {()}
    for size in range(1, exploration.at_once + 1):
        indexes = (
            range(len(candidates))
            if size == 1
            else sorted({index for fault_set in eligible_sets for index in fault_set})
        )
        for faults in combinations(indexes, size):
            has_distinct_proxies = len({candidates[index].proxy for index in faults}) == size
            if (
                has_distinct_proxies
                and faults not in accepted_weak_spots
                and eligible_sets.issuperset(combinations(faults, size - 1))
            ):
                eligible_sets.add(faults)
                yield faults


def step_for_fault_set(
    exploration: Exploration, faults: FaultSet, seconds: float, disarm: tuple[str, ...]
) -> ResolvedStep:
    """Return the step that tries a fault set. If the service breaks, the step ends but the task continues.

    `disarm` names the safety nets (built-in protections, such as `selfHarm`) that the experiment switches off.
    """
    candidates = [exploration.candidates[index] for index in faults]
    name = " + ".join(map(str, candidates))
    suffix = f" {'+'.join(map(str, faults))}"  # Appended to a truncated name, to keep it unique.
    return ResolvedStep(
        name if len(name) <= limits.MAX_NAME_LENGTH else name[: limits.MAX_NAME_LENGTH - len(suffix)] + suffix,
        ", ".join(candidate.type for candidate in candidates),
        tuple(
            ResolvedFault(candidate.type, {**candidate.parameters, "proxy": [candidate.proxy]})
            for candidate in candidates
        ),
        seconds,
        delay_before_seconds=_PAUSE_FRACTION * seconds,
        continue_on_failure=True,
        disarmed_safety_nets=disarm,
        stage=StepStage("search", "faults", len(faults), faults),
    )


def describe_exploration_cost(experiment: ResolvedOrchestration) -> str:
    """Return a warning about the duration and impact of a sequential exploration, or "" for any other experiment."""
    if experiment.explore is None or not experiment.is_sequential_exploration:
        return ""
    seconds = sum(step.delay_before_seconds + step.duration_seconds for step in experiment.steps)
    deadline_note = ""
    if seconds > experiment.deadline_seconds:
        deadline_note = f", but the deadline ends the search after {_format_duration(experiment.deadline_seconds)}"
    sets = "sets" if len(experiment.steps) > 1 else "set"
    return (
        f"{experiment.name} affects all customers: up to {len(experiment.steps)} {sets} of faults, one after another, "
        f"for {experiment.steps[0].duration_seconds:g} s each. That takes about {_format_duration(seconds)} if nothing "
        f"breaks{deadline_note}. Each weak spot is an outage until a probe detects it; the search ends when "
        f"{experiment.explore.failures_at_most} requests have failed."
    )


def _format_duration(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"
