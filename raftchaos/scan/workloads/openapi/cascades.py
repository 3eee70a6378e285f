"""Decides whether the deletion of a run's own record might take an existing record along.

A service may tie an existing record to a new one, as when it assigns a printer to a room. Names do not show that, so
the rows must. A record is not deleted if any of these holds:

1. A row that existed before the scan now holds its ID, or the key of a new row that refers to it, directly or not.
2. It was given a value that the document offers, such as one of an `enum`, unless all rows were read and that value
   identifies none of them.
3. Its requests have updated an existing row of a table in which the first rule cannot be checked.

Values are compared as texts and in all tables, because many schemas declare no foreign keys. So a coincidence may keep
a record from being deleted. Nothing here performs I/O.
"""

import functools
import math
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftchaos.scan.databases.cells import Column, ColumnType
from raftchaos.scan.databases.keys import has_primary_key
from raftchaos.scan.databases.snapshots import Row, RowVersions, Snapshot, TableSnapshot, differing_rows
from raftchaos.scan.inputs.openapi.nouns import names_identifier, shared_ending, words_of
from raftchaos.scan.results.left_behind import is_same_table

_TYPES_WITHOUT_KEYS: Final = (ColumnType.TIME, ColumnType.FLAG)
_ELEMENT: Final = re.compile(r"[\w.@-]+")
"""A value within an array or a JSON document."""


@dataclass(frozen=True, kw_only=True)
class Deletion:
    """The record that a run is about to delete, together with the run's records that are tied to it."""

    run_name: str
    """The text that is unique to the run."""
    identifiers: frozenset[str]
    offered_values: frozenset[str]
    """The values from the document that the records were given."""
    overwritten_tables: frozenset[str]
    """The tables in which the calls show that their requests update existing rows."""
    first_write_at: float
    """The time at which the first of those requests was sent."""


@dataclass(frozen=True)
class ExistingRows:
    """The rows that existed before a scan. By default, none were read."""

    tables: Snapshot = field(default_factory=dict)
    has_all_databases: bool = False
    late_readings: Mapping[str, float] = field(default_factory=dict)
    """The time at which a database was first read, if the scan had written before."""

    def may_be_deleted_by(self, deletion: Deletion, current: Snapshot) -> bool:
        """Return whether a deletion might cascade to one of the rows, given the tables as they are now."""
        if any(map(self._may_identify_row, deletion.offered_values)):
            return True
        if not all(map(self._has_whole_table, deletion.overwritten_tables)):
            return True
        read_tables = [key for key, table in self.tables.items() if table.is_read]
        if not all(key in current and current[key].is_read for key in read_tables):
            return True
        identifiers = set(map(_normalized, deletion.identifiers))
        references = self._references(deletion, current)
        return any(value in identifiers or _normalized(deletion.run_name) in value for value in references)

    def _may_identify_row(self, value: str) -> bool:
        has_all_rows = self.has_all_databases and all(table.limit is None for table in self.tables.values())
        return not (self.tables and has_all_rows) or _normalized(value) in self._identifying_values

    @functools.cached_property
    def _identifying_values(self) -> set[str]:
        """The values of all keys, and those that only one row has in their column, as with names."""
        identifying_values: set[str] = set()
        for table in self.tables.values():
            for position, column in enumerate(table.columns):
                if column.type in _TYPES_WITHOUT_KEYS:
                    continue
                counts = Counter(row[position] for row in table.rows.values() if row[position] is not None)
                cells = [cell for cell, count in counts.items() if count == 1 or column.type is ColumnType.REFERENCE]
                identifying_values.update(map(_normalized, cells))
        return identifying_values

    def _has_whole_table(self, name_in_call: str) -> bool:
        tables = [table for (_, name), table in self.tables.items() if is_same_table(name_in_call, name)]
        return bool(tables) and all(table.limit is None for table in tables)

    def _references(self, deletion: Deletion, current: Snapshot) -> set[str]:
        """Return the values that existing rows have gained, and the values of the new rows that those refer to."""
        pending: list[str] = []
        new_values_by_key: defaultdict[str, list[str]] = defaultdict(list)
        for table_key, table in current.items():
            before = self.tables.get(table_key)
            if before is None or not before.is_read:
                continue
            if self.late_readings.get(table_key[0], -math.inf) > deletion.first_write_at:
                pending += _foreign_keys(before)  # The first reading may already show what the run has done to them.
            rows = list(differing_rows(before, table))
            has_lost_row = any(row.after is None and _may_change_key(table_key[1], before.columns, row) for row in rows)
            pending += self._dangling_references(table_key[1], rows)
            for row in rows:
                values = _new_values(table.columns, row)
                if row.before is not None or has_lost_row:
                    pending += values
                elif has_primary_key(row):
                    for part in _key_of(row.key):
                        new_values_by_key[part] += values
        references = set()
        while pending:
            value = pending.pop()
            references.add(value)
            pending += new_values_by_key.pop(value, ())
        return references

    def _dangling_references(self, table_name: str, rows: Sequence[RowVersions]) -> Iterator[str]:
        """Yield the keys of a table's new rows to which existing rows referred before these rows existed.

        SQLite hands out the ID of a deleted row again, and by default leaves the references to it. Only a column that
        is named after the table counts, because small numbers occur in most columns.
        """
        keys = [_key_of(row.key) for row in rows if row.before is None and has_primary_key(row)]
        new_keys = {key[0] for key in keys if len(key) == 1}
        if not new_keys:
            return
        for table in self.tables.values():
            for position, column in enumerate(table.columns):
                if _is_named_after(column, table_name):
                    yield from new_keys.intersection(_normalized(row[position]) for row in table.rows.values())


