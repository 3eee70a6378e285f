"""The parts that all checks of several requests share: their evidence, their weaknesses and their notes."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from raftchaos.common.records.record import Finite, Text
from raftchaos.proxy.results.calls import Call, CallProtocol, ValueKind, WriteOperation
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Weakness
from raftchaos.scan.history.classifier import Classifier
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import Blocked, History
from raftchaos.scan.history.row_effects import rows_show
from raftchaos.scan.history.sequences import CounterKind, numbers_in, updates_before_inserts
from raftchaos.scan.history.serializability.anomalies import Anomaly, AnomalyKind, certain
from raftchaos.scan.history.serializability.baselines import Baseline, CopyBaseline
from raftchaos.scan.history.serializability.comparison import UNFINISHED_KINDS, Comparison, CopyComparison
from raftchaos.scan.history.serializability.runs import Run
from raftchaos.scan.history.totals import Measure, Quantity, TotalEffect
from raftchaos.scan.history.writes import is_deletion, is_job, stored_writes
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import Gap, GapKind, NotTested
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import RequestProfile, call_key
from raftchaos.scan.model.roles import Basis, Role
from raftchaos.scan.model.rows import CellKind
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Damage, Dependency, Description, Finding, severity_rank

_CATCH_UP_SECONDS: Final = 3.0
"""How long a reproduction waits for background work to complete what a request has left unfinished."""
_DOUBTFUL_DIFFERENCE: Final = "may_be_harmless_difference"
_TOLERATED_DIFFERENCE: Final = "tolerated_difference"

UNKNOWN_RESULT: Final = NotTested(
    "unknown_result",
    "the service stopped waiting for a write, so only `--verify` can tell what that has stored",
    GapKind.UNTESTED,
    needs_verification=True,
)

REPAIRED_LATER: Final = NotTested(
    "repaired_later",
    "the request left its data incomplete or doubled, but a later step of the flow repaired that",
    GapKind.NOTE,
    remedy="Make sure that nothing uses the data until then",
)
MAY_BE_BALANCE: Final = NotTested(
    "may_be_balance",
    "a number that the request copies to a new row changed once too often, which is harmless for a counter but not "
    "for a balance",
    GapKind.SUSPICIOUS,
    remedy="Change a balance in the transaction that adds its row, and only once",
)
NOTHING_STORED: Final = NotTested(
    "nothing_stored",
    "the request succeeded, although its failed call left none of its data stored",
    GapKind.SUSPICIOUS,
    symptom_of=check_names.SWALLOWED_ERROR,
    remedy="Let it fail, unless those writes are optional",
)


class Anomalies(Evidence, frozen=True, kw_only=True, tag="anomalies"):
    """The differences between a trial and its serial runs. With none, only the responses differ."""

    anomalies: tuple[Anomaly, ...]
    outcomes: tuple[Outcome, ...]
    """The outcome of each request, in the order in which they were sent."""
    serial_outcomes: tuple[tuple[Outcome, ...], ...]
    """The outcomes for each serial order of two requests, beginning with the order in which the trial started them."""
    fault_type: Text | None
    watched_seconds: Finite
    """How long the scan has waited for missing work."""
    stale_operation: WriteOperation | None = None
    """The operation that a race's request performs on the table which both copies read before either changed it."""
    is_stale_total: bool = False
    """Whether the stale read, or one on which a request of a pair has relied, counts or adds up the table's rows."""
    is_recount: bool = False
    """Whether the request computes the damaged number from a total of other rows."""
    rejected_call: Text | None = None
    """The write or the commit that a database has rejected in a race."""
    is_lost_edit: bool = False
    """Whether both copies of a race have met a precondition that only one may meet."""
    locked_table: Text | None = None
    """The table for which both copies of a race have waited, within a trigger or a procedure."""
    is_simultaneous: bool = False
    """Whether the requests of a race were sent at once, because a held call had blocked the second."""
    is_in_event_loop: bool = False
    """Whether they have then met within the service's only event loop, which runs SQLite itself."""
    pair: tuple[Text, Text] | None = None
    """The names of a pair's held request and of its other request, or None for a race of copies."""
    database: Text | None = None
    """The dependency of the read on which the held request of a pair has relied. The held call may go to another."""
    protocol: CallProtocol | None = None
    """The protocol of `database`."""


