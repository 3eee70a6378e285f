"""The connection to PostgreSQL.

The driver is pg8000. Unlike those that build on libpq, it looks for no password or setting in files and variables. It
also changes nothing in a project that shares its environment with raftchaos, whereas Django switches to psycopg 3 as
soon as that is installed.

A pooler may give the server's session to the service after each transaction. So all settings are made with SET LOCAL,
and no statement is prepared.
"""

import contextlib
import itertools
import math
import socket
from collections.abc import Hashable, Sequence
from typing import Any, Final, NamedTuple

from pg8000.exceptions import DatabaseError, InterfaceError
from pg8000.native import Connection as Driver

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

_READ_LOCK_WAIT_MILLISECONDS: Final = 50
"""How long a reading waits for a lock. Only a change of the schema or LOCK TABLE blocks it, and rarely briefly."""
_SHARED_LOCK_WAIT_MILLISECONDS: Final = 1_000
"""How long the scan waits to get a shared lock, which must wait for the transactions that have written to the table."""
_PROBLEMS_BY_SQLSTATE: Final = {
    "55P03": QueryProblem.LOCKED,
    "57014": QueryProblem.TIMED_OUT,
    "42501": QueryProblem.FORBIDDEN,
}
_REASONS_BY_SQLSTATE: Final = {
    "53300": UnreadReason.FEW_CONNECTIONS,
    "3D000": UnreadReason.FAILED,  # The database does not exist.
    "57P03": UnreadReason.FAILED,  # The server is starting or stopping.
}
"""The errors of a login that say nothing about its password."""
_TYPES_BY_CATEGORY: Final = {"N": ColumnType.NUMBER, "B": ColumnType.FLAG, "D": ColumnType.TIME, "T": ColumnType.TIME}
_DRIVER_ERRORS: Final = (InterfaceError, OSError, ValueError, KeyError)
"""The errors of a broken connection. The driver raises `ValueError` or `KeyError` if it cannot decode a response."""

# With row_security off, a table whose rows would be filtered gives an error. The idle timeout keeps a frozen scan from
# blocking a migration.
_BEGIN: Final = f"""
    BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
    SET LOCAL lock_timeout = {_READ_LOCK_WAIT_MILLISECONDS};
    SET LOCAL statement_timeout = '{STATEMENT_SECONDS}s';
    SET LOCAL idle_in_transaction_session_timeout = '10s';
    SET LOCAL row_security = off;
    SET LOCAL jit = off;
    SET LOCAL max_parallel_workers_per_gather = 0
"""
_FREE_CONNECTIONS: Final = """
    SELECT least(
        current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int - count(*),
        (SELECT nullif(rolconnlimit, -1) FROM pg_roles WHERE rolname = session_user)
            - count(*) FILTER (WHERE usename = session_user),
        (SELECT nullif(datconnlimit, -1) FROM pg_database WHERE datname = current_database())
            - count(*) FILTER (WHERE datname = current_database()))
    FROM pg_stat_activity WHERE datname IS NOT NULL
"""
_IS_USER_TABLE: Final = "c.oid >= 16384 AND c.relkind IN ('r', 'p') AND c.relpersistence <> 't'"
"""The SQL condition that selects the user's tables. Object IDs below 16384 are reserved for the server's own."""
_CATALOG_VERSION: Final = f"SELECT count(*), sum(hashtext(c.xmin::text)) FROM pg_class c WHERE {_IS_USER_TABLE}"
_COLUMNS: Final = f"""
    SELECT n.nspname, c.relname, pg_table_is_visible(c.oid), c.relkind = 'p', row_security_active(c.oid),
        CASE c.relkind WHEN 'p' THEN (SELECT sum(relfilenode::bigint) FROM pg_class WHERE relispartition)::text
            ELSE c.relfilenode::text END,
        a.attname, t.typcategory, a.atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype), t.typlen > 0,
        array_position(k.conkey, a.attnum),
        a.attidentity <> '' OR coalesce(pg_get_expr(d.adbin, 0) LIKE 'nextval(%', false),
        coalesce(a.attnum = ANY (f.columns), false)
    FROM pg_class c
    JOIN pg_namespace n ON n.oid = c.relnamespace
    JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
    JOIN pg_type t ON t.oid = a.atttypid
    LEFT JOIN pg_attrdef d ON d.adrelid = c.oid AND d.adnum = a.attnum AND a.attgenerated = ''
    LEFT JOIN pg_constraint k ON k.conrelid = c.oid AND k.contype = 'p'
    LEFT JOIN (
        SELECT conrelid, array_agg(number) AS columns FROM pg_constraint, unnest(conkey) AS number
        WHERE contype = 'f' GROUP BY conrelid
    ) f ON f.conrelid = c.oid
    WHERE {_IS_USER_TABLE} AND NOT c.relispartition
    ORDER BY 3 DESC, 1, 2, a.attnum
"""


class _CatalogTable(NamedTuple):
    schema: str
    name: str
    is_on_search_path: bool
    is_partitioned: bool
    has_row_security: bool
    storage_id: str | None


class _CatalogColumn(NamedTuple):
    name: str
    category: str
    is_whole_number: bool
    has_fixed_size: bool
    key_position: int | None
    """The position in the primary key, from 1."""
    has_sequence: bool
    is_foreign_key: bool


