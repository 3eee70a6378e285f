"""A program that `exec` has given its own hosts file does not outlive that file. A temporary file stands in for it."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.root

EXEC = """
import pathlib, sys
from raftchaos.common.subprocesses import host_override
host_override._HOSTS_FILE = pathlib.Path(sys.argv[1])
host_override.exec_with_overrides(["sh", "-c", sys.argv[2]], {}, [], [])
"""


def start(hosts_file: Path, script: str) -> subprocess.Popen[str]:
    hosts_file.write_text("127.0.0.1 localhost\n")
    command = [sys.executable, "-c", EXEC, str(hosts_file), script]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


@pytest.mark.parametrize("has_main_process_exited", [False, True])
def test_all_processes_are_killed_when_the_file_is_replaced(tmp_path: Path, has_main_process_exited: bool) -> None:
    with start(tmp_path / "hosts", f"sleep 60 & echo ready; {'' if has_main_process_exited else 'wait'}") as program:
        assert program.stdout.readline() == "ready\n"
        if has_main_process_exited:
            program.wait(timeout=30)
        (tmp_path / "new").touch()
        (tmp_path / "new").replace(tmp_path / "hosts")
        _, errors = program.communicate(timeout=30)  # The pipes stay open for as long as the child lives.
    if not has_main_process_exited:
        assert program.returncode == -signal.SIGKILL
        assert "/etc/hosts has been replaced" in errors


def test_the_watcher_holds_up_no_pipe_and_leaves_the_exit_code(tmp_path: Path) -> None:
    with start(tmp_path / "hosts", "echo done; exit 3") as program:
        assert program.communicate(timeout=30) == ("done\n", "")
    assert program.returncode == 3
