"""A search with `identity: none`: each set of faults is a step for all requests, and what that costs."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import Final

from raftchaos import limits
from raftchaos.model.resolved import ResolvedFault, ResolvedOrchestration, ResolvedStep, Stage
from raftchaos.model.weak_spots import Exploration, Faults

SET_SECONDS: Final = 20.0
"""How long each set is active, if nobody says otherwise."""
_REST: Final = 0.25  # of that time between two sets: what one has delayed must not count against the next


def sets_of(exploration: Exploration) -> Iterator[Faults]:
    """All that may be tried, the smaller ones first: at most one fault of each proxy, and no known weak spot."""
    candidates = exploration.candidates
    known = set(exploration.known)
    found: set[Faults] = {()}
    for size in range(1, exploration.at_once + 1):
        places = range(len(candidates)) if size == 1 else sorted({place for one in found for place in one})
        for faults in combinations(places, size):
            apart = len({candidates[place].proxy for place in faults}) == size
            if apart and faults not in known and found.issuperset(combinations(faults, size - 1)):
                found.add(faults)
                yield faults


def step_of(exploration: Exploration, faults: Faults, seconds: float, disarm: tuple[str, ...]) -> ResolvedStep:
    """The step of a set. It is a stage: a breach ends it, and not the task."""
    chosen = [exploration.candidates[place] for place in faults]
    name = " + ".join(map(str, chosen))
    places = f" {'+'.join(map(str, faults))}"  # long names stay different
    return ResolvedStep(
        name if len(name) <= limits.NAME else name[: limits.NAME - len(places)] + places,
        ", ".join(one.type for one in chosen),
        tuple(ResolvedFault(one.type, {**one.parameters, "proxy": [one.proxy]}) for one in chosen),
        seconds,
        delay_before_seconds=_REST * seconds,
        continue_on_failure=True,
        disarm=disarm,
        stage=Stage("search", "faults", len(faults), faults),
    )


def price(wanted: ResolvedOrchestration) -> str:
    """What such a search costs, as a sentence; empty of any other experiment."""
    if wanted.explore is None or not wanted.one_by_one:
        return ""
    seconds = sum(step.delay_before_seconds + step.duration_seconds for step in wanted.steps)
    late = f", but its deadline ends it after {_length(wanted.deadline_seconds)}" * (seconds > wanted.deadline_seconds)
    return (
        f"{wanted.name} hits all customers: up to {len(wanted.steps)} set{'s' * (len(wanted.steps) > 1)} of faults, "
        f"one after another, for {wanted.steps[0].duration_seconds:g} s each. That takes about {_length(seconds)} if "
        f"nothing breaks{late}. Each weak spot is an outage until the steady state notices it; the search ends when "
        f"{wanted.explore.failures_at_most} requests have failed."
    )


def _length(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"
