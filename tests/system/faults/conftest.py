"""Fixtures shared by the system tests of faults: a dedicated disk, and a process that writes to it."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.faults.requirements import capabilities
from tests.support.host.disk_writer import DiskWriter
from tests.support.requirements import require

MEBI = 1024 * 1024


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A dedicated file system of 200 MiB on a loop device."""
    image = tmp_path / "image"
    folder = tmp_path / "disk"
    folder.mkdir()
    with image.open("wb") as file:
        file.truncate(200 * MEBI)
    try:
        mkfs = subprocess.run(["mkfs.ext4", "-q", "-m", "0", str(image)], capture_output=True, check=False)
    except FileNotFoundError:
        mkfs = subprocess.CompletedProcess([], 1)
    require(mkfs.returncode == 0, "mkfs.ext4 (install the package e2fsprogs)")
    mounted = subprocess.run(["mount", "-o", "loop", str(image), str(folder)], capture_output=True, check=False)
    require(mounted.returncode == 0, f"loop devices: {mounted.stderr.decode().strip()}")
    yield folder
    subprocess.run(["umount", str(folder)], check=True)


@pytest.fixture
def writer(small_disk: Path) -> Iterator[tuple[Path, DiskWriter]]:
    """A cgroup, and a process in it that writes to the small disk."""
    problem = capabilities.unsupported_reason(["ioController"])
    require(not problem, f"the io controller of cgroup v2: {problem}")
    root = Path("/sys/fs/cgroup")
    was_enabled = "io" in (root / "cgroup.subtree_control").read_text().split()
    (root / "cgroup.subtree_control").write_text("+io")
    group = root / f"raftchaos-test-{os.getpid()}"
    group.mkdir()
    disk_writer = DiskWriter(group, small_disk / "theirs")
    yield group, disk_writer
    disk_writer.close()
    group.rmdir()
    if not was_enabled:
        (root / "cgroup.subtree_control").write_text("-io")
