"""Compares the rows before the first request of a scan with those after its clean-up.

Unlike statements, rows also show the work of triggers, cascades and later jobs. They do not show who has changed them,
so the changes that the scan has probably not asked for are marked, but never left out.

The scan learns of a database only from the connections of the service. If that first connects during a request that
writes, the first reading follows that request, and the result says so.
"""

import dataclasses
import re
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.proxy.results.calls import WriteOperation
from raftchaos.scan.databases.keys import has_primary_key, public_key
from raftchaos.scan.databases.scanned_databases import ScannedDatabases
from raftchaos.scan.databases.snapshots import RowVersions, Snapshot, TableSnapshot, changes_between, differing_rows
from raftchaos.scan.history.classifier import words_of
from raftchaos.scan.model.roles import Basis, Role
from raftchaos.scan.model.rows import LimitedTable, TableKey, TableLimit, UnreadReason
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.results.left_behind import (
    ChangeOrigin,
    LeftRecords,
    ListedRow,
    RowComparison,
    TableChange,
    add_up_changes,
    is_same_table,
)
from raftchaos.scan.workloads.openapi.cascades import Deletion, ExistingRows

_MAY_BE_READ: Final = (None, UnreadReason.NOT_NEEDED, UnreadReason.UNKNOWN_LOGIN)
"""The states of a database that the reader has not given up on."""
_TIME_OF_LAST_USE: Final = re.compile(r"(activity|active|seen|accessed|visited|login|logged in|sign in) (at|on|time)")
"""The columns for the time of a user's last activity. Any request of the scan may set them."""


class RowAudit:
    """The rows that existed before a scan.

    Args:
        refresh_trace: Fetches the latest calls, from which `databases` learns of the service's connections.
    """

    def __init__(self, databases: ScannedDatabases, refresh_trace: Callable[[], Awaitable[None]]) -> None:
        self._databases = databases
        self._refresh_trace = refresh_trace
        self._baseline: dict[TableKey, TableSnapshot] = {}
        self._late_databases: dict[str, float] = {}
        """The time of the first reading of each database that the scan had written to by then."""
        self._existing_rows = ExistingRows()
        self._has_written = False

    async def before_request(self, *, writes: bool, own_records: Callable[[], Sequence[LeftRecords]]) -> None:
        """Read the databases that have become known. No fault may be active.

        Args:
            own_records: Returns the records that the scan has created so far.
        """
        if not self._baseline:
            await self._refresh_trace()
        if self._has_written:
            self._baseline = self._databases.rows_before_first_write | self._baseline
        readable = {access.dependency for access in self._databases.accesses() if access.unread_reason in _MAY_BE_READ}
        new_databases = readable - _databases_in(self._baseline)
        if new_databases:
            snapshot = await self._databases.snapshot()
            tables = {key: table for key, table in snapshot.items() if key[0] in new_databases}
            if tables and self._has_written:
                self._late_databases |= dict.fromkeys(sorted(_databases_in(tables)), now())
                tables = _without_records(tables, own_records())
            self._baseline |= tables
        self._has_written |= writes

    async def may_cascade(self, deletion: Deletion) -> bool:
        """Read the rows again, and return whether a deletion might remove one that existed before the scan."""
        tables = self._databases.rows_before_first_write | self._baseline
        current = await self._databases.snapshot() if tables else {}
        read_databases = _databases_in(tables)
        accesses = self._databases.accesses()
        has_all = all(access.unread_reason is None and access.dependency in read_databases for access in accesses)
        rows = ExistingRows(tables, has_all_databases=has_all, late_readings=dict(self._late_databases))
        if rows != self._existing_rows:  # Otherwise keep the old one, whose index is slow to build.
            self._existing_rows = rows
        return self._existing_rows.may_be_deleted_by(deletion, current)

    async def compare(self, knowledge: Knowledge) -> RowComparison | None:
        """Read the rows again, and return their changes. Return None if nothing was written and nothing has changed."""
        snapshot = await self._databases.snapshot() if self._baseline else {}
        read_databases = _databases_in(self._baseline) & _databases_in(snapshot)
        known_databases = {access.dependency for access in self._databases.accesses()}
        comparison = replace(
            compare_snapshots(self._baseline, snapshot, knowledge),
            unread_databases=tuple(sorted(known_databases - read_databases)),
            late_databases=tuple(name for name in self._late_databases if name in read_databases),
        )
        return comparison if self._has_written or comparison.changes else None


