"""Tests of filling, loading and throttling disks, measured from outside, and of restoring them afterwards."""

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftchaos.common import limits
from raftchaos.common.errors import NotFound, Refused
from raftchaos.faults.base import TargetGone
from tests.support.disk_space import free_bytes
from tests.support.host.disk_writer import DiskWriter
from tests.support.host.fault_driver import FaultDriver
from tests.support.host.stressor_processes import MEBIBYTE, StressorFaultFactory, stressor_pids, stressor_process_tree
from tests.support.waiting import until

# ---- disks


@pytest.mark.root
async def test_a_disk_is_filled_up_to_its_reserve(small_disk: Path, make: StressorFaultFactory) -> None:
    before = free_bytes(small_disk)
    names = sorted(os.listdir(small_disk))
    fault = make("disk_fill", path=str(small_disk), percent=100, leaveFreeBytes=20 * MEBIBYTE)
    assert fault.resolve() == (f"path:{small_disk}",)
    await fault.inject()
    assert all(os.path.basename(name).startswith(".raftchaos-fill-") for name in fault.plan[0]["files"])
    await until(lambda: free_bytes(small_disk) < 22 * MEBIBYTE)
    assert free_bytes(small_disk) >= 19 * MEBIBYTE
    assert await fault.seen() == [f"path:{small_disk}"]
    taken = before - free_bytes(small_disk)
    effect = await fault.revert()
    assert abs(effect["reached"] - taken) < 2 * MEBIBYTE
    assert effect["affected"] > 0
    assert abs(free_bytes(small_disk) - before) < MEBIBYTE
    assert sorted(os.listdir(small_disk)) == names


@pytest.mark.root
async def test_a_filled_disk_is_emptied_by_the_reaper(small_disk: Path, make: StressorFaultFactory) -> None:
    before = free_bytes(small_disk)
    fault = make("disk_fill", path=str(small_disk), bytes=50 * MEBIBYTE)
    await fault.inject()
    await until(lambda: free_bytes(small_disk) <= before - 50 * MEBIBYTE)
    for pid in stressor_pids(fault):
        os.kill(pid, signal.SIGKILL)
    await until(lambda: not stressor_pids(fault))
    assert await fault.seen() == [f"path:{small_disk}"]  # the file is still there
    assert fault.reap()["reached"] >= 50 * MEBIBYTE
    assert abs(free_bytes(small_disk) - before) < MEBIBYTE


@pytest.mark.root
async def test_a_filler_keeps_its_space_if_it_is_deleted_but_not_if_it_is_truncated(
    small_disk: Path, make: StressorFaultFactory
) -> None:
    before = free_bytes(small_disk)
    fault = make("disk_fill", path=str(small_disk), bytes=50 * MEBIBYTE)
    await fault.inject()
    await until(lambda: free_bytes(small_disk) <= before - 50 * MEBIBYTE)
    (filler,) = map(Path, fault.plan[0]["files"])
    descriptor = os.open(filler, os.O_WRONLY)
    os.unlink(filler)
    assert free_bytes(small_disk) <= before - 50 * MEBIBYTE
    assert not await fault.fault.ended_early()
    os.ftruncate(descriptor, 0)
    os.close(descriptor)
    assert await fault.wait_ended() == ["another program has truncated its file"]


@pytest.fixture
def unmount(small_disk: Path, tmp_path: Path) -> Iterator[Callable[[], object]]:
    """A function that unmounts the small disk although it is in use. The disk is mounted again after the test."""
    spare = tmp_path / "spare"
    spare.mkdir()
    subprocess.run(["mount", "--bind", small_disk, spare], check=True)
    yield lambda: subprocess.run(["umount", "--lazy", small_disk], check=True)
    if not os.path.ismount(small_disk):
        subprocess.run(["mount", "--bind", spare, small_disk], check=True)
    subprocess.run(["umount", spare], check=True)


@pytest.mark.root
@pytest.mark.parametrize(
    ("kind", "parameters"),
    [("disk_fill", {"bytes": 50 * MEBIBYTE}), ("disk_fill", {"full": True}), ("disk_io_load", {"workers": 1})],
)
async def test_a_fault_ends_when_its_disk_is_unmounted(
    small_disk: Path,
    unmount: Callable[[], object],
    make: StressorFaultFactory,
    monkeypatch: pytest.MonkeyPatch,
    kind: str,
    parameters: dict[str, int],
) -> None:
    monkeypatch.setattr(limits, "MIN_FREE_DISK_BYTES", MEBIBYTE)  # The usual reserve is too large for this disk.
    fault = make(kind, path=str(small_disk), **parameters)
    await fault.inject()
    assert not await fault.fault.ended_early()
    unmount()
    assert await fault.wait_ended() == ["its folder was deleted, or its file system was unmounted"]


