"""Tests of running a command with an offset clock, observed from outside."""

import asyncio
import shutil
import time
from pathlib import Path

import pytest

from raftchaos.common.errors import InjectionFailed, Refused
from raftchaos.faults.base import TargetGone
from raftchaos.faults.machine import process_tree
from raftchaos.faults.requirements import capabilities
from tests.support.host.fault_driver import FaultDriver, boot_time
from tests.support.requirements import require

CLOCK_SCRIPT = '#!/bin/sh\nwhile :; do date +%s > "$1.new"; mv "$1.new" "$1"; sleep 0.1; done\n'


@pytest.fixture
def plugins(tmp_path: Path) -> Path:
    """A plug-in folder with a command that keeps recording the time."""
    require(bool(capabilities.faketime_library()), "libfaketime (install the package libfaketime)")
    folder = tmp_path / "plugins"
    folder.mkdir(mode=0o755)
    for name, text in (("clock", CLOCK_SCRIPT), ("wrong", "#!/bin/sh\nexit 3\n")):
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    return folder


def clock_offset(file: Path) -> float:
    """Return the difference in seconds between the time that the command recorded and the real time."""
    return int(file.read_text() or "0") - time.time() if file.exists() else 0.0


async def test_a_command_that_does_not_ask_for_the_time_is_not_touched(tmp_path: Path, plugins: Path) -> None:
    shutil.copy(shutil.which("sleep") or "/bin/sleep", plugins / "sleeper")
    fault = FaultDriver(
        "clock_offset", {"command": ["sleeper", "60"], "offsetSeconds": 60.0}, tmp_path, plugins=plugins
    )
    await fault.inject()
    assert (await fault.revert())["affected"] == 0


async def test_the_fault_ends_when_its_command_exits(tmp_path: Path, plugins: Path) -> None:
    (plugins / "waiter").write_text('#!/bin/sh\nuntil [ -e "$1" ]; do sleep 0.1; done\n')
    (plugins / "waiter").chmod(0o755)
    fault = FaultDriver("clock_offset", {"command": ["waiter", str(tmp_path / "end")]}, tmp_path, plugins=plugins)
    await fault.inject()
    assert not await fault.fault.ended_early()
    (tmp_path / "end").touch()
    assert await fault.wait_ended() == [TargetGone("the command waiter has exited")]
    await fault.revert()


@pytest.mark.parametrize("offset", [86_400.0, -3600.0])
async def test_a_command_sees_the_offset_time(tmp_path: Path, plugins: Path, offset: float) -> None:
    file = tmp_path / "time"
    parameters = {"command": ["clock", str(file)], "offsetSeconds": offset}
    fault = FaultDriver("clock_offset", parameters, tmp_path, plugins=plugins)
    await fault.inject()
    assert fault.targets == ("command:clock",)
    deadline = boot_time() + 5
    while abs(clock_offset(file) - offset) > 2:
        assert boot_time() < deadline
        await asyncio.sleep(0.05)
    assert abs(time.time() - file.stat().st_mtime) < 5, "the clock of the machine is right"
    assert (await fault.revert())["affected"] >= 1
    (token,) = [step["token"] for step in fault.plan]
    assert process_tree.stressor_pids(token) == []


async def test_the_reaper_ends_the_command_and_its_descendants(tmp_path: Path, plugins: Path) -> None:
    fault = FaultDriver("clock_offset", {"command": ["clock", str(tmp_path / "time")]}, tmp_path, plugins=plugins)
    await fault.inject()
    (token,) = [step["token"] for step in fault.plan]
    assert len(process_tree.stressor_pids(token)) >= 2
    fault.reap()
    assert process_tree.stressor_pids(token) == []
    await fault.revert()


async def test_only_commands_that_the_operator_allows_run(tmp_path: Path, plugins: Path) -> None:
    with pytest.raises(Refused, match="refusing to run the command nothing"):
        FaultDriver("clock_offset", {"command": ["nothing"]}, tmp_path, plugins=plugins).resolve()
    with pytest.raises(Refused, match="cannot run an experiment's commands"):
        FaultDriver("clock_offset", {"command": ["clock"]}, tmp_path).resolve()
    (plugins / "clock").chmod(0o777)
    with pytest.raises(Refused, match="can be changed by other users"):
        FaultDriver("clock_offset", {"command": ["clock"]}, tmp_path, plugins=plugins).resolve()
    fault = FaultDriver("clock_offset", {"command": ["wrong"]}, tmp_path, plugins=plugins)
    with pytest.raises(InjectionFailed, match="ended with exit code 3"):
        await fault.inject()
    await fault.revert()
