"""The oracle of all trials that repeat a request: their total effect must lie between one copy and two in sequence.

This is serializability (Papadimitriou, 1979), applied to whole requests, with the service's own serial runs as the
specification. An *anomaly* is a difference that no serial run explains. Each check selects its rules.

A difference that a sound service may cause too is *doubtful*, and gives only a note. That holds for a table that is
classified as a log, for a skipped number, and for a second job, which its worker may drop. The rows of upserts, of WITH
and of scripts cannot be counted, so those calls are not tested.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import StrEnum
from typing import Final

from msgspec.structs import replace

from raftchaos.common.records.record import Integer, Record
from raftchaos.proxy.results.calls import Call, CallKind, ValueKind
from raftchaos.scan.history.baseline import Baseline, UsualCounts, agreed
from raftchaos.scan.history.effects import Effects, normal_transactions
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.totals import Measure, Quantity, TotalEffect, WrittenValue
from raftchaos.scan.history.writes import is_job, resource_of, stored_writes
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.model.roles import Basis, Role
from raftchaos.scan.model.trials import ProcedureName

_DERIVED_KINDS: Final = (ValueKind.NUMBER, ValueKind.DOCUMENT)
"""The kinds of value that services compute from what they have read. Flags and texts are equal for other reasons."""


class AnomalyKind(StrEnum):
    """The way in which a total effect differs from the baseline."""

    DUPLICATE = "duplicate"
    """A quantity is larger than after the same number of copies in sequence."""
    MISSING = "missing"
    """A quantity is smaller than after a single copy, or a column has not got its usual value."""
    UNBALANCED = "unbalanced"
    """One quantity counts two copies, and another only one."""
    LOST_UPDATE = "lost_update"
    """Both copies have updated a column, and it holds the result of only one."""
    REPEATED_NUMBER = "repeated_number"
    """Two new rows have the same number, which differs in sequence."""
    OVERWRITTEN = "overwritten"
    """A column had got its usual final value, and then got another one."""


class Anomaly(Record, frozen=True, omit_defaults=True):
    """A difference between a total effect and the baseline. A column's values have no counts."""

    kind: AnomalyKind
    quantity: Quantity
    count: Integer | None = None
    expected_count: Integer | None = None
    is_doubtful: bool = False
    """Whether a sound service may cause it too, as with a log of attempts. It then gives only a note."""
    is_document: bool = False
    """Whether an update of an array or an object is lost. No increment can replace that."""


def certain(anomalies: Iterable[Anomaly]) -> list[Anomaly]:
    """Return the anomalies that are not doubtful."""
    return [anomaly for anomaly in anomalies if not anomaly.is_doubtful]


def doubted(anomalies: Iterable[Anomaly], is_doubtful: Callable[[Quantity], bool]) -> list[Anomaly]:
    """Return anomalies, of which those with the selected quantities have become doubtful."""
    return [replace(each, is_doubtful=each.is_doubtful or is_doubtful(each.quantity)) for each in anomalies]


