"""Which rows keep a scan from deleting the room 7 that it has created."""

from dataclasses import replace

import pytest

from raftchaos.scan.databases.cells import Column, ColumnType
from raftchaos.scan.databases.snapshots import Row, TableSnapshot
from raftchaos.scan.model.rows import TableKey, TableLimit
from raftchaos.scan.workloads.openapi.cascades import Deletion, ExistingRows

ROOM = Deletion(
    run_name="x1y2z3",
    identifiers=frozenset({"7"}),
    offered_values=frozenset(),
    overwritten_tables=frozenset(),
    first_write_at=10.0,
)


def table(name: str, columns: str, *rows: Row, limit: TableLimit | None = None) -> dict[TableKey, TableSnapshot]:
    """Return the snapshot of one table, whose first column is its primary key."""
    key, *others = columns.split()
    definitions = (Column(key, ColumnType.REFERENCE), *(Column(other, ColumnType.OTHER) for other in others))
    return {("postgresql", name): TableSnapshot(definitions, {row[:1]: row for row in rows}, limit)}


def printers(room: str | None = None, limit: TableLimit | None = None) -> dict[TableKey, TableSnapshot]:
    rows = (("1", "Laser", "idle", room), ("2", "Plotter", "idle", None))
    return table("printers", "id name state room_id", *rows, limit=limit)


@pytest.mark.parametrize(
    ("room", "is_kept"), [("7", True), ("{3,7}", True), ("room-x1y2z3", True), ("17", False), (None, False)]
)
def test_a_record_is_kept_while_an_existing_row_refers_to_it(room: str | None, is_kept: bool) -> None:
    assert ExistingRows(printers()).may_be_deleted_by(ROOM, printers(room)) is is_kept


def test_neither_a_new_row_nor_an_old_value_is_such_a_reference() -> None:
    before = printers("7") | table("desks", "id room_id")

    assert not ExistingRows(before).may_be_deleted_by(ROOM, before | table("desks", "id room_id", ("1", "7")))


@pytest.mark.parametrize(("room_of_desk", "is_kept"), [("7", True), ("8", False)])
def test_a_reference_is_followed_through_new_rows(room_of_desk: str, is_kept: bool) -> None:
    before = table("lamps", "id desk", ("1", None)) | table("desks", "id room_id")
    after = table("lamps", "id desk", ("1", "40")) | table("desks", "id room_id", ("40", room_of_desk))

    assert ExistingRows(before).may_be_deleted_by(ROOM, after) is is_kept


def test_a_row_without_a_key_may_have_been_changed() -> None:
    def lamps(*rooms: str) -> dict[TableKey, TableSnapshot]:
        rows = {((room,), 0): (room,) for room in rooms}
        return {("postgresql", "lamps"): TableSnapshot((Column("room", ColumnType.NUMBER),), dict(rows))}

    assert ExistingRows(lamps("3")).may_be_deleted_by(ROOM, lamps("7"))
    assert not ExistingRows(lamps("3")).may_be_deleted_by(ROOM, lamps("3", "7"))


def test_a_row_whose_key_has_several_parts_may_have_been_moved() -> None:
    def lamps(*rooms: str) -> dict[TableKey, TableSnapshot]:
        columns = (Column("room_id", ColumnType.REFERENCE), Column("number", ColumnType.REFERENCE))
        return {("postgresql", "lamps"): TableSnapshot(columns, {(room, "1"): (room, "1") for room in rooms})}

    assert ExistingRows(lamps("3")).may_be_deleted_by(ROOM, lamps("7"))
    assert not ExistingRows(lamps("3")).may_be_deleted_by(ROOM, lamps("3", "7"))


def test_a_row_whose_only_key_has_changed_may_have_been_moved() -> None:
    def door_plates(*rooms: str) -> dict[TableKey, TableSnapshot]:
        return table("door_plates", "room_id text", *((room, "Sales") for room in rooms))

    assert ExistingRows(door_plates("3")).may_be_deleted_by(ROOM, door_plates("7"))
    assert not ExistingRows(door_plates("3")).may_be_deleted_by(ROOM, door_plates("3", "7"))


