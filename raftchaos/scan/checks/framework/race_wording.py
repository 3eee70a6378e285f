"""The title, the text and the fix of a race. "The first" is the request that was held, or sent first."""

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.proxy.results.calls import CallProtocol, ValueKind, WriteOperation
from raftchaos.scan.checks.framework.repetition_check import Anomalies
from raftchaos.scan.checks.framework.repetition_wording import (
    IDEMPOTENCY_KEY_FIX,
    caveat_of,
    describe_anomalies,
    repeated_action,
    subject_of,
)
from raftchaos.scan.history.requests import is_server_error
from raftchaos.scan.history.serializability.anomalies import Anomaly, AnomalyKind, Aspect
from raftchaos.scan.history.totals import Measure
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import call_label, describe_outcome, paragraph, request_label

RETRY_FIX: Final = (
    "The database already keeps the two requests apart, so handle its error. Make the writes in one transaction, and "
    "run that again from its first read, which then sees what the other one has stored."
)
SEQUENCE_FIX: Final = "Let the database hand out the number, as a sequence does, instead of computing it from a read."
_ATOMIC_UPDATE_FIX: Final = (
    "Let the database compute the new value, as in `SET n = n + 1`, or lock the row when you read it."
)
_INCREMENT_FIXES: Final[Mapping[str | None, str]] = {
    CallProtocol.MONGODB: "Let the server compute the new value, with `$inc`.",
    CallProtocol.REDIS: "Let the server compute the new value, as with `INCRBY` or `HINCRBY`.",
}
"""The counterparts of `_ATOMIC_UPDATE_FIX` for the servers that have neither SQL nor locks on rows."""
_ROUTINE_INSERT_FIX: Final = (
    "In the trigger or the procedure, do not rely on a check before the insert. Let a unique constraint decide which "
    "copy adds the row."
)
_ROUTINE_UPDATE_FIX: Final = (
    "In the trigger or the procedure, let the write compute the new value, as in `SET n = n + 1`. Or read the row with "
    "`SELECT ... FOR UPDATE`, in the same transaction as the write."
)
_CONDITIONAL_WRITE_FIX: Final = (
    "Make the check a condition of the first write, so that the server does both in one step. Go on only if that "
    "write has changed something."
)
_ROW_LOCK_FIX: Final = (
    "Lock the row that you check, as with `SELECT ... FOR UPDATE`, and keep the lock until the writes are committed. "
    "Or claim it with one conditional write, and go on only if that has changed it."
)
_UNIQUE_CONSTRAINT_FIX: Final = (
    "Let a unique constraint decide which copy inserts the row, and respond to its violation as to a duplicate. "
    "If the check allows several rows up to a limit, lock their parent before you read them instead."
)
_UNIQUE_DOCUMENT_FIX: Final = (
    "Let a unique index decide which copy inserts the document, and respond to its error as to a duplicate."
)
_STORED_TOTAL_FIX: Final = (
    "The check counts or adds up documents, which does not keep out a new one. Keep the total in one document, change "
    "it with an update whose filter has the limit, and go on only if that has matched."
)
_PARENT_LOCK_FIX: Final = (
    "The check counts or adds up rows, and no lock on those keeps out a new one. First lock the one row that they all "
    "belong to, as with `SELECT ... FOR UPDATE`, then read the total, and keep the lock until the writes are "
    "committed. Do so in every request that adds such a row."
)
_RECOUNT_FIX: Final = (
    "The number is recounted from other rows. First lock the row that stores it, as with `SELECT ... FOR UPDATE`, then "
    "count, and keep the lock until the writes are committed. Do so in every request that changes it."
)
_OUTSIDE_CALL_FIX: Final = f"{IDEMPOTENCY_KEY_FIX} Or hold a lock in the database from the check to the write."
_BOTH_LOCK_FIX: Final = (
    "Let both requests lock the row that they share when they read it, as with `SELECT ... FOR UPDATE`, and keep the "
    "lock until their writes are committed. A lock in only one of them is not enough."
)
_COMMON_ROW_FIX: Final = (
    "If the number must follow from other rows, first lock one row that all these requests share, such as their "
    "parent, and keep the lock until the writes are committed."
)
_MISSING_ROW_FIX: Final = (
    "If they check for a row that does not exist yet, lock its parent, or let a unique constraint reject the second."
)
_SNAPSHOT_FIX: Final = (
    "Take the lock before the transaction's first plain read. In MySQL's REPEATABLE READ, all later ones see the data "
    "of that moment."
)
_FILTER_FIX: Final = (
    "In both requests, put the values on which they rely into the filter of their first write. If that matches no "
    "document, read it again, or refuse the request."
)
_UNIQUE_INDEX_FIX: Final = "If they check for a document that does not exist yet, let a unique index reject the second."
_OPERATOR_FIX: Final = (
    "In both requests, let the server change the field, as with `$push`, instead of writing back a changed copy of it."
)
_COUNTER_FIX: Final = (
    "Take the number from a counter, with one `findOneAndUpdate` and `$inc`, instead of computing it from a read."
)
_EVENT_LOOP_FIX: Final = (
    "Another request runs at each `await`. Do the slow work first, and then read, check and write without an `await` "
    "in between. Or let a unique constraint or a conditional write decide. A transaction does not separate requests "
    "that share a connection."
)

