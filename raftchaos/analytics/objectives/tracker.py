"""Holds the objectives of one peer, and decides which of their series to fit and to assess next.

The work comes in units of one series, so that the caller can answer queries in between. Times are in seconds since the
epoch.
"""

from __future__ import annotations

import bisect
import logging
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.analyst.protocol import HISTORY_STEP, ObjectiveReadings
from raftchaos.analytics.insights.assessment import worst_first
from raftchaos.analytics.insights.metric_model import MetricModel, Subject
from raftchaos.analytics.objectives.readings import FaultPeriods, Readings
from raftchaos.analytics.objectives.tracked_series import MODEL_LIFETIME_SECONDS, TrackedSeries
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.objectives import ObjectiveAnalysis, SeriesAnalysis, series_name
from raftchaos.analytics.results.views import Anomaly, InsightStatus, NoInsightReason
from raftchaos.analytics.spec.objective import Objective
from raftchaos.common import limits
from raftchaos.common.errors import NotFound, RaftchaosError, UsageError

log = logging.getLogger("raftchaos.analytics")

RETIREMENT_SECONDS: Final = 3600.0
"""A series that has been absent for this long, while the query returned others, is no longer reported.

Its pod or host has probably been removed. Its readings are kept, since a ratio is also absent in an idle night.
"""
_REPLACEMENT_SECONDS: Final = 900.0  # A new series may replace one that ends this much earlier or later.
_MIN_RETIRED_SERIES: Final = 20  # An objective keeps as many retired series as it has others, or else this many.
_MAX_KEPT_SERIES: Final = 2 * limits.MAX_OBJECTIVE_SERIES  # Labels may change faster than their series retire.
_REFIT_AGE_SECONDS: Final = 0.75 * MODEL_LIFETIME_SECONDS  # The rest is for the wait for a round, and for the round.
_MAX_EARLY_REFITS: Final = 10  # In one round. This bounds the cost of an outage that moves every series.
_REFRESH_INTERVAL_SECONDS: Final = 300.0  # Without new readings, a refresh still has to end a stale series' incidents.


class TrackedObjective:
    """An objective with its series."""

    def __init__(self, objective: Objective, node: str, faults: Sequence[KnownFault]) -> None:
        self.objective = objective
        self.window_seconds = 0.0
        self.fault_periods = FaultPeriods(faults)
        self.has_history = False
        self._node = node
        self._series: dict[frozenset[tuple[str, str]], TrackedSeries] = {}
        self._retired_early: set[TrackedSeries] = set()

    def redefine(self, objective: Objective) -> None:
        """Keep the readings for an objective with the same source, and discard what depends on its kind and limits."""
        self.objective = objective
        self._series = {
            labels: TrackedSeries(series.metric, objective, self._node, series.readings)
            for labels, series in self._series.items()
        }

    def add(self, message: ObjectiveReadings) -> None:
        """Store readings, and forget the longest retired series if there are too many."""
        for packed in message.series:
            key = frozenset(packed.labels.items())
            readings = self._series[key].readings if key in self._series else Readings()
            readings.add(message.start, message.step, np.frombuffer(packed.values, dtype=np.float64))
            if key not in self._series and math.isfinite(readings.newest_at):
                self._series[key] = TrackedSeries(self._name(packed.labels), self.objective, self._node, readings)
        self.has_history |= message.completes_history
        active_count = len(self._recently_seen_series())
        newest_first = sorted(self._series, key=lambda key: -self._series[key].readings.newest_at)
        kept_count = min(active_count + max(active_count, _MIN_RETIRED_SERIES), _MAX_KEPT_SERIES)
        for key in newest_first[kept_count:]:
            del self._series[key]
        self._retired_early = self._harmlessly_ended_series(message.idle_series)

    def active_series(self) -> list[TrackedSeries]:
        """Return the series that are not retired."""
        return [series for series in self._recently_seen_series() if series not in self._retired_early]

    def _harmlessly_ended_series(self, idle_labels: Iterable[Mapping[str, str]]) -> set[TrackedSeries]:
        """Return the series without a warning whose lack of readings is explained: they are idle, or were replaced."""
        newest_at = max((series.readings.newest_at for series in self._series.values()), default=0.0)
        ended = [
            series for series in self._series.values() if newest_at - series.readings.newest_at > series.readings.step
        ]
        idle = {self._series.get(frozenset(labels.items())) for labels in idle_labels}
        explained = idle | _replaced_series([series for series in ended if series not in idle], self._series.values())
        return {series for series in ended if series in explained and not series.was_last_at_risk()}

    def _recently_seen_series(self) -> list[TrackedSeries]:
        newest_at = max((series.readings.newest_at for series in self._series.values()), default=0.0)
        return [
            series for series in self._series.values() if newest_at - series.readings.newest_at < RETIREMENT_SECONDS
        ]

    def analysis(self) -> ObjectiveAnalysis:
        """Return the results of each series' last refresh."""
        active = self.active_series()
        analyses = [series.analysis or series.unknown(NoInsightReason.MODEL_PENDING) for series in active]
        return ObjectiveAnalysis(
            name=self.objective.name,
            kind=self.objective.kind,
            series=_most_urgent_first(analyses),
            anomalies=tuple(anomaly for series in active for anomaly in series.open_anomalies()),
        )

    def _name(self, labels: Mapping[str, str]) -> str:
        """Return the name of a new series. The label `__name__` is left out unless nothing else tells it apart."""
        name = series_name(self.objective.name, {key: value for key, value in labels.items() if key != "__name__"})
        is_taken = any(series.metric == name for series in self._series.values())
        return series_name(self.objective.name, labels) if is_taken else name


