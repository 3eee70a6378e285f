"""Recognizes the trials that would only repeat those of other requests.

A pool or an ORM surrounds the queries of every request with the same *housekeeping calls*, such as BEGIN, a ping and
ROLLBACK. In a large API, they are most of the calls. A failure of such a call is tried in only a few of the requests
that make it in the same *context*: after the same steps, and with the same reactions to failures of their other calls.
The same goes for the setup of a connection that several requests use.

That the remaining requests would behave alike is a guess, so their cases count as not tested. Calls that read or write
data are never shared, because each handler may treat their errors differently.
"""

from __future__ import annotations

import itertools
from collections.abc import Hashable
from typing import Final

from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.history.transactions import may_write
from raftchaos.scan.model.profiles import DistinctCall, Occurrence, RequestProfile, call_key
from raftchaos.scan.model.trials import Stage, Trial
from raftchaos.scan.planning.knowledge import Knowledge, PastTrial

_REPRESENTATIVES: Final = 2
"""The number of requests that get the trial. The second one tests the guess that the context decides the reaction."""
_HOUSEKEEPING_KINDS: Final = frozenset({CallKind.BEGIN, CallKind.ROLLBACK, CallKind.CONTROL})


def fails_housekeeping_call(trial: Trial, knowledge: Knowledge) -> bool:
    """Return whether a trial makes a regular call fail that neither reads nor stores data."""
    profile = knowledge.profiles[trial.request]
    call = profile.all_calls.get((trial.dependency, trial.call))
    if call is None or not call.is_regular:
        return False
    return trial.stage in (Stage.SINGLE_FAILURE, Stage.LASTING_FAILURE) and _is_housekeeping(call, profile)


def is_represented(trial: Trial, knowledge: Knowledge) -> bool:
    """Return whether enough other requests have had this trial in the same context, and have all reacted alike."""
    if not fails_housekeeping_call(trial, knowledge):
        return False
    steps = _steps_until_call(trial, knowledge)
    other_reactions = _reactions_at_other_calls(trial, knowledge)
    reactions = [
        _reaction(past)
        for past in knowledge.past_at_call(trial.dependency, trial.call)
        if (past.trial.faults, past.trial.procedure) == (trial.faults, trial.procedure)
        and fails_housekeeping_call(past.trial, knowledge)
        and _steps_until_call(past.trial, knowledge) == steps
        and _reactions_at_other_calls(past.trial, knowledge) == other_reactions
    ]
    return bool(other_reactions) and len(reactions) >= _REPRESENTATIVES and len(set(reactions)) == 1


def is_setup_represented(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> bool:
    """Return whether a call sets up a connection that enough earlier requests use too."""
    if call.occurrence is not Occurrence.ON_NEW_CONNECTION:
        return False
    connections = {(dependency, number) for dependency, number in profile.connections if dependency == call.dependency}
    earlier = itertools.takewhile(lambda other: other.name != profile.name, knowledge.working_profiles)
    sharing = (other for other in earlier if connections & other.connections and call.key in other.all_calls)
    return len(list(itertools.islice(sharing, _REPRESENTATIVES))) == _REPRESENTATIVES


def _is_housekeeping(call: DistinctCall, profile: RequestProfile) -> bool:
    if call.kind is CallKind.COMMIT:
        return not any(map(may_write, profile.last_calls))
    return call.kind in _HOUSEKEEPING_KINDS


def _steps_until_call(trial: Trial, knowledge: Knowledge) -> list[tuple[str, str]]:
    """Return the request's calls up to the last one that the trial may affect. Any reads in a row are one step."""
    calls = list(knowledge.profiles[trial.request].last_calls)
    while calls and call_key(calls[-1]) != (trial.dependency, trial.call):
        calls.pop()
    steps = ((call.proxy, "" if call.kind is CallKind.READ else call.name) for call in calls)
    return [step for step, _ in itertools.groupby(steps)]


def _reactions_at_other_calls(trial: Trial, knowledge: Knowledge) -> set[Hashable]:
    """Return how the request has reacted to an outage, and to resets of the calls that read or write."""
    profile = knowledge.profiles[trial.request]
    data_calls = {call.name for call in profile.calls_to(trial.dependency) if not _is_housekeeping(call, profile)}
    return {
        (past.trial.stage, _reaction(past))
        for past in knowledge.past_trials(trial.request, trial.dependency)
        if past.trial.has_fault("reset_peer") and (past.trial.call in data_calls or past.trial.stage is Stage.OUTAGE)
    }


def _reaction(past: PastTrial) -> Hashable:
    """Return the kind of the response, the status of an error, and whether the call was retried."""
    was_retried = bool(past.trial.call) and past.affected_calls > 1
    return (past.outcome.kind, None if past.outcome.is_good else past.outcome.status, was_retried)
