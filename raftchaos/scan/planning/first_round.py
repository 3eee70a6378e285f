"""The trials of the first round, which gives every part of a service its most promising trial before any gets more."""

from collections.abc import Sequence

from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.transactions import DATA_KINDS, may_write
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import faults, pairs, repetitions
from raftchaos.scan.planning.knowledge import Knowledge


def of_writes(profiles: Sequence[RequestProfile], knowledge: Knowledge) -> list[Trial]:
    """Return the most promising race and one retry of each request that writes."""
    return [trial for profile in profiles for trial in repetitions.first_round(profile, knowledge)]


def of_pairs(profiles: Sequence[RequestProfile], knowledge: Knowledge) -> list[Trial]:
    """Return the first serial run of each pair that begins with one of some steps, and then one race in each order."""
    trials = []
    for profile in profiles:
        for pair in pairs.pairs_from(profile, knowledge):
            trials += pairs.first_round(pair, knowledge)
    return trials


def of_dependency(dependency: str, knowledge: Knowledge) -> list[Trial]:
    """Return an outage of a dependency, after the reset of one call. It is empty if no request always calls it.

    A finding shows its first trial, and only a single call has a line of code. A read is preferred, because the reset
    of a write may count for its commit point instead.
    """
    profile = knowledge.first_user(dependency)
    if profile is None:
        return []
    call = min(profile.calls_to(dependency), key=lambda call: (call.kind not in DATA_KINDS, may_write(call.example)))
    return [faults.single_failure(profile, call, "reset_peer", {}), faults.outage(profile, [dependency])]
