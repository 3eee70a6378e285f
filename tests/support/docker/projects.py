"""A Compose project in a temporary folder, and the commands that a user runs there."""

import contextlib
import json
import os
import secrets
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
import psutil

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from raftchaos.scan.results.scan_result import ReportWithResult
from tests.support.live_scans import live_scan
from tests.support.processes.cluster_driver import wait_until

RAFTCHAOS = str(Path(sys.executable).with_name("raftchaos"))
WAIT_SECONDS = 180
_COMMAND_SECONDS = 900


@dataclass
class Background:
    """A command that is running."""

    process: subprocess.Popen[bytes]
    log: Path

    def wait_for(self, text: str) -> None:
        """Wait until the command has printed a text."""
        wait_until(lambda: text in self.log.read_text() or self.process.poll() is not None, WAIT_SECONDS, text)
        assert text in self.log.read_text(), self.log.read_text()

    def child(self, word: str) -> psutil.Process:
        """Return the child process that has an argument."""

        def find() -> psutil.Process | None:
            with contextlib.suppress(psutil.NoSuchProcess):
                children = psutil.Process(self.process.pid).children()
                return next((child for child in children if word in child.cmdline()), None)
            return None

        found: psutil.Process = wait_until(find, WAIT_SECONDS, f"a child has the argument {word}")
        return found

    def stop(self) -> int:
        """End the command as a user would, and return its exit code."""
        self.process.terminate()
        return self.process.wait(WAIT_SECONDS)


class ComposeProject(contextlib.ExitStack):
    """The folder of a project, which is also its user's home."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.user_prefix: list[str] = []
        self.environment = {
            name: value for name, value in os.environ.items() if not name.startswith(("PYTEST_", "XDG_"))
        }
        self.environment |= dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(folder))
        self.environment |= {RUNTIME_DIR_VARIABLE: str(folder / "run"), "COLUMNS": "300"}

    def write(self, services: dict[str, Any], file: str = "compose.yaml", **sections: Any) -> None:
        """Write a Compose file."""
        (self.folder / file).write_text(json.dumps({"services": services, **sections}))

    def become_ordinary_user(self) -> None:
        """Run all later commands as a user whose only privilege is the group docker."""
        self.run("chown", "--recursive", "nobody", ".")
        self.user_prefix = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--groups=docker"]

    def run(self, *command: str, codes: tuple[int, ...] = (0,)) -> str:
        """Run a command, assert its exit code, and return all of its output."""
        started = self.start(*command)
        assert started.process.wait(_COMMAND_SECONDS) in codes, f"{started.process}\n{started.log.read_text()}"
        return started.log.read_text()

    def start(self, *command: str) -> Background:
        """Start a command, which is stopped with the project."""
        with tempfile.NamedTemporaryFile(dir=self.folder, suffix=".log", delete=False) as log:
            process = subprocess.Popen(
                [*self.user_prefix, *command],
                cwd=self.folder,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        started = Background(process, Path(log.name))
        self.callback(started.stop)
        return started

    def start_peer(self) -> str:
        """Start a peer on free ports, and return the option that selects it."""
        settings = {name: f"127.0.0.1:{free_port()}" for name in ("listen", "raft-listen")}
        (self.folder / "peer.yaml").write_text(json.dumps(settings))
        self.start(RAFTCHAOS, "peer", "--config=peer.yaml")
        option = f"--peer={settings['listen']}"
        self.run(RAFTCHAOS, "status", "--wait", option)
        return option

    def compose(self, *arguments: str) -> str:
        """Run `docker compose`."""
        return self.run("docker", "compose", *arguments)

    def scan(self, *arguments: str, codes: tuple[int, ...] = (0, 1)) -> ReportWithResult:
        """Run `raftchaos scan`, and return its report."""
        with live_scan() as command:
            self.run(*command, "--report=report.json", *arguments, codes=codes)
        return self.report()

    def report(self) -> ReportWithResult:
        """Return the report of the latest scan."""
        return msgspec.json.decode((self.folder / "report.json").read_bytes(), type=ReportWithResult)

    def engine_state(self) -> set[str]:
        """Return all containers with their states, and all networks and volumes."""
        listings = ("ps --all --format={{.ID}}:{{.Names}}:{{.State}}", "network ls --quiet", "volume ls --quiet")
        return {line for listing in listings for line in self.run("docker", *listing.split()).split()}

    def processes(self) -> list[psutil.Process]:
        """Return all processes that stem from the commands of this project."""
        candidates = psutil.process_iter(["environ"])
        return [process for process in candidates if (process.info["environ"] or {}).get("TMPDIR") == str(self.folder)]


@contextlib.contextmanager
def compose_project() -> Iterator[ComposeProject]:
    """Yield an empty project. Afterwards remove its containers, and end what its commands have started."""
    with tempfile.TemporaryDirectory() as parent:
        project = ComposeProject(Path(parent, f"shop{secrets.token_hex(3)}"))
        project.folder.mkdir()
        project.folder.parent.chmod(0o755)
        try:
            with project:
                yield project
        finally:
            project.compose(
                f"--project-name={project.folder.name}", "down", "--volumes", "--remove-orphans", "--timeout=0"
            )
            remaining = project.processes()
            for process in remaining:
                with contextlib.suppress(psutil.NoSuchProcess):
                    process.kill()
            psutil.wait_procs(remaining, WAIT_SECONDS)