class Comparison:
    """The total effect of a trial beside the baseline of its request."""

    def __init__(self, history: History, baseline: Baseline) -> None:
        self.history = history
        self.baseline = baseline
        # No write fails in a race, so none has an excuse for being absent.
        self._optional = set() if history.trial.procedure is ProcedureName.RACE else baseline.optional
        effects = Effects.of(history)
        self.total = TotalEffect(write for transaction in effects.committed for write in transaction.writes)
        unknown = TotalEffect(write for transaction in effects.unknown for write in transaction.writes)
        self._usual_counts = {
            quantity: usual for quantity, usual in baseline.counts().items() if quantity not in self.total.uncountable
        }
        self._columns = [column for column in baseline.columns() if not baseline.is_incidental(column)]
        tables = {quantity.table for quantity in (*self._usual_counts, *self._columns)}
        self.is_uncertain = any(quantity.table in tables for quantity in (*unknown.writes, *unknown.uncountable))
        """Whether the trace does not show what became of a write that counts."""
        own_data = (write.key for write in baseline.profile.effect if write.has_request_data)
        is_partly_hidden = baseline.once.has_unreadable_write or not baseline.foreign_writes.isdisjoint(own_data)
        self.is_complete = bool(tables) and not is_partly_hidden and not baseline.varying_quantities()
        """Whether the request has writes that can be compared, and none that cannot."""

    # ---- Quantities that add up

    def duplicates(self, copy_count: int) -> Iterator[Anomaly]:
        """Yield the quantities that exceed those of some number of copies in sequence."""
        for quantity, usual in self._usual_counts.items():
            count = self.total.counts[quantity]
            # Only a counter can fall too far, since no row can be deleted twice.
            sign = -1 if usual.once < 0 and quantity.measure is Measure.COUNTER else 1
            limit = max(0, sign * usual.once, sign * usual.after(copy_count))
            if sign * count > limit:
                yield Anomaly(AnomalyKind.DUPLICATE, quantity, count, sign * limit, self._may_repeat(quantity))
            elif count == usual.once and self._has_unusual_value(quantity, copy_count):
                yield Anomaly(AnomalyKind.DUPLICATE, quantity, is_doubtful=self._may_repeat(quantity))
        for column in self._columns:
            if self._is_applied_again(column, copy_count):
                yield Anomaly(AnomalyKind.DUPLICATE, column, is_doubtful=self.baseline.may_grow(column))

    def has_irregular_duplicate(self) -> bool:
        """Return whether a second copy adds to the request's data in some, but not all, of the serial runs and trial.

        Later work does not count, since it may have come after the scan had stopped watching.
        """
        effects = [*(run.twice for run in self.baseline.runs), self.total]
        for quantity, once in self.baseline.single_counts().items():
            if self._may_repeat(quantity) or self._follows_response(quantity):
                continue
            totals = [effect.counts[quantity] for effect in effects]
            if once in totals and any(abs(total) > abs(once) for total in totals):
                return True
        return False

    def has_stored_data(self, effect: TotalEffect) -> bool:
        """Return whether some writes include any of the request's own data in a database."""
        own = (each for each in (*self._usual_counts, *self._columns) if not self.baseline.is_incidental(each))
        return any(quantity in effect.writes and not quantity.is_outside for quantity in own)

    def missing(self) -> list[Anomaly]:
        """Return the parts of a single copy's effect that are not there, without the optional ones.

        Later work may be slow or lost for reasons of its own, so it is doubtful unless the trial aims at it.
        """
        anomalies = [
            Anomaly(AnomalyKind.MISSING, quantity, count, usual.once, self.baseline.is_incidental(quantity))
            for quantity, usual in self._usual_counts.items()
            if _falls_short(quantity, count := self.total.counts[quantity], usual)
        ]
        anomalies += [
            Anomaly(AnomalyKind.MISSING, column, is_doubtful=self._is_set_by_next_request(column))
            for column in self._columns
            if self._lacks_update(column)
        ]
        anomalies += [Anomaly(AnomalyKind.OVERWRITTEN, column) for column in self._columns if self._is_undone(column)]
        anomalies.sort(key=lambda anomaly: self.baseline.once.writes[anomaly.quantity][-1].id)
        if self.history.trial.procedure is ProcedureName.COMMIT_LATE:
            return anomalies
        anomalies = doubted(anomalies, self._follows_response)
        return [anomaly for anomaly in anomalies if anomaly.quantity not in self._optional]

    def missing_job_writes(self, held: Call, released_at: float) -> list[Anomaly]:
        """Return what has followed the job in only some serial runs, if a worker has looked for its data too early.

        A worker that sometimes overtakes the commit without any fault has no work on which all runs agree.
        """
        baseline = self.baseline
        trace = self.history.trace
        tables = {resource_of(call) for call in trace if call.id <= held.id and call.kind is CallKind.WRITE}
        early_calls = (call for call in trace if call.started_at < released_at and call.proxy == held.proxy)
        if not any(call.connection != held.connection and resource_of(call) in tables for call in early_calls):
            return []
        known_keys = baseline.foreign_writes.union(map(call_key, self.total.all_writes))
        writes = (each for run in baseline.runs for each in run.writes_after_jobs() if call_key(each) not in known_keys)
        absent = (each for each in writes if not baseline.classifier.classify(each, baseline.profile).role.may_be_lost)
        return [Anomaly(AnomalyKind.MISSING, quantity, 0, 1) for quantity in TotalEffect(absent).writes]

    def unbalanced(self) -> list[Anomaly]:
        """Return a quantity that was doubled and one that was not, if two copies in sequence double both."""
        doubled = []
        single = []
        for quantity, usual in self._usual_counts.items():
            is_left_out = quantity in self._optional or self.baseline.may_grow(quantity)
            if is_left_out or not usual.once or usual.twice != 2 * usual.once:
                continue
            if self.total.counts[quantity] == usual.twice:
                doubled.append(quantity)
            elif self.total.counts[quantity] == usual.once:
                single.append(quantity)
        if not doubled or not single:
            return []
        # Stored data matters most, and a call such as a charge matters more than a message.
        pair = [
            min(quantities, key=lambda quantity: (quantity.is_outside, quantity.measure is Measure.MESSAGES))
            for quantities in (doubled, single)
        ]
        # A row whose message or call has not followed may be the very record from which that is made up for.
        is_doubtful = any(quantity.is_outside for quantity in pair) or any(map(self.is_pending_record, doubled))
        is_doubtful = is_doubtful or self._follows_response(pair[1]) or all(map(self._may_count_attempts, doubled))
        return [
            Anomaly(AnomalyKind.UNBALANCED, each, self.total.counts[each], self._usual_counts[each].twice, is_doubtful)
            for each in pair
        ]

    def _may_count_attempts(self, quantity: Quantity) -> bool:
        """Return whether an increment returns its result, as that of a rate limit does."""
        write = self.baseline.first_write(quantity)
        is_increment = quantity.measure is Measure.COUNTER and self.total.counts[quantity] > 0
        return is_increment and any(change.returns_result for change in write.changes)

    def is_pending_record(self, quantity: Quantity) -> bool:
        """Return whether a request commits some rows and updates them later, so that they can show a failed attempt."""
        transactions = (TotalEffect(each.writes) for each in normal_transactions(self.baseline.profile))
        is_inserted = False
        for effect in transactions if quantity.measure is Measure.ROWS else ():
            if is_inserted and any(effect.updates(other) for other in effect.writes if other.table == quantity.table):
                return True
            is_inserted = is_inserted or quantity in effect.counts
        return False

    def is_unused_row(self, anomaly: Anomaly) -> bool:
        """Return whether a failed copy has left only a row that prepares the work, as an address prepares an order.

        No request uses its table, and a later row is not duplicated. That one is the result of the request if reading
        requests show it, or if the check that refuses a second copy lies between the two.
        """
        baseline = self.baseline
        rows = anomaly.quantity
        failures = [copy.outcome.status for copy in self.history.copies if not copy.outcome.is_good]
        is_surplus = anomaly.kind is AnomalyKind.DUPLICATE and rows.measure is Measure.ROWS and bool(failures)
        write = baseline.usual_write(rows)
        if not is_surplus or write is None or baseline.classifier.classify_table(rows.name).basis is not Basis.GUESS:
            return False
        calls = [call for call in baseline.profile.last_calls if call.id > write.id]
        is_refused = baseline.second_status in failures
        checks = [call.id for call in calls if is_refused and call_key(call) in baseline.runs[-1].second_reads]
        later = TotalEffect(stored_writes(calls))
        return any(
            other.name in baseline.classifier.shown_tables or any(check < later.writes[other][0].id for check in checks)
            for other, count in later.counts.items()
            if other.measure is Measure.ROWS and other != rows and self.total.counts[other] == count > 0
        )

    def is_expected_again(self, quantity: Quantity) -> bool:
        """Return whether even a careful service repeats a write when its request is retried."""
        if quantity.measure is not Measure.MESSAGES:
            is_best_effort = quantity in self.baseline.optional and quantity.measure is Measure.COUNTER
            return is_best_effort or self.is_pending_record(quantity)
        # A message about committed data is delivered at least once: sending it and recording that are two steps.
        message = self.total.writes[quantity][0]
        earlier_calls = (call for call in self.history.trace if call.id < message.id)
        is_unconfirmed = message.proxy == self.history.trial.dependency
        return is_unconfirmed or self.has_stored_data(TotalEffect(stored_writes(earlier_calls)))

    def _follows_response(self, quantity: Quantity) -> bool:
        return call_key(self.baseline.once.writes[quantity][-1]) in LaterWork.of(self.baseline.profile).writes

    def _may_repeat(self, quantity: Quantity) -> bool:
        write = self.baseline.first_write(quantity)
        if is_job(write):  # Its queue or its worker may drop a duplicate. If not, the worker's own writes show that.
            return True
        unusual = (other for other in self.total.writes if other not in self.baseline.runs[-1].twice.writes)
        may_be_undone = quantity.is_outside and any(other.dependency == quantity.dependency for other in unusual)
        return may_be_undone or self._may_be_reversal(quantity) or self.baseline.may_grow(quantity)

    def _may_be_reversal(self, quantity: Quantity) -> bool:
        """Return whether a failed copy has gone on to write, as to reverse an entry of a ledger, or to apologize."""
        history = self.history
        if quantity.measure not in (Measure.ROWS, Measure.MESSAGES) or history.hold or len(history.copies) == 1:
            return False
        own_writes = (
            each for each in self.total.writes.get(quantity, ()) if each.started_at < history.copies[1].sent_at
        )
        return not history.outcome.is_good and any(write.id > history.affected_calls[0].id for write in own_writes)

    # ---- Values

    def _is_applied_again(self, column: Quantity, copy_count: int) -> bool:
        """Return whether a number that the service computes, such as a balance, has changed more than it may."""
        updates = self.total.updates(column)
        is_number = bool(updates) and updates[-1].kind is ValueKind.NUMBER
        if not is_number or self.baseline.role_of(column) is Role.ARBITRARY_NUMBER:
            return False
        usual = agreed(
            UsualCounts(_count_distinct(run.once.updates(column)), _count_distinct(run.twice.updates(column)))
            for run in self.baseline.runs
        )
        if usual is None or not usual.once:
            return False
        same_row = [value for value in updates if value.row_digest == updates[-1].row_digest]
        if usual.after(copy_count) != usual.once or self._ends_as_usual(column):
            return False
        is_single_change = len(self.history.copies) == 1 and self._has_unusual_value(column, copy_count)
        return is_single_change or _count_distinct(same_row) > usual.once

    def _ends_as_usual(self, column: Quantity) -> bool:
        """Return whether a column's last value is its first or its usual one, as after a change that was undone."""
        *earlier, last = self.total.updates(column)
        return last.digest in (value.digest for value in (*earlier, *self.baseline.once.updates(column)[-1:]))

    def _has_unusual_value(self, quantity: Quantity, copy_count: int) -> bool:
        """Return whether a single copy has written another value than all others do."""
        usual = agreed(frozenset(value.digest for value in run.once.values(quantity)) for run in self.baseline.runs)
        values = self.total.values(quantity)
        return copy_count == 1 and usual is not None and any(value.digest not in usual for value in values)

    def _lacks_update(self, column: Quantity) -> bool:
        if not all(run.once.updates(column) for run in self.baseline.runs):
            return False
        values = self.total.values(column)
        final = agreed(run.once.updates(column)[-1].digest for run in self.baseline.runs)
        if final is not None and self.baseline.once.updates(column)[-1].kind is ValueKind.CONSTANT:
            return all(value.digest != final for value in values)
        # A retry may insert a row in its final state, where a single copy updates one.
        usual_inserts = sum(value.is_new_row for value in self.baseline.once.values(column))
        return not self.total.updates(column) and len(values) <= usual_inserts

    def _is_set_by_next_request(self, column: Quantity) -> bool:
        """Return whether all runs set the same row without reading it, as with the position of a stream."""
        last_updates = [run.once.updates(column)[-1] for run in self.baseline.runs]
        reads = (call for call in self.baseline.profile.last_calls if call.kind is CallKind.READ)
        is_shared = bool(agreed(update.row_digest for update in last_updates))
        is_progress = last_updates[0].kind is not ValueKind.CONSTANT
        return is_shared and is_progress and resource_of(last_updates[0].write) not in map(resource_of, reads)

    def _is_undone(self, column: Quantity) -> bool:
        """Return whether a row has got the state in which all serial runs leave it, and then another one."""
        effects = (effect for run in self.baseline.runs for effect in (run.once, run.twice))
        final = agreed(effect.values(column)[-1].digest for effect in effects)
        updates = self.total.updates(column)
        return _is_replaced(final, updates) and updates[-1].kind is ValueKind.CONSTANT

    def conflicting_values(self, held: Call, released_at: float) -> Iterator[Anomaly]:
        """Yield the columns to which the two copies of a race have written values that do not fit together."""
        yield from (Anomaly(AnomalyKind.OVERWRITTEN, column) for column in self._columns if self._is_undone(column))
        for column in self.baseline.columns():
            values = _decisive_values(self.total, column)
            serial = [_decisive_values(run.twice, column) for run in self.baseline.runs]
            final = agreed(run[-1].digest for run in serial)
            if any(len(run) != len(values) for run in serial) or values[-1].digest == final:
                continue
            last = values[-1]
            is_derived = last.kind in _DERIVED_KINDS
            # After a fresh read, both copies may rightly have computed the same total.
            is_stale = final is not None or (is_derived and not self._has_read_since(held, released_at, last.write))
            is_repeated = is_stale and all(_count_distinct(values) < _count_distinct(run) for run in serial)
            is_doubtful = not is_derived or self.baseline.is_incidental(column) or self._follows_response(column)
            is_doubtful = is_doubtful or self.baseline.role_of(column) is Role.QUEUE
            if not last.is_new_row and (is_repeated or (is_derived and _is_replaced(final, values))):
                is_document = last.kind is ValueKind.DOCUMENT
                yield Anomaly(AnomalyKind.LOST_UPDATE, column, is_doubtful=is_doubtful, is_document=is_document)
            elif is_repeated and last.kind is ValueKind.NUMBER:
                yield Anomaly(AnomalyKind.REPEATED_NUMBER, column, is_doubtful=is_doubtful)

    def _has_read_since(self, held: Call, released_at: float, write: Call) -> bool:
        later_calls = (call for call in self.history.trace if released_at <= call.started_at < write.started_at)
        return any(call.kind is CallKind.READ and call.proxy == write.proxy for call in (held, *later_calls))


def _falls_short(quantity: Quantity, count: int, usual: UsualCounts) -> bool:
    if quantity.measure is Measure.COUNTER and not any(usual):  # A transfer has lost one of its halves.
        return count < 0
    return count < min(usual) if usual.once >= 0 else max(usual) < count <= 0


def _decisive_values(effect: TotalEffect, column: Quantity) -> list[WrittenValue]:
    """Return the updates of a column or, without any, its values in new rows."""
    return effect.updates(column) or effect.values(column)


def _is_replaced(digest: str | None, updates: Sequence[WrittenValue]) -> bool:
    """Return whether the row of the last update has got a value earlier, and now has another."""
    same_row = [value.digest for value in updates if value.row_digest and value.row_digest == updates[-1].row_digest]
    return digest in same_row and same_row[-1] != digest


def _count_distinct(values: Sequence[WrittenValue]) -> int:
    return len({value.digest for value in values})
