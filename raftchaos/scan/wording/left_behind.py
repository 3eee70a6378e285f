"""Words what the requests from an OpenAPI document have changed, and what they have left behind."""

from collections.abc import Iterator, Sequence
from typing import Final

from raftchaos.common.text import format_names
from raftchaos.proxy.results.calls import WriteOperation
from raftchaos.reports.text import count_of, format_count
from raftchaos.scan.model.rows import NEWEST_ROWS, TableLimit
from raftchaos.scan.results.left_behind import (
    ChangedRecord,
    ChangeOrigin,
    LeftRecords,
    RowComparison,
    TableChange,
    count_new_records,
)
from raftchaos.scan.results.scan_result import ScanResult

_MAX_SHOWN_IDENTIFIERS: Final = 3
_MAX_SHOWN_TABLES: Final = 10
"""The number of tables that are listed. The JSON report has more tables, and more identifiers."""
_ORIGINS: Final = {
    ChangeOrigin.SCAN: "",
    ChangeOrigin.IDLE_SERVICE: " The idle service makes such changes too.",
    ChangeOrigin.BOOKKEEPING: " That looks like bookkeeping.",
}
_LIMITS: Final = {
    TableLimit.NEWEST_ROWS: f"Compared only in their newest {NEWEST_ROWS:,} rows",
    TableLimit.TOO_LARGE: "Not compared because of their size",
    TableLimit.LOCKED: "Not compared because of a lock",
    TableLimit.ROW_SECURITY: "Not compared because of row-level security",
    TableLimit.FORBIDDEN: "Not compared, because the service's user may not read them",
    TableLimit.VIRTUAL: "Not compared, because they are virtual tables",
    TableLimit.UNREADABLE: "Not compared, because they could not be read alike before and after the scan",
}
_INFERRED: Final = "so the scan knows only the changes that calls and responses have shown"


def describe_left_behind(
    changed: Sequence[ChangedRecord], left: Sequence[LeftRecords], comparison: RowComparison | None
) -> tuple[str, ...]:
    """Return lines about the existing data that has changed, about new data, and about the rows that were not read."""
    if comparison is None:
        return (*(_describe_change(change, RowComparison()) for change in changed), *map(_describe_records, left))
    return (
        *_describe_existing_rows(comparison),
        *(_describe_change(change, comparison) for change in changed),
        *_describe_tables(comparison.new_rows, "New rows are also in"),
        *map(_describe_records, left),
        *_describe_gaps(comparison),
    )


def summarize_changes(result: ScanResult) -> str | None:
    """Return one short sentence about what a scan has done to the data, or None if no change was noticed."""
    comparison = result.row_comparison or RowComparison()
    clauses = []
    changes = [change for change in comparison.existing_rows if change.origin is ChangeOrigin.SCAN]
    if changes:
        clauses.append(f"changed or deleted {count_of(sum(change.count for change in changes), 'existing row')}")
    if any(not comparison.covers(change.table) for change in result.changed_records):
        clauses = ["changed or deleted existing records"]  # The number of these records is not known.
    left = count_new_records(result.left_records, comparison)
    if left.total:
        bound = "" if left.is_exact else "at least "
        clauses.append(f"left {bound}{count_of(left.total, 'new one' if clauses else 'new record')}")
    elif result.left_records or result.has_unfinished_flow:
        clauses.append("may have left data")
    return f"The scan {' and '.join(clauses)}." if clauses else None


# ---- From the rows


def _describe_existing_rows(comparison: RowComparison) -> Iterator[str]:
    if comparison.tables and not comparison.existing_rows:
        yield f"No existing row has changed in the {count_of(len(comparison.tables), 'table')} that the scan compared."
    yield from _describe_tables(comparison.existing_rows, "Existing rows have also changed in")


def _describe_tables(changes: Sequence[TableChange], rest_label: str) -> Iterator[str]:
    yield from map(_describe_table, changes[:_MAX_SHOWN_TABLES])
    if rest := changes[_MAX_SHOWN_TABLES:]:
        yield f"{rest_label} {_some_names([change.table for change in rest])}. A JSON report lists them."


def _describe_table(change: TableChange) -> str:
    keys = _some_identifiers([row.key for row in change.rows if row.key is not None], change.count)
    if change.operation is WriteOperation.INSERT:
        return f"{change.table}: {count_of(change.count, 'new row')}{keys}.{_ORIGINS[change.origin]}"
    if change.operation is WriteOperation.UPDATE:
        action = f"changed in {_some_names(change.columns)}"
    else:
        action = "deleted" if change.has_primary_key else "changed or deleted"
    return f"{change.table}: {count_of(change.count, 'existing row')}{keys} {action}.{_ORIGINS[change.origin]}"


def _describe_gaps(comparison: RowComparison) -> Iterator[str]:
    if comparison.unread_databases:
        yield f"The rows of {format_names(comparison.unread_databases)} were not compared, {_INFERRED}."
    elif not (comparison.tables or comparison.limited_tables):
        yield f"No rows were read, {_INFERRED}."
    if comparison.late_databases:
        yield (
            f"The scan could read {format_names(comparison.late_databases)} only after it had begun to write. Earlier "
            "changes are missing, and earlier new rows may count as existing ones."
        )
    for limit, label in _LIMITS.items():
        if names := [table.table for table in comparison.limited_tables if table.limit is limit]:
            yield f"{label}: {_some_names(names)}."


def _some_names(names: Sequence[str]) -> str:
    return format_names(list(dict.fromkeys(names)))


def _some_identifiers(identifiers: Sequence[str], count: int) -> str:
    """Return a text such as " (IDs 1, 2, 3, …)" for some of `count` rows or records, or "" if there is no ID."""
    first_identifiers = identifiers[:_MAX_SHOWN_IDENTIFIERS]
    if not first_identifiers:
        return ""
    rest = ", …" if len(first_identifiers) < count else ""
    return f" ({'ID' if count == 1 else 'IDs'} {', '.join(first_identifiers)}{rest})"


# ---- From the calls and the responses


def _describe_change(change: ChangedRecord, comparison: RowComparison) -> str:
    if comparison.covers(change.table):
        return (
            f"{change.operation} was sent no more, since it seemed to write to a row of the table {change.table} that "
            "existed before its run. To leave it out from the start, --exclude it."
        )
    if change.table is not None:
        subject = f"a row of the table {change.table}"
    else:
        subject = "a record" if change.identifier is None else f"the record with the ID {change.identifier}"
    return (
        f"{change.operation} wrote to {subject} that existed before its run, and was sent no more. "
        "Restore that record if you need it, and --exclude the operation."
    )


def _describe_records(records: LeftRecords) -> str:
    if not records.count:
        return f"{records.operation}: possibly {count_of(records.possible_count, 'record')}."
    text = f"{records.operation}: {count_of(records.count, 'record')}"
    text += _some_identifiers(records.identifiers, records.count)
    if records.possible_count:
        text += f", and possibly {format_count(records.possible_count)} more"
    return f"{text}."
