"""Compares the rows that a run has left with those of each order. Only what all runs of an order agree on counts.

| quantity | what is compared | what is compared if that varies |
|---|---|---|
| a table | its new rows, less the deleted ones | |
| a column in updated rows | the changes of its numbers, or its final values | the number of those rows |
| a column in new rows | its values | how many are empty, or how many numbers differ |

A number matches if either its change or its final value does, since a request may add to it or set it. The properties
on the right are too coarse to show that two effects are equal.
"""

from collections.abc import Sequence
from enum import Enum, auto
from typing import Final

from msgspec.structs import replace

from raftchaos.proxy.results.calls import ValueKind, WriteOperation
from raftchaos.scan.history.row_effects import RowEffect
from raftchaos.scan.history.serializability.anomalies import (
    Anomaly,
    AnomalyKind,
    Aspect,
    ChangeDifference,
    CountDifference,
    RowDifference,
    ValueDifference,
)
from raftchaos.scan.history.serializability.counts import compare_with_counts
from raftchaos.scan.history.serializability.runs import Run, agreed
from raftchaos.scan.history.totals import Measure, Quantity
from raftchaos.scan.model.rows import Cell, CellKind

_DIGITS: Final = 6
"""The changes of numbers are rounded to so many places, since a floating-point sum depends on its start."""
_MAX_SHOWN_VALUES: Final = 10

RowOrder = Sequence[RowEffect]
"""The rows of each serial run of one order."""


class _Match(Enum):
    """The result of a comparison with one order that has found no difference."""

    EQUAL = auto()
    UNKNOWN = auto()


