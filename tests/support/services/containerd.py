"""A private containerd daemon with one running container."""

from __future__ import annotations

import secrets
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.requirements import require_programs


class Containerd:
    """A containerd daemon that runs one busybox container, which listens on port 8080."""

    def __init__(self, folder: Path) -> None:
        self.socket = str(folder / "c.sock")
        self.name = secrets.token_hex(32)
        (folder / "config.toml").write_text(
            f'version = 2\nroot = "{folder}/root"\nstate = "{folder}/state"\n'
            f'disabled_plugins = ["io.containerd.grpc.v1.cri"]\n[grpc]\naddress = "{self.socket}"\n'
        )
        (folder / "rootfs" / "bin").mkdir(parents=True)
        shutil.copy("/bin/busybox", folder / "rootfs" / "bin" / "busybox")
        with (folder / "log").open("wb") as log:
            self.daemon = subprocess.Popen(["containerd", "--config", str(folder / "config.toml")], stderr=log)
        deadline = time.monotonic() + 20
        while subprocess.run(["ctr", "-a", self.socket, "version"], capture_output=True, check=False).returncode:
            assert time.monotonic() < deadline, (folder / "log").read_text()
            time.sleep(0.1)
        program = ("/bin/busybox", "nc", "-l", "-p", "8080")
        self.ctr("run", "--detach", "--rootfs", str(folder / "rootfs"), self.name, *program)

    def ctr(self, *arguments: str) -> str:
        """Run `ctr` against this daemon and return its standard output."""
        return subprocess.run(["ctr", "-a", self.socket, *arguments], capture_output=True, text=True, check=True).stdout

    @property
    def pid(self) -> int:
        """The first process of the container."""
        return next(int(line.split()[1]) for line in self.ctr("task", "ls").splitlines() if line.startswith(self.name))

    def running(self) -> bool:
        return f"{self.name} " in self.ctr("task", "ls") and "RUNNING" in self.ctr("task", "ls")

    def close(self) -> None:
        subprocess.run(["ctr", "-a", self.socket, "task", "rm", "-f", self.name], capture_output=True, check=False)
        subprocess.run(["ctr", "-a", self.socket, "c", "rm", self.name], capture_output=True, check=False)
        self.daemon.terminate()
        self.daemon.wait(10)


@pytest.fixture
def container() -> Iterator[Containerd]:
    """Provide a running container, or skip the test if the machine cannot run one."""
    require_programs("containerd", "runc", "busybox")
    folder = Path(tempfile.mkdtemp(prefix="rc-"))
    containerd = Containerd(folder)
    yield containerd
    containerd.close()
    shutil.rmtree(folder)
