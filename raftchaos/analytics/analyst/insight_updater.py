"""Updates the analyst's insights in the background, so that fitting models delays neither recording nor queries.

A host is *calm* if it has had no traffic for an hour and no recent fault, and every metric with enough readings has a
model. Its models are then fitted hourly, or sooner if readings leave them, and the analyst can pause in between.

A young model lasts twice as long as its history, so a new peer on a calm host fits after 5, 15 and 45 minutes.
"""

import math
import time
from collections import Counter
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.analyses import MIN_FORECAST_READINGS
from raftchaos.analytics.analyst.protocol import HOST_READING_INTERVAL_SECONDS
from raftchaos.analytics.analyst.statistics_process import FitRequest
from raftchaos.analytics.history import History
from raftchaos.analytics.insights.cached_insight import (
    LATEST_SECONDS,
    CachedInsight,
    has_left_forecast,
    is_filling,
    needs_assessment,
    seconds_valid,
)
from raftchaos.analytics.insights.caching import cache_insight, expected_values, recent_readings
from raftchaos.analytics.insights.metric_model import LIFETIME_PER_HISTORY, MAX_LIFETIME_SECONDS, MetricModel
from raftchaos.analytics.insights.recorded import RecordedInsights
from raftchaos.analytics.insights.tracker import Fit, InsightTracker
from raftchaos.analytics.results.analyst_report import LatestComponents
from raftchaos.analytics.results.views import NoInsightReason
from raftchaos.common.errors import AnalystUnavailable, RaftchaosError, UsageError

UPDATE_INTERVAL_SECONDS: Final = 300.0
"""The recorded metrics are fitted this often unless the host is calm. That costs up to one percent of a core."""
MIN_UPDATE_INTERVAL_SECONDS: Final = 120.0
"""The models are fitted after this time already if readings have left a forecast."""
REFRESH_INTERVAL_SECONDS: Final = 30.0
"""The insights are renewed with the latest readings this often, also while models are being fitted."""
PROMPT_REFRESH_INTERVAL_SECONDS: Final = 10.0
"""They are renewed this often while a breach may be about to begin or end, or a resource is filling."""
_EARLY_REFIT_SECONDS: Final = 600.0
"""A calm host's model that its readings have left is replaced at this age.

The readings are assessed at once. The fit can wait, since the assessment follows the current regime meanwhile.
"""
_CPU_REFIT_SECONDS: Final = 1800.0  # CPU usage leaves its forecast with every job.
_REFRESH_SECONDS_PER_TICK: Final = 0.5  # The series that are left wait for the next tick.
_ROUND_GRACE_SECONDS: Final = 60.0
"""The objectives wait this much longer for a round of the recorded metrics, which saves a start of statsmodels."""
_PROCESS_RETRY_SECONDS: Final = 30.0  # After the process has failed, it is not started again for each waiting series.
_TRAFFIC_PAUSE_SECONDS: Final = 3600
_RETRY_SECONDS: Final = 300.0  # A file system that does not answer is looked at again after this time.


def is_fit_due(seconds_since_fit: float, *, is_outdated: bool) -> bool:
    """Return whether to refit on a host that is not calm. `is_outdated` says whether a metric is outdated."""
    return seconds_since_fit >= (MIN_UPDATE_INTERVAL_SECONDS if is_outdated else UPDATE_INTERVAL_SECONDS)


def _fit_interval(model: MetricModel, cached: CachedInsight, now: float) -> float:
    """Return the age in seconds at which a model of a calm host is replaced, given its latest readings."""
    lifetime = min(MAX_LIFETIME_SECONDS, LIFETIME_PER_HISTORY * model.history_seconds)
    if not (has_left_forecast(cached, expected_values(model), now) or is_filling(cached, now)):
        return lifetime
    if cached.insight.resource == "cpu":
        return min(lifetime, _CPU_REFIT_SECONDS)
    return min(model.history_seconds, _EARLY_REFIT_SECONDS)


