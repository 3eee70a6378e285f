"""Tests of the copy that a peer keeps of an earlier release's data, and of the way back to it."""

import contextlib
import errno
import itertools
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.cluster.state.cluster_state import HaltRecord
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.common.errors import Conflict, DiskFull, HostEnvironmentError, NotFound, RevertFailed, UnsupportedFormat
from raftchaos.common.identity.certificates import CertificateAuthority, certificate_to_pem
from raftchaos.common.identity.keystore import Keystore
from raftchaos.common.records import formats
from raftchaos.common.records.files import IDENTITY_FILE, read_record, write_record
from raftchaos.common.records.releases import EARLIER_RELEASES, release_of
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.machine.procfs import read_process
from raftchaos.node.data_directory import DataDirectory
from raftchaos.peer.conversion.rollback_copy import COPY_FOLDER, check_space_for_copy, keep_rollback_copy
from raftchaos.peer.recovery.lost_safeguards import LostSafeguards
from raftchaos.peer.recovery.offline import force_new_cluster, read_backup
from raftchaos.peer.recovery.rollback import BACKUP_FILE, Rollback, roll_back
from raftchaos.raft.entries import APPLY_COMMAND, Call
from raftchaos.raft.storage import bootstrap
from raftchaos.raft.storage.hard_state import HardStateFile
from raftchaos.raft.storage.wal import DurableJournal
from tests.support.earlier_directories import append_entry, copy_directory

NAME = "node-1"
AUDIT_FILE = "audit/00000001.jsonl"


def earlier_directory(target: Path, release: str = "0.5.0", kind: str = "log") -> Path:
    """Return a release's directory as its peer would have left it, with an audit trail and a secret."""
    copy_directory(release, kind, target)
    with contextlib.closing(HardStateFile(target / "raft" / "vote")) as vote:
        vote.detect_restore(log_is_older=False)
        vote.update(recovering=False)
    for name in (AUDIT_FILE, "secrets/password"):
        (target / name).parent.mkdir(mode=0o700, exist_ok=True)
        (target / name).write_text("earlier\n")
    return target


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    return earlier_directory(tmp_path / "data")


def upgrade(data_dir: Path, *commands: c.Command) -> None:
    """Change a directory as a peer of this release does, in a new term with these commands."""
    with contextlib.closing(DataDirectory(data_dir)) as directory:
        keep_rollback_copy(data_dir)
        directory.begin_incarnation(NAME, SystemClock())
    with opened_journal(data_dir) as journal:
        journal.setCurrentTerm(journal.term + 1, NAME)
    append_commands(data_dir, *commands)
    with (data_dir / AUDIT_FILE).open("a") as trail:
        trail.write("later\n")
    for task in ("done", "later"):
        write_record(data_dir / "reports" / f"{task}.msgpack", formats.TASK_REPORT, "later")


def append_commands(data_dir: Path, *commands: c.Command) -> None:
    for command in commands:
        append_entry(data_dir, Call(APPLY_COMMAND, request_id="", wall_ms=0, command=c.encode(command)).encode())


def opened_journal(data_dir: Path) -> contextlib.closing[DurableJournal]:
    return contextlib.closing(bootstrap.open_journal(data_dir, cluster_id=None, name=NAME))


def contents(folder: Path, *patterns: str) -> dict[Path, bytes]:
    paths = (path for pattern in patterns or ("**/*",) for path in folder.glob(pattern))
    return {path.relative_to(folder): path.read_bytes() for path in paths if path.is_file()}


def earlier_files(data_dir: Path) -> dict[Path, bytes]:
    return contents(data_dir, IDENTITY_FILE, "raft/log", "raft/snapshot", "raft/synced-*", "audit/*", "reports/*")


def halt_ids(data_dir: Path) -> list[str]:
    return [halt.id for halt in read_record(data_dir / "halt.msgpack", formats.HALTS, list[HaltRecord]) or ()]


def go_back(data_dir: Path) -> Rollback:
    return roll_back(data_dir, SystemClock())


@pytest.mark.parametrize("kind", ["log", "snapshot"])
@pytest.mark.parametrize("release", [release.name for release in EARLIER_RELEASES])
def test_a_rollback_brings_back_the_earlier_files_and_keeps_the_later_ones(
    tmp_path: Path, release: str, kind: str
) -> None:
    data_dir = earlier_directory(tmp_path / "data", release, kind)
    before = earlier_files(data_dir)
    upgrade(data_dir, c.ConfigureAutopilot(voters=5))
    write_record(data_dir / "proxies.msgpack", formats.PROXIES, [])
    (data_dir / "secrets" / "password").write_text("later")
    shared_files = contents(data_dir, "proxies.msgpack", "secrets/*")
    later_files = contents(data_dir, IDENTITY_FILE, "raft/*", "audit/*", "reports/done.*", "reports/later.*")

    result = go_back(data_dir)

    assert (result.release, result.is_halted, result.lost_safeguards) == (release, False, LostSafeguards())
    assert earlier_files(data_dir) == before
    assert contents(data_dir, "proxies.msgpack", "secrets/*") == shared_files
    assert later_files.items() <= contents(data_dir / result.later_data).items()
    later_state = snapshot.unpack(read_backup(data_dir / result.later_data / BACKUP_FILE).state).state
    assert later_state.autopilot.settings.voters == 5


