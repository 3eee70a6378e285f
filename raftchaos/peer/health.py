"""Computes this node's health score in the main process, for the leader, the API and the metrics."""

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

_REVERTS_RECENT: Final = 3600.0  # Older reverts do not affect the score.

LOGGER = logging.getLogger(__name__)
_ENDED = frozenset(map(str, ENDED))


class NodeHealth:
    """A health score that combines proxy traffic, machine load, and the success of recent reverts.

    The inputs are aggregated in *spans* of `limits.HEALTH_SPAN` seconds. Two of them come from the analyst's latest
    report: the baseline latency, which stays valid without the analyst, and the severity of the worst anomaly that no
    fault explains, which is then unknown.
    """

    def __init__(
        self, node: str, folder: Path, *, clock: Clock, analyst: AnalystProcess, reverting: Callable[[], Sequence[str]]
    ) -> None:
        """Create the score. `reverting` returns the IDs of the runs whose revert has failed and is being retried."""
        self._node = node
        self._clock = clock
        self._analyst = analyst
        self._reverting = reverting
        self._machine = Machine(folder)
        self._fullness = math.nan
        self._usual = math.nan
        self._spans = HealthSpans(node)
        self._due = clock.boot() + limits.HEALTH_SPAN
        self._on: set[str] = set()
        self._faulty = False  # Whether any run was active during the current span.
        self._late: set[str] = set()  # The active runs whose revert has failed at least once.
        # The end time of each, and whether it had trouble.
        self._reverts: deque[tuple[float, bool]] = deque()

    @property
    def reading(self) -> HealthReading:
        """The latest health sample for the leader."""
        return self._spans.reading

    def score(self, *, unexplained: bool = False) -> HealthScore | None:
        """Return the score of the last minute, or None without data. `unexplained` excludes spans with faults."""
        spans = self._spans.unexplained() if unexplained else self._spans
        return spans.score(self._usual, self._others())

    def forget(self, run: str) -> None:
        """Forget a run that has ended with an unknown outcome."""
        self._on.discard(run)
        self._late.discard(run)

    def take(self, bucket: bytes) -> None:
        """Record one second of proxy traffic. Raises `UsageError` if the bucket is invalid."""
        self._spans.add(totals(bucket))

    def look(self) -> None:
        """Close the current span if it is over. Call this about once per second."""
        now = self._clock.boot()
        self._late |= set(self._reverting()) & self._on
        if now < self._due:
            return
        self._due = now + limits.HEALTH_SPAN
        self._fullness = self._read()
        baseline_latency = self._analyst.report.usual
        self._usual = self._usual if math.isnan(baseline_latency) else baseline_latency
        while self._reverts and now - self._reverts[0][0] > _REVERTS_RECENT:
            self._reverts.popleft()
        self._spans.close(self._usual, self._others(), fault_active=self._faulty)
        self._faulty = bool(self._on)

    def on_event(self, event: Event) -> None:
        """Track the runs of this node, and ignore all other events."""
        if event.type is not EventType.RUN_STATUS or event.node != self._node:
            return
        status = str(event.data["to"])
        if status == RunStatus.ACTIVE:
            self._on.add(event.run)
            self._faulty = True
        elif status in _ENDED and event.run in self._on:
            self._on.discard(event.run)
            had_trouble = status == RunStatus.REVERT_FAILED or event.run in self._late
            self._late.discard(event.run)
            self._reverts.append((self._clock.boot(), had_trouble))

    def _read(self) -> float:
        """Return the highest of CPU, memory and disk utilization, from 0 to 1, or NaN if it cannot be read."""
        try:
            utilization = self._machine.read()
        except OSError as error:
            LOGGER.warning("cannot read the machine's load: %s", error)
            return math.nan
        return max(utilization[name] for name in ("cpu_percent", "memory_percent", "disk_percent")) / 100

    def _others(self) -> dict[str, float]:
        troubled = sum(1 for _, had_trouble in self._reverts if had_trouble) + len(self._late)
        reverts = len(self._reverts) + len(self._late)
        return {
            "saturation": self._fullness,
            "anomalies": self._analyst.report.unexpected,
            "revert": troubled / reverts if reverts else math.nan,
        }
