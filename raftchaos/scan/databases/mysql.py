"""The connection to MySQL or MariaDB.

These servers show no version of a row, so each reading computes checksums of all rows. The limits are set for each
statement, so that none can reach the service through a pooler.
"""

import contextlib
import itertools
import math
import socket
from collections.abc import Hashable, Sequence
from typing import Any, Final, NamedTuple

import pymysql

from raftchaos.proxy.results.calls import DatabaseLogin
from raftchaos.scan.databases.cells import Column, ColumnType
from raftchaos.scan.databases.connection import (
    MAX_VALUE_BYTES,
    STATEMENT_SECONDS,
    Connection,
    ConnectionLost,
    LoginFailed,
    QueryFailed,
    QueryProblem,
    TableDefinition,
)
from raftchaos.scan.model.rows import UnreadReason

_PROBLEMS_BY_ERROR: Final = {1205: QueryProblem.LOCKED, 1969: QueryProblem.TIMED_OUT, 3024: QueryProblem.TIMED_OUT}
_REASONS_BY_ERROR: Final = {
    **dict.fromkeys((1040, 1203, 1226), UnreadReason.FEW_CONNECTIONS),
    **dict.fromkeys((2003, 2006, 2013), UnreadReason.UNREACHABLE),
    1049: UnreadReason.FAILED,  # The database does not exist.
}
"""The errors of a login that say nothing about its password."""
_MAX_JOINED_BYTES: Final = 2**20
"""The limit on the result of GROUP_CONCAT. It is enough for the versions of all rows that are read from one table."""
_LIMITS: Final = {"lock_wait_timeout": 1, "group_concat_max_len": _MAX_JOINED_BYTES}
"""The server variables for each statement. One second is the shortest wait for a lock that MySQL allows."""

_WHOLE_NUMBERS: Final = frozenset({"tinyint", "smallint", "mediumint", "int", "bigint"})
_NUMBERS: Final = _WHOLE_NUMBERS | {"decimal", "float", "double"}
_TIMES: Final = frozenset({"date", "time", "datetime", "timestamp"})
_FLAGS: Final = ("tinyint(1)", "bit(1)")
_OTHER_SHORT_TYPES: Final = frozenset({"bit", "year", "enum", "uuid", "inet4", "inet6"})
_TEXTS: Final = frozenset({"char", "varchar", "tinytext", "text", "mediumtext", "longtext", "set", "json"})

_IN_DATABASE: Final = "table_schema = DATABASE()"
_CATALOG_VERSION: Final = f"""
    SELECT COUNT(*), SUM(CRC32(CONCAT_WS(' ', table_name, column_name, column_type, column_key)))
    FROM information_schema.columns WHERE {_IN_DATABASE}
"""
_ENGINES: Final = f"""
    SELECT table_name, engine FROM information_schema.tables
    WHERE {_IN_DATABASE} AND table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')
"""
_KEY_COLUMNS: Final = f"""
    SELECT table_name, column_name FROM information_schema.key_column_usage
    WHERE {_IN_DATABASE} AND referenced_table_name IS NOT NULL
"""
_COLUMNS: Final = f"""
    SELECT table_name, column_name, data_type, column_type, column_key = 'PRI', extra LIKE '%auto_increment%'
    FROM information_schema.columns WHERE {_IN_DATABASE} ORDER BY CAST(table_name AS BINARY), ordinal_position
"""


class _CatalogColumn(NamedTuple):
    table: str
    name: str
    data_type: str
    declared_type: str
    is_key: bool
    has_sequence: bool


