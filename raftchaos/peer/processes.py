"""The processes of a peer, by component: their ids, what they use, and how often they were restarted."""

from __future__ import annotations

import os
from typing import Protocol

import psutil

from raftchaos.core.measures.traffic import Traffic
from raftchaos.proxy.process import ProxyProcess
from raftchaos.telemetry.source import ProcessUse


class Child(Protocol):
    """Main's side of another process."""

    @property
    def pid(self) -> int | None:
        """None or 0 while it does not run."""

    @property
    def restarts(self) -> int:
        """How often it was replaced."""


class Processes:
    """Main, the proxy process, and the others by their names."""

    def __init__(self, proxy: ProxyProcess, **others: Child) -> None:
        self._proxy = proxy
        self._children: dict[str, Child] = {"proxy": proxy, **others}
        self._main = psutil.Process()

    @property
    def traffic(self) -> Traffic:
        """What the proxy process has relayed."""
        return self._proxy.traffic

    def pids(self) -> frozenset[int]:
        """Of those that run, main included: no fault may hit them."""
        return frozenset({os.getpid(), *(child.pid for child in self._children.values() if child.pid)})

    def uses(self) -> dict[str, ProcessUse | None]:
        """The resources that each uses now."""
        return {"main": _use(self._main), **{name: _use_of(child.pid) for name, child in self._children.items()}}

    def restarts(self) -> dict[str, int]:
        """How often each but main was restarted."""
        return {name: child.restarts for name, child in self._children.items()}


def _use_of(pid: int | None) -> ProcessUse | None:
    if not pid:
        return None
    try:
        return _use(psutil.Process(pid))
    except psutil.Error:
        return None


def _use(process: psutil.Process) -> ProcessUse | None:
    try:
        with process.oneshot():
            times = process.cpu_times()
            return ProcessUse(
                times.user + times.system, process.memory_info().rss, process.num_fds(), process.create_time()
            )
    except psutil.Error:
        return None
