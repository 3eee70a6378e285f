"""A database server with PostgreSQL's simple query protocol and its default isolation level, READ COMMITTED.

SQLite evaluates the statements, and holds the committed rows. A transaction keeps the rows that it has changed to
itself until it commits. A write, or a SELECT with FOR UPDATE, locks each unique value of its rows. If another
transaction has one of these locks, the statement waits for its end, and is then evaluated again.

Each table gets a column `id`. An UPDATE must not change a unique value. Deadlocks are not detected, and there is no
read-only mode, which the trials of a failover need.
"""

import asyncio
import contextlib
import itertools
import re
import sqlite3
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from tests.support.protocols.postgresql_wire import READY_FOR_QUERY, postgresql_message

UNIQUE_VIOLATION: Final = "23505"
_SYNTAX_ERROR: Final = "42601"
_IN_FAILED_TRANSACTION: Final = "25P02"
_TABLE: Final = re.compile(r"(?:INTO|UPDATE|FROM) (\w+)")
_ROUTINE_CALL: Final = re.compile(r"(?:SELECT|CALL) (?P<name>\w+)\((?P<argument>.*)\)")

_Row = dict[str, Any]
_Changes = dict[tuple[str, int], _Row | None]
"""The new content of rows by their table and their ID. It is None for a deleted row."""
_Lock = tuple[str, str, object]
"""A table, one of its unique columns, and a value."""


@dataclass
class _Transaction:
    changes: _Changes = field(default_factory=dict)
    has_failed: bool = False
    ended: asyncio.Event = field(default_factory=asyncio.Event)