_Fix = tuple[str, Problem | None]
"""The text of a fix, and the `Problem` under which the catalog of advice may have code for it."""


def describe(finding: Finding, dependency: Dependency) -> Description:
    """Describe a race of two copies, of two users, or of two different requests."""
    evidence: Anomalies = finding.evidence
    call = call_label(finding)
    # The writes of a SQLite transaction are known only by their tables, and not in their order.
    action = (
        f"begin a transaction that includes {call}" if dependency.protocol == CallProtocol.SQLITE else f"send {call}"
    )
    held, other = map(request_label, evidence.pair or (finding.site.request,) * 2)
    if evidence.pair is None:
        generic_title = f"Two requests at once {_harm(evidence)}"
        title = f"{generic_title}: {held}"
        meeting = f"While one copy of {held} was about to {action}, a second one ran, as after a double click."
        if evidence.locked_table is not None:
            meeting = (
                f"Two copies of {held} ran at once, as after a double click. A trigger or a procedure writes "
                f"{evidence.locked_table} for them, and a brief lock on that table let both read before either wrote."
            )
    elif held == other:
        generic_title = f"Two users at once {_harm(evidence)}"
        title = f"{generic_title}: {held}"
        meeting = f"While {held} was about to {action}, a second run of the flow sent that step too."
    else:
        generic_title = None
        title = f"Two different requests at once {_harm(evidence)}: {held} and {other}"
        meeting = f"While {held} was about to {action}, {other} ran."
    if evidence.is_simultaneous:
        meeting = _describe_simultaneous_requests(evidence, held, other)
    first, second = map(describe_outcome, evidence.outcomes)
    fix, problem = _fix_for_copies(evidence, dependency) if evidence.pair is None else _fix_for_pair(evidence)
    if evidence.is_recount and traits_of(evidence.protocol or dependency.protocol).is_sql:
        fix = _RECOUNT_FIX
        problem = Problem.ROW_LOCK
    damaged_dependency = evidence.anomalies[0].quantity.dependency if evidence.anomalies else None
    return Description(
        title=title,
        generic_title=generic_title,
        named_calls=(evidence.rejected_call,) if evidence.rejected_call else (),
        text=paragraph(
            meeting,
            f"Both {first}." if first == second else f"The first {first}, and the second {second}.",
            "So an edit is lost: one overwrote the other, despite its precondition." if evidence.is_lost_edit else "",
            f"The database rejected {evidence.rejected_call}." if evidence.rejected_call else "",
            describe_anomalies(evidence.anomalies, evidence.pair),
            _describe_orders(evidence, held, other),
        ),
        fix=fix,
        problem=problem,
        advised_dependency=evidence.database or damaged_dependency,
        caveat=caveat_of(evidence.anomalies),
    )


def with_event_loop_fix(description: Description) -> Description:
    """Return the description of a race with the fix for requests that have met within one event loop."""
    return replace(description, fix=_EVENT_LOOP_FIX, problem=None)


