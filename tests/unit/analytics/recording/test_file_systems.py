"""Tests of which file systems a peer samples, and of how it records them."""

import os
import threading
from collections.abc import Sequence
from pathlib import Path

import psutil
import pytest

from raftchaos import ChaosAnalytics
from raftchaos.analytics.recording.file_systems import (
    FileSystemSampler,
    Mount,
    Usage,
    local_file_systems,
    measure,
    most_important_first,
    parse_mounts,
)
from raftchaos.analytics.results.recorded_metrics import MAX_FILE_SYSTEM_METRICS, with_mountpoint
from tests.support.analytics.traffic import START

DAY = 86_400
HOST = r"""
20 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw,errors=remount-ro
21 20 0:20 / /proc rw - proc proc rw
22 20 0:21 / /sys/fs/cgroup rw - tmpfs tmpfs rw
23 20 0:22 / /dev/shm rw - tmpfs tmpfs rw
24 20 0:23 / /run/user/1000 rw - tmpfs tmpfs rw
25 20 8:2 /15/main /db rw - xfs /dev/sda2 rw
26 20 8:2 / /var/lib/postgresql rw - xfs /dev/sda2 rw
27 20 8:3 / /mnt/my\040photos rw - ext4 /dev/sda3 rw
28 20 8:4 / /mnt/archive ro - ext4 /dev/sda4 rw
29 20 0:40 / /home rw - nfs4 server:/home rw
30 20 0:41 / /var/lib/docker/overlay2/1f/merged rw - overlay overlay rw
31 20 0:42 / /var/lib/kubelet/pods/1f/volumes/token rw - tmpfs tmpfs rw
"""
CONTAINER = """
40 39 0:50 / / rw - overlay overlay rw
41 40 0:51 / /dev rw - tmpfs tmpfs rw
42 40 8:1 /var/lib/docker/volumes/data/_data /data rw - ext4 /dev/sda1 rw
"""


def names(table: str, own_device: str) -> set[str]:
    by_device = local_file_systems(parse_mounts(table), {"ext4", "xfs"}, own_device)
    return {mounts[0].path for mounts in by_device.values()}


def test_each_writable_local_file_system_is_listed_once() -> None:
    assert names(HOST, "8:1") == {"/", "/var/lib/postgresql", "/mnt/my photos", "/dev/shm"}
    assert names(CONTAINER, "8:1") == {"/", "/data"}


def test_the_file_system_of_the_data_directory_counts_even_if_it_is_remote() -> None:
    assert "/home" in names(HOST, "0:40")


@pytest.mark.parametrize(("root_size", "expected"), [(100, ["/data"]), (200, ["/data", "/"])])
def test_the_root_of_a_container_is_left_out_if_a_volume_shares_its_disk(root_size: int, expected: list[str]) -> None:
    root, _, volume = parse_mounts(CONTAINER)
    usages = most_important_first([Usage(root, root_size, 50.0), Usage(volume, 100, 50.0)], "8:1")
    assert [usage.mount.path for usage in usages] == expected


def test_the_usage_is_that_of_the_real_file_system(tmp_path: Path) -> None:
    blocks, inodes = FileSystemSampler(tmp_path, timeout=60).read()
    (path, percent), *_ = blocks.items()
    expected = os.statvfs(tmp_path)
    if expected.f_files:
        assert inodes[path] == pytest.approx(100 - 100 * expected.f_ffree / expected.f_files, abs=2)
    assert percent == pytest.approx(psutil.disk_usage(str(tmp_path)).percent, abs=2)


def test_a_mount_that_is_hidden_or_gone_is_not_measured(tmp_path: Path) -> None:
    hidden = Mount(id=-1, device="8:1", root="/", path=os.fspath(tmp_path), type="ext4", is_writable=True)
    assert measure([hidden, hidden._replace(path=os.fspath(tmp_path / "gone"))]) is None


def test_a_file_system_that_does_not_answer_is_unknown_and_occupies_one_thread(tmp_path: Path) -> None:
    has_recovered = threading.Event()

    def hang(mounts: Sequence[Mount]) -> None:
        has_recovered.wait()

    sampler = FileSystemSampler(tmp_path, hang, timeout=0.01)
    try:
        assert set(sampler.read().blocks.values()) == {None}
        threads = set(threading.enumerate())
        assert set(sampler.read().blocks.values()) == {None}
        assert set(threading.enumerate()) <= threads
    finally:
        has_recovered.set()


def readings(recording: ChaosAnalytics, mountpoint: str, step: int = 60) -> list[float]:
    return list(recording.series(with_mountpoint(mountpoint), START, recording.present + 1, step).readings)


def test_the_inodes_of_a_file_system_are_watched_until_it_is_unmounted() -> None:
    recording = ChaosAnalytics()
    inodes = with_mountpoint("/srv", "inode_percent")
    recording.record_file_systems(START, {"/": 10, "/srv": 0}, {"/srv": 100})
    recording.record_file_systems(START + 60, {"/": 10, "/srv": None})
    assert inodes in recording.resources()
    recording.record_file_systems(START + 120, {"/": 10})
    assert inodes not in recording.resources()


def test_a_file_system_keeps_its_history_while_it_is_unmounted() -> None:
    recording = ChaosAnalytics()
    recording.record_file_systems(START, {"/": 10, "/backup": 20})
    recording.record_file_systems(START + 60, {"/": None})
    assert recording.resources() == ["cpu_percent", "memory_percent", with_mountpoint("/")]
    recording.record_file_systems(START + 120, {"/": 10, "/backup": 30})
    assert readings(recording, "/backup") == [20, 30]


def test_a_new_file_system_replaces_the_one_that_has_been_gone_longest_and_inherits_nothing() -> None:
    recording = ChaosAnalytics()
    for number in range(MAX_FILE_SYSTEM_METRICS):
        recording.record_file_systems(START + 60 * number, {"/": 50, f"/mnt/{number}": number})
    assert with_mountpoint("/mnt/0") not in recording.metrics()
    assert readings(recording, "/mnt/1") == [1]
    assert readings(recording, f"/mnt/{number}") == [number]
    assert readings(recording, "/") == [50] * MAX_FILE_SYSTEM_METRICS


def test_two_weeks_of_five_minute_steps_survive_a_restart() -> None:
    recording = ChaosAnalytics()
    for day in range(16):
        recording.record_file_systems(START + day * DAY, {"/": day})
    assert readings(ChaosAnalytics.from_snapshot(recording.snapshot()), "/", step=300) == list(range(2, 16))
