"""Tests the conversion of the data directories of releases before 0.4.0, and that a failed one loses nothing."""

import contextlib
import fcntl
import itertools
import json
import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgpack
import pytest

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state_machine import snapshot
from raftchaos.common.errors import Conflict, DataCorrupt, HostEnvironmentError, NotFound, UnsupportedFormat
from raftchaos.common.hints import RunCommand
from raftchaos.common.identity.unix_socket import listener_pid
from raftchaos.common.records import formats
from raftchaos.common.records.files import needs_conversion, read_record, write_record
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.config import peer_settings
from raftchaos.node.data_directory import DataDirectory, read_identity
from raftchaos.peer.conversion.former_scans import SCANS_FILE
from raftchaos.peer.recovery.earlier_release import ARCHIVE, convert_at_start, has_to_rejoin, restore_directory
from raftchaos.peer.recovery.offline import Restoration, read_backup, restore
from raftchaos.raft.entries import APPLY_COMMAND, Call
from raftchaos.raft.storage.wal import read_journal
from tests.support.earlier_directories import DATA, add_voter, append_entry, copy_directory
from tests.support.processes.cluster_driver import wait_until

FINISHED_TASKS = ["cancelled", "done", "halted", "nobody"]


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return copy_directory("0.3.0", "log", tmp_path / "data")


