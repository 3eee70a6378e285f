"""Tests that child processes and their helpers are found and ended by process id, even after a kill."""

import asyncio
from pathlib import Path

import psutil
import pytest

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.peer.local.local_peer import LoggedProcess, find_marked, kill_marked, new_mark, responds_ok

HELPER = "import time; time.sleep(600)"
# This program starts a helper in a new session, as a peer does, prints the helper's process id, and waits.
PARENT = f"""
import os, subprocess, sys, time
helper = subprocess.Popen([sys.executable, "-c", {HELPER!r}], stdout=subprocess.DEVNULL, start_new_session=True)
print(helper.pid, flush=True)
os.close(1)
time.sleep(600)
"""


async def start_child(tmp_path: Path, family: str = "") -> tuple[LoggedProcess, psutil.Process]:
    """Start a child process, and return it with its running helper."""
    child = LoggedProcess("parent", ["-c", PARENT], tmp_path / "parent.log", family=family)
    process = await child.start(stdout=asyncio.subprocess.PIPE)
    assert process.stdout is not None
    output = await asyncio.wait_for(process.stdout.read(), 20)  # Read to the end, so that the pipe is closed.
    return child, psutil.Process(int(output))


async def test_a_stopped_child_leaves_no_helper(tmp_path: Path) -> None:
    child, helper = await start_child(tmp_path)
    assert {process.pid for process in find_marked(child.mark)} == {child.pid, helper.pid}
    assert await child.stop(grace=0.05) == [helper.pid]
    assert not child.running
    assert find_marked(child.mark) == []
    assert await child.stop(grace=0.05) == []


async def test_the_helper_of_a_killed_child_is_found(tmp_path: Path) -> None:
    child, helper = await start_child(tmp_path)
    await child.kill()
    assert not child.running
    assert helper.is_running()
    assert await child.stop(grace=0.05) == [helper.pid]
    assert find_marked(child.mark) == []


async def test_a_family_is_found_together(tmp_path: Path) -> None:
    family = new_mark()
    first, _ = await start_child(tmp_path, family)
    second, _ = await start_child(tmp_path, family)
    unrelated, _ = await start_child(tmp_path)
    assert len(find_marked(family)) == 4
    assert len(await first.stop(grace=0.05)) == 1
    assert len(find_marked(family)) == 2
    kill_marked(family)
    await second.stop(grace=0.05)
    assert find_marked(family) == []
    assert len(find_marked(unrelated.mark)) == 2
    await unrelated.stop(grace=0.05)


async def test_a_child_that_ends_while_it_is_waited_for_says_why(tmp_path: Path) -> None:
    arguments = ["-c", "import sys; sys.exit('the cellar is flooded')"]
    child = LoggedProcess("sump", arguments, tmp_path / "sump.log")
    await child.start()
    with pytest.raises(HostEnvironmentError, match="the cellar is flooded"):
        await child.wait_until_responding(f"127.0.0.1:{free_port()}", "/", timeout=20)
    await child.stop(grace=0.05)


async def test_waiting_for_an_unresponsive_child_times_out(tmp_path: Path) -> None:
    child = LoggedProcess("mute", ["-c", HELPER], tmp_path / "mute.log")
    await child.start()
    with pytest.raises(HostEnvironmentError, match="not ready within"):
        await child.wait_until_responding(f"127.0.0.1:{free_port()}", "/", timeout=0.2)
    await child.stop(grace=0.05)


def test_a_free_port_does_not_respond() -> None:
    assert not responds_ok(f"127.0.0.1:{free_port()}", "/healthz", timeout=0.5)
