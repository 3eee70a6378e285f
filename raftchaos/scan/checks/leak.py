"""The leak check: a failed call must leave its connection fit for use or closed, and free its slot in any pool.

- *Connections and slots.* A call fails more often than a large pool has slots. A leak from a bounded pool shows as a
  request that stays down. Without a bound, most connections of the failed calls stay open. The call fails up to 136
  times, so a larger pool passes.
- *Transactions* (the part `leak.transaction`). A statement fails, or its reply comes after the client's timeout, and a
  later request then runs within the same transaction. It commits half of a failed request, or loses its own writes.

Not a finding: a circuit breaker that closes again, a rate limit, and a rollback when the connection is next taken from
its pool.
"""

from dataclasses import replace
from typing import Final

from raftchaos.common.records.record import Count, Texts
from raftchaos.common.text import format_names
from raftchaos.proxy.results.calls import CallKind
from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.checks.framework.lasting_change import LastingChange
from raftchaos.scan.history.effects import count_calls, has_abandoned_transaction, names_of
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import BACKGROUND_WORK_SECONDS, stored_writes
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import DATA_KINDS, may_write, split_transactions
from raftchaos.scan.model.trials import Impact
from raftchaos.scan.planning import faults, interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_deviations, describe_outcome, request_label

_NAME: Final = "leak"
_MIN_LEAKED_CONNECTIONS: Final = 32
"""The smallest number of additional open connections that counts as a leak.

A sound pool does not grow by this many under eight concurrent requests, and then again when the trial is repeated.
"""
_CARRIES_NO_DATA: Final = NotApplicable("carries_no_data", "the check fails the calls that read or write")
TOO_FEW_FAILURES: Final = NotTested(
    "too_few_failures",
    "the request fails too slowly, or its rate is limited, so too few calls failed to empty a large pool",
    GapKind.OUT_OF_SCOPE,
)
NOT_USED_AGAIN: Final = NotTested(
    "not_used_again",
    "a transaction was not ended, and no later request used its connection",
    GapKind.NOTE,
    remedy="Make sure that the service closes it",
)
_NO_TRANSACTION: Final = NotApplicable("no_transaction", "the call is not part of an SQL transaction")


class ConnectionsLeaked(Evidence, frozen=True, tag="connections_leaked"):
    """The connections of failed calls were neither closed nor used again."""

    failed_calls: Count
    added_connections: Count


class TransactionInherited(Evidence, frozen=True, tag="transaction_inherited"):
    """A later request ran within the transaction of one that had ended."""

    committed: Texts
    """The writes of the earlier request that the later one has committed."""
    outcome: Outcome
    has_late_reply: bool


# ---- Connections and slots


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    if call.kind not in DATA_KINDS:
        yield _CARRIES_NO_DATA
    elif not profile.is_concurrent:
        yield Gap.NOT_CONCURRENT
    elif not call.is_regular:
        yield Gap.COLD_CALL
    else:
        trials = faults.lasting_failures(profile, call)
        # An HTTP client returns an error status, but raises a reset. Other clients raise both.
        for trial in reversed(trials) if traits_of(call.protocol).is_http else trials[-1:]:
            yield replace(trial, impact=Impact.SLOW, procedure=ProcedureName.FAIL_REPEATEDLY, only_for=_NAME)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    totals = history.repeated_failures
    recovery = history.recovery
    if totals is None or not history.took_effect or recovery.damaged_request:
        return None
    if recovery.exit_code is not None:
        return Gap.SERVICE_EXITED
    if totals.added_connections >= max(_MIN_LEAKED_CONNECTIONS, totals.failed_calls / 2):
        return Weakness(harms.STAYS_DEGRADED, ConnectionsLeaked(totals.failed_calls, totals.added_connections))
    if recovery.is_complete:
        return None if totals.is_exhaustive else TOO_FEW_FAILURES
    if recovery.survives_restart:  # A restart refills every pool.
        return Gap.STORED_DAMAGE
    if recovery.is_rate_limited:
        return TOO_FEW_FAILURES
    if recovery.seconds < knowledge.settings.recovery_seconds:
        return Gap.SIMILAR_FINDING  # The scan waits less once it knows that the service does not recover.
    return Weakness(harms.STAYS_DEGRADED if recovery.succeeds else harms.STAYS_DOWN, LastingChange.of(history))


