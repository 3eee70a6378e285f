"""Tests of `DiskHealth`, which reports a failing or full disk before the peer needs to write to it."""

import errno
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common import limits
from raftchaos.node.data_directory import MIN_FREE_INODES
from raftchaos.node.health.readiness import DiskHealth


def make_disk_health(path: Path) -> DiskHealth:
    (path / "raft").mkdir()
    return DiskHealth(path)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A separate file system that can hold 100 files."""
    mount = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"size={3 * limits.MIN_FREE_DISK_BYTES},nr_inodes=100", "tmpfs", str(tmp_path)],
        capture_output=True,
        check=False,
    )
    if mount.returncode != 0:
        pytest.skip("cannot mount a tmpfs (run as root)")
    yield tmp_path
    subprocess.run(["umount", "-l", str(tmp_path)], check=True)


@pytest.mark.root
def test_a_shortage_of_inodes_is_reported_before_they_run_out(small_disk: Path) -> None:
    health = make_disk_health(small_disk)
    assert health.problems() == []
    file_count = 0
    while not health.problems():
        (small_disk / str(file_count)).touch()
        file_count += 1
    assert "inodes" in health.problems()[0]
    for number in range(MIN_FREE_INODES - 2):
        (small_disk / f"more {number}").touch()
    health.close()


@pytest.mark.root
def test_a_disk_that_has_become_read_only_is_reported(small_disk: Path) -> None:
    health = make_disk_health(small_disk)
    subprocess.run(["mount", "-o", "remount,ro", str(small_disk)], check=True)
    assert health.problems() == ["the data directory's disk is read-only"]
    health.close()


@pytest.mark.root
def test_a_full_disk_is_reported(small_disk: Path) -> None:
    health = make_disk_health(small_disk)
    (small_disk / "filler").write_bytes(bytes(2 * limits.MIN_FREE_DISK_BYTES + 2**20))
    assert "free on the disk" in health.problems()[0]
    health.close()


@pytest.mark.parametrize("recreated", [False, True])
def test_a_data_directory_that_was_deleted_or_replaced_is_reported(tmp_path: Path, recreated: bool) -> None:
    health = make_disk_health(tmp_path)
    assert health.problems() == []
    assert [path.name for path in tmp_path.iterdir()] == ["raft"]
    (tmp_path / "raft").rmdir()
    if recreated:
        (tmp_path / "raft").mkdir()
    assert "deleted or replaced" in health.problems()[0]
    health.close()


def test_a_disk_that_fails_only_when_it_is_synced_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A voter with such a disk would exit at the next election."""

    def fail(descriptor: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    health = make_disk_health(tmp_path)
    monkeypatch.setattr(os, "fdatasync", fail)
    assert "Input/output error" in health.problems()[0]
    monkeypatch.undo()
    assert health.problems() == []
    health.close()


def test_a_disk_that_stays_too_slow_to_vote_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    health = make_disk_health(tmp_path)
    monkeypatch.setattr("raftchaos.node.health.readiness.MAX_DISK_SYNC_SECONDS", 0.01)
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: time.sleep(0.02))
    assert health.problems() == []
    assert health.problems() == [], "every disk is slow at times"
    assert "synced write" in health.problems()[0]
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: None)
    monkeypatch.setattr("raftchaos.node.health.readiness.MAX_DISK_SYNC_SECONDS", 10.0)
    assert health.problems() == []
    health.close()
