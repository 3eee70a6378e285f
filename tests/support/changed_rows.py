"""Builders for the rows that a run has changed, and for the trials that have them."""

import itertools
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks.framework.check import Check, Judgment
from raftchaos.scan.databases.cells import Column, ColumnType
from raftchaos.scan.databases.snapshots import TableSnapshot, changes_between
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.rows import RowChanges, TableLimit
from tests.support.repeated_requests import Service

TABLES = ("accounts", "audit_log", "carts", "entries", "lines", "mails", "orders", "shipments")
"""The tables that every reading has."""


class Change(NamedTuple):
    """Two versions of a row."""

    table: str
    before: Mapping[str, object] | None
    after: Mapping[str, object] | None


def inserted(table: str, **values: object) -> Change:
    return Change(table, None, values)


def deleted(table: str) -> Change:
    return Change(table, {}, None)


def updated(table: str, **values: tuple[object, object]) -> Change:
    """Return an update with the old and the new value of each column."""
    before, after = ({column: pair[index] for column, pair in values.items()} for index in (0, 1))
    return Change(table, before, after)


def rows(
    *changes: Change, limits: Mapping[str, TableLimit] | None = None, dependency: str = "postgresql"
) -> RowChanges:
    """Return the differences between two snapshots. The type of a column follows from its values."""
    before = {}
    after = {}
    for table in TABLES:
        own_changes = [change for change in changes if change.table == table]
        versions = [version for change in own_changes for version in (change.before, change.after) if version]
        types = {name: _type_of(value) for version in versions for name, value in version.items() if value is not None}
        names = dict.fromkeys(itertools.chain(*versions))
        columns = tuple(Column(name, types.get(name, ColumnType.OTHER)) for name in names)
        limit = (limits or {}).get(table)
        for snapshot, index in ((before, 1), (after, 2)):
            present = {key: change[index] for key, change in enumerate(own_changes) if change[index] is not None}
            table_rows = {key: tuple(row.get(name) for name in names) for key, row in present.items()}
            snapshot[dependency, table] = TableSnapshot(columns, table_rows, limit)
    return changes_between(before, after)


def _type_of(value: object) -> ColumnType:
    return {bool: ColumnType.FLAG, int: ColumnType.NUMBER, float: ColumnType.NUMBER}.get(type(value), ColumnType.OTHER)


class ServiceWithRows(Service):
    """A request whose serial runs have rows. The trials that it judges get those of `found`.

    Args:
        once: Returns the rows after one copy, given the number of the run.
        twice: The same after two copies.
    """

    def __init__(
        self,
        first: Sequence[Call],
        second: Sequence[Call],
        once: Callable[[int], RowChanges],
        twice: Callable[[int], RowChanges],
        second_status: int = 200,
    ) -> None:
        super().__init__(first, second, second_status)
        self.profile = replace(self.profile, row_changes=tuple(map(once, range(3))))
        self.baseline.profile = self.profile
        histories = [replace(self.serial, rows_of_first_copy=once(run), rows=twice(run)) for run in (1, 2)]
        self.baseline.runs = list(map(self.baseline.result_of, histories))
        self.found = RowChanges()

    def with_rows(self, found: RowChanges) -> ServiceWithRows:
        self.found = found
        return self

    def judge(self, check: Check, history: History) -> Judgment:
        return super().judge(check, replace(history, rows=self.found))
