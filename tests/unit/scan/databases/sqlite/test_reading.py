"""The rows of real SQLite files, and the writes that a scan derives from them."""

import contextlib
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol, ValueKind
from raftchaos.scan.databases.sqlite import reading
from raftchaos.scan.databases.sqlite.reading import SqliteReader
from raftchaos.scan.databases.sqlite.session import CallIds
from raftchaos.scan.databases.sqlite.writes import blank_call, writes_between
from raftchaos.scan.model.rows import MAX_ROWS, NEWEST_ROWS, TableLimit
from raftchaos.scan.model.sqlite import may_change_nothing


class File:
    def __init__(self, path: Path, connection: sqlite3.Connection) -> None:
        self.reader = SqliteReader(str(path))
        self.connection = connection

    def writes_of(self, script: str, *sought_values: str) -> list[Call]:
        before = self.reader.read()
        self.connection.executescript(script)
        return writes_between(before, self.reader.read(), sought_values)


@pytest.fixture(params=["delete", "wal"])
def file(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[File]:
    path = tmp_path / "my shop?.db"
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute(f"PRAGMA journal_mode = {request.param}")
        connection.execute("PRAGMA synchronous = off")
        yield File(path, connection)


def test_a_write_has_only_the_columns_that_it_has_changed_and_none_of_their_values(file: File) -> None:
    file.writes_of("""
        CREATE TABLE "Order Items" (id INTEGER PRIMARY KEY, cart INTEGER REFERENCES carts, note TEXT);
        CREATE TABLE carts (code TEXT PRIMARY KEY, total INTEGER, owner TEXT) WITHOUT ROWID;
        INSERT INTO carts VALUES ('a', 1, 'ann'), ('b', 1, 'bob');
    """)
    script = """
        UPDATE carts SET total = 2, owner = owner WHERE code = 'a';
        DELETE FROM carts WHERE code = 'b';
        INSERT INTO "Order Items" (cart, note) VALUES (7, 'private note'), (7, NULL);
    """
    insert, update, delete = file.writes_of(script, "private")

    assert (insert.name, update.name, delete.name) == ("INSERT order items", "UPDATE carts", "DELETE carts")
    assert (insert.rows_changed, insert.has_request_data, update.has_request_data) == (2, True, False)
    assert [(each.column, each.kind) for each in insert.changes[0].assignments] == [
        ("cart", ValueKind.CONSTANT),
        ("note", ValueKind.CONSTANT),
    ]
    assert [(each.column, each.kind) for each in update.changes[0].assignments] == [("total", ValueKind.NUMBER)]
    assert "private" not in repr(insert)


def test_only_the_newest_rows_of_a_large_table_are_read(file: File) -> None:
    file.writes_of(f"""
        CREATE TABLE events (number);
        WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n <= {MAX_ROWS})
        INSERT INTO events SELECT n FROM numbers;
    """)
    (insert,) = file.writes_of("INSERT INTO events VALUES (0); UPDATE events SET number = 0 WHERE rowid = 1")

    table = file.reader.read()["events"]
    assert (insert.name, len(table.rows), table.limit) == ("INSERT events", NEWEST_ROWS + 1, TableLimit.NEWEST_ROWS)


def test_a_full_text_index_counts_as_unread_and_the_tables_behind_it_are_left_out(file: File) -> None:
    file.writes_of("CREATE VIRTUAL TABLE search USING fts5(text); CREATE TABLE search_terms (text)")

    limits = {name: table.limit for name, table in file.reader.read().items()}
    assert limits == {"search": TableLimit.VIRTUAL, "search_terms": None}


def test_a_text_that_is_not_utf8_can_be_read(file: File) -> None:
    file.writes_of("CREATE TABLE notes (text)")

    assert [write.name for write in file.writes_of("INSERT INTO notes VALUES (CAST(x'e4' AS TEXT))")] == [
        "INSERT notes"
    ]


def test_the_calls_of_sqlite_get_ids_between_those_of_the_proxies() -> None:
    def call(call_id: int, started_at: float, protocol: CallProtocol) -> Call:
        return replace(
            blank_call(str(started_at), CallKind.WRITE), id=call_id, started_at=started_at, protocol=protocol
        )

    mail, job = call(7, 1.0, CallProtocol.SMTP), call(8, 3.0, CallProtocol.REDIS)
    write, commit = call(0, 2.0, CallProtocol.SQLITE), call(1, 4.0, CallProtocol.SQLITE)
    ids = CallIds()

    assert ids.merge([mail], []) == (mail,)
    first = ids.merge([job], [write])
    again = ids.merge([mail, job], [write, commit])
    assert [each.name for each in again] == ["1.0", "2.0", "3.0", "4.0"]
    assert len({each.id for each in again}) == len(again)
    assert again[:3] == (mail, *first)


def test_a_column_with_a_capital_letter_outside_of_ascii_is_read(file: File) -> None:
    file.writes_of('CREATE TABLE notes ("Ärger" TEXT)')

    (insert,) = file.writes_of("INSERT INTO notes VALUES ('none')")

    assert insert.name == "INSERT notes"


def test_a_reading_blocks_no_writer_and_has_its_commit(file: File, monkeypatch: pytest.MonkeyPatch) -> None:
    file.connection.executescript("CREATE TABLE a (n); CREATE TABLE b (n); PRAGMA busy_timeout = 0")
    select_rows = reading._select_rows
    pending_writes = ["INSERT INTO a VALUES (1)"]

    def write_during_reading(*arguments: Any) -> object:
        rows = select_rows(*arguments)
        while pending_writes:
            file.connection.execute(pending_writes.pop())
        return rows

    monkeypatch.setattr(reading, "_select_rows", write_during_reading)
    file.reader.read()

    assert len(file.reader.read()["a"].rows) == 1


def test_the_pages_of_an_open_transaction_are_never_taken_for_rows(file: File) -> None:
    file.writes_of("CREATE TABLE notes (text); PRAGMA cache_size = 1")
    file.connection.execute("BEGIN")
    file.connection.executemany("INSERT INTO notes VALUES (?)", [("x" * 4000,)] * 100)

    with contextlib.suppress(sqlite3.OperationalError):  # With a rollback journal, the writer has locked the file.
        assert not file.reader.read()["notes"].rows


def test_only_an_update_of_times_may_be_missing_from_the_next_trace(file: File) -> None:
    file.writes_of("CREATE TABLE users (seen_at DATETIME, visits INTEGER)")
    statements = (
        "INSERT INTO users (seen_at) VALUES ('2026-01-01 10:00:00')",
        "UPDATE users SET seen_at = '2026-01-01 10:00:01'",
        "UPDATE users SET seen_at = '2026-01-01 10:00:02', visits = 1",
    )

    writes = [write for statement in statements for write in file.writes_of(statement)]
    assert [may_change_nothing(write) for write in writes] == [False, True, False]
