"""Drives a fault executor with a fake clock, and with a fake reaper and data plane that can fail."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from raftchaos.common.errors import ProxyUnavailable
from raftchaos.faults.base import Fault, Host
from raftchaos.faults.journal.reverter import Reverter
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from tests.support.fakes.fake_clock import FakeClock
from tests.support.fakes.fake_data_plane import FakeDataPlane

RUN = "t/1/0/a/1"
STEP = ResolvedStep(
    "slow",
    "mixed",
    (
        ResolvedFault("latency", {"latencyMs": 100.0}),
        ResolvedFault("http_error", {"proxy": ["web"], "statusCode": 503, "probability": 1.0}),
    ),
    30.0,
)
BOTH_TARGETS = ("proxy:api", "proxy:web")


def undo_open_records(journal: UndoJournal, by: str = "reaper") -> dict[str, str]:
    """Revert and mark all open records as the reaper does. The caller must hold the journal's lock.

    Returns:
        The reason for each fault that is still active.
    """
    reverter = Reverter(journal, by)
    failures = reverter.undo(journal.open_records())
    reverter.mark_done()
    return failures


class PlaceholderSocket:
    """A placeholder for a listening socket, which the fake data plane never uses."""

    def fileno(self) -> int:
        return -1

    def close(self) -> None:
        return


@dataclass
class SettableReaper:
    running: bool = True
    lease_end: float = 1003.0


class FailingDataPlane(FakeDataPlane):
    """A data plane that fails for chosen keys, and records the state of the undo journal at each injection."""

    def __init__(self, clock: FakeClock, journal: UndoJournal) -> None:
        super().__init__(clock)
        self.journal = journal
        self.fails_to_inject: set[str] = set()
        self.fails_to_revert: set[str] = set()
        self.hangs = False
        self.injection_seconds = 0.0
        self.seen_open: list[bool] = []
        self.seen_locked: list[bool] = []

    async def inject(self, fault: FaultSpec) -> None:
        self.seen_open.append(RUN in [record.run for record in self.journal.open_records()])
        self.seen_locked.append(not self.journal.try_lock())
        assert "proxy" not in fault.parameters
        if self.hangs:
            await asyncio.sleep(3600)
        if self.injection_seconds:
            await asyncio.sleep(self.injection_seconds)
        if fault.key in self.fails_to_inject:
            raise ProxyUnavailable("it is not there")
        await super().inject(fault)

    async def revert(self, run: str) -> dict[str, int]:
        if run in self.fails_to_revert:
            raise ProxyUnavailable("it does not answer")
        return await super().revert(run)


class ExecutorDriver:
    """An executor together with its fake dependencies."""

    def __init__(self, data_dir: Path) -> None:
        self.clock = FakeClock()
        self.reaper = SettableReaper()
        self.journal = UndoJournal(data_dir)
        self.proxy = FailingDataPlane(self.clock, self.journal)
        self.names = ["web", "api"]
        self.slowdown = 1.0
        host = Host(proxy=self.proxy, data_dir=data_dir, slowdown=lambda: self.slowdown)
        self.faults = {name: build_fault(host, name) for name in ("http_error", "latency", "reset_peer")}
        self.executor = FaultExecutor(
            host,
            node="a",
            clock=self.clock,
            reaper=self.reaper,
            proxies=lambda: self.names,
            faults=self.faults,
        )

    def fault(self, name: str) -> Fault:
        return self.faults[name]

    async def start(self, permit: Callable[[], float] = lambda: 1003.0, step: ResolvedStep = STEP) -> None:
        for name in self.names:
            await self.proxy.add_proxy(ProxySpec(name, "127.0.0.1:1", "127.0.0.1:2"), PlaceholderSocket())
        await self.executor.start(RUN, step, await self.executor.resolve(step), 7, permit)
