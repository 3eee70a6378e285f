"""The matrix of requests and dependencies: which dependencies a request needs, alone or in pairs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftchaos.experiments.results.scan_report import Criticality
from raftchaos.proxy.results.calls import CallKind, CallProtocol
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.model.profiles import DistinctCall, Occurrence, RequestProfile
from raftchaos.scan.model.trials import Stage, Trial
from raftchaos.scan.planning.faults import outage
from raftchaos.scan.planning.knowledge import Knowledge, PastTrial
from raftchaos.scan.planning.minimal_sets import FaultSet, SearchState, SetResult, search_minimal_sets
from raftchaos.scan.results.scan_result import DependencyCriticality

_MAX_SIMULTANEOUS_OUTAGES: Final = 2
"""A fallback that has a fallback of its own is rare, and the number of sets grows quickly."""


def plan(profile: RequestProfile, knowledge: Knowledge) -> list[Trial]:
    """Return the outages that can be tried next. Further ones may follow from their results."""
    return [outage(profile, dependencies) for dependencies in _search(profile, knowledge).untried]


def criticalities(
    profile: RequestProfile, dependencies: Sequence[str], knowledge: Knowledge
) -> tuple[DependencyCriticality, ...]:
    """Return a request's row of the matrix."""
    outages = _past_outages(profile, knowledge)
    return tuple(
        _criticality(profile, dependency, outages.get((dependency,)), knowledge) for dependency in dependencies
    )


def _criticality(
    profile: RequestProfile, dependency: str, outage: PastTrial | None, knowledge: Knowledge
) -> DependencyCriticality:
    occurrences = {call.occurrence for call in profile.all_calls.values() if call.dependency == dependency}
    if outage is None:
        if not occurrences and profile.outcome.is_good:
            is_fallback = _follows_cache_miss(profile, dependency, knowledge)
            return DependencyCriticality(dependency, Criticality.FALLBACK if is_fallback else Criticality.UNUSED)
        return DependencyCriticality(
            dependency, Criticality.FALLBACK if Occurrence.AS_FALLBACK in occurrences else Criticality.UNKNOWN
        )
    if outage.outcome.kind is OutcomeKind.NO_RESPONSE and outage.seconds < knowledge.settings.timeout_seconds:
        criticality = Criticality.UNKNOWN
    elif not outage.outcome.is_good:
        criticality = Criticality.REQUIRED
    elif outage.outcome.lacks_content or (profile.writes and any(map(_stores_data, profile.calls_to(dependency)))):
        criticality = Criticality.DEGRADED
    else:
        criticality = Criticality.OPTIONAL
    return DependencyCriticality(dependency, criticality, outage.outcome, outage.seconds)


def _stores_data(call: DistinctCall) -> bool:
    may_update_cache = call.protocol is CallProtocol.REDIS and call.example.is_idempotent
    return call.kind is CallKind.WRITE and not may_update_cache


def _follows_cache_miss(profile: RequestProfile, dependency: str, knowledge: Knowledge) -> bool:
    return any(
        past.trial.has_fault("redis_error") and past.outcome.is_good and dependency in past.reached_dependencies
        for past in knowledge.past_of_request(profile.name)
    )


def failing_combinations(profile: RequestProfile, knowledge: Knowledge) -> tuple[FaultSet, ...]:
    """Return the sets of optional dependencies without which the request fails."""
    return tuple(dependencies for dependencies in _search(profile, knowledge).failing if len(dependencies) > 1)


def _past_outages(profile: RequestProfile, knowledge: Knowledge) -> dict[FaultSet, PastTrial]:
    return {
        past.trial.dependencies: past
        for past in knowledge.past_of_request(profile.name)
        if past.trial.stage is Stage.OUTAGE
    }


def _search(profile: RequestProfile, knowledge: Knowledge) -> SearchState:
    # If a call may be background traffic, only an outage shows whether the request needs it.
    usual_calls = (
        call for call in profile.all_calls.values() if call.occurrence in (Occurrence.ALWAYS, Occurrence.UNCERTAIN)
    )
    results: dict[FaultSet, SetResult] = {(): SetResult(True, frozenset(call.dependency for call in usual_calls))}
    for dependencies, past in _past_outages(profile, knowledge).items():
        results[dependencies] = SetResult(past.outcome.is_good, past.reached_dependencies)
    # Fallbacks come last, so that a finding about a pair names the dependency that failed last.
    fallbacks = sorted(set().union(*(result.reached_dependencies for result in results.values())))
    dependency_by_fault = {name: name for name in (*profile.dependencies, *fallbacks)}
    return search_minimal_sets(dependency_by_fault, results, _MAX_SIMULTANEOUS_OUTAGES)
