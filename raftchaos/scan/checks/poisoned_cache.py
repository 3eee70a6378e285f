"""The poisoned cache check: the result of a failed call must not be cached for longer than the time to recover.

Redis is proven to be the cause if responses are right again as soon as the entry has been refilled. For a cache in
memory, the proof is that the call is not made again while responses lack content.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from raftchaos.common.records.record import Finite
from raftchaos.experiments.report.text import format_duration
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.proxy.results.calls import CallKind, CallOutcome, CallProtocol
from raftchaos.proxy.spec.trials import TrialFault
from raftchaos.scan.checks.framework.check import NOT_A_SERVICE, Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.transactions import may_write
from raftchaos.scan.model.cases import Gap, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import DistinctCall, Occurrence, RequestProfile, call_key
from raftchaos.scan.model.trials import Procedure, Stage
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_outcome, request_label, without_backticks

_NAME: Final = "poisoned_cache"
NOT_COMPARABLE: Final = NotTested("not_comparable", "the later responses do not show whether the failure was cached")
_FILLS_NO_CACHE: Final = NotApplicable("fills_no_cache", "the call does not stand in for a cached value")


class FailureCached(Evidence, frozen=True, tag="failure_cached"):
    """Responses stayed wrong after the fault, because of a cache."""

    waited_seconds: Finite
    outcome: Outcome


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    lookups = [
        other
        for other in profile.calls
        if other.protocol is CallProtocol.REDIS
        and other.kind is CallKind.READ
        and other.dependency == call.fallback_for
    ]
    if call.is_regular or not (call.kind is CallKind.READ or may_write(call.example)):
        yield _FILLS_NO_CACHE
    elif not profile.is_concurrent:
        yield NOT_A_SERVICE if profile.is_command else Gap.NOT_CONCURRENT
    elif call.occurrence is Occurrence.AFTER_START:
        yield from faults.lasting_failures(profile, call)
    elif call.occurrence is not Occurrence.AS_FALLBACK or call.fallback_for is None or not lookups:
        yield Gap.COLD_CALL
    else:
        miss = TrialFault("redis_error", call.fallback_for, "redis_error", {"error": "miss"})
        for failure in faults.lasting_failures(profile, call):
            refill = replace(failure, stage=Stage.SLOW, procedure=Procedure.REFILL, context=(miss,))
            yield replace(refill, needs_outcome=True, only_for=_NAME)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    call = profile.all_calls.get((history.trial.dependency, history.trial.call))
    if call is not None and call.occurrence is Occurrence.AFTER_START:
        return _judge_first_send(history, profile, call, knowledge)
    if history.trial.procedure is not Procedure.REFILL:
        return None
    if history.wrong_responses is None:
        return NOT_COMPARABLE
    if not history.wrong_responses:
        return None if history.has_response else Gap.NO_OUTCOME
    evidence = FailureCached(knowledge.settings.recovery_seconds, history.wrong_responses[0].outcome)
    return Weakness(Severity.HIGH, evidence, profile.name)


def _judge_first_send(history: History, profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Judgment:
    """Judge a cache in the service's memory. A value that has merely changed may be due to the restart."""
    later_calls = (*history.calls, *history.later_calls)
    if any(call_key(other) == call.key and other.outcome is CallOutcome.ANSWERED for other in later_calls):
        return None
    if not history.recovery.is_complete:
        return NOT_COMPARABLE
    if profile.content.missing_from(history.recovery.content):
        seconds = knowledge.settings.recovery_seconds
        return Weakness(Severity.HIGH, FailureCached(seconds, profile.outcome), profile.name, grace_seconds=seconds)
    return NOT_COMPARABLE if profile.content.changed_in(history.recovery.content) else None


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = without_backticks(dependency.name)
    evidence: FailureCached = finding.evidence
    result = "returned wrong content" if evidence.outcome.is_good else describe_outcome(evidence.outcome)
    return Description(
        title=f"Poisoned cache when {name} fails: {without_backticks(finding.cause)}",
        text=f"When {finding.site.call} failed during a cache miss, {request} still {result} "
        f"{format_duration(evidence.waited_seconds)} after {name} was back.",
        fix="Write to the cache only after the call has succeeded.",
    )


CHECK = Check(
    name=_NAME,
    summary="The result of a failed call does not stay in a cache.",
    plan=plan,
    judge=judge,
    describe=describe,
)
