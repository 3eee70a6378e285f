"""The names of SQLite databases, the rule that attributes a write, and the writes that cause a sample."""

import contextlib
import os
import sqlite3
import sys
from pathlib import Path

import pytest

from raftchaos.scan.targets.sqlite_files import ServiceFolders, is_written_by_service, stable_name
from raftchaos.scan.targets.sqlite_watcher import Fact, _FolderEvents


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("/home/ada/shop/db.sqlite3", "db.sqlite3"),
        ("/home/ada/shop/var/feedback-v2", "var/feedback-v2"),
        ("/home/ada/shop/cache-48213.db", "cache-*.db"),
        ("/home/ada/shop/events-2026-01-31.db", "events-*.db"),
        ("/home/ada/shop/tenants/0b9c1c5e-52f1-4b7e-9d0a-7c1f0e6a2b3d.db", "tenants/*.db"),
        ("/home/ada/shop/9f86d081a4c7/data", "*/data"),
        ("/home/ada/shop/tmpx_k2ab9q/notes.db", "tmp*/notes.db"),
        ("/home/ada/shop/caf\udce9.db", "caf\N{REPLACEMENT CHARACTER}.db"),
        ("/home/ada/shop-data/notes.db", "~/shop-data/notes.db"),
        ("/tmp/shop-XkQzPw/notes.db", "$TMPDIR/notes.db"),
        ("/tmp/tmpqwertyui.sqlite3", "$TMPDIR/tmp*.sqlite3"),
        ("/tmp/tmp.Ab3dEf9hIj", "$TMPDIR/tmp.*"),
        ("/var/lib/shop/notes.db", "/var/lib/shop/notes.db"),
    ],
)
def test_a_name_has_nothing_that_differs_between_runs_or_machines(path: str, name: str) -> None:
    assert stable_name(path, ServiceFolders(working="/home/ada/shop", home="/home/ada")) == name


def test_a_container_without_a_working_folder_has_absolute_names() -> None:
    assert stable_name("/data/notes.db", ServiceFolders(working="/")) == "/data/notes.db"


@pytest.mark.parametrize(
    ("facts", "is_written"),
    [
        (set(), False),
        ({Fact.LOCKED_BY_SERVICE}, False),  # In WAL mode, the first reader takes the write lock for a moment.
        ({Fact.CHANGED}, True),
        ({Fact.CHANGED, Fact.LOCKED_BY_OTHER}, False),
        ({Fact.CHANGED, Fact.LOCKED_BY_OTHER, Fact.LOCKED_BY_SERVICE}, True),
    ],
)
def test_a_change_is_the_services_unless_only_others_were_seen_writing(facts: set[Fact], is_written: bool) -> None:
    assert is_written_by_service({Fact.OPENED, *facts}) == is_written


@pytest.mark.skipif(sys.platform != "linux", reason="needs inotify")
@pytest.mark.parametrize("journal", ["delete", "wal", "off"])
def test_a_write_to_a_database_causes_a_sample_and_one_to_a_log_does_not(tmp_path: Path, journal: str) -> None:
    events = _FolderEvents()
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, events.fd)
        database = stack.enter_context(contextlib.closing(sqlite3.connect(tmp_path / "notes", isolation_level=None)))
        database.execute(f"PRAGMA journal_mode = {journal}")
        database.execute("CREATE TABLE notes (text)")
        events.watch(str(tmp_path))

        (tmp_path / "service.log").write_text("started")
        assert not events.take_database_event()

        (tmp_path / "service.log").write_text("adding a note")
        database.execute("INSERT INTO notes VALUES ('first')")
        assert events.take_database_event()
