"""The wording of the anomalies of repeated requests."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, assert_never

from raftchaos.common.text import format_names
from raftchaos.experiments.report.text import count_of, format_duration
from raftchaos.proxy.results.calls import SMTP_MESSAGE_CALL
from raftchaos.scan.checks.framework.repetition_check import RepetitionAnomalies
from raftchaos.scan.history.anomalies import Anomaly, AnomalyKind
from raftchaos.scan.history.copies import is_temporary_failure
from raftchaos.scan.history.totals import Measure, Quantity
from raftchaos.scan.results.scan_result import Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_outcome, paragraph, request_label, without_backticks

IDEMPOTENCY_KEY_FIX: Final = (
    "Give the call an idempotency key that is the same in every attempt, such as the ID of the order."
)
AFTER_COMMIT_FIX: Final = (
    "Send it only once COMMIT has succeeded. If it must never be lost, write it to an outbox table in the transaction, "
    "and let a worker send it."
)
_MAX_DESCRIBED: Final = 3


def subject_of(quantity: Quantity) -> str:
    """Return the name of a table, a column or a call for a title."""
    if quantity.measure is Measure.MESSAGES:
        return "a mail" if quantity.name == SMTP_MESSAGE_CALL else f"a message to {quantity.dependency}"
    if quantity.name == "*":
        return f"a key of {quantity.dependency}"
    return without_backticks(quantity.name if quantity.column is None else f"{quantity.name}.{quantity.column}")


def repeated_action(quantity: Quantity) -> str:
    """Return what has happened too often as the object of "duplicate", such as "rows in orders"."""
    prefixes = {Measure.ROWS: "rows in ", Measure.CALLS: "the call ", Measure.MESSAGES: ""}
    return prefixes.get(quantity.measure, "a change of ") + subject_of(quantity)


def describe_anomalies(anomalies: Sequence[Anomaly]) -> str:
    """Return a sentence such as "Result: 2 new rows in orders instead of 1.", with one clause for each table."""
    by_table: dict[tuple[str, str], Anomaly] = {}
    for anomaly in anomalies:
        by_table.setdefault(anomaly.quantity.table, anomaly)
    clauses = [_clause(anomaly, anomalies) for anomaly in by_table.values()]
    if len(clauses) > _MAX_DESCRIBED:
        clauses[_MAX_DESCRIBED:] = [
            f"further differences in {format_names([name for _, name in by_table][_MAX_DESCRIBED:])}"
        ]
    return f"Result: {'; '.join(clauses)}." if clauses else ""


def _clause(anomaly: Anomaly, anomalies: Sequence[Anomaly]) -> str:
    quantity = anomaly.quantity
    subject = subject_of(quantity)
    match anomaly.kind:
        case AnomalyKind.MISSING if quantity.measure is Measure.VALUE:
            columns = [each.quantity.column or "" for each in anomalies if each.quantity.table == quantity.table]
            if len(columns) > _MAX_DESCRIBED:  # An ORM may write all columns, although it changes only one.
                return f"the update of {quantity.name} is missing"
            return f"the update of {quantity.name} ({format_names(columns)}) is missing"
        case AnomalyKind.DUPLICATE if anomaly.count is None:
            return f"{subject} ends with another value than after a single run"
        case AnomalyKind.DUPLICATE | AnomalyKind.MISSING:
            return f"{_amount(anomaly)} instead of {abs(anomaly.expected_count or 0)}"
        case AnomalyKind.UNBALANCED:
            return _amount(anomaly) if anomaly.count == anomaly.expected_count else f"only {_amount(anomaly)}"
        case AnomalyKind.LOST_UPDATE:
            return f"{subject} holds the change of only one copy"
        case AnomalyKind.REPEATED_NUMBER:
            return f"two new rows have the same {subject}"
        case AnomalyKind.OVERWRITTEN:
            return f"{subject} got its usual final value, and then another one"
        case _:
            assert_never(anomaly.kind)


def _amount(anomaly: Anomaly) -> str:
    quantity = anomaly.quantity
    is_negative = (anomaly.count or anomaly.expected_count or 0) < 0
    count = abs(anomaly.count or 0)
    if quantity.measure is Measure.ROWS:
        return f"{count_of(count, 'deleted row' if is_negative else 'new row')} in {subject_of(quantity)}"
    if quantity.measure is Measure.COUNTER:
        return f"{count_of(count, 'decrement' if is_negative else 'increment')} of {subject_of(quantity)}"
    if quantity.name == SMTP_MESSAGE_CALL:
        return count_of(count, "mail")
    noun = "call" if quantity.measure is Measure.CALLS else "message"
    return f"{count_of(count, noun)} to {quantity.dependency} ({quantity.name})"


def describe_retry(finding: Finding, retry: str, interruption: str) -> Description:
    """Describe the result of `judge_retry`.

    Args:
        retry: The subject of the title, such as "A retry".
        interruption: The sentence that says how the first copy has ended.
    """
    evidence: RepetitionAnomalies = finding.evidence
    request = without_backticks(request_label(finding.site.request))
    last = evidence.outcomes[-1]
    first = next(iter(evidence.anomalies), None)
    reaction = f"Sent again, it {describe_outcome(last)}."
    fix = "Make the writes that belong together in one transaction, so that a failure leaves none of them."
    problem: Problem | None = Problem.SINGLE_TRANSACTION
    dependency = None if first is None else first.quantity.dependency
    if first is None or first.kind in (AnomalyKind.MISSING, AnomalyKind.OVERWRITTEN):
        harm = "does not finish the work"
        if is_temporary_failure(last):
            reaction = f"Its retries still {describe_outcome(last)} after {format_duration(evidence.watched_seconds)}."
        if first is None or (is_temporary_failure(last) and last.status != evidence.serial_outcome.status):
            harm = "stays blocked"
            fix += " If the request first takes a lock, or claims its idempotency key, let that expire soon."
            problem = None
        elif finding.dependency != first.quantity.dependency or first.quantity.is_outside:
            fix = (
                "No transaction spans both servers. Let a retry continue where the first attempt has stopped, or write "
                "the outside call to an outbox table in the same transaction as the data, and let a worker send it."
            )
            problem = None
    elif first.kind is AnomalyKind.UNBALANCED:
        harm = "repeats only a part of the work"
    else:
        harm = f"duplicates {repeated_action(first.quantity)}"
        if first.quantity.measure is Measure.CALLS:
            fix = IDEMPOTENCY_KEY_FIX
            problem = Problem.IDEMPOTENCY_KEY
        elif first.quantity.measure is Measure.MESSAGES:
            fix = AFTER_COMMIT_FIX
            problem = Problem.EFFECT_AFTER_COMMIT
            dependency = None
    return Description(
        title=f"{retry} {harm}: {request}",
        text=paragraph(interruption, reaction, describe_anomalies(evidence.anomalies)),
        fix=fix,
        problem=problem,
        advised_dependency=dependency,
    )
