"""Tests of format versions: other versions are refused, and a stored schema cannot change without a new one."""

import contextlib
import fcntl
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import msgpack
import msgspec
import pytest

from raftchaos.analytics.recording import storage
from raftchaos.analytics.results.recorded_metrics import RECORDING_FILE_NAME
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.invariants import check
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import DataCorrupt, UnsupportedFormat
from raftchaos.common.records import checksummed, formats
from raftchaos.common.records.files import needs_conversion, read_record, write_record
from raftchaos.common.records.formats import Format
from raftchaos.common.records.migrations import MIGRATIONS, Migration
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.journal.offline_revert import revert_all
from raftchaos.faults.machine.procfs import ProcessStatus, read_process
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.node.config import peer_settings
from raftchaos.node.data_directory import DataDirectory
from raftchaos.peer.conversion.upgrade_check import check_upgrade
from raftchaos.peer.recovery.earlier_release import convert_at_start
from raftchaos.peer.recovery.initial_state import prepare_restored_state
from raftchaos.peer.recovery.offline import force_new_cluster, read_backup
from raftchaos.proxy.runtime.cluster_endpoints import ClusterPortMap, ClusterSpec
from raftchaos.verdicts.task_records.task_history import TaskRecord
from tests.stored_schemas import Schema, current_schemas, describe, pinned_schema, unversioned_changes
from tests.support.earlier_directories import DATA, add_voter, copy_directory
from tests.support.paths import REPOSITORY_ROOT