def _describe_simultaneous_requests(evidence: Anomalies, first: str, second: str) -> str:
    if evidence.pair is None:
        return f"Two copies of {first} arrived at once, as after a double click."
    return (
        f"Two runs of the flow sent {first} at once." if first == second else f"{first} and {second} arrived at once."
    )


def _harm(evidence: Anomalies) -> str:
    if evidence.is_lost_edit:
        return "lose an edit"
    if not evidence.anomalies:
        return f"cause status {next(filter(is_server_error, evidence.outcomes)).status}"
    anomaly = evidence.anomalies[0]
    subject = subject_of(anomaly.quantity)
    if anomaly.kind is AnomalyKind.UNBALANCED:
        return f"leave {subject} at odds with other data"
    if anomaly.contradicts_statuses:
        return f"leave {subject} at odds with their responses"
    return _harm_to_count(anomaly) if anomaly.aspect is Aspect.COUNT else _harm_to_value(anomaly)


def _harm_to_count(anomaly: Anomaly) -> str:
    is_surplus = anomaly.kind is AnomalyKind.DUPLICATE
    if anomaly.quantity.measure is Measure.ROWS and (anomaly.count or anomaly.expected_count or 0) < 0:
        return f"delete too {'many' if is_surplus else 'few'} rows in {subject_of(anomaly.quantity)}"
    return f"{'duplicate' if is_surplus else 'leave out'} {repeated_action(anomaly.quantity)}"


def _harm_to_value(anomaly: Anomaly) -> str:
    subject = subject_of(anomaly.quantity)
    if anomaly.aspect is Aspect.DISTINCT_NUMBERS:
        return f"get the same {subject}"
    if anomaly.aspect is Aspect.UPDATED_ROWS:
        return f"change {subject} in too many rows"
    if anomaly.kind is AnomalyKind.DUPLICATE:
        return f"duplicate {repeated_action(anomaly.quantity)}"
    return f"lose an update of {subject}" if anomaly.kind is AnomalyKind.LOST_UPDATE else f"leave a wrong {subject}"


def _describe_orders(evidence: Anomalies, held: str, other: str) -> str:
    """Say that no serial run has the damage, and which statuses the requests get if those differ from the race."""
    statuses = [_describe_statuses(outcomes) for outcomes in evidence.serial_outcomes]
    if set(statuses) == {_describe_statuses(evidence.outcomes)}:
        in_any_order = "" if len(statuses) == 1 else " in either order,"
        return f"One after the other,{in_any_order} they get the same statuses, but do no such damage."
    if len(statuses) == 1:
        return f"One after the other, that does not happen: {statuses[0]}."
    if statuses[0] == statuses[1]:
        return f"One after the other, in either order, that does not happen: {statuses[0]}."
    return (
        f"One after the other, that does not happen. If {held} comes first, {statuses[0]}. "
        f"If {other} comes first, {statuses[1]}."
    )


def _describe_statuses(outcomes: Sequence[Outcome]) -> str:
    earlier, later = (outcome.status or "no response" for outcome in outcomes)
    return f"both get {earlier}" if earlier == later else f"the earlier request gets {earlier}, and the later {later}"


# ---- The fixes


