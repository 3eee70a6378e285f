"""The health of this node, which main computes alone: for its leader, its API and its metrics."""

from __future__ import annotations

import logging
import math
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from raftchaos import limits
from raftchaos.analytics.analyst.process import AnalystProcess
from raftchaos.analytics.recording.readings import Machine
from raftchaos.clock import Clock
from raftchaos.core.measures.cells import totals
from raftchaos.core.measures.health_spans import HealthReading, HealthSpans
from raftchaos.model.api.analytics import HealthScore
from raftchaos.model.events import Event, EventType
from raftchaos.model.runs import ENDED, RunStatus

_REVERTS_RECENT: Final = 3600.0  # reverts of this long count for a node's health

LOGGER = logging.getLogger(__name__)
_ENDED = frozenset(map(str, ENDED))


class NodeHealth:
    """Combines the traffic of the proxies, the load of the machine, and how the reverting of faults went.

    It uses two numbers of the analyst's last report: the usual latency, which stays valid when the analyst is gone, and
    the severity of the worst anomaly that no fault explains, which is unknown then.
    """

    def __init__(
        self, node: str, folder: Path, *, clock: Clock, analyst: AnalystProcess, reverting: Callable[[], Sequence[str]]
    ) -> None:
        """`reverting` names the runs whose revert has failed so far and is being tried again."""
        self._node, self._clock, self._analyst, self._reverting = node, clock, analyst, reverting
        self._machine = Machine(folder)
        self._fullness = math.nan
        self._usual = math.nan
        self._spans = HealthSpans(node)
        self._due = clock.boot() + limits.HEALTH_SPAN
        self._on: set[str] = set()  # runs of this node that were active
        self._faulty = False  # whether there was one in this span
        self._late: set[str] = set()  # those of them whose revert failed at first
        self._reverts: deque[tuple[float, bool]] = deque()  # when they ended, and whether they went badly

    @property
    def reading(self) -> HealthReading:
        """The reading for the leader."""
        return self._spans.reading

    def score(self, *, unexplained: bool = False) -> HealthScore | None:
        """The health of the last minute, or of that part of it in which no fault was active here; None if nothing is
        known."""
        spans = self._spans.unexplained() if unexplained else self._spans
        return spans.score(self._usual, self._others())

    def forget(self, run: str) -> None:
        """A run has ended, and nobody knows how."""
        self._on.discard(run)
        self._late.discard(run)

    def take(self, cell: bytes) -> None:
        """One second of the proxies' traffic. Raises UsageError if this is no cell."""
        self._spans.add(totals(cell))

    def look(self) -> None:
        """To be called every second or so: closes a span that is over."""
        now = self._clock.boot()
        self._late |= set(self._reverting()) & self._on
        if now < self._due:
            return
        self._due = now + limits.HEALTH_SPAN
        self._fullness = self._read()
        usual = self._analyst.report.usual
        self._usual = self._usual if math.isnan(usual) else usual
        while self._reverts and now - self._reverts[0][0] > _REVERTS_RECENT:
            self._reverts.popleft()
        self._spans.close(self._usual, self._others(), fault_active=self._faulty)
        self._faulty = bool(self._on)

    def on_event(self, event: Event) -> None:
        """An event in the cluster; only those of this node's runs count here."""
        if event.type is not EventType.RUN_STATUS or event.node != self._node:
            return
        status = str(event.data["to"])
        if status == RunStatus.ACTIVE:
            self._on.add(event.run)
            self._faulty = True
        elif status in _ENDED and event.run in self._on:
            self._on.discard(event.run)
            bad = status == RunStatus.REVERT_FAILED or event.run in self._late
            self._late.discard(event.run)
            self._reverts.append((self._clock.boot(), bad))

    def _read(self) -> float:
        """The highest use of processor, memory and disk, 0 to 1; NaN if there is no file descriptor left to read it."""
        try:
            readings = self._machine.read()
        except OSError as error:
            LOGGER.warning("cannot read the machine's load: %s", error)
            return math.nan
        return max(readings[name] for name in ("cpu_percent", "memory_percent", "disk_percent")) / 100

    def _others(self) -> dict[str, float]:
        bad = sum(1 for _, bad in self._reverts if bad) + len(self._late)
        reverts = len(self._reverts) + len(self._late)
        return {
            "saturation": self._fullness,
            "anomalies": self._analyst.report.unexpected,
            "revert": bad / reverts if reverts else math.nan,
        }
