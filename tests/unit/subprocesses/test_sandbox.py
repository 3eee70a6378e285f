"""The walls around what works for strangers, tried by a process inside them that wants out."""

from __future__ import annotations

import json
import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.subprocesses import sandbox, spawn
from tests.unit.subprocesses import sandbox_breaker
from tests.unit.subprocesses.sandbox_breaker import AttackOptions

NOBODY = 65_534
USERS = [0, NOBODY] if os.geteuid() == 0 else [os.geteuid()]


@pytest.fixture
def told(public: Path) -> Iterator[AttackOptions]:
    """Things that it can try to get, and would get without walls."""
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


def tries(told: AttackOptions) -> dict[str, Any]:
    """What a process of this user got that has sealed itself."""
    folder = Path(told["folder"])
    for place in (folder, folder / "secret"):
        os.chown(place, told["user"], told["user"])
    done = subprocess.run(
        spawn.python_command("-m", sandbox_breaker.__name__, json.dumps(told)),
        env=spawn.inherited_environment(),
        capture_output=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()
    found: dict[str, Any] = json.loads(done.stdout)
    return found


@pytest.mark.parametrize("user", USERS)
def test_a_sealed_process_gets_nothing(told: AttackOptions, user: int) -> None:
    told["user"] = user
    found = tries(told)
    assert found["got"] == []
    assert found["left"] == [], "system calls that nobody has allowed"
    assert found["missing"].keys() <= ({"separate user"} if user else set())


@pytest.mark.parametrize("user", USERS)
def test_landlock_alone_keeps_files_ports_and_signals(told: AttackOptions, user: int) -> None:
    """Should a system call be left that nobody has thought of."""
    told |= {"user": user, "without": "system_calls"}
    found = tries(told)
    if "isolation of files, ports and signals" in found["missing"]:
        pytest.skip("this kernel has no Landlock")
    assert {one for one in found["got"] if one.startswith(("a file", "a new file", "a port", "the list"))} == set()


@pytest.mark.parametrize("user", USERS)
def test_the_list_of_system_calls_alone_keeps_everything(told: AttackOptions, user: int) -> None:
    told |= {"user": user, "without": "landlock"}
    assert tries(told)["got"] == []


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give others to a process")
def test_where_a_container_takes_the_capabilities_of_root_that_is_told() -> None:
    command = [
        "setpriv",
        "--bounding-set=-all",
        "--inh-caps=-all",
        *spawn.python_command("-m", "raftchaos.subprocesses.sandbox"),
    ]
    done = subprocess.run(command, env=spawn.sandbox_environment(), capture_output=True, timeout=60, check=True)
    missing = {wall: why for wall, why in json.loads(done.stdout).items() if why}
    assert missing == {"separate user": "the peer lacks CAP_KILL, CAP_SETGID, CAP_SETUID"}


def test_a_helper_keeps_only_what_it_is_given() -> None:
    read, write = os.pipe()
    with sandbox.fork_helper(
        lambda channel: channel.send(repr(os.listdir("/proc/self/fd")).encode()), [write]
    ) as channel:
        told = channel.recv(1000).decode()
    os.close(read)
    os.close(write)
    assert str(write) in told
    assert str(read) not in told
