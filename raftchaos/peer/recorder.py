"""What this peer sends to its analyst: its proxies' traffic, the cluster's events, and which faults are active."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.analytics.analyst.process import AnalystProcess
from raftchaos.analytics.analyst.protocol import ClusterEvent, Faults, Traffic
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.core.interfaces import ProxyControl
from raftchaos.core.measures.cells import totals
from raftchaos.errors import UsageError
from raftchaos.model.events import Event, EventType
from raftchaos.model.runs import ENDED, RunStatus
from raftchaos.peer.health import NodeHealth

LOGGER = logging.getLogger(__name__)
_ENDED = frozenset(map(str, ENDED))


class Recorder:
    """Feeds the analyst of one peer, for which nothing here waits, and the health that main works out."""

    def __init__(self, analyst: AnalystProcess, health: NodeHealth, proxy: ProxyControl, node: str) -> None:
        self._analyst, self._health, self._proxy, self._node = analyst, health, proxy, node
        self._faults: dict[str, KnownFault] = {}
        self.on_cell: Callable[[bytes], None] = lambda cell: None
        """Called with each second of traffic."""
        self.on_cell_of_load: Callable[[str, bytes], None] = lambda key, cell: None
        self.ended: Callable[[str], float | None] = lambda run: None
        """When a run ended, by the newest applied state, in seconds since the epoch; None if it is still active."""

    def on_load(self, key: str, cell: bytes) -> None:
        """One second of the load with this key."""
        self._analyst.tell(Traffic(cell, load=True))
        self.on_cell_of_load(key, cell)

    async def run(self) -> None:
        """Pass on the proxies' cells, second by second, until cancelled. An analyst that is new, or has missed
        something, is told which faults are active: it would otherwise believe that one never ended."""
        told: tuple[int | None, int] = None, 0
        while True:
            await asyncio.sleep(limits.CELL_SECONDS)
            if (self._analyst.pid, self._analyst.dropped) != told:
                told = self._analyst.pid, self._analyst.dropped
                self._analyst.tell(Faults(tuple(self._faults.values()), complete=True), start=False)
            for cell in self._proxy.take_cells():
                try:
                    if self._analyst.wanted or _has_traffic(cell):  # it takes as much memory as the rest of a peer
                        self._analyst.tell(Traffic(cell))
                    self._health.take(cell)
                    self.on_cell(cell)
                except UsageError as error:
                    LOGGER.warning("the proxy process sent invalid figures: %s", error)
            self._health.look()
            self._end_unseen()

    @property
    def dropped(self) -> int:
        """Cells and messages that never reached the analyst, because it or main did not keep up."""
        return self._analyst.dropped + self._proxy.cells_dropped

    def on_event(self, event: Event) -> None:
        """An event in the cluster. Each peer records only its own node's runs."""
        self._health.on_event(event)
        if event.type is EventType.RUN_STATUS:
            if event.node == self._node:
                self._on_run(event)
            return
        self._tell(event, str(event.type))

    def _on_run(self, event: Event) -> None:
        status = str(event.data["to"])
        if status == event.data["from"]:
            return
        if status == RunStatus.ACTIVE:
            fault = KnownFault(event.run, event.wall_ms / 1000, nodes=frozenset({self._node}))
            self._faults[event.run] = fault
            self._analyst.tell(Faults((fault,)), start=False)
        elif status in _ENDED and event.run in self._faults:
            self._end(event.run, event.wall_ms / 1000)
        self._tell(event, f"run_{status}")

    def _end(self, run: str, at: float) -> None:
        self._analyst.tell(Faults((replace(self._faults.pop(run), end=at),)), start=False)

    def _end_unseen(self) -> None:
        """There was no event for the end of a run if this peer got a snapshot instead of that part of the log."""
        for run in list(self._faults):
            at = self.ended(run)
            if at is not None:
                self._end(run, at)
                self._health.forget(run)

    def _tell(self, event: Event, kind: str) -> None:
        failed = kind in ("run_failed", "run_revertFailed")
        told = ClusterEvent(kind, event.wall_ms / 1000, event.node or self._node, failed)
        self._analyst.tell(told, start=False)


def _has_traffic(cell: bytes) -> bool:
    """Whether a request has ended in this second, or waits. Raises UsageError."""
    found = totals(cell)
    return found.requests > 0 or found.waiting.oldest > 0
