"""Extends the path of an insight beyond the next half hour, and adds the time until a limit, up to 30 days ahead.

A resource that runs out gets the path of `forecasts.resource_path`, whether that takes minutes or weeks. Any other path
is continued by the model. Every expected crossing is reported, but only one within a week is a warning.
"""

from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts.blocks import DAY, HOUR
from raftchaos.analytics.forecasts.depletion import MIN_RISE, NoEstimate
from raftchaos.analytics.forecasts.long_range import MIN_LONG_HISTORY, LongRangeForecast
from raftchaos.analytics.forecasts.path import ForecastPath
from raftchaos.analytics.forecasts.resource_path import Depletion, Readings, find_depletion, short_of_limit
from raftchaos.analytics.insights.assessed import Assessed
from raftchaos.analytics.insights.metric_model import MetricModel, has_left_interval
from raftchaos.analytics.results.views import (
    IMMINENT_SECONDS,
    Crossing,
    ForecastMethod,
    Insight,
    InsightStatus,
    Limit,
)
from raftchaos.analytics.series import Series

WARNING_SECONDS: Final = 7 * DAY
"""A crossing that is expected within this time is a warning."""
_HYSTERESIS: Final = 10 / 7
"""The factor by which an existing warning tolerates a later crossing, or a smaller rise, than a new warning needs."""
_MAX_DIP_SECONDS: Final = 300  # An improvement ends a warning only once it has lasted longer than this.
_MIN_PEAK_GROWTH: Final = 0.05  # Peaks are growing if they rise by this share of the whole range of their forecast.


def with_time_to_limit(
    short: Assessed, model: MetricModel, recent: Series, newest: Series | None, *, has_warning: bool
) -> Assessed:
    """Return a result about the next half hour, extended as far as the metric's history supports.

    Args:
        short: The comparison of the metric's level and short forecast with its limits.
        model: The latest model of the metric.
        recent: The fault-free readings of about the last hour.
        newest: Later fault-free readings in shorter steps, if the metric has them.
        has_warning: Whether the metric's previous insight was a warning.
    """
    insight, path = short
    by_model = _corrected_path(model, insight, recent, has_warning=has_warning)
    if model.history_seconds < MIN_LONG_HISTORY and has_left_interval(model.forecast, recent):
        # The readings contradict a model that has seen little, so nothing of it is continued.
        insight = replace(insight, trend_per_hour=0.0)
    elif not insight.is_sudden:
        path = path.followed_by(by_model).clipped(model.descriptor.bounds)
    extended = Assessed.along(insight, path)
    if model.history is not None and model.baseline.limits:
        readings = _joined(model.history.series(), recent, newest)
        of_resource = _assess_resource(extended, model, readings, has_warning=has_warning)
        if of_resource is not None:
            return of_resource
    if insight.is_sudden or insight.status.is_warning:
        return extended
    return _assess_load(extended, model, by_model, has_warning=has_warning)


def _corrected_path(model: MetricModel, insight: Insight, recent: Series, *, has_warning: bool) -> ForecastPath:
    """Return the model's path from now on. If the metric has left it for the safe side, it is shifted that far."""
    path = model.long_range.path
    path = path.between(insight.made_at, max(insight.made_at, path.end))
    if not has_left_interval(model.forecast, recent):
        return path
    predicted = path.at(insight.made_at)
    levels = [insight.current]
    if has_warning:
        levels += recent.between(recent.times[-1] - _MAX_DIP_SECONDS, recent.end).readings.tolist()
    for limit in model.baseline.limits:
        best_predicted = min(predicted.low, predicted.high, key=limit.excess)
        path = path.shifted(min(max(levels, key=limit.excess), best_predicted, key=limit.excess) - best_predicted)
    return path


def _warning_seconds(*, has_warning: bool) -> float:
    return _HYSTERESIS * WARNING_SECONDS if has_warning else WARNING_SECONDS