def _fix_for_copies(evidence: Anomalies, dependency: Dependency) -> _Fix:
    """Return the fix for a race of copies, which depends on what the request does to the table of its stale read."""
    if evidence.locked_table is not None and evidence.anomalies and evidence.stale_operation is None:
        return (_ROUTINE_INSERT_FIX if _is_extra_row(evidence.anomalies[0]) else _ROUTINE_UPDATE_FIX), None
    if evidence.anomalies:
        first = evidence.anomalies[0]
        is_lost_number = first.kind is AnomalyKind.LOST_UPDATE and first.value_kind is not ValueKind.DOCUMENT
        if is_lost_number and not evidence.is_lost_edit:
            protocol = dependency.protocol if first.quantity.dependency == dependency.name else None
            return _INCREMENT_FIXES.get(protocol, _ATOMIC_UPDATE_FIX), Problem.ATOMIC_UPDATE
        if first.kind is AnomalyKind.DUPLICATE and first.quantity.measure is Measure.CALLS:
            return _OUTSIDE_CALL_FIX, Problem.IDEMPOTENCY_KEY
    if evidence.rejected_call is not None and any(map(is_server_error, evidence.outcomes)):
        return RETRY_FIX, None
    traits = traits_of(dependency.protocol)
    is_mongodb = dependency.protocol == CallProtocol.MONGODB
    # Only a row that the request later updates or deletes is known to exist, and can be locked.
    if evidence.stale_operation in (WriteOperation.UPDATE, WriteOperation.DELETE):
        return (_ROW_LOCK_FIX, Problem.ROW_LOCK) if traits.is_sql else (_CONDITIONAL_WRITE_FIX, None)
    if evidence.anomalies and evidence.anomalies[0].kind is AnomalyKind.REPEATED_NUMBER:
        return (_COUNTER_FIX if is_mongodb else SEQUENCE_FIX), None
    if evidence.is_stale_total:
        return _fix_for_total(dependency.protocol)
    if evidence.stale_operation is WriteOperation.INSERT and traits.is_database:
        if evidence.rejected_call:
            return RETRY_FIX, None
        return (_UNIQUE_DOCUMENT_FIX if is_mongodb else _UNIQUE_CONSTRAINT_FIX), Problem.UNIQUE_CONSTRAINT
    return _CONDITIONAL_WRITE_FIX, None


def _fix_for_pair(evidence: Anomalies) -> _Fix:
    """Return the fix for two pieces of code, which must agree on one lock."""
    anomalies = evidence.anomalies
    if not anomalies and evidence.rejected_call is not None:
        return RETRY_FIX, None
    has_same_number = bool(anomalies) and anomalies[0].aspect is Aspect.DISTINCT_NUMBERS
    has_extra_row = bool(anomalies) and _is_extra_row(anomalies[0])
    is_lost_count = bool(anomalies) and all(map(_is_lost_count, anomalies))
    if is_lost_count:
        return _INCREMENT_FIXES.get(evidence.protocol, _ATOMIC_UPDATE_FIX), Problem.ATOMIC_UPDATE
    if evidence.protocol is CallProtocol.MONGODB:
        if has_same_number:
            return _COUNTER_FIX, None
        if anomalies and anomalies[0].value_kind is ValueKind.DOCUMENT:
            return _OPERATOR_FIX, None
        return paragraph(_FILTER_FIX, _UNIQUE_INDEX_FIX if has_extra_row else ""), None
    snapshot = _SNAPSHOT_FIX if evidence.protocol is CallProtocol.MYSQL else ""
    if has_same_number:
        return paragraph(SEQUENCE_FIX, _COMMON_ROW_FIX, snapshot), None
    if has_extra_row and evidence.is_stale_total:
        return _fix_for_total(evidence.protocol)
    return paragraph(_BOTH_LOCK_FIX, _MISSING_ROW_FIX if has_extra_row else "", snapshot), Problem.ROW_LOCK


def _fix_for_total(protocol: str | None) -> _Fix:
    """Return the fix for a stale sum or count. A unique constraint would only keep out a request with the same key."""
    if protocol == CallProtocol.MONGODB:
        return _STORED_TOTAL_FIX, None
    return paragraph(_PARENT_LOCK_FIX, _SNAPSHOT_FIX if protocol == CallProtocol.MYSQL else ""), Problem.ROW_LOCK


def _is_extra_row(anomaly: Anomaly) -> bool:
    """Return whether a race has added more rows than any order does, perhaps after a check that has found none."""
    is_surplus = anomaly.kind is AnomalyKind.DUPLICATE and not anomaly.contradicts_statuses
    return is_surplus and anomaly.quantity.measure is Measure.ROWS and (anomaly.count or 0) > 0


def _is_lost_count(anomaly: Anomaly) -> bool:
    """Return whether both requests have stored the same number in a row. Two different numbers may be two states."""
    is_of_one_row = anomaly.aspect is not Aspect.DISTINCT_NUMBERS and anomaly.kind is not AnomalyKind.UNBALANCED
    return is_of_one_row and anomaly.value_kind is ValueKind.NUMBER and anomaly.is_repeated_value
