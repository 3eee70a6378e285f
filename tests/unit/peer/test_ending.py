"""When a peer ends: once it is told to, whatever hangs, and once another one runs from a copy of its data."""

from __future__ import annotations

import asyncio
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.agent.data_directory import DataDirectory
from raftchaos.clock import SystemClock
from raftchaos.errors import Conflict, HostEnvironmentError
from raftchaos.model.state.nodes import Node
from raftchaos.peer.shutdown import ShutdownMonitor

_HANGS = """
import asyncio, os, signal, time
from raftchaos import limits
from raftchaos.peer.main import _install_signal_handlers

limits.SHUTDOWN_TIMEOUT = 1

async def main():
    asked = asyncio.Event()
    _install_signal_handlers(asked)
    hanging = asyncio.get_running_loop().run_in_executor(None, time.sleep, 50)
    os.kill(os.getpid(), signal.SIGTERM)
    await asked.wait()
    await hanging

asyncio.run(main())
"""


def test_the_kernel_ends_a_peer_in_which_a_thread_hangs() -> None:
    done = subprocess.run([sys.executable, "-c", _HANGS], capture_output=True, timeout=40)
    assert done.returncode == -signal.SIGALRM, done.stderr


class Replica(SimpleNamespace):
    """What is looked at to see whether a peer has to end."""

    def __init__(self, **fields: Any) -> None:
        self.data_losses: list[str] = []
        super().__init__(name="a", stopped=asyncio.Event(), report_data_loss=self.data_losses.append, **fields)


def ending(directory: DataDirectory, replica: Any, *nodes: Node) -> ShutdownMonitor:
    state = SimpleNamespace(nodes={node.name: node for node in nodes})
    machine: Any = SimpleNamespace(incompatibility="", state=state)
    return ShutdownMonitor(directory, replica, machine)


def test_a_peer_ends_when_a_copy_of_its_data_directory_was_started_later(tmp_path: Path) -> None:
    directory = DataDirectory(tmp_path)
    identity = directory.begin_incarnation("a", SystemClock())
    mine = Node("a", identity.incarnation, identity.directory_id, "", "")
    later = replace(mine, incarnation=identity.incarnation + 10**10)  # its clock was ahead
    for node in (
        mine,
        replace(mine, incarnation=1),
        replace(later, data_directory_id="another"),
        replace(later, name="b"),
    ):
        ending(directory, Replica(), node).check()
    replica = Replica()
    with pytest.raises(Conflict, match="a later incarnation of a is registered, from a copy of this data directory"):
        ending(directory, replica, later).check()
    directory.close()
    assert len(replica.data_losses) == 1, "it lacks what that start has confirmed"
    again = DataDirectory(tmp_path)
    assert again.begin_incarnation("a", SystemClock()).incarnation > later.incarnation, (
        "a copy that was restored comes back"
    )
    again.close()


def test_two_starts_from_copies_of_a_directory_differ_also_after_a_clock_that_was_ahead(tmp_path: Path) -> None:
    class Ahead(SystemClock):
        def wall(self) -> float:
            return super().wall() + 3 * 3600

    original = DataDirectory(tmp_path / "original")
    first = original.begin_incarnation("a", Ahead()).incarnation
    original.close()
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    starts = []
    for folder in ("original", "copy"):
        directory = DataDirectory(tmp_path / folder)
        starts.append(directory.begin_incarnation("a", SystemClock()).incarnation)
        assert directory.previous_incarnation == first
        directory.close()
    assert min(starts) > first
    assert starts[0] != starts[1]


def test_a_peer_ends_when_its_replica_stopped_while_it_started(tmp_path: Path) -> None:
    directory = DataDirectory(tmp_path)
    failure = HostEnvironmentError("the disk is full")
    replica = Replica(removed=False, failure=failure, on_change=lambda _: None, on_applied=lambda _: None)

    async def live() -> None:
        running = asyncio.create_task(asyncio.sleep(60))
        async with asyncio.timeout(5):
            await ending(directory, replica).wait(running, asyncio.Event())

    replica.stopped.set()
    with pytest.raises(HostEnvironmentError, match="the disk is full"):
        asyncio.run(live())
    directory.close()
