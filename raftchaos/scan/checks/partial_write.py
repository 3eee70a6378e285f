"""The partial write check: writes that normally share a transaction must all become permanent, or none of them.

The normal transaction is the evidence that they belong together. Separate commits may or may not, so what a failed
request leaves of those is only noted.

A transaction may also time out while its request waits for a reply. So after a held call is released, the scan awaits
the response. If the service has then rolled back, and yet has succeeded or stored a part, the first write is held
again, alone. In a flow, each transaction gets that trial as time allows, once any has timed out.

A Redis transaction also breaks apart if its client reconnects after WATCH. EXEC then succeeds whatever others have
written, which is a lost update.

Not a finding: a part that is given up at a savepoint, a record of the failure, and a retry that watches again.
"""

from dataclasses import replace
from typing import Final

from raftchaos.common.records.record import Texts
from raftchaos.common.text import format_names
from raftchaos.proxy.results.calls import Call, CallOutcome
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.effect_comparison import EffectComparison
from raftchaos.scan.history.effects import Effects, count_calls, left_behind, names_of, normal_transactions
from raftchaos.scan.history.essential_writes import is_live_notification
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import BACKGROUND_WORK_SECONDS, stored_writes, surely_writes
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import CallKey, DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.transactions import Transaction, may_write, split_transactions
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import interruptions, releases
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import call_label, describe_outcome, request_label

MAY_BE_INTENDED: Final = NotTested(
    "may_be_intended",
    "only some of the request's writes were stored, which may be intended",
    GapKind.NOTE,
    remedy="Check your data with `--verify`",
)
_SINGLE_WRITE: Final = NotApplicable("single_write", "the request makes only one write")


class PartlyCommitted(Evidence, frozen=True, tag="partly_committed"):
    """Some writes of a transaction became permanent without the others."""

    stored: Texts
    missing: Texts
    outcome: Outcome
    has_late_reply: bool = False
    """Whether the interrupted call has succeeded, but its reply was held until the transaction had timed out."""


class CommittedWithoutGuard(Evidence, frozen=True, tag="committed_without_guard"):
    """Writes that normally follow WATCH were stored over a connection that watched nothing."""

    writes: Texts


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    transactions = interruptions.transactions_at(profile, call)
    if not isinstance(transactions, list):
        yield transactions
    elif sum(map(may_write, profile.last_calls)) == 1 and not any(each.is_guarded for each in transactions):
        yield _SINGLE_WRITE
    else:
        yield from interruptions.at_each_statement(profile, call, transactions)
        yield from _late_replies(profile, call, transactions, knowledge)


def _late_replies(
    profile: RequestProfile, call: DistinctCall, transactions: list[Transaction], knowledge: Knowledge
) -> Plan:
    """Yield the trial in which a transaction times out at its first write, if held calls have given a reason for it."""
    first_writes = [each.writes[0] for each in transactions if len(each.writes) > 1]
    statement = next((write for write in first_writes if call_key(write) == call.key), None)
    if statement is not None and interruptions.may_outlive_transaction(profile, call.dependency, knowledge):
        yield replace(interruptions.late_reply(profile, statement), is_optional=not profile.is_concurrent)


def follow_up(history: History, profile: RequestProfile, knowledge: Knowledge) -> Trial | None:
    """Return a trial alone for a transaction that may have broken apart when a held call was released."""
    transaction = releases.doubtful_transaction(history, profile)
    return None if transaction is None else interruptions.late_reply(profile, transaction.writes[0])


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if not history.has_response:
        return Gap.NO_OUTCOME
    comparison = EffectComparison(history, profile)
    if not comparison.is_meaningful or not history.affected_calls:
        return None
    interrupted = history.affected_calls[0]
    effects = comparison.effects
    if (unguarded := _lost_guard(history, effects, profile)) is not None:
        return Weakness(harms.DATA_LOST, CommittedWithoutGuard(names_of(unguarded.writes)), "lost_guard")
    groups = [
        writes
        for transaction in normal_transactions(profile)
        if call_key(interrupted) in map(call_key, transaction.calls)
        and len(writes := _stored_data(transaction, profile)) > 1
    ]
    if not groups:
        return MAY_BE_INTENDED if left_behind(history, profile) else None

    judgment = None
    for writes in groups:
        expected = count_calls(writes)
        stored_elsewhere = count_calls(stored_writes(profile.last_calls)) - expected
        stored = (count_calls(effects.stored) - stored_elsewhere) & expected
        missing = comparison.shortfall & expected
        if not stored or not missing:
            continue
        has_late_reply = history.trial.has_fault("blackhole") and interrupted.outcome is CallOutcome.ANSWERED
        has_outlived = has_late_reply and _continues_after_rollback(comparison, writes, knowledge)
        if comparison.is_repaired(missing.keys()) or not (has_outlived or _ignores_boundary(comparison, interrupted)):
            judgment = MAY_BE_INTENDED
            continue
        rows = knowledge.rows_of_send(history)
        is_whole = all(rows.is_as_usual(write) for write in writes if call_key(write) in missing)
        if is_whole or all(rows.is_undone(write) for write in writes if call_key(write) in stored):
            continue
        evidence = PartlyCommitted(
            tuple(name for _, name in stored), tuple(name for _, name in missing), history.outcome, has_late_reply
        )
        data_keys = {call_key(write) for write in writes if not knowledge.classifier.is_record(write, profile)}
        severity = harms.DATA_CONTRADICTORY if data_keys & missing.keys() else harms.RECORD_WRONG
        return Weakness(severity, evidence, profile.name, BACKGROUND_WORK_SECONDS, rows=rows.evidence(writes))
    return judgment


