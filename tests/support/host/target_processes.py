"""Child processes that serve as the targets of process faults."""

import os
import subprocess
import sys
from pathlib import Path

SLEEPER_SCRIPT = "import sys, time; print('up', flush=True); time.sleep(600)"


class TargetProcesses:
    """The target processes of one test, which share a unique word on their command lines."""

    def __init__(self, folder: Path) -> None:
        self.word = f"rc-{os.path.basename(folder)}-{os.getpid()}"
        self.running: list[subprocess.Popen[bytes]] = []

    def start(self, *words: str, code: str = SLEEPER_SCRIPT, **options: object) -> subprocess.Popen[bytes]:
        """Start a process and wait until it is running its script."""
        child = self.begin(*words, code=code, **options)
        assert child.stdout is not None
        assert child.stdout.readline() == b"up\n"
        return child

    def begin(self, *words: str, code: str = SLEEPER_SCRIPT, **options: object) -> subprocess.Popen[bytes]:
        """Start a process without waiting for it, since a fault may stop it before it is ready."""
        child = subprocess.Popen(
            [sys.executable, "-c", code, self.word, *words],
            stdout=subprocess.PIPE,
            **options,  # type: ignore[call-overload]
        )
        self.running.append(child)
        return child

    @property
    def pattern(self) -> str:
        """A glob pattern that matches the command lines of these processes and no others."""
        return f"*{self.word}*"

    def close(self) -> None:
        for child in self.running:
            child.kill()
            child.communicate()


def process_state(child: subprocess.Popen[bytes]) -> str:
    """Return the state letter of a process, as described in proc(5)."""
    return Path(f"/proc/{child.pid}/stat").read_text().rpartition(")")[2].split()[0]


def target_name(child: subprocess.Popen[bytes]) -> str:
    """Return the name by which faults refer to a process."""
    return f"process:{child.pid}"
