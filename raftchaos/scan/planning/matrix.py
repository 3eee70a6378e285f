"""The matrix of requests and dependencies: which dependencies a request needs, alone or in pairs.

A pair is tried only if the request has survived the outage of each of its members. That is also where the *dynamic
reduction* of Filibuster applies (Meiklejohn et al., SoCC 2021): if a request passes under some faults without reaching
a dependency, a further fault at that dependency cannot change the outcome. A fallback that has a fallback of its own is
rare, so larger sets are not tried.
"""

from collections.abc import Sequence, Set
from itertools import combinations

from raftchaos.proxy.results.calls import CallKind, CallProtocol
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.model.profiles import DistinctCall, Occurrence, RequestProfile
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning.faults import outage
from raftchaos.scan.planning.knowledge import Knowledge, PastTrial
from raftchaos.scan.results.scan_result import DependencyCriticality

FaultSet = tuple[str, ...]
"""The dependencies that are down together."""


def plan(profile: RequestProfile, knowledge: Knowledge) -> list[Trial]:
    """Return the outages that can be tried next. Further ones may follow from their results."""
    outages = _past_outages(profile, knowledge)
    return [outage(profile, names) for names in _sets_to_try(profile, outages) if names not in outages]


def criticalities(
    profile: RequestProfile, dependencies: Sequence[str], knowledge: Knowledge
) -> tuple[DependencyCriticality, ...]:
    """Return how much a request needs each of the dependencies, which is its row of the matrix."""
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
    outages = _past_outages(profile, knowledge)
    pairs = (names for names in _sets_to_try(profile, outages) if len(names) > 1)
    return tuple(pair for pair in pairs if pair in outages and not outages[pair].outcome.is_good)


def _past_outages(profile: RequestProfile, knowledge: Knowledge) -> dict[FaultSet, PastTrial]:
    return {
        past.trial.dependencies: past
        for past in knowledge.past_of_request(profile.name)
        if past.trial.impact is Impact.OUTAGE
    }


def _sets_to_try(profile: RequestProfile, outages: dict[FaultSet, PastTrial]) -> list[FaultSet]:
    """Return the outages whose outcomes do not follow from those of smaller ones, whether or not they have run."""
    # If a call may be background traffic, only an outage shows whether the request needs it.
    calls = profile.all_calls.values()
    usual = {call.dependency for call in calls if call.occurrence in (Occurrence.ALWAYS, Occurrence.UNCERTAIN)}
    # Fallbacks come last, so that a finding about a pair names the dependency that failed last.
    reached = usual.union(*(past.reached_dependencies for past in outages.values()))
    names = dict.fromkeys((*profile.dependencies, *sorted(reached)))
    reached_without: dict[str, Set[str]] = {}
    for name in names:
        if name not in usual:
            reached_without[name] = usual
        elif (name,) in outages and outages[name,].outcome.is_good:
            reached_without[name] = outages[name,].reached_dependencies
    pairs = [
        (first, second)
        for first, second in combinations(reached_without, 2)
        if second in reached_without[first] and first in reached_without[second]
    ]
    return [*((name,) for name in names if name in usual), *pairs]