class MySqlConnection(Connection):
    """A session with MySQL 8 or MariaDB 10.3, or later."""

    _driver: pymysql.Connection

    def _log_in(self, stream: socket.socket, login: DatabaseLogin, password: str | None, timeout: float) -> None:
        self._driver = pymysql.Connection(
            user=login.user,
            password=(password or "").encode(errors="surrogateescape"),
            database=login.database,
            autocommit=True,
            read_timeout=timeout,
            write_timeout=timeout,
            program_name="raftchaos",
            defer_connect=True,
        )
        try:
            self._driver.connect(stream)
        except (pymysql.Error, OSError, ValueError) as error:
            refusal = UnreadReason.NO_PASSWORD if password is None else UnreadReason.LOGIN_REFUSED
            raise LoginFailed(_REASONS_BY_ERROR.get(error.args[0], refusal), str(error.args[-1])) from None

    def _log_out(self) -> None:
        with contextlib.suppress(pymysql.Error):
            self._driver.close()

    @property
    def _is_mariadb(self) -> bool:
        return "MariaDB" in self._driver.get_server_info()

    def _begin(self) -> None:
        # The level applies only to the next transaction. Under a default of SERIALIZABLE, a read would lock rows.
        self.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        self.execute("START TRANSACTION READ ONLY, WITH CONSISTENT SNAPSHOT")

    def execute(self, statement: str) -> Sequence[Any]:
        try:
            with self._driver.cursor() as cursor:
                cursor.execute(statement)
                return tuple(cursor.fetchall())
        except pymysql.Error as error:
            if not self._driver.open:
                raise ConnectionLost(str(error.args[-1])) from None
            raise QueryFailed(_PROBLEMS_BY_ERROR.get(error.args[0], QueryProblem.OTHER), str(error.args[-1])) from None
        except ValueError:  # The rest of a response that cannot be decoded is still on its way.
            raise ConnectionLost("a response could not be decoded") from None

    def select(self, query: str) -> Sequence[Any]:
        if self._is_mariadb:
            limits = _LIMITS | {"lock_wait_timeout": 0, "max_statement_time": STATEMENT_SECONDS}
            settings = ", ".join(f"{name} = {value}" for name, value in limits.items())
            return self.execute(f"SET STATEMENT {settings} FOR {query}")
        hints = [f"SET_VAR({name} = {value})" for name, value in _LIMITS.items()]
        hints.append(f"MAX_EXECUTION_TIME({1000 * STATEMENT_SECONDS})")
        return self.execute(query.replace("SELECT", f"SELECT /*+ {' '.join(hints)} */", 1))

    def select_joined(self, expression: str, source: str) -> list[str]:
        ((joined,),) = self.select(f"SELECT GROUP_CONCAT({expression} SEPARATOR ' ') FROM {source}")
        return str(joined or "").split()

    def is_replica(self) -> bool:
        return self.select("SELECT @@read_only")[0][0] not in (0, "OFF")

    def count_free_connections(self) -> int:
        ((server_limit, user_limit),) = self.select("SELECT @@max_connections, @@max_user_connections")
        ((_, connected),) = self.execute("SHOW GLOBAL STATUS LIKE 'Threads_connected'")
        free_count = int(server_limit) - int(connected)
        if user_limit > 0:
            own_sessions = "information_schema.processlist WHERE user = SUBSTRING_INDEX(USER(), '@', 1)"
            return min(free_count, int(user_limit - self.select(f"SELECT COUNT(*) FROM {own_sessions}")[0][0]))
        return free_count

    def commit_marker(self) -> None:
        # The server's counters and its position in the log advance before a commit is visible, so none of them serves.
        return None

    def catalog_version(self) -> Hashable:
        return tuple(self.select(_CATALOG_VERSION)[0])

    def tables(self) -> list[TableDefinition]:
        engines = dict(self.select(_ENGINES))
        foreign_keys = {(table, column) for table, column in self.select(_KEY_COLUMNS)}
        columns = [_CatalogColumn(*row) for row in self.select(_COLUMNS) if row[0] in engines]
        groups = itertools.groupby(columns, key=lambda column: column.table)
        return [_define(list(group), foreign_keys, engines[table]) for table, group in groups]

    def lock(self, tables: Sequence[TableDefinition], seconds: float) -> None:
        # This session ends with the lock. Only a setting of the session makes the server end an idle transaction.
        self.execute(f"SET SESSION wait_timeout = {max(1, math.floor(seconds))}, innodb_lock_wait_timeout = 1")
        self._begin()
        # LOCK TABLES would make a trigger wait before it has read, so the rows are locked. Through another index than
        # the table's own, only the entries of that index would be.
        for table in tables:
            self.select(f"SELECT COUNT(*) FROM {table.source} USE INDEX () LOCK IN SHARE MODE")


def _define(columns: Sequence[_CatalogColumn], foreign_keys: set[tuple[str, str]], engine: str) -> TableDefinition:
    key = [column for column in columns if column.is_key]
    serial_keys = [column for column in key if len(key) == 1 or column.has_sequence]
    serial_key = next((_quote(column.name) for column in serial_keys if column.data_type in _WHOLE_NUMBERS), None)
    # A checksum for each column keeps NULL apart from '', and joins no long values and no different collations.
    checksums = ", ".join(f"IFNULL(CRC32({_exact(column)}), '')" for column in columns)
    sizes = [f"IFNULL(LENGTH({_quote(column.name)}), 0)" for column in columns if _may_be_large(column)]
    return TableDefinition(
        name=columns[0].table,
        source=_quote(columns[0].table),
        columns=tuple(Column(column.name.lower(), _type_of(column, foreign_keys)) for column in columns),
        values=tuple(map(_text_of, columns)),
        key_positions=tuple(map(columns.index, key)),
        serial_key=serial_key,
        version=f"LEFT(SHA2(CONCAT_WS(',', {checksums}), 256), 16)",
        checksum=f"CRC32(CONCAT_WS(',', {checksums}))",
        checksum_bytes=" + ".join(sizes) or "0",
        can_be_locked=engine == "InnoDB",
    )


def _type_of(column: _CatalogColumn, foreign_keys: set[tuple[str, str]]) -> ColumnType:
    if column.is_key or column.has_sequence or (column.table, column.name) in foreign_keys:
        return ColumnType.REFERENCE
    if column.declared_type.startswith(_FLAGS):
        return ColumnType.FLAG
    if column.data_type in _NUMBERS:
        return ColumnType.NUMBER
    return ColumnType.TIME if column.data_type in _TIMES else ColumnType.OTHER


def _may_be_large(column: _CatalogColumn) -> bool:
    return column.data_type.endswith(("text", "blob", "json"))


def _exact(column: _CatalogColumn) -> str:
    """Return the expression for a column's exact value. By default, MySQL prints only six digits of a FLOAT."""
    name = _quote(column.name)
    return {"float": f"({name} + 0e0)", "bit": f"({name} + 0)"}.get(column.data_type, name)


def _text_of(column: _CatalogColumn) -> str:
    value = _exact(column)
    if column.data_type in _NUMBERS | _TIMES | _OTHER_SHORT_TYPES:
        return f"CAST({value} AS CHAR)"
    text = f"CAST({value} AS CHAR)" if column.data_type in _TEXTS else f"HEX({value})"
    return f"IF(LENGTH({value}) > {MAX_VALUE_BYTES}, CONCAT('#', SHA2({value}, 224)), {text})"


def _quote(name: str) -> str:
    return "`" + name.replace("`", "``") + "`"