class ReadingComparison:
    """The rows of one run beside those of its orders.

    Args:
        orders: Those that the run may match. For copies, that of a single copy comes first.
    """

    def __init__(self, run: Run, orders: Sequence[RowOrder]) -> None:
        self._run = run
        self._actual = run.rows
        self._orders = orders
        self._serial_effects = [effect for order in orders for effect in order]

    def is_read(self, quantity: Quantity) -> bool:
        """Return whether the run and all serial runs have the table of a quantity, at least with its newest rows."""
        effects = (self._actual, *self._serial_effects)
        is_stored = not quantity.is_outside and bool(self._orders)
        return is_stored and all(effect.has_table(quantity.table) for effect in effects)

    def matching_orders(self, quantity: Quantity) -> list[int]:
        """Return the indexes of the orders whose rows are proven to equal those of the run in one quantity.

        That takes whole tables. An order that has changed nothing in the table proves nothing either, since the service
        may use one of that name in another schema.
        """
        table = quantity.table
        is_whole = all(effect.has_whole_table(table) for effect in (self._actual, *self._serial_effects))
        if not is_whole or quantity.is_outside:
            return []
        indexes = []
        for index, order in enumerate(self._orders):
            if all(effect.rows_of(table) for effect in order) and self._is_equal(quantity, order):
                indexes.append(index)
        return indexes

    def _is_equal(self, quantity: Quantity, order: RowOrder) -> bool:
        if quantity.measure is Measure.ROWS:
            # The sum alone would hide a duplicate in a table that drops its oldest row for each new one.
            return agreed((self._actual, *order), lambda effect: _count_new_and_deleted(effect, quantity)) is not None
        matches = (self._match_updates(quantity, order), self._match_new_values(quantity, order))
        return all(match is _Match.EQUAL for match in matches)

    def has_same_updates(self, column: Quantity) -> bool:
        """Return whether a column is proven to have changed as in some order, whatever it holds in new rows."""
        return any(self._match_updates(column, order) is _Match.EQUAL for order in self._orders)

    def difference_from_last_order(self, column: Quantity) -> RowDifference | None:
        """Return how the updates of a column differ from those of the last order, or None if that is not known."""
        match = self._match_updates(column, self._orders[-1])
        return None if isinstance(match, _Match) else match

    def has_uncompared_update(self, column: Quantity) -> bool:
        """Return whether the serial runs update a number or a document, and the run cannot be compared in that."""
        updates = (update for effect in self._serial_effects for update in effect.updates(column))
        if not any(update.after.kind.may_build_on_old_value for update in updates):
            return False
        return not self.is_read(column) or any(
            self._match_updates(column, order) is _Match.UNKNOWN for order in self._orders
        )

    def anomaly(self, quantity: Quantity) -> Anomaly | None:
        """Return how the rows differ from all orders, or from all but one, or None if they are not known to."""
        if not self.is_read(quantity):
            return None
        if quantity.measure is Measure.ROWS:
            return self._count_anomaly(quantity)
        effects = (self._actual, *self._serial_effects)
        is_updated = any(effect.cells(quantity, WriteOperation.UPDATE) for effect in effects)
        anomaly = self._update_anomaly(quantity) if is_updated else None
        if anomaly is not None and _is_larger_step(anomaly) and self._may_follow_sequence(quantity):
            return self._new_value_anomaly(quantity) or replace(anomaly, is_doubtful=True)
        return anomaly or self._new_value_anomaly(quantity)

    def _may_follow_sequence(self, column: Quantity) -> bool:
        """Return whether a number repeats a new key, as the position of the newest event does, and so may have gaps.

        That is never certain: in a new database, a count of rows equals their newest ID too. A number that ends the
        same in each run of an order comes from no sequence.
        """
        for order in self._orders:
            if agreed(order, lambda effect: _sorted([update.after for update in effect.updates(column)])) is not None:
                return False
        return all(effect.follows_key(column) for effect in (self._actual, *self._serial_effects))

    # ---- The number of rows

    def has_usual_count(self, rows: Quantity) -> bool:
        """Return whether a table was read, and the runs of each order agree on the number of its rows."""
        return self.is_read(rows) and all(self._usual_count(rows, order) is not None for order in self._orders)

    def _usual_count(self, rows: Quantity, order: RowOrder) -> int | None:
        return agreed(order, lambda effect: effect.count(rows.table))

    def _count_anomaly(self, rows: Quantity) -> Anomaly | None:
        if not self.has_usual_count(rows):
            return None
        count = self._actual.count(rows.table)
        usual_counts = [order[0].count(rows.table) for order in self._orders]
        anomaly = compare_with_counts(rows, count, usual_counts, self._run)
        if anomaly is None or anomaly.matched_order == 0:
            return anomaly
        return replace(anomaly, difference=CountDifference(rows, Aspect.COUNT, anomaly.expected_count or 0, count))

    # ---- Updated rows

    def _match_updates(self, column: Quantity, order: RowOrder) -> _Match | RowDifference:
        def changes_in(effect: RowEffect) -> tuple[float, ...] | None:
            return number_changes(effect, column)

        def values_in(effect: RowEffect) -> tuple[Cell, ...]:
            return _sorted([update.after for update in effect.updates(column)])

        changes = changes_in(self._actual)
        values = values_in(self._actual)
        usual_changes = agreed(order, changes_in)
        usual_values = agreed(order, values_in)
        if values == usual_values or (changes is not None and changes == usual_changes):
            has_new_time = any(effect.has_new_time(column) for effect in (self._actual, *order))
            return _Match.UNKNOWN if has_new_time else _Match.EQUAL
        if changes is not None and usual_changes is not None:
            return ChangeDifference(column, usual_changes[:_MAX_SHOWN_VALUES], changes[:_MAX_SHOWN_VALUES])
        if usual_values is not None:
            return self._value_difference(column, Aspect.FINAL_VALUE, order[0], usual_values, values)
        usual_count = agreed(order, lambda effect: len(effect.updates(column)))
        if usual_count is None or usual_count == len(values):
            return _Match.UNKNOWN
        return CountDifference(column, Aspect.UPDATED_ROWS, usual_count, len(values))

    def _update_anomaly(self, column: Quantity) -> Anomaly | None:
        matches = [self._match_updates(column, order) for order in self._orders]
        differences = [match for match in matches if not isinstance(match, _Match)]
        if not differences:
            return None
        changes = [difference for difference in differences if isinstance(difference, ChangeDifference)]
        if len(differences) < len(matches):
            return self._change_of_one_order(changes[0], matches) if changes and _Match.EQUAL in matches else None
        if len(changes) == len(matches):
            return self._change_anomaly(changes)
        difference = differences[0]
        if not self._actual.updates(column):
            return Anomaly(AnomalyKind.MISSING, column, Aspect.FINAL_VALUE, difference=difference)
        if isinstance(difference, CountDifference) and difference.actual < difference.expected:
            return Anomaly(AnomalyKind.MISSING, column, Aspect.FINAL_VALUE, difference=difference)
        return Anomaly(
            AnomalyKind.WRONG_VALUE, column, Aspect.FINAL_VALUE, value_kind=ValueKind.COMPUTED, difference=difference
        )

    def _change_of_one_order(
        self, difference: ChangeDifference, matches: Sequence[_Match | RowDifference]
    ) -> Anomaly | None:
        """Return the anomaly of a change that only one order of copies has. The other quantities must match that."""
        if not self._run.is_of_copies:
            return None
        matched_order = matches.index(_Match.EQUAL)
        return Anomaly(
            AnomalyKind.UNBALANCED,
            difference.quantity,
            Aspect.AMOUNT,
            matched_order=matched_order,
            value_kind=ValueKind.NUMBER,
            difference=difference if matched_order else None,
        )

    def _change_anomaly(self, differences: Sequence[ChangeDifference]) -> Anomaly | None:
        """Return the anomaly of a number that has changed by another amount than in each order."""
        amount = _magnitude(differences[0].actual)
        usual_amounts = [_magnitude(difference.expected) for difference in differences]
        if amount in usual_amounts:  # It is only spread over other rows, as in a sharded counter.
            return None
        if self._run.is_race and 0 < amount < max(usual_amounts):
            kind = AnomalyKind.LOST_UPDATE
        elif amount < min(usual_amounts):
            kind = AnomalyKind.MISSING
        else:
            kind = AnomalyKind.DUPLICATE
        nearest = min(differences, key=lambda difference: abs(_magnitude(difference.expected) - amount))
        return Anomaly(
            kind,
            nearest.quantity,
            Aspect.AMOUNT,
            value_kind=ValueKind.NUMBER,
            is_repeated_value=kind is AnomalyKind.LOST_UPDATE,
            difference=nearest,
        )

    # ---- New rows

    def _has_as_many_new_rows(self, column: Quantity, order: RowOrder) -> bool:
        counts = {len(effect.rows_of(column.table, WriteOperation.INSERT)) for effect in (self._actual, *order)}
        return len(counts) == 1

    def _match_new_values(self, column: Quantity, order: RowOrder) -> _Match | RowDifference:
        if not self._has_as_many_new_rows(column, order):
            return _Match.UNKNOWN
        values = _sorted(self._actual.new_values(column))
        usual_values = agreed(order, lambda effect: _sorted(effect.new_values(column)))
        if values == usual_values:
            return _Match.EQUAL
        if usual_values is not None:
            return self._value_difference(column, Aspect.NEW_VALUES, order[0], usual_values, values)
        usual_empty = agreed(order, lambda effect: _count_empty(effect.new_values(column)))
        if usual_empty is not None and usual_empty != _count_empty(values):
            return CountDifference(column, Aspect.EMPTY_VALUES, usual_empty, _count_empty(values))
        usual_distinct = agreed(order, lambda effect: _count_distinct_numbers(effect.new_values(column)))
        if usual_distinct is not None and _count_distinct_numbers(values) < usual_distinct:
            return CountDifference(column, Aspect.DISTINCT_NUMBERS, usual_distinct, _count_distinct_numbers(values))
        return _Match.UNKNOWN

    def _new_value_anomaly(self, column: Quantity) -> Anomaly | None:
        """Return how new rows differ from those of each order that has as many."""
        if not self._actual.cells(column, WriteOperation.INSERT):
            return None
        orders = [order for order in self._orders if self._has_as_many_new_rows(column, order)]
        # A failed attempt may leave a row of its own, whose values are then not those of a second success.
        if not orders or not (self._run.is_race or orders[0] is self._orders[0]):
            return None
        matches = [self._match_new_values(column, order) for order in orders]
        differences = [match for match in matches if not isinstance(match, _Match)]
        if len(differences) < len(matches):
            return None
        values = self._actual.new_values(column)
        usual_count = agreed(orders[0], lambda effect: _count_distinct_numbers(effect.new_values(column)))
        if self._run.is_race and 0 < _count_distinct_numbers(values) < (usual_count or 0):
            kind = AnomalyKind.REPEATED_NUMBER
            return Anomaly(kind, column, Aspect.DISTINCT_NUMBERS, is_repeated_value=True, difference=differences[0])
        is_number = all(value.kind is CellKind.NUMBER for value in values)
        aspect = Aspect.NEW_NUMBERS if is_number else Aspect.NEW_VALUES
        return Anomaly(AnomalyKind.WRONG_VALUE, column, aspect, difference=differences[0])

    # ---- What a report may show

    def _value_difference(
        self, column: Quantity, aspect: Aspect, serial: RowEffect, expected: Sequence[Cell], actual: Sequence[Cell]
    ) -> ValueDifference:
        """Return a difference that a report may show. It has the text only of flags, and of the usual states."""
        usual_states: set[Cell | None] = set()
        for order in self._orders:
            usual_states |= set.intersection(*(_values_before_and_after(effect, column) for effect in order))

        def public_cells(cells: Sequence[Cell]) -> tuple[Cell, ...]:
            shown_cells = []
            for cell in cells[:_MAX_SHOWN_VALUES]:
                is_shown = cell.kind is CellKind.FLAG or cell in usual_states
                shown_cells.append(Cell(cell.kind, text=cell.text if is_shown else ""))
            return tuple(shown_cells)

        difference = ValueDifference(column, aspect, public_cells(expected), public_cells(actual))
        if actual or aspect is not Aspect.FINAL_VALUE:
            return difference
        unchanged = [cell.after for cell in self._actual.cells(column, WriteOperation.UPDATE) if not cell.is_changed]
        replaced = [update.before for update in serial.updates(column) if update.before is not None]
        return replace(difference, unchanged=public_cells(unchanged), replaced=public_cells(replaced))


