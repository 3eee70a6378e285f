"""The changes that the requests from an OpenAPI document have made to the data, and that the scan has not undone.

They are read from the rows where possible. Otherwise they are inferred from the calls and the responses.
"""

import itertools
from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from enum import StrEnum
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common.records.record import Count, Record, Text, Texts
from raftchaos.proxy.results.calls import WriteOperation
from raftchaos.scan.model.rows import LimitedTable

_MAX_IDENTIFIERS: Final = 100
"""The number of IDs that are listed for one operation. A creation without a deletion leaves hundreds of records."""
MAX_LISTED_ROWS: Final = 1_000
"""The number of rows that are listed for one kind of change in one table. The others are only counted."""


# ---- From the calls and the responses


class LeftRecords(Record, frozen=True, kw_only=True):
    """The records that one operation has created, and that the scan has not deleted."""

    operation: Text
    count: Count = 0
    possible_count: Count = 0
    """The number of further ones that may exist, as after a creation or a deletion without a response."""
    identifiers: Texts = ()
    """The IDs of the first of the `count` records, as far as the responses have shown them."""
    tables: Texts = ()
    """The tables that hold the records, as far as the calls have shown them."""


class ChangedRecord(Record, frozen=True, kw_only=True):
    """A creation that has changed a record which existed before its run. The scan has sent it no more."""

    operation: Text
    table: Text | None = None
    """The table of that record, if the trace has shown the change."""
    identifier: Text | None = None
    """The ID of that record, if the response has shown the change."""


def add_up(entries: Iterable[LeftRecords]) -> tuple[LeftRecords, ...]:
    """Return one entry for each operation, those with the most records first."""
    totals: dict[str, LeftRecords] = {}
    for entry in entries:
        total = totals.get(entry.operation, LeftRecords(operation=entry.operation))
        totals[entry.operation] = LeftRecords(
            operation=entry.operation,
            count=total.count + entry.count,
            possible_count=total.possible_count + entry.possible_count,
            identifiers=(*total.identifiers, *entry.identifiers)[:_MAX_IDENTIFIERS],
            tables=tuple(sorted({*total.tables, *entry.tables})),
        )
    return tuple(sorted(totals.values(), key=lambda total: (-total.count, -total.possible_count)))


# ---- From the rows


class ChangeOrigin(StrEnum):
    """The likely reason for a change of a row. The first one matters most."""

    SCAN = "scan"
    """Nothing but the requests of the scan explains it."""
    IDLE_SERVICE = "idle_service"
    """The service makes the same kind of change while it gets no request."""
    BOOKKEEPING = "bookkeeping"
    """The table is a log, a cache or a queue, or only columns such as `last_login` have changed."""


class ListedRow(Record, frozen=True):
    """A row that differs after a scan."""

    key: Text | None
    """Its primary key, or None if that may be private."""
    columns: Texts = ()
    """The names of the columns whose values have changed, if it was updated."""


class TableChange(Record, frozen=True, kw_only=True):
    """The rows of one table that were updated, deleted or inserted, for the same likely reason."""

    dependency: Text
    table: Text
    operation: WriteOperation
    origin: ChangeOrigin
    count: Count
    columns: Texts = ()
    """The columns that have changed in any of the rows."""
    rows: tuple[ListedRow, ...] = ()
    """The first `MAX_LISTED_ROWS` of them."""
    has_primary_key: bool = True
    """If the table has none, an updated row counts as a deleted and an inserted one."""