def _is_near(crossing: Crossing | None, now: float, *, has_warning: bool) -> bool:
    seconds = _warning_seconds(has_warning=has_warning)
    return crossing is not None and crossing.expected is not None and crossing.expected - now <= seconds


def _seconds_left(result: Assessed) -> float:
    return result.insight.seconds_to_limit(result.insight.made_at) or 0.0


# ---- Resources


def _assess_resource(result: Assessed, model: MetricModel, readings: Readings, *, has_warning: bool) -> Assessed | None:
    """Return the result with the time at which its resource runs out, or None if the series behaves like a load.

    A crossing that the model predicts is discarded, because it continues the rise before each routine clean-up.
    A breach that has already begun is kept.
    """
    limits = model.baseline.limits
    outcomes = [_assess_limit(result, model, limit, readings, has_warning=has_warning) for limit in limits]
    running_out = [outcome for outcome in outcomes if isinstance(outcome, Assessed)]
    if running_out:
        return min(running_out, key=_seconds_left)
    if NoEstimate.REACHES_LIMIT in outcomes:
        return None
    insight, path = result
    if insight.is_sudden or insight.is_beyond_limit(insight.current):
        return result
    for limit in limits:
        path = short_of_limit(path, limit, readings, current=insight.current, earliest_end=insight.due_at)
    return Assessed.along(replace(insight, status=InsightStatus.OK, crossing=None), path)


def _assess_limit(
    result: Assessed, model: MetricModel, limit: Limit, readings: Readings, *, has_warning: bool
) -> Assessed | NoEstimate:
    """Return the result with the time until one limit. A brief dip of the readings does not end a warning."""
    insight = result.insight
    min_rise = MIN_RISE / _HYSTERESIS if has_warning else MIN_RISE
    outcome = _with_depletion(result, model, find_depletion(readings, limit, min_rise), has_warning=has_warning)
    if not has_warning or (isinstance(outcome, Assessed) and outcome.insight.status.is_warning):
        return outcome
    until_peak = _until_latest_peak(readings, limit)
    if _is_at_limit(insight, limit, float(until_peak.values[-1])):
        # A breach takes several readings, and the warning must not pause until then.
        crossing = Crossing(earliest=insight.made_at, expected=insight.made_at, latest=None)
        at_limit = replace(insight, status=InsightStatus.APPROACHING, limit=limit, crossing=crossing)
        return Assessed.along(at_limit, result.path)
    before_dip = find_depletion(until_peak, limit, min_rise)
    # A crossing within the hour is not kept, or it would be announced although the resource has just been freed.
    if isinstance(before_dip, NoEstimate) or before_dip.trend_time - insight.made_at <= IMMINENT_SECONDS:
        return outcome
    kept = _with_depletion(result, model, before_dip, has_warning=True)
    return kept if isinstance(kept, Assessed) and kept.insight.status.is_warning else outcome


def _is_at_limit(insight: Insight, limit: Limit, latest_peak: float) -> bool:
    """Return whether a resource has just reached a limit, and has neither breached it nor clearly left it again."""
    if limit.excess(latest_peak) < 0 or insight.status is InsightStatus.BREACHED or insight.is_sudden:
        return False
    return insight.status is not InsightStatus.OK or limit.excess(insight.current) >= 0


