"""Tests of a peer's shutdown: after a signal even if a thread hangs, and when a copy of its data is in use."""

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

from raftchaos.cluster.state.registry import Node
from raftchaos.common.errors import Conflict, HostEnvironmentError
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.data_directory import DataDirectory
from raftchaos.peer.lifecycle.shutdown import ShutdownMonitor

_HANGING_PEER_SCRIPT = """
import asyncio, os, signal, time
from raftchaos.common import limits
from raftchaos.peer.lifecycle.stop_signals import StopSignals

limits.SHUTDOWN_TIMEOUT = 1

async def main():
    hanging = asyncio.get_running_loop().run_in_executor(None, time.sleep, 50)
    os.kill(os.getpid(), signal.SIGTERM)
    await hanging

with StopSignals().handled():
    asyncio.run(main())
"""


def test_the_kernel_ends_a_peer_in_which_a_thread_hangs() -> None:
    process = subprocess.run([sys.executable, "-c", _HANGING_PEER_SCRIPT], capture_output=True, timeout=40)
    assert process.returncode == -signal.SIGALRM, process.stderr


class FakeReplica(SimpleNamespace):
    """The parts of a replica that `ShutdownMonitor` reads."""

    def __init__(self, **fields: Any) -> None:
        self.data_losses: list[str] = []
        self.duplicate_reason = None
        super().__init__(name="a", stopped=asyncio.Event(), report_data_loss=self.data_losses.append, **fields)


def make_monitor(directory: DataDirectory, replica: Any, *nodes: Node) -> ShutdownMonitor:
    state = SimpleNamespace(nodes={node.name: node for node in nodes})
    machine: Any = SimpleNamespace(incompatibility_reason=None, state=state)
    return ShutdownMonitor(directory, replica, machine)


def test_a_peer_ends_when_a_copy_of_its_data_directory_was_started_later(tmp_path: Path) -> None:
    directory = DataDirectory(tmp_path)
    identity = directory.begin_incarnation("a", SystemClock())
    own_node = Node("a", identity.incarnation, identity.directory_id, "", "")
    later = replace(own_node, incarnation=identity.incarnation + 10**10)  # Its clock was ahead.
    for node in (
        own_node,
        replace(own_node, incarnation=1),
        replace(later, data_directory_id="another"),
        replace(later, name="b"),
    ):
        make_monitor(directory, FakeReplica(), node).check()
    replica = FakeReplica()
    with pytest.raises(Conflict, match="a later incarnation of a is registered, from a copy of this data directory"):
        make_monitor(directory, replica, later).check()
    directory.close()
    assert len(replica.data_losses) == 1, "it lacks what the later incarnation acknowledged"
    reopened = DataDirectory(tmp_path)
    assert reopened.begin_incarnation("a", SystemClock()).incarnation > later.incarnation, "a restored copy can rejoin"
    reopened.close()


def test_two_starts_from_copies_of_a_directory_differ_also_after_a_clock_that_was_ahead(tmp_path: Path) -> None:
    class ClockAhead(SystemClock):
        def wall(self) -> float:
            return super().wall() + 3 * 3600

    original = DataDirectory(tmp_path / "original")
    first = original.begin_incarnation("a", ClockAhead()).incarnation
    original.record_registration()
    original.close()
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    incarnations = []
    for folder in ("original", "copy"):
        directory = DataDirectory(tmp_path / folder)
        incarnations.append(directory.begin_incarnation("a", SystemClock()).incarnation)
        assert directory.previous_registration == first
        directory.close()
    assert min(incarnations) > first
    assert incarnations[0] != incarnations[1]


def test_a_peer_ends_when_its_replica_stopped_while_it_started(tmp_path: Path) -> None:
    directory = DataDirectory(tmp_path)
    failure = HostEnvironmentError("the disk is full")
    replica = FakeReplica(removed=False, failure=failure, on_change=lambda _: None, on_applied=lambda _: None)

    async def wait_for_shutdown() -> None:
        running = asyncio.create_task(asyncio.sleep(60))
        async with asyncio.timeout(5):
            await make_monitor(directory, replica).wait(running, asyncio.Event())

    replica.stopped.set()
    with pytest.raises(HostEnvironmentError, match="the disk is full"):
        asyncio.run(wait_for_shutdown())
    directory.close()


def test_only_a_start_that_has_tried_to_register_counts_as_the_previous_one(tmp_path: Path) -> None:
    directory = DataDirectory(tmp_path)
    registered = directory.begin_incarnation("a", SystemClock()).incarnation
    directory.record_registration()
    for _ in range(2):
        directory.close()
        directory = DataDirectory(tmp_path)
        directory.begin_incarnation("a", SystemClock())
        assert directory.previous_registration == registered
    directory.close()
