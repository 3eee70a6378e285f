"""Adds the time until a limit to an insight, up to 30 days ahead.

For a resource, `forecasts.depletion` estimates that time, whether it is minutes or weeks away. For a load or a latency,
the model's long-range forecast gives it. Every expected crossing is reported, but only one within a week is a warning.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts.blocks import DAY
from raftchaos.analytics.forecasts.depletion import MIN_RISE, NoEstimate, estimate_time_left
from raftchaos.analytics.forecasts.long_range import MAX_SECONDS_AHEAD, MIN_LONG_HISTORY, LongRangeForecast
from raftchaos.analytics.insights.metric_model import MetricModel
from raftchaos.analytics.results.recorded_metrics import FULL_PERCENT
from raftchaos.analytics.results.views import (
    IMMINENT_SECONDS,
    Crossing,
    Insight,
    InsightStatus,
    Limit,
    Prediction,
    Projection,
)
from raftchaos.analytics.series import Floats, Series

WARNING_SECONDS: Final = 7 * DAY
"""A crossing that is expected within this time is a warning."""
_HYSTERESIS: Final = 10 / 7
"""The factor by which an existing warning tolerates a later crossing, or a smaller rise, than a new warning needs."""
_MAX_DIP_SECONDS: Final = 300  # An improvement ends a warning only once it has lasted longer than this.
_MIN_PEAK_GROWTH: Final = 0.05  # Peaks are growing if they rise by this share of the whole range of their forecast.


class _Readings(NamedTuple):
    """Values with NaN for gaps, at ascending times whose spacing may vary."""

    times: Floats
    values: Floats


def with_time_to_limit(
    insight: Insight, model: MetricModel, recent: Series, newest: Series | None, *, has_warning: bool
) -> Insight:
    """Return an insight about the next half hour, extended as far as the metric's history supports.

    Args:
        insight: The comparison of the metric's level and short forecast with its limits.
        model: The latest model of the metric.
        recent: The fault-free readings of about the last hour.
        newest: Later fault-free readings in shorter steps, if the metric has them.
        has_warning: Whether the metric's previous insight was a warning.
    """
    knows_daily_season = model.history_seconds >= MIN_LONG_HISTORY
    if (knows_daily_season or model.descriptor.is_exhaustible) and not insight.is_sudden:
        insight = _with_end_of_forecast(insight, model)
    if model.history is not None and model.baseline.limits:
        readings = _joined(model.history.series(), recent, newest)
        of_resource = _assess_resource(insight, model, readings, has_warning=has_warning)
        if of_resource is not None:
            return of_resource
    if not knows_daily_season or insight.is_sudden or insight.status.is_warning:
        return insight
    return _assess_load(insight, model, recent, has_warning=has_warning)


def _with_end_of_forecast(insight: Insight, model: MetricModel) -> Insight:
    """Return the insight with the last prediction of the long-range forecast, if that is beyond its own horizon."""
    end = model.long_range.end
    if end <= insight.due_at:
        return insight
    return replace(insight, lookahead_seconds=end - insight.made_at, long_range=_prediction(model, end))


def _prediction(model: MetricModel, time: float) -> Prediction:
    value, low, high = np.clip(model.long_range.at(time), *model.descriptor.bounds).tolist()
    return Prediction(at=time, value=value, low=low, high=high)


def _is_near(crossing: Crossing, now: float, *, has_warning: bool) -> bool:
    seconds = _HYSTERESIS * WARNING_SECONDS if has_warning else WARNING_SECONDS
    return crossing.expected is not None and crossing.expected - now <= seconds


# ---- Resources


def _assess_resource(insight: Insight, model: MetricModel, readings: _Readings, *, has_warning: bool) -> Insight | None:
    """Return the insight with the time at which its resource runs out, or None if the series behaves like a load.

    A crossing that the short forecast predicts is discarded, because that forecast continues the rise before each
    routine clean-up. A breach that has already begun is kept.
    """
    outcomes = [_assess_limit(insight, limit, readings, has_warning=has_warning) for limit in model.baseline.limits]
    running_out = [outcome for outcome in outcomes if isinstance(outcome, Insight)]
    if running_out:
        return min(running_out, key=lambda outcome: outcome.seconds_to_limit(outcome.made_at) or 0.0)
    if NoEstimate.REACHES_LIMIT in outcomes:
        return None
    if insight.limit is None or insight.is_sudden or insight.is_beyond_limit(insight.current):
        return insight
    return _without_contradiction(replace(insight, status=InsightStatus.OK, crossing=None), model, insight.limit)


def _assess_limit(insight: Insight, limit: Limit, readings: _Readings, *, has_warning: bool) -> Insight | NoEstimate:
    """Return the insight with the time until one limit. A brief dip of the readings does not end a warning."""
    outcome = _with_estimate(insight, limit, readings, has_warning=has_warning)
    if not has_warning or (isinstance(outcome, Insight) and outcome.status.is_warning):
        return outcome
    until_peak = _until_latest_peak(readings, limit)
    if _is_at_limit(insight, limit, float(until_peak.values[-1])):
        # A breach takes several readings, and the warning must not pause until then.
        crossing = Crossing(earliest=insight.made_at, expected=insight.made_at, latest=None)
        return replace(insight, status=InsightStatus.APPROACHING, limit=limit, crossing=crossing)
    before_dip = _with_estimate(insight, limit, until_peak, has_warning=True)
    # A crossing within the hour is not kept, or it would be announced although the resource has just been freed.
    if isinstance(before_dip, Insight) and (before_dip.seconds_to_limit(insight.made_at) or 0.0) > IMMINENT_SECONDS:
        return before_dip if before_dip.status.is_warning else outcome
    return outcome


def _is_at_limit(insight: Insight, limit: Limit, latest_peak: float) -> bool:
    """Return whether a resource has just reached a limit, and has neither breached it nor clearly left it again."""
    if limit.excess(latest_peak) < 0 or insight.status is InsightStatus.BREACHED or insight.is_sudden:
        return False
    return insight.status is not InsightStatus.OK or limit.excess(insight.current) >= 0


def _with_estimate(insight: Insight, limit: Limit, readings: _Readings, *, has_warning: bool) -> Insight | NoEstimate:
    """Return the insight with the crossing and the projection that `estimate_time_left` gives for one limit."""
    level = _level_of_exhaustion(limit)
    sign = 1 if limit.side == "upper" else -1
    time_left = estimate_time_left(
        readings.times,
        sign * readings.values,
        sign * limit.value,
        capacity=sign * level,
        min_rise=MIN_RISE / _HYSTERESIS if has_warning else MIN_RISE,
    )
    if isinstance(time_left, NoEstimate):
        return time_left
    is_breached = insight.status is InsightStatus.BREACHED
    # During a breach, only the time until the resource is full is still of interest.
    if time_left.expected > MAX_SECONDS_AHEAD or (is_breached and level == limit.value):
        return NoEstimate.NOT_RISING
    start_at = float(readings.times[-1])
    start_value = float(readings.values[-1])
    expected_at = start_at + time_left.expected
    crossing = Crossing(
        earliest=start_at + time_left.earliest,
        expected=expected_at,
        latest=start_at + time_left.latest,
        is_exhaustion=level != limit.value,
    )
    slowest, fastest = ((level - start_value) / seconds for seconds in (time_left.latest, time_left.earliest))
    projection = Projection(
        start_at=start_at,
        start_value=start_value,
        end_at=start_at + time_left.latest,
        level=level,
        per_second=(level - start_value) / time_left.expected,
        low_per_second=min(slowest, fastest),
        high_per_second=max(slowest, fastest),
    )
    if is_breached:
        status = InsightStatus.BREACHED
    elif _is_near(crossing, insight.made_at, has_warning=has_warning):
        status = InsightStatus.APPROACHING
    else:
        status = InsightStatus.UNCERTAIN
    return replace(
        insight,
        status=status,
        limit=limit,
        crossing=crossing,
        projection=projection,
        long_range=projection.at(expected_at),
        lookahead_seconds=max(insight.lookahead_seconds, expected_at - insight.made_at),
    )


def _level_of_exhaustion(limit: Limit) -> float:
    """Return the usage for which the remaining time is reported.

    This is the limit, or 100 % for a default limit, which only serves to leave time to act.
    """
    return FULL_PERCENT if limit.source == "default" else limit.value


def _without_contradiction(insight: Insight, model: MetricModel, limit: Limit) -> Insight:
    """Return an insight without a crossing in a form whose chart shows none either.

    The model expects no clean-ups, so its forecast may still pass the limit. A flat projection then replaces it.
    """
    level = _level_of_exhaustion(limit)
    by_model = model.long_range.time_to_limit(replace(limit, value=level), insight.made_at)
    if by_model is None and not insight.is_beyond_limit(insight.predicted):
        return insight
    end_at = insight.made_at + insight.lookahead_seconds
    projection = Projection(start_at=insight.made_at, start_value=insight.current, end_at=end_at, level=level)
    return replace(insight, projection=projection, long_range=projection.at(end_at))


def _joined(history: Series, recent: Series, newest: Series | None) -> _Readings:
    """Join the history and the finer `recent` and `newest` readings into one series that ends with a reading."""
    history = history.between(0, recent.times[0])
    gap_times = np.arange(history.end, recent.times[0], history.step) if len(history) else np.empty(0)
    parts: list[Series | _Readings] = [history, _Readings(gap_times, np.full(len(gap_times), np.nan)), recent]
    if newest is not None:
        parts.append(newest.between(recent.end, np.inf))
    times = np.concatenate([part.times for part in parts])
    values = np.concatenate([part.values for part in parts])
    count = np.flatnonzero(np.isfinite(values))[-1] + 1
    return _Readings(times[:count], values[:count])


def _until_latest_peak(readings: _Readings, limit: Limit) -> _Readings:
    """Return the readings up to the one that was nearest to the limit within `_MAX_DIP_SECONDS`."""
    positions = np.flatnonzero((readings.times >= readings.times[-1] - _MAX_DIP_SECONDS) & np.isfinite(readings.values))
    peak = max(reversed(positions.tolist()), key=lambda position: limit.excess(float(readings.values[position])))
    return _Readings(readings.times[: peak + 1], readings.values[: peak + 1])


# ---- Loads and latencies


def _assess_load(insight: Insight, model: MetricModel, recent: Series, *, has_warning: bool) -> Insight:
    """Return the insight with the first crossing of the long-range forecast, if that makes it more urgent."""
    forecast = model.long_range
    levels = [insight.current]
    if has_warning:
        levels += recent.between(recent.times[-1] - _MAX_DIP_SECONDS, recent.end).readings.tolist()
    candidates = []
    for limit in model.baseline.limits:
        crossing = _crossing_of_forecast(forecast, limit, max(levels, key=limit.excess), insight.made_at)
        if crossing is None or crossing.expected is None:
            continue
        # A limit that is derived from the history will have moved by then.
        is_reliable = limit.source != "history" and _is_worsening(forecast, limit)
        is_warning = is_reliable and _is_near(crossing, insight.made_at, has_warning=has_warning)
        if is_warning or insight.seconds_to_limit(insight.made_at) is None:
            status = InsightStatus.APPROACHING if is_warning else InsightStatus.UNCERTAIN
            prediction = _prediction(model, crossing.expected)
            candidates.append(replace(insight, status=status, limit=limit, crossing=crossing, long_range=prediction))
    return min(
        candidates,
        key=lambda candidate: (not candidate.is_alerting, candidate.seconds_to_limit(candidate.made_at) or 0.0),
        default=insight,
    )


def _crossing_of_forecast(forecast: LongRangeForecast, limit: Limit, current: float, now: float) -> Crossing | None:
    """Return when a forecast crosses a limit, or None if it does not.

    If `current` is on the safe side of the forecast's interval, the whole forecast is first shifted by that distance.
    """
    predicted = forecast.at(now)
    best_predicted = min(predicted.low, predicted.high, key=limit.excess)
    improvement = best_predicted - min(current, best_predicted, key=limit.excess)
    remaining = forecast.time_to_limit(replace(limit, value=limit.value + improvement), now)
    if remaining is None:
        return None
    return Crossing(
        earliest=now + remaining.earliest,
        expected=now + remaining.expected,
        latest=None if remaining.latest is None else now + remaining.latest,
    )


def _is_worsening(forecast: LongRangeForecast, limit: Limit) -> bool:
    """Return whether the peaks of a forecast move toward a limit, from its first cycle to its last.

    Without this test, the next peak of a steady season would keep a warning on forever. A rise that has been reset more
    than once does not count as worsening, for the same reason.
    """
    if len(forecast.cleanups) > 1:
        return False
    cycle_seconds = forecast.step * max(map(len, forecast.cycles), default=0)
    cycle_seconds = min(cycle_seconds, (forecast.end - forecast.start) / 2)
    toward_limit = forecast.median if limit.side == "upper" else -forecast.median
    first_peak = toward_limit[forecast.times <= forecast.start + cycle_seconds].max()
    last_peak = toward_limit[forecast.times >= forecast.end - cycle_seconds].max()
    return bool(last_peak - first_peak > _MIN_PEAK_GROWTH * np.ptp(toward_limit))