class Fit(NamedTuple):
    """A series whose `subject` is to be fitted."""

    objective: TrackedObjective
    series: TrackedSeries
    subject: Subject


class ObjectiveTracker:
    """The objectives that are assigned to one peer."""

    def __init__(self, node: str) -> None:
        self.changed: set[str] = set()
        """The names of the objectives that have new results, or were removed. The caller clears it."""
        self.objectives: dict[str, TrackedObjective] = {}
        self._node = node
        self._faults: Sequence[KnownFault] = ()
        # Both queues are dictionaries, so that they hold each series at most once.
        self._refresh_queue: dict[TrackedSeries, TrackedObjective] = {}
        self._refit_queue: dict[TrackedSeries, TrackedObjective] = {}
        self._stale_refreshed_at = -math.inf

    # ---- Input

    def set_objectives(self, objectives: Iterable[Objective]) -> None:
        """Replace the objectives. One keeps its readings unless its source has changed."""
        previous = self.objectives
        self.objectives = {}
        for objective in objectives:
            tracked = previous.get(objective.name)
            if tracked is None or tracked.objective.source != objective.source:
                tracked = TrackedObjective(objective, self._node, self._faults)
                self.changed.add(objective.name)
            elif tracked.objective != objective:
                tracked.redefine(objective)
                self._queue_refresh(tracked)
            self.objectives[objective.name] = tracked
        self.changed |= previous.keys() - self.objectives.keys()
        remaining = dict(self._all_series())
        for queue in (self._refresh_queue, self._refit_queue):
            for series in queue.keys() - remaining.keys():
                del queue[series]

    def set_faults(self, faults: Sequence[KnownFault]) -> None:
        """Replace the active and past faults of the cluster."""
        if faults == self._faults:
            return
        self._faults = faults
        for tracked in self.objectives.values():
            tracked.fault_periods = FaultPeriods(faults, tracked.window_seconds)

    def add_readings(self, message: ObjectiveReadings) -> None:
        """Store the result of a query.

        Raises:
            NotFound: The objective is unknown.
            UsageError: The readings do not fit the steps of the history.
        """
        tracked = self.get(message.objective)
        if message.step < 1 or HISTORY_STEP % message.step or message.start % message.step:
            raise UsageError(
                f"found readings every {message.step} s from {message.start}, "
                f"expected a step that divides both their start and {HISTORY_STEP} s"
            )
        if any(len(packed.values) % np.float64().itemsize for packed in message.series):
            raise UsageError(f"found truncated readings of {message.objective}, expected eight bytes for each")
        if message.window_seconds > tracked.window_seconds:
            tracked.window_seconds = message.window_seconds
            tracked.fault_periods = FaultPeriods(self._faults, message.window_seconds)
        tracked.add(message)
        for series in tracked.active_series():
            is_current = series.analysis is not None and series.analysis.last_reading_at == series.readings.newest_at
            if message.completes_history or not is_current:
                self._refresh_queue[series] = tracked

    # ---- Assessments

    def queue_stale_series(self, now: float) -> None:
        """Queue the series whose readings have stopped for `refresh_next`. Call this every few seconds."""
        is_due = abs(now - self._stale_refreshed_at) >= _REFRESH_INTERVAL_SECONDS
        if is_due:
            self._stale_refreshed_at = now
        for series, tracked in self._all_series():
            if series.is_stale(now) and (is_due or series.analysis is None or not series.analysis.is_stale):
                self._refresh_queue[series] = tracked

    def refresh_next(self, now: float) -> bool:
        """Renew the results of the series that has waited longest for it. Return False if none is waiting."""
        if not self._refresh_queue:
            return False
        series = next(iter(self._refresh_queue))
        self._refresh(self._refresh_queue.pop(series), series, now)
        return True

    # ---- Fits

    def queue_refits(self, now: float) -> None:
        """Begin a round of fits: of the few outdated models that are the oldest, and of all that will expire soon."""
        outdated = {}
        expiring = {}
        for series, tracked in self._all_series():
            if series.fit_attempted_at is None or not series.can_be_fitted:
                continue
            if abs(now - series.fit_attempted_at) >= _REFIT_AGE_SECONDS:
                expiring[series] = tracked
            elif series.is_outdated:
                outdated[series] = tracked
        for series in sorted(outdated, key=lambda series: series.fit_attempted_at or 0.0)[:_MAX_EARLY_REFITS]:
            self._refit_queue[series] = outdated[series]
        self._refit_queue |= expiring

    def next_fit(self, now: float) -> Fit | None:
        """Return the most urgent fit, if any. Pass its outcome to `finish_fit` before asking for another."""
        while candidate := self._next_first_fit() or next(iter(self._refit_queue.items()), None):
            series, tracked = candidate
            self._refit_queue.pop(series, None)
            subject = series.start_fit(tracked.fault_periods, now)
            if subject is not None:
                return Fit(tracked, series, subject)
        return None

    def finish_fit(self, fit: Fit, result: MetricModel | RaftchaosError, now: float) -> None:
        """Store the outcome of a fit, and assess its series."""
        self._refit_queue.pop(fit.series, None)  # A round may have begun during the fit.
        fit.series.finish_fit(result, now)
        self._refresh(fit.objective, fit.series, now)

    # ---- Results

    def get(self, name: str) -> TrackedObjective:
        """Return an objective. Raises NotFound if it is not assigned to this peer."""
        if name not in self.objectives:
            raise NotFound(
                f"{self._node} is not analyzing the objective {name!r:.80}",
                hint="`raftchaos objective list` shows its node and its state",
            )
        return self.objectives[name]

    def anomalies(self, since: float) -> list[Anomaly]:
        """Return the anomalies of all series that were open at `since` or later."""
        return [anomaly for series, _ in self._all_series() for anomaly in series.anomalies(since)]

    # ---- Internals

    def _all_series(self) -> Iterator[tuple[TrackedSeries, TrackedObjective]]:
        for tracked in self.objectives.values():
            for series in tracked.active_series():
                yield series, tracked

    def _queue_refresh(self, tracked: TrackedObjective) -> None:
        self._refresh_queue |= dict.fromkeys(tracked.active_series(), tracked)

    def _refresh(self, tracked: TrackedObjective, series: TrackedSeries, now: float) -> None:
        try:
            series.refresh(tracked.fault_periods, now, has_history=tracked.has_history)
        except Exception:  # A bug must neither stop the other series, nor leave this one with its last good result.
            log.exception("could not assess %s", series.metric)
            series.analysis = series.unknown(NoInsightReason.MODEL_FAILED)
        self.changed.add(tracked.objective.name)

    def _next_first_fit(self) -> tuple[TrackedSeries, TrackedObjective] | None:
        """Return a series that was never fitted: the nearest to its limit, of the objective with the fewest fits.

        This is fair queuing, so a new objective does not wait for the hundreds of series of an earlier one.
        """
        ranks = {}
        for tracked in self.objectives.values():
            active = tracked.active_series()
            fit_count = sum(series.fit_attempted_at is not None for series in active)
            for series in active:
                if series.can_be_fitted and series.fit_attempted_at is None:
                    ranks[series, tracked] = (fit_count, series.headroom)
        return min(ranks, key=ranks.__getitem__, default=None)