def describe(finding: Finding, dependency: Dependency) -> Description:
    name = dependency.name
    failures = f"failures of {finding.site.call} at {name}"
    evidence: LastingChange | ConnectionsLeaked = finding.evidence
    if isinstance(evidence, ConnectionsLeaked):
        leak = f"{request_label(finding.site.request)} had left {evidence.added_connections} more connections open"
        text = f"After {evidence.failed_calls} {failures}, {leak}."
        fix = "Close or release the connection of a failed call on every path, as with `finally`."
        return Description(f"Failed calls to {name} leak connections", text, fix)
    waited = format_duration(evidence.deviations.waited_seconds)
    text = f"After many {failures}, {describe_deviations(evidence.deviations)}, {waited} after {name} had recovered."
    fix = "Release whatever a call holds, such as a connection or a slot of a semaphore, even if the call fails."
    return Description(f"Repeated errors of {name} exhaust the service", text, fix)


CHECK = Check(
    name=_NAME,
    summary="Many failed calls use up neither a pool nor connections.",
    plan=plan,
    judge=judge,
    describe=describe,
    needs_exploration=False,
    judges_recovery=True,
    needs_service=True,
)


# ---- Transactions


def plan_transaction(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    transactions = interruptions.transactions_at(profile, call)
    if not isinstance(transactions, list):
        yield transactions
        return
    transactions = [each for each in transactions if each.is_explicit]
    if not transactions or not traits_of(call.protocol).is_sql:
        yield _NO_TRANSACTION
        return
    yield from interruptions.at_each_statement(profile, call, transactions)
    # Transactions with the same statements come from a loop, and each trial takes seconds.
    for transaction in {names_of(each.calls): each for each in reversed(transactions)}.values():
        if call_key(transaction.writes[0]) == call.key:
            yield interruptions.late_reply(profile, transaction.writes[0])


def judge_transaction(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if not history.has_response:
        return Gap.NO_OUTCOME
    if not history.trial.sends_once:
        return None
    own_ids = {call.id for call in history.calls if call.started_at <= history.responded_at}
    later_ids = {call.id for call in history.later_calls}
    usual_writes = count_calls(stored_writes(profile.last_calls))
    for transaction in split_transactions((*history.trace, *history.later_calls)):
        writes = [
            each for each in transaction.attempted_writes if each.id in own_ids and call_key(each) in usual_writes
        ]
        if not writes or not traits_of(writes[0].protocol).is_sql:
            continue
        # A poller may take the connection before the next request does. Only its BEGIN reveals the poller.
        is_inherited = any(
            call.started_at > history.responded_at if call.kind is CallKind.BEGIN else call.id in later_ids
            for call in transaction.calls
            if call.kind in (CallKind.BEGIN, CallKind.READ) or may_write(call)
        )
        if is_inherited:
            committed = names_of(write for write in stored_writes(transaction.calls) if write.id in own_ids)
            evidence = TransactionInherited(
                committed, history.outcome, history.trial.procedure is ProcedureName.REPLY_LATE
            )
            severity = harms.FAULT_AMPLIFIED if transaction.is_aborted else harms.DATA_CONTRADICTORY
            return Weakness(severity, evidence, "transaction", grace_seconds=BACKGROUND_WORK_SECONDS)
    return NOT_USED_AGAIN if has_abandoned_transaction(history) else None


def describe_transaction(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    evidence: TransactionInherited = finding.evidence
    fault = f"{finding.site.call or dependency.name} failed"
    if evidence.has_late_reply:
        fault = f"the reply to {finding.site.call} came after the client's timeout"
    result = f"committed its {format_names(evidence.committed)}" if evidence.committed else "ran within it"
    return Description(
        title=f"Leaked transaction when {dependency.name} fails",
        text=f"When {fault}, {request} {describe_outcome(evidence.outcome)} and left its transaction open. "
        f"The next user of the connection {result}.",
        fix=f"No ROLLBACK reached {dependency.name} before the connection was used again. Send ROLLBACK on every "
        "path that does not commit, and close the connection unless that succeeds.",
        problem=Problem.LEAKED_TRANSACTION,
    )


TRANSACTION_CHECK = Check(
    name=f"{_NAME}.transaction",
    summary="A connection does not return to its pool within a transaction.",
    plan=plan_transaction,
    judge=judge_transaction,
    describe=describe_transaction,
    needs_exploration=False,
    explains=(check_names.PARTIAL_WRITE, check_names.RECOVERY),
    needs_service=True,
)
