"""Decides whether a metric is beyond a limit, or will be within the next half hour.

Crossings that are further away, and all times at which a resource runs out, come from the module `time_to_limit`.

A warning is about the level of a metric. Single readings beyond a limit are left to the anomaly detectors. The level
follows a sudden change only after minutes, so until then the short window of the module `transitions` overrides it.

An assessment fits no model, and is repeated for every new reading. The forecast that it uses may be minutes old, so it
counts only while the newer readings and the current regime agree with it.

A sudden breach must last for a minute, or two for the CPU. Announcing the former takes 70 to 90 s, or less on a new
peer. The warning ends 40 to 60 s after the repair. With less than about one request in ten seconds, or a breach that
hardly exceeds the noise, both take several minutes.
"""

import itertools
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from statistics import NormalDist
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts.blocks import HOUR
from raftchaos.analytics.forecasts.path import ForecastPath
from raftchaos.analytics.forecasts.preparation import MIN_READINGS
from raftchaos.analytics.insights import wording
from raftchaos.analytics.insights.assessed import Assessed, path_without_model
from raftchaos.analytics.insights.extrapolation import Extrapolation, extrapolate
from raftchaos.analytics.insights.metric_model import MetricModel, has_left_interval
from raftchaos.analytics.insights.thresholds import CURRENT_READINGS, DECISIVE_READINGS, Baseline, current_value
from raftchaos.analytics.insights.time_to_limit import with_time_to_limit
from raftchaos.analytics.insights.transitions import ShortWindow, reading_noise
from raftchaos.analytics.results.metric_descriptor import MetricDescriptor
from raftchaos.analytics.results.views import (
    HORIZON_SECONDS,
    ForecastMethod,
    ForecastPoint,
    Insight,
    InsightStatus,
    Limit,
)
from raftchaos.analytics.series import Floats, Series, closest_reading


class _WarningLevel(NamedTuple):
    """The conditions for a warning ahead of a crossing."""

    probability: float
    """The probability of a crossing that must be exceeded."""
    used_headroom: float
    """The share of the distance from the usual range to the limit that the metric must have covered."""


_TO_RAISE: Final = _WarningLevel(probability=0.8, used_headroom=0.3)
_TO_KEEP: Final = _WarningLevel(probability=0.5, used_headroom=0.15)
"""Keeping a warning takes less evidence than raising it (hysteresis), so that noise does not turn it on and off."""
_WATCH_PROBABILITY: Final = 0.025  # Below this, the 95 % interval of the level stays within the limit.
_MAX_WIDTH_RATIO: Final = 4.0
"""A forecast is ignored if its interval is more than this many times as wide as the extrapolated regime's."""
_BREACH_STANDARD_ERRORS: Final = 3.5  # This is strict because the test is repeated for every reading.
_BREACH_WINDOWS: Final = (CURRENT_READINGS, 30)  # A large excess shows in a few readings; a small one needs more.
_NEWEST_SECONDS: Final = 300  # The recent readings of a host end less than this long ago.
_BURST_READINGS: Final = 60
# A *burst* is too brief for a breach. Recurring ones make a series uncertain, and raise no alert. To alert on their
# average, a query needs a longer range.
_MIN_BURSTS: Final = 3  # Fewer bursts within these readings are outliers, and no pattern.
_Z_80: Final = NormalDist().inv_cdf(0.9)  # The half-width of an 80 % interval, in standard deviations.


@dataclass(frozen=True, kw_only=True)
class _Present:
    """The present state of a metric, according to its latest readings."""

    at: float
    recent: Series
    extrapolation: Extrapolation
    warning_level: _WarningLevel

    @property
    def value(self) -> float:
        """The value to report as the current one.

        This is the median of the latest readings. A median lags behind a rise or a fall, so during one it is whichever
        of the last few readings is closest to the regime's line.
        """
        if self.extrapolation.is_moving:
            return closest_reading(self.recent.readings[-DECISIVE_READINGS:], self.extrapolation.level.value)
        return current_value(self.recent)