def number_changes(effect: RowEffect, column: Quantity) -> tuple[float, ...] | None:
    """Return the amount by which a column has changed in each row, in order of size, or None if it is no quantity."""
    changes = []
    for update in effect.updates(column):
        if update.difference is None:
            return None
        changes.append(round(update.difference, _DIGITS))
    return tuple(sorted(changes))


def _count_new_and_deleted(effect: RowEffect, rows: Quantity) -> tuple[int, int]:
    new_rows = effect.rows_of(rows.table, WriteOperation.INSERT)
    return len(new_rows), len(effect.rows_of(rows.table, WriteOperation.DELETE))


def _values_before_and_after(effect: RowEffect, column: Quantity) -> set[Cell | None]:
    changes = [*effect.cells(column, WriteOperation.INSERT), *effect.cells(column, WriteOperation.UPDATE)]
    return {cell for change in changes for cell in (change.before, change.after)}


def _sorted(cells: Sequence[Cell]) -> tuple[Cell, ...]:
    return tuple(sorted(cells, key=lambda cell: (cell.text, cell.kind, cell.digest)))


def _magnitude(changes: Sequence[float]) -> float:
    return round(sum(map(abs, changes)), _DIGITS)


def _count_empty(values: Sequence[Cell]) -> int:
    return sum(value.kind is CellKind.EMPTY for value in values)


def _count_distinct_numbers(values: Sequence[Cell]) -> int:
    return len({value for value in values if value.kind is CellKind.NUMBER})


def _is_larger_step(anomaly: Anomaly) -> bool:
    """Return whether a number has changed by more than with a single copy, which is all that a gap can explain."""
    is_surplus = anomaly.kind is AnomalyKind.DUPLICATE or bool(anomaly.matched_order)
    return is_surplus and anomaly.aspect is Aspect.AMOUNT
