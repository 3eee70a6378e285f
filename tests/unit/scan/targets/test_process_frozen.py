"""Tests that a command is suspended with all of its descendants, and only while the scan renews the lease."""

import asyncio
import contextlib
import signal
import sys
import time

import psutil
import pytest

from raftchaos.common import limits
from raftchaos.scan.proxies.session import ScanEnded
from raftchaos.scan.targets.process import LoggedCommand
from tests.support.processes.cluster_driver import wait_until

TIMEOUT_SECONDS = 30
WORKER = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
print("waiting for a job", flush=True)
signal.sigwait([signal.SIGUSR1])
os.fork()
signal.pause()
"""


class ForkingWhileListed(LoggedCommand):
    """A command that forks at the worst moment: after its processes were listed, and before the list is used."""

    def processes(self) -> list[psutil.Process]:
        (worker,) = super().processes()
        worker.send_signal(signal.SIGUSR1)
        (self.child,) = wait_until(worker.children, TIMEOUT_SECONDS, "the fork")
        return [worker]


async def test_a_child_that_was_just_forked_is_suspended_and_resumed() -> None:
    async with ForkingWhileListed([sys.executable, "-c", WORKER]) as command:
        await command.start()
        wait_until(lambda: "waiting for a job" in command.describe_output(), TIMEOUT_SECONDS, "the worker's start")

        async with command.frozen():
            wait_until(lambda: command.child.status() == psutil.STATUS_STOPPED, TIMEOUT_SECONDS, "a suspended child")

        wait_until(lambda: command.child.status() == psutil.STATUS_SLEEPING, TIMEOUT_SECONDS, "a resumed child")


async def test_the_supervisor_resumes_a_command_when_the_scan_stops_renewing_its_lease(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "SCAN_LEASE", 600.0)
    monkeypatch.setattr(limits, "SCAN_RENEWAL_INTERVAL", 0.01)
    async with LoggedCommand(["sleep", "600"]) as command:
        await command.start()
        (process,) = command.processes()
        pause = contextlib.AsyncExitStack()
        await pause.enter_async_context(command.frozen())
        wait_until(lambda: process.status() == psutil.STATUS_STOPPED, TIMEOUT_SECONDS, "a suspended command")

        monkeypatch.setattr(limits, "SCAN_LEASE", 0.3)
        earliest_end = time.monotonic() + limits.SCAN_LEASE
        await asyncio.sleep(2 * limits.SCAN_RENEWAL_INTERVAL)  # The next renewal is due before this ends.
        # This wait blocks the event loop, as a freeze of the scan does.
        wait_until(lambda: process.status() == psutil.STATUS_SLEEPING, TIMEOUT_SECONDS, "a resumed command")
        assert time.monotonic() >= earliest_end
        with pytest.raises(ScanEnded):
            await pause.aclose()
