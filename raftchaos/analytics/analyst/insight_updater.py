"""Updates the analyst's insights in the background, so that fitting models delays neither recording nor queries."""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Mapping
from typing import Final

from raftchaos.analytics.analyst.statistics_process import FitRequest
from raftchaos.analytics.history import History
from raftchaos.analytics.insights.metric_model import MetricModel, Subject
from raftchaos.analytics.insights.tracker import InsightTracker
from raftchaos.analytics.recording.recovery import AffectedPeriods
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


class InsightUpdater:
    """Keeps the insights of a tracker current, and is their source of requests for a `ModelFitter`."""

    def __init__(self, tracker: InsightTracker, affected_periods: AffectedPeriods) -> None:
        self._tracker = tracker
        self._affected_periods = affected_periods
        # What the running update has yet to fit, and its results so far.
        self._unfitted: list[Subject] = []
        self._results: dict[str, MetricModel | RaftchaosError] = {}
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
        """Refresh the insights and start an update, each when due. `now` is in seconds on a monotonic clock."""
        if now - self._checked_at >= PROMPT_REFRESH_INTERVAL_SECONDS:
            self._checked_at = now
            history = History.without_faults(self._affected_periods)
            if now - self._refreshed_at < REFRESH_INTERVAL_SECONDS and not self._tracker.may_change_suddenly(history):
                return
            self._refreshed_at = now
            self._tracker.check_due(history)
            self._tracker.refresh(history)
            is_outdated = self.is_stuck or bool(self._tracker.outdated_metrics)
            if not self._unfitted and is_fit_due(now - self._started_at, is_outdated=is_outdated):
                self._start(history, now)
            self.components = self._tracker.latest_components(history.recording)

    def next_request(self) -> FitRequest | None:
        """Return the next fit of the running update, if any."""
        return FitRequest(self._unfitted[0], self._finish_fit) if self._unfitted else None

    def _start(self, history: History, now: float) -> None:
        subjects = self._tracker.subjects(history)
        if not subjects:
            self._tracker.update({}, history)
            self.is_restoring = False
            return
        self._started_at = now
        self._unfitted = subjects
        self._results = {}

    def _finish_fit(self, result: MetricModel | RaftchaosError) -> None:
        self._results[self._unfitted.pop(0).metric] = result
        if isinstance(result, AnalystUnavailable):
            self._results |= {subject.metric: result for subject in self._unfitted}
            self._unfitted = []
        if not self._unfitted:
            self._store(self._results)

    def _store(self, results: Mapping[str, MetricModel | RaftchaosError]) -> None:
        for metric, result in results.items():
            if isinstance(result, RaftchaosError):
                log.warning("could not forecast %s: %s", metric, result)
        self.is_restoring = False
        has_process_failed = any(isinstance(result, AnalystUnavailable) for result in results.values())
        has_fit_ended = any(isinstance(result, MetricModel | UsageError) for result in results.values())
        self.is_stuck = has_process_failed or not has_fit_ended
        history = History.without_faults(self._affected_periods)
        self._tracker.update(results, history)
        self.components = self._tracker.latest_components(history.recording)
        self.insight_count += len(self._tracker.current)
        self.failure_counts.update(map(str, self._tracker.missing.values()))
