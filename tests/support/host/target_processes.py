"""Processes of the tests, and what /proc says of them."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

SLEEPER = "import sys, time; print('up', flush=True); time.sleep(600)"


class Stage:
    """Processes of the test, each of which is found by a word on its command line."""

    def __init__(self, folder: Path) -> None:
        self.word = f"rc-{os.path.basename(folder)}-{os.getpid()}"
        self.running: list[subprocess.Popen[bytes]] = []

    def start(self, *words: str, code: str = SLEEPER, **options: object) -> subprocess.Popen[bytes]:
        """One more; returns when it is up."""
        child = self.begin(*words, code=code, **options)
        assert child.stdout is not None
        assert child.stdout.readline() == b"up\n"
        return child

    def begin(self, *words: str, code: str = SLEEPER, **options: object) -> subprocess.Popen[bytes]:
        """One more, which may be stopped before it is up."""
        child = subprocess.Popen(
            [sys.executable, "-c", code, self.word, *words],
            stdout=subprocess.PIPE,
            **options,  # type: ignore[call-overload]
        )
        self.running.append(child)
        return child

    @property
    def pattern(self) -> str:
        """A pattern of all their command lines, and of no other."""
        return f"*{self.word}*"

    def close(self) -> None:
        for child in self.running:
            child.kill()
            child.communicate()


def state(child: subprocess.Popen[bytes]) -> str:
    """The letter of proc(5)."""
    return Path(f"/proc/{child.pid}/stat").read_text().rpartition(")")[2].split()[0]


def target(child: subprocess.Popen[bytes]) -> str:
    return f"process:{child.pid}"
