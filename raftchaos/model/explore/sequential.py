"""The steps of a sequential exploration (`identity: none`), and a warning about its cost.

An exploration searches for *fault sets*, combinations of faults at different proxies, that break a service. If the
services propagate no header, faults cannot be limited to single requests. Each fault set then becomes an ordinary step
that affects all requests.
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
"""The pause before a fault set, relative to the set's duration.

The pause keeps requests that one set has delayed from counting against the next set.
"""


def enumerate_fault_sets(exploration: Exploration) -> Iterator[FaultSet]:
    """Yield the fault sets to try, smallest first.

    Each set has at most one fault per proxy, and contains no set that the user has accepted as a known weak spot.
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

    `disarm` names the safety nets that the experiment switches off.
    """
    candidates = [exploration.candidates[index] for index in faults]
    name = " + ".join(map(str, candidates))
    suffix = f" {'+'.join(map(str, faults))}"  # This keeps truncated names unique.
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
