"""Reads the rows of a SQLite file. Every function here blocks.

A connection lasts for one reading only. An open one would keep the service from removing its WAL at its last close.
"""

import contextlib
import functools
import operator
import os
import re
import sqlite3
import time
from collections.abc import Hashable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.scan.databases.cells import Column, ColumnType
from raftchaos.scan.databases.snapshots import Row, TableSnapshot
from raftchaos.scan.model.rows import MAX_ROWS, NEWEST_ROWS, TableLimit

_MAX_READING_SECONDS: Final = 3.0
"""The timeout of a reading. The service's next transaction waits for it, but at most `limits.MAX_SQLITE_WAIT`."""
_BUSY_SECONDS: Final = 1.0
_STEPS_PER_TIME_CHECK: Final = 20_000
_HEADER_BYTES: Final = 100
"""The size of a database's header. Like the header of the WAL index, it has a counter of commits."""
_WAL_HEADER_BYTES: Final = 48
_JOURNAL_MAGIC_BYTES: Final = 8
_SHADOW_SUFFIXES: Final = "content|config|data|docsize|idx|node|parent|rowid|segdir|segments|stat"
"""The suffixes of the tables in which full-text and spatial indexes keep their internal state."""
_COLUMN_TYPES: Final = (
    (re.compile(r"BOOL"), ColumnType.FLAG),
    (re.compile(r"DATE|TIME"), ColumnType.TIME),
    (re.compile(r"INT|REAL|FLOA|DOUB|NUM|DEC|^$"), ColumnType.NUMBER),
)
_VIRTUAL_TABLE: Final = TableSnapshot((), limit=TableLimit.VIRTUAL)

Tables = Mapping[str, TableSnapshot]
"""The tables of one database, by their names in lower case."""


class _Table(NamedTuple):
    """The definition of a table."""

    name: str
    columns: tuple[Column, ...]
    declared_names: tuple[str, ...]
    """The names of the columns as statements need them. SQLite ignores the case of ASCII letters only."""
    key_positions: tuple[int, ...]
    """The positions of the columns of its primary key."""
    has_rowid: bool


class _Version(NamedTuple):
    """The properties of a file that change with every commit."""

    header: bytes
    wal_index_header: bytes
    modified_ns: int


