"""Tests of the reaper's supervisor with a real reaper: starting, sending the lease, restarting and taking over."""

import asyncio
import contextlib
import errno
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.machine.pid_watch import process_start_time
from raftchaos.faults.reaper.main import read_pid_file
from raftchaos.faults.reaper.supervisor import ReaperSupervisor, is_reaper_running, reaper_command, reaper_lock_path
from tests.support.fakes.fake_proxy_process import FakeProxyProcess
from tests.support.waiting import until

CLOCK = SystemClock()


class RunningSupervisor:
    """A running supervisor. Closing it stops the reaper that it started."""

    def __init__(self, data_dir: Path) -> None:
        self.reaper = ReaperSupervisor(data_dir, CLOCK)
        self.task = asyncio.create_task(self.reaper.run())

    async def close(self) -> None:
        if not await self.reaper.stop():
            self.task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self.task


@pytest.fixture
async def supervised(data_dir: Path) -> AsyncIterator[RunningSupervisor]:
    supervisor = RunningSupervisor(data_dir)
    await until(lambda: supervisor.reaper.running)
    yield supervisor
    await supervisor.close()
    assert not is_reaper_running(data_dir)


async def test_the_reaper_runs_and_confirms_the_lease(supervised: RunningSupervisor) -> None:
    assert supervised.reaper.running
    assert supervised.reaper.lease_end == 0.0
    end = CLOCK.boot() + 30
    announced_ends: list[float] = []
    supervised.reaper.on_lease_confirmed = lambda: announced_ends.append(supervised.reaper.lease_end)
    supervised.reaper.on_renewed(end, 1)
    await until(lambda: supervised.reaper.lease_end == end)
    assert announced_ends == [end]


async def test_a_killed_reaper_is_replaced_and_receives_the_lease(supervised: RunningSupervisor) -> None:
    end = CLOCK.boot() + 30
    supervised.reaper.send_lease(end)
    await until(lambda: supervised.reaper.lease_end == end)
    first = supervised.reaper.pid
    os.kill(first, signal.SIGKILL)
    await until(lambda: supervised.reaper.pid not in (0, first) and supervised.reaper.lease_end == end)


async def test_a_killed_reaper_is_replaced_on_a_full_disk(
    supervised: RunningSupervisor, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_write(*_: object, **__: object) -> int:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Path, "write_text", fail_write)
    first = supervised.reaper.pid
    os.kill(first, signal.SIGKILL)
    await until(lambda: supervised.reaper.pid not in (0, first))


async def test_a_frozen_reaper_is_replaced(supervised: RunningSupervisor) -> None:
    first = supervised.reaper.pid
    os.kill(first, signal.SIGSTOP)
    supervised.reaper.send_lease(CLOCK.boot() + 30)
    await until(lambda: supervised.reaper.pid not in (0, first) and supervised.reaper.lease_end > 0)
    assert process_start_time(first) == 0


async def test_a_restarted_reaper_does_not_revert_faults_under_the_current_lease(
    supervised: RunningSupervisor, data_dir: Path, proxy: FakeProxyProcess
) -> None:
    end = CLOCK.boot() + 30
    supervised.reaper.send_lease(end)
    await until(lambda: supervised.reaper.lease_end == end)
    journal = UndoJournal(data_dir)
    with journal.lock(5):
        journal.record_open("t/1/0/a/1", "continuous", [{"do": "proxy.revert", "socket": str(proxy.path), "key": "k"}])
    first = supervised.reaper.pid
    os.kill(first, signal.SIGKILL)
    await until(lambda: supervised.reaper.pid not in (0, first) and supervised.reaper.lease_end == end)
    assert [record.run for record in journal.open_records()] == ["t/1/0/a/1"]
    assert not await supervised.reaper.stop()  # A fault is still active.
    with journal.lock(5):
        journal.mark_done("t/1/0/a/1", (), "main")
    journal.close()


def start_reaper(data_dir: Path) -> subprocess.Popen[bytes]:
    return subprocess.Popen(reaper_command(data_dir), start_new_session=True)


def start_orphan(data_dir: Path) -> None:
    """Start a reaper whose main process is dead and which cannot revert, as a restarted peer might find it."""
    dead = subprocess.run([sys.executable, "-c", "import os; print(os.getpid())"], capture_output=True, text=True)
    command = [*reaper_command(data_dir), "--main-pid", dead.stdout.strip(), "--main-start", "1"]
    script = "import subprocess, sys; subprocess.Popen(sys.argv[1:], start_new_session=True)"
    subprocess.run([sys.executable, "-c", script, *command], check=True, stderr=subprocess.DEVNULL)


async def test_the_supervisor_replaces_an_orphaned_reaper_and_takes_over_its_open_records(
    data_dir: Path, proxy: FakeProxyProcess
) -> None:
    journal = UndoJournal(data_dir)
    with journal.lock(5):
        journal.record_open("t/1/0/a/1", "continuous", [{"do": "proxy.revert", "socket": str(proxy.path), "key": "k"}])
    proxy.refusing = True
    start_orphan(data_dir)
    await until(lambda: len(proxy.asked) >= 1)
    old = read_pid_file(reaper_lock_path(data_dir))
    supervisor = RunningSupervisor(data_dir)
    await until(lambda: supervisor.reaper.running)
    assert process_start_time(old[0]) != old[1]
    assert supervisor.reaper.pid != old[0]
    proxy.refusing = False
    await until(lambda: not journal.open_records())
    assert journal.records()["t/1/0/a/1"].reverted_by == "reaper"
    await supervisor.close()
    journal.close()


async def test_the_supervisor_adopts_a_reaper_that_the_proxy_process_started(data_dir: Path) -> None:
    folder = data_dir / "undo"
    folder.mkdir()
    (folder / "main").write_text(f"{os.getpid()} {process_start_time(os.getpid())}\n")
    other = start_reaper(data_dir)
    await until(lambda: is_reaper_running(data_dir))
    supervisor = RunningSupervisor(data_dir)
    await until(lambda: supervisor.reaper.running)
    assert supervisor.reaper.pid == other.pid
    await supervisor.close()
    assert other.wait(20) == 0


async def test_the_reason_why_no_reaper_starts_is_logged(data_dir: Path, caplog: pytest.LogCaptureFixture) -> None:
    (data_dir / "undo").mkdir()
    (data_dir / "undo" / "reaper.lock").mkdir()
    reaper = ReaperSupervisor(data_dir, CLOCK)
    task = asyncio.create_task(reaper.run())
    await until(lambda: "reaper.lock" in caplog.text)
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task


async def test_a_data_directory_with_a_long_path_works_too(tmp_path: Path) -> None:
    folder = tmp_path / ("long-" * 20)
    folder.mkdir()
    supervisor = RunningSupervisor(folder)
    await until(lambda: supervisor.reaper.running)
    await supervisor.close()
