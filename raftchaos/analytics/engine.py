"""`AdvancedAnalyticsEngine`: analyses a recording."""

from __future__ import annotations

import contextlib
import math
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np

from raftchaos import limits
from raftchaos.analytics.forecasts.decomposition import decompose, periods_in_steps
from raftchaos.analytics.forecasts.model_cache import CachedModel
from raftchaos.analytics.forecasts.results import to_decomposition, to_forecast, to_insight, with_outcome
from raftchaos.analytics.recording.analytics import ChaosAnalytics
from raftchaos.analytics.recording.buckets import GAUGES, RESOLUTIONS
from raftchaos.analytics.recording.events import LATEST
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.recording.metrics import bounds
from raftchaos.analytics.relations.calm import Span, calm_since, troubled, without
from raftchaos.analytics.relations.groups import ControlGroups
from raftchaos.analytics.relations.impact import impact_by_control, impact_by_time
from raftchaos.analytics.series import Series
from raftchaos.analytics.trends.trend import find_trend
from raftchaos.analytics.watching import FULL, Watching
from raftchaos.core.foretold import FAILURES, FORETOLD, GAPS, MODEL, TOO_FEW, LatestComponents
from raftchaos.core.measures.health import score
from raftchaos.errors import UsageError
from raftchaos.model.api.analytics import (
    Anomaly,
    Decomposition,
    Forecast,
    HealthScore,
    Impact,
    Insight,
    Readings,
    Trend,
)

MINUTE: Final = 60
RECENT: Final = 300.0
"""Seconds that the health score looks back."""
DAY: Final = 86_400.0
"""Before them, this many seconds say which latency is usual."""
LEAST_FORECAST: Final = 30
"""Minutes that were recorded before anything is predicted."""
HORIZON: Final = 30
"""Minutes that an insight looks ahead."""
INSIGHTS: Final = 500
"""Insights that are remembered, due or not."""
COMPONENT_STEP: Final = 300
"""Seconds per step of `latest_components`. It is fixed, since the unit of a count depends on it."""
KEPT: Final = 32
"""Models that are kept, of as many metrics and horizons."""
LATENCIES: Final = ("latency_p50", "latency_p95", "latency_p99")
IMPACTS: Final = ("latency_p95", "error_ratio")
"""The metrics on which the impact of a task is told if nobody names others."""