class InsightUpdater:
    """Keeps the insights of a tracker current, and is their source of requests for a `ModelFitter`."""

    def __init__(self, tracker: InsightTracker, recorded: RecordedInsights) -> None:
        self._tracker = tracker
        self._recorded = recorded
        self._now = -math.inf
        self._paused_until = -math.inf
        self._objective_round_at = -math.inf
        self._round_results: list[MetricModel | RaftchaosError] | None = None  # None between the recording's rounds.
        self._requested_at = -math.inf
        self._started_at = -math.inf  # When the last round that fitted a recorded metric was requested.
        self._checked_at = -math.inf
        self._refreshed_at = -math.inf
        self._calm_fit_interval: float | None = None  # None unless the host is calm.
        self._idle_until = -math.inf
        self._has_new_models = False
        self._is_filling = False
        self.cached_insights: tuple[CachedInsight, ...] = ()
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

    def tick(self, now: float, *, is_fitter_running: bool = False) -> None:
        """Refresh the insights and begin rounds of fits, each when due. `now` is in seconds on a monotonic clock."""
        self._now = now
        if now - self._checked_at >= PROMPT_REFRESH_INTERVAL_SECONDS:
            self._checked_at = now
            is_due = self._is_filling or now - self._refreshed_at >= REFRESH_INTERVAL_SECONDS
            if is_due or self._recorded.may_change_suddenly():
                self._refresh_recording(now)
        deadline = time.monotonic() + _REFRESH_SECONDS_PER_TICK
        for series in self._tracker.waiting_for_refresh():
            self._tracker.refresh(series)
            if time.monotonic() > deadline:
                break
        interval = MIN_UPDATE_INTERVAL_SECONDS if is_fitter_running else UPDATE_INTERVAL_SECONDS + _ROUND_GRACE_SECONDS
        if now - self._objective_round_at >= interval:
            self._objective_round_at = now
            self._tracker.begin_round(self._tracker.objective_series)

    def idle_seconds(self, now: float) -> float:
        """Return how long nothing needs to be fitted or assessed if the readings agree with `cached_insights`."""
        if self._has_new_models:
            self.plan(now)
        return max(0.0, self._idle_until - now) if self._round_results is None else 0.0

    def plan(self, now: float) -> None:
        """Decide from the newest readings whether the host is calm, and when the insights need work again."""
        self._has_new_models = False
        self._calm_fit_interval = None
        self._idle_until = now
        self._is_filling = False
        self.cached_insights = ()
        history = self._recorded.history()
        if not self._may_be_calm(history):
            return
        present = history.recording.present
        cached_insights = []
        interval = MAX_LIFETIME_SECONDS
        for series, _ in self._recorded.listed:
            result = series.result
            if series.model is None or result is None:
                return  # This is a warning from before a restart.
            cached = cache_insight(result, series.model, history)
            cached_insights.append(replace(cached, is_reported=series.missing is None))
            interval = min(interval, _fit_interval(series.model, cached, present))
        self._is_filling = any(is_filling(cached, present) for cached in cached_insights)
        self._calm_fit_interval = interval
        self.cached_insights = tuple(cached_insights)
        if any(needs_assessment(cached, present) for cached in cached_insights):
            return
        waits = [
            self._started_at + interval - now if cached_insights else interval,
            *(seconds_valid(cached.insight, present) for cached in cached_insights),
            *(self._seconds_until_modeled(metric, history) for metric in history.recording.resources()),
        ]
        self._idle_until = now + min(seconds for seconds in waits if seconds is not None)

    def next_request(self) -> FitRequest | None:
        """Return the most urgent fit, if any."""
        fit = None if self._now < self._paused_until else self._tracker.next_fit()
        if fit is not None and fit.series.objective is None:
            self._started_at = self._requested_at
            self._round_results = self._round_results or []
        if self._round_results is not None and not any(series.is_fit_due for series in self._tracker.recorded_series):
            self._end_round(self._round_results)
        return None if fit is None else FitRequest(fit.subject, partial(self._finish_fit, fit))

    def _refresh_recording(self, now: float) -> None:
        self._refreshed_at = now
        self._recorded.refresh()
        self.plan(now)
        if self._round_results is None and self._is_fit_due(now):
            self._recorded.begin_round()
            self._requested_at = now
            self._round_results = []
        self.components = self._recorded.latest_components()

    def _may_be_calm(self, history: History) -> bool:
        """Return whether there is no traffic and no recent fault, and no model is awaited."""
        present = history.recording.present
        reasons = self._recorded.missing.values()
        lacks_model = NoInsightReason.MODEL_PENDING in reasons or NoInsightReason.MODEL_FAILED in reasons
        if self.is_stuck or self.is_restoring or lacks_model:
            return False
        if any(end > present - LATEST_SECONDS for _, end in history.excluded):
            return False
        requests = history.recording.series("requests", max(0.0, present - _TRAFFIC_PAUSE_SECONDS), present)
        return not requests.readings.any()

    def _is_fit_due(self, now: float) -> bool:
        if self._calm_fit_interval is not None:
            return now - self._started_at >= self._calm_fit_interval
        is_outdated = self.is_stuck or any(series.is_outdated for series in self._tracker.recorded_series)
        return is_fit_due(now - self._started_at, is_outdated=is_outdated)

    def _seconds_until_modeled(self, metric: str, history: History) -> float | None:
        """Return when a resource without an insight may have the readings for one, or None if it does not wait."""
        reason = self._recorded.missing.get(metric)
        if reason is NoInsightReason.TOO_FEW_READINGS:
            count = len(recent_readings(history, metric))
            return min(_RETRY_SECONDS, (MIN_FORECAST_READINGS - count) * HOST_READING_INTERVAL_SECONDS)
        return None if reason in (None, NoInsightReason.HISTORY_CUT) else _RETRY_SECONDS

    def _finish_fit(self, fit: Fit, result: MetricModel | RaftchaosError) -> None:
        self._tracker.finish_fit(fit, result)
        if isinstance(result, AnalystUnavailable):
            self._paused_until = self._now + _PROCESS_RETRY_SECONDS
        if fit.series.objective is None and self._round_results is not None:
            self._round_results.append(result)
            if isinstance(result, AnalystUnavailable):
                self._end_round(self._round_results)

    def _end_round(self, results: list[MetricModel | RaftchaosError]) -> None:
        """Account for the fits of the recorded metrics, once none is waiting or their process has failed."""
        self._round_results = None
        self.is_restoring = False
        self._has_new_models = True
        if not results:
            return
        has_fit_ended = any(isinstance(result, MetricModel | UsageError) for result in results)
        self.is_stuck = isinstance(results[-1], AnalystUnavailable) or not has_fit_ended
        self._recorded.end_round()
        self.components = self._recorded.latest_components()
        self.insight_count += len(self._recorded.current)
        self.failure_counts.update(map(str, self._recorded.missing.values()))
