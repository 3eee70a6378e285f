"""Turns the rows that a transaction has changed into the writes that a proxy would have seen.

There is one write for each table and operation, such as `UPDATE orders`. It differs from a real statement in what the
rows cannot show: it has no condition, a sum looks like a value that was set, and an unchanged column is missing.
"""

import hashlib
import secrets
from collections import defaultdict
from collections.abc import Collection, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.proxy.calls.writes import Value, number_value, opaque_value, text_value
from raftchaos.proxy.results.calls import (
    Assignment,
    Call,
    CallKind,
    CallOutcome,
    CallProtocol,
    Change,
    ValueKind,
    WriteOperation,
)
from raftchaos.scan.databases.cells import Column, ColumnType
from raftchaos.scan.databases.snapshots import RowVersions, TableSnapshot, differing_rows
from raftchaos.scan.databases.sqlite.reading import Tables

_HASH_KEY: Final = secrets.token_bytes()
"""The key of the digests. It is never stored, so nobody can test a guessed value against a digest."""
_HASH_BYTES: Final = 8
_MAX_UPDATED_ROWS: Final = 10
"""The number of updated rows whose values a write lists."""
_IS_IDEMPOTENT: Final = {WriteOperation.INSERT: False, WriteOperation.UPDATE: None, WriteOperation.DELETE: True}


def blank_call(name: str, kind: CallKind) -> Call:
    """Return a successful call that still lacks its ID, its dependency, its connection and its times."""
    return Call(
        id=0,
        proxy="",
        connection=0,
        protocol=CallProtocol.SQLITE,
        name=name,
        kind=kind,
        started_at=0.0,
        outcome=CallOutcome.ANSWERED,
        in_transaction=kind is not CallKind.CONTROL,
    )


def writes_between(before: Tables, after: Tables, sought_values: Collection[str] = ()) -> list[Call]:
    """Return the writes between two readings, as blank calls. Their real order is unknown."""
    rows_by_write: defaultdict[tuple[WriteOperation, str], list[RowVersions]] = defaultdict(list)
    for name, table in after.items():
        old_table = before.get(name)
        if old_table is not None and (old_table.columns, old_table.limit) == (table.columns, table.limit):
            for row in differing_rows(old_table, table):
                rows_by_write[_operation_of(row), name].append(row)
    order = list(WriteOperation)
    return [
        _write(operation, name, after[name], rows_by_write[operation, name], sought_values)
        for operation, name in sorted(rows_by_write, key=lambda write: (order.index(write[0]), write[1]))
    ]


def _operation_of(row: RowVersions) -> WriteOperation:
    if row.before is None:
        return WriteOperation.INSERT
    return WriteOperation.DELETE if row.after is None else WriteOperation.UPDATE


def _write(
    operation: WriteOperation,
    name: str,
    table: TableSnapshot,
    rows: Sequence[RowVersions],
    sought_values: Collection[str],
) -> Call:
    listed_rows = rows[: _MAX_UPDATED_ROWS if operation is WriteOperation.UPDATE else 1]
    changes = []
    for row in listed_rows:
        values = _new_values(table.columns, row)
        change = Change(
            operation=operation,
            table=name,
            row_digest="" if operation is WriteOperation.INSERT else _digest(repr((name, row.key)).encode()),
            assignments=tuple(_assignment(column, value) for column, value in values),
            rows_changed=1 if len(listed_rows) > 1 else None,
        )
        changes.append(change)
    texts = (value for row in rows for _, value in _new_values(table.columns, row) if isinstance(value, str))
    return replace(
        blank_call(f"{operation.name} {name}", CallKind.WRITE),
        digest=_digest(repr(changes).encode()),
        is_idempotent=_IS_IDEMPOTENT[operation],
        rows_changed=len(rows),
        has_matched_rows=operation is WriteOperation.UPDATE,
        change=changes[0],
        further_changes=tuple(changes[1:]),
        tables_read=(name,),  # The reads are unknown, and those of the same table are the likeliest.
        tables_written=(name,),
        has_request_data=any(sought in text for text in texts for sought in sought_values),
    )


def _new_values(columns: Sequence[Column], row: RowVersions) -> list[tuple[Column, object]]:
    """Return the columns that a row has got a value for, without a key that SQLite has handed out."""
    if row.after is None:
        return []
    values = []
    for position, (column, value) in enumerate(zip(columns, row.after, strict=True)):
        if row.before is not None:
            is_written = value != row.before[position]
        else:
            is_written = not (column.type is ColumnType.REFERENCE and isinstance(value, int) and value == row.key)
        if is_written:
            values.append((column, value))
    return values


def _assignment(column: Column, stored: object) -> Assignment:
    value = _value_of(column, stored)
    return Assignment(column.name, value.kind, _digest(value.fingerprint), item_count=value.item_count)


def _value_of(column: Column, stored: object) -> Value:
    if stored is None or column.type in (ColumnType.REFERENCE, ColumnType.FLAG):
        return opaque_value(repr(stored).encode())
    if column.type is ColumnType.TIME:
        return opaque_value(repr(stored).encode(), ValueKind.TIME)
    if isinstance(stored, int | float):
        return number_value(stored)
    return opaque_value(stored) if isinstance(stored, bytes) else text_value(str(stored).encode())


def _digest(content: bytes) -> str:
    return hashlib.blake2b(content, key=_HASH_KEY, digest_size=_HASH_BYTES).hexdigest()