def _stored_data(transaction: Transaction, profile: RequestProfile) -> list[Call]:
    """Return the stored writes of a transaction, without notifications, which look like a worker's heartbeats."""
    writes = stored_writes(transaction.calls)
    return [write for write in writes if surely_writes(write, profile) and not is_live_notification(write)]


def _lost_guard(history: History, effects: Effects, profile: RequestProfile) -> Transaction | None:
    """Return a transaction that always follows WATCH, but was committed without it after a fault."""

    def signature(transaction: Transaction) -> tuple[bool, tuple[CallKey, ...]]:
        return transaction.is_explicit, tuple(map(call_key, transaction.writes))

    guarded_calls = (call for each in split_transactions(history.trace) if each.is_guarded for call in each.calls)
    if not any(call.fault_ids for call in guarded_calls):
        return None
    normal = normal_transactions(profile)
    always_guarded = {signature(each) for each in normal if each.is_guarded}
    always_guarded -= {signature(each) for each in normal if not each.is_guarded}
    return next((each for each in effects.committed if not each.is_guarded and signature(each) in always_guarded), None)


def _ignores_boundary(comparison: EffectComparison, interrupted: Call) -> bool:
    """Return whether a request has gone on as if its earlier writes were not lost, or has committed after failing."""
    history = comparison.history
    if history.has_failed and any(each.calls[-2:-1] == [interrupted] for each in comparison.effects.committed):
        return True
    lost = (write for each in comparison.failed_transactions for write in each.writes if write.id < interrupted.id)
    later_writes = (write for write in comparison.later_writes if write.proxy == interrupted.proxy)
    # A request that fails may record that in the same table. Such a write has other content.
    resumes = any(history.outcome.is_good or write.digest == interrupted.digest for write in later_writes)
    return resumes and bool(count_calls(lost) & comparison.shortfall)


def _continues_after_rollback(comparison: EffectComparison, usual_writes: list[Call], knowledge: Knowledge) -> bool:
    """Return whether the service has rolled back writes that had succeeded, and has then stored the rest as usual."""
    history = comparison.history
    profile = comparison.profile
    rolled_back = (each for each in comparison.failed_transactions if not each.is_open and each.commit is None)
    if not count_calls(write for each in rolled_back for write in each.writes) & comparison.shortfall:
        return False
    rest = [write for write in comparison.later_writes if call_key(write) in map(call_key, usual_writes)]
    if history.outcome.is_good:
        return bool(rest)
    # A request that fails may record that in the same table. It then also does so after other faults.
    other_trials = (past for past in knowledge.past_of_request(profile.name) if not past.trial.has_fault("blackhole"))
    records = {key for past in other_trials for key in past.left_behind}
    data = (
        write for write in rest if not (call_key(write) in records or knowledge.classifier.is_record(write, profile))
    )
    return any(map(comparison.has_usual_content, data))


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = dependency.name
    evidence: PartlyCommitted | CommittedWithoutGuard = finding.evidence
    if isinstance(evidence, CommittedWithoutGuard):
        return Description(
            title=f"Lost guard at {name}",
            text=f"When the connection broke after WATCH, {request} ran EXEC with {format_names(evidence.writes)} on a "
            "new one, which watched nothing. That overwrites what another client has stored meanwhile.",
            fix="Give the transaction its own client that does not reconnect, or compare and write in one Lua script.",
            problem=Problem.LOST_GUARD,
        )
    missing = [f"another {write}" if write in evidence.stored else write for write in evidence.missing]
    title = f"Partial write to {name}: {finding.cause}"
    if evidence.has_late_reply:
        return Description(
            title=title,
            text=f"When the reply to {call_label(finding)} came late, {request} stored "
            f"{format_names(evidence.stored)} without {format_names(missing)}, and "
            f"{describe_outcome(evidence.outcome)}. They normally share a transaction.",
            fix="Once a transaction has timed out and is rolled back, none of its remaining statements may run. If one "
            "call to your database library makes several writes, give each write a call of its own.",
        )
    return Description(
        title=title,
        text=f"When {call_label(finding)} failed, {request} stored {format_names(evidence.stored)} without "
        f"{format_names(missing)}, and {describe_outcome(evidence.outcome)}. They normally share a transaction.",
        fix="After an error, roll back, and retry the whole transaction or nothing. Keep your database library from "
        "reconnecting within a transaction.",
        problem=Problem.PARTIAL_WRITE,
    )


CHECK = Check(
    name=check_names.PARTIAL_WRITE,
    summary="The writes of a transaction all become permanent, or none of them does. EXEC keeps its WATCH.",
    plan=plan,
    judge=judge,
    follow_up=follow_up,
    describe=describe,
    needs_exploration=False,
)
