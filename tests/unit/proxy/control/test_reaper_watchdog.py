"""Tests that the proxy process keeps a reaper running while faults are active."""

import asyncio
import fcntl
import json
import os
import sys
from pathlib import Path

from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.reaper_watchdog import REAPER_POLL_INTERVAL, is_reaper_running
from raftchaos.proxy.control.supervisor import ProxySupervisor
from tests.support.proxy.process_driver import ProxyProcessDriver
from tests.support.waiting import until


async def test_a_missing_reaper_is_started_once_faults_are_active(tmp_path: Path) -> None:
    started = tmp_path / "started"
    lock = tmp_path / "reaper.lock"
    fake_reaper = "import sys, pathlib; pathlib.Path(sys.argv[1]).write_text(sys.argv[3])"
    command = json.dumps([sys.executable, "-c", fake_reaper, str(started)])
    process = ProxySupervisor(
        tmp_path / "proxy.sock",
        SystemClock(),
        log_path=tmp_path / "log",
        arguments=["--reaper-command", command, "--reaper-lock", str(lock)],
    )
    fd = os.open(lock, os.O_RDWR | os.O_CREAT)
    await process.start()
    async with ProxyProcessDriver.open(process) as driver:
        await asyncio.sleep(2 * REAPER_POLL_INTERVAL)
        assert not os.path.exists(started), "no fault is active"  # noqa: ASYNC240
        fcntl.flock(fd, fcntl.LOCK_EX)
        run = await driver.inject("http_error")
        await asyncio.sleep(2 * REAPER_POLL_INTERVAL)
        assert not os.path.exists(started), "a reaper is running"  # noqa: ASYNC240
        os.close(fd)
        await until(started.exists)
        await driver.process.revert(run)
    await process.stop()


def test_a_running_reaper_is_detected_by_its_lock(tmp_path: Path) -> None:
    lock = tmp_path / "lock"
    assert not is_reaper_running(lock)
    with lock.open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        assert is_reaper_running(lock)
    assert not is_reaper_running(lock)
    assert is_reaper_running(tmp_path / "gone" / "lock")
