"""Tests of restarts by a command or by systemd, verified on the processes themselves."""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from raftchaos.common.errors import InjectionFailed, NotFound, Refused
from tests.support.host.fault_driver import INJECTION_KEY, FaultDriver
from tests.support.host.target_processes import SLEEPER_SCRIPT, TargetProcesses
from tests.support.requirements import require
from tests.support.waiting import until


def write_command(folder: Path, name: str, text: str) -> None:
    """Write a Python command into a plug-in folder."""
    script = folder / name
    script.write_text(f"#!{sys.executable}\n{text}")
    script.chmod(0o755)


async def forget_and_reap(fault: FaultDriver) -> None:
    """Forget the injection as the executor does, and wait until its command has been reaped.

    The command may outlast the restart, and Python warns about a process that was never waited for.
    """
    for target in fault.targets:
        await fault.fault.forget(INJECTION_KEY, target)
    await until(lambda: not any(process.name() == "timeout" for process in psutil.Process().children()), 60)


async def test_a_restart_by_a_command_is_detected_from_the_processes(stage: TargetProcesses, tmp_path: Path) -> None:
    child = stage.start()
    plugins = tmp_path / "plugins"
    plugins.mkdir()
    write_command(plugins, "restart-it", "import os, signal, sys; os.kill(int(sys.argv[1]), signal.SIGTERM)")
    parameters = {"command": ["restart-it", str(child.pid)], "commandLine": f"*{SLEEPER_SCRIPT} {stage.word}"}
    fault = FaultDriver("process_restart", parameters, tmp_path, plugins=plugins)
    assert fault.resolve() == ("command:restart-it",)
    await fault.inject()
    assert child.wait(5) == -signal.SIGTERM
    assert await fault.revert() == {"restarted": 1, "affected": 1}
    await forget_and_reap(fault)


async def test_a_command_that_outlives_its_run_leaves_no_zombie(stage: TargetProcesses, tmp_path: Path) -> None:
    stage.start()
    write_command(tmp_path, "slow", "import time; time.sleep(1.5)")
    fault = FaultDriver(
        "process_restart", {"command": ["slow"], "commandLine": stage.pattern}, tmp_path, plugins=tmp_path
    )
    await fault.inject()
    (command,) = [process for process in psutil.Process().children() if process.name() == "timeout"]
    await forget_and_reap(fault)
    assert not command.is_running()


async def test_a_command_that_does_nothing_has_touched_nothing(stage: TargetProcesses, tmp_path: Path) -> None:
    stage.start()
    write_command(tmp_path, "idle", "")
    write_command(tmp_path, "broken", "raise SystemExit(3)")
    for name in ("idle", "broken"):
        parameters = {"command": [name], "commandLine": stage.pattern}
        fault = FaultDriver("process_restart", parameters, tmp_path, plugins=tmp_path)
        if name == "idle":
            await fault.inject()
            assert await fault.revert() == {"restarted": 0, "affected": 0}
        else:
            with pytest.raises(InjectionFailed, match="exit code 3"):
                await fault.inject()


_RESOLVE_RESTART = """
import pathlib, sys
from raftchaos.common.errors import Refused
from tests.support.host.fault_driver import FaultDriver
folder = pathlib.Path(sys.argv[1])
parameters = {"command": ["restart"], "dependency": "127.0.0.1:9"}
try:
    FaultDriver("process_restart", parameters, folder, plugins=folder).resolve()
except Refused as error:
    print(error)
"""


@pytest.mark.root
def test_the_main_process_of_a_container_refuses_a_command(tmp_path: Path) -> None:
    write_command(tmp_path, "restart", "")
    command = [sys.executable, "-c", _RESOLVE_RESTART, str(tmp_path)]
    as_pid_1 = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
    assert "killed with the peer's container" in subprocess.check_output([*as_pid_1, *command], text=True)
    assert not subprocess.check_output(command, text=True)


def test_only_commands_that_the_operator_allows_run(stage: TargetProcesses, tmp_path: Path) -> None:
    stage.start()
    parameters = {"command": ["true"], "commandLine": stage.pattern}
    with pytest.raises(Refused, match="cannot run an experiment's commands"):
        FaultDriver("process_restart", parameters, tmp_path).resolve()
    with pytest.raises(Refused, match=r"refusing to run the command true: .*No such file"):
        FaultDriver("process_restart", parameters, tmp_path, plugins=tmp_path).resolve()
    write_command(tmp_path, "true", "")
    (tmp_path / "true").chmod(0o777)
    with pytest.raises(Refused, match=r"refusing to run the command true: .*can be changed by other users"):
        FaultDriver("process_restart", parameters, tmp_path, plugins=tmp_path).resolve()


@pytest.fixture
def unit() -> Iterator[str]:
    """The name of a running systemd service."""
    require(Path("/run/systemd/system").is_dir(), "systemd as the first process")
    name = f"raftchaos-test-{os.getpid()}.service"
    file = Path("/run/systemd/system") / name
    file.write_text("[Unit]\nDefaultDependencies=no\n[Service]\nExecStart=/bin/sleep 600\n")
    subprocess.run(["systemctl", "daemon-reload"], check=True)
    subprocess.run(["systemctl", "start", name], check=True)
    yield name
    subprocess.run(["systemctl", "stop", name], check=True)
    file.unlink()
    subprocess.run(["systemctl", "daemon-reload"], check=True)


def main_pid(unit: str) -> str:
    return subprocess.run(
        ["systemctl", "show", "-P", "MainPID", unit], capture_output=True, text=True, check=True
    ).stdout.strip()


async def test_a_unit_is_restarted(unit: str, tmp_path: Path) -> None:
    before = main_pid(unit)
    fault = FaultDriver("process_restart", {"unit": unit}, tmp_path)
    assert fault.fault.unsupported_reason() is None
    assert fault.resolve() == (f"unit:{unit}",)
    await fault.inject()
    while (await fault.effects())["restarted"] == 0:  # noqa: ASYNC110 - the timeout of the test bounds it
        await asyncio.sleep(0.1)
    assert await fault.revert() == {"restarted": 1, "affected": 1}
    await forget_and_reap(fault)
    assert main_pid(unit) not in (before, "0")
    with pytest.raises(NotFound, match="has no unit"):
        FaultDriver("process_restart", {"unit": "raftchaos-none.service"}, tmp_path).resolve()
    with pytest.raises(Refused, match="this peer itself runs in"):
        FaultDriver("process_restart", {"unit": unit}, tmp_path, own=frozenset({int(main_pid(unit))})).resolve()
