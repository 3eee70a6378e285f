"""Tests of how much of a disk may be filled, as its users see it, and of disks that must not be filled."""

import os
import resource
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest

from raftchaos.common.errors import Refused
from raftchaos.faults.base import NodeContext
from raftchaos.faults.spec.safeguards import SELF_HARM
from raftchaos.faults.stress import filesystems, progress_file
from tests.support.disk_space import free_bytes
from tests.support.host.fault_driver import FaultDriver
from tests.support.host.stressor_processes import MEBIBYTE, StressorFaultFactory
from tests.support.waiting import until


@pytest.fixture
def mounted(tmp_path: Path) -> Iterator[Callable[..., Path]]:
    """A function that mounts a file system on a new folder."""
    mount_points: list[Path] = []

    def mount(*arguments: str) -> Path:
        folder = tmp_path / f"mount-{len(mount_points)}"
        folder.mkdir()
        subprocess.run(["mount", *arguments, str(folder)], check=True)
        mount_points.append(folder)
        return folder

    yield mount
    for folder in reversed(mount_points):
        subprocess.run(["umount", str(folder)], check=True)


def ext4(folder: Path, *options: str) -> str:
    """Create an ext4 image of 200 MiB, and return its path."""
    image = folder / "special"
    with image.open("wb") as file:
        file.truncate(200 * MEBIBYTE)
    subprocess.run(["mkfs.ext4", "-q", *options, str(image)], check=True)
    return str(image)


async def test_the_disk_of_the_host_or_the_peer_is_filled_only_if_self_harm_is_disabled(tmp_path: Path) -> None:
    fault = FaultDriver("disk_fill", {"path": str(tmp_path)}, tmp_path)
    with pytest.raises(Refused, match=r"would take 1 GiB of .* which holds .*this peer's data") as refused:
        fault.resolve()
    assert f"disableSafeguards: [{SELF_HARM}]" in refused.value.hint
    unguarded = FaultDriver(
        "disk_fill",
        {"path": str(tmp_path), "bytes": 8 * MEBIBYTE},
        tmp_path,
        node=NodeContext("here", (), (SELF_HARM,)),
    )
    await unguarded.inject()
    assert (await unguarded.revert())["reached"] >= 8 * MEBIBYTE


@pytest.mark.root
async def test_an_overlay_counts_as_the_disk_below_it(
    tmp_path: Path, small_disk: Path, mounted: Callable[..., Path]
) -> None:
    for name in ("lower", "upper", "work"):
        (small_disk / name).mkdir()
    options = f"lowerdir={small_disk}/lower,upperdir={small_disk}/upper,workdir={small_disk}/work"
    overlay = mounted("-t", "overlay", "-o", options, "none")
    (small_disk / "peer").mkdir()
    with pytest.raises(Refused, match="this peer's data"):
        FaultDriver("disk_fill", {"path": str(overlay)}, small_disk / "peer").resolve()
    FaultDriver("disk_fill", {"path": str(overlay)}, tmp_path).resolve()


@pytest.mark.root
def test_a_file_system_in_a_file_has_no_more_space_than_the_disk_below(mounted: Callable[..., Path]) -> None:
    """Filling the file system grows its image file until the underlying disk is full."""
    below = mounted("-t", "tmpfs", "-o", "size=300M", "none")
    with (below / "image").open("wb") as file:
        file.truncate(1024 * MEBIBYTE)
    subprocess.run(["mkfs.ext2", "-q", str(below / "image")], check=True)
    inside = mounted("-o", "loop", str(below / "image"))
    assert free_bytes(inside) > 900 * MEBIBYTE
    assert filesystems.free_bytes(str(inside)) < 200 * MEBIBYTE


@pytest.mark.root
async def test_the_default_is_a_fixed_size(mounted: Callable[..., Path], make: StressorFaultFactory) -> None:
    if psutil.virtual_memory().available < 4 * 1024 * MEBIBYTE:
        pytest.skip("4 GiB of memory")
    big = mounted("-t", "tmpfs", "-o", "size=3g", "none")
    fault = make("disk_fill", path=str(big))
    assert fault.foretell() == (f"takes 1 GiB of none (tmpfs, mounted on {big}), where 3 GiB are free",)
    await fault.inject()
    # Wait for the count, because a helper that gets no CPU time to exit cleanly cannot update it.
    progress_folder = Path(fault.plan[0]["folder"])
    await until(lambda: progress_file.read_progress(progress_folder).effect.get("reached") == 1024 * MEBIBYTE, 60)
    assert free_bytes(big) == 2 * 1024 * MEBIBYTE
    assert (await fault.revert())["reached"] == 1024 * MEBIBYTE


