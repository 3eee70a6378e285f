"""The effect of one or more requests as the rows show it, in the same quantities as `totals` has for statements.

Rows show the result of triggers, procedures, cascades and upserts, which no statement does. They do not show who has
changed them. So a table does not count in a run in which the background has written it too.
"""

import dataclasses
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from functools import cached_property
from typing import Final

from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, WriteOperation
from raftchaos.scan.history.totals import Measure, Quantity
from raftchaos.scan.history.writes import stored_writes
from raftchaos.scan.model.profiles import WARM_SENDS, Background, RequestProfile, Sample
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.rows import (
    Cell,
    CellChange,
    CellKind,
    ChangedRow,
    LimitedTable,
    RowChanges,
    TableKey,
    TableLimit,
)

_MIN_READ_SENDS: Final = 2
"""The number of normal sends that must agree on their rows. A lost connection may cost the reading of one."""


class RowEffect:
    """The changes between two readings, by table and column. Its methods take the names that statements use."""

    def __init__(self, changes: RowChanges) -> None:
        self._tables = frozenset(changes.tables)
        self._limited_tables = {(table.dependency, table.table): table.limit for table in changes.limited_tables}
        self._rows: defaultdict[TableKey, list[ChangedRow]] = defaultdict(list)
        for row in changes.rows:
            self._rows[row.dependency, row.table].append(row)

    # ---- What was read

    def has_dependency(self, dependency: str) -> bool:
        """Return whether any table of a dependency was read."""
        return any(name == dependency for name, _ in self._tables)

    def key_of(self, table: TableKey) -> TableKey:
        """Return the name under which a table was read. A statement may add a schema that it does not need."""
        dependency, name = table
        if table in self._tables or table in self._limited_tables:
            return table
        return (dependency, name.rpartition(".")[2])

    def has_table(self, table: TableKey) -> bool:
        """Return whether a table was read, at least with its newest rows."""
        return self.key_of(table) in self._tables

    def has_whole_table(self, table: TableKey) -> bool:
        """Return whether all rows of a table were read."""
        return self.has_table(table) and self.key_of(table) not in self._limited_tables

    def shows(self, write: Call) -> bool:
        """Return whether the rows show all that a write has done. A write that names no table may change any table.

        Rows in which nothing has changed prove nothing, since they may be those of another schema or database.
        """
        if not any(dependency == write.proxy for dependency, _ in self._rows):
            return False
        if write.tables_written:
            return all(self.has_whole_table((write.proxy, table)) for table in write.tables_written)
        limits = {limit for (dependency, _), limit in self._limited_tables.items() if dependency == write.proxy}
        return limits <= {TableLimit.FORBIDDEN}

    # ---- What has changed

    def rows_of(self, table: TableKey, operation: WriteOperation | None = None) -> list[ChangedRow]:
        """Return the changed rows of a table: all of them, or those of one operation."""
        return [row for row in self._rows.get(self.key_of(table), ()) if operation in (None, row.operation)]

    def count(self, table: TableKey) -> int:
        """Return the number of new rows, less that of the deleted ones."""
        return len(self.rows_of(table, WriteOperation.INSERT)) - len(self.rows_of(table, WriteOperation.DELETE))

    def cells(self, column: Quantity, operation: WriteOperation) -> list[CellChange]:
        """Return the cells of a column in the new or in the updated rows."""
        return self._cells.get((self.key_of(column.table), (column.column or "").lower(), operation), [])

    @cached_property
    def _cells(self) -> dict[tuple[TableKey, str, WriteOperation], list[CellChange]]:
        """The cells by their table, their column in lower case, and the operation on their row."""
        cells = defaultdict(list)
        for table, rows in self._rows.items():
            for row in rows:
                for cell in row.cells:
                    cells[table, cell.column.lower(), row.operation].append(cell)
        return cells

    def new_values(self, column: Quantity) -> list[Cell]:
        """Return the values of a column in the new rows."""
        return [cell.after for cell in self.cells(column, WriteOperation.INSERT)]

    def updates(self, column: Quantity) -> list[CellChange]:
        """Return the changes of a column in rows that existed before, except from one time to another."""
        return list(filter(_is_update, self.cells(column, WriteOperation.UPDATE)))

    def follows_key(self, column: Quantity) -> bool:
        """Return whether a column was updated, and only to values that the same run has stored as a key."""
        keys = set()
        for cells in self._cells.values():
            keys |= {cell.after.digest for cell in cells if cell.is_changed and cell.after.kind is CellKind.REFERENCE}
        updates = self.updates(column)
        return bool(updates) and all(update.after.digest in keys for update in updates)

    def has_new_time(self, column: Quantity) -> bool:
        """Return whether a column has changed from one time to another, which no two runs have in common."""
        return any(cell.is_changed and not _is_update(cell) for cell in self.cells(column, WriteOperation.UPDATE))

    def columns_with_new_time(self, dependency: str) -> list[Quantity]:
        """Return the columns of a dependency that have changed from one time to another."""
        columns = []
        for table, rows in self._rows.items():
            updates = (cell for row in rows if row.operation is WriteOperation.UPDATE for cell in row.cells)
            names = (cell.column for cell in updates if cell.is_changed and not _is_update(cell))
            columns += [Quantity(Measure.VALUE, *table, name) for name in names if table[0] == dependency]
        return columns

    @cached_property
    def quantities(self) -> list[Quantity]:
        """The changed quantities: the rows of tables with an insert or a deletion, and columns with a new value."""
        quantities = []
        for table, rows in self._rows.items():
            for row in rows:
                if row.operation is not WriteOperation.UPDATE:
                    quantities.append(Quantity(Measure.ROWS, *table))
                cells = row.cells if row.operation is WriteOperation.INSERT else filter(_is_update, row.cells)
                quantities += [Quantity(Measure.VALUE, *table, cell.column) for cell in cells]
        return list(dict.fromkeys(quantities))


