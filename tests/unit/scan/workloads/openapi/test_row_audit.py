"""The comparison of the rows before and after a scan from an OpenAPI document, and its wording."""

import pytest

from raftchaos.proxy.results.calls import Assignment, Change, ValueKind, WriteOperation
from raftchaos.scan.databases.cells import Column, ColumnType
from raftchaos.scan.databases.snapshots import Row, Snapshot, TableSnapshot
from raftchaos.scan.model.profiles import Background
from raftchaos.scan.model.rows import TableLimit
from raftchaos.scan.results.left_behind import (
    MAX_LISTED_ROWS,
    ChangedRecord,
    ChangeOrigin,
    LeftRecords,
    RowComparison,
    merge_comparisons,
    not_shown_by_rows,
)
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.wording.left_behind import describe_left_behind, summarize_changes
from raftchaos.scan.workloads.openapi.row_audit import compare_snapshots
from tests.support.scan_traces import call, knowledge_of

UUID = "0b0e6d0c-58f2-4b7e-9a51-3f6f0c1d2e3a"


def table(name: str, columns: str, *rows: Row, limit: TableLimit | None = None) -> Snapshot:
    """Return the snapshot of one table, whose first column is its primary key."""
    key, *others = columns.split()
    definitions = (Column(key, ColumnType.REFERENCE), *(Column(other, ColumnType.OTHER) for other in others))
    return {("postgresql", name): TableSnapshot(definitions, {row[:1]: row for row in rows}, limit)}


def compared(before: Snapshot, after: Snapshot) -> RowComparison:
    return compare_snapshots(before, after, knowledge_of())


def lines_of(comparison: RowComparison) -> tuple[str, ...]:
    return describe_left_behind((), (), comparison)


@pytest.mark.parametrize(
    ("name", "column", "key", "is_shown"),
    [
        ("orders", "id", "7", True),
        ("orders", "order_uuid", UUID, True),
        ("users", "id", "ann@example.com", False),
        ("users", "telegram_id", "123456789", False),
        ("users", "phone", "5551234567", False),
        ("citizens", "national_id", "123456789", False),
        ("carts", "session_id", UUID, False),
        ("user_sessions", "id", UUID, False),
        ("api_keys", "id", UUID, False),
        ("accesstokens", "id", UUID, False),
    ],
)
def test_only_a_harmless_key_is_shown(name: str, column: str, key: str, is_shown: bool) -> None:
    comparison = compared(table(name, column, (key,)), table(name, column))

    assert [change.count for change in comparison.existing_rows] == [1]
    assert (key[:8] in repr(comparison)) is is_shown
    assert UUID not in repr(comparison)


def test_the_name_of_a_table_excuses_no_deletion() -> None:
    comparison = compared(table("jobs", "id", ("7",)), table("jobs", "id"))

    assert summarize_changes(ScanResult(row_comparison=comparison)) == "The scan changed or deleted 1 existing row."


def test_a_table_without_a_key_cannot_tell_a_change_from_a_deletion() -> None:
    def snapshot(value: str) -> Snapshot:
        return {
            ("postgresql", "limits"): TableSnapshot((Column("id", ColumnType.REFERENCE),), {((value,), 0): (value,)})
        }

    assert lines_of(compared(snapshot("7"), snapshot("8"))) == (
        "limits: 1 existing row changed or deleted.",
        "limits: 1 new row.",
    )


def test_changes_that_the_scan_has_not_asked_for_are_listed_apart() -> None:
    columns = "id name pinged last_login"
    before = table("users", columns, *((key, "Ann", "a", "a") for key in "123"))
    after = table("users", columns, ("1", "Ann", "a", "b"), ("2", "Ann", "b", "b"), ("3", "Eve", "b", "b"))
    ping = Change(WriteOperation.UPDATE, "public.users", assignments=(Assignment("pinged", ValueKind.TIME, ""),))
    knowledge = knowledge_of()
    knowledge.background = Background((call("postgresql", "UPDATE public.users", change=ping),))

    comparison = compare_snapshots(before, after, knowledge)

    assert [change.origin for change in comparison.changes] == list(ChangeOrigin)
    assert lines_of(comparison) == (
        "users: 1 existing row (ID 3) changed in name, pinged, last_login.",
        "users: 1 existing row (ID 2) changed in pinged, last_login. The idle service makes such changes too.",
        "users: 1 existing row (ID 1) changed in last_login. That looks like bookkeeping.",
    )
    assert summarize_changes(ScanResult(row_comparison=comparison)) == "The scan changed or deleted 1 existing row."


@pytest.mark.parametrize(
    ("column", "origin"), [("activity_at", ChangeOrigin.BOOKKEEPING), ("deleted_at", ChangeOrigin.SCAN)]
)
def test_only_the_time_of_the_last_use_is_bookkeeping(column: str, origin: ChangeOrigin) -> None:
    comparison = compared(table("users", f"id {column}", ("1", None)), table("users", f"id {column}", ("1", "12:00")))

    assert [change.origin for change in comparison.changes] == [origin]


def test_many_changes_are_all_counted_but_not_all_listed() -> None:
    before = dict(table("orders", "id", *((str(key),) for key in range(MAX_LISTED_ROWS + 5))))
    after = dict(table("orders", "id"))
    for name in "abcdefghijkl":
        before |= table(name, "id", ("1",))
        after |= table(name, "id")

    comparison = compared(before, after)

    assert (comparison.changes[0].count, len(comparison.changes[0].rows)) == (MAX_LISTED_ROWS + 5, MAX_LISTED_ROWS)
    assert lines_of(comparison)[10:] == ("Existing rows have also changed in j, k, l. A JSON report lists them.",)
    assert merge_comparisons([comparison, comparison]).changes[0].count == 2 * (MAX_LISTED_ROWS + 5)


def test_the_tables_that_were_not_compared_whole_are_named() -> None:
    large = table("orders", "id", ("7",), limit=TableLimit.NEWEST_ROWS)
    before = {**large, **table("stock", "id", ("1",)), **table("dropped", "id", ("1",))}
    after = {**large, **table("stock", "id", limit=TableLimit.LOCKED)}

    assert lines_of(compared(before, after)) == (
        "No existing row has changed in the 1 table that the scan compared.",
        "Compared only in their newest 1,000 rows: orders.",
        "Not compared because of a lock: stock.",
        "Not compared, because they could not be read alike before and after the scan: dropped.",
    )
    assert lines_of(RowComparison())[0].startswith("No rows were read")


@pytest.mark.parametrize(("limit", "is_refuted"), [(None, True), (TableLimit.NEWEST_ROWS, False)])
def test_only_a_table_that_was_read_whole_refutes_an_inferred_change(
    limit: TableLimit | None, is_refuted: bool
) -> None:
    rates = table("rates", "id", ("1",), limit=limit)
    inferred = [ChangedRecord(operation="POST /rates", table="public.rates")]

    result = ScanResult(changed_records=tuple(inferred), row_comparison=compared(rates, rates))
    assert (summarize_changes(result) is None) is is_refuted


def test_records_are_inferred_only_where_no_rows_show_them() -> None:
    orders = table("orders", "id")
    entries = [
        LeftRecords(operation="POST /orders", count=1, tables=("public.orders",)),
        LeftRecords(operation="POST /carts", count=1, tables=("carts",)),
        LeftRecords(operation="POST /files", count=1),
    ]

    assert list(not_shown_by_rows(entries, compared(orders, orders))) == entries[1:]
