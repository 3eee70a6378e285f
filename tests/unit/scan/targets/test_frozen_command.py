"""Tests that a command is suspended with all of its descendants."""

from __future__ import annotations

import signal
import sys

import psutil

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
        wait_until(lambda: "waiting for a job" in command.log_file.read_text(), TIMEOUT_SECONDS, "the worker's start")

        async with command.frozen():
            wait_until(lambda: command.child.status() == psutil.STATUS_STOPPED, TIMEOUT_SECONDS, "a suspended child")

        wait_until(lambda: command.child.status() == psutil.STATUS_SLEEPING, TIMEOUT_SECONDS, "a resumed child")