@pytest.mark.root
async def test_part_of_a_disk_is_filled(small_disk: Path, make: StressorFaultFactory) -> None:
    fault = make("disk_fill", path=str(small_disk), percent=50)
    await fault.inject()
    size = os.statvfs(small_disk).f_blocks * os.statvfs(small_disk).f_frsize
    await until(lambda: free_bytes(small_disk) < size * 0.52)
    assert free_bytes(small_disk) > size * 0.48
    with pytest.raises(Refused, match="already at least 40 % full"):
        make("disk_fill", path=str(small_disk), percent=40).resolve()


@pytest.mark.root
async def test_a_disk_with_10_mb_left_is_refused(small_disk: Path, make: StressorFaultFactory) -> None:
    with (small_disk / "theirs").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, free_bytes(small_disk) - 10 * MEBIBYTE)
    before = free_bytes(small_disk)
    with pytest.raises(Refused, match="nothing can be filled"):
        make("disk_fill", path=str(small_disk), leaveFreeBytes=16 * MEBIBYTE).resolve()
    assert free_bytes(small_disk) == before


@pytest.mark.parametrize("name", ["disk_fill", "disk_io_load"])
def test_folders_that_take_no_files_are_refused(name: str, tmp_path: Path) -> None:
    for path, error in (("/proc", Refused), ("/nonexistent/folder", NotFound), ("/etc/passwd", NotFound)):
        with pytest.raises(error):
            FaultDriver(name, {"path": path}, tmp_path).resolve()


async def test_a_disk_is_kept_busy(make: StressorFaultFactory, by: str, tmp_path: Path) -> None:
    folder = tmp_path / "busy"
    folder.mkdir()
    fault = make("disk_io_load", path=str(folder), workers=2)
    await fault.inject()

    def written() -> int:
        return sum(
            process.io_counters().write_bytes for process in stressor_process_tree(fault) if process.is_running()
        )

    await until(lambda: written() > 20 * MEBIBYTE)
    measured = written()
    effect = await fault.revert()
    assert effect["written_bytes"] > measured * 0.7
    assert effect["affected"] >= effect["written_bytes"]
    assert not list(folder.iterdir())


# ---- throttles


@pytest.mark.root
async def test_writes_are_throttled(
    make: StressorFaultFactory, small_disk: Path, writer: tuple[Path, DiskWriter]
) -> None:
    group, process = writer
    normal_seconds = process.seconds()
    before = (group / "io.max").read_text()
    fault = make(
        "disk_throttle", commandLine=f"*{group} {small_disk}/theirs", path=str(small_disk), writeBytesPerSecond=MEBIBYTE
    )
    (target,) = fault.resolve()
    assert target.startswith(f"io:/{group.name} ")
    await fault.inject()
    assert "wbps=1048576" in (group / "io.max").read_text()
    throttled_seconds = process.seconds()
    assert throttled_seconds > max(2.0, normal_seconds * 2)
    assert await fault.seen() == [target]
    effect = await fault.revert()
    assert effect["written_bytes"] >= 3 * MEBIBYTE
    assert effect["affected"] > 0
    assert (group / "io.max").read_text() == before
    process.seconds()  # Finish the write that was throttled.
    assert process.seconds() < throttled_seconds / 2
    await fault.again()
    assert fault.reap()["read_bytes"] == 0
    assert (group / "io.max").read_text() == before
    await fault.again()
    assert not await fault.fault.ended_early()
    process.process.kill()
    assert await fault.wait_ended() == [TargetGone(f"the processes of the control group {group.name} have exited")]


@pytest.mark.root
async def test_the_peers_own_cgroup_is_not_throttled(
    make: StressorFaultFactory, small_disk: Path, writer: tuple[Path, DiskWriter]
) -> None:
    group, process = writer
    parameters = {"path": str(small_disk), "writeBytesPerSecond": MEBIBYTE}
    (group / "cgroup.procs").write_text(str(os.getpid()))
    try:
        with pytest.raises(Refused, match="this peer itself is in the control group"):
            make("disk_throttle", commandLine=f"*{group} {small_disk}/theirs", **parameters).resolve()
    finally:
        (group.parent / "cgroup.procs").write_text(str(os.getpid()))
    with pytest.raises(Refused, match="in-memory or network file system"):
        make("disk_throttle", commandLine=f"*{group}*", **{**parameters, "path": "/proc"}).resolve()
    assert process.process.poll() is None
