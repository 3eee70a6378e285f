"""Updates the analyst's insights in the background, so that fitting models delays neither recording nor queries.

A host is *calm* if it has had no traffic for an hour and no recent fault, and every metric with enough readings has a
model. Its models are then fitted hourly, or sooner if readings leave them, and the analyst can pause in between.
"""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Mapping
from typing import Final

from raftchaos.analytics.analyses import MIN_FORECAST_READINGS
from raftchaos.analytics.analyst.protocol import HOST_READING_INTERVAL_SECONDS
from raftchaos.analytics.analyst.statistics_process import FitRequest
from raftchaos.analytics.history import History
from raftchaos.analytics.insights.expectation import (
    LATEST_SECONDS,
    Expectation,
    has_left_forecast,
    is_about_to_be_full,
    is_filling,
    needs_assessment,
    seconds_valid,
)
from raftchaos.analytics.insights.metric_model import LIFETIME_PER_HISTORY, MAX_LIFETIME_SECONDS, MetricModel, Subject
from raftchaos.analytics.insights.model_expectation import expectation_of, expected_values, recent_readings
from raftchaos.analytics.insights.tracker import InsightTracker
from raftchaos.analytics.recording.recovery import AffectedPeriods
from raftchaos.analytics.results.analyst_report import LatestComponents
from raftchaos.analytics.results.views import NoInsightReason
from raftchaos.common.errors import AnalystUnavailable, RaftchaosError, UsageError

log = logging.getLogger("raftchaos.analytics")

UPDATE_INTERVAL_SECONDS: Final = 300.0
"""The models are fitted this often unless the host is calm. That costs up to one percent of a core."""
MIN_UPDATE_INTERVAL_SECONDS: Final = 120.0
"""The models are fitted after this time already if readings have left a forecast."""
REFRESH_INTERVAL_SECONDS: Final = 30.0
"""The insights are renewed with the latest readings this often, also while models are being fitted."""
PROMPT_REFRESH_INTERVAL_SECONDS: Final = 10.0
"""They are renewed this often while a breach may be about to begin or end, or a resource is filling."""
_EARLY_REFIT_SECONDS: Final = 600.0
"""A calm host's model that its readings have left is replaced at this age."""
_URGENT_REFIT_SECONDS: Final = 20.0
"""A rise counts as a regime only after three minutes. If a disk fills sooner, only a new model can announce that."""
_CPU_REFIT_SECONDS: Final = 1800.0  # CPU usage leaves its forecast with every job.
_TRAFFIC_PAUSE_SECONDS: Final = 3600
_RETRY_SECONDS: Final = 300.0  # A file system that does not answer is looked at again after this time.


def is_fit_due(seconds_since_fit: float, *, is_outdated: bool) -> bool:
    """Return whether to refit on a host that is not calm. `is_outdated` says whether a metric is outdated."""
    return seconds_since_fit >= (MIN_UPDATE_INTERVAL_SECONDS if is_outdated else UPDATE_INTERVAL_SECONDS)