def assess(
    model: MetricModel, recent: Series, short_window: ShortWindow, now: float, previous_status: InsightStatus | None
) -> Assessed:
    """Find the path of a metric, and compare it with the limit that is most at risk.

    Args:
        model: The latest model of the metric.
        recent: The metric's fault-free readings of about the last hour, of which there must be more than ten.
        short_window: The metric's newest readings, in short steps.
        now: The time from which to look ahead, in seconds since the epoch.
        previous_status: The status of the metric's previous insight, if it had one.
    """
    usual = model.baseline.usual
    often_crossed = next((limit for limit in model.baseline.limits if _keeps_crossing(recent, limit)), None)
    with_ended_breaches = recent
    for limit in model.baseline.limits:
        remaining = short_window.without_ended_breaches(limit, recent, usual)
        if remaining.reading_count > MIN_READINGS:
            recent = remaining
    has_warning = previous_status is not None and previous_status.is_warning
    insight, path = _assess_level(model, recent, now, has_warning=has_warning)
    if (
        insight.limit is not None
        and insight.is_beyond_limit(insight.current)
        and short_window.shows_recovery(insight.limit, insight.current, usual)
    ):
        insight = _after_sudden_change(insight, insight.limit, short_window.newest_readings())
    else:
        for limit in model.baseline.limits:
            if not short_window.shows_breach(limit, recent, was_breached=previous_status is InsightStatus.BREACHED):
                continue
            readings = short_window.newest_readings()
            has_level_followed = limit.excess(insight.current) >= min(map(limit.excess, readings.tolist()))
            if not (insight.status is InsightStatus.BREACHED and has_level_followed):
                insight = _after_sudden_change(insight, limit, readings)
    if insight.is_sudden:
        path = path_without_model(insight)
    # The short window of an objective is not free of faults, and no newer than its recent readings.
    newest = short_window.read(_NEWEST_SECONDS) if model.descriptor.resource is not None else None
    short = Assessed(insight, path)
    insight, path = with_time_to_limit(short, model, with_ended_breaches, newest, has_warning=has_warning)
    if insight.status is InsightStatus.OK and often_crossed is not None:
        insight = replace(insight, status=InsightStatus.UNCERTAIN, limit=often_crossed)
    return Assessed(wording.with_wording(insight), path)


def assess_without_model(
    metric: MetricDescriptor, limits: Iterable[Limit], newest: Series, now: float
) -> Insight | None:
    """Return the insight of a breach if all readings of `newest`, at least one, are beyond a limit, or else None.

    A reading at the limit counts, as it does for a probe: free space that should stay above 0 never falls below it.
    """
    readings = newest.readings
    for limit in limits:
        if min(map(limit.excess, readings.tolist())) < 0:
            continue
        value = float(readings.mean())
        insight = Insight(
            metric=metric.name,
            label=metric.label,
            kind=metric.kind,
            unit=metric.unit,
            resource=metric.resource,
            objective=metric.objective,
            endpoints=(),
            status=InsightStatus.BREACHED,
            made_at=now,
            due_at=now,
            step_seconds=newest.step,
            horizon_seconds=0.0,
            usual=value,
            current=value,
            predicted=value,
            low=float(readings.min()),
            high=float(readings.max()),
            limit=limit,
            crossing=None,
            is_sudden=True,
            method=ForecastMethod.LEVEL,
            lookahead_seconds=HORIZON_SECONDS,
        )
        return wording.with_wording(insight)
    return None


def _after_sudden_change(insight: Insight, limit: Limit, readings: Floats) -> Insight:
    """Return the insight with the mean of the newest `readings` as both its current and its predicted value.

    No model describes a metric just after a jump, so the metric is assumed to stay where it is.
    """
    value = float(readings.mean())
    is_breached = limit.excess(value) > 0
    return replace(
        insight,
        status=InsightStatus.BREACHED if is_breached else InsightStatus.UNCERTAIN,
        current=value,
        predicted=value,
        low=float(readings.min()),
        high=float(readings.max()),
        limit=limit,
        crossing=None,
        is_sudden=True,
        method=ForecastMethod.LEVEL,
    )


