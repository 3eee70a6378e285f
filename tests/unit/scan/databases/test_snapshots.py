"""The changes between two snapshots, and the values that they may keep."""

import time

import pytest

from raftchaos.common.records.record import pack
from raftchaos.proxy.results.calls import WriteOperation
from raftchaos.scan.databases.cells import Column, ColumnType, new_cell, updated_cell
from raftchaos.scan.databases.snapshots import TableSnapshot, changes_between
from raftchaos.scan.model.rows import CellKind, LimitedTable, TableLimit

TALKS = ("postgresql", "talks")
COLUMNS = (Column("id", ColumnType.REFERENCE), Column("state", ColumnType.OTHER), Column("votes", ColumnType.NUMBER))


def talks(*rows: tuple[object, ...], limit: TableLimit | None = None) -> dict[tuple[str, str], TableSnapshot]:
    return {TALKS: TableSnapshot(COLUMNS, {row[0]: row for row in rows}, limit)}


def test_new_changed_and_deleted_rows_are_told_apart() -> None:
    before = talks((1, "submitted", 3), (2, "submitted", 0), (3, "accepted", 0))
    after = talks((1, "submitted", 5), (3, "accepted", 0), (4, "draft", 0))

    changes = changes_between(before, after)

    updated, inserted, deleted = changes.rows
    assert [row.operation for row in changes.rows] == [
        WriteOperation.UPDATE,
        WriteOperation.INSERT,
        WriteOperation.DELETE,
    ]
    assert [(cell.column, cell.after.text, cell.difference) for cell in updated.cells] == [
        ("state", "submitted", None),
        ("votes", "", 2),
    ]
    assert [cell.after.kind for cell in inserted.cells] == [CellKind.REFERENCE, CellKind.STATE, CellKind.NUMBER]
    assert not deleted.cells
    assert changes.tables == (TALKS,)


@pytest.mark.parametrize("is_locked_first", [True, False])
def test_a_table_that_one_reading_lacks_has_no_changes(is_locked_first: bool) -> None:
    snapshots = [talks(limit=TableLimit.LOCKED), talks((1, "draft", 0))]

    changes = changes_between(*(snapshots if is_locked_first else reversed(snapshots)))

    assert not changes.rows
    assert not changes.tables
    assert changes.limited_tables == (LimitedTable(*TALKS, TableLimit.LOCKED),)


def test_the_newest_rows_of_a_large_table_are_compared_and_it_is_named() -> None:
    changes = changes_between(talks(limit=TableLimit.NEWEST_ROWS), talks((1, "a", 0), limit=TableLimit.NEWEST_ROWS))

    assert len(changes.rows) == 1
    assert changes.limited_tables == (LimitedTable(*TALKS, TableLimit.NEWEST_ROWS),)


@pytest.mark.parametrize(
    ("column", "old_value", "new_value"),
    [
        (Column("owner", ColumnType.REFERENCE), 1, 2),
        (Column("revision_id", ColumnType.NUMBER), 1, 2),
        pytest.param(Column("seen", ColumnType.NUMBER), int(time.time()), int(time.time()) + 60, id="a current time"),
        (Column("pin", ColumnType.NUMBER), 0, 4711),
        (Column("total", ColumnType.NUMBER), 0, "NaN"),
        (Column("total", ColumnType.NUMBER), b"\x01", b"\x02"),
    ],
)
def test_keys_times_and_private_numbers_have_no_difference(
    column: Column, old_value: object, new_value: object
) -> None:
    change = updated_cell("talks", column, old_value, new_value)

    assert change.is_changed
    assert change.difference is None


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("name", "alice"),
        ("password", "swordfish"),
        ("status", "Alice Example"),
        ("status", "alice@example.com"),
        ("marital_status", "divorced"),
        ("billing_state", "texas"),
    ],
)
def test_a_text_that_is_no_state_is_not_kept(name: str, value: str) -> None:
    assert value.encode() not in pack(new_cell("talks", Column(name, ColumnType.OTHER), value))


@pytest.mark.parametrize("name", ["num_seats", "passengers", "gift_card_balance"])
def test_a_quantity_has_its_difference(name: str) -> None:
    assert updated_cell("trips", Column(name, ColumnType.NUMBER), 1, 3).difference == 2


def test_a_counter_that_begins_as_null_has_its_difference() -> None:
    assert updated_cell("comments", Column("likes", ColumnType.NUMBER), None, 2).difference == 2


def test_the_flag_of_a_patient_is_not_kept() -> None:
    assert not new_cell("patients", Column("is_pregnant", ColumnType.FLAG), True).after.text


def test_the_state_of_an_address_is_not_kept() -> None:
    assert not new_cell("addresses", Column("state", ColumnType.OTHER), "texas").after.text


def test_equal_values_have_equal_digests_in_any_form() -> None:
    column = Column("total", ColumnType.NUMBER)

    assert new_cell("talks", column, "5.00") == new_cell("talks", column, 5) != new_cell("talks", column, 6)