def test_a_peer_that_has_gone_back_votes_in_terms_that_the_later_cluster_never_reaches(data_dir: Path) -> None:
    upgrade(data_dir)
    with opened_journal(data_dir) as journal:
        later_term = journal.term
    go_back(data_dir)
    with opened_journal(data_dir) as journal:
        assert not journal.recovering
        assert journal.term >= later_term + 1_000_000


@pytest.mark.parametrize("is_upgraded_first", [False, True])
def test_a_copy_of_the_whole_directory_is_still_noticed(data_dir: Path, is_upgraded_first: bool) -> None:
    if is_upgraded_first:
        upgrade(data_dir)
    clone = shutil.copytree(data_dir, data_dir.with_name("clone"))
    if not is_upgraded_first:
        upgrade(clone)
    go_back(clone)
    with opened_journal(clone) as journal:
        assert journal.recovering


def test_a_lost_drain_is_named_and_halts_the_cluster(data_dir: Path) -> None:
    upgrade(data_dir, c.DrainNode(NAME, True))
    write_record(data_dir / "halt.msgpack", formats.HALTS, [HaltRecord("fire", "", NAME, 0)])
    result = go_back(data_dir)
    assert (result.lost_safeguards, result.is_halted) == (LostSafeguards(drained_nodes=(NAME,)), True)
    assert [halt.partition("-")[0] for halt in halt_ids(data_dir)] == ["fire", "rollback"]


def test_a_halt_that_the_peer_knows_only_from_the_log_stays_in_effect(data_dir: Path) -> None:
    upgrade(data_dir, c.Halt(id="fire", reason="", origin="node-2"))
    go_back(data_dir)
    assert "fire" in halt_ids(data_dir)


def test_damaged_later_data_does_not_bar_the_way_back(data_dir: Path) -> None:
    before = earlier_files(data_dir)
    upgrade(data_dir)
    for name in ("log", "vote"):
        (data_dir / "raft" / name).write_bytes(b"damaged")
    result = go_back(data_dir)
    assert (result.lost_safeguards, result.is_halted) == (None, True)
    assert earlier_files(data_dir) == before


def test_an_erased_key_is_in_no_copy_and_does_not_return(data_dir: Path) -> None:
    keystore = Keystore(data_dir)
    keystore.write_authority(CertificateAuthority.create("cluster"))
    upgrade(data_dir)
    keystore.prune_authority_keys()
    assert not any(b"PRIVATE KEY" in data for data in contents(data_dir).values())
    go_back(data_dir)
    assert not any(b"PRIVATE KEY" in data for data in contents(data_dir).values())


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_new_cluster_is_needed_only_if_the_ca_has_been_replaced(data_dir: Path, is_replaced: bool) -> None:
    authority = CertificateAuthority.create("cluster")
    pem = certificate_to_pem(authority.certificate).decode()
    append_commands(data_dir, c.TrustAuthority(authority.fingerprint, pem, replaces_all=True))
    upgrade(data_dir)
    trusted = CertificateAuthority.create("cluster") if is_replaced else authority
    Keystore(data_dir).write_authorities([trusted.certificate])
    assert go_back(data_dir).needs_new_cluster == is_replaced


def test_a_forced_cluster_keeps_a_copy_whose_keys_do_not_fit(data_dir: Path) -> None:
    before = earlier_files(data_dir)
    force_new_cluster(data_dir)
    assert go_back(data_dir).needs_new_cluster
    assert earlier_files(data_dir) == before


def test_a_second_upgrade_gets_a_new_copy_and_a_second_rollback_a_new_folder(data_dir: Path) -> None:
    upgrade(data_dir)
    first = go_back(data_dir)
    (data_dir / AUDIT_FILE).write_text("between\n")
    upgrade(data_dir)
    assert (first.later_data, go_back(data_dir).later_data) == ("rolled-back-1", "rolled-back-2")
    assert (data_dir / AUDIT_FILE).read_text() == "between\n"


def test_a_directory_without_its_own_copy_or_with_a_running_peer_is_refused(data_dir: Path) -> None:
    with pytest.raises(Conflict, match=r"0\.5\.0 already"):
        go_back(data_dir)
    upgrade(data_dir)
    with contextlib.closing(DataDirectory(data_dir)), pytest.raises(HostEnvironmentError, match="in use"):
        go_back(data_dir)
    shutil.rmtree(data_dir / "raft")
    (data_dir / IDENTITY_FILE).unlink()
    with contextlib.closing(DataDirectory(data_dir)) as directory:
        directory.begin_incarnation(NAME, SystemClock())
    with pytest.raises(Conflict, match="joined it anew"):
        go_back(data_dir)
    shutil.rmtree(data_dir / COPY_FOLDER)
    with pytest.raises(NotFound, match="no copy"):
        go_back(data_dir)