def _is_update(cell: CellChange) -> bool:
    return cell.is_changed and not (cell.before == cell.after and cell.after.kind is CellKind.TIME)


def without_background(
    changes: RowChanges, trace: Iterable[Call], own_calls: Collection[Call], background: Background
) -> RowChanges:
    """Return some changes without the tables that the background may have written too.

    The tables of the idle service are always left out, since the readings lie a little before and after the trace.
    After a background write that names no table, such as a CALL, only the tables of the request's statements remain.
    """
    if not changes.tables:
        return changes
    effect = RowEffect(changes)
    own_ids = {call.id for call in own_calls}
    writes = [write for write in stored_writes(trace) if write.id not in own_ids]
    writes += stored_writes(background.calls)
    left_out = _named_tables(writes, effect)
    own_tables = _named_tables(own_calls, effect)
    with_routine = {write.proxy for write in writes if not write.tables_written}
    left_out |= {table for table in changes.tables if table[0] in with_routine and table not in own_tables}
    limited = (LimitedTable(*table, TableLimit.SHARED) for table in changes.tables if table in left_out)
    return replace(
        changes,
        limited_tables=(*changes.limited_tables, *limited),
        tables=tuple(table for table in changes.tables if table not in left_out),
        rows=tuple(row for row in changes.rows if (row.dependency, row.table) not in left_out),
    )


def common_quantities(effects: Sequence[RowEffect]) -> list[Quantity]:
    """Return the quantities that all of some runs have changed."""
    if not effects:
        return []
    common = set(effects[0].quantities).intersection(*(effect.quantities for effect in effects))
    return [quantity for quantity in effects[0].quantities if quantity in common]


# ---- The normal sends of a request


def with_row_changes(profile: RequestProfile, samples: Sequence[Sample], background: Background) -> RequestProfile:
    """Return a profile with the rows that its last samples have changed."""
    row_changes = []
    for sample in samples[-WARM_SENDS:]:
        if sample.rows.tables:
            own_calls = profile.own_calls(sample.calls, background)
            row_changes.append(without_background(sample.rows, sample.calls, own_calls, background))
    if len(row_changes) < _MIN_READ_SENDS:
        return profile
    return dataclasses.replace(profile, row_changes=tuple(row_changes))


def usual_row_effects(profile: RequestProfile) -> list[RowEffect]:
    """Return the effect of each normal send whose rows were read."""
    return [RowEffect(changes) for changes in profile.row_changes]


def rows_show(write: Call, profile: RequestProfile) -> bool:
    """Return whether the rows have shown the result of a write in every normal send of its request."""
    effects = usual_row_effects(profile)
    return bool(effects) and all(effect.shows(write) for effect in effects)


def indirectly_changed_tables(profile: RequestProfile, dependency: str, operation: WriteOperation) -> list[str]:
    """Return the tables that every normal send changes in one way, although none of its statements does.

    Such changes are the work of a trigger, a procedure or a foreign key. A table that the statements do name counts
    only if one of its numbers or documents is updated without being set by them.
    """
    effects = usual_row_effects(profile)
    if not effects:
        return []
    named = _named_tables(profile.last_calls, effects[0])
    tables = []
    for quantity in common_quantities(effects):
        if quantity.dependency != dependency or not all(each.rows_of(quantity.table, operation) for each in effects):
            continue
        is_unset = operation is WriteOperation.UPDATE and _is_updated_but_not_set(quantity, effects[0], profile)
        if quantity.table not in named or is_unset:
            tables.append(quantity.name)
    return list(dict.fromkeys(tables))


def _is_updated_but_not_set(column: Quantity, effect: RowEffect, profile: RequestProfile) -> bool:
    if not any(update.after.kind.may_build_on_old_value for update in effect.updates(column)):
        return False
    writes = [call for call in profile.last_calls if column.table in _named_tables([call], effect)]
    set_columns = {name.lower() for write in writes for name in write.updated_columns}
    return all(write.changes for write in writes) and (column.column or "").lower() not in set_columns


def has_indirect_changes(profile: RequestProfile, dependency: str) -> bool:
    """Return whether every normal send adds or updates rows that none of its statements does."""
    operations = (WriteOperation.INSERT, WriteOperation.UPDATE)
    return any(indirectly_changed_tables(profile, dependency, operation) for operation in operations)


def _named_tables(calls: Collection[Call], effect: RowEffect) -> set[TableKey]:
    writes = (call for call in calls if traits_of(call.protocol).is_database)
    return {effect.key_of((write.proxy, table)) for write in writes for table in write.tables_written}
