"""Paces the work on the objectives' series, so that hundreds of them delay neither recording nor queries."""

from __future__ import annotations

import logging
import math
from functools import partial
from typing import Final

from raftchaos.analytics.analyst.insight_updater import MIN_UPDATE_INTERVAL_SECONDS, UPDATE_INTERVAL_SECONDS
from raftchaos.analytics.analyst.protocol import ObjectiveReport
from raftchaos.analytics.analyst.statistics_process import FitRequest
from raftchaos.analytics.insights.metric_model import MetricModel
from raftchaos.analytics.objectives.tracker import Fit, ObjectiveTracker
from raftchaos.common.errors import AnalystUnavailable, RaftchaosError
from raftchaos.common.system.clock import Clock

log = logging.getLogger("raftchaos.analytics")

_REFRESH_SECONDS_PER_TICK: Final = 0.5  # The series that are left wait for the next tick.
_MAX_ROUND_INTERVAL_SECONDS: Final = UPDATE_INTERVAL_SECONDS + 60.0
"""A round of refits normally joins the update of the recorded metrics, which saves a start of statsmodels."""
_RETRY_SECONDS: Final = 30.0  # After the process has failed, it is not started again for each waiting series.


class ObjectiveUpdater:
    """Keeps the results of a tracker current, and is its source of requests for a `ModelFitter`."""

    def __init__(self, tracker: ObjectiveTracker, clock: Clock) -> None:
        self._tracker = tracker
        self._clock = clock
        self._round_started_at = clock.boot()
        self._paused_until = -math.inf

    def tick(self, *, is_fitter_running: bool) -> None:
        """Assess the series that have changed, and begin a round of refits when due. Call this every second."""
        started_at = self._clock.boot()
        self._tracker.queue_stale_series(self._clock.wall())
        while self._tracker.refresh_next(self._clock.wall()):
            if self._clock.boot() - started_at > _REFRESH_SECONDS_PER_TICK:
                break
        interval = MIN_UPDATE_INTERVAL_SECONDS if is_fitter_running else _MAX_ROUND_INTERVAL_SECONDS
        if started_at - self._round_started_at >= interval:
            self._round_started_at = started_at
            self._tracker.queue_refits(self._clock.wall())

    def next_request(self) -> FitRequest | None:
        """Return the most urgent fit, if any."""
        if self._clock.boot() < self._paused_until:
            return None
        fit = self._tracker.next_fit(self._clock.wall())
        return None if fit is None else FitRequest(fit.subject, partial(self._store, fit))

    def take_reports(self) -> list[ObjectiveReport]:
        """Return a report for each objective that has changed since the last call."""
        objectives = self._tracker.objectives
        names = sorted(self._tracker.changed)
        self._tracker.changed.clear()
        return [ObjectiveReport(name, objectives[name].analysis() if name in objectives else None) for name in names]

    def _store(self, fit: Fit, result: MetricModel | RaftchaosError) -> None:
        if isinstance(result, RaftchaosError):
            log.warning("could not forecast %s: %s", fit.subject.metric, result)
        if isinstance(result, AnalystUnavailable):
            self._paused_until = self._clock.boot() + _RETRY_SECONDS
        self._tracker.finish_fit(fit, result, self._clock.wall())