# ---- Faults


def record_fault(data_dir: Path, step: dict[str, Any]) -> None:
    with contextlib.closing(UndoJournal(data_dir)) as journal, journal.lock(1.0):
        journal.record_open("task/1/0/node-1/1", "continuous", [step])


def test_a_fault_of_a_killed_peer_is_reverted_first(data_dir: Path) -> None:
    upgrade(data_dir)
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as victim:
        try:
            victim.send_signal(signal.SIGSTOP)
            os.waitpid(victim.pid, os.WUNTRACED)
            paused = read_process(victim.pid)
            assert paused is not None
            record_fault(data_dir, {"do": "processes.resume", "pid": victim.pid, "start": paused.start_ticks})
            result = go_back(data_dir)
            resumed = read_process(victim.pid)
            assert resumed is not None
            assert not resumed.is_stopped
        finally:
            victim.kill()
    assert (data_dir / result.later_data / "undo" / "journal").exists()


def test_a_fault_that_cannot_be_reverted_prevents_the_rollback(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.faults.journal.offline_revert.RETRY_TIMEOUT_SECONDS", 0.0)
    upgrade(data_dir)
    record_fault(data_dir, {"do": "unknown.step"})
    later = earlier_files(data_dir)
    with pytest.raises(RevertFailed):
        go_back(data_dir)
    assert earlier_files(data_dir) == later


# ---- Crashes and full disks


class Crash(BaseException):
    """Ends an operation as a kill would, without any of its handlers."""


@contextlib.contextmanager
def failing_at(number: int, error: BaseException) -> Iterator[list[int]]:
    """Let the change of the disk with this number fail, and after a crash all later ones. Yield those that failed."""
    failed: list[int] = []
    counter = itertools.count()

    def failing(original: Any) -> Any:
        def call(*arguments: Any, **options: Any) -> Any:
            position = next(counter)
            if position == number or (position > number and isinstance(error, Crash)):
                failed.append(position)
                raise error
            return original(*arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fsync", lambda descriptor: None)  # Only the order of the changes is tested.
        for name in ("rename", "replace", "mkdir", "rmdir", "unlink", "link", "write", "pwrite"):
            patch.setattr(os, name, failing(getattr(os, name)))
        yield failed


FAILURES = pytest.mark.parametrize("error", [Crash(), OSError(errno.ENOSPC, "No space left")], ids=["crash", "full"])


@FAILURES
def test_a_copy_that_fails_at_any_step_changes_nothing_and_is_repeated(tmp_path: Path, error: BaseException) -> None:
    for number in itertools.count():
        data_dir = earlier_directory(tmp_path / str(number))
        before = earlier_files(data_dir)
        with contextlib.suppress(Crash, DiskFull), failing_at(number, error) as failed:
            keep_rollback_copy(data_dir)
        assert earlier_files(data_dir) == before
        upgrade(data_dir)
        go_back(data_dir)
        assert earlier_files(data_dir) == before
        if not failed:
            break


@FAILURES
def test_a_rollback_that_fails_at_any_step_leaves_no_mix_and_is_completed(tmp_path: Path, error: BaseException) -> None:
    interrupted_count = 0
    for number in itertools.count():
        data_dir = earlier_directory(tmp_path / str(number))
        before = earlier_files(data_dir)
        upgrade(data_dir, c.DrainNode(NAME, True))
        later = earlier_files(data_dir)
        with contextlib.suppress(Crash, HostEnvironmentError), failing_at(number, error) as failed:
            go_back(data_dir)
        if release_of(data_dir / IDENTITY_FILE) is None:
            if earlier_files(data_dir) != later:
                interrupted_count += 1
                with pytest.raises(UnsupportedFormat, match="interrupted"):
                    DataDirectory(data_dir)
            assert go_back(data_dir).lost_safeguards == LostSafeguards(drained_nodes=(NAME,))
        assert earlier_files(data_dir) == before
        assert contents(data_dir / "rolled-back-1", "raft/log", "audit/*").items() <= later.items()
        assert (data_dir / "rolled-back-1" / "raft" / "log").exists()
        assert halt_ids(data_dir)[-1].startswith("rollback")
        if not failed:
            break
    assert interrupted_count


def test_a_reload_is_refused_if_the_copy_would_not_fit(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    check_space_for_copy(data_dir)
    full_disk = shutil.disk_usage(data_dir)._replace(free=0)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: full_disk)
    with pytest.raises(DiskFull, match=r"copy of the data of release 0\.5\.0"):
        check_space_for_copy(data_dir)
