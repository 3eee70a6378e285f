"""A shell into which a test types the commands of a tutorial or a guide."""

import re
import subprocess
from pathlib import Path
from typing import Final, NamedTuple

from tests.support.doc_pages import files_to_save
from tests.support.processes.cluster_driver import wait_until

COMMAND_TIMEOUT_SECONDS: Final = 300


class Result(NamedTuple):
    exit_code: int
    output: str


class Shell:
    """A bash session that keeps its variables and background jobs between commands."""

    def __init__(
        self, process: subprocess.Popen[bytes], folder: Path, timeout: float = COMMAND_TIMEOUT_SECONDS
    ) -> None:
        self.folder = folder
        self.pid = process.pid
        self._timeout = timeout
        self._process = process
        self._command_count = 0

    def attempt(self, command: str, timeout: float | None = None) -> Result:
        """Type a command, and wait for its result."""
        self._command_count += 1
        output = self.folder / f".output-{self._command_count}"
        exit_code = self.folder / f".exit-code-{self._command_count}"
        assert self._process.stdin is not None
        self._process.stdin.write(f"{{ {command}\n}} < /dev/null &> {output}; echo $? > {exit_code}\n".encode())
        wait_until(lambda: exit_code.exists() and exit_code.read_text(), timeout or self._timeout, f"{command} ends")
        print(f"$ {command}\n{output.read_text()}")
        return Result(int(exit_code.read_text()), output.read_text())

    def run(self, *commands: str, exit_code: int = 0) -> str:
        """Type commands, assert their exit code, and return the output of the last one."""
        for command in commands:
            result = self.attempt(command)
            assert result.exit_code == exit_code, (command, result)
        return result.output

    def repeat_until(self, command: str, pattern: str) -> None:
        """Repeat a command until it succeeds and prints the pattern, where a tutorial tells its reader to wait."""

        def matches() -> bool:
            result = self.attempt(command)
            return result.exit_code == 0 and re.search(pattern, result.output) is not None

        wait_until(matches, self._timeout, f"{command} prints {pattern}", 10)

    def save_files(self, page: str) -> None:
        """Write the files that a page tells its reader to save."""
        for name, text in files_to_save(page).items():
            (self.folder / name).write_text(text)