class AdvancedAnalyticsEngine:
    """Finds, explains and predicts over one recording. Times are seconds since the epoch, in whole minutes."""

    def __init__(self, analytics: ChaosAnalytics, node: str = "") -> None:
        """`node` is where it was recorded; findings name it."""
        self.analytics = analytics
        self.groups = ControlGroups()
        """What faults that take a sample did to it, and what was left out; of the last hour with such faults."""
        self._watching = Watching(analytics, node)
        self._models: dict[tuple[str, int], CachedModel] = {}
        self._usual = -1, math.nan  # the usual latency, and the minute in which that was found
        self._open: list[Insight] = []
        self._settled: deque[Insight] = deque(maxlen=INSIGHTS)
        self.failures: dict[str, str] = {}
        """Why the last forecast of a metric could not be made, by metric."""
        self.failed = dict.fromkeys(FAILURES, 0)
        """How many insights could not be made, or had to do without a model, by why."""

    def know_faults(self, faults: Iterable[KnownFault]) -> None:
        """These faults are, or were, active: anomalies that they explain are expected. Only the latest are kept."""
        self.analytics.faults.know(faults)

    # ---- anomalies

    def get_anomalies(self, since: float) -> list[Anomaly]:
        """The anomalies that were open at `since` or later: unexpected ones first, then the worst first. Raises
        UsageError for what is no time."""
        _checked(since)
        self._watching.advance()
        return self._watching.incidents.since(since)

    @property
    def examined(self) -> float:
        """Until when anomalies were looked for: the end of a minute."""
        return self._watching.examined

    # ---- trends and forecasts

    def series(self, metric: str, start: float, end: float, step: int | None = None) -> Readings:
        """A metric as it was recorded; without `step` in the steps of `analyze_trend`. Raises NotFound, UsageError."""
        if step is None:
            start = self.recorded(start, end)
        return readings(self.analytics.series(metric, start, end, step or self.step(start)), start)

    def analyze_trend(self, metric: str, start: float, end: float) -> Trend:
        """Where a metric went from `start` to `end`; see `find_trend`. Raises NotFound (with the known metrics) and
        UsageError for a range that ends before it begins."""
        start = self.recorded(start, end)
        return find_trend(self.analytics.series(metric, start, end, self.step(start)), metric)

    def decompose(
        self, metric: str, start: float, end: float, step: int | None = None, periods: Sequence[float] = ()
    ) -> Decomposition:
        """Split a metric into trend, seasons and remainder with STL or MSTL. Times with faults are included.

        Args:
            metric: The name of a recorded metric.
            start: The start of the range in seconds since the epoch.
            end: Its end. A step that is not over yet is left out.
            step: Seconds per reading. The default is a minute, or the finest step that is still stored for `start`.
            periods: The lengths of the seasons in seconds. By default they are detected.

        Raises:
            NotFound: The metric is unknown.
            UsageError: The series has too many gaps, or is too short; the message gives the length that is needed.
        """
        start = self.recorded(start, end)
        step = step or max(MINUTE, self.step(start))
        series = self.analytics.series(metric, start, end, step, whole=True).between(0, self.analytics.over(step))
        return to_decomposition(metric, decompose(series, periods_in_steps(periods, step)))

    def latest_components(self) -> dict[str, LatestComponents]:
        """Decompose the last week of the metrics that insights are about, and return the latest five minutes of each.

        A metric is left out if it is too short, has too many gaps, or has no reading in these five minutes.
        """
        end = self.analytics.over(COMPONENT_STEP)
        latest = {}
        for metric in FORETOLD:
            try:
                result = self.decompose(metric, end - limits.DECOMPOSED_SECONDS, end, COMPONENT_STEP)
            except UsageError:
                continue
            observed = result.observed[-1]
            remainder = result.remainder[-1]
            is_current = result.start + len(result.trend) * COMPONENT_STEP >= end
            if is_current and observed is not None and remainder is not None:
                seasonal = math.fsum(season.values[-1] for season in result.seasons)
                latest[metric] = LatestComponents(observed, result.trend[-1], seasonal, remainder)
        return latest

    def forecast(self, metric: str, horizon: int = HORIZON) -> Forecast:
        """The next `horizon` minutes of a metric, by a model that is kept and continues with what is recorded. Raises
        NotFound, and UsageError for too few readings or a horizon that makes no sense.
        """
        cached = self._cached_model(metric, horizon)
        prediction = cached.update(self._past(metric))
        assert cached.model is not None
        return to_forecast(metric, cached.model, prediction, bounds(metric))

    def generate_insights(self) -> list[Insight]:
        """Predictions for the most important metrics half an hour from now, the most urgent first.

        Metrics of which too little was recorded are left out; `failures` says so. Each insight is kept, and when it is
        due `insights` says how accurate it was.
        """
        self._settle()
        made = []
        for metric in FORETOLD:
            cached, why = self._cached_model(metric, HORIZON), TOO_FEW
            fits = cached.fit_count
            try:
                past, why = self._past(metric), GAPS
                prediction = cached.update(past)
            except UsageError as error:
                self.failures[metric] = error.message
                self.failed[why] += 1
                continue
            if cached.model is not None and cached.fit_count > fits:
                self.failed[MODEL] += len(cached.model.failures)
            self.failures.pop(metric, None)
            made.append(to_insight(metric, prediction, limit=FULL.get(metric), bounds=bounds(metric)))
        self._open = [*self._open, *made][-INSIGHTS:]
        return sorted(made, key=lambda one: -(one.crossing_probability or 0.0))

    def insights(self) -> list[Insight]:
        """All insights that are kept, the newest first; those that are due say how accurate they were."""
        self._settle()
        return sorted([*self._open, *self._settled], key=lambda one: (-one.made_at, one.metric))

    # ---- relations

    def impact(
        self, start: float, end: float, metrics: Sequence[str] = IMPACTS, faults: Iterable[Span] = ()
    ) -> list[Impact]:
        """What a task that had its faults on from `start` to `end` did to these metrics, against as long a time before
        and after (at least ten minutes), in steps of five or ten seconds, or the finest that are still kept; against
        its control group where its faults took a sample.

        What is compared with is time without other faults: those that are recorded, and `faults`, which were active
        elsewhere. Metrics without readings in such a time before, or while the task's faults were active, are left out.
        """
        groups = self.groups.between(start, end)
        if groups is not None:
            return [one for one in impact_by_control(*groups, seed=int(start)) if one.metric in metrics]
        around = self.around(start, end, faults)
        rows = {metric: self.analytics.series(metric, around.start, around.end, around.step) for metric in metrics}
        return impacts(rows, start, end, around.trouble)

    def around(self, start: float, end: float, faults: Iterable[Span]) -> Around:
        """Where to look for the impact of a task."""
        trouble = troubled([*self._faults(), *((first, last) for first, last in faults)], start, end)
        kept = self.step(start - max(600.0, end - start))
        step = max(5 if end - start < MINUTE else 10, kept)  # a short task has whole steps, too
        wanted = max(600.0, end - start, 15.0 * step)
        size = next(ring.size for ring in RESOLUTIONS if ring.step == kept)
        most = max(wanted, min(6 * wanted, kept * size - (self.analytics.present - start)))
        return Around(calm_since(trouble, start, wanted, most), end + wanted, step, trouble)

    # ---- health

    def calculate_health_score(self) -> HealthScore | None:
        """The health of what was recorded in the last five minutes; see `core.measures.health`. None if nothing was.

        A recording tells errors, latency, saturation and anomalies; how reachable a target is, and whether faults could
        be reverted, the peer knows.
        """
        present, usual = self.analytics.present, self.usual_latency()
        measured = {
            "errors": self._failed(present - RECENT, present),
            "latency": self._mean("latency_p95", present - RECENT, present) / usual if usual > 0 else math.nan,
            "waiting": self._mean("oldest_request_seconds", present - RECENT, present),
            "saturation": max(
                (self._mean(name, present - RECENT, present) / full for name, full in FULL.items()), key=_known
            ),
        }
        if math.isnan(measured["errors"]) and measured["waiting"] >= limits.REQUEST_LATE:
            measured["availability"] = 0.0  # requests came, and none of them has ended
        told = {name: value for name, value in measured.items() if not math.isnan(value)}
        if told:
            told["anomalies"] = self.worst(expected=False)
        return score(self._watching.node or "recording", told)

    def worst(self, *, expected: bool = True) -> float:
        """Severity of the worst open anomaly, 0 to 1; without `expected` of those that no fault explains."""
        found = [one for one in self.get_anomalies(self.analytics.present) if one.closed_at is None]
        return max((one.severity for one in found if expected or not one.expected), default=0.0)

    # ---- inside

    def _faults(self) -> list[Span]:
        """When the faults that are recorded were active."""
        present = self.analytics.present
        return [(fault.start, present if fault.end is None else fault.end) for fault in self.analytics.faults]

    def _cached_model(self, metric: str, horizon: int) -> CachedModel:
        """The model of a metric that is kept for this horizon; the one that was used longest ago makes room."""
        key = (metric, horizon)
        cached = self._models.pop(key, None) or CachedModel(horizon)
        self._models[key] = cached
        while len(self._models) > KEPT:
            del self._models[next(iter(self._models))]
        return cached

    def recorded(self, start: float, end: float) -> float:
        """Where a range begins, or the recording if that is later: so that a short one is not told in steps of a day.
        Raises UsageError for what is no time."""
        return max(_checked(start), min(self.analytics.began, _checked(end)))

    def step(self, start: float) -> int:
        """The finest resolution that is still kept at the start of a range."""
        age = self.analytics.present - start
        return next((ring.step for ring in RESOLUTIONS if age <= ring.step * ring.size + MINUTE), RESOLUTIONS[-1].step)

    def _past(self, metric: str) -> Series:
        """The minutes of the last two days that are over. Raises UsageError if there are too few."""
        end = self.analytics.over(MINUTE)
        start = max(math.floor(self.analytics.began / MINUTE) * MINUTE, end - 2 * DAY)
        return enough(
            metric, self.calm(metric, self.analytics.series(metric, start, max(start, end), MINUTE, whole=True))
        )

    def calm(self, metric: str, series: Series) -> Series:
        """What is predicted from: a gap in place of each fault.
        Readings of the machine stay as they are: a disk that a fault fills is full. Raises UsageError while a fault is
        felt, as nobody knows how it continues after it."""
        if metric in GAUGES:
            return series
        trouble = troubled(self._faults(), math.inf, math.inf)
        calm = without(series, trouble, math.inf, math.inf)
        felt = np.isfinite(series.values) & np.isnan(calm.values)
        if felt[-1:].any() or 3 * felt.sum() > len(felt):
            raise UsageError(
                f"found faults in {felt.sum()} of {len(felt)} minutes of {metric}, expected a third at most, none now",
                hint="try again some minutes after the last fault",
            )
        return calm

    def _settle(self) -> None:
        """Insights whose time has come are compared with what came."""
        over, left = self.analytics.over(MINUTE), []
        for made in self._open:
            if made.due_at + MINUTE > over:
                left.append(made)
                continue
            values = self.analytics.series(made.metric, made.due_at, made.due_at + MINUTE, MINUTE, whole=True).values
            if len(values) and math.isfinite(values[0]):
                self._settled.append(with_outcome(made, float(values[0])))
        self._open = left

    def _mean(self, metric: str, start: float, end: float) -> float:
        values = self.analytics.series(metric, max(0.0, start), end, MINUTE).values
        known = values[np.isfinite(values)]
        return float(known.mean()) if len(known) else math.nan

    def _failed(self, start: float, end: float) -> float:
        """The share of all requests of this time that failed, each of which counts alike; NaN without any."""
        asked, share = (
            self.analytics.series(metric, max(0.0, start), end, MINUTE).values for metric in ("requests", "error_ratio")
        )
        total = float(np.nansum(asked))
        return float(np.nansum(asked * share)) / total if total else math.nan

    def usual_latency(self) -> float:
        """The usual 95th percentile of latency, ms; NaN without any.

        It is the median over the day before the last minutes, without the time of faults.
        """
        present = self.analytics.present
        minute = math.floor(present / MINUTE)
        if self._usual[0] != minute:
            start = max(self.analytics.began, present - RECENT - DAY)
            day = self.analytics.series("latency_p95", start, max(start, present - RECENT), 5 * MINUTE)
            before = without(day, troubled(self._faults(), math.inf, math.inf), math.inf, math.inf).values
            known = before[np.isfinite(before)]
            self._usual = minute, float(np.median(known)) if len(known) else math.nan
        return self._usual[1]


