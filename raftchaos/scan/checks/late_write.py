"""The late write check: a write must not be sent after its request has reported that it failed.

The client has moved on by then. It may have paid again, or stored a newer value that the late write overwrites. It is a
weakness if the request fails for lack of a write, and that very write follows its error response. The scan waits at
most 1.5 s for it. A request that waits for a late reply is judged by the response that follows that reply.

Not a finding: a write with other content, which may clean up, and the completion of work of which the request has
stored a record.
"""

from typing import Final

from raftchaos.common.records.record import Finite, Text
from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.effect_comparison import EffectComparison
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import BACKGROUND_WORK_SECONDS, NOT_A_WRITE, surely_writes
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import Gap, GapKind, NotTested
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.model.trials import Impact
from raftchaos.scan.planning import faults, interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_outcome, request_label

MAY_BE_FOLLOW_UP: Final = NotTested(
    "may_be_follow_up",
    "a write followed the failure of the request, which is right for a counter or a cleanup",
    GapKind.NOTE,
    remedy="Make sure that it is one",
)


class WrittenAfterFailure(Evidence, frozen=True, tag="written_after_failure"):
    """A write for which the request normally waits was sent after its error response, and was accepted."""

    call: Text
    seconds_after_response: Finite
    outcome: Outcome


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    transactions = interruptions.transactions_at(profile, call) if may_write(call.example) else NOT_A_WRITE
    if not isinstance(transactions, list):
        yield transactions
        return
    yield from interruptions.at_each_statement(profile, call, transactions[:1])
    yield faults.outage(profile, [call.dependency])
    yield faults.lasting_failures(profile, call)[0]


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if not history.has_response:
        return Gap.NO_OUTCOME
    comparison = EffectComparison(history, profile)
    if not comparison.is_meaningful or not history.has_failed:
        return None
    commits = (transaction.calls[-1] for transaction in comparison.effects.committed)
    has_record = any(commit.started_at <= history.responded_at for commit in commits)
    judgment = None
    for write in filter(profile.distinct_call, comparison.effects.stored):
        if write.started_at <= history.responded_at or write.proxy != history.trial.dependency:
            continue
        is_essential = profile.writes and surely_writes(write, profile) and knowledge.needs(profile.name, write)
        if is_essential and not has_record and _is_original(write, comparison):
            evidence = WrittenAfterFailure(write.name, write.started_at - history.responded_at, history.outcome)
            rows = knowledge.rows_of_send(history).evidence([write], expects_nothing=True)
            return Weakness(harms.of_unfounded(write), evidence, profile.name, BACKGROUND_WORK_SECONDS, rows=rows)
        judgment = MAY_BE_FOLLOW_UP
    return judgment


def _is_original(write: Call, comparison: EffectComparison) -> bool:
    """Return whether a write is the one that the request wanted, rather than a record of the failure or an unlock."""
    if any(call.digest == write.digest for call in comparison.history.affected_calls):
        return True
    # During an outage, the first attempt never leaves the client.
    first_call = comparison.profile.calls_to(write.proxy)[0]
    if comparison.history.trial.impact is Impact.OUTAGE and first_call.key == call_key(write):
        return write.digest in first_call.stable_digests or not first_call.stable_digests
    # A handler that keeps running after its deadline continues the same transaction.
    same_transaction = (call for each in comparison.effects.committed if write in each.writes for call in each.writes)
    return any(call.fault_ids for call in same_transaction)


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = dependency.name
    evidence: WrittenAfterFailure = finding.evidence
    return Description(
        title=f"Late write to {name}: {finding.cause}",
        text=f"{request} {describe_outcome(evidence.outcome)} while {name} was failing. After that response, the "
        f"service still sent {evidence.call}, and {name} accepted it.",
        fix="When a request gives up, cancel its retries and the writes that it has queued.",
        problem=Problem.LATE_WRITE,
    )


CHECK = Check(
    name=check_names.LATE_WRITE,
    summary="A write is not sent after its request has failed.",
    plan=plan,
    judge=judge,
    describe=describe,
    needs_exploration=False,
    compares_trials=True,
    needs_service=True,
)
