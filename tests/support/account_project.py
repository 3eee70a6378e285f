"""The terminal of a user who scans `account_service`."""

import contextlib
import json
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from tests.support.live_scans import live_scan
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.http_traffic import Upstream
from tests.support.services import account_service
from tests.support.terminal import UserTerminal, accepts_connections


class Project(UserTerminal):
    """The terminal of a user whose service has one dependency. Its temporary and runtime folders are its own."""

    def __init__(self, folder: Path, dependency_port: int, runtime_folder: Path) -> None:
        super().__init__(folder)
        self.runtime_folder = runtime_folder
        self.temporary_folder = folder / "tmp"
        del self.environment["RAFTCHAOS_PEER"]
        self.environment |= {
            "XDG_CONFIG_HOME": str(folder / "config"),
            "TMPDIR": str(self.temporary_folder),
            RUNTIME_DIR_VARIABLE: str(runtime_folder),
        }
        self.port = free_port()
        self.origin = f"http://127.0.0.1:{self.port}"
        self.dependency_port = dependency_port
        self.service = self.service_command(dependency_port)
        self.errors = folder / "stderr"
        self.temporary_folder.mkdir(parents=True)
        (folder / "chaos").mkdir()

    def service_command(self, dependency_port: int) -> list[str]:
        return [sys.executable, account_service.__file__, str(self.port), str(dependency_port)]

    def start_service(self, dependency_port: int) -> None:
        """Start the service as a user would who does not leave that to the scan."""
        self.start(shlex.join(self.service_command(dependency_port)))
        wait_until(lambda: accepts_connections(str(self.port)), 30, "the service listens")

    def write_application(self) -> None:
        spec = {"baseUrl": self.origin, "requests": [{"name": "account", "path": "/account"}]}
        document = {"apiVersion": "raftchaos.io/v1", "kind": "Application", "metadata": {"name": "shop"}, "spec": spec}
        (self.folder / "chaos" / "application.yaml").write_text(json.dumps(document))

    @contextlib.contextmanager
    def start_scan(self, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
        """Start a scan as the leader of a process group, as a shell does. It is killed if it outlasts the block."""
        with (
            live_scan() as command,
            self.errors.open("wb") as errors,
            subprocess.Popen(
                [*command, "--output", "json", *arguments],
                cwd=self.folder,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=errors,
                process_group=0,
            ) as scan,
        ):
            try:
                yield scan
            finally:
                scan.kill()

    def scan(self, *arguments: str, code: int) -> Any:
        """Run a scan, assert its exit code, and return its output."""
        with self.start_scan(*arguments) as scan:
            return self.output_of(scan, code=code)

    def output_of(self, scan: subprocess.Popen[bytes], *, code: int) -> Any:
        """Wait for the end of a scan, assert its exit code, and return its output."""
        output, _ = scan.communicate(timeout=100)
        assert scan.returncode == code, self.errors.read_text()
        assert "Traceback" not in self.errors.read_text()
        return json.loads(output)


def proxy_option(name: str, port: int, dependency_port: int) -> str:
    """Return the option for a proxy between two loopback ports."""
    return f"--proxy={name} 127.0.0.1:{port} 127.0.0.1:{dependency_port}"


@pytest.fixture
def project(tmp_path: Path, upstream: Upstream) -> Iterator[Project]:
    """Provide a project, and end its processes after the test."""
    with (
        tempfile.TemporaryDirectory(dir="/tmp") as runtime_folder,  # The path is short, because it is for sockets.
        contextlib.closing(Project(tmp_path, upstream.port, Path(runtime_folder))) as terminal,
    ):
        yield terminal
