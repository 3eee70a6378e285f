"""Tests that follow both tutorials as written, as an ordinary user who has installed only the wheel with pipx.

Each test has one shell in its own network and PID namespaces, so the documented ports are free and nothing outlives it.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.support.doc_pages import fenced_block, page_section, read_page, shell_commands
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.shell import COMMAND_TIMEOUT_SECONDS, Shell
from tests.support.requirements import require_programs

pytestmark = [pytest.mark.root, pytest.mark.timeout(900)]

NOBODY: Final = 65534
AS_NOBODY: Final = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
IN_NAMESPACES: Final = ("unshare", "--net", "--pid", "--mount-proc", "--kill-child")
WITH_LOOPBACK: Final = ("sh", "-c", 'ip link set lo up && exec "$@"', "sh")
SYSTEM_PATH: Final = "/usr/bin:/bin"


@pytest.fixture(scope="module")
def home() -> Iterator[Path]:
    """Provide the home directory of a user who has installed the wheel."""
    require_programs("pipx")
    with tempfile.TemporaryDirectory(prefix="home-", dir="/tmp") as folder:
        os.chown(folder, NOBODY, NOBODY)
        build = [sys.executable, "-m", "build", "--no-isolation", "--outdir", folder, REPOSITORY_ROOT]
        subprocess.run(build, cwd=folder, check=True, timeout=COMMAND_TIMEOUT_SECONDS)
        (wheel,) = Path(folder).glob("*.whl")
        environment = {name: value for name, value in os.environ.items() if re.match(r"(?i)PIP_|\w+_PROXY", name)}
        environment |= {"HOME": folder, "PATH": SYSTEM_PATH}
        python = Path(sys.executable).resolve()  # The system's may be too old.
        install = [*AS_NOBODY, "pipx", "install", "--python", python, "--pip-args=--no-compile", wheel]
        subprocess.run(install, cwd=folder, env=environment, check=True, timeout=600)
        # Linux would otherwise write the installation later, and delay the `fsync` of the peers.
        subprocess.run(["sync"], check=True, timeout=COMMAND_TIMEOUT_SECONDS)
        yield Path(folder)


@pytest.fixture
def shell(home: Path) -> Iterator[Shell]:
    folder = Path(tempfile.mkdtemp(dir=home))
    os.chown(folder, NOBODY, NOBODY)
    environment = {
        "HOME": str(home),
        "PATH": f"{home}/.local/bin:{SYSTEM_PATH}",
        "LANG": "C.UTF-8",
        "RAFTCHAOS_RUNTIME_DIR": str(folder / ".run"),
    }
    command = [*IN_NAMESPACES, *WITH_LOOPBACK, *AS_NOBODY, "bash"]
    with subprocess.Popen(command, cwd=folder, env=environment, stdin=subprocess.PIPE, bufsize=0) as process:
        yield Shell(process, folder)
        process.kill()


def apply_diff(file: Path, diff: str) -> None:
    lines = diff.splitlines(keepends=True)
    before = "".join(line[1:] for line in lines if not line.startswith("+"))
    after = "".join(line[1:] for line in lines if not line.startswith("-"))
    file.write_text(file.read_text().replace(before, after))


def without_timing_and_layout(text: str) -> str:
    return " ".join(re.sub(r"[\d.]+ m?s\b", "", text).split())


@pytest.mark.release
def test_scan_fix_and_replay(shell: Shell) -> None:
    require_programs("curl")
    page = read_page("tutorials/scan")
    shell.save_files(page)
    start_provider, scan, replay, replay_after_fix, scan_after_fix, stop_provider = shell_commands(page)
    shell.run(start_provider)

    findings = shell.run(scan, exit_code=1)
    assert "2 findings" in findings
    for line in fenced_block(page, "text").splitlines():
        assert without_timing_and_layout(line) in without_timing_and_layout(findings)
    shell.run(replay, exit_code=1)

    apply_diff(shell.folder / "shop.py", fenced_block(page, "diff"))
    shell.run(replay_after_fix, scan_after_fix, stop_provider)
    assert "POST /orders/*" in (shell.folder / "scan.html").read_text()


@pytest.mark.servers
@pytest.mark.release
@pytest.mark.timing
def test_three_peers_with_a_failover_prometheus_and_a_forecast(shell: Shell) -> None:
    require_programs("curl", "prometheus", "promtool")
    page = read_page("tutorials/cluster")
    shell.save_files(page)
    sections = (shell_commands(page_section(page, title)) for title in re.findall(r"^## (.*)", page, re.MULTILINE))
    peers, service, monitoring, experiment, (forecast,), failover, clean_up = sections

    *start_prometheus, query_leader = monitoring
    shell.run(*peers, *service, *start_prometheus)
    shell.repeat_until(query_leader, r'instance="127.0.0.1:748[024]"')

    assert "verdict passed" in shell.run(*experiment)
    assert "slow-web" in (shell.folder / "report.html").read_text()

    shell.repeat_until(forecast, "95 ?%")

    find_leader, kill_leader, status, list_tasks, halt, resume = failover
    old_leader = shell.run(find_leader, "echo $leader").strip()
    shell.run(kill_leader)
    shell.repeat_until(status, rf"leader +(?!{old_leader})node-\d.*\n.*2 of 3 voters reachable")
    assert "passed" in shell.run(list_tasks)
    halt_output = shell.run(f'{halt}; echo "exit code $?"')
    assert f"{old_leader}: no confirmation, but no experiment has a fault there" in halt_output
    assert "exit code 0" in halt_output
    assert "lifted: halt-" in shell.run(resume)
    shell.run(*clean_up)
