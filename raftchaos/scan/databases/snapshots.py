"""The rows of the databases at one moment, and the changes between two moments.

A snapshot has the real values, so it must stay in memory. Snapshots share the tables and the rows that have not
changed, which makes them cheap to keep and to compare.
"""

from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from raftchaos.proxy.results.calls import WriteOperation
from raftchaos.scan.databases.cells import Column, new_cell, updated_cell
from raftchaos.scan.model.rows import CellKind, ChangedRow, LimitedTable, RowChanges, TableKey, TableLimit

Row = tuple[object, ...]
"""The value of each column: None, a text, bytes, a number or a flag. A number or a time may be given as its text."""


@dataclass(frozen=True)
class TableSnapshot:
    """The rows of one table."""

    columns: tuple[Column, ...]
    rows: Mapping[Hashable, Row] = field(default_factory=dict)
    """The rows by their primary keys. Without one, the key is the row with its position among the equal ones."""
    limit: TableLimit | None = None
    """Why the table was not read whole."""
    first_key: int | None = None
    """With `NEWEST_ROWS`, the lowest key that was read. Snapshots with different first keys cannot be compared."""

    @property
    def is_read(self) -> bool:
        """Whether some or all of the rows were read."""
        return self.limit in (None, TableLimit.NEWEST_ROWS)


Snapshot = Mapping[TableKey, TableSnapshot]
"""The tables of all readable databases, under their names as in `ChangedRow.table`."""


class RowVersions(NamedTuple):
    """A row that differs between two snapshots. `before` is None if it is new, and `after` if it is gone."""

    key: Hashable
    before: Row | None
    after: Row | None


def differing_rows(before: TableSnapshot, after: TableSnapshot) -> Iterator[RowVersions]:
    """Yield the rows that were inserted, updated or deleted between two snapshots of a table."""
    if before.rows is after.rows:
        return
    for key, row in after.rows.items():
        old_row = before.rows.get(key)
        if old_row != row:
            yield RowVersions(key, old_row, row)
    for key, old_row in before.rows.items():
        if key not in after.rows:
            yield RowVersions(key, old_row, None)


def changes_between(before: Snapshot, after: Snapshot) -> RowChanges:
    """Return the changes from one snapshot to a later one, without the values that must stay private."""
    tables = []
    rows = []
    limited_tables = []
    for key, new_table in after.items():
        old_table = before.get(key)
        if old_table is None:
            continue
        limit = new_table.limit if old_table.is_read else old_table.limit
        is_comparable = old_table.columns == new_table.columns and old_table.limit is new_table.limit
        if is_comparable and new_table.is_read and old_table.first_key == new_table.first_key:
            tables.append(key)
            rows += [_changed_row(key, new_table.columns, row) for row in differing_rows(old_table, new_table)]
        elif limit in (None, TableLimit.NEWEST_ROWS):
            limit = TableLimit.UNREADABLE
        if limit is not None:
            limited_tables.append(LimitedTable(*key, limit))
    return RowChanges(tables=tuple(tables), rows=tuple(rows), limited_tables=tuple(limited_tables))


def _changed_row(table: TableKey, columns: tuple[Column, ...], row: RowVersions) -> ChangedRow:
    if row.after is None:
        return ChangedRow(*table, WriteOperation.DELETE)
    if row.before is None:
        new_cells = (new_cell(table[1], column, value) for column, value in zip(columns, row.after, strict=True))
        return ChangedRow(*table, WriteOperation.INSERT, tuple(new_cells))
    cells = []
    for column, old_value, new_value in zip(columns, row.before, row.after, strict=True):
        change = updated_cell(table[1], column, old_value, new_value)
        if change.is_changed or change.after.kind in (CellKind.FLAG, CellKind.STATE):
            cells.append(change)
    return ChangedRow(*table, WriteOperation.UPDATE, tuple(cells))
