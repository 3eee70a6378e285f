"""The cache fallback check: a request that works after a cache miss must also work while the cache is down.

Redis counts as a cache only by evidence: after a forged miss, the request reads from another dependency, stores each
missed value again, and gives its usual response. Sessions, limits and locks do not behave like that.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from raftchaos.common.records.record import Text
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.proxy.results.calls import CallKind, CallOutcome, CallProtocol
from raftchaos.proxy.spec.trials import TrialFault
from raftchaos.scan.checks.framework.check import (
    NOT_A_SERVICE,
    SERVICE_EXITED,
    Check,
    Evidence,
    Judgment,
    Plan,
    Weakness,
)
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.transactions import may_write
from raftchaos.scan.model.cases import Gap, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.trials import Stage, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_outcome, request_label, without_backticks

_NAME: Final = "cache_fallback"
_NOT_A_LOOKUP: Final = NotApplicable("not_a_lookup", "the call does not read from Redis")
NOT_A_CACHE: Final = NotApplicable("not_a_cache", "after a miss, the request does not restore the value from elsewhere")
MAY_NEED_WRITES: Final = NotTested("may_need_writes", "the request also writes to Redis, and may need it for that")


class CacheRequired(Evidence, frozen=True, tag="cache_required"):
    """The request failed without the cache, although it can get the data from its source."""

    source: Text
    outcome: Outcome


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    calls = profile.calls_to(call.dependency)
    if call.protocol is not CallProtocol.REDIS or call.kind is not CallKind.READ:
        yield _NOT_A_LOOKUP
    elif profile.is_command:
        yield NOT_A_SERVICE
    elif not call.is_regular:
        yield Gap.COLD_CALL
    elif any(may_write(other.example) for other in calls):
        yield MAY_NEED_WRITES
    else:
        yield faults.outage(profile, [call.dependency])
        miss = TrialFault("redis_error", call.dependency, "redis_error", {"error": "miss"})
        yield Trial(profile.name, call.dependency, (miss,), Stage.LASTING_FAILURE, only_for=_NAME)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    cache = history.trial.dependency
    if history.trial.only_for != _NAME:
        return None
    outage = knowledge.past.get(faults.outage(profile, [cache]).key)
    if outage is None or outage.outcome.kind is OutcomeKind.NO_RESPONSE:
        return Gap.NO_OUTCOME
    if outage.outcome.is_good:
        return None
    if outage.has_service_exited:  # The request may have been in the middle of its fallback.
        return SERVICE_EXITED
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
    return Weakness(Severity.LOW, CacheRequired(source, outage.outcome))


def describe(finding: Finding, dependency: Dependency) -> Description:
    name = without_backticks(dependency.name)
    evidence: CacheRequired = finding.evidence
    source = without_backticks(evidence.source)
    return Description(
        title=f"No fallback for the cache {name}",
        text=f"When the scan forced a cache miss, {request_label(finding.site.request)} read from {source} and "
        f"succeeded. But with {name} down, it {describe_outcome(evidence.outcome)}.",
        fix=f"Treat an error of {name} as a miss, and ignore a failure to store the value, provided that {source} "
        "can bear the load.",
    )


CHECK = Check(
    name=_NAME,
    summary="A request that works after a cache miss also works while the cache is down.",
    plan=plan,
    judge=judge,
    describe=describe,
    compares_trials=True,
)
