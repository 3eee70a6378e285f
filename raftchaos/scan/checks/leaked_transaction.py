"""The leaked transaction check: a connection must not return to its pool while its transaction is open.

The next user of the connection then commits half of a failed request, or loses its own writes.
"""

from __future__ import annotations

from typing import Final

from raftchaos.common.records.record import Texts
from raftchaos.common.text import format_names
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.checks.framework.check import NOT_A_SERVICE, Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.effects import count_calls, has_abandoned_transaction, names_of
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.transactions import may_write, split_transactions
from raftchaos.scan.history.writes import BACKGROUND_WORK_SECONDS, stored_writes
from raftchaos.scan.model.cases import Gap, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trials import Procedure
from raftchaos.scan.planning import interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_outcome, request_label, without_backticks

NOT_USED_AGAIN: Final = NotTested(
    "not_used_again",
    "a transaction was not ended, and no later request used its connection. Make sure that the service closes it",
)
_NO_TRANSACTION: Final = NotApplicable("no_transaction", "the call is not part of an SQL transaction")


class TransactionInherited(Evidence, frozen=True, tag="transaction_inherited"):
    """A later request ran within the transaction of one that had ended."""

    committed: Texts
    """The writes of the earlier request that the later one has committed."""
    outcome: Outcome
    has_late_reply: bool


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    transactions = NOT_A_SERVICE if profile.is_command else interruptions.transactions_at(profile, call)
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


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if not history.has_response:
        return Gap.NO_OUTCOME
    if not history.trial.sends_once or profile.is_command:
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
        # A poller may take the connection before the next request does. It shows only by its BEGIN.
        is_inherited = any(
            call.started_at > history.responded_at if call.kind is CallKind.BEGIN else call.id in later_ids
            for call in transaction.calls
            if call.kind in (CallKind.BEGIN, CallKind.READ) or may_write(call)
        )
        if is_inherited:
            committed = names_of(write for write in stored_writes(transaction.calls) if write.id in own_ids)
            evidence = TransactionInherited(committed, history.outcome, history.trial.procedure is Procedure.REPLY_LATE)
            severity = Severity.MEDIUM if transaction.is_aborted else Severity.HIGH
            return Weakness(severity, evidence, grace_seconds=BACKGROUND_WORK_SECONDS)
    return NOT_USED_AGAIN if has_abandoned_transaction(history) else None


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = without_backticks(dependency.name)
    evidence: TransactionInherited = finding.evidence
    fault = f"{finding.site.call or name} failed"
    if evidence.has_late_reply:
        fault = f"the reply to {finding.site.call} came after the client's timeout"
    result = f"committed its {format_names(evidence.committed)}" if evidence.committed else "ran within it"
    return Description(
        title=f"Leaked transaction when {name} fails",
        text=f"When {fault}, {request} {describe_outcome(evidence.outcome)} and left its transaction open. "
        f"The next user of the connection {result}.",
        fix=f"No ROLLBACK reached {name} before the connection was used again. Send ROLLBACK on every path that "
        "does not commit, and close the connection unless that succeeds.",
        problem=Problem.LEAKED_TRANSACTION,
    )


CHECK = Check(
    name="leaked_transaction",
    summary="A connection does not return to its pool within a transaction.",
    plan=plan,
    judge=judge,
    describe=describe,
    explains=("partial_write", "recovery"),
)
