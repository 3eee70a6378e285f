"""The transaction conflict check: a service that retries an aborted transaction must get the effect of a single run.

Databases end deadlocks and serialization failures by a rollback, which undoes neither outside calls nor changes to
objects in memory. The database aborts a transaction at its last write, or at its commit. It is a weakness if the
request then succeeds with doubled or missing work, or if it repeats the writes without a transaction.

Not a finding: a part that is given up at a savepoint, and a request that simply fails. `unsafe_retry` tests what its
client does next. A success without any of the request's data is suspicious, and `swallowed_error` then examines it.
Missing work is also only suspicious if the response differs from the usual ones, because it may report the error.
"""

from dataclasses import replace
from typing import Final

from msgspec import structs

from raftchaos.common.records.record import Texts
from raftchaos.common.text import format_names
from raftchaos.scan.checks.framework.check import Evidence, Judgment, Weakness
from raftchaos.scan.checks.framework.repetition_check import (
    NOTHING_STORED,
    Anomalies,
    lacks_all_data,
    note_on,
    repetition_check,
    weakness_of,
)
from raftchaos.scan.checks.framework.repetition_wording import caveat_of, describe_anomalies, repeated_action
from raftchaos.scan.history.claims import Claim, claim_of
from raftchaos.scan.history.effects import Effects, names_of
from raftchaos.scan.history.faulted_calls import ignored_conflict
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.serializability.anomalies import AnomalyKind, certain, doubted
from raftchaos.scan.history.serializability.comparison import CopyComparison
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import GapKind, NotTested
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Flaw, FlawKind, Problem
from raftchaos.scan.wording.sentences import call_label, paragraph, request_label

MAY_REPORT_CONFLICT: Final = NotTested(
    "may_report_conflict",
    "a deadlock lost a write, and the response was a success with other content",
    GapKind.SUSPICIOUS,
    symptom_of=check_names.SWALLOWED_ERROR,
    remedy="Make sure that it reports the loss",
)


class RetriedWithoutTransaction(Evidence, frozen=True, tag="retried_without_transaction"):
    """Writes that normally share a transaction were each committed alone in the retry."""

    writes: Texts


def judge(comparison: CopyComparison, knowledge: Knowledge) -> Judgment:
    history = comparison.history
    if not history.outcome.is_good:
        return None
    profile = comparison.baseline.profile
    duplicates = comparison.duplicates()
    missing = doubted(comparison.missing(), lambda _: _returns_to_savepoint(history))
    anomalies = [*duplicates, *missing]
    may_report_error = claim_of(history, profile, knowledge.settings) is not Claim.SUCCESS
    if certain(missing) and may_report_error and not certain(duplicates):
        return MAY_REPORT_CONFLICT
    if certain(anomalies):
        weakness = weakness_of(comparison, anomalies)
        if not certain(missing):
            return weakness
        write = ignored_conflict(history)
        flaws = () if write is None else (Flaw(FlawKind.IGNORED_DEADLOCK, write, is_observed=True),)
        damage = structs.replace(weakness.damage, flaws=flaws)
        return replace(weakness, symptom_of=(check_names.SWALLOWED_ERROR, check_names.PARTIAL_WRITE), damage=damage)
    single_keys = {call_key(call) for call in profile.last_calls if not call.in_transaction}
    unprotected = [
        write
        for write in Effects.of(history).stored
        if not write.in_transaction and profile.distinct_call(write) and call_key(write) not in single_keys
    ]
    if len(unprotected) > 1:
        return Weakness(harms.WORK_UNEVEN, RetriedWithoutTransaction(names_of(unprotected)), profile.name)
    return NOTHING_STORED if lacks_all_data(comparison) else note_on(comparison, anomalies)


def _returns_to_savepoint(history: History) -> bool:
    """Return whether the service has given up a part of its transaction on purpose, and has committed the rest."""
    for transaction in Effects.of(history).committed:
        if history.affected_calls[0] in transaction.calls:
            return any(call.name.upper() == "ROLLBACK" for call in transaction.calls)
    return False


def describe(finding: Finding, dependency: Dependency) -> Description:
    evidence: Anomalies | RetriedWithoutTransaction = finding.evidence
    request = request_label(finding.site.request)
    fix = "Begin each attempt with a new transaction, and load the objects that it changes within the attempt."
    problem: Problem | None = Problem.TRANSACTION_RETRY
    if isinstance(evidence, RetriedWithoutTransaction):
        harm = "is retried without a transaction"
        result = f"It sent {format_names(evidence.writes)} again without BEGIN, so that nothing could be rolled back."
        caveat = ""
    else:
        first = evidence.anomalies[0]
        harm = (
            f"duplicates {repeated_action(first.quantity)}" if first.kind is AnomalyKind.DUPLICATE else "loses a write"
        )
        result = describe_anomalies(evidence.anomalies)
        caveat = caveat_of(evidence.anomalies)
        if first.kind is AnomalyKind.DUPLICATE and first.quantity.dependency != dependency.name:
            fix = "A rollback does not undo that call, so move it out of the code that is retried."
            problem = None
        elif any(flaw.kind is FlawKind.IGNORED_DEADLOCK for flaw in finding.damage.flaws):
            fix = (
                "The service ignores the error and sends COMMIT, although the transaction is already undone. Let that "
                "error fail the request, or run the whole transaction again."
            )
            problem = None
    title = f"A transaction conflict {harm}"
    return Description(
        title=f"{title}: {request}",
        generic_title=title,
        text=paragraph(
            f"When {dependency.name} aborted the transaction at {call_label(finding)}, as after a deadlock, "
            f"{request} still succeeded.",
            result,
        ),
        fix=fix,
        problem=problem,
        caveat=caveat,
    )


CHECK = repetition_check(
    name=check_names.TRANSACTION_CONFLICT,
    summary="A request that succeeds after a deadlock or a serialization failure has the effect of a single run.",
    planner=repetitions.conflicts,
    judge=judge,
    describe=describe,
    takes_effect_once=True,
)
