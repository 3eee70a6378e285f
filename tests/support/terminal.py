"""A shell that runs the commands of the documentation as a new user would, but on free ports."""

import contextlib
import json
import os
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from raftchaos.common.identity.unix_socket import find_socket, remove_stale_socket
from raftchaos.common.network.blocking_http import HttpEndpoint, fetch
from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import wait_until

_PEER_PORTS = ("7480", "7481", "7482", "7483", "7484", "7485")
_SERVICE_PORTS = ("8080", "9000", "9001", "9101")
_STORE_AND_PROXY_PORTS = ("5432", "15432", "6379", "16379", "7000", "7100", "9092", "19092")
DOCUMENTED_PORTS = _PEER_PORTS + _SERVICE_PORTS + _STORE_AND_PROXY_PORTS
LONG_RUNNING_COMMANDS = (
    "raftchaos peer ",
    "python3 -m http.server ",
    "python3 -m raftchaos.cli.demo.",
    "python3 examples/orders.py ",
    "raftchaos exec ",
)
"""Prefixes of the commands that a user leaves running in a separate terminal."""
MARKER_VARIABLE = "RAFTCHAOS_TEST_README"
"""The environment variable that identifies the processes of a terminal."""


class UserTerminal:
    """A shell with its own working directory, state directory and ports."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ports = {port: str(free_port()) for port in DOCUMENTED_PORTS}
        self.environment = {
            **os.environ,
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "XDG_STATE_HOME": str(folder / "state"),
            "RAFTCHAOS_PEER": self.here("127.0.0.1:7480"),
            MARKER_VARIABLE: str(folder),
        }
        self.endless: list[tuple[str, subprocess.Popen[bytes]]] = []

    def here(self, text: str) -> str:
        """Return the text with each documented port replaced by the port of this terminal."""
        return re.sub(rf"\b(?:{'|'.join(DOCUMENTED_PORTS)})\b", lambda match: self.ports[match[0]], text)

    def write_peer_settings(self, *proxies: dict[str, str]) -> None:
        """Give the project's peer the ports of this terminal. Other tests expect none at the default address."""
        addresses = {"listen": self.here("127.0.0.1:7480"), "raft-listen": self.here("127.0.0.1:7481")}
        (self.folder / "chaos").mkdir(exist_ok=True)
        (self.folder / "chaos" / "peer.yaml").write_text(json.dumps({"name": "shop", **addresses, "proxies": proxies}))

    def start(self, line: str) -> None:
        """Start a command in the background, with its output in a log file."""
        with (self.folder / f"{len(self.endless)}.log").open("wb") as log:
            process = subprocess.Popen(
                ["bash", "-c", f"exec {self.here(line)}"],
                cwd=self.folder,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.endless.append((line, process))

    def type(self, line: str, seconds: float = 120, code: int = 0) -> str:
        """Run a command, assert its exit code, and return its standard output."""
        result = subprocess.run(
            ["bash", "-c", self.here(line)],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=seconds,
            check=False,
        )
        assert result.returncode == code, (line, result.returncode, result.stdout, result.stderr)
        assert "Traceback" not in result.stderr
        return result.stdout

    def processes(self) -> list[psutil.Process]:
        """Return the processes that were started from this terminal and still run."""
        running = []
        for process in psutil.process_iter():
            with contextlib.suppress(psutil.Error):
                if (
                    process.environ().get(MARKER_VARIABLE) == str(self.folder)
                    and process.status() != psutil.STATUS_ZOMBIE
                ):
                    running.append(process)
        return running

    def close(self) -> None:
        """Kill all remaining processes and remove their sockets."""
        for _, process in self.endless:
            process.kill()
            process.wait(10)
        for leftover in self.processes():
            with contextlib.suppress(psutil.Error):
                leftover.kill()
        for port in self.ports.values():
            remove_stale_socket(f"127.0.0.1:{port}")


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[UserTerminal]:
    """Provide a terminal, and end its processes after the test."""
    shell = UserTerminal(tmp_path)
    yield shell
    shell.close()


def accepts_connections(port: str) -> bool:
    """Return True if a loopback port accepts a connection, and raise OSError otherwise."""
    with socket.create_connection(("127.0.0.1", int(port)), timeout=1):
        return True


def _is_ready(address: str) -> bool:
    """Return whether a peer is ready, or raise OSError. Its TCP port needs TLS, so this asks its Unix socket."""
    endpoint = HttpEndpoint(address, unix_socket=find_socket(address))
    return fetch(endpoint, "GET", "/readyz", timeout=2, max_bytes=4096).status == 200


def start_and_wait(terminal: UserTerminal, line: str) -> None:
    """Start a long-running command and wait until it is ready."""
    if line.startswith("raftchaos peer ") and "listen" not in line:
        # Spell out the default ports, so that they are replaced with free ones.
        line += " --listen 127.0.0.1:7480 --raft-listen 127.0.0.1:7481"
    terminal.start(line)
    listen = re.search(r" --listen (\S+)", line)
    if listen:
        wait_until(lambda: _is_ready(terminal.here(listen[1])), 30, f"{line} is ready")
    else:
        (port,) = re.findall(r"(?:http\.server|--port) (\d+)", line)
        wait_until(lambda: accepts_connections(terminal.ports[port]), 20, f"{line} listens")
