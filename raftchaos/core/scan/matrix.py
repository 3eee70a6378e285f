"""The matrix of requests and dependencies: which dependencies a request needs, alone or in pairs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftchaos.core.scan.faults import outage
from raftchaos.core.scan.knowledge import Knowledge, PastTrial
from raftchaos.core.scan.learning import RequestProfile
from raftchaos.core.scan.minimal_sets import FaultSet, SearchState, SetResult, search_minimal_sets
from raftchaos.core.scan.trials import Stage, Trial
from raftchaos.model.scan.outcomes import OutcomeKind
from raftchaos.model.scan.results import DependencyNeed, Need

_MAX_SIMULTANEOUS_OUTAGES: Final = 2
"""A fallback that has a fallback of its own is rare, and the number of sets grows quickly."""


def plan(profile: RequestProfile, knowledge: Knowledge) -> list[Trial]:
    """Return the outages that can be tried next. Further ones may follow from their results."""
    return [outage(profile, dependencies) for dependencies in _search(profile, knowledge).untried]


def needs(profile: RequestProfile, dependencies: Sequence[str], knowledge: Knowledge) -> tuple[DependencyNeed, ...]:
    """Return a request's row of the matrix."""
    outages = _past_outages(profile, knowledge)
    fallbacks = {name for past in outages.values() if past.outcome.is_good for name in past.reached_dependencies}
    row: list[DependencyNeed] = []
    for dependency in dependencies:
        past = outages.get((dependency,))
        if past is not None and past.outcome.kind is OutcomeKind.NO_RESPONSE and not profile.is_concurrent:
            # A command need not be hanging: each of its many tests may fail only after its retries.
            row.append(DependencyNeed(dependency, Need.REQUIRED))
        elif past is not None:
            row.append(
                DependencyNeed(dependency, Need.OPTIONAL if past.outcome.is_good else Need.REQUIRED, past.outcome)
            )
        elif dependency in fallbacks and dependency not in profile.dependencies:
            row.append(DependencyNeed(dependency, Need.OPTIONAL))
        elif profile.may_use(dependency) or not profile.outcome.is_good:
            row.append(DependencyNeed(dependency, Need.NOT_TRIED))
        else:
            row.append(DependencyNeed(dependency, Need.UNUSED))
    return tuple(row)


def failing_combinations(profile: RequestProfile, knowledge: Knowledge) -> tuple[FaultSet, ...]:
    """Return the sets of optional dependencies without which the request fails."""
    return tuple(dependencies for dependencies in _search(profile, knowledge).failing if len(dependencies) > 1)


def _past_outages(profile: RequestProfile, knowledge: Knowledge) -> dict[FaultSet, PastTrial]:
    return {
        past.trial.dependencies: past
        for past in knowledge.history.values()
        if past.trial.request == profile.name and past.trial.stage is Stage.OUTAGE
    }


def _search(profile: RequestProfile, knowledge: Knowledge) -> SearchState:
    results: dict[FaultSet, SetResult] = {(): SetResult(True, frozenset(profile.dependencies))}
    for dependencies, past in _past_outages(profile, knowledge).items():
        results[dependencies] = SetResult(past.outcome.is_good, past.reached_dependencies)
    # Fallbacks come last, so that a finding about a pair names the dependency that failed last.
    fallbacks = sorted(set().union(*(result.reached_dependencies for result in results.values())))
    dependency_by_fault = {name: name for name in (*profile.dependencies, *fallbacks)}
    return search_minimal_sets(dependency_by_fault, results, _MAX_SIMULTANEOUS_OUTAGES)
