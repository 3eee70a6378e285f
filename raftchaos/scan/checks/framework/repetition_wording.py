"""The wording of the anomalies of a race, a retry or a redelivery."""

from collections.abc import Sequence
from typing import Final

from raftchaos.common.text import format_names
from raftchaos.proxy.results.calls import SMTP_MESSAGE_CALL
from raftchaos.reports.text import count_of
from raftchaos.scan.history.serializability.anomalies import Anomaly, AnomalyKind, Aspect
from raftchaos.scan.history.totals import Measure, Quantity
from raftchaos.scan.wording.sentences import request_label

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
    return quantity.name if quantity.column is None else f"{quantity.name}.{quantity.column}"


def repeated_action(quantity: Quantity) -> str:
    """Return what has happened too often as the object of "duplicate", such as "rows in orders"."""
    prefixes = {Measure.ROWS: "rows in ", Measure.CALLS: "the call ", Measure.MESSAGES: ""}
    return prefixes.get(quantity.measure, "a change of ") + subject_of(quantity)


def describe_anomalies(anomalies: Sequence[Anomaly], pair: tuple[str, str] | None = None) -> str:
    """Return a sentence such as "Result: 2 new rows in orders instead of 1.", with one clause for each table.

    It leaves out the tables of which the sentence about the rows says as much.

    Args:
        pair: The request that was held and the other one, unless they are copies.
    """
    shown_tables = {anomaly.quantity.table for anomaly in anomalies if anomaly.difference is not None}
    if pair is None and shown_tables and all(anomaly.kind is AnomalyKind.UNBALANCED for anomaly in anomalies):
        single = dict.fromkeys(subject_of(anomaly.quantity) for anomaly in anomalies if anomaly.matched_order == 0)
        return f"A part of the work was done twice, but that on {format_names(list(single))} only once."
    anomalies = [each for each in anomalies if each.quantity.table not in shown_tables or _explains_rows(each)]
    # An imbalance shows only in quantities that match different serial orders, so one for each order comes first.
    by_order: dict[int | None, Anomaly] = {}
    for anomaly in anomalies:
        by_order.setdefault(anomaly.matched_order, anomaly)
    described = list(by_order.values())
    for anomaly in anomalies:
        if all(other.quantity.table != anomaly.quantity.table for other in described):
            described.append(anomaly)
    clauses = [_clause(anomaly, anomalies, pair) for anomaly in described[:_MAX_DESCRIBED]]
    if further := [anomaly.quantity.name for anomaly in described[_MAX_DESCRIBED:]]:
        clauses.append(f"further differences in {format_names(further)}")
    return f"Result: {'; '.join(clauses)}." if clauses else ""


def caveat_of(anomalies: Sequence[Anomaly]) -> str:
    """Return the caveat for the first repeated call among the anomalies, or an empty text if there is none."""
    repeated_call = next(filter(_is_repeated_call, anomalies), None)
    return "" if repeated_call is None else unknown_receiver(repeated_call.quantity.dependency)


def unknown_receiver(name: str) -> str:
    """Return the caveat that every finding about a repeated call to another service has."""
    return f"The scan cannot see whether {name} drops a repeated call."


def _is_repeated_call(anomaly: Anomaly) -> bool:
    return anomaly.kind is AnomalyKind.DUPLICATE and anomaly.quantity.measure is Measure.CALLS


def _explains_rows(anomaly: Anomaly) -> bool:
    """Return whether the clause of an anomaly says how its rows came about."""
    is_overwritten = anomaly.last_writer is not None and not anomaly.is_repeated_value
    return is_overwritten or anomaly.kind is AnomalyKind.UNBALANCED