def _may_change_key(table_name: str, columns: Sequence[Column], row: RowVersions) -> bool:
    """Return whether an update of a row may look like a deletion and an insertion.

    That holds without a primary key, with a composite one, which usually includes a foreign key, and with one that is
    named after another table.
    """
    key = _key_of(row.key)
    if not has_primary_key(row) or len(key) > 1:
        return True
    key_columns = [column for column, value in _values_in(columns, row.before or ()) if [value] == key]
    return all(len(words_of(column.name)) > 1 and not _is_named_after(column, table_name) for column in key_columns)


def _is_named_after(column: Column, table_name: str) -> bool:
    """Return whether a column appears to refer to a table, as `room_id` and `room` do to `rooms`."""
    words = words_of(column.name)
    return shared_ending(words[:-1] if names_identifier(column.name) else words, words_of(table_name)) > 0


def _new_values(columns: Sequence[Column], row: RowVersions) -> set[str]:
    """Return the values of a row that it did not have before, as far as they may be keys."""
    old_values = set(_values_in(columns, row.before or ()))
    return {value for _, value in set(_values_in(columns, row.after or ())) - old_values}


def _values_in(columns: Sequence[Column], row: Row) -> Iterator[tuple[Column, str]]:
    for column, cell in zip(columns, row, strict=False):
        if cell is None or column.type in _TYPES_WITHOUT_KEYS:
            continue
        elements: Sequence[object] = [cell]
        if isinstance(cell, str) and cell.startswith(("[", "{")):
            elements = _ELEMENT.findall(cell)
        for value in elements:
            yield column, _normalized(value)


def _foreign_keys(table: TableSnapshot) -> Iterator[str]:
    """Yield the values in the columns that are declared or named as keys, apart from the key of each row itself."""
    for key, row in table.rows.items():
        values = [value for column, value in _values_in(table.columns, row) if _is_key(column)]
        own_key = _key_of(key)
        if len(own_key) == 1 and own_key[0] in values:
            values.remove(own_key[0])
        yield from values


def _is_key(column: Column) -> bool:
    return column.type is ColumnType.REFERENCE or names_identifier(column.name)


def _key_of(key: object) -> list[str]:
    parts: Collection[object] = key if isinstance(key, tuple) else [key]
    return list(map(_normalized, parts))


def _normalized(value: object) -> str:
    """Return a text that is equal for a value in a response and in a row. A UUID may lack its hyphens in either."""
    text = value.hex() if isinstance(value, bytes) else str(value)
    return text.casefold().replace("-", "")
