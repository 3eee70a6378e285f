"""Updates the analyst's insights in the background, so that fitting models delays neither recording nor queries."""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Mapping
from typing import Final, NamedTuple

from raftchaos.analytics.analyst.statistics_process import StatisticsProcess
from raftchaos.analytics.engine import AdvancedAnalyticsEngine
from raftchaos.analytics.history import History
from raftchaos.analytics.insights.models import MetricModel, fit_all
from raftchaos.analytics.results.analyst_report import LatestComponents
from raftchaos.common.errors import AnalystUnavailable, RaftchaosError, UsageError

log = logging.getLogger("raftchaos.analytics")

UPDATE_INTERVAL_SECONDS: Final = 300.0
"""Fitting the models takes a few seconds of CPU time, so this interval costs about one percent of a core."""
MIN_UPDATE_INTERVAL_SECONDS: Final = 120.0
"""The models are fitted after this time already if readings have left a forecast."""
REFRESH_INTERVAL_SECONDS: Final = 30.0
"""The insights are renewed with the latest readings this often, also while models are being fitted."""
PROMPT_REFRESH_INTERVAL_SECONDS: Final = 10.0
"""They are renewed this often while a breach may be about to begin or end."""


def is_fit_due(seconds_since_fit: float, *, is_outdated: bool) -> bool:
    """Return whether to fit the models again. `is_outdated` says whether `InsightTracker` has outdated metrics."""
    return seconds_since_fit >= (MIN_UPDATE_INTERVAL_SECONDS if is_outdated else UPDATE_INTERVAL_SECONDS)


class _Update(NamedTuple):
    process: StatisticsProcess
    metrics: list[str]


class InsightUpdater:
    """Keeps the insights of an engine current, and runs each update of their models in a process of its own."""

    def __init__(self, engine: AdvancedAnalyticsEngine) -> None:
        self._engine = engine
        self._tracker = engine.insight_tracker
        self._running: _Update | None = None
        self._started_at = -math.inf
        self._checked_at = -math.inf
        self._refreshed_at = -math.inf
        self.is_restoring = True
        """Whether the models of the recording from before this process are still missing."""
        self.is_stuck = False
        """Whether the last update got stuck or failed as a whole, for a reason other than its data."""
        self.components: dict[str, LatestComponents] = {}
        """The components of each metric's latest reading, renewed often enough to show a season of minutes."""
        self.insight_count = 0
        """The number of insights made so far."""
        self.failure_counts: Counter[str] = Counter()
        """How often an update left a metric without an insight, by `NoInsightReason`."""

    def tick(self, now: float) -> None:
        """Collect or start an update, and refresh the insights when due. `now` is in seconds on a monotonic clock."""
        running = self._running
        if running is not None and (running.process.is_done or running.process.is_stuck(now)):
            self._finish(running)
        elif now - self._checked_at >= PROMPT_REFRESH_INTERVAL_SECONDS:
            self._checked_at = now
            history = self._engine.history()
            if now - self._refreshed_at < REFRESH_INTERVAL_SECONDS and not self._tracker.may_change_suddenly(history):
                return
            self._refreshed_at = now
            self._tracker.check_due(history)
            self._tracker.refresh(history)
            is_outdated = self.is_stuck or bool(self._tracker.outdated_metrics)
            if running is None and is_fit_due(now - self._started_at, is_outdated=is_outdated):
                self._start(history, now)
            self.components = self._tracker.latest_components(self._engine.analytics)

    def close(self) -> None:
        """Abandon the running update, if any."""
        running = self._running
        self._running = None
        if running is not None:
            running.process.close()

    def _start(self, history: History, now: float) -> None:
        subjects = self._tracker.subjects(history)
        if not subjects:
            self._tracker.update({}, history)
            self.is_restoring = False
            return
        self._started_at = now
        metrics = [subject.metric for subject in subjects]
        try:
            self._running = _Update(StatisticsProcess(), metrics)
            self._running.process.submit(fit_all, subjects)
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

    def _store(self, results: Mapping[str, MetricModel | RaftchaosError]) -> None:
        for metric, result in results.items():
            if isinstance(result, RaftchaosError):
                log.warning("could not forecast %s: %s", metric, result)
        self.is_restoring = False
        self.is_stuck = not any(isinstance(result, MetricModel | UsageError) for result in results.values())
        self._tracker.update(results, self._engine.history())
        self.components = self._tracker.latest_components(self._engine.analytics)
        self.insight_count += len(self._tracker.current)
        self.failure_counts.update(map(str, self._tracker.missing.values()))