def repetition_check(
    *,
    name: str,
    summary: str,
    planner: repetitions.Planner,
    judge: Callable[[CopyComparison, Knowledge], Judgment],
    describe: Callable[[Finding, Dependency], Description],
    takes_effect_once: bool = False,
) -> Check:
    """Return a check of copies that judges only its own trials, and only those whose total effect is known.

    Args:
        takes_effect_once: Whether all copies together may do only as much as one.
    """

    def judge_history(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
        if history.trial.only_for != name:
            return None
        if history.gap is not None:
            return history.gap
        if history.recovery.exit_code is not None:
            return Gap.SERVICE_EXITED
        if history.outcome.kind is OutcomeKind.NO_RESPONSE:
            return Gap.NO_OUTCOME
        comparison = Comparison(history, knowledge.baselines[profile.name], takes_effect_once=takes_effect_once)
        if comparison.is_uncertain:
            return UNKNOWN_RESULT
        judgment = judge(comparison, knowledge)
        # A replay ignores tolerated differences. They cannot be the replayed finding, and some, such as a log of
        # attempts, remain after any fix.
        is_tolerated = isinstance(judgment, NotTested) and judgment.code in (_TOLERATED_DIFFERENCE, REPAIRED_LATER.code)
        if knowledge.is_replay and is_tolerated:
            judgment = None
        return judgment or (None if _is_complete(comparison) else repetitions.UNREADABLE_WRITE)

    return Check(
        name=name,
        summary=summary,
        plan=partial(repetitions.plan_for, planner),
        judge=judge_history,
        describe=describe,
        needs_exploration=False,
        compares_requests=True,
        spans_dependencies=True,
        applies_to_sqlite=True,
    )


def _is_complete(comparison: CopyComparison) -> bool:
    """Return whether the request has writes that can be compared, and none that cannot."""
    baseline = comparison.baseline
    profile = baseline.profile
    if not comparison.tables or comparison.has_uncompared_update:
        return False
    trial = comparison.history.trial
    if trial.locked_table is not None:
        locked_rows = Quantity(Measure.ROWS, trial.dependency, trial.locked_table)
        if not comparison.has_counted_rows(locked_rows) and not comparison.role_of(locked_rows).is_incidental:
            return False
    for write in baseline.once.all_writes:
        # The plan already has a gap for a write whose rows are never read.
        is_needed = TotalEffect([write]).has_unreadable_write or rows_show(write, profile)
        if is_needed and repetitions.needs_rows(profile, write) and not _has_rows_of(write, comparison):
            return False
    for usual in profile.effect:
        namesakes = [call for call in profile.last_calls if call_key(call) == usual.key]
        if usual.has_request_data and all(map(baseline.is_foreign, namesakes)):
            return False
    later_writes = LaterWork.with_quick_jobs(profile).writes
    for quantity, write in baseline.own_writes().items():
        is_counted = quantity.measure is Measure.ROWS and comparison.has_counted_rows(quantity)
        if is_counted or not baseline.varies(quantity):
            continue
        if call_key(write) not in later_writes and not baseline.may_grow(quantity, write):
            return False
    return True


def _has_rows_of(write: Call, comparison: CopyComparison) -> bool:
    """Return whether a trial and its serial runs have the rows that a write may change, and agree on their number."""
    if not all(run.rows.shows(write) for run in comparison.baseline.single_runs):
        return False
    tables = [(write.proxy, table) for table in write.tables_written]
    tables = tables or [quantity.table for quantity in comparison.writes if quantity.dependency == write.proxy]
    counts = [Quantity(Measure.ROWS, *table) for table in tables]
    return all(comparison.has_counted_rows(rows) or comparison.role_of(rows).is_incidental for rows in counts)


def lacks_all_data(comparison: CopyComparison) -> bool:
    """Return whether a trial has stored none of the request's own data, although every serial run does."""
    is_usually_stored = all(comparison.has_stored_data(run.effect) for run in comparison.baseline.single_runs)
    return is_usually_stored and not comparison.has_stored_data(comparison.run.effect)


# ---- Notes


def note_on(comparison: Comparison[Baseline], anomalies: Sequence[Anomaly]) -> NotTested | None:
    """Return the note or the suspicion that doubtful anomalies get in place of a finding, or None without any."""
    if not anomalies:
        return None
    anomalies = [anomaly for anomaly in anomalies if not comparison.is_repaired(anomaly)]
    if not anomalies:
        return REPAIRED_LATER
    if any(_may_be_doubled_balance(anomaly, comparison) for anomaly in anomalies):
        return MAY_BE_BALANCE
    undecided = [anomaly for anomaly in anomalies if not _is_tolerated(anomaly, comparison)]
    name = (undecided or anomalies)[0].quantity.name
    return NotTested(
        _DOUBTFUL_DIFFERENCE if undecided else _TOLERATED_DIFFERENCE,
        f"the writes of `{name.replace('`', '')}` differed from two requests in sequence, "
        "which may be intended, as for a log, a skipped number or an unfinished attempt",
        GapKind.NOTE,
        remedy="Make sure that it is",
    )


def _may_be_doubled_balance(anomaly: Anomaly, comparison: Comparison[Baseline]) -> bool:
    """Return whether a column of data has made a further step, and is not known to be a sequence."""
    is_surplus = anomaly.kind in (AnomalyKind.DUPLICATE, AnomalyKind.UNBALANCED)
    is_undecided = comparison.baseline.counter_kind(anomaly.quantity) is CounterKind.UNDECIDED
    return is_surplus and is_undecided and not comparison.may_grow(anomaly.quantity)


def _is_tolerated(anomaly: Anomaly, comparison: Comparison[Baseline]) -> bool:
    """Return whether an anomaly of copies is harmless, such as an extra log row or a write that any retry repeats."""
    quantity = anomaly.quantity
    if not comparison.run.is_of_copies:
        return False
    if anomaly.kind is AnomalyKind.UNBALANCED:  # An outside write may lag behind, but a charge must not be doubled.
        unbalanced = comparison.unbalanced()
        doubled = unbalanced[0].quantity
        single = next(other.quantity for other in unbalanced if other.matched_order == 0)
        return (doubled.is_outside or single.is_outside) and doubled.measure is not Measure.CALLS
    if anomaly.kind is AnomalyKind.DUPLICATE:
        if is_job(comparison.writes[quantity]) or comparison.may_grow(quantity):
            return True
        is_resent = len(comparison.history.copies) > 1 and comparison.history.hold is None
        return is_resent and is_expected_again(quantity, comparison)
    return comparison.role_of(quantity).is_incidental


def is_expected_again(quantity: Quantity, comparison: Comparison[Baseline]) -> bool:
    """Return whether even a careful service repeats a write when its request is retried."""
    if quantity.measure is not Measure.MESSAGES:
        is_best_effort = quantity in comparison.baseline.optional and quantity.measure is Measure.COUNTER
        return is_best_effort or comparison.baseline.is_pending_record(quantity)
    # A message about committed data is delivered at least once: sending it and recording that are two steps.
    message = comparison.run.effect.writes[quantity][0]
    earlier_calls = (call for call in comparison.history.trace if call.id < message.id)
    is_unconfirmed = message.proxy == comparison.history.trial.dependency
    return is_unconfirmed or comparison.has_stored_data(TotalEffect(stored_writes(earlier_calls)))


# ---- Weaknesses


def evidence_of(
    comparison: Comparison[Baseline], anomalies: Sequence[Anomaly], watched_seconds: float = 0.0
) -> Anomalies:
    """Return the evidence of some anomalies of a trial."""
    orders = comparison.baseline.all_orders(comparison.run)
    hold = comparison.history.hold
    return Anomalies(
        anomalies=tuple(anomalies),
        outcomes=tuple(comparison.run.outcomes),
        serial_outcomes=tuple(tuple(order[-1].outcomes) for order in orders),
        fault_type=next((fault.type for fault in comparison.history.trial.faults), None),
        watched_seconds=watched_seconds,
        locked_table=comparison.history.trial.locked_table,
        is_simultaneous=comparison.history.is_simultaneous,
        is_in_event_loop=hold is not None and hold.blocked is Blocked.EVENT_LOOP,
    )


def weakness_of(
    comparison: CopyComparison,
    anomalies: Sequence[Anomaly],
    max_severity: Severity = harms.DATA_LOST,
    grace_seconds: float = 0.0,
) -> Weakness:
    """Return a weakness for the most severe certain anomaly, whose severity is at most `max_severity`.

    If no anomaly is certain, the weakness has `max_severity` and names no call.
    """
    anomalies = sorted(certain(anomalies), key=lambda anomaly: severity_rank(severity_of(anomaly, comparison)))
    if any(anomaly.kind in UNFINISHED_KINDS for anomaly in anomalies):
        grace_seconds = grace_seconds or _CATCH_UP_SECONDS
    severity = max_severity
    call = None
    if anomalies:
        severity = max(max_severity, severity_of(anomalies[0], comparison), key=severity_rank)
        call = comparison.baseline.usual_write(anomalies[0].quantity)
    evidence = evidence_of(comparison, anomalies, grace_seconds)
    damage = Damage(tuple(dict.fromkeys(anomaly.quantity.name for anomaly in anomalies)))
    return Weakness(
        severity,
        evidence,
        comparison.baseline.action,
        grace_seconds,
        call=call,
        damage=damage,
        rows=comparison.row_evidence(anomalies),
    )


def weakness_of_uneven_work(comparison: CopyComparison, anomalies: Sequence[Anomaly]) -> Weakness:
    """Return the weakness of copies that have done only a part of their work twice, or have left a part out.

    That shows no data to be wrong, unless an amount is among what was doubled, as with a refund or a balance.
    """
    has_doubled_amount = any(_is_doubled_amount(anomaly, comparison) for anomaly in certain(anomalies))
    return weakness_of(comparison, anomalies, harms.DATA_DOUBLED if has_doubled_amount else harms.WORK_UNEVEN)


def _is_doubled_amount(anomaly: Anomaly, comparison: CopyComparison) -> bool:
    """Return whether both copies have changed a number of a user's data, or have each added a row with one."""
    quantity = anomaly.quantity
    is_doubled = anomaly.kind is AnomalyKind.UNBALANCED and anomaly.matched_order != 0
    if not is_doubled or comparison.role_of(quantity) is not Role.DATA:
        return False
    if quantity.measure is not Measure.ROWS:
        return quantity.measure is Measure.COUNTER or anomaly.value_kind is ValueKind.NUMBER
    classifier = comparison.baseline.classifier
    columns = _new_number_columns(quantity, comparison.baseline.single_runs[-1])
    return any(classifier.classify_column(quantity.name, column).role is Role.DATA for column in columns)


def _new_number_columns(rows: Quantity, run: Run) -> list[str]:
    """Return the numeric columns of the rows that a run has inserted.

    The rows that were read are preferred, because a statement does not tell a quantity from a foreign key.
    """
    if new_rows := run.rows.rows_of(rows.table, WriteOperation.INSERT):
        return [cell.column for cell in new_rows[0].cells if cell.after.kind is CellKind.NUMBER]
    changes = (change for write in run.effect.writes.get(rows, ()) for change in write.changes)
    assignments = (assignment for change in changes if change.table == rows.name for assignment in change.assignments)
    return [assignment.column for assignment in assignments if assignment.kind is ValueKind.NUMBER]


def severity_of(anomaly: Anomaly, comparison: Comparison[Baseline]) -> Severity:
    """Return the severity of a certain anomaly, which follows from what its quantity is for."""
    if comparison.role_of(anomaly.quantity) is Role.HISTORY:
        return harms.RECORD_WRONG
    if isinstance(comparison.baseline, CopyBaseline) and _is_unused_row(anomaly, comparison.run, comparison.baseline):
        return harms.UNUSED_ROW
    if _is_spare_row(anomaly, comparison):
        return harms.WORK_UNEVEN
    return harms.SIDE_EFFECT_WRONG if anomaly.quantity.measure is Measure.MESSAGES else harms.DATA_CONTRADICTORY


def _is_spare_row(anomaly: Anomaly, comparison: Comparison[Baseline]) -> bool:
    """Return whether a race has added a row that no request uses, and that has no amount.

    A routine may add a token to sync with, and a deletion a task to clean up. Two successes where a sequence refuses
    one show that the row matters.
    """
    rows = anomaly.quantity
    run = comparison.run
    classifier = comparison.baseline.classifier
    is_surplus = anomaly.kind is AnomalyKind.DUPLICATE and rows.measure is Measure.ROWS
    if not is_surplus or not run.is_race or classifier.classify_table(rows.name).basis is not Basis.GUESS:
        return False
    if all(serial.statuses != run.statuses for serial in comparison.baseline.serial_runs):
        return False
    if (insert := run.effect.last_write(rows, WriteOperation.INSERT)) is not None:
        return _is_tombstone(insert, run.effect.all_writes, classifier)
    is_named = any(rows.name in write.tables_written for write in run.effect.all_writes)
    return anomaly.is_only_in_rows and not is_named and not _new_number_columns(rows, run)


def _is_tombstone(insert: Call, writes: Sequence[Call], classifier: Classifier) -> bool:
    """Return whether a new row has the ID of a deleted one, and no other number than an ID of its own.

    A document and the result of a subquery may hold an amount that the trace does not show.
    """
    kinds = {assignment.kind for change in insert.changes for assignment in change.assignments}
    if kinds & {ValueKind.DOCUMENT, ValueKind.COMPUTED}:
        return False
    deleted_ids = {condition.digest for write in filter(is_deletion, writes) for condition in write.conditions}
    numbers = list(numbers_in(insert).values())
    deleted_count = len(deleted_ids.intersection(numbers))  # An amount may happen to equal such an ID.
    previous_updates = (update for update, write in updates_before_inserts(writes) if write is insert)
    has_own_id = any(numbers_in(update).keys() & classifier.id_counters for update in previous_updates)
    return deleted_count > 0 and len(numbers) - deleted_count <= (1 if has_own_id else 0)


def _is_unused_row(anomaly: Anomaly, run: Run, baseline: CopyBaseline) -> bool:
    """Return whether a failed copy has left only a row that prepares the work, as an address prepares an order.

    No request uses its table, and a later row is not duplicated. That one is the result of the request if reading
    requests show it, or if the check that refuses a second copy lies between the two.
    """
    rows = anomaly.quantity
    failed_statuses = [outcome.status for outcome in run.outcomes if not outcome.is_good]
    is_surplus = anomaly.kind is AnomalyKind.DUPLICATE and rows.measure is Measure.ROWS and bool(failed_statuses)
    write = baseline.usual_write(rows)
    if not is_surplus or write is None or baseline.classifier.classify_table(rows.name).basis is not Basis.GUESS:
        return False
    later_calls = [call for call in baseline.profile.last_calls if call.id > write.id]
    check_keys = baseline.second_reads if baseline.second_status in failed_statuses else set()
    checks = [call for call in later_calls if call_key(call) in check_keys]
    later_effect = TotalEffect(stored_writes(later_calls))
    for other, count in later_effect.counts.items():
        if other.measure is not Measure.ROWS or other == rows or count <= 0 or run.effect.counts[other] != count:
            continue
        follows_check = any(check.id < later_effect.writes[other][0].id for check in checks)
        if follows_check or other.name in baseline.classifier.shown_tables:
            return True
    return False