class SqliteReader:
    """Reads one file. The caller must keep the service from writing meanwhile, which could otherwise get "busy"."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._version: _Version | None = None
        self._tables: Tables = {}
        self._schema: list[tuple[str, str]] = []
        self._definitions: list[_Table] = []
        self._first_rowids: dict[str, int] = {}
        """The row at which all readings of a large table begin."""

    def read(self) -> Tables:
        """Return the committed rows. Tables without a change are the same objects as in the previous reading.

        Raises:
            sqlite3.Error: The file is encrypted, stays locked, or takes too long to read.
            OSError: The file has been deleted, or this user may not read it.
        """
        version = self._current_version()
        if version != self._version:
            tables = self._read_without_lock(version)
            self._tables = self._read_tables("mode=ro") if tables is None else tables
            self._version = version
        return self._tables

    def _current_version(self) -> _Version:
        index_header = b""
        with contextlib.suppress(FileNotFoundError):
            index_header = _head_of(f"{self._path}-shm", _WAL_HEADER_BYTES)
        return _Version(_head_of(self._path, _HEADER_BYTES), index_header, os.stat(self._path).st_mtime_ns)

    def _read_without_lock(self, version: _Version) -> Tables | None:
        """Return the rows, or None if the file alone may not have the committed ones.

        A shared lock would block the writers of a rollback journal for as long as the scan is frozen. And a reader that
        takes locks would create the files of a WAL that is not open, and could not remove them.
        """
        if os.path.exists(f"{self._path}-wal") or self._has_hot_journal():
            return None
        try:
            tables = self._read_tables("immutable=1")
        except sqlite3.DatabaseError:
            if self._current_version() == version:
                raise
            return None
        return tables if self._current_version() == version and not self._has_hot_journal() else None

    def _has_hot_journal(self) -> bool:
        """Return whether a transaction may have changed the file without having committed."""
        try:
            return any(_head_of(f"{self._path}-journal", _JOURNAL_MAGIC_BYTES))
        except FileNotFoundError:
            return False

    def _read_tables(self, option: str) -> Tables:
        deadline = time.monotonic() + _MAX_READING_SECONDS
        uri = f"{Path(self._path).as_uri()}?{option}"
        with contextlib.closing(
            sqlite3.connect(uri, timeout=_BUSY_SECONDS, isolation_level=None, uri=True)
        ) as connection:
            connection.text_factory = functools.partial(str, encoding="utf-8", errors="replace")
            connection.set_progress_handler(lambda: time.monotonic() > deadline, _STEPS_PER_TIME_CHECK)
            connection.execute("BEGIN")
            schema = connection.execute("SELECT name, sql FROM sqlite_master WHERE type = 'table'").fetchall()
            if schema != self._schema:
                self._definitions = [_define(connection, name) for name in _ordinary_tables(schema)]
                self._schema = schema
            tables = {name.lower(): _VIRTUAL_TABLE for name in _virtual_tables(schema)}
            for definition in self._definitions:
                name = definition.name.lower()
                table = self._read_table(connection, definition)
                tables[name] = self._tables[name] if table == self._tables.get(name) else table
            return tables

    def _read_table(self, connection: sqlite3.Connection, table: _Table) -> TableSnapshot:
        try:
            if table.name not in self._first_rowids:
                if _count_rows(connection, table) <= MAX_ROWS:
                    return TableSnapshot(table.columns, _select_rows(connection, table, ""))
                if not table.has_rowid:
                    return TableSnapshot(table.columns, limit=TableLimit.TOO_LARGE)
                query = f"SELECT _rowid_ FROM {_quoted(table.name)} ORDER BY 1 DESC LIMIT 1 OFFSET {NEWEST_ROWS - 1}"
                (self._first_rowids[table.name],) = connection.execute(query).fetchone()
            condition = f"WHERE _rowid_ >= {self._first_rowids[table.name]} LIMIT {MAX_ROWS + 1}"
            rows = _select_rows(connection, table, condition)
        except sqlite3.OperationalError as error:
            if error.sqlite_errorname == "SQLITE_INTERRUPT":
                raise
            return TableSnapshot(table.columns, limit=TableLimit.UNREADABLE)  # It may need a custom collation.
        if len(rows) > MAX_ROWS:
            return TableSnapshot(table.columns, limit=TableLimit.TOO_LARGE)
        return TableSnapshot(table.columns, rows, TableLimit.NEWEST_ROWS, self._first_rowids[table.name])


def _head_of(path: str, length: int) -> bytes:
    with open(path, "rb", buffering=0) as file:
        return file.read(length)


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _virtual_tables(schema: list[tuple[str, str]]) -> list[str]:
    return [name for name, sql in schema if sql.upper().startswith("CREATE VIRTUAL")]


def _ordinary_tables(schema: list[tuple[str, str]]) -> list[str]:
    """Return the names of the tables, without those of SQLite itself, virtual ones, and the tables behind those."""
    virtual = [re.escape(name) for name in _virtual_tables(schema)]
    internal = re.compile("|".join(["sqlite_.*", *(f"{name}(_({_SHADOW_SUFFIXES}))?" for name in virtual)]))
    return sorted(name for name, _ in schema if not internal.fullmatch(name))


def _define(connection: sqlite3.Connection, name: str) -> _Table:
    foreign_keys = {column for (column,) in connection.execute('SELECT "from" FROM pragma_foreign_key_list(?)', [name])}
    columns: list[Column] = []
    names = []
    key_positions = []
    for column, declared_type, is_key in connection.execute("SELECT name, type, pk FROM pragma_table_info(?)", [name]):
        if is_key:
            key_positions.append(len(columns))
        column_type = ColumnType.REFERENCE if is_key or column in foreign_keys else _column_type(declared_type)
        columns.append(Column(column.lower(), column_type))
        names.append(column)
    try:
        connection.execute(f"SELECT _rowid_ FROM {_quoted(name)} LIMIT 0")
    except sqlite3.OperationalError:
        return _Table(name, tuple(columns), tuple(names), tuple(key_positions), has_rowid=False)
    return _Table(name, tuple(columns), tuple(names), tuple(key_positions), has_rowid=True)


def _column_type(declared_type: str) -> ColumnType:
    matches = (column_type for pattern, column_type in _COLUMN_TYPES if pattern.search(declared_type.upper()))
    return next(matches, ColumnType.OTHER)


def _count_rows(connection: sqlite3.Connection, table: _Table) -> int:
    """Return the number of rows, but count no further than it takes to know that there are too many."""
    query = f"SELECT count(*) FROM (SELECT 1 FROM {_quoted(table.name)} LIMIT {MAX_ROWS + 1})"
    return int(connection.execute(query).fetchone()[0])


def _select_rows(connection: sqlite3.Connection, table: _Table, condition: str) -> dict[Hashable, Row]:
    # With the name of the table, SQLite does not take an unknown column for a text.
    columns = ", ".join(f"{_quoted(table.name)}.{_quoted(name)}" for name in table.declared_names)
    source = f"FROM {_quoted(table.name)} {condition}"
    if not table.key_positions:
        return {row[0]: row[1:] for row in connection.execute(f"SELECT _rowid_, {columns} {source}")}
    key_of = operator.itemgetter(*table.key_positions)
    return {key_of(row): row for row in connection.execute(f"SELECT {columns} {source}")}