def _clause(anomaly: Anomaly, anomalies: Sequence[Anomaly], pair: tuple[str, str] | None) -> str:
    quantity = anomaly.quantity
    subject = subject_of(quantity)
    if anomaly.kind is AnomalyKind.UNBALANCED:
        return _unbalanced_clause(anomaly, pair)
    if anomaly.aspect is Aspect.COUNT:
        return f"{_amount(anomaly)} instead of {abs(anomaly.expected_count or 0)}"
    if anomaly.aspect is Aspect.UPDATED_ROWS:
        return f"{subject} was changed in {count_of(anomaly.count or 0, 'row')} instead of {anomaly.expected_count}"
    if anomaly.aspect is Aspect.DISTINCT_NUMBERS:
        return f"two {'new ' if anomaly.kind is AnomalyKind.REPEATED_NUMBER else ''}rows have the same {subject}"
    if anomaly.aspect is Aspect.NEW_NUMBERS:
        return f"the new rows have another {subject} than in sequence"
    if anomaly.kind is AnomalyKind.MISSING and (pair is None or anomaly.value_kind is None):
        columns = [other.quantity.column or "" for other in anomalies if other.quantity.table == quantity.table]
        if len(columns) > _MAX_DESCRIBED:  # An ORM may write all columns, although it changes only one.
            return f"the update of {quantity.name} is missing"
        return f"the update of {quantity.name} ({format_names(columns)}) is missing"
    if anomaly.kind is AnomalyKind.DUPLICATE:
        return f"{subject} ends with another value than {'in sequence' if pair else 'after a single run'}"
    return _final_value_clause(anomaly, pair)


def _final_value_clause(anomaly: Anomaly, pair: tuple[str, str] | None) -> str:
    subject = subject_of(anomaly.quantity)
    if anomaly.count is not None and anomaly.expected_count is not None:
        return f"{count_of(anomaly.count, 'value')} in {subject} instead of {anomaly.expected_count}"
    if pair is not None and anomaly.last_writer is not None and not anomaly.is_repeated_value:
        last, replaced = map(request_label, pair if anomaly.last_writer == pair[0] else reversed(pair))
        return f"{last} overwrote the {subject} that {replaced} had just stored, so that change is lost"
    if anomaly.kind is AnomalyKind.OVERWRITTEN:
        return f"{subject} got its usual final value, and then another one"
    if anomaly.kind is AnomalyKind.LOST_UPDATE:
        return f"{subject} holds the change of only one {'request' if pair else 'copy'}"
    if anomaly.value_kind is None:
        return f"{subject} was not updated"
    return f"{subject} ends with a value that it never ends with in sequence"


def _unbalanced_clause(anomaly: Anomaly, pair: tuple[str, str] | None) -> str:
    if pair is None and anomaly.aspect is not Aspect.COUNT:
        copies = "only one copy" if anomaly.matched_order == 0 else "both copies"
        return f"{subject_of(anomaly.quantity)} has the change of {copies}"
    if pair is None:
        return f"only {_amount(anomaly)}" if anomaly.matched_order == 0 else _amount(anomaly)
    state = f"{_amount(anomaly)}," if anomaly.aspect is Aspect.COUNT else f"{subject_of(anomaly.quantity)} is"
    return f"{state} as if {request_label(pair[anomaly.matched_order or 0])} had come first"


def _amount(anomaly: Anomaly) -> str:
    """Return a phrase such as "2 new rows in orders". For a count of 0, the expected one chooses the noun."""
    quantity = anomaly.quantity
    count = abs(anomaly.count or 0)
    is_negative = (anomaly.count or anomaly.expected_count or 0) < 0
    if quantity.measure is Measure.ROWS:
        return f"{count_of(count, 'deleted row' if is_negative else 'new row')} in {subject_of(quantity)}"
    if quantity.measure is Measure.COUNTER:
        return f"{count_of(count, 'decrement' if is_negative else 'increment')} of {subject_of(quantity)}"
    if quantity.name == SMTP_MESSAGE_CALL:
        return count_of(count, "mail")
    noun = "call" if quantity.measure is Measure.CALLS else "message"
    return f"{count_of(count, noun)} to {quantity.dependency} ({quantity.name})"
