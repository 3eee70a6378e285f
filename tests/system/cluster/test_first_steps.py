"""Tests of a newcomer's first steps, with only the source, an empty machine and the README.

The tests type the documented commands against a service that needs Redis, and expect verdicts.
"""

import contextlib
import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from raftchaos.cli.passwords import PASSWORD_VARIABLE
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.onboarding.experiments import starter_experiment
from raftchaos.onboarding.project_files import write_files
from raftchaos.testing.chaos import Chaos
from tests.support.doc_pages import introduction, page_section, read_page, shell_commands
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.http_traffic import Upstream, probe
from tests.support.requirements import require_programs
from tests.support.services.order_service import PASSWORD, order_service
from tests.support.services.real_servers import redis
from tests.support.services.redis_backed_service import REDIS_BACKED_SERVICE
from tests.support.terminal import UserTerminal

README = (REPOSITORY_ROOT / "README.md").read_text(encoding="utf-8")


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
    for variable in ("VIRTUAL_ENV", "PYTHONPATH"):
        terminal.environment.pop(variable, None)


@pytest.mark.timeout(2400)  # The test installs everything from the package index.
@pytest.mark.servers
@pytest.mark.release
def test_the_first_ten_minutes(terminal: UserTerminal, tmp_path: Path) -> None:
    require_programs("pipx", "make")
    install_uv, extend_path = re.findall(r"`(pipx [^`]+)`", introduction(README))
    install, demo, tests = shell_commands(introduction(README))
    simulate_new_machine(terminal)
    # uv uses a Python 3.15 that it finds on the PATH, so the test needs only the package index.
    user_programs = tmp_path / "home" / ".local" / "bin"
    user_programs.mkdir(parents=True)
    (user_programs / "python3.15").symlink_to(Path(sys.executable).resolve())
    terminal.environment["HOME"] = str(tmp_path / "home")
    terminal.environment["PATH"] = f"{user_programs}:{terminal.environment['PATH']}"

    terminal.type(install_uv, seconds=300)
    terminal.type(extend_path)
    terminal.type(install, seconds=600)
    assert "No fault left behind" in terminal.type(demo, seconds=300)
    # CI runs the whole gate anyway, so one of its tests is enough here.
    assert " passed" in terminal.type(f"PYTEST_ADDOPTS='-k test_the_readme_is_short' {tests}", seconds=900)
    follow_own_service_section(terminal, tmp_path)


@pytest.mark.timeout(1200)  # The test installs everything from the package index.
@pytest.mark.release
def test_the_demo_needs_only_make_and_python(terminal: UserTerminal) -> None:
    assert "`make demo`" in README
    simulate_new_machine(terminal)
    terminal.environment["PATH"] = f"{Path(sys.executable).resolve().parent}:{terminal.environment['PATH']}"
    assert "No fault left behind" in terminal.type("make demo", seconds=900)


def follow_own_service_section(terminal: UserTerminal, folder: Path) -> None:
    """Follow the guide's section about the user's own service, without starting a peer explicitly."""
    _, start, _, run = shell_commands(page_section(read_page("guides/scan"), "Save the scan"))
    terminal.environment.pop("RAFTCHAOS_PEER")
    terminal.environment["XDG_CONFIG_HOME"] = str(folder / "config")
    port = free_port()
    with redis(folder) as database:
        (folder / "shop.py").write_text(REDIS_BACKED_SERVICE)
        program = shlex.join([sys.executable, "shop.py", str(port), str(database)])
        terminal.write_peer_settings()
        assert run in run_interactively(terminal, "raftchaos init --force", program, f"127.0.0.1:{port}")
        terminal.start(f"{start.partition(' -- ')[0]} -- {program}")
        wait_until(lambda: probe(port)[2] == 200, 60, "the service answers")
        assert "verdict passed" in terminal.type(run)
        require_success_during_outage(terminal)
        assert "why: During the fault at redis, GET / got status 503" in terminal.type(run, code=1)


def test_a_peer_logs_in_as_init_has_described_it(terminal: UserTerminal) -> None:
    """The options are those of the documentation, and the application file is not edited."""
    (init,) = shell_commands(page_section(read_page("guides/login"), "Let init write the login"))
    experiment = "chaos/experiments/redis-down.yaml"
    terminal.environment.pop("RAFTCHAOS_PEER")
    terminal.environment["XDG_CONFIG_HOME"] = str(terminal.folder / "config")
    terminal.environment[PASSWORD_VARIABLE] = PASSWORD
    with order_service() as application, contextlib.closing(Upstream()) as dependency:
        application.dependency = f"127.0.0.1:{dependency.port}"
        terminal.ports["8080"] = str(application.server_port)
        proxy = {"name": "redis", "listen": f"127.0.0.1:{free_port()}", "upstream": application.dependency}
        terminal.write_peer_settings(proxy)
        terminal.type(f"{init.partition(' -- ')[0]} --force")
        write_files(terminal.folder, {terminal.folder / experiment: json.dumps(starter_experiment("shop", "redis"))})
        terminal.type(f"raftchaos run {experiment} --dry-run")
        application.dependency = proxy["listen"]
        require_success_during_outage(terminal)
        (task,) = json.loads(terminal.type(f"raftchaos run {experiment} --wait -o json", code=1))["tasks"]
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
