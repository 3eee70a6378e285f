"""Small real disks for tests, and the measurement of free disk space."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common.system.files import DISK_FULL_ERRNOS


def free_bytes(path: Path) -> int:
    """Return the bytes that an unprivileged user can still write to the file system of the path."""
    stats = os.statvfs(path)
    return stats.f_bavail * stats.f_frsize


@contextlib.contextmanager
def small_disk(folder: Path, mebibytes: int) -> Iterator[Path]:
    """Create a folder and mount a tmpfs on it, or skip the test if that is not permitted."""
    folder.mkdir(mode=0o700)
    options = f"size={mebibytes}m,mode=0700"
    mount = subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", folder], capture_output=True, text=True)
    if mount.returncode != 0:
        pytest.skip(f"this machine lets nobody mount a tmpfs (run as root): {mount.stderr.strip()}")
    try:
        yield folder
    finally:
        subprocess.run(["umount", "-l", folder], check=True)


def fill(folder: Path) -> Path:
    """Take all free space of a `small_disk`, and return the file that holds it."""
    filler = folder / "filler"
    with filler.open("ab", buffering=0) as file:
        try:
            while True:
                file.write(bytes(2**20))
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS:
                raise
    return filler
