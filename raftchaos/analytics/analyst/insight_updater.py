"""Updates the analyst's insights in the background, so that fitting models delays neither recording nor queries."""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Mapping
from typing import Final, NamedTuple

from raftchaos.analytics.analyst.statistics_process import StatisticsProcess
from raftchaos.analytics.engine import AdvancedAnalyticsEngine
from raftchaos.analytics.insights.assessment import Assessment, assess_all
from raftchaos.core.ports.analyst_report import LatestComponents
from raftchaos.errors import AnalystUnavailable, RaftchaosError

log = logging.getLogger("raftchaos.analytics")

UPDATE_INTERVAL_SECONDS: Final = 300.0
"""An update takes a few seconds of CPU time, so this interval costs about one percent of a core."""
MIN_UPDATE_INTERVAL_SECONDS: Final = 120.0
"""Insights that new readings contradict are updated after this time already."""
_CHECK_INTERVAL_SECONDS: Final = 30.0
_UPDATE_TIMEOUT_SECONDS: Final = 600.0  # On a busy host, the analyst gets only a tenth of a core.


class _Update(NamedTuple):
    process: StatisticsProcess
    metrics: list[str]


class InsightUpdater:
    """Decides when to update the insights of an engine, and runs each update in a process of its own."""

    def __init__(self, engine: AdvancedAnalyticsEngine) -> None:
        self._engine = engine
        self._tracker = engine.insight_tracker
        self._running: _Update | None = None
        self._started_at = -math.inf
        self._checked_at = -math.inf
        self.components: dict[str, LatestComponents] = {}
        """The components of each metric's latest reading, renewed often enough to show a season of minutes."""
        self.insight_count = 0
        """The number of insights made so far."""
        self.failure_counts: Counter[str] = Counter()
        """How often an update left a metric without an insight, by `NoInsightReason`."""

    def tick(self, now: float) -> None:
        """Collect a finished update, or start one if it is time. `now` is in seconds on a monotonic clock."""
        if self._running is not None:
            if self._running.process.is_done or now - self._started_at > _UPDATE_TIMEOUT_SECONDS:
                self._finish(self._running)
        elif now - self._checked_at >= _CHECK_INTERVAL_SECONDS:
            self._checked_at = now
            self._start_if_needed(now)
            self.components = self._tracker.latest_components(self._engine.analytics)

    def close(self) -> None:
        """Abandon the running update, if any."""
        running = self._running
        self._running = None
        if running is not None:
            running.process.close()

    def _start_if_needed(self, now: float) -> None:
        history = self._engine.history()
        self._tracker.check_due(history)
        age = now - self._started_at
        if age < MIN_UPDATE_INTERVAL_SECONDS:
            return
        if age < UPDATE_INTERVAL_SECONDS and not self._tracker.is_outdated(history):
            return
        subjects = self._tracker.subjects(history)
        if not subjects:
            self._tracker.update({})
            return
        self._started_at = now
        metrics = [subject.metric for subject in subjects]
        try:
            self._running = _Update(StatisticsProcess(), metrics)
            self._running.process.submit(assess_all, subjects)
        except AnalystUnavailable as error:
            self.close()
            self._store(dict.fromkeys(metrics, error))

    def _finish(self, update: _Update) -> None:
        try:
            results = update.process.result(timeout=0)
        except RaftchaosError as error:
            results = dict.fromkeys(update.metrics, error)
        finally:
            self.close()
        self._store(results)

    def _store(self, results: Mapping[str, Assessment | RaftchaosError]) -> None:
        for metric, result in results.items():
            if isinstance(result, RaftchaosError):
                log.warning("could not forecast %s: %s", metric, result)
        self._tracker.update(results)
        self.components = self._tracker.latest_components(self._engine.analytics)
        self.insight_count += len(self._tracker.current)
        self.failure_counts.update(map(str, self._tracker.missing.values()))
