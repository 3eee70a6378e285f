"""Start, watch and stop a `delay_worker` from the peer's main process."""

import asyncio
import contextlib
import json
import os
import subprocess
import time
from collections.abc import Mapping
from functools import partial
from typing import Final

from raftchaos.common.errors import InjectionFailed
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.machine.process_tree import TOKEN_VARIABLE
from raftchaos.faults.netstack import netns, tun
from raftchaos.faults.netstack.netns import CommandError, NetNamespace
from raftchaos.faults.network import delay_worker
from raftchaos.faults.network.delay_worker import Impairments
from raftchaos.faults.rules.ruleset import TABLE_PREFIX

_MAX_SILENCE_SECONDS: Final = 1.5
"""A worker without a heartbeat for this long counts as frozen. With two checks a second, it ends within one lease."""
_EXIT_TIMEOUT_SECONDS: Final = 0.5
_POLL_SECONDS: Final = 0.01
_PIPE_BYTES: Final = 65_536


class DelayProcess:
    """One worker. Its undo step finds it by `token`, which is in its environment."""

    def __init__(self, token: str) -> None:
        self._token = token
        self._process: spawn.Process | None = None
        self._launch: asyncio.Future[None] | None = None
        self._heard_at: float | None = None
        self._counters: dict[str, int] = {}

    async def start(
        self, namespace: NetNamespace, interface: str, next_classes: Mapping[int, int], impairments: Impairments
    ) -> None:
        """Start the worker, and return once it reads packets. `tun.attach` explains `next_classes`.

        The caller limits the time. Raises `NotFound` or `InjectionFailed`.
        """
        self._launch = asyncio.ensure_future(run_blocking(self._spawn, namespace, interface, next_classes, impairments))
        try:
            await asyncio.shield(self._launch)
        except (OSError, CommandError) as error:
            raise InjectionFailed(f"cannot attach a TUN device to the interface {interface}: {error}") from None
        while self._heard_at is None:
            await asyncio.sleep(_POLL_SECONDS)
            if problem := self.check():
                raise InjectionFailed(problem)

    def _spawn(
        self, namespace: NetNamespace, interface: str, next_classes: Mapping[int, int], impairments: Impairments
    ) -> None:
        table = f"{TABLE_PREFIX}delay_{self._token}"
        with contextlib.ExitStack() as stack:
            descriptors = netns.call_in(namespace, partial(tun.attach, stack, table, interface, next_classes))
            config = {
                "interface": interface,
                "impairments": impairments,
                "table_fd": descriptors.table_fds[0],
                "devices": list(descriptors.socket_fds_by_device.items()),
            }
            # The worker stays in the peer's namespace, where it cannot be mistaken for a process of the target.
            process = spawn.start(
                spawn.python_command("-m", delay_worker.__name__, json.dumps(config)),
                {**spawn.sandbox_environment(), TOKEN_VARIABLE: self._token},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                pass_fds=descriptors.all_fds(),
                start_new_session=True,
            )
        assert process.stdout is not None
        os.set_blocking(process.stdout.fileno(), False)
        self._process = process

    def read_counters(self) -> dict[str, int]:
        """Return the worker's latest counters. The nftables rules count the affected packets."""
        output = self._process.stdout if self._process else None
        if output is not None and not output.closed:
            with contextlib.suppress(BlockingIOError):
                # Each line is written atomically, so the last one is complete.
                if lines := os.read(output.fileno(), _PIPE_BYTES).splitlines():
                    self._counters = json.loads(lines[-1])
                    self._heard_at = time.monotonic()
        return {**self._counters, "affected": 0}

    def check(self) -> str | None:
        """Return why the worker no longer delays packets, or None. Kill a frozen one, which would hold them forever."""
        if self._process is None:
            return None
        self.read_counters()
        if self._process.poll() is not None:
            return "the process that delays its packets has exited"
        if self._heard_at is not None and time.monotonic() - self._heard_at > _MAX_SILENCE_SECONDS:
            self._process.kill()
            return "the process that delays its packets stopped responding"
        return None

    async def stop(self) -> bool:
        """Let the worker send the packets that it holds, or else kill it. Return whether it has exited."""
        if self._launch is not None:  # A cancelled `start` leaves its thread running.
            _, pending = await asyncio.wait([self._launch], timeout=_EXIT_TIMEOUT_SECONDS)
            if pending:
                return False
        process = self._process
        if process is None:
            return True
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.close()
        if not await _wait_for_exit(process):
            process.kill()
        self.read_counters()
        process.stdout.close()
        return await _wait_for_exit(process)


async def _wait_for_exit(process: spawn.Process) -> bool:
    deadline = time.monotonic() + _EXIT_TIMEOUT_SECONDS
    while process.poll() is None:
        if time.monotonic() > deadline:
            return False
        await asyncio.sleep(_POLL_SECONDS)
    return True