RELEASES = re.findall(r"^## ([0-9.]+)$", (REPOSITORY_ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
"""The versions that the changelog does not mark as unreleased, the latest first."""
SNAPSHOT_TASKS = 7
"""The position of the unfinished tasks in a snapshot of 0.3.0."""
SNAPSHOT_FINISHED_TASKS = 10
BACKUP_WITH_SCANS = DATA / "0.3.0" / "with-scans.backup"
"""Written by the state machine of 0.3.0, with undelivered notices of all finished tasks.

The experiments are "done", "stuck", whose revert has failed, and the unfinished "waiting". The scans are "passed",
"failed", "abandoned", "cancelled", "lost", whose node has failed, and the unfinished "running" and "ending".
"""


def later(file_format: Format) -> Format:
    return replace(file_format, version=file_format.version + 1)


def contents(folder: Path) -> dict[Path, tuple[int, bytes]]:
    """Return the modification time and the bytes of everything in a folder."""
    paths = [folder, *folder.rglob("*")]
    return {path: (path.stat().st_mtime_ns, path.read_bytes() if path.is_file() else b"") for path in paths}


@pytest.fixture
def directory_of_0_3_0(tmp_path: Path) -> Path:
    """The directory of a peer that cannot convert it by itself, because its cluster had two voters."""
    folder = copy_directory("0.3.0", "log", tmp_path / "data")
    add_voter(folder)
    return folder


@pytest.fixture
def old_directory(directory_of_0_3_0: Path) -> Path:
    """A data directory whose version precedes that of the first release."""
    write_record(directory_of_0_3_0 / "identity.msgpack", replace(formats.DATA_DIRECTORY, version=12), {})
    return directory_of_0_3_0


# ---- Schemas


def test_no_stored_type_changes_without_a_new_version() -> None:
    for name, current in current_schemas().items():
        pinned = pinned_schema(name)
        assert unversioned_changes(pinned, current) == [], f"raise the version of {name!r}, then run `make pages`"
        assert pinned == current, "run `make pages`"


def test_every_format_has_a_pinned_schema_and_is_checked_at_the_start() -> None:
    declared = {value for value in vars(formats).values() if isinstance(value, Format)}
    assert {file_format.name for file_format in declared} <= current_schemas().keys()
    assert declared - {
        formats.BACKUP,
        formats.TASK_REPORT,
        formats.RECORDING,
        formats.READINGS,
        formats.WARNINGS,
        formats.ADDRESS_BOOK,
        formats.RESIDENCE,
    } == set(formats.DATA_DIRECTORY_FILES.values())


def test_renaming_a_fault_needs_a_new_version(monkeypatch: pytest.MonkeyPatch) -> None:
    renamed = {"slowness" if name == "latency" else name: fault for name, fault in FAULTS.items()}
    monkeypatch.setattr("tests.stored_schemas.FAULTS", renamed)
    schemas = current_schemas()
    for name in ("commands", "snapshot"):
        assert "fault:latency" in unversioned_changes(pinned_schema(name), schemas[name])


@pytest.mark.parametrize(
    "fields",
    [[("attempts", int, 1)], [("count", float, 1)], [("count", int, 2)], [("count", int, 1), ("more", int, 1)], []],
    ids=["renamed", "other type", "other default", "added", "removed"],
)
def test_changing_a_nested_field_needs_a_new_version(fields: list[tuple[str, type, int]]) -> None:
    def schema(version: int, inner_fields: list[tuple[str, type, int]]) -> Schema:
        inner = msgspec.defstruct("Inner", inner_fields)
        return Schema(version, describe("outer", msgspec.defstruct("Outer", [("items", list[inner])])))

    pinned = schema(1, [("count", int, 1)])
    assert unversioned_changes(pinned, schema(1, fields))
    assert not unversioned_changes(pinned, schema(2, fields))


# ---- Other versions


@pytest.mark.parametrize(("version", "build"), [(1, "an earlier"), (3, "a later")])
def test_the_refusal_says_what_was_found_what_was_expected_and_what_to_do(
    tmp_path: Path, version: int, build: str
) -> None:
    file = tmp_path / "notes"
    expected = Format("notes", 2, "move it away")
    write_record(file, replace(expected, version=version), [])
    with pytest.raises(UnsupportedFormat) as refusal:
        read_record(file, expected, list)
    assert refusal.value.message == (
        f"{file} was written by {build} build of raftchaos and was left untouched: "
        f"found version {version}, expected version 2 of the format 'notes'"
    )
    assert refusal.value.hint == "use the build that wrote it, or move it away"


def test_a_record_of_another_kind_is_not_accepted(tmp_path: Path) -> None:
    write_record(tmp_path / "file", formats.HALTS, [])
    with pytest.raises(DataCorrupt):
        read_record(tmp_path / "file", formats.PROXIES, list)


@pytest.mark.parametrize("pattern", formats.DATA_DIRECTORY_FILES)
def test_one_file_of_another_version_keeps_a_data_directory_closed(tmp_path: Path, pattern: str) -> None:
    file = tmp_path / pattern.replace("*", "any")
    file.parent.mkdir(exist_ok=True)
    write_record(file, later(formats.DATA_DIRECTORY_FILES[pattern]), {})
    before = contents(tmp_path)
    with pytest.raises(UnsupportedFormat, match=file.name):
        DataDirectory(tmp_path)
    assert contents(tmp_path) == before


def test_reports_and_recordings_of_another_version_do_not_close_a_data_directory(tmp_path: Path) -> None:
    (tmp_path / "reports").mkdir()
    write_record(tmp_path / "reports" / "old.msgpack", later(formats.TASK_REPORT), {})
    write_record(tmp_path / RECORDING_FILE_NAME, later(formats.RECORDING), {})
    DataDirectory(tmp_path).close()


@pytest.mark.parametrize("file", sorted(DATA.glob("*/snapshot/recording")), ids=lambda file: file.parents[1].name)
def test_the_recording_of_a_release_is_migrated_and_not_set_aside(tmp_path: Path, file: Path) -> None:
    shutil.copy(file, tmp_path)
    assert storage.load(tmp_path).proxies() == ["web"]
    assert [path.name for path in tmp_path.iterdir()] == [RECORDING_FILE_NAME]


def test_every_recording_of_another_version_is_kept(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    for number in (1, 2):
        write_record(tmp_path / RECORDING_FILE_NAME, later(formats.RECORDING), number)
        storage.save(storage.load(tmp_path), tmp_path)
    for number in (1, 2):
        assert read_record(tmp_path / f"recording.unreadable-{number}", later(formats.RECORDING), int) == number
    assert [record.levelname for record in caplog.records] == ["WARNING", "WARNING"]


def test_a_recording_that_cannot_be_opened_is_kept(tmp_path: Path) -> None:
    (tmp_path / RECORDING_FILE_NAME).mkdir()  # Unlike missing permissions, this also stops root.
    storage.save(storage.load(tmp_path), tmp_path)
    assert (tmp_path / "recording.unreadable-1").is_dir()


def test_a_recording_stays_in_place_if_only_descriptors_are_lacking(tmp_path: Path) -> None:
    storage.save(storage.load(tmp_path), tmp_path)
    script = (
        "import pathlib, resource, sys; from raftchaos.analytics.recording import storage;"
        "resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0)); storage.load(pathlib.Path(sys.argv[1]))"
    )
    loading = subprocess.run([sys.executable, "-c", script, tmp_path], capture_output=True, text=True, timeout=100)
    assert "HostEnvironmentError: cannot read" in loading.stderr
    assert [file.name for file in tmp_path.iterdir()] == [RECORDING_FILE_NAME]


async def test_the_servers_of_a_proxied_cluster_in_another_version_are_not_overwritten(tmp_path: Path) -> None:
    file = tmp_path / "cluster-kafka.msgpack"
    write_record(file, later(formats.CLUSTER_SERVERS), {})
    with pytest.raises(UnsupportedFormat):
        await ClusterPortMap.load(ClusterSpec("kafka", "127.0.0.1:19092", "127.0.0.1:19093-19095", str(file)))


def test_a_snapshot_or_command_without_a_migration_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.common.records.migrations.MIGRATIONS", {})
    magic, version, *rest = msgpack.unpackb(ReplicatedState().snapshot())
    with pytest.raises(UnsupportedFormat) as snapshot_refusal:
        ReplicatedState().restore(msgpack.packb([magic, version - 1, *rest]))
    with pytest.raises(commands.UnknownCommandError) as command_refusal:
        commands.decode(msgpack.packb([commands.VERSION - 1, "resume", {"halts": []}]))
    assert snapshot_refusal.value.hint == command_refusal.value.hint == formats.EARLIER_BUILD_HINT


# ---- The data of releases. `tests/system/cluster/test_upgrade.py` also starts peers on it.


@pytest.mark.parametrize("release", sorted({RELEASES[0], *(folder.parent.name for folder in DATA.glob("*/snapshot"))}))
def test_the_data_of_every_release_can_be_opened(tmp_path: Path, release: str) -> None:
    for kind in ("log", "snapshot"):
        folder = copy_directory(release, kind, tmp_path / kind)
        if needs_conversion(folder):
            convert_at_start(peer_settings({"data-dir": folder}, {}), "", SystemClock())
        check_upgrade(folder)
        with contextlib.closing(DataDirectory(folder)) as directory:
            assert directory.identity is not None


@pytest.mark.parametrize("folder", sorted(DATA.glob("*/log/reports")), ids=lambda folder: folder.parents[1].name)
def test_the_reports_of_every_release_have_their_tasks_and_observations(folder: Path) -> None:
    records = {file.stem: read_record(file, formats.TASK_REPORT, TaskRecord) for file in folder.iterdir()}
    for task_id, record in records.items():
        assert record is not None
        assert record.task_with_runs is not None
        assert record.task_with_runs.task.id == task_id
    done = records["done"]
    assert done is not None
    assert done.traffic


@pytest.mark.parametrize("file", sorted(DATA.glob("*/cluster.backup")), ids=lambda file: file.parent.name)
def test_the_backup_of_every_release_has_its_finished_and_unfinished_tasks(file: Path) -> None:
    machine = ReplicatedState()
    machine.restore(read_backup(file).state)
    assert list(machine.state.tasks) == ["paused"]
    assert sorted(machine.state.finished_tasks) == ["cancelled", "done", "halted", "nobody"]


def test_a_backup_of_0_3_0_is_restored_without_its_scans() -> None:
    saved = read_backup(BACKUP_WITH_SCANS)
    machine = ReplicatedState()
    machine.restore(saved.state)
    state = machine.state
    assert check(state) == []
    assert list(state.tasks) == [run.task for run in state.runs] == ["waiting"]
    assert list(state.finished_tasks) == ["done", "stuck"]
    assert [run.task for run in state.unreverted_runs] == ["stuck"]
    assert [notice.task for notice in state.notices.values()] == ["done", "stuck", "stuck"]

    machine.restore(prepare_restored_state(saved.state, saved.wall_ms + 1000).state)
    assert sorted([*machine.state.tasks, *machine.state.finished_tasks]) == ["done", "stuck", "waiting"]


def test_the_notice_and_the_unreverted_run_of_a_scan_may_have_outlived_its_summary() -> None:
    snapshot = msgpack.unpackb(read_backup(BACKUP_WITH_SCANS).state)
    snapshot[SNAPSHOT_FINISHED_TASKS] = []
    machine = ReplicatedState()
    machine.restore(msgpack.packb(snapshot))
    assert [run.task for run in machine.state.unreverted_runs] == ["stuck"]
    assert "passed" not in [notice.task for notice in machine.state.notices.values()]


# ---- Migrations


def test_a_file_is_read_through_an_unbroken_chain_of_migrations(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def appending(note: str) -> Migration:
        return lambda data: msgpack.packb([*msgpack.unpackb(data), note])

    file = tmp_path / "notes"
    current = Format("notes", 3, "move it away")
    write_record(file, replace(current, version=1), ["first"])
    before = contents(tmp_path)
    monkeypatch.setitem(MIGRATIONS, ("notes", 1), appending("second"))
    with pytest.raises(UnsupportedFormat):
        read_record(file, current, list)
    monkeypatch.setitem(MIGRATIONS, ("notes", 2), appending("third"))
    assert read_record(file, current, list) == ["first", "second", "third"]
    assert contents(tmp_path) == before


def test_a_command_is_migrated(monkeypatch: pytest.MonkeyPatch) -> None:
    def rename_field(data: bytes) -> bytes:
        version, kind, fields = msgpack.unpackb(data)
        return msgpack.packb([version + 1, kind, {"halts": fields["stops"]}])

    monkeypatch.setitem(MIGRATIONS, ("commands", commands.VERSION - 1), rename_field)
    old_command = msgpack.packb([commands.VERSION - 1, "resume", {"stops": ["a"]}])
    assert commands.decode(old_command) == commands.decode(commands.encode(commands.Resume(["a"])))


def test_a_snapshot_is_migrated(monkeypatch: pytest.MonkeyPatch) -> None:
    current = ReplicatedState().snapshot()
    magic, version, *_ = msgpack.unpackb(current)
    monkeypatch.setitem(MIGRATIONS, ("snapshot", version - 1), lambda _: current)
    machine = ReplicatedState()
    machine.restore(msgpack.packb([magic, version - 1, "an earlier layout"]))
    assert machine.snapshot() == current


# ---- Files of an earlier build


@pytest.mark.parametrize("header", [b"raftchaos backup 13\n", b"raftchaos record 1\n"])
def test_a_backup_of_an_earlier_build_is_refused(tmp_path: Path, header: bytes) -> None:
    (tmp_path / "cluster.backup").write_bytes(checksummed.seal(header, b"content"))
    with pytest.raises(UnsupportedFormat, match=r"cluster\.backup was written by an earlier build"):
        read_backup(tmp_path / "cluster.backup")


def test_a_task_that_a_release_has_kept_from_an_earlier_build_is_refused_and_not_called_damaged() -> None:
    snapshot = msgpack.unpackb(read_backup(DATA / "0.3.0" / "cluster.backup").state)
    (task,) = snapshot[SNAPSHOT_TASKS]
    task["orchestration"]["load"] = [{"name": "mail", "parameters": {"requestsPerSecond": 5.0}}]
    with pytest.raises(UnsupportedFormat, match="the load 'mail'") as refusal:
        ReplicatedState().restore(msgpack.packb(snapshot))
    assert refusal.value.hint == formats.EARLIER_BUILD_HINT


def refusal_of_peer(data_dir: Path) -> str:
    """Start a peer that must refuse its data directory, and return its output in one line."""
    command = [sys.executable, "-m", "raftchaos.cli.main", "peer", "--name", "node-1", "--data-dir", str(data_dir)]
    # A reaper would inherit stderr, so this would also wait for whatever that writes to the directory.
    peer = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    assert peer.returncode == 5, peer.stderr
    return " ".join(peer.stderr.split())


@contextlib.contextmanager
def process_paused_by_fault(data_dir: Path) -> Iterator[Callable[[], bool]]:
    """Pause a process, and record that as a killed peer would have. Yield a function that says whether it is paused."""
    (data_dir / "undo" / "main").write_text(f"{2**22} 1\n")
    with subprocess.Popen(["sleep", "600"]) as victim:

        def read_victim() -> ProcessStatus:
            process = read_process(victim.pid)
            assert process is not None
            return process

        try:
            victim.send_signal(signal.SIGSTOP)
            os.waitpid(victim.pid, os.WUNTRACED)
            step = {"do": "processes.resume", "pid": victim.pid, "start": read_victim().start_ticks}
            entry = {"t": "open", "run": "old/1/0/a/1", "epoch": 0, "kind": "continuous", "plan": [step], "holder": ""}
            with (data_dir / "undo" / "journal").open("ab") as journal:
                journal.write(checksummed.encode_record(msgpack.packb(entry)))
            yield lambda: read_victim().is_stopped
        finally:
            victim.kill()


def test_a_peer_leaves_the_directory_of_an_earlier_build_to_the_command_that_it_names(old_directory: Path) -> None:
    with process_paused_by_fault(old_directory) as is_paused:
        before = contents(old_directory)
        message = refusal_of_peer(old_directory)
        assert "was written by an earlier build" in message
        assert "raftchaos fault revert --all" in message
        assert contents(old_directory) == before

        assert revert_all(old_directory).reverted == ("old/1/0/a/1",)
        assert not is_paused()


def test_a_directory_of_0_3_0_without_faults_is_refused_and_left_untouched(directory_of_0_3_0: Path) -> None:
    before = contents(directory_of_0_3_0)
    assert "`raftchaos restore " in refusal_of_peer(directory_of_0_3_0)
    assert contents(directory_of_0_3_0) == before


def test_a_peer_reverts_the_faults_in_a_directory_of_0_3_0_and_changes_nothing_else(directory_of_0_3_0: Path) -> None:
    def other_contents() -> dict[Path, tuple[int, bytes]]:
        undo = directory_of_0_3_0 / "undo"
        return {path: state for path, state in contents(directory_of_0_3_0).items() if not path.is_relative_to(undo)}

    with process_paused_by_fault(directory_of_0_3_0) as is_paused:
        before = other_contents()
        assert "reverted run=old/1/0/a/1" in refusal_of_peer(directory_of_0_3_0)
        assert not is_paused()
        assert other_contents() == before


def test_the_faults_of_a_running_peer_of_0_3_0_stay_active(directory_of_0_3_0: Path) -> None:
    with process_paused_by_fault(directory_of_0_3_0) as is_paused, (directory_of_0_3_0 / "lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        refusal_of_peer(directory_of_0_3_0)
        assert is_paused()


def test_the_redirect_of_a_pod_that_0_2_0_has_left_is_reverted(directory_of_0_3_0: Path, tmp_path: Path) -> None:
    keys = tmp_path / "keys"
    keys.mkdir()
    gone_namespace = {"inode": 1, "path": str(tmp_path / "gone")}
    step = {"do": "network.calls", "name": "old", "table": "old", "port": 443, "folder": str(keys), **gone_namespace}
    entry = {"t": "open", "run": "old/1/0/a/1", "epoch": 0, "kind": "continuous", "plan": [step], "holder": ""}
    with (directory_of_0_3_0 / "undo" / "journal").open("ab") as journal:
        journal.write(checksummed.encode_record(msgpack.packb(entry)))
    assert revert_all(directory_of_0_3_0).reverted == ("old/1/0/a/1",)
    assert not keys.exists()


def test_a_directory_whose_log_has_no_migration_is_not_converted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = shutil.copytree(DATA / RELEASES[0] / "log", tmp_path / "data")
    folder.chmod(0o700)
    next_format = later(formats.DATA_DIRECTORY)
    monkeypatch.setitem(MIGRATIONS, (next_format.name, next_format.version - 1), lambda data: data)
    monkeypatch.setattr("raftchaos.peer.conversion.upgrade_check.DATA_DIRECTORY", next_format)
    monkeypatch.setattr(commands, "VERSION", commands.VERSION + 1)
    before = (contents(folder / "raft"), (folder / "identity.msgpack").read_bytes())

    with pytest.raises(UnsupportedFormat, match="cannot be upgraded"):
        force_new_cluster(folder)
    assert (contents(folder / "raft"), (folder / "identity.msgpack").read_bytes()) == before


def test_an_undo_journal_of_a_later_version_is_not_called_damaged(tmp_path: Path) -> None:
    (tmp_path / "undo").mkdir()
    (tmp_path / "undo" / "journal").write_bytes(later(formats.UNDO_JOURNAL).header)
    with pytest.raises(UnsupportedFormat):
        revert_all(tmp_path)


@pytest.mark.parametrize(
    "file_format",
    [
        value
        for value in vars(formats).values()
        if isinstance(value, formats.Format) and (value.name, value.version - 1) in MIGRATIONS
    ],
    ids=lambda file_format: file_format.name,
)
def test_a_damaged_version_number_selects_no_migration(file_format: formats.Format) -> None:
    earlier_header = f"raftchaos {file_format.name} {file_format.version - 1}\n".encode()
    damaged = file_format.seal(b"content").replace(file_format.header, earlier_header)
    with pytest.raises(ValueError, match="checksum"):
        file_format.unseal(damaged, "the file")
