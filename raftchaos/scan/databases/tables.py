"""Reads the tables of one database, and fetches only the rows that have changed since the previous reading.

A reading narrows the changes down in four steps, and most readings end after one of the first two:

1. The server's *commit marker*, if it has one, shows whether anything was committed.
2. A *summary* of each table, which is the number of its rows and the sum of their checksums, shows which have changed.
3. The *versions* of the rows of such a table show which rows are new.
4. Only those rows are fetched.

No statement reads more than `MAX_ROWS` rows of a table and one more, however large that is.
"""

import logging
import time
from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos.scan.databases.connection import Connection, QueryFailed, QueryProblem, TableDefinition
from raftchaos.scan.databases.snapshots import Row, TableSnapshot
from raftchaos.scan.model.rows import MAX_ROWS, NEWEST_ROWS, TableLimit

_MAX_VALUES: Final = 2_000_000
"""The number of values of one database, about 150 MB, beyond which further tables count as large."""
_MAX_CHECKSUM_BYTES: Final = 16 * 2**20
"""The total size of long values above which a table counts as large, if its checksum must read them each time."""
_MAX_TABLES: Final = 1_000
"""The number of tables that are read. A database with a schema for each customer may have many more."""
_TABLES_PER_SUMMARY: Final = 40
"""The number of tables in one summary query. The time to plan a UNION grows faster than the number of its parts."""
_MAX_LISTED_VERSIONS: Final = 500
"""The number of new rows that a query names one by one. With more, fetching all rows is as fast."""
_SEPARATE_READING_SECONDS: Final = 10.0
"""The time for finding the tables that cause errors. Each locked table may take a second."""
_LIMITS_BY_PROBLEM: Final = {
    QueryProblem.LOCKED: TableLimit.LOCKED,
    QueryProblem.TIMED_OUT: TableLimit.TOO_LARGE,
    QueryProblem.FORBIDDEN: TableLimit.FORBIDDEN,
    QueryProblem.OTHER: TableLimit.UNREADABLE,
}
_LIMITS_OF_ERRORS: Final = (TableLimit.FORBIDDEN, TableLimit.UNREADABLE)

log = logging.getLogger(__name__)


class _Summary(NamedTuple):
    row_count: int
    checksum: int
    checksum_bytes: int


class _Table:
    """A table, and its rows at the latest reading."""

    def __init__(self, definition: TableDefinition) -> None:
        self.definition = definition
        self.first_key: int | None = None
        """The lowest key that is read, if the table is large."""
        self.summary: _Summary | None = None
        self.rows_by_version: dict[str, Row] = {}
        self.snapshot = TableSnapshot(definition.columns)
        self.is_due = True
        """Whether the table may cause an error, and so must be read alone before it is read with the others."""
        if definition.has_row_security:
            self.give_up(TableLimit.ROW_SECURITY)

    def give_up(self, limit: TableLimit) -> None:
        """Leave the table unread. Only a locked one is tried again at the next reading."""
        self.summary = None
        self.rows_by_version = {}
        self.snapshot = TableSnapshot(self.definition.columns, limit=limit)
        self.is_due = limit is TableLimit.LOCKED

    def rows_with(self, expressions: str) -> str:
        """Return a subquery that computes some expressions for the rows that are read, and for at most one more."""
        key = self.definition.serial_key
        # The order makes the server use the index, even if it has no statistics of the table.
        newest = "" if self.first_key is None else f"WHERE {key} >= {self.first_key} ORDER BY {key}"
        return f"(SELECT {expressions} FROM {self.definition.source} {newest} LIMIT {MAX_ROWS + 1}) AS bounded"

    def summary_query(self, number: int) -> str:
        rows = self.rows_with(f"{self.definition.checksum} AS hash, {self.definition.checksum_bytes} AS size")
        return f"SELECT {number}, COUNT(*), COALESCE(SUM(hash), 0), COALESCE(SUM(size), 0) FROM {rows}"

    def store(self, versions: Sequence[str], summary: _Summary) -> None:
        """Make a new snapshot of the rows with these versions, and forget all others."""
        self.rows_by_version = {version: self.rows_by_version[version] for version in versions}
        rows: dict[Hashable, Row] = {}
        if positions := self.definition.key_positions:
            for row in self.rows_by_version.values():
                rows[tuple([row[position] for position in positions])] = row
        else:
            counts = Counter(self.rows_by_version[version] for version in versions)
            rows = {(row, number): row for row, count in counts.items() for number in range(count)}
        limit = None if self.first_key is None else TableLimit.NEWEST_ROWS
        self.snapshot = TableSnapshot(self.definition.columns, rows, limit, self.first_key)
        self.summary = summary