def _replaced_series(ended: Iterable[TrackedSeries], candidates: Iterable[TrackedSeries]) -> set[TrackedSeries]:
    """Return the series near whose end another one began. Each replaces only one, so a net loss is never hidden."""
    starts = sorted(series.readings.first_at for series in candidates)
    replaced = set()
    for series in sorted(ended, key=lambda series: series.readings.newest_at):
        end = series.readings.newest_at
        # Series that began at about the same time do not replace each other.
        max_overlap = min(_REPLACEMENT_SECONDS, (end - series.readings.first_at) / 2)
        position = bisect.bisect_right(starts, end - max_overlap)
        if position < len(starts) and starts[position] <= end + _REPLACEMENT_SECONDS:
            del starts[position]
            replaced.add(series)
    return replaced


def _hours_to_limit_by_trend(analysis: SeriesAnalysis) -> float:
    """Return a sort key for series whose forecast ends before their limit. It is 0 for those that are not ok."""
    insight = analysis.insight
    if insight is None or insight.status is not InsightStatus.OK:
        return 0.0
    if insight.limit is None or not analysis.trend_per_hour:
        return math.inf
    hours = (insight.limit.value - insight.current) / analysis.trend_per_hour
    return hours if hours >= 0 else math.inf


def _most_urgent_first(analyses: Sequence[SeriesAnalysis]) -> tuple[SeriesAnalysis, ...]:
    by_metric = {analysis.metric: analysis for analysis in analyses}
    insights = worst_first(analysis.insight for analysis in analyses if analysis.insight is not None)
    warnings = [by_metric[insight.metric] for insight in insights if insight.status.is_warning]
    unknown = [analysis for analysis in analyses if analysis.insight is None]
    others = [by_metric[insight.metric] for insight in insights if not insight.status.is_warning]
    return (*warnings, *unknown, *sorted(others, key=_hours_to_limit_by_trend))
