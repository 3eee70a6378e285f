"""A virtual machine based on User-Mode Linux, whose power can be cut and whose clock can be set.

The kernel runs as a process of the host, so Python runs in it at nearly native speed. Its root is the host's,
read-only, and its disk is a file mounted at `DISK`. It runs one module of this project, which prints its messages for
the host.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from tests.support.processes.virtual_machine import PROJECT_ROOT, Guest

DISK: Final = Path("/mnt")
"""The mount point of the disk in the guest."""
KERNEL: Final = "linux.uml"
_INIT: Final = """#!/bin/bash
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/run TMPDIR=/run PYTHONDONTWRITEBYTECODE=1
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t tmpfs run /run
mkdir /dev/pts /dev/shm; mount -t devpts pts /dev/pts; mount -t tmpfs shm /dev/shm
ip link set lo up
mount /dev/ubda {disk} && cd {project} && {python} -m {module} {words}
sleep infinity
"""


def missing() -> str:
    """Return the requirement that this host lacks and how to meet it, or "" if there is none."""
    if os.geteuid() != 0:
        return "the rights of root, to give a virtual machine a disk"
    packages = {KERNEL: "user-mode-linux", "mkfs.ext4": "e2fsprogs", "ip": "iproute2"}
    lacking = [package for command, package in packages.items() if shutil.which(command) is None]
    return f"what a virtual machine needs: apt-get install {' '.join(lacking)}" if lacking else ""


def make_disk(path: Path, megabytes: int = 512) -> Path:
    """Create a sparse disk image with an empty file system."""
    with path.open("xb") as file:
        file.truncate(megabytes << 20)
    subprocess.run(["mkfs.ext4", "-q", "-F", path], check=True, timeout=60)
    return path


class VirtualMachine(Guest):
    """A User-Mode Linux guest with one disk."""

    def __init__(self, folder: Path, disk: Path, module: str, *arguments: str, megabytes: int = 1024) -> None:
        """Prepare to run `python -m module arguments...`."""
        super().__init__(folder)
        self.disk = disk
        self.megabytes = megabytes
        self._run = {"module": module, "words": " ".join(arguments), "python": sys.executable}

    def command(self) -> list[str]:
        init = self.folder / "init"
        init.write_text(_INIT.format(disk=DISK, project=PROJECT_ROOT, **self._run))
        init.chmod(0o755)
        options = f"""mem={self.megabytes}M root=/dev/root rootfstype=hostfs rootflags=/ ro ubd0={self.disk}
            init={init} con=null con0=fd:0,fd:1 ssl=null quiet"""
        # These tests are not about a starved machine, so the guest gets a higher priority. Where Linux schedules by
        # session (autogroup, see sched(7)), only the nice value of the session counts.
        raise_priority = 'echo -10 > /proc/self/autogroup; exec nice -n -10 "$@"'
        return ["sh", "-c", raise_priority, "sh", KERNEL, *options.split()]