def _fit_interval(model: MetricModel, expectation: Expectation, now: float) -> float:
    """Return the age in seconds at which a model of a calm host is replaced, given its latest readings."""
    if is_about_to_be_full(expectation, now):
        return _URGENT_REFIT_SECONDS
    lifetime = min(MAX_LIFETIME_SECONDS, LIFETIME_PER_HISTORY * model.history_seconds)
    if not (has_left_forecast(expectation, expected_values(model), now) or is_filling(expectation, now)):
        return lifetime
    if expectation.insight.resource == "cpu":
        return min(lifetime, _CPU_REFIT_SECONDS)
    return min(model.history_seconds, _EARLY_REFIT_SECONDS)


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
        self._calm_fit_interval: float | None = None  # None unless the host is calm.
        self._idle_until = -math.inf
        self._has_new_models = False
        self._is_filling = False
        self.expectations: tuple[Expectation, ...] = ()
        """What each current insight expects of the next readings. This is known only while the host is calm."""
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
            is_due = self._is_filling or now - self._refreshed_at >= REFRESH_INTERVAL_SECONDS
            if not (is_due or self._tracker.may_change_suddenly(history)):
                return
            self._refreshed_at = now
            self._tracker.check_due(history)
            self._tracker.refresh(history)
            self.plan(now)
            if not self._unfitted and self._is_fit_due(now):
                self._start(history, now)
                self.plan(now)
            self.components = self._tracker.latest_components(history.recording)

    def idle_seconds(self, now: float) -> float:
        """Return how long nothing needs to be fitted or assessed if the readings agree with `expectations`."""
        if self._has_new_models:
            self.plan(now)
        return 0.0 if self._unfitted else max(0.0, self._idle_until - now)

    def plan(self, now: float) -> None:
        """Decide from the newest readings whether the host is calm, and when the insights need work again."""
        self._has_new_models = False
        self._calm_fit_interval = None
        self._idle_until = now
        self._is_filling = False
        self.expectations = ()
        history = History.without_faults(self._affected_periods)
        if not self._may_be_calm(history):
            return
        present = history.recording.present
        models = self._tracker.models
        expectations = [expectation_of(insight, models[insight.metric], history) for insight in self._tracker.current]
        self._is_filling = any(is_filling(expectation, present) for expectation in expectations)
        intervals = (
            _fit_interval(models[expectation.insight.metric], expectation, present) for expectation in expectations
        )
        interval = min(intervals, default=MAX_LIFETIME_SECONDS)
        self._calm_fit_interval = interval
        self.expectations = tuple(expectations)
        if any(needs_assessment(expectation, present) for expectation in expectations):
            return
        waits = [
            self._started_at + interval - now if expectations else interval,
            *(seconds_valid(insight, present) for insight in self._tracker.current),
            *(self._seconds_until_modeled(metric, history) for metric in history.recording.resources()),
        ]
        self._idle_until = now + min(seconds for seconds in waits if seconds is not None)

    def next_request(self) -> FitRequest | None:
        """Return the next fit of the running update, if any."""
        return FitRequest(self._unfitted[0], self._finish_fit) if self._unfitted else None

    def _may_be_calm(self, history: History) -> bool:
        """Return whether there is no traffic and no recent fault, and no model is awaited."""
        present = history.recording.present
        tracker = self._tracker
        lacks_model = {NoInsightReason.MODEL_PENDING, NoInsightReason.MODEL_FAILED} & set(tracker.missing.values())
        if self.is_stuck or self.is_restoring or lacks_model:
            return False
        if any(insight.metric not in tracker.models for insight in tracker.current):
            return False  # This is a warning from before a restart.
        if any(end > present - LATEST_SECONDS for _, end in history.excluded):
            return False
        requests = history.recording.series("requests", max(0.0, present - _TRAFFIC_PAUSE_SECONDS), present)
        return not requests.readings.any()

    def _is_fit_due(self, now: float) -> bool:
        if self._calm_fit_interval is not None:
            return now - self._started_at >= self._calm_fit_interval
        is_outdated = self.is_stuck or bool(self._tracker.outdated_metrics)
        return is_fit_due(now - self._started_at, is_outdated=is_outdated)

    def _seconds_until_modeled(self, metric: str, history: History) -> float | None:
        """Return when a resource without an insight may have the readings for one, or None if it does not wait."""
        reason = self._tracker.missing.get(metric)
        if reason is NoInsightReason.TOO_FEW_READINGS:
            count = len(recent_readings(history, metric))
            return min(_RETRY_SECONDS, (MIN_FORECAST_READINGS - count) * HOST_READING_INTERVAL_SECONDS)
        return None if reason is None else _RETRY_SECONDS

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
        self._has_new_models = True
        has_process_failed = any(isinstance(result, AnalystUnavailable) for result in results.values())
        has_fit_ended = any(isinstance(result, MetricModel | UsageError) for result in results.values())
        self.is_stuck = has_process_failed or not has_fit_ended
        history = History.without_faults(self._affected_periods)
        self._tracker.update(results, history)
        self.components = self._tracker.latest_components(history.recording)
        self.insight_count += len(self._tracker.current)
        self.failure_counts.update(map(str, self._tracker.missing.values()))
