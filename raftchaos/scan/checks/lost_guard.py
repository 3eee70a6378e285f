"""The lost guard check: a Redis transaction must run on the connection of its WATCH.

A client that reconnects by itself drops the WATCH. EXEC then succeeds whatever others have written: a lost update.
"""

from __future__ import annotations

from typing import Final

from raftchaos.common.records.record import Texts
from raftchaos.common.text import format_names
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.scan.cases import Gap, NotApplicable
from raftchaos.scan.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.effects import Effects, names_of, normal_transactions
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.transactions import Transaction, split_transactions
from raftchaos.scan.planning import interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.learning import DistinctCall, RequestProfile, call_key
from raftchaos.scan.protocols import traits_of
from raftchaos.scan.results import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import request_label, without_backticks

_NO_GUARD: Final = NotApplicable("no_guard", "the call is not between WATCH and EXEC")


class CommittedWithoutGuard(Evidence, frozen=True, tag="committed_without_guard"):
    """Writes that normally follow WATCH were stored over a connection that watched nothing."""

    writes: Texts


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    is_readable = traits_of(call.protocol).unreadable is None
    if is_readable and not any(other.name.upper() == "WATCH" for other in profile.all_calls.values()):
        yield _NO_GUARD
        return
    transactions = interruptions.transactions_at(profile, call)
    if not isinstance(transactions, list):
        yield transactions
    elif guarded := [each for each in transactions if each.is_guarded]:
        yield from interruptions.at_each_statement(profile, call, guarded)
    else:
        yield _NO_GUARD


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if not history.has_response:
        return Gap.NO_OUTCOME
    if not history.trial.sends_once or profile.is_command:
        return None
    interrupted = [
        each
        for each in split_transactions(history.trace)
        if each.is_guarded and any(call.fault_ids for call in each.calls)
    ]
    normal = normal_transactions(profile)
    always_guarded = {_signature(each) for each in normal if each.is_guarded}
    always_guarded -= {_signature(each) for each in normal if not each.is_guarded}
    for transaction in Effects.of(history).committed if interrupted else ():
        if not transaction.is_guarded and _signature(transaction) in always_guarded:
            return Weakness(Severity.HIGH, CommittedWithoutGuard(names_of(transaction.writes)))
    return None


def _signature(transaction: Transaction) -> tuple[bool, tuple[tuple[str, str], ...]]:
    return transaction.is_explicit, tuple(map(call_key, transaction.writes))


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = without_backticks(dependency.name)
    evidence: CommittedWithoutGuard = finding.evidence
    return Description(
        title=f"Lost guard at {name}",
        text=f"When the connection broke after WATCH, {request} ran EXEC with {format_names(evidence.writes)} on a new "
        "one, which watched nothing. That overwrites what another client has stored meanwhile.",
        fix="Give the transaction its own client that does not reconnect, or compare and write in one Lua script.",
        problem=Problem.LOST_GUARD,
    )


CHECK = Check(
    name="lost_guard",
    summary="EXEC runs on the same connection as its WATCH.",
    plan=plan,
    judge=judge,
    describe=describe,
)