@pytest.mark.parametrize("key", ["id", "room_id"])
def test_a_row_that_is_no_longer_read_does_not_keep_the_new_rows_of_its_table(key: str) -> None:
    def rooms(room: str) -> dict[TableKey, TableSnapshot]:
        return table("rooms", f"{key} name", (room, "Sales"), limit=TableLimit.NEWEST_ROWS)

    assert not ExistingRows(rooms("3")).may_be_deleted_by(ROOM, rooms("7"))


@pytest.mark.parametrize(("column", "is_kept"), [("room_id", True), ("room", True), ("desk_id", False)])
def test_an_old_reference_counts_if_the_new_record_has_got_its_id(column: str, is_kept: bool) -> None:
    lamps = table("lamps", f"id {column}", ("1", "7"))
    rows = ExistingRows(lamps | table("rooms", "id name"))

    assert rows.may_be_deleted_by(ROOM, lamps | table("rooms", "id name", ("7", "new"))) is is_kept


@pytest.mark.parametrize(("read_at", "is_kept"), [(11.0, True), (9.0, False)])
def test_a_late_first_reading_may_already_show_the_reference(read_at: float, is_kept: bool) -> None:
    rows = ExistingRows(printers("7"), late_readings={"postgresql": read_at})

    assert rows.may_be_deleted_by(ROOM, printers("7")) is is_kept
    assert not rows.may_be_deleted_by(replace(ROOM, identifiers=frozenset({"1"})), printers("7"))


def test_nothing_is_deleted_while_a_table_can_no_longer_be_read() -> None:
    assert ExistingRows(printers()).may_be_deleted_by(ROOM, {})
    assert ExistingRows(printers()).may_be_deleted_by(ROOM, printers(limit=TableLimit.LOCKED))


@pytest.mark.parametrize(("value", "is_kept"), [("laser", True), ("2", True), ("idle", False), ("large", False)])
def test_an_offered_value_is_harmless_if_it_identifies_no_row(value: str, is_kept: bool) -> None:
    deletion = replace(ROOM, offered_values=frozenset({value}))

    assert ExistingRows(printers(), has_all_databases=True).may_be_deleted_by(deletion, printers()) is is_kept


def test_a_name_identifies_its_row_although_other_rows_share_theirs() -> None:
    rows = table("printers", "id name", ("1", "Laser"), ("2", "Plotter"), ("3", "Plotter"))
    deletion = replace(ROOM, offered_values=frozenset({"laser"}))

    assert ExistingRows(rows, has_all_databases=True).may_be_deleted_by(deletion, rows)


@pytest.mark.parametrize(
    "rows",
    [
        ExistingRows(has_all_databases=True),
        ExistingRows(printers(), has_all_databases=False),
        ExistingRows(printers(limit=TableLimit.NEWEST_ROWS), has_all_databases=True),
    ],
)
def test_any_offered_value_may_name_a_row_that_was_not_read(rows: ExistingRows) -> None:
    assert rows.may_be_deleted_by(replace(ROOM, offered_values=frozenset({"large"})), rows.tables)
    assert not rows.may_be_deleted_by(ROOM, rows.tables)


@pytest.mark.parametrize(
    ("rows", "is_kept"),
    [
        (ExistingRows(), True),
        (ExistingRows(printers(limit=TableLimit.NEWEST_ROWS)), True),
        (ExistingRows(printers()), False),
    ],
)
def test_an_update_of_an_existing_row_counts_unless_its_table_was_read_whole(rows: ExistingRows, is_kept: bool) -> None:
    deletion = replace(ROOM, overwritten_tables=frozenset({"public.printers"}))

    assert rows.may_be_deleted_by(deletion, rows.tables) is is_kept
