"""Groups the updates of a column by their rows, and says when the trace cannot show what became of them.

The trace has the conditions of an update, but not the rows that met them. So two updates count as being of one row only
if their conditions are equal, and a deletion anywhere in a table may have removed any of its rows.
"""

from collections import Counter
from collections.abc import Sequence, Set
from typing import Final

from raftchaos.proxy.results.calls import ConditionKind, ValueKind, WriteOperation
from raftchaos.scan.history.serializability.runs import Run
from raftchaos.scan.history.totals import Measure, Quantity, TotalEffect, WrittenValue

_RELATIVE_KINDS: Final = (ValueKind.INCREMENT, ValueKind.DECREMENT)

Row = Sequence[WrittenValue]
"""The updates of one column in one row, in order. At least one of them sets it, rather than adding to it."""


def counter_of(column: Quantity) -> Quantity:
    """Return the quantity that sums the increments and decrements of a column."""
    return Quantity(Measure.COUNTER, *column.table, column.column)


def updated_rows(effect: TotalEffect, column: Quantity) -> list[Row]:
    """Return each row in which a column was set."""
    changed_columns = effect.updated_columns(column.table)
    if column.column not in changed_columns:
        return []
    updates = [*effect.updates(column), *effect.updates(counter_of(column))]
    updates.sort(key=lambda update: effect.all_writes.index(update.write))
    rows: list[list[WrittenValue]] = []
    for update in updates:
        row = next((row for row in rows if _is_same_row(row[0], update, column.name, changed_columns)), None)
        if row is None:
            rows.append([update])
        else:
            row.append(update)
    return [row for row in rows if values_set(row)]


def _is_same_row(first: WrittenValue, second: WrittenValue, table: str, changed_columns: Set[str]) -> bool:
    """Return whether two updates have the same conditions, apart from further ones as on a state or a version."""
    if first.row_digest and first.row_digest == second.row_digest:
        return True
    first_key = _key_of(first, table, changed_columns)
    second_key = _key_of(second, table, changed_columns)
    return bool(first_key and second_key) and (first_key <= second_key or second_key <= first_key)


def _key_of(update: WrittenValue, table: str, changed_columns: Set[str]) -> set[tuple[str, str]]:
    key = set()
    for condition in update.write.conditions:
        is_own_column = condition.table in ("", table) and condition.column not in changed_columns
        if is_own_column and condition.kind is ConditionKind.EQUAL:
            key.add((condition.column, condition.digest))
    return key


def values_set(row: Row) -> list[WrittenValue]:
    """Return the updates of a row without its increments and decrements."""
    return [update for update in row if update.kind not in _RELATIVE_KINDS]


def last_set(row: Row) -> WrittenValue:
    """Return the last update that has set a row's value."""
    return values_set(row)[-1]


def count_later_increments(row: Row) -> int:
    """Return the number of increments and decrements that a row has got since it was last set."""
    return next(count for count, update in enumerate(reversed(row)) if update.kind not in _RELATIVE_KINDS)


def count_updated_rows(effect: TotalEffect, column: Quantity) -> int:
    """Return the least number of rows that a column was set in. Different statements may select the same one."""
    rows_by_statement = Counter(row[0].write.statement for row in updated_rows(effect, column))
    return max(rows_by_statement.values(), default=0)


def final_numbers(effect: TotalEffect, column: Quantity) -> list[WrittenValue]:
    """Return the numbers with which updated rows end or, without any, those of new rows."""
    final_values = [last_set(row) for row in updated_rows(effect, column)]
    if numbers := [value for value in final_values if value.kind is ValueKind.NUMBER]:
        return numbers
    return [value for value in effect.values(column) if value.is_new_row and value.kind is ValueKind.NUMBER]


# ---- What the trace does not show


def is_hidden_by_deletion(run: Run, quantity: Quantity) -> bool:
    """Return whether the other request may have deleted the rows of a quantity, perhaps together with their parent.

    That is not assumed of copies. Their deletions are the same in every run, so they hide no difference.
    """
    tables = run.effect.tables_with_deletions
    if run.is_of_copies or not tables:
        return False
    if quantity.measure is Measure.VALUE and quantity.table in tables:
        return True
    only_loses_rows = quantity.measure is Measure.ROWS and not run.effect.last_write(quantity, WriteOperation.INSERT)
    for call in run.calls:
        if call.rows_changed != 0 or call.has_matched_rows:
            continue
        for change in call.changes:
            is_missed_deletion = only_loses_rows and change.operation is WriteOperation.DELETE
            is_missed_update = quantity.column in change.updated_columns
            if (call.proxy, change.table) == quantity.table and (is_missed_deletion or is_missed_update):
                return True
    return False


def may_have_cascaded(effect: TotalEffect, rows: Quantity) -> bool:
    """Return whether all new rows of a table precede a deletion in another, whose foreign key may remove them."""
    insert = effect.last_write(rows, WriteOperation.INSERT)
    if insert is None:
        return False
    later_writes = effect.all_writes[effect.all_writes.index(insert) + 1 :]
    parents = [parent for parent, count in effect.counts.items() if count < 0 and parent.table != rows.table]
    return any(effect.last_write(parent, WriteOperation.DELETE) in later_writes for parent in parents)
