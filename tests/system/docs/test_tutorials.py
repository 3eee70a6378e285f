"""Tests that follow the README and the tutorials as written, as a user who has installed only the wheel with pipx.

Each test has one shell in its own network and PID namespaces, so the documented ports are free and nothing outlives it.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from tests.support.doc_pages import fenced_block, fenced_blocks, introduction, page_section, read_page, shell_commands
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.shell import COMMAND_TIMEOUT_SECONDS, Shell
from tests.support.requirements import require_programs

pytestmark = [pytest.mark.root, pytest.mark.timeout(900)]

NOBODY: Final = 65534
AS_NOBODY: Final = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
IN_NAMESPACES: Final = ("unshare", "--net", "--pid", "--mount-proc", "--kill-child")
WITH_LOOPBACK: Final = ("sh", "-c", 'ip link set lo up && exec "$@"', "sh")
SYSTEM_PATH: Final = "/usr/bin:/bin"
FIRST_FORECAST_SECONDS: Final = 360
"""How long the tutorial for watching tells its reader to wait."""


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


@contextmanager
def open_shell(home: Path, *command: str) -> Iterator[Shell]:
    """Start a shell in new namespaces, in an empty folder of the user."""
    folder = Path(tempfile.mkdtemp(dir=home))
    os.chown(folder, NOBODY, NOBODY)
    environment = {
        "HOME": str(home),
        "PATH": f"{home}/.local/bin:{SYSTEM_PATH}",
        "LANG": "C.UTF-8",
        "RAFTCHAOS_RUNTIME_DIR": str(folder / ".run"),
    }
    isolated = [*IN_NAMESPACES, *WITH_LOOPBACK, *command]
    with subprocess.Popen(isolated, cwd=folder, env=environment, stdin=subprocess.PIPE, bufsize=0) as process:
        try:
            yield Shell(process, folder)
        finally:
            process.kill()


@pytest.fixture
def shell(home: Path) -> Iterator[Shell]:
    with open_shell(home, *AS_NOBODY, "bash") as user_shell:
        yield user_shell


def run_with_sudo(shell: Shell, command: str) -> None:
    """Run a command that begins with `sudo` as root, with the shell's folder and mounts."""
    assert command.startswith("sudo ")
    script = f"cd {shell.folder} && {command.removeprefix('sudo ')}"
    namespaces = (f"--mount=/proc/{shell.pid}/ns/mnt", f"--pid=/proc/{shell.pid}/ns/pid_for_children")
    subprocess.run(["nsenter", *namespaces, "sh", "-c", script], check=True, timeout=COMMAND_TIMEOUT_SECONDS)


def assert_shows(output: str, sample: str) -> None:
    """Assert that the output has each line of a page's sample, apart from numbers and spacing."""

    def normalize(text: str) -> str:
        return " ".join(re.sub(r"\d[\d.]*", "N", text).split())

    for line in sample.splitlines():
        assert normalize(line) in normalize(output)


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


@pytest.mark.release
def test_the_cluster_of_the_readme(shell: Shell) -> None:
    require_programs("curl")
    section = page_section((REPOSITORY_ROOT / "README.md").read_text(encoding="utf-8"), "Run a cluster")
    *start, scrape, stop = shell_commands(section)
    (metric,) = re.findall(r"reports `(.*?)`", section)
    shell.run(*start)
    shell.repeat_until(scrape, rf"({re.escape(metric)}\n){{3}}")
    shell.run(stop, "wait")


@pytest.mark.release
@pytest.mark.timing
def test_a_warning_comes_before_the_disk_is_full(shell: Shell) -> None:
    require_programs("curl")
    page = read_page("tutorials/watch").replace("/home/ann/watch", str(shell.folder))
    no_forecast, warning, advice = fenced_blocks(page, "text")
    create, mount, start_peer, wait, fill, status, insights, get_ca, scrape, *stop, unmount = shell_commands(page)
    shell.run(create)
    run_with_sudo(shell, mount)
    assert_shows(shell.run(start_peer, wait), no_forecast)

    shell.run(fill)
    time.sleep(FIRST_FORECAST_SECONDS)
    shell.repeat_until(status, r"Act soon: \S+/disk will be full")
    assert_shows(shell.run(status), warning)
    assert_shows(shell.run(insights), advice)
    (seconds_left,) = re.findall(r'/disk\\"}"} (\S+)', shell.run(get_ca, scrape))
    assert 0 < float(seconds_left) < 900

    shell.run(*stop)
    run_with_sudo(shell, unmount)


@pytest.mark.release
@pytest.mark.timing
def test_a_cell_fails_and_passes_after_the_fix(home: Path) -> None:
    require_programs("curl", "nft", "tc")
    page = read_page("tutorials/test")
    links, failed_matrix, apology, passed_matrix = fenced_blocks(page, "text")
    (become_root,) = shell_commands(introduction(page))
    sections = (shell_commands(page_section(page, title)) for title in re.findall(r"^## (.*)", page, re.MULTILINE))
    start_shop, (*discover, init), (run, visit), restart_and_run, clean_up, (locate_report,) = sections
    (quoted_advice,) = re.findall(r'The fix below the matrix says to "(.*?)"', page)

    with open_shell(home, "sh", "-c", become_root.removeprefix("sudo ")) as shell:
        shell.run(f"cd {REPOSITORY_ROOT}", *start_shop)
        folder = Path(shell.run("pwd").strip())
        assert_shows(shell.run(*discover), links)
        assert "Wrote 5 experiments" in shell.run(init)

        failure = shell.run(run, exit_code=1)
        assert_shows(failure, failed_matrix)
        assert quoted_advice in " ".join(failure.split())
        assert shell.run(visit) == apology

        apply_diff(folder / "shop.py", fenced_block(page, "diff"))
        assert_shows(shell.run(*restart_and_run), passed_matrix)
        shell.run(*clean_up)
        report = Path.from_uri(shell.run(locate_report).strip()).read_text()
        shutil.rmtree(folder)
    for expected in ("Requests keep failing", quoted_advice, 'class="plot"'):
        assert expected in report