def compare_snapshots(before: Snapshot, after: Snapshot, knowledge: Knowledge) -> RowComparison:
    """Return the changes in the databases that both snapshots have, and the tables that cannot be compared whole."""
    readings = changes_between(before, after)
    changes = (change for key in readings.tables for change in _changes_in(key, before[key], after[key], knowledge))
    databases = _databases_in(before) & _databases_in(after)
    created_or_dropped = sorted(key for key in before.keys() ^ after.keys() if key[0] in databases)
    unreadable = [LimitedTable(*key, TableLimit.UNREADABLE) for key in created_or_dropped]
    return RowComparison(
        tables=readings.tables,
        changes=add_up_changes(changes),
        limited_tables=(*readings.limited_tables, *unreadable),
    )


def _databases_in(snapshot: Snapshot) -> set[str]:
    return {dependency for dependency, _ in snapshot}


def _without_records(snapshot: Snapshot, own_records: Iterable[LeftRecords]) -> dict[TableKey, TableSnapshot]:
    """Return a snapshot without the rows of some records, as far as their tables and their IDs are known."""
    tables = dict(snapshot)
    for records in own_records:
        if len(records.tables) != 1:
            continue
        own_keys = {(identifier,) for identifier in records.identifiers}
        for table_key, table in tables.items():
            if is_same_table(records.tables[0], table_key[1]):
                rows = {key: row for key, row in table.rows.items() if _as_texts(key) not in own_keys}
                tables[table_key] = dataclasses.replace(table, rows=rows)
    return tables


def _as_texts(key: object) -> tuple[str, ...]:
    return tuple(map(str, key)) if isinstance(key, tuple) else (str(key),)


def _changes_in(
    table_key: TableKey, before: TableSnapshot, after: TableSnapshot, knowledge: Knowledge
) -> Iterator[TableChange]:
    """Yield an entry for each row that differs between two snapshots of a table."""
    dependency, table = table_key
    origins = _Origins(table_key, knowledge)
    for row in differing_rows(before, after):
        operation = _operation_on(row)
        columns = _changed_columns(after, row)
        yield TableChange(
            dependency=dependency,
            table=table,
            operation=operation,
            origin=origins.of(operation, columns),
            count=1,
            columns=columns,
            rows=(ListedRow(public_key(table, after.columns, row), columns),),
            has_primary_key=has_primary_key(row),
        )


def _operation_on(row: RowVersions) -> WriteOperation:
    if row.before is None:
        return WriteOperation.INSERT
    return WriteOperation.DELETE if row.after is None else WriteOperation.UPDATE


def _changed_columns(table: TableSnapshot, row: RowVersions) -> tuple[str, ...]:
    if row.before is None or row.after is None:
        return ()
    values = zip(table.columns, row.before, row.after, strict=True)
    return tuple(column.name for column, old_value, new_value in values if old_value != new_value)


class _Origins:
    """Tells what the changes in one table are likely due to."""

    def __init__(self, table_key: TableKey, knowledge: Knowledge) -> None:
        dependency, table = table_key
        self._classifier = knowledge.classifier
        calls = [call for profile in knowledge.working_profiles for call in profile.last_calls]
        names_in_calls = (name for call in calls for name in (*call.tables_written, *call.tables_read))
        self._name = next((name for name in names_in_calls if is_same_table(name, table)), table)
        idle_calls = (call for call in knowledge.background.calls if call.proxy == dependency)
        idle_changes = [change for call in idle_calls for change in call.changes if is_same_table(change.table, table)]
        self._idle_operations = {change.operation for change in idle_changes}
        self._idle_columns = {column.lower() for change in idle_changes for column in change.updated_columns}

    def of(self, operation: WriteOperation, columns: Sequence[str]) -> ChangeOrigin:
        """Return the origin of a change to one row. Only an update has columns."""
        table = self._classifier.classify_table(self._name)
        # A job board keeps its data in `jobs`, so a name alone excuses no deletion.
        is_guessed_deletion = table.basis is Basis.GUESS and operation is WriteOperation.DELETE
        if table.role in (Role.BOOKKEEPING, Role.QUEUE) and not is_guessed_deletion:
            return ChangeOrigin.BOOKKEEPING
        if operation is not WriteOperation.UPDATE:
            return ChangeOrigin.IDLE_SERVICE if operation in self._idle_operations else ChangeOrigin.SCAN
        content = [name for name in columns if not self._is_bookkeeping(name)]
        if not content:
            return ChangeOrigin.BOOKKEEPING
        is_idle_change = self._idle_columns.issuperset(name.lower() for name in content)
        return ChangeOrigin.IDLE_SERVICE if is_idle_change else ChangeOrigin.SCAN

    def _is_bookkeeping(self, column: str) -> bool:
        if self._classifier.classify_column(self._name, column).role.is_incidental:
            return True
        return _TIME_OF_LAST_USE.fullmatch(" ".join(words_of(column))) is not None
