"""The IDs, resource usage and restart counts of a peer's processes."""

import os
from typing import Protocol

import psutil

from raftchaos.monitoring.metrics.source import ProcessUsage
from raftchaos.proxy.control.supervisor import ProxySupervisor


class SupervisedProcess(Protocol):
    """The main process's handle on a child process."""

    @property
    def pid(self) -> int | None:
        """The process ID, or None or 0 while the process is not running."""

    @property
    def restarts(self) -> int:
        """The number of times that the process has been restarted."""


class PeerProcesses:
    """The main process and its children, by component name."""

    def __init__(self, proxy: ProxySupervisor, **others: SupervisedProcess) -> None:
        self._proxy = proxy
        self._children: dict[str, SupervisedProcess] = {"proxy": proxy, **others}
        self._main = psutil.Process()

    def pids(self) -> frozenset[int]:
        """Return the IDs of all running processes, including the main process. Faults must never target them."""
        child_pids = (child.pid for child in self._children.values() if child.pid)
        return frozenset({os.getpid(), *child_pids, *self._proxy.draining_pids})

    def resource_usage(self) -> dict[str, ProcessUsage | None]:
        """Return the current resource usage of each process, or None for one that is not running."""
        return {
            "main": _usage(self._main),
            **{name: _usage_of_pid(child.pid) for name, child in self._children.items()},
        }

    def restarts(self) -> dict[str, int]:
        """Return the number of restarts of each child process."""
        return {name: child.restarts for name, child in self._children.items()}


def _usage_of_pid(pid: int | None) -> ProcessUsage | None:
    if not pid:
        return None
    try:
        return _usage(psutil.Process(pid))
    except psutil.Error:
        return None


def _usage(process: psutil.Process) -> ProcessUsage | None:
    try:
        with process.oneshot():
            times = process.cpu_times()
            return ProcessUsage(
                times.user + times.system, process.memory_info().rss, process.num_fds(), process.create_time()
            )
    except psutil.Error:
        return None
