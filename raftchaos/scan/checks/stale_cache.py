"""The stale cache check: once a write has been confirmed, responses must show it, even if its invalidation failed.

The evidence is in the responses: a value that changes with every normal write stays the same after this one. An error
response, a later invalidation and an entry that expires in time are all correct.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from raftchaos.common.records.record import Finite, Texts
from raftchaos.common.text import format_names
from raftchaos.experiments.report.text import format_duration
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.proxy.results.calls import CallKind, CallProtocol
from raftchaos.scan.checks.framework.check import NOT_A_SERVICE, Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.transactions import may_write
from raftchaos.scan.model.cases import Gap, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trials import Procedure
from raftchaos.scan.planning import faults, interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_outcome, request_label, without_backticks

NOT_VISIBLE: Final = NotTested(
    "not_visible",
    "no response shows this write. If it updates a cache, add a request that reads it, and write a `${unique}` value",
)
_MAY_BE_COUNTER: Final = NotTested("may_be_counter", "the call does not show whether it updates a cache")
_ONLY_WRITE: Final = NotTested(
    "only_write", "the scan sees no other write, so this one may be the data and not a cache"
)
_NO_INVALIDATION: Final = NotApplicable("no_invalidation", "the call replaces no Redis entry for a writing request")


class OldValueServed(Evidence, frozen=True, tag="old_value_served"):
    """After a confirmed write, other requests kept returning what they had returned before it."""

    readers: Texts
    waited_seconds: Finite
    outcome: Outcome


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    if not profile.writes or not may_write(call.example):
        yield _NO_INVALIDATION
    elif call.protocol is not CallProtocol.REDIS:
        yield traits_of(call.protocol).unreadable or _NO_INVALIDATION
    elif not call.example.is_idempotent:
        yield _MAY_BE_COUNTER if call.kind is CallKind.UNKNOWN else _NO_INVALIDATION
    elif not profile.is_concurrent:
        yield NOT_A_SERVICE if profile.is_command else Gap.NOT_CONCURRENT
    elif not call.is_regular:
        yield Gap.COLD_CALL
    elif not any(may_write(other.example) for other in profile.calls if other != call):
        yield _ONLY_WRITE
    else:
        readers = interruptions.readers_of(call.dependency, knowledge)
        for failure in faults.lasting_failures(profile, call):
            past = knowledge.past.get(failure.key)
            if past is None or not past.outcome.is_good:  # Only a failure that is ignored needs a closer look.
                yield failure
            elif readers:
                yield interruptions.read_back(failure, readers)
            else:
                yield NOT_VISIBLE


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if not history.has_response:
        return Gap.NO_OUTCOME
    if history.trial.procedure is not Procedure.READ_BACK or not history.outcome.is_good:
        return None
    if history.outcome.status == HTTPStatus.ACCEPTED or history.wrong_responses == ():
        return None
    if history.wrong_responses is None:
        return NOT_VISIBLE
    readers = tuple(response.request for response in history.wrong_responses)
    evidence = OldValueServed(readers, knowledge.settings.recovery_seconds, history.outcome)
    return Weakness(Severity.MEDIUM, evidence, profile.name)


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = without_backticks(dependency.name)
    evidence: OldValueServed = finding.evidence
    readers = format_names([request_label(reader) for reader in evidence.readers])
    return Description(
        title=f"Stale cache in {name}: {without_backticks(finding.cause)}",
        text=f"When {finding.site.call} failed, {request} {describe_outcome(evidence.outcome)}, but {readers} still "
        f"returned the old value {format_duration(evidence.waited_seconds)} after {name} was back.",
        fix="Let the request fail if the entry cannot be updated, or let entries expire soon.",
        problem=Problem.STALE_CACHE,
    )


CHECK = Check(
    name="stale_cache",
    summary="A failed invalidation does not leave responses out of date.",
    plan=plan,
    judge=judge,
    describe=describe,
    compares_requests=True,
)