class Database:
    """The server and its data.

    Args:
        tables: The definitions of the columns of each table.
    """

    def __init__(self, tables: Mapping[str, str]) -> None:
        self.routines: dict[str, str] = {}
        """The statement of each stored function or procedure, with `?` for its one argument."""
        self._sqlite = sqlite3.connect(":memory:", isolation_level=None)
        self._sqlite.row_factory = sqlite3.Row
        self._sqlite.create_function("next_id", 0, itertools.count(1).__next__)
        self._unique_columns: dict[str, list[str]] = {}
        self._lock_owners: dict[_Lock, _Transaction] = {}
        for table, columns in tables.items():
            self._sqlite.execute(f"CREATE TABLE {table} (id int UNIQUE DEFAULT (next_id()), {columns})")
            self._unique_columns[table] = ["id", *re.findall(r"(\w+) \w+ UNIQUE", columns)]

    def close(self) -> None:
        self._sqlite.close()

    def query(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        """Run a statement directly on the committed data, without a connection and without locks."""
        return [tuple(row) for row in self._sqlite.execute(statement, values)]

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection. Its end rolls back its transaction."""
        transaction: _Transaction | None = None
        try:
            with contextlib.closing(writer), contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
                await reader.readexactly(int.from_bytes(await reader.readexactly(4)) - 4)
                writer.write(postgresql_message(b"R", bytes(4)) + READY_FOR_QUERY)
                while True:
                    _, body = await read_message(reader)
                    for statement in body[:-1].decode().split("; "):
                        reply, transaction = await self._respond(statement, transaction)
                        writer.write(reply)
                    status = b"I" if transaction is None else b"E" if transaction.has_failed else b"T"
                    writer.write(postgresql_message(b"Z", status))
        finally:
            if transaction is not None:
                self._end(transaction, commits=False)

    async def _respond(self, statement: str, transaction: _Transaction | None) -> tuple[bytes, _Transaction | None]:
        """Return the reply to a statement, and the transaction that is open after it."""
        if statement in ("COMMIT", "ROLLBACK"):
            if transaction is None:
                return _completion(statement), None
            commits = statement == "COMMIT" and not transaction.has_failed
            self._end(transaction, commits=commits)
            return _completion("COMMIT" if commits else "ROLLBACK"), None
        if transaction is not None and transaction.has_failed:
            return _error(_IN_FAILED_TRANSACTION, statement), transaction
        if statement == "BEGIN":
            return _completion(statement), transaction or _Transaction()
        current = transaction or _Transaction()
        try:
            reply = await self._execute(statement, current)
        except sqlite3.Error as error:
            reply = _error(UNIQUE_VIOLATION if isinstance(error, sqlite3.IntegrityError) else _SYNTAX_ERROR, statement)
            current.has_failed = True
        if transaction is None or current.has_failed:
            self._end(current, commits=not current.has_failed)
        return reply, transaction

    async def _execute(self, statement: str, transaction: _Transaction) -> bytes:
        verb = statement.split()[0]
        if (call := _ROUTINE_CALL.fullmatch(statement)) and call["name"] in self.routines:
            await self._execute(self.routines[call["name"]].replace("?", call["argument"]), transaction)
            return _completion("CALL") if verb == "CALL" else _data_row({"result": ""}) + _completion("SELECT 1")
        if verb == "SELECT":
            query = statement.removesuffix(" FOR UPDATE")
            if query != statement:
                await self._lock_rows("SELECT *" + query[query.index(" FROM ") :], transaction)
            rows = self._evaluate(query, transaction)
            return b"".join(map(_data_row, rows)) + _completion(f"SELECT {len(rows)}")
        table, rows = await self._lock_rows(f"{statement} RETURNING *", transaction)
        transaction.changes |= {(table, row["id"]): None if verb == "DELETE" else row for row in rows}
        return _completion(f"INSERT 0 {len(rows)}" if verb == "INSERT" else f"{verb} {len(rows)}")

    async def _lock_rows(self, statement: str, transaction: _Transaction) -> tuple[str, list[_Row]]:
        """Lock the rows that a statement returns, and return them with their table."""
        while True:
            rows = self._evaluate(statement, transaction)
            table = _TABLE.findall(statement)[0]
            locks = [(table, column, row[column]) for row in rows for column in self._unique_columns[table]]
            owners = (self._lock_owners.get(lock, transaction) for lock in locks)
            other = next((owner for owner in owners if owner is not transaction), None)
            if other is None:
                self._lock_owners |= dict.fromkeys(locks, transaction)
                return table, rows
            await other.ended.wait()

    def _evaluate(self, statement: str, transaction: _Transaction) -> list[_Row]:
        """Return the rows of a statement as a transaction sees them, and store nothing."""
        self._sqlite.execute("BEGIN")
        try:
            self._store(transaction.changes)
            return [dict(row) for row in self._sqlite.execute(statement)]
        finally:
            self._sqlite.execute("ROLLBACK")

    def _store(self, changes: _Changes) -> None:
        for (table, row_id), row in changes.items():
            self.query(f"DELETE FROM {table} WHERE id = ?", row_id)
            if row is not None:
                self.query(f"INSERT INTO {table} VALUES ({', '.join('?' * len(row))})", *row.values())

    def _end(self, transaction: _Transaction, *, commits: bool) -> None:
        if commits:
            self._store(transaction.changes)
        self._lock_owners = {lock: owner for lock, owner in self._lock_owners.items() if owner is not transaction}
        transaction.ended.set()


async def read_message(reader: asyncio.StreamReader) -> tuple[bytes, bytes]:
    """Return the type byte and the body of the next message."""
    header = await reader.readexactly(5)
    return header[:1], await reader.readexactly(int.from_bytes(header[1:]) - 4)


def _completion(tag: str) -> bytes:
    return postgresql_message(b"C", tag.encode() + b"\0")


def _error(code: str, statement: str) -> bytes:
    """Return an error that quotes its statement, by which the proxy recognizes one that it has made invalid."""
    return postgresql_message(b"E", f"SERROR\0VERROR\0C{code}\0Mcannot run {statement}\0\0".encode())


def _data_row(row: _Row) -> bytes:
    values = [str(value).encode() for value in row.values()]
    return postgresql_message(b"D", len(values).to_bytes(2) + b"".join(len(each).to_bytes(4) + each for each in values))
