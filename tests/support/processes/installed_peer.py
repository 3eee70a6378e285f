"""A peer that runs from an installed wheel, so that a test can upgrade it as a user would."""

import subprocess
import sys
from pathlib import Path

from tests.support.processes.cluster_driver import PeerProcess


def run(*command: str | Path) -> str:
    """Run a command outside of the repository, assert that it succeeds, and return its output."""
    process = subprocess.run(command, cwd="/", capture_output=True, text=True, check=False, timeout=300)
    assert process.returncode == 0, process.stdout + process.stderr
    return process.stdout


class InstalledPeer(PeerProcess):
    """A peer with a virtual environment of its own, which borrows the dependencies from that of the tests."""

    @property
    def programs(self) -> Path:
        return self.root / f"{self.name}-environment" / "bin"

    def install(self, wheel: Path) -> None:
        """Install a wheel in place of the present one. A running peer keeps its code until it is reloaded."""
        if not self.programs.exists():
            run(sys.executable, "-m", "venv", "--without-pip", self.programs.parent)
        run(sys.executable, "-m", "pip", "--python", self.programs / "python", "install", "--no-deps", wheel)
        (packages,) = self.programs.parent.glob("lib/*/site-packages")
        dependency_folders = [folder for folder in sys.path if folder.endswith("site-packages")]
        (packages / "dependencies.pth").write_text("\n".join(dependency_folders))

    def command(self, join: int | None = None, extra: tuple[str, ...] = ()) -> list[str]:
        return [str(self.programs / "raftchaos"), *super().command(join, extra)[3:]]

    def try_to_type(self, *words: str, to: PeerProcess | None = None) -> subprocess.CompletedProcess[str]:
        """Run this peer's installed command line against the peer `to`, or else against this one."""
        command = [self.programs / "raftchaos", *words, "--peer", f"127.0.0.1:{(to or self).api}"]
        return subprocess.run(command, cwd="/", capture_output=True, text=True, check=False, timeout=300)

    def type(self, *words: str, to: PeerProcess | None = None) -> str:
        """Run a command as `try_to_type` does, assert that it succeeds, and return its output."""
        process = self.try_to_type(*words, to=to)
        assert process.returncode == 0, process.stdout + process.stderr
        return process.stdout