def files_in(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def state_in(data_dir: Path) -> ClusterState:
    stored = read_journal(data_dir / "raft").snapshot
    assert stored is not None
    return snapshot.unpack(stored.state).state


def start(data_dir: Path) -> None:
    convert_at_start(peer_settings({"data-dir": data_dir, "name": "node-1"}, {}), "", SystemClock())


def restore_to(source: Path, target: Path) -> Restoration:
    return restore_directory(source, target, name=None, address="127.0.0.1:7481", clock=SystemClock())


def test_the_only_member_keeps_its_identity_its_unfinished_task_and_its_original_files(directory: Path) -> None:
    identity = read_identity(directory)
    before = files_in(directory)
    assert not has_to_rejoin(directory)

    start(directory)

    with contextlib.closing(DataDirectory(directory)) as opened:
        assert opened.identity == identity
    state = state_in(directory)
    assert (list(state.tasks), sorted(state.finished_tasks)) == (["paused"], FINISHED_TASKS)
    assert before.items() <= (files_in(directory) | files_in(directory / ARCHIVE)).items()


def test_a_member_of_a_larger_cluster_is_left_untouched_and_names_the_command(directory: Path) -> None:
    add_voter(directory)
    before = files_in(directory)
    assert has_to_rejoin(directory)
    with pytest.raises(UnsupportedFormat) as refusal:
        start(directory)
    assert isinstance(refusal.value.hint, RunCommand)
    assert refusal.value.hint.command.startswith(f"raftchaos restore {directory} --data-dir {directory} ")
    assert files_in(directory) == before


@pytest.mark.parametrize("target_name", ["data", "other"])
def test_a_restore_founds_a_new_cluster_with_the_files_of_the_node(directory: Path, target_name: str) -> None:
    add_voter(directory)
    (directory / "secrets").mkdir()
    (directory / "secrets" / "password").write_text("of the database")
    before = files_in(directory)
    target = directory.with_name(target_name)

    restoration = restore_to(directory, target)

    assert restoration.name == "node-1"
    assert restoration.cluster_id != restoration.saved.cluster
    assert list(read_journal(target / "raft").configuration.members) == ["node-1"]
    assert sorted(state_in(target).finished_tasks) == [*FINISHED_TASKS, "paused"]
    after = files_in(target)
    for name in ("recording", "reports/done.msgpack", "proxies.msgpack", "halt.msgpack", "secrets/password"):
        assert after[name] == before[name]
    assert before.items() <= (files_in(directory) | files_in(directory / ARCHIVE)).items()


@pytest.mark.parametrize("convert", [start, lambda folder: restore_to(folder, folder)], ids=["start", "restore"])
def test_a_conversion_can_be_interrupted_at_every_rename(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, convert: Any
) -> None:
    class PowerCutError(BaseException):
        pass

    def cut_after(renames: int, patch: pytest.MonkeyPatch) -> None:
        counter = itertools.count()

        def rename(*paths: Any, original: Any = os.replace) -> None:
            if next(counter) == renames:
                raise PowerCutError
            original(*paths)

        patch.setattr(os, "rename", rename)
        patch.setattr(os, "replace", rename)

    for renames in itertools.count():
        folder = copy_directory("0.3.0", "log", tmp_path / str(renames))
        before = files_in(folder)
        with monkeypatch.context() as patch, contextlib.suppress(PowerCutError):
            cut_after(renames, patch)
            convert(folder)
            break
        assert needs_conversion(folder)
        is_committed = (folder / ARCHIVE / "raft").exists()
        assert is_committed or before.items() <= files_in(folder).items()

        start(folder)

        assert set(FINISHED_TASKS) <= state_in(folder).finished_tasks.keys()
        identity = read_identity(folder)
        assert identity is not None
        assert identity.cluster.encode() in (folder / "raft" / "log").read_bytes()
        assert before.items() <= (files_in(folder) | files_in(folder / ARCHIVE)).items()
    assert renames >= 5


@pytest.mark.parametrize("convert", [start, lambda folder: restore_to(folder, folder)], ids=["start", "restore"])
def test_the_proxy_process_of_a_killed_peer_is_ended(directory: Path, convert: Any) -> None:
    with subprocess.Popen([sys.executable, "-m", "raftchaos.proxy", "--socket", directory / "proxy"]) as process:
        try:
            wait_until(lambda: listener_pid(directory / "proxy"), 60, "the proxy process listens")
            convert(directory)
            assert process.poll() is not None
        finally:
            process.kill()


def test_a_second_conversion_after_a_rollback_keeps_the_first_archive(directory: Path, tmp_path: Path) -> None:
    start(directory)
    again = copy_directory("0.3.0", "snapshot", tmp_path / "again")
    (directory / ARCHIVE).rename(again / ARCHIVE)
    first_archive = files_in(again / ARCHIVE)
    start(again)
    assert files_in(again / ARCHIVE) == first_archive
    assert (again / f"{ARCHIVE}-2" / "raft" / "snapshot").exists()


def test_a_log_with_a_command_of_no_release_is_left_untouched(directory: Path) -> None:
    append_entry(directory, Call(APPLY_COMMAND, "old:1:1", 0, msgpack.packb([13, "resume", {"halts": []}])).encode())
    before = files_in(directory)
    with pytest.raises(UnsupportedFormat, match="cannot be upgraded"):
        start(directory)
    assert files_in(directory) == before


def test_a_directory_that_has_lost_its_snapshot_is_not_taken_for_an_empty_one(tmp_path: Path) -> None:
    folder = copy_directory("0.3.0", "snapshot", tmp_path / "data")
    (folder / "raft" / "snapshot").unlink()
    before = files_in(folder)
    with pytest.raises(DataCorrupt, match="snapshot"):
        restore_to(folder, folder)
    assert files_in(folder) == before


def test_the_directory_of_a_running_peer_is_not_converted(directory: Path) -> None:
    with (directory / "lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(HostEnvironmentError, match="in use"):
            restore_to(directory, directory)
    assert needs_conversion(directory)


def test_a_restore_refuses_other_folders_and_overwrites_no_peer(directory: Path, tmp_path: Path) -> None:
    current = copy_directory("0.4.0", "log", tmp_path / "current")
    before = files_in(current)
    with pytest.raises(NotFound):
        restore_to(tmp_path, tmp_path / "new")
    with pytest.raises(Conflict, match="needs no conversion"):
        restore_to(current, current)
    with pytest.raises(Conflict, match="already belongs"):
        restore_to(directory, current)
    assert files_in(current) == before


def test_the_scans_of_a_backup_are_written_to_a_file(tmp_path: Path) -> None:
    saved = read_backup(DATA / "0.3.0" / "with-scans.backup")
    restore(saved, tmp_path, name="new", address="127.0.0.1:7481", clock=SystemClock())
    scans = json.loads((tmp_path / SCANS_FILE).read_text())["scans"]
    assert {scan["id"]: scan.get("verdict") for scan in scans} == {
        "passed": "passed",
        "failed": "failed",
        "abandoned": "inconclusive",
        "cancelled": "inconclusive",
        "lost": "inconclusive",
        "running": None,
        "ending": None,
    }


def test_the_report_of_a_scan_is_written_to_that_file(directory: Path) -> None:
    former_format = replace(formats.TASK_REPORT, version=17)
    record = read_record(directory / "reports" / "done.msgpack", former_format, dict)
    assert record is not None
    report = {"verdict": "failed", "findings": [{"number": 1, "title": "A retry charges twice"}]}
    write_record(directory / "reports" / "my-scan.msgpack", former_format, {**record, "scan": report})
    (directory / "reports" / "damaged.msgpack").write_bytes(b"?")
    start(directory)
    assert json.loads((directory / SCANS_FILE).read_text()) == {"scans": [{"id": "my-scan", "report": report}]}
