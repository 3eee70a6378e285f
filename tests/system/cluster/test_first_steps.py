"""A newcomer has the source, an empty machine, and only the README: he types what it says, with a service of his own
that needs Redis, and gets verdicts."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import yaml

from raftchaos.subprocesses.local_peer import free_port
from raftchaos.testing.chaos import Chaos
from tests.support.doc_pages import page_section, shell_commands
from tests.support.host.network_namespaces import PORT, TwoHosts, missing_namespace_requirement
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.http_traffic import probe
from tests.support.services.real_servers import redis, running_server
from tests.support.services.redis_backed_service import REDIS_BACKED_SERVICE
from tests.support.terminal import UserTerminal

README = (REPOSITORY_ROOT / "README.md").read_text(encoding="utf-8")


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[UserTerminal]:
    made = UserTerminal(tmp_path)
    yield made
    made.close()


def typed(terminal: UserTerminal, command: str, *answers: str) -> str:
    """What a command says to somebody who answers its questions in a terminal."""
    ours, theirs = os.openpty()
    process = subprocess.Popen(
        ["bash", "-c", command], cwd=terminal.folder, env=terminal.environment, stdin=theirs, stdout=theirs,
        stderr=theirs,
    )  # fmt: skip
    os.close(theirs)
    os.write(ours, "".join(f"{answer}\n" for answer in answers).encode())
    said = b""
    try:
        while piece := os.read(ours, 4096):
            said += piece
    except OSError:  # how Linux tells the end of a terminal
        pass
    finally:
        os.close(ours)
    assert process.wait(60) == 0, said.decode()
    return said.decode().replace("\r\n", "\n")


def new_machine(terminal: UserTerminal) -> None:
    """Has the files of the repository, and only the programs of the system."""
    copy = 'git ls-files -z | tar --create --null --files-from=- | tar --extract --directory="$0"'
    subprocess.run(["bash", "-o", "pipefail", "-c", copy, terminal.folder], cwd=REPOSITORY_ROOT, check=True)
    terminal.environment["PATH"] = "/usr/sbin:/usr/bin:/sbin:/bin"
    terminal.environment.pop("VIRTUAL_ENV", None)


@pytest.mark.timeout(1200)  # it installs everything, from the package index
def test_the_first_ten_minutes(terminal: UserTerminal, tmp_path: Path) -> None:
    demo, tests = shell_commands(page_section(README, "See it"))
    assert tests == "make test"
    new_machine(terminal)
    assert "No fault left behind" in terminal.type(demo, seconds=900)
    terminal.environment["PATH"] = f"{terminal.folder}/.venv/bin:{terminal.environment['PATH']}"  # what `activate` does
    own_service(terminal, tmp_path)


def own_service(terminal: UserTerminal, folder: Path) -> None:
    """Does what the README says for one's own service. Nobody starts a peer."""
    activate, init, start, slow = shell_commands(page_section(README, "Your own service"))
    assert activate == "source .venv/bin/activate"
    terminal.environment.pop("RAFTCHAOS_PEER")
    terminal.environment["XDG_CONFIG_HOME"] = str(folder / "config")
    port = free_port()
    program = (sys.executable, "-c", REDIS_BACKED_SERVICE, str(port))
    with redis(folder) as database:
        with running_server(folder, port, *program, str(database)):
            assert probe(port)[2] == 200  # so it is connected
            said = typed(terminal, init, f"127.0.0.1:{port}", f"redis=127.0.0.1:{database}", "", "")
        assert re.search(rf"1 +127\.0\.0\.1:{database} +Redis +your service is connected", said), said
        file = terminal.folder / "chaos" / "peer.yaml"
        settings = yaml.safe_load(file.read_text())
        (proxy,) = settings["proxies"]
        assert f"{proxy['listen']} instead of 127.0.0.1:{database} (redis)" in said
        assert start in said
        assert slow in said
        ports = {name: f"127.0.0.1:{free_port()}" for name in ("listen", "raft-listen")}
        file.write_text(json.dumps({**settings, **ports}))  # the usual ones belong to whoever works on this machine

        assert f"redis is at {proxy['listen']}" in terminal.type(f"{start} 2>&1")
        with running_server(folder, port, *program, proxy["listen"].rpartition(":")[2]):
            wait_until(lambda: probe(port)[2] == 200, 20, "the service answers through the proxy")
            assert "verdict passed" in terminal.type(slow)
            failed = terminal.type(slow.replace("slow", "down"), code=1)
            assert "got status 503, expected 200" in failed
            assert "look for an unhandled error" in failed


def test_doctor_takes_a_running_peer_for_no_obstacle(terminal: UserTerminal, raftchaos: Chaos) -> None:
    (terminal.folder / "peer.yaml").write_text(f"listen: {raftchaos.peer}\n")
    terminal.environment.pop("RAFTCHAOS_PEER")
    with raftchaos.fault("cpu_load", {"workers": 1, "percent": 5}):  # so no other experiment should begin now
        for named in ("", f" --peer {raftchaos.peer}"):
            told = json.loads(terminal.type(f"raftchaos doctor --config peer.yaml -o json{named}"))
            assert "ports" not in [one["name"] for one in told["checks"]]


@pytest.fixture
def two_hosts(require: Callable[[bool, str], None]) -> Iterator[TwoHosts]:
    require(not missing_namespace_requirement(), missing_namespace_requirement())
    made = TwoHosts()
    yield made
    made.close()


def test_a_service_in_a_container_reaches_its_proxies(terminal: UserTerminal, two_hosts: TwoHosts) -> None:
    """`here` is the machine, `there` the container, one port of which Docker publishes. The peer starts as it was
    written: this machine has all its ports."""
    machine, container = two_hosts.HERE[0], two_hosts.THERE[0]
    published = free_port()
    options = ["-proto", "tcp", "-host-port", str(published), "-container-ip", container, "-container-port", "80"]
    two_hosts.start("bash", "-c", 'exec -a /usr/bin/docker-proxy sh -c "read end" "$@"', "bash", "sh", *options)
    here = f"ip netns exec {two_hosts.here} raftchaos"
    dependency = f"{container}:{PORT}"
    said = terminal.type(f"{here} init --service 127.0.0.1:{published} --depends-on {dependency} --below-ms 500")
    proxy = PORT + 10_000
    assert f"{machine}:{proxy} instead of {dependency}" in said
    terminal.start(f"{here} peer --config chaos/peer.yaml")

    def relayed() -> bool:
        return bool(two_hosts.measure("connect", two_hosts.there, host=machine, port=proxy)["said"] == "hello")

    wait_until(relayed, 60, "the container reaches its dependency through the proxy")
