"""The cache check: a request must work without its cache, and a failed call must leave no wrong value there.

A cache has three kinds of calls, and each can fail:

- *The lookup.* A request that works after a miss must also work while Redis is down. Redis counts as a cache only by
  evidence: after a forced miss, the request reads from another dependency, stores each missed value again, and gives
  its usual response. Sessions, limits and locks do not behave like that.
- *The invalidation.* Once a write has been confirmed, responses must show it. The cache is *stale* if a value that
  follows each normal write does not follow this one. That shows only if one request writes a `${unique}` value, and
  another reads it.
- *The call to the source* after a miss. The cache is *poisoned* if the result of its failure outlasts the time for
  recovery. Redis is proven to be the cause if responses are right as soon as the entry has been refilled. For a cache
  in memory, the proof is that the call is not made again while responses lack content.

Not a finding: an error response to the write, a later invalidation, an entry that expires in time, a lost increment of
a counter, and a value that changes with each refill.
"""

from collections import Counter
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from raftchaos.common.records.record import Text
from raftchaos.common.text import format_names
from raftchaos.proxy.results.calls import CallKind, CallOutcome, CallProtocol
from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.checks.framework.lasting_change import LastingChange, harm_of
from raftchaos.scan.history.deviations import Deviations, WrongResponse
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import Exemption, Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, Occurrence, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning import faults, interruptions
from raftchaos.scan.planning.irregular_calls import forced_misses
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_deviations, describe_outcome, request_label

_STALE_CAUSE: Final = "stale"
_NO_CALL_OF_CACHE: Final = NotApplicable("no_call_of_cache", "the call neither reads, updates nor fills a cache")
NOT_A_CACHE: Final = NotApplicable("not_a_cache", "after a miss, the request does not restore the value from elsewhere")
MAY_NEED_WRITES: Final = NotTested(
    "may_need_writes",
    "the scan cannot tell whether the request should work without this read, since it also writes to Redis",
    GapKind.NOTE,
)
NOT_VISIBLE: Final = NotTested(
    "not_visible",
    "no response shows this write",
    GapKind.NOTE,
    remedy="If it updates a cache, add a request that reads it, and write a `${unique}` value",
)
_MAY_BE_COUNTER: Final = NotTested("may_be_counter", "the call does not show whether it updates a cache", GapKind.NOTE)
_ONLY_WRITE: Final = NotTested(
    "only_write", "the scan sees no other write, so this one may be the data and not a cache", GapKind.NOTE
)
NOT_COMPARABLE: Final = NotTested(
    "not_comparable", "the later responses do not show whether the failure was cached", GapKind.NOTE
)


class CacheRequired(Evidence, frozen=True, tag="cache_required"):
    """The request failed without the cache, although it can get the data from its source."""

    source: Text
    outcome: Outcome


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    """Return the trials for a call as a cache's source, lookup or invalidation. An irregular one can be two."""
    items: list[Trial | Exemption] = []
    if not call.is_regular and (call.kind is CallKind.READ or may_write(call.example)):
        items += _plan_source(profile, call)
    if _is_lookup(call):
        items += _plan_lookup(profile, call, knowledge)
    if profile.writes and may_write(call.example):
        items += _plan_invalidation(profile, call, knowledge)
    return items or [_NO_CALL_OF_CACHE]


def _is_lookup(call: DistinctCall) -> bool:
    return call.protocol is CallProtocol.REDIS and call.kind is CallKind.READ


