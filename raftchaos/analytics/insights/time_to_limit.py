"""Extends an insight from the next half hour to as far as the history supports, which is at most 30 days.

Every expected crossing is reported, but only one within a week is a warning. It is none while a clean-up is likely to
come first, or if it is merely the next peak of a season, which would keep the warning on forever.
"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts.blocks import DAY, block_medians, steps_in
from raftchaos.analytics.forecasts.long_range import LongRangeForecast
from raftchaos.analytics.forecasts.preparation import MIN_READINGS
from raftchaos.analytics.insights.extrapolation import time_to_level
from raftchaos.analytics.insights.metric_model import MetricModel
from raftchaos.analytics.insights.thresholds import current_value
from raftchaos.analytics.results.recorded_metrics import FULL_PERCENT
from raftchaos.analytics.results.views import Crossing, Insight, InsightStatus, Limit, Prediction
from raftchaos.analytics.series import Series
from raftchaos.analytics.spec.objective import ObjectiveKind

_RAISE_SECONDS: Final = 7 * DAY
_KEEP_SECONDS: Final = 10 * DAY
"""A warning lasts until its crossing is this far away (hysteresis), so that each new fit does not toggle it."""
_MAX_DIP_SECONDS: Final = 300  # An improvement ends a warning only once it has lasted longer than this.
_SEASON_HISTORY_SECONDS: Final = 3 * DAY  # In a shorter history, the flank of a daily season may pass for a trend.
_MIN_PEAK_GROWTH: Final = 0.05  # Peaks are growing if they rise by this share of the whole range of their forecast.
_FILLING_STEPS: Final = 18  # These are 90 minutes. A load rarely rises for so long without a setback.
_MONOTONIC_SHARE: Final = 0.9  # A resource that fills makes this share of all its movement toward the limit.
_MIN_USED_HEADROOM: Final = 0.25  # A smaller rise may be a download, or a cache that is warming up.
_MIN_DRIFT_RATIO: Final = 4.0  # A slower rise may be the busy hours of the growth that the forecast already has.
_FULL: Final = Limit(FULL_PERCENT, "upper", "default")


class LongRangeAssessment(NamedTuple):
    """The comparison of a long-range forecast with one limit. The fields are those of `Insight`."""

    status: InsightStatus
    crossing: Crossing | None
    cleanup_level: float | None


def assess_long_range(
    forecast: LongRangeForecast, limit: Limit, current: float, now: float, *, has_warning: bool = False
) -> LongRangeAssessment:
    """Return when a forecast crosses a limit, and whether that deserves a warning.

    Args:
        forecast: The latest forecast of the metric.
        limit: An upper or a lower limit.
        current: The metric's present value. If it is better than the forecast allows, as after a clean-up since the
            fit, the forecast is shifted by the difference.
        now: The time from which to look ahead, in seconds since the epoch.
        has_warning: Whether the metric's previous insight was a warning.
    """
    cleanup_level = forecast.cleanup_level(limit)
    predicted = forecast.at(now)
    best_predicted = min(predicted.low, predicted.high, key=limit.excess)
    improvement = best_predicted - min(current, best_predicted, key=limit.excess)
    remaining = forecast.time_to_limit(replace(limit, value=limit.value + improvement), now)
    if remaining is None:
        return LongRangeAssessment(InsightStatus.OK, None, cleanup_level)
    crossing = Crossing(
        earliest=now + remaining.earliest,
        expected=now + remaining.expected,
        latest=None if remaining.latest is None else now + remaining.latest,
    )
    is_near = remaining.expected <= (_KEEP_SECONDS if has_warning else _RAISE_SECONDS)
    is_warning = is_near and _is_worsening(forecast, limit) and not _awaits_cleanup(limit, current, cleanup_level)
    status = InsightStatus.APPROACHING if is_warning else InsightStatus.UNCERTAIN
    return LongRangeAssessment(status, crossing, cleanup_level)


def with_long_range(insight: Insight, model: MetricModel, recent: Series, *, has_warning: bool) -> Insight:
    """Add what lies beyond its horizon to the insight of a metric with the latest readings `recent`.

    A warning about the next half hour is more urgent, and stays as it is.
    """
    forecast = model.long_range
    if insight.is_sudden or not (_knows_daily_season(model) or _accumulates(model)):
        return insight
    if forecast.end > insight.due_at:
        value, low, high = np.clip(forecast.at(forecast.end), *model.descriptor.bounds).tolist()
        insight = replace(
            insight,
            lookahead_seconds=forecast.end - insight.made_at,
            long_range=Prediction(at=forecast.end, value=value, low=low, high=high),
        )
    if insight.status is InsightStatus.APPROACHING or not model.baseline.limits:
        return insight
    assessments = {
        limit: _assess_limit(insight, model, recent, limit, has_warning=has_warning) for limit in model.baseline.limits
    }
    limit = min(assessments, key=lambda limit: _urgency(assessments[limit]))
    status, crossing, cleanup_level = assessments[limit]
    if crossing is None:
        return insight
    if insight.status is InsightStatus.BREACHED:
        is_still_filling = crossing.is_exhaustion and insight.current < FULL_PERCENT
        return replace(insight, crossing=crossing, cleanup_level=cleanup_level) if is_still_filling else insight
    if not status.is_warning and insight.seconds_to_limit(insight.made_at) is not None:
        return insight
    if crossing.expected is not None:
        level = _FULL if crossing.is_exhaustion else limit
        insight = replace(insight, long_range=_prediction_at_crossing(model, crossing.expected, level))
    return replace(insight, status=status, limit=limit, crossing=crossing, cleanup_level=cleanup_level)


def _prediction_at_crossing(model: MetricModel, time: float, limit: Limit) -> Prediction | None:
    """Return the forecast for the time of a crossing, or None if only the latest readings lead to that crossing."""
    if time > model.long_range.end:
        return None
    value, low, high = np.clip(model.long_range.at(time), *model.descriptor.bounds).tolist()
    reaches_limit = max(limit.excess(low), limit.excess(high)) >= 0
    return Prediction(at=time, value=value, low=low, high=high) if reaches_limit else None


def _assess_limit(
    insight: Insight, model: MetricModel, recent: Series, limit: Limit, *, has_warning: bool
) -> LongRangeAssessment:
    # A default limit only leaves time to act. What users want to know is when the resource runs out.
    is_exhaustion = limit.source == "default" and model.descriptor.resource in ("disk", "memory")
    level = _FULL if is_exhaustion else limit
    current = insight.current
    if has_warning:
        latest = recent.between(recent.times[-1] - _MAX_DIP_SECONDS, recent.end).readings
        current = max(current, *latest.tolist(), key=level.excess)
    assessment = assess_long_range(model.long_range, level, current, insight.made_at, has_warning=has_warning)
    if assessment.crossing is not None:
        is_unusual = level.excess(insight.current) > max(map(level.excess, (model.baseline.low, model.baseline.high)))
        has_come_far = model.baseline.used_headroom(insight.current, level) >= _MIN_USED_HEADROOM
        is_clear = is_unusual and has_come_far and assessment.crossing.latest is not None
        is_reliable = _knows_daily_season(model) or has_warning or is_clear
        # A limit that is derived from the history will have moved by then.
        if not is_reliable or limit.source == "history":
            assessment = assessment._replace(status=InsightStatus.UNCERTAIN)
    # The model of the whole history does not continue a rise that began only hours ago.
    if _may_be_filling(model, recent, level) and (crossing := _crossing_of_regime(model, recent, level)):
        is_reliable = has_warning or crossing.latest is not None
        is_warning = is_reliable and not _awaits_cleanup(level, insight.current, assessment.cleanup_level)
        status = InsightStatus.APPROACHING if is_warning else InsightStatus.UNCERTAIN
        of_regime = assessment._replace(status=status, crossing=crossing)
        # Where both agree, the forecast's range is kept, since it comes from the errors of earlier forecasts.
        earliest = assessment.crossing.earliest if assessment.crossing else math.inf
        if not assessment.status.is_warning or (crossing.expected or math.inf) < earliest:
            assessment = min(assessment, of_regime, key=_urgency)
    if assessment.crossing is None:
        return assessment
    return assessment._replace(crossing=replace(assessment.crossing, is_exhaustion=is_exhaustion))


def _may_be_filling(model: MetricModel, recent: Series, limit: Limit) -> bool:
    """Return whether a recent move toward a limit may be continued for hours.

    The saturation of an objective can be a disk, but also a load that comes and goes. It must therefore have left the
    range of the earlier days, outrun its drift, and hardly have turned around in its latest readings.
    """
    if model.descriptor.objective is None:
        return model.descriptor.resource == "disk"
    if not (_accumulates(model) and _knows_daily_season(model)):
        return False
    if limit.excess(current_value(recent)) <= max(map(limit.excess, model.earlier_range)):
        return False
    drift = abs(model.long_range.drift_per_second) * len(recent) * recent.step
    if np.ptp(recent.readings) < _MIN_DRIFT_RATIO * drift:
        return False
    # Longer parts would smooth away the setbacks by which a load is recognized.
    part_length = min(steps_in(model.long_range.step, recent.step), recent.reading_count // MIN_READINGS)
    levels = block_medians(recent.readings, part_length)[-_FILLING_STEPS:]
    excesses = [limit.excess(level) for level in levels.tolist()]
    return bool(excesses[-1] - excesses[0] > _MONOTONIC_SHARE * np.abs(np.diff(excesses)).sum())


def _crossing_of_regime(model: MetricModel, recent: Series, limit: Limit) -> Crossing | None:
    """Return when a rise or fall that is going on reaches a limit. A longer one is continued further."""
    crossing = time_to_level(model, recent, limit)
    if crossing is not None or model.latest.reading_count <= MIN_READINGS:
        return crossing
    least_excess_at_fit = min(map(limit.excess, model.latest.readings[-MIN_READINGS:].tolist()))
    has_improved_since_fit = limit.excess(current_value(recent)) < least_excess_at_fit
    return None if has_improved_since_fit else time_to_level(model, model.latest, limit)


def _urgency(assessment: LongRangeAssessment) -> tuple[int, float]:
    expected = assessment.crossing.expected if assessment.crossing else None
    return list(InsightStatus).index(assessment.status), expected or 0.0


def _knows_daily_season(model: MetricModel) -> bool:
    return model.history_seconds >= _SEASON_HISTORY_SECONDS


def _accumulates(model: MetricModel) -> bool:
    """Return whether a metric is likely to be an amount that builds up, and not a load that follows the time of day."""
    return model.descriptor.kind is ObjectiveKind.SATURATION and model.descriptor.resource != "cpu"


def _awaits_cleanup(limit: Limit, current: float, cleanup_level: float | None) -> bool:
    return cleanup_level is not None and limit.excess(current) <= limit.excess(cleanup_level)


def _is_worsening(forecast: LongRangeForecast, limit: Limit) -> bool:
    """Return whether the last cycle of a forecast goes further toward a limit, or beyond it, than the first."""
    cycle_seconds = forecast.step * max(map(len, forecast.cycles), default=0)
    cycle_seconds = min(cycle_seconds, (forecast.end - forecast.start) / 2)
    toward_limit = forecast.median if limit.side == "upper" else -forecast.median
    first_peak = toward_limit[forecast.times <= forecast.start + cycle_seconds].max()
    last_peak = toward_limit[forecast.times >= forecast.end - cycle_seconds].max()
    return bool(last_peak - first_peak > _MIN_PEAK_GROWTH * np.ptp(toward_limit))