@pytest.mark.root
async def test_percent_is_what_df_shows(
    tmp_path: Path, mounted: Callable[..., Path], make: StressorFaultFactory
) -> None:
    disk = mounted("-o", "loop", ext4(tmp_path, "-m", "40"))
    fault = make("disk_fill", path=str(disk), percent=50, leaveFreeBytes=16 * MEBIBYTE)
    await fault.inject()
    await until(lambda: df_percent(disk) >= 50)
    assert df_percent(disk) <= 52


def df_percent(folder: Path) -> int:
    """Return the usage in percent that `df` shows."""
    process = subprocess.run(["df", "--output=pcent", str(folder)], capture_output=True, text=True, check=True)
    return int(process.stdout.split()[-1].rstrip("%"))


@pytest.mark.parametrize("name", ["disk_fill", "disk_io_load"])
@pytest.mark.root
async def test_a_disk_without_free_inodes_is_refused(
    name: str, tmp_path: Path, mounted: Callable[..., Path], make: StressorFaultFactory
) -> None:
    disk = mounted("-o", "loop", ext4(tmp_path, "-m", "0", "-N", "16"))
    for number in range(os.statvfs(disk).f_favail):
        (disk / str(number)).touch()
    with pytest.raises(Refused, match="no inode left"):
        make(name, path=str(disk)).resolve()


@pytest.mark.root
async def test_the_reserve_is_kept_under_a_limit_that_the_file_system_does_not_report(
    small_disk: Path, make: StressorFaultFactory
) -> None:
    """A user's quota is such a limit, and so is the maximum file size of a process."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    fault = make("disk_fill", path=str(small_disk), percent=100, leaveFreeBytes=20 * MEBIBYTE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (100 * MEBIBYTE, before[1]))
    try:
        await fault.inject()
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    file = Path(fault.plan[0]["files"][0])
    await until(lambda: 79 * MEBIBYTE < file.stat().st_size <= 80 * MEBIBYTE)


@pytest.mark.root
async def test_space_is_released_when_the_peer_needs_it(small_disk: Path) -> None:
    data = small_disk / "peer"
    data.mkdir()
    node = NodeContext("here", (), (SELF_HARM,))
    fault = FaultDriver("disk_fill", {"path": str(small_disk), "percent": 100}, data, node=node)
    await fault.inject()
    try:
        await until(lambda: free_bytes(small_disk) < 130 * MEBIBYTE)
        with (small_disk / "theirs").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, 20 * MEBIBYTE)
        await until(lambda: free_bytes(small_disk) >= 127 * MEBIBYTE)
    finally:
        await fault.revert()


RESOLVE_SCRIPT = """
import subprocess, sys
from pathlib import Path
from raftchaos.common.errors import Refused
from tests.support.host.fault_driver import FaultDriver
path = sys.argv[1]
print("up", flush=True)
sys.stdin.readline()
try:
    FaultDriver("disk_fill", {"path": path}, Path(sys.argv[2])).resolve()
except Refused as error:
    print(error, flush=True)
"""


@pytest.mark.parametrize("closed", [False, True])
@pytest.mark.root
def test_a_mount_that_the_peer_cannot_see_is_reported(
    tmp_path: Path, small_disk: Path, mounted: Callable[..., Path], closed: bool
) -> None:
    """This also holds if the peer may not inspect its parent's root, which is usual when the parent is PID 1."""
    late_mount = small_disk / "late"
    late_mount.mkdir()
    command = [
        "unshare",
        "--mount",
        "--propagation",
        "private",
        sys.executable,
        "-c",
        RESOLVE_SCRIPT,
        str(late_mount),
        str(tmp_path),
    ]
    if closed:  # Without CAP_SYS_PTRACE, /proc/PID/root of a process with more capabilities is unreadable.
        command = ["setpriv", "--bounding-set", "-sys_ptrace", *command]
    peer = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    # The namespace exists before its mounts are private, so only the script's start shows that it is isolated.
    assert peer.stdout is not None
    assert peer.stdout.readline() == "up\n"
    subprocess.run(["mount", "-t", "tmpfs", "none", str(late_mount)], check=True)
    try:
        output, _ = peer.communicate("\n", timeout=30)
    finally:
        subprocess.run(["umount", str(late_mount)], check=True)
    assert f"does not see what is mounted on {late_mount}" in output