class RowComparison(Record, frozen=True, kw_only=True):
    """The differences between the rows before a scan and those after its clean-up."""

    tables: tuple[tuple[Text, Text], ...] = ()
    """The dependency and the name of each table that was compared, even if only in its newest rows."""
    changes: tuple[TableChange, ...] = ()
    limited_tables: tuple[LimitedTable, ...] = ()
    """The tables that were compared only in part, or not at all."""
    unread_databases: Texts = ()
    """The dependencies whose rows were not read both times."""
    late_databases: Texts = ()
    """The dependencies whose first reading has followed a request that writes."""

    @property
    def existing_rows(self) -> list[TableChange]:
        """The updates and the deletions."""
        return [change for change in self.changes if change.operation is not WriteOperation.INSERT]

    @property
    def new_rows(self) -> list[TableChange]:
        """The insertions."""
        return [change for change in self.changes if change.operation is WriteOperation.INSERT]

    def has_new_rows_of(self, table: str) -> bool:
        """Return whether the comparison shows the rows that were added to a table, given its name in a call."""
        return any(is_same_table(table, name) for _, name in self.tables)

    def covers(self, table: str | None) -> bool:
        """Return whether the comparison shows every change of the scan to a table, given its name in a call."""
        partial_names = {limited.table for limited in self.limited_tables}
        # A change that the comparison attributes to something else may be the scan's own, as seen in a call.
        partial_names |= {change.table for change in self.existing_rows if change.origin is not ChangeOrigin.SCAN}
        names = (name for dependency, name in self.tables if dependency not in self.late_databases)
        return table is not None and any(is_same_table(table, name) for name in names if name not in partial_names)


def is_same_table(name_in_call: str, name_in_rows: str) -> bool:
    """Return whether two names mean one table. A call may name the schema although it need not."""
    return name_in_rows in (name_in_call.lower(), name_in_call.lower().rpartition(".")[2])


def not_shown_by_rows(entries: Iterable[LeftRecords], comparison: RowComparison | None) -> tuple[LeftRecords, ...]:
    """Return the entries whose records are not known to be in tables that were compared."""
    if comparison is None:
        return tuple(entries)
    return tuple(
        entry for entry in entries if not (entry.tables and all(map(comparison.has_new_rows_of, entry.tables)))
    )


class NewRecordCount(NamedTuple):
    """The number of records that a scan has left, or a lower bound."""

    total: int
    is_exact: bool


def count_new_records(entries: Iterable[LeftRecords], comparison: RowComparison) -> NewRecordCount:
    """Count each new row and each left record once. A record may be one of those rows unless its tables are others."""
    row_count = sum(change.count for change in comparison.new_rows if change.origin is ChangeOrigin.SCAN)
    separate_count = 0
    doubtful_count = 0
    for entry in entries:
        if entry.tables and not any(map(comparison.has_new_rows_of, entry.tables)):
            separate_count += entry.count
        else:
            doubtful_count += entry.count
    return NewRecordCount(separate_count + max(row_count, doubtful_count), is_exact=not (row_count and doubtful_count))


def add_up_changes(changes: Iterable[TableChange]) -> tuple[TableChange, ...]:
    """Return one entry for each table, operation and origin. The scan's own come first, and among them the largest."""
    groups: defaultdict[Hashable, list[TableChange]] = defaultdict(list)
    for change in changes:
        groups[change.dependency, change.table, change.operation, change.origin].append(change)
    totals = []
    for group in groups.values():
        rows = itertools.chain.from_iterable(change.rows for change in group)
        total = replace(
            group[0],
            count=sum(change.count for change in group),
            columns=tuple(dict.fromkeys(column for change in group for column in change.columns)),
            rows=tuple(itertools.islice(rows, MAX_LISTED_ROWS)),
        )
        totals.append(total)
    return tuple(sorted(totals, key=lambda total: (list(ChangeOrigin).index(total.origin), -total.count, total.table)))


def merge_comparisons(comparisons: Sequence[RowComparison]) -> RowComparison | None:
    """Return the comparisons of several shards as one. A row that several have changed counts for each."""
    if not comparisons:
        return None
    return RowComparison(
        tables=tuple(sorted({table for each in comparisons for table in each.tables})),
        changes=add_up_changes(change for each in comparisons for change in each.changes),
        limited_tables=tuple(dict.fromkeys(table for each in comparisons for table in each.limited_tables)),
        unread_databases=tuple(sorted({name for each in comparisons for name in each.unread_databases})),
        late_databases=tuple(sorted({name for each in comparisons for name in each.late_databases})),
    )