def _plan_lookup(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    """Yield an outage of Redis, and then the forced miss, which also reveals the calls to the source."""
    yield faults.outage(profile, [call.dependency]) if call.is_regular else Gap.COLD_CALL
    miss = faults.forced_miss(profile, call.dependency)
    if call.is_regular:
        yield miss if miss in forced_misses(profile, has_invariant=knowledge.has_invariant) else MAY_NEED_WRITES


def _plan_invalidation(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    """Yield the failures of a write to Redis and, if the request ignores one, the trial that reads the value back."""
    if call.protocol is not CallProtocol.REDIS:
        if unreadable := traits_of(call.protocol).unreadable:
            yield unreadable
    elif not call.example.is_idempotent:
        if call.kind is CallKind.UNKNOWN:
            yield _MAY_BE_COUNTER
    elif not profile.is_concurrent:
        yield Gap.NOT_CONCURRENT
    elif not call.is_regular:
        yield Gap.COLD_CALL
    elif not any(may_write(other.example) for other in profile.calls if other != call):
        yield _ONLY_WRITE
    else:
        readers = interruptions.readers_of(call.dependency, knowledge)
        for failure in faults.lasting_failures(profile, call):
            past = knowledge.past.get(failure.key)
            if past is None or not past.outcome.is_good:
                # The value is read back only if the request has succeeded despite the failure.
                yield failure
            else:
                yield interruptions.read_back(failure, readers) if readers else NOT_VISIBLE


def _plan_source(profile: RequestProfile, call: DistinctCall) -> Plan:
    """Yield the failures of a call that the request makes only after a start, or when Redis has no value for it."""
    cache = call.fallback_for
    if not profile.is_concurrent:
        yield Gap.NOT_CONCURRENT
    elif call.occurrence is Occurrence.AFTER_START:
        yield from faults.lasting_failures(profile, call)
    elif cache is None or not any(map(_is_lookup, profile.calls_to(cache))):
        yield Gap.COLD_CALL
    else:
        for failure in faults.lasting_failures(profile, call):
            refill = replace(
                failure,
                impact=Impact.SLOW,
                procedure=ProcedureName.REFILL,
                needs_outcome=True,
                only_for=check_names.CACHE,
            )
            yield replace(refill, context=faults.forced_miss(profile, cache).faults)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    trial = history.trial
    call = profile.all_calls.get((trial.dependency, trial.call))
    if call is not None and call.occurrence is Occurrence.AFTER_START:
        return _judge_first_send(history, profile, call, knowledge)
    wrong = history.wrong_responses  # None if no responses could be compared.
    if trial.procedure is ProcedureName.REFILL and wrong != ():
        return _cached(history, "poisoned", wrong, knowledge) if wrong else NOT_COMPARABLE
    if trial.procedure is ProcedureName.SEND and trial.only_for == check_names.CACHE:
        return _judge_forced_miss(history, profile, knowledge)
    is_confirmed = history.outcome.is_good and history.outcome.status != HTTPStatus.ACCEPTED
    if trial.procedure is ProcedureName.READ_BACK and is_confirmed and wrong != ():
        return _cached(history, _STALE_CAUSE, wrong, knowledge) if wrong else NOT_VISIBLE
    return None if history.has_response else Gap.NO_OUTCOME


def _judge_forced_miss(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    """Compare a miss with the earlier outage of the same dependency."""
    cache = history.trial.dependency
    if any(may_write(call.example) for call in profile.calls_to(cache)):
        return MAY_NEED_WRITES
    outage = knowledge.past.get(faults.outage(profile, [cache]).key)
    if outage is None or outage.outcome.kind is OutcomeKind.NO_RESPONSE:
        return Gap.NO_OUTCOME
    if outage.outcome.is_good:
        return None
    if outage.has_service_exited:  # The request may have been in the middle of its fallback.
        return Gap.SERVICE_EXITED
    answered = [call for call in history.calls if call.outcome is CallOutcome.ANSWERED]
    reads = [call for call in answered if call.proxy != cache and (call.kind is CallKind.READ or may_write(call))]
    further_reads = Counter(map(call_key, reads)) - Counter(map(call_key, profile.last_calls))
    refills = [call for call in answered if call.proxy == cache and call.kind is CallKind.WRITE]
    lookups = max(call.count for call in profile.calls_to(cache) if call.kind is CallKind.READ)
    # Values may differ, because the cached ones can be older than those of the source.
    is_usual = history.outcome.is_good and not history.outcome.lacks_content
    if not (is_usual and further_reads and len(refills) >= lookups):
        return NOT_A_CACHE
    source, _ = next(iter(further_reads))
    return Weakness(harms.PASSING_ERROR, CacheRequired(source, outage.outcome), "no_fallback")


def _judge_first_send(history: History, profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Judgment:
    """Judge whether a failure in the first send after a start has left a wrong value in an in-memory cache.

    Only a missing value is a weakness, since a value that has merely changed may be due to the restart.
    """
    later_calls = (*history.calls, *history.later_calls)
    if any(call_key(other) == call.key and other.outcome is CallOutcome.ANSWERED for other in later_calls):
        return None
    if not history.recovery.is_complete:
        return NOT_COMPARABLE
    if paths := profile.content.missing_from(history.recovery.content):
        weakness = _cached(history, "poisoned", (WrongResponse(profile.name, profile.outcome, paths),), knowledge)
        return replace(weakness, grace_seconds=knowledge.settings.recovery_seconds, may_end_with_time=True)
    return NOT_COMPARABLE if profile.content.changed_in(history.recovery.content) else None


def _cached(history: History, kind: str, responses: tuple[WrongResponse, ...], knowledge: Knowledge) -> Weakness:
    deviations = Deviations(knowledge.settings.recovery_seconds, wrong_responses=responses)
    evidence = LastingChange(deviations, history.trial.faults[0].type)
    return Weakness(harm_of(deviations), evidence, f"{history.trial.request}:{kind}")


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = dependency.name
    evidence: CacheRequired | LastingChange = finding.evidence
    if isinstance(evidence, CacheRequired):
        return Description(
            title=f"No fallback for the cache {name}",
            text=f"When the scan forced a cache miss, {request} read from {evidence.source} and succeeded. But with "
            f"{name} down, it {describe_outcome(evidence.outcome)}.",
            fix=f"Treat an error of {name} as a miss, and ignore a failure to store the value, provided that "
            f"{evidence.source} can bear the load.",
        )
    afterwards = f"{format_duration(evidence.deviations.waited_seconds)} after {name} was back"
    if finding.cause.endswith(f":{_STALE_CAUSE}"):
        readers = format_names([request_label(response.request) for response in evidence.deviations.wrong_responses])
        return Description(
            title=f"Stale cache in {name}: {finding.site.request}",
            text=f"When {finding.site.call} failed, {request} succeeded, but {readers} still returned the old value "
            f"{afterwards}.",
            fix="Let the request fail if the entry cannot be updated, or let entries expire soon.",
            problem=Problem.STALE_CACHE,
        )
    return Description(
        title=f"Poisoned cache when {name} fails: {finding.site.request}",
        text=f"When {finding.site.call} failed during a cache miss, {describe_deviations(evidence.deviations)} "
        f"{afterwards}.",
        fix="Write to the cache only after the call has succeeded.",
    )


CHECK = Check(
    name=check_names.CACHE,
    summary="A request does without its cache if that is down, and a failed call leaves no wrong value in it.",
    plan=plan,
    judge=judge,
    describe=describe,
    compares_requests=True,
    compares_trials=True,
    needs_service=True,
)