def _assess_level(model: MetricModel, recent: Series, now: float, *, has_warning: bool) -> Assessed:
    """Compare the level with the limits. A new warning about a future crossing needs two readings in a row."""
    insight, path = _assess_readings(model, recent, now, _TO_KEEP if has_warning else _TO_RAISE)
    if insight.status is InsightStatus.APPROACHING and not has_warning:
        # Noise sometimes looks like the start of a rise, so a new warning must also hold without the newest reading.
        earlier = recent.between(0, recent.times[np.isfinite(recent.values)][-1])
        if not _assess_readings(model, earlier, now, _TO_RAISE).insight.status.is_warning:
            insight = replace(insight, status=InsightStatus.UNCERTAIN)
    return Assessed(insight, path)


def _assess_readings(model: MetricModel, recent: Series, now: float, warning_level: _WarningLevel) -> Assessed:
    """Return the most urgent comparison of a limit with the model's forecast or with the extrapolated regime."""
    step = model.forecast.step_seconds
    times = step * (now // step + np.arange(math.ceil(model.horizon_seconds / step), dtype=np.float64))
    extrapolation = extrapolate(model, recent, times)
    forecast = tuple(point for point in model.forecast.points if times[0] <= point.at <= times[-1])
    outlooks = {}
    if not has_left_interval(model.forecast, recent) and _agree(forecast, extrapolation.points):
        outlooks[ForecastMethod.MODEL] = forecast
    if extrapolation.is_moving or not outlooks:
        outlooks[ForecastMethod.REGIME] = extrapolation.points
    present = _Present(at=now, recent=recent, extrapolation=extrapolation, warning_level=warning_level)
    candidates = []
    for method, points in outlooks.items():
        result = _without_limit(model, present, method, points)
        candidates += [_compare(result, model, present, points, limit) for limit in model.baseline.limits]
    return min(candidates, key=lambda candidate: urgency_rank(candidate.insight), default=result)


def _agree(forecast: Sequence[ForecastPoint], extrapolated: Sequence[ForecastPoint]) -> bool:
    """Return whether a forecast is consistent with the extrapolated regime.

    The forecast must reach as far ahead, must end within the regime's 95 % interval, and must not have a much wider
    interval.
    """
    if len(forecast) < len(extrapolated):
        return False
    predicted = forecast[-1]
    expected = extrapolated[-1]
    is_informative = predicted.high95 - predicted.low95 <= _MAX_WIDTH_RATIO * (expected.high95 - expected.low95)
    return is_informative and expected.low95 <= predicted.value <= expected.high95


def urgency_rank(insight: Insight) -> int:
    """Return a sort key that puts the most urgent insight first."""
    return list(InsightStatus).index(insight.status)


def worst_first(insights: Iterable[Insight]) -> list[Insight]:
    """Sort insights by urgency, then by the time to their limit, then by how close to it, or far beyond, they are."""

    def sort_key(insight: Insight) -> tuple[int, float, float]:
        seconds = insight.seconds_to_limit(insight.made_at)
        return urgency_rank(insight), math.inf if seconds is None else seconds, -_relative_excess(insight)

    return sorted(insights, key=sort_key)


def _relative_excess(insight: Insight) -> float:
    """Return how far a metric is beyond its limit, as a share of that limit or, if that is 0, of the usual value."""
    if insight.limit is None:
        return -math.inf
    scale = abs(insight.limit.value) or abs(insight.usual) or 1.0
    return insight.limit.excess(insight.current) / scale


def _is_breached(present: _Present, limit: Limit) -> bool:
    """Return whether the current level is beyond a limit by more than the noise of the readings explains."""
    excess = limit.excess(present.extrapolation.level.value)
    # Unlike the means below, the level of the regime ignores a short outage.
    if min(excess, limit.excess(present.value)) <= 0:
        return False
    if present.extrapolation.is_moving and excess > _BREACH_STANDARD_ERRORS * present.extrapolation.level.error:
        return True
    readings = present.recent.readings
    noise = reading_noise(readings)
    windows = (readings[-count:] for count in _BREACH_WINDOWS)
    return any(
        limit.excess(float(window.mean())) > _BREACH_STANDARD_ERRORS * noise / math.sqrt(len(window))
        for window in windows
    )


def _keeps_crossing(recent: Series, limit: Limit) -> bool:
    """Return whether the latest readings have passed an objective's limit in several separate bursts."""
    is_beyond = [limit.excess(reading) > 0 for reading in recent.readings[-_BURST_READINGS:].tolist()]
    burst_count = sum(is_burst for is_burst, _ in itertools.groupby(is_beyond))
    return limit.source == "objective" and burst_count >= _MIN_BURSTS


def _compare(
    result: Assessed, model: MetricModel, present: _Present, points: Sequence[ForecastPoint], limit: Limit
) -> Assessed:
    """Return the result of one prediction, whose steps are `points`, with its status for one limit."""
    current = present.value
    probability = _probability_beyond(points, limit)
    if not _may_warn_ahead(model.baseline, present, points, limit):
        probability = min(probability, present.warning_level.probability)
    if _is_breached(present, limit):
        status = InsightStatus.BREACHED
    elif probability > present.warning_level.probability:
        status = InsightStatus.APPROACHING
    elif probability > _WATCH_PROBABILITY or limit.excess(current) > 0:
        status = InsightStatus.UNCERTAIN
    else:
        status = InsightStatus.OK
    crossing = None if status in (InsightStatus.OK, InsightStatus.BREACHED) else result.path.crossing(limit)
    return Assessed(replace(result.insight, status=status, limit=limit, crossing=crossing), result.path)


def _without_limit(
    model: MetricModel, present: _Present, method: ForecastMethod, points: Sequence[ForecastPoint]
) -> Assessed:
    """Return a result with the status OK that has the values of a prediction, but no limit yet."""
    metric = model.descriptor
    last = points[-1]
    insight = Insight(
        metric=metric.name,
        label=metric.label,
        kind=metric.kind,
        unit=metric.unit,
        resource=metric.resource,
        objective=metric.objective,
        proxy=model.proxy,
        endpoints=model.endpoints,
        status=InsightStatus.OK,
        made_at=present.at,
        due_at=last.at,
        step_seconds=model.forecast.step_seconds,
        horizon_seconds=len(points) * model.forecast.step_seconds,
        lookahead_seconds=len(points) * model.forecast.step_seconds,
        usual=model.baseline.usual,
        current=present.value,
        predicted=last.value,
        low=last.low95,
        high=last.high95,
        limit=None,
        crossing=None,
        method=method,
        trend_per_hour=HOUR * model.long_range.drift_per_second,
    )
    return Assessed(insight, ForecastPath.of(points))


def _may_warn_ahead(baseline: Baseline, present: _Present, points: Sequence[ForecastPoint], limit: Limit) -> bool:
    """Return whether a predicted crossing may raise a warning.

    Until a season has been seen twice, its rising and falling parts look like trends, and the forecast overstates the
    probability of a crossing. The metric must therefore have used a part of its headroom already, unless even its usual
    range reaches the limit. Traffic falls every evening, so a lower limit that was derived from the history never
    raises such a warning.
    """
    if limit.side == "lower" and limit.source == "history":
        return False
    # After a recovery, the forecast may lag behind the latest readings.
    worst_reading = max(present.recent.readings[-DECISIVE_READINGS:].tolist(), key=limit.excess)
    level = min(points[0].value, worst_reading, key=limit.excess)
    is_exceeded_at_usual_peaks = max(limit.excess(baseline.low), limit.excess(baseline.high)) >= 0
    return is_exceeded_at_usual_peaks or baseline.used_headroom(level, limit) >= present.warning_level.used_headroom


def _probability_beyond(points: Sequence[ForecastPoint], limit: Limit) -> float:
    """Return the highest probability, over all `points`, that the level is beyond the limit.

    This is a normal approximation. A prediction interval describes a single reading, whereas the level averages several
    and so has less noise. The forecast's smallest variance serves as the estimate of that noise.
    """
    # The wider side of an interval is the one that the metric's bounds have not clipped.
    variances = [(max(point.high80 - point.value, point.value - point.low80) / _Z_80) ** 2 for point in points]
    averaged_out = (1 - 1 / CURRENT_READINGS) * min(variances)
    probabilities = []
    for point, variance in zip(points, variances, strict=True):
        excess = limit.excess(point.value)
        deviation = math.sqrt(variance - averaged_out)
        probabilities.append(NormalDist().cdf(excess / deviation) if deviation else float(excess > 0))
    return max(probabilities)