class PostgreSqlConnection(Connection):
    """A session with PostgreSQL 12 or later, or with a pooler in front of it."""

    _driver: Driver

    def _log_in(self, stream: socket.socket, login: DatabaseLogin, password: str | None, timeout: float) -> None:
        stream.settimeout(timeout)
        refusal = UnreadReason.NO_PASSWORD if password is None else UnreadReason.LOGIN_REFUSED
        try:
            self._driver = Driver(
                login.user,
                database=login.database,
                password=password,
                sock=stream,
                startup_params={"client_encoding": "UTF8"},
            )
        except DatabaseError as error:
            fields = error.args[0]
            raise LoginFailed(_REASONS_BY_SQLSTATE.get(fields.get("C"), refusal), fields.get("M", "")) from None
        except Exception as error:  # noqa: BLE001 - The driver lets the errors of its SCRAM library pass.
            is_network_error = isinstance(error, OSError) or error.args == ("network error",)
            raise LoginFailed(UnreadReason.UNREACHABLE if is_network_error else refusal, str(error)) from None

    def _log_out(self) -> None:
        # The driver only drops its buffer. If an error's traceback still holds that, the socket stays open.
        with contextlib.suppress(InterfaceError, OSError), self._driver._sock:
            self._driver.close()

    def _begin(self) -> None:
        self.execute(_BEGIN)

    def execute(self, statement: str) -> Sequence[Any]:
        try:
            return self._driver.run(statement) or ()
        except DatabaseError as error:
            fields = error.args[0]
            problem = _PROBLEMS_BY_SQLSTATE.get(fields.get("C"), QueryProblem.OTHER)
            raise QueryFailed(problem, fields.get("M", "")) from None
        except _DRIVER_ERRORS as error:
            raise ConnectionLost(str(error)) from None

    def select(self, query: str) -> Sequence[Any]:
        return self.execute(query)

    def select_joined(self, expression: str, source: str) -> list[str]:
        ((joined,),) = self.select(f"SELECT string_agg({expression}, ' ') FROM {source}")
        return str(joined or "").split()

    def is_replica(self) -> bool:
        return bool(self.select("SELECT pg_is_in_recovery()")[0][0])

    def count_free_connections(self) -> int:
        return int(self.select(_FREE_CONNECTIONS)[0][0])

    def commit_marker(self) -> Hashable:
        # The snapshot lists the transactions that have ended. Only one that writes gets an ID, and so changes it.
        return str(self.execute("SELECT txid_current_snapshot()::text")[0][0])

    def catalog_version(self) -> Hashable:
        return tuple(self.select(_CATALOG_VERSION)[0])

    def tables(self) -> list[TableDefinition]:
        width = len(_CatalogTable._fields)
        groups = itertools.groupby(self.select(_COLUMNS), key=lambda row: _CatalogTable(*row[:width]))
        return [_define(table, [_CatalogColumn(*row[width:]) for row in rows]) for table, rows in groups]

    def lock(self, tables: Sequence[TableDefinition], seconds: float) -> None:
        # These statements are one message, so the scan cannot freeze between taking the lock and limiting it.
        self.execute(f"""
            BEGIN READ ONLY;
            SET LOCAL idle_in_transaction_session_timeout = {max(1, math.floor(1000 * seconds))};
            SET LOCAL lock_timeout = {_SHARED_LOCK_WAIT_MILLISECONDS};
            SET LOCAL statement_timeout = '{STATEMENT_SECONDS}s';
            LOCK TABLE {", ".join(table.source for table in tables)} IN SHARE MODE
        """)


def _define(table: _CatalogTable, columns: Sequence[_CatalogColumn]) -> TableDefinition:
    key = [column for column in columns if column.key_position is not None]
    first_key = next((column for column in key if column.key_position == 1), None)
    serial_key = None
    if first_key is not None and first_key.is_whole_number and (len(key) == 1 or first_key.has_sequence):
        serial_key = _quote(first_key.name)
    qualified_name = f"{_quote(table.schema)}.{_quote(table.name)}"
    return TableDefinition(
        name=table.name if table.is_on_search_path else f"{table.schema}.{table.name}",
        # A table that inherits from this one is read by itself, but a partition is not.
        source=qualified_name if table.is_partitioned else f"ONLY {qualified_name}",
        columns=tuple(Column(column.name.lower(), _type_of(column)) for column in columns),
        values=tuple(map(_text_of, columns)),
        key_positions=tuple(map(columns.index, key)),
        serial_key=serial_key,
        # Each change writes a new version of the row, which has its own place and the ID of its transaction.
        version="concat(tableoid, ctid, xmin)" if table.is_partitioned else "concat(ctid, xmin)",
        checksum="hashtext(xmin::text)",
        storage_id=table.storage_id,
        has_row_security=table.has_row_security,
    )


def _type_of(column: _CatalogColumn) -> ColumnType:
    if column.key_position is not None or column.is_foreign_key or column.has_sequence:
        return ColumnType.REFERENCE
    return _TYPES_BY_CATEGORY.get(column.category, ColumnType.OTHER)


def _text_of(column: _CatalogColumn) -> str:
    text = f"{_quote(column.name)}::text"
    if column.has_fixed_size:
        return text
    return f"CASE WHEN octet_length({text}) > {MAX_VALUE_BYTES} THEN '#' || md5({text}) ELSE {text} END"


def _quote(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
