"""A peer that runs from an installed wheel, so that a test can upgrade it as a user would."""

import subprocess
from pathlib import Path

from tests.support.processes.cluster_driver import PeerProcess
from tests.support.processes.release_wheels import install_wheel


class InstalledPeer(PeerProcess):
    """A peer with a virtual environment of its own."""

    @property
    def programs(self) -> Path:
        return self.root / f"{self.name}-environment" / "bin"

    def install(self, wheel: Path) -> None:
        """Install a wheel in place of the present one. A running peer keeps its code until it is reloaded."""
        install_wheel(wheel, self.programs.parent)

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