def _with_depletion(
    result: Assessed, model: MetricModel, depletion: Depletion | NoEstimate, *, has_warning: bool
) -> Assessed | NoEstimate:
    """Return the result with the crossing and the path that the trend of the peaks gives for one limit."""
    if isinstance(depletion, NoEstimate):
        return depletion
    insight = result.insight
    projection = depletion.projected(model.long_range.seasons)
    crossing = projection.crossing
    if insight.status is not InsightStatus.BREACHED:
        # The trend decides, since the crossing jumps by a whole cycle when another peak becomes the first to reach it.
        is_near = depletion.trend_time - insight.made_at <= _warning_seconds(has_warning=has_warning)
        insight = replace(insight, status=InsightStatus.APPROACHING if is_near else InsightStatus.UNCERTAIN)
    elif not crossing.is_exhaustion:
        return NoEstimate.NOT_RISING  # During a breach, only the time until the resource is full is still of interest.
    insight = replace(
        insight,
        method=ForecastMethod.PEAKS,
        limit=depletion.limit,
        crossing=crossing,
        trend_per_hour=HOUR * projection.per_second,
    )
    return Assessed.along(insight, projection.path(result.path, model.descriptor.bounds))


def _joined(history: Series, recent: Series, newest: Series | None) -> Readings:
    """Join the history and the finer `recent` and `newest` readings into one series that ends with a reading."""
    history = history.between(0, recent.times[0])
    gap_times = np.arange(history.end, recent.times[0], history.step) if len(history) else np.empty(0)
    parts: list[Series | Readings] = [history, Readings(gap_times, np.full(len(gap_times), np.nan)), recent]
    if newest is not None:
        parts.append(newest.between(recent.end, np.inf))
    times = np.concatenate([part.times for part in parts])
    values = np.concatenate([part.values for part in parts])
    count = np.flatnonzero(np.isfinite(values))[-1] + 1
    return Readings(times[:count], values[:count])


def _until_latest_peak(readings: Readings, limit: Limit) -> Readings:
    """Return the readings up to the one that was nearest to the limit within `_MAX_DIP_SECONDS`."""
    positions = np.flatnonzero((readings.times >= readings.times[-1] - _MAX_DIP_SECONDS) & np.isfinite(readings.values))
    peak = max(reversed(positions.tolist()), key=lambda position: limit.excess(float(readings.values[position])))
    return Readings(readings.times[: peak + 1], readings.values[: peak + 1])


# ---- Loads and latencies


def _assess_load(result: Assessed, model: MetricModel, by_model: ForecastPath, *, has_warning: bool) -> Assessed:
    """Return the result with the first crossing of its path, if that makes it more urgent.

    A warning needs the support of the model's own path, `by_model`, since the latest readings are noisy.
    """
    insight, path = result
    candidates = []
    for limit in model.baseline.limits:
        crossing = path.crossing(limit)
        if crossing is None or crossing.expected is None:
            continue
        # A limit that is derived from the history will have moved by then.
        is_reliable = limit.source != "history" and model.history_seconds >= MIN_LONG_HISTORY
        is_near = _is_near(by_model.crossing(limit), insight.made_at, has_warning=has_warning)
        is_warning = is_reliable and is_near and _is_worsening(model.long_range, limit)
        if is_warning or insight.seconds_to_limit(insight.made_at) is None:
            status = InsightStatus.APPROACHING if is_warning else InsightStatus.UNCERTAIN
            candidates.append(Assessed.along(replace(insight, status=status, limit=limit, crossing=crossing), path))
    return min(candidates, key=lambda other: (not other.insight.is_alerting, _seconds_left(other)), default=result)


def _is_worsening(forecast: LongRangeForecast, limit: Limit) -> bool:
    """Return whether the peaks of a forecast move toward a limit, from its first cycle to its last.

    Without this test, the next peak of a steady season would keep a warning on forever. A rise that has been reset more
    than once does not count as worsening, for the same reason.
    """
    if len(forecast.cleanups) > 1:
        return False
    times = forecast.path.times
    cycle_seconds = min(forecast.seasons.longest_seconds, (times[-1] - times[0]) / 2)
    toward_limit = limit.direction * forecast.path.median
    first_peak = toward_limit[times <= times[0] + cycle_seconds].max()
    last_peak = toward_limit[times >= times[-1] - cycle_seconds].max()
    return bool(last_peak - first_peak > _MIN_PEAK_GROWTH * np.ptp(toward_limit))
