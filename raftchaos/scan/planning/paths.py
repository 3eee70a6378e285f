"""The *path* of a request: the reads and writes that it makes in a clean run.

An attempt that follows the path up to its fault has met the state of a clean run, as far as the calls show it. That
makes a separate health check unnecessary. Calls that vary without faults are not part of the path: those of the idle
service, those that may follow the response or come from a worker, those whose number changes, and those that only
update a timestamp.
"""

import itertools
import math
from collections import Counter
from collections.abc import Iterable, Sequence

from raftchaos.proxy.results.calls import Call, CallOutcome, CallProtocol, ValueKind, WriteOperation
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.totals import TotalEffect
from raftchaos.scan.history.writes import is_job, stored_writes
from raftchaos.scan.model.profiles import Background, CallKey, RequestKind, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import DATA_KINDS
from raftchaos.scan.model.trials import Impact, Trial


def can_share_run(trial: Trial, profile: RequestProfile) -> bool:
    """Return whether a trial needs no more than a working request, and does not disturb the service for long."""
    if profile.is_batch_job or not trial.traits.can_share_run:
        return False
    if trial.is_repetition:
        return True
    is_plain = trial.sends_once and not (trial.context or trial.only_for)
    return is_plain and trial.impact is not Impact.SLOW


def closes_connections(trial: Trial) -> bool:
    """Return whether a trial makes the service replace a connection, and with it any bad state of that connection."""
    return trial.has_fault("reset_peer", "lose_reply")


def path_shows_health(profile: RequestProfile) -> bool:
    """Return whether a good send that follows the path can replace a health check, which saves a run of the flow."""
    return profile.kind is RequestKind.STEP and not LaterWork.with_quick_jobs(profile).writes


def selected_calls(trial: Trial, calls: Iterable[Call]) -> list[Call]:
    """Return the calls that the first fault of a trial would affect."""
    selector = trial.faults[0].parameters.get("call", {}) if trial.faults else {}
    namesakes = [
        call
        for call in calls
        if call_key(call) == (trial.dependency, trial.call) and selector.get("after") in (None, call.previous_name)
    ]
    return namesakes[selector.get("number", 1) - 1 :][: selector.get("count")]


def faulted_call(trial: Trial, profile: RequestProfile) -> Call | None:
    """Return the call of a clean run at which a trial's faults begin, or None if that run has no such call.

    For an outage, or for the set-up of a connection, that is the first call to the dependency.
    """
    call = profile.all_calls.get((trial.dependency, trial.call))
    if call is None or call.is_setup:
        return next((each for each in profile.last_calls if each.proxy in trial.dependencies), None)
    return next(iter(selected_calls(trial, profile.last_calls)), None)


def follows_path(history: History, profile: RequestProfile, background: Background) -> bool:
    """Return whether an attempt's calls up to its fault are those of a clean run. If no fault met it, all must be.

    Only the numbers of calls are compared, because concurrent ones change their order.
    """
    # An outage may have met only an idle connection.
    has_met_fault = history.affected_calls or (history.trial.impact is Impact.OUTAGE and history.took_effect)
    usual_call = faulted_call(history.trial, profile) if has_met_fault else None
    if usual_call is None:
        second_sent_at = history.copies[1].sent_at if len(history.copies) > 1 else math.inf
        first_calls = [call for call in history.calls if call.started_at < second_sent_at]
        return history.outcome.is_good and makes_whole_path(first_calls, profile, background)
    path = _path_of(profile, background)
    due = _count_done((call for call in path if (call.ended_at or math.inf) <= usual_call.started_at), profile)
    fault_id = min((call.id for call in history.affected_calls), default=0)
    usual_counts = count_calls(path)
    earlier_calls = [call for call in history.calls if call.id < fault_id and call_key(call) in usual_counts]
    if any(traits_of(call.protocol).is_database for call in path):  # Redis is then a cache, whose entries expire.
        earlier_calls = [
            call for call in earlier_calls if call.protocol is not CallProtocol.REDIS or not call.is_idempotent
        ]
    return due <= _count_done(history.calls, profile) and count_calls(earlier_calls) <= usual_counts


def makes_whole_path(calls: Sequence[Call], profile: RequestProfile, background: Background) -> bool:
    """Return whether some calls include all those of a clean run."""
    return _count_done(_path_of(profile, background), profile) <= _count_done(calls, profile)


def has_usual_effect(serial_run: History, profile: RequestProfile) -> bool:
    """Return whether the first copy of a serial run has stored as many rows and messages as a clean run does."""
    keys = {write.key for write in profile.effect}
    first_calls = [call for call in serial_run.calls if call.started_at < serial_run.copies[1].sent_at]
    actual, usual = (
        TotalEffect(write for write in stored_writes(calls) if call_key(write) in keys).counts
        for calls in (first_calls, profile.last_calls)
    )
    return actual == usual


def _path_of(profile: RequestProfile, background: Background) -> list[Call]:
    late_keys = {call_key(call) for call in profile.last_calls if call.started_at > profile.last_responded_at}
    late_keys.update(map(call_key, _possible_worker_calls(profile.last_calls)))
    late_keys.update(write.key for write in profile.effect if write.seconds_after_response is not None)
    steady_keys = {call.key for call in profile.calls if call.count == call.max_count and call.kind in DATA_KINDS}
    keys = steady_keys - late_keys - background.keys - set(map(call_key, filter(_sets_only_times, profile.last_calls)))
    return [call for call in profile.last_calls if call_key(call) in keys]


def _sets_only_times(call: Call) -> bool:
    """Return whether a call only updates timestamps. Many ORMs leave that out if the clock shows the same second."""
    updates = [change for change in call.changes if change.operation is WriteOperation.UPDATE]
    kinds = {assignment.kind for update in updates for assignment in update.assignments}
    return len(updates) == len(call.changes) and kinds == {ValueKind.TIME}


def _possible_worker_calls(calls: Sequence[Call]) -> list[Call]:
    """Return the calls after the first job that go to a dependency of the request, but on a further connection."""
    own_calls = [*itertools.takewhile(lambda call: not is_job(call), calls), *filter(is_job, calls)]
    dependencies = {call.proxy for call in own_calls}
    connections = {call.connection for call in own_calls}
    return [call for call in calls if call.proxy in dependencies and call.connection not in connections]


def _count_done(calls: Iterable[Call], profile: RequestProfile) -> Counter[CallKey]:
    """Count the calls without those that were rejected, or that changed no row although they always do."""
    changing_keys = {write.key for write in profile.effect if write.rows}
    return count_calls(
        call
        for call in calls
        if call.outcome is not CallOutcome.ERROR and not (call.rows_changed == 0 and call_key(call) in changing_keys)
    )
