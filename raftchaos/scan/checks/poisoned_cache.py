"""The poisoned cache check: the result of a failed call must not be cached for longer than the time to recover.

The cache is proven to be the cause if responses are right again as soon as the entry has been refilled.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from raftchaos.model.api.scan_report import Severity
from raftchaos.model.calls import CallKind, CallProtocol
from raftchaos.records.record import Finite
from raftchaos.report.text import format_duration
from raftchaos.scan.cases import Gap, NotApplicable, NotTested
from raftchaos.scan.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.outcomes import Outcome
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.transactions import may_write
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.learning import DistinctCall, Occurrence, RequestProfile
from raftchaos.scan.planning.trials import Procedure, Stage
from raftchaos.scan.report.wording import describe_outcome, request_label, without_backticks
from raftchaos.scan.results import Dependency, Description, Finding

NOT_COMPARABLE: Final = NotTested(
    "not_comparable", "the responses have no stable content, or stayed wrong even when the cache was refilled"
)
_FILLS_NO_CACHE: Final = NotApplicable("fills_no_cache", "the call is not made in place of a read from Redis")


class FailureCached(Evidence, frozen=True, tag="failure_cached"):
    """Responses stayed wrong after the fault, until the cache was refilled."""

    waited_seconds: Finite
    outcome: Outcome


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    lookups = [
        other
        for other in profile.calls
        if other.protocol is CallProtocol.REDIS and other.kind is CallKind.READ and other.dependency != call.dependency
    ]
    if call.is_regular or not lookups or not (call.kind is CallKind.READ or may_write(call.example)):
        yield _FILLS_NO_CACHE
    elif not profile.is_concurrent:
        yield Gap.NOT_CONCURRENT
    elif call.occurrence is not Occurrence.AS_FALLBACK:
        yield Gap.COLD_CALL
    else:
        misses = tuple(faults.fault_at(lookup, "redis_error", {"error": "busy"}) for lookup in lookups)
        for failure in faults.lasting_failures(profile, call):
            yield replace(failure, stage=Stage.SLOW, procedure=Procedure.REFILL, context=misses, needs_outcome=True)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if history.trial.procedure is not Procedure.REFILL:
        return None
    if history.wrong_responses is None:
        return NOT_COMPARABLE
    if not history.wrong_responses:
        return None if history.has_response else Gap.NO_OUTCOME
    evidence = FailureCached(knowledge.settings.recovery_seconds, history.wrong_responses[0].outcome)
    return Weakness(Severity.HIGH, evidence, profile.name)


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = without_backticks(dependency.name)
    evidence: FailureCached = finding.evidence
    result = "returned wrong content" if evidence.outcome.is_good else describe_outcome(evidence.outcome)
    return Description(
        title=f"Poisoned cache when {name} fails: {without_backticks(finding.cause)}",
        text=f"When {finding.site.call} failed during a cache miss, {request} still {result} "
        f"{format_duration(evidence.waited_seconds)} after {name} was back. Refilling the cache ended that.",
        fix="Write to the cache only after the call has succeeded.",
    )


CHECK = Check(
    name="poisoned_cache",
    summary="The result of a failed call does not stay in a cache.",
    plan=plan,
    judge=judge,
    describe=describe,
)
