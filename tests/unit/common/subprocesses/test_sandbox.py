"""Tests of the sandbox for untrusted work, using a process inside it that tries to escape."""

import json
import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.subprocesses import sandbox, spawn
from tests.unit.common.subprocesses import sandbox_breaker
from tests.unit.common.subprocesses.sandbox_breaker import AttackOptions

NOBODY = 65_534
USERS = [0, NOBODY] if os.geteuid() == 0 else [os.geteuid()]


@pytest.fixture
def told(public: Path) -> Iterator[AttackOptions]:
    """Resources that the process attacks, and that it could reach without the sandbox."""
    (public / "secret").write_text("s")
    (public / "secret").chmod(0o600)
    with (
        socket.create_server(("127.0.0.1", 0)) as port,
        socket.create_server(("127.0.0.1", 0)) as other,
        socket.socket(socket.AF_UNIX) as named,
        socket.socket(socket.AF_UNIX) as abstract,
    ):
        for sock, name in ((named, str(public / "socket")), (abstract, f"\0{public}")):
            sock.bind(name)
            sock.listen()
        (public / "socket").chmod(0o777)
        ports = port.getsockname()[1], other.getsockname()[1]
        yield AttackOptions(user=0, without="", port=ports[0], other=ports[1], folder=str(public))


def run_attack(options: AttackOptions) -> dict[str, Any]:
    """Run the attack as the given user in a sealed sandbox, and return its report."""
    folder = Path(options["folder"])
    for path in (folder, folder / "secret"):
        os.chown(path, options["user"], options["user"])
    process = subprocess.run(
        spawn.python_command("-m", sandbox_breaker.__name__, json.dumps(options)),
        env=spawn.inherited_environment(),
        capture_output=True,
        timeout=60,
        check=False,
    )
    assert process.returncode == 0, process.stderr.decode()
    report: dict[str, Any] = json.loads(process.stdout)
    return report


@pytest.mark.parametrize("user", USERS)
def test_a_sealed_process_gets_nothing(told: AttackOptions, user: int) -> None:
    told["user"] = user
    report = run_attack(told)
    assert report["got"] == []
    assert report["left"] == [], "these system calls are available but not allowed"
    assert report["missing"].keys() <= ({"separate user"} if user else set())


@pytest.mark.parametrize("user", USERS)
def test_landlock_alone_protects_files_ports_and_signals(told: AttackOptions, user: int) -> None:
    """Landlock is the fallback in case the filter allows a dangerous system call by oversight."""
    told |= {"user": user, "without": "system_calls"}
    report = run_attack(told)
    if "isolation of files, ports and signals" in report["missing"]:
        pytest.skip("this kernel has no Landlock")
    assert {gain for gain in report["got"] if gain.startswith(("a file", "a new file", "a port", "the list"))} == set()


@pytest.mark.parametrize("user", USERS)
def test_the_system_call_filter_alone_blocks_everything(told: AttackOptions, user: int) -> None:
    told |= {"user": user, "without": "landlock"}
    assert run_attack(told)["got"] == []


@pytest.mark.root
def test_capabilities_that_a_container_drops_are_reported() -> None:
    command = [
        "setpriv",
        "--bounding-set=-all",
        "--inh-caps=-all",
        *spawn.python_command("-m", "raftchaos.common.subprocesses.sandbox"),
    ]
    process = subprocess.run(command, env=spawn.sandbox_environment(), capture_output=True, timeout=60, check=True)
    missing = {layer: reason for layer, reason in json.loads(process.stdout).items() if reason}
    assert missing == {"separate user": "the peer lacks CAP_KILL, CAP_SETGID, CAP_SETUID"}


def test_a_helper_keeps_only_the_descriptors_that_it_is_given() -> None:
    read, write = os.pipe()
    with sandbox.fork_helper(
        lambda channel: channel.send(repr(os.listdir("/proc/self/fd")).encode()), [write]
    ) as channel:
        descriptors = channel.recv(1000).decode()
    os.close(read)
    os.close(write)
    assert str(write) in descriptors
    assert str(read) not in descriptors
