"""Tests of a newcomer's first steps, with only the source, an empty machine and the README.

The tests type the documented commands against a service that needs Redis, and expect verdicts.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from raftchaos.cli.init_application import PASSWORD_VARIABLE
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.testing.chaos import Chaos
from tests.support.doc_pages import page_section, shell_commands
from tests.support.host.network_namespaces import PORT, TwoHosts, missing_namespace_requirement
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.http_traffic import Upstream, probe
from tests.support.requirements import require
from tests.support.services.order_service import PASSWORD, order_service
from tests.support.services.real_servers import redis, running_server
from tests.support.services.redis_backed_service import REDIS_BACKED_SERVICE
from tests.support.terminal import UserTerminal

README = (REPOSITORY_ROOT / "README.md").read_text(encoding="utf-8")
FIRST_STEPS = (REPOSITORY_ROOT / "docs" / "guides" / "first-steps.md").read_text(encoding="utf-8")
MAX_COMMANDS_TO_FIRST_VERDICT = 4


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[UserTerminal]:
    user_terminal = UserTerminal(tmp_path)
    yield user_terminal
    user_terminal.close()


def run_interactively(terminal: UserTerminal, command: str, *answers: str) -> str:
    """Run a command in a pseudo-terminal, answer its prompts and return its output."""
    controller, device = os.openpty()
    process = subprocess.Popen(
        ["bash", "-c", command],
        cwd=terminal.folder,
        env=terminal.environment,
        stdin=device,
        stdout=device,
        stderr=device,
    )
    os.close(device)
    os.write(controller, "".join(f"{answer}\n" for answer in answers).encode())
    output = b""
    try:
        while chunk := os.read(controller, 4096):
            output += chunk
    except OSError:  # Linux signals the end of a terminal this way.
        pass
    finally:
        os.close(controller)
    assert process.wait(60) == 0, output.decode()
    return output.decode().replace("\r\n", "\n")


def require_success_during_outage(terminal: UserTerminal) -> None:
    """Edit the starter experiment as its comment suggests."""
    file = terminal.folder / "chaos" / "experiments" / "redis-down.yaml"
    experiment = yaml.safe_load(file.read_text())
    del experiment["spec"]["steadyState"][0]["during"]
    file.write_text(yaml.safe_dump(experiment))


def simulate_new_machine(terminal: UserTerminal) -> None:
    """Give the terminal a copy of the repository's files, and only the system's programs."""
    copy = 'git ls-files -z | tar --create --null --files-from=- | tar --extract --directory="$0"'
    subprocess.run(["bash", "-o", "pipefail", "-c", copy, terminal.folder], cwd=REPOSITORY_ROOT, check=True)
    terminal.environment["PATH"] = "/usr/sbin:/usr/bin:/sbin:/bin"
    terminal.environment.pop("VIRTUAL_ENV", None)


@pytest.mark.timeout(1200)  # The test installs everything from the package index.
@pytest.mark.servers
@pytest.mark.release
def test_the_first_ten_minutes(terminal: UserTerminal, tmp_path: Path) -> None:
    demo, tests = shell_commands(page_section(README, "See it"))
    assert tests == "make test"
    simulate_new_machine(terminal)
    assert "No fault left behind" in terminal.type(demo, seconds=900)
    terminal.environment["PATH"] = f"{terminal.folder}/.venv/bin:{terminal.environment['PATH']}"  # what `activate` does
    follow_own_service_section(terminal, tmp_path)


def follow_own_service_section(terminal: UserTerminal, folder: Path) -> None:
    """Follow the guide's section about the user's own service, without starting a peer explicitly."""
    init, start, run = shell_commands(page_section(FIRST_STEPS, "A service that raftchaos cannot start"))
    terminal.environment.pop("RAFTCHAOS_PEER")
    terminal.environment["XDG_CONFIG_HOME"] = str(folder / "config")
    port = free_port()
    program = (sys.executable, "-c", REDIS_BACKED_SERVICE, str(port))
    with redis(folder) as database:
        with running_server(folder, port, *program, str(database)):
            assert probe(port)[2] == 200
            output = run_interactively(terminal, init, "", f"127.0.0.1:{port}", f"redis=127.0.0.1:{database}", "", "")
        file = terminal.folder / "chaos" / "peer.yaml"
        settings = yaml.safe_load(file.read_text())
        (proxy,) = settings["proxies"]
        assert f"{proxy['listen']} instead of 127.0.0.1:{database} (redis)" in output
        assert start in output
        assert run in output
        # Other tests may use the default ports, or may have reserved the port that `init` has chosen for the proxy.
        settings["listen"], settings["raft-listen"], proxy["listen"] = (f"127.0.0.1:{free_port()}" for _ in range(3))
        file.write_text(json.dumps(settings))

        assert f"redis is at {proxy['listen']}" in terminal.type(f"{start} 2>&1")
        with running_server(folder, port, *program, proxy["listen"].rpartition(":")[2]):
            wait_until(lambda: probe(port)[2] == 200, 20, "the service answers through the proxy")
            assert "verdict passed" in terminal.type(run)
            require_success_during_outage(terminal)
            failed = terminal.type(run, code=1)
            assert "got status 503" in failed
            assert "why: During the fault at redis, GET / got status 503" in failed


def test_three_commands_lead_from_an_application_with_a_login_to_a_verdict(terminal: UserTerminal) -> None:
    """The commands are those of the documentation, and the application file is not edited."""
    commands = shell_commands(page_section(FIRST_STEPS, "Behind a login"))
    assert len(commands) <= MAX_COMMANDS_TO_FIRST_VERDICT
    init, start, run = commands
    terminal.environment.pop("RAFTCHAOS_PEER")
    terminal.environment["XDG_CONFIG_HOME"] = str(terminal.folder / "config")
    terminal.environment[PASSWORD_VARIABLE] = PASSWORD
    with order_service() as application, contextlib.closing(Upstream()) as dependency:
        application.dependency = f"127.0.0.1:{dependency.port}"
        terminal.ports["8080"] = str(application.server_port)
        output = terminal.type(init.replace("127.0.0.1:6379", f"redis={application.dependency}"))
        # Other tests that run at the same time expect to find no peer at the default address.
        peer_file = terminal.folder / "chaos" / "peer.yaml"
        addresses = {"listen": terminal.here("127.0.0.1:7480"), "raft-listen": terminal.here("127.0.0.1:7481")}
        peer_file.write_text(yaml.safe_dump(yaml.safe_load(peer_file.read_text()) | addresses))
        terminal.type(start)
        application.dependency = re.findall(r"(\S+) instead of", output)[0]
        require_success_during_outage(terminal)
        (task,) = json.loads(terminal.type(f"{run} -o json", code=1))["tasks"]
    assert task["verdict"] == "failed"
    assert '"actual": 503' in json.dumps(task), "only the page behind the login returns this status"


def test_doctor_does_not_report_the_ports_of_a_running_peer(terminal: UserTerminal, raftchaos: Chaos) -> None:
    (terminal.folder / "peer.yaml").write_text(f"listen: {raftchaos.peer}\n")
    terminal.environment.pop("RAFTCHAOS_PEER")
    # While this fault is active, no other experiment should begin.
    with raftchaos.fault("cpu_load", {"workers": 1, "percent": 5}):
        for peer_option in ("", f" --peer {raftchaos.peer}"):
            report = json.loads(terminal.type(f"raftchaos doctor --config peer.yaml -o json{peer_option}"))
            assert "ports" not in [check["name"] for check in report["checks"]]


@pytest.fixture
def two_hosts() -> Iterator[TwoHosts]:
    require(not missing_namespace_requirement(), missing_namespace_requirement())
    hosts = TwoHosts()
    yield hosts
    hosts.close()


@pytest.mark.root
def test_a_service_in_a_container_reaches_its_proxies(terminal: UserTerminal, two_hosts: TwoHosts) -> None:
    """`here` is the machine, and `there` is the container, which has one port published by Docker.

    The peer starts with the generated configuration unchanged, because all ports of this machine are free.
    """
    machine = two_hosts.HERE[0]
    container = two_hosts.THERE[0]
    published = free_port()
    options = ["-proto", "tcp", "-host-port", str(published), "-container-ip", container, "-container-port", "80"]
    two_hosts.start("bash", "-c", 'exec -a /usr/bin/docker-proxy sh -c "read end" "$@"', "bash", "sh", *options)
    here = f"ip netns exec {two_hosts.here} raftchaos"
    dependency = f"{container}:{PORT}"
    output = terminal.type(f"{here} init --url 127.0.0.1:{published} --depends-on {dependency} --max-latency-ms 500")
    proxy = PORT + 10_000
    assert f"{machine}:{proxy} instead of {dependency}" in output
    terminal.start(f"{here} peer --config chaos/peer.yaml")

    def relayed() -> bool:
        return bool(two_hosts.measure("connect", two_hosts.there, host=machine, port=proxy)["outcome"] == "hello")

    wait_until(relayed, 60, "the container reaches its dependency through the proxy")