def _checked(at: float) -> float:
    """A time that a person gave. Raises UsageError, as for a datetime or milliseconds, with which nothing is found."""
    try:
        known = at < LATEST
    except TypeError:
        known = False
    if not known:
        raise UsageError(
            f"found the time {str(at)!r:.60}, expected seconds since the epoch",
            hint="for a datetime use its `timestamp()`",
        )
    return at


def readings(series: Series, start: float) -> Readings:
    """A series as data; `start` is that of an empty one."""
    values = tuple(value if math.isfinite(value) else None for value in series.values.tolist())
    return Readings(float(series.times[0]) if values else start, series.step, values)


class Around(NamedTuple):
    """The time of a task with that before and after it; seconds since the epoch."""

    start: float
    end: float
    step: int
    trouble: list[Span]
    """When other faults may have been felt."""


def impacts(rows: Mapping[str, Series], start: float, end: float, trouble: Sequence[Span]) -> list[Impact]:
    """What happened to metrics from `start` to `end`; those without readings before or meanwhile are left out."""
    found = []
    for metric, series in rows.items():
        with contextlib.suppress(UsageError):
            calm = without(series, trouble, start, end)
            found.append(impact_by_time(metric, "ms" if metric in LATENCIES else "", calm, start, end))
    return found


def enough(metric: str, series: Series) -> Series:
    """The minutes of a metric. Raises UsageError if there are too few to predict from."""
    known = int(np.isfinite(series.values).sum())
    if known < LEAST_FORECAST:
        raise UsageError(
            f"found {known} minutes of {metric}, expected {LEAST_FORECAST} or more to forecast from",
            hint="try again when enough has been recorded",
        )
    return series


def _known(value: float) -> float:
    return -math.inf if math.isnan(value) else value