class TableReader:
    """The tables of one database. All methods block, and may raise `ConnectionLost`."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._tables: dict[str, _Table] = {}
        self._catalog_version: Hashable | None = None
        self._commit_marker: Hashable | None = None

    @property
    def definitions(self) -> Mapping[str, TableDefinition]:
        """The tables of the latest reading, by their names."""
        return {name: table.definition for name, table in self._tables.items()}

    def read(self) -> dict[str, TableSnapshot]:
        """Return the tables as they were at one moment, by their names in the catalog.

        Raises:
            QueryFailed: The catalog cannot be read, or the tables can only be read one by one.
        """
        marker = self._connection.commit_marker()
        if marker is None or marker != self._commit_marker or any(table.is_due for table in self._tables.values()):
            self._commit_marker = None
            try:
                self._read_all()
            except QueryFailed as error:
                log.debug("a reading has failed, so each table is tried by itself: %s", error)
                self._catalog_version = None
                for table in self._tables.values():
                    table.is_due = table.is_due or table.snapshot.is_read
                self._read_all()
            self._commit_marker = marker
        return {name: table.snapshot for name, table in self._tables.items()}

    def _read_all(self) -> None:
        with self._connection.transaction():
            self._update_catalog()
            if not any(table.is_due for table in self._tables.values()):
                self._read_together()
                return
        self._read_separately([table for table in self._tables.values() if table.is_due])
        with self._connection.transaction():
            self._read_together()

    def _update_catalog(self) -> None:
        version = self._connection.catalog_version()
        if version == self._catalog_version:
            return
        tables = {}
        for number, definition in enumerate(self._connection.tables()):
            table = self._tables.get(definition.name)
            # A table may have become readable by the same change, as with GRANT.
            if table is None or table.definition != definition or table.snapshot.limit in _LIMITS_OF_ERRORS:
                table = _Table(definition)
            if number >= _MAX_TABLES:
                table.give_up(TableLimit.TOO_LARGE)
            tables[definition.name] = table
        self._tables = tables
        self._catalog_version = version

    def _read_separately(self, tables: Sequence[_Table]) -> None:
        """Read each table in a transaction of its own, so that an error shows its cause, and spoils no other table."""
        deadline = time.monotonic() + _SEPARATE_READING_SECONDS
        for table in tables:
            if time.monotonic() > deadline:
                table.give_up(TableLimit.LOCKED if table.snapshot.limit is TableLimit.LOCKED else TableLimit.UNREADABLE)
                table.is_due = True
                continue
            table.is_due = False
            try:
                with self._connection.transaction():
                    # The catalog hides the columns that the user may not read, but this statement needs them.
                    self._connection.select(f"SELECT * FROM {table.definition.source} LIMIT 0")
                    self._update(table, *self._summarize([table]))
            except QueryFailed as error:
                log.debug("the table %s cannot be read: %s", table.definition.name, error)
                table.give_up(_LIMITS_BY_PROBLEM[error.problem])

    def _read_together(self) -> None:
        tables = [table for table in self._tables.values() if table.snapshot.is_read]
        for start in range(0, len(tables), _TABLES_PER_SUMMARY):
            part = tables[start : start + _TABLES_PER_SUMMARY]
            for table, summary in zip(part, self._summarize(part), strict=True):
                self._update(table, summary)

    def _summarize(self, tables: Sequence[_Table]) -> list[_Summary]:
        query = " UNION ALL ".join(table.summary_query(number) for number, table in enumerate(tables))
        return [_Summary(*map(int, numbers)) for _, *numbers in sorted(self._connection.select(query))]

    def _update(self, table: _Table, summary: _Summary) -> None:
        if summary == table.summary:
            return
        if self._is_large(table, summary):
            if table.definition.serial_key is None or summary.row_count <= NEWEST_ROWS:
                table.give_up(TableLimit.TOO_LARGE)
                return
            table.first_key = self._find_first_of_newest(table.definition)
            (summary,) = self._summarize([table])
            if self._is_large(table, summary):
                table.give_up(TableLimit.TOO_LARGE)
                return
        versions = self._connection.select_joined("version", table.rows_with(f"{table.definition.version} AS version"))
        if new_versions := set(versions) - table.rows_by_version.keys():
            self._fetch(table, new_versions)
        if len(versions) != summary.row_count or not new_versions <= table.rows_by_version.keys():
            raise QueryFailed(QueryProblem.LOCKED, "a table without transactions has changed during the reading")
        table.store(versions, summary)

    def _is_large(self, table: _Table, summary: _Summary) -> bool:
        if summary.row_count > MAX_ROWS or summary.checksum_bytes > _MAX_CHECKSUM_BYTES:
            return True
        if summary.row_count <= NEWEST_ROWS:
            return False
        others = (other.snapshot for other in self._tables.values() if other is not table)
        other_values = sum(len(snapshot.rows) * len(snapshot.columns) for snapshot in others)
        # A table that was read before may grow. Otherwise each new row would move its first key.
        is_new = table.summary is None
        return is_new and other_values + summary.row_count * len(table.definition.columns) > _MAX_VALUES

    def _find_first_of_newest(self, table: TableDefinition) -> int:
        keys = f"SELECT {table.serial_key} AS serial_key FROM {table.source} ORDER BY 1 DESC LIMIT {NEWEST_ROWS}"
        return int(self._connection.select(f"SELECT COALESCE(MIN(serial_key), 0) FROM ({keys}) AS newest")[0][0])

    def _fetch(self, table: _Table, versions: set[str]) -> None:
        definition = table.definition
        conditions = [] if table.first_key is None else [f"{definition.serial_key} >= {table.first_key}"]
        if len(versions) <= _MAX_LISTED_VERSIONS:
            listed = ", ".join(f"'{version}'" for version in versions)
            conditions.append(f"{definition.version} IN ({listed})")
        where = f"WHERE {' AND '.join(conditions)}" if conditions else ""
        order = "" if table.first_key is None else f"ORDER BY stored_rows.{definition.serial_key}"
        expressions = ", ".join([definition.version, *definition.values])
        query = f"SELECT {expressions} FROM {definition.source} AS stored_rows {where} {order} LIMIT {MAX_ROWS + 1}"
        for version, *values in self._connection.select(query):
            table.rows_by_version.setdefault(version, tuple(values))
