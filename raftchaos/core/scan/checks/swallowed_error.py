"""The swallowed error check: a request must not report success if the write that it stands for has failed.

Services ignore many failed writes on purpose: to caches, counters, logs and "last seen" columns. The check therefore
reports a lost write only with a sign that it is the purpose of the request:

- the request stored nothing else of substance, or
- it is the request's first INSERT, or
- it is an HTTP call whose reset fails the request, so that only its error status goes unnoticed.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from raftchaos.core.scan import faults
from raftchaos.core.scan.checks.base import Check, Plan, Weakness
from raftchaos.core.scan.knowledge import Knowledge
from raftchaos.core.scan.learning import RequestProfile, call_key
from raftchaos.core.scan.trials import Observation, Stage
from raftchaos.core.scan.writes import (
    commit_points,
    is_query,
    is_unreadable,
    stored_writes,
    transactions,
    words_of,
)
from raftchaos.model.scan.calls import Call, CallProtocol
from raftchaos.model.scan.results import (
    CheckName,
    FailedWriteConfirmed,
    NotReachedReason,
    Severity,
)

_BOOKKEEPING_WORDS: Final = frozenset(
    {
        *("cache", "session", "sessions", "log", "logs", "audit", "history", "activity", "seen", "visits"),
        *("metric", "metrics", "stats", "statistics", "analytics", "track", "telemetry", "traces"),
    }
)
"""Words in the name of a table or a route that mark a write as best effort."""
_REDIS_STORING_COMMANDS: Final = frozenset({"HSET", "HMSET", "LPUSH", "RPUSH", "SADD", "ZADD", "XADD"})
"""The commands that add to a collection. The others, such as SET, DEL and INCR, mostly serve caches and rate limits."""
_RETRY_GRACE_SECONDS: Final = 1.5
"""The time in which a service may still make the write after its response, as a retry in the background would."""


def plan(profile: RequestProfile, dependency: str, knowledge: Knowledge) -> Plan:
    if not _confirms_write(profile):
        if not profile.is_concurrent:
            yield NotReachedReason.NOT_CONCURRENT
        return
    if is_unreadable(profile, dependency):
        yield NotReachedReason.UNREADABLE_PROTOCOL
    for call, selector, writes in commit_points(profile, dependency):
        essential_writes = [write for write in writes if _may_be_essential(write, profile, knowledge)]
        if not essential_writes:
            continue
        yield from faults.lasting_failures(profile, call, **selector)
        for write in essential_writes:
            if distinct := profile.distinct_call(write):
                yield from faults.lasting_failures(profile, distinct)


def judge(observation: Observation, profile: RequestProfile, knowledge: Knowledge) -> Weakness | None:
    trial = observation.trial
    if not (_confirms_write(profile) and observation.outcome.is_good and trial.stage is Stage.LASTING_FAILURE):
        return None
    normal_writes = stored_writes(profile.last_calls)
    stored = stored_writes(observation.calls)
    stored_keys = set(map(call_key, stored))
    if not stored_keys <= set(map(call_key, normal_writes)) | profile.occasional_calls:
        return None  # The service has written somewhere else instead, for example to a queue of retries.
    essential_writes = [write for write in normal_writes if _may_be_essential(write, profile, knowledge)]
    failed_keys = {call_key(call) for call in observation.affected_calls}
    for final_call, writes in transactions(observation.calls):
        if final_call.fault_ids:
            failed_keys.update(map(call_key, writes))
    lost_writes = [write for write in essential_writes if call_key(write) in failed_keys - stored_keys]
    if not lost_writes:
        return None

    stored_nothing = not any(call_key(write) in stored_keys for write in essential_writes)
    first_insert = next((write for write in essential_writes if _is_insert(write)), None)
    ignores_status = trial.has_fault("http_error", "grpc") and any(
        past.trial.call == trial.call and past.trial.has_fault("reset_peer") and not past.outcome.is_good
        for past in knowledge.past_trials(trial.request, trial.dependency)
    )
    if not (stored_nothing or first_insert in lost_writes or ignores_status):
        return None
    return Weakness(Severity.HIGH, FailedWriteConfirmed(observation.outcome), profile.name, _RETRY_GRACE_SECONDS)


def _confirms_write(profile: RequestProfile) -> bool:
    """Return whether a good response tells the client that something has been stored. 202 only promises it."""
    return profile.writes and not is_query(profile.name) and profile.outcome.status != HTTPStatus.ACCEPTED


def _may_be_essential(write: Call, profile: RequestProfile, knowledge: Knowledge) -> bool:
    """Return whether a write could be the purpose of the request, rather than a side effect."""
    if write.protocol is CallProtocol.REDIS:
        # Beside any other store, Redis is taken to be a cache.
        if any(other.protocol is not CallProtocol.REDIS for other in stored_writes(profile.last_calls)):
            return False
        return write.name.upper() in _REDIS_STORING_COMMANDS or profile.outcome.status == HTTPStatus.CREATED
    # The words of the request's own name are its purpose: `POST /sessions` must store a session.
    if not (_BOOKKEEPING_WORDS - set(words_of(profile.name))).isdisjoint(words_of(write.name)):
        return False
    return not any(other.distinct_call(write) for other in knowledge.working_profiles if not other.writes)


def _is_insert(write: Call) -> bool:
    is_insert = write.protocol in faults.DATABASE_PROTOCOLS and write.name.upper().startswith("INSERT")
    return is_insert and not write.is_idempotent


CHECK = Check(CheckName.SWALLOWED_ERROR, plan, judge)
