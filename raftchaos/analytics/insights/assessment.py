"""Decides whether a metric is beyond a limit, or will be within the next half hour.

A warning is about the level of a metric. Single readings beyond a limit are left to the anomaly detectors.
"""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from statistics import NormalDist
from typing import Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.analyses import decompose_metric, forecast_metric, seasonal_at
from raftchaos.analytics.insights import wording
from raftchaos.analytics.insights.recent_trend import extrapolate_recent_trend
from raftchaos.analytics.insights.thresholds import CURRENT_READINGS, Baseline, current_value
from raftchaos.analytics.series import Series
from raftchaos.errors import RaftchaosError, UsageError
from raftchaos.model.api.analytics import (
    Crossing,
    Decomposition,
    Forecast,
    ForecastPoint,
    Insight,
    InsightStatus,
    Limit,
)
from raftchaos.model.recorded_metrics import value_bounds

HORIZON_SECONDS: Final = 1800
"""An insight looks this far ahead, but no further than its history reaches back."""
_WARNING_PROBABILITY: Final = 0.8
_WATCH_PROBABILITY: Final = 0.025  # Below this, the 95 % interval of the level stays within the limit.
_MIN_USED_HEADROOM: Final = 0.3
"""A rise causes a warning only once it has come this far from the usual range toward the limit."""
_RECOVERED_READINGS: Final = CURRENT_READINGS // 2 + 1  # This many usual readings bring the current value back.
_BREACH_STANDARD_ERRORS: Final = 3.5  # This is strict because the test is repeated every few minutes.
_BREACH_WINDOWS: Final = (CURRENT_READINGS, 30)  # A large excess shows in a few readings; a small one needs more.
_NOISE_QUANTILE: Final = 0.9  # Larger differences between consecutive readings are clipped to estimate the noise.
_Z_80: Final = NormalDist().inv_cdf(0.9)  # The half-width of an 80 % interval, in standard deviations.


@dataclass(frozen=True)
class Subject:
    """A metric to assess at the time `now`, with its fault-free `series`."""

    metric: str
    series: Series
    recent: Series
    """The end of `series` in shorter steps, if its own are too long to show a change promptly; otherwise all of it."""
    baseline: Baseline
    endpoints: tuple[str, ...]
    now: float


@dataclass(frozen=True)
class Assessment:
    """The results for one metric."""

    insight: Insight
    decomposition: Decomposition


def assess_all(subjects: Sequence[Subject]) -> dict[str, Assessment | RaftchaosError]:
    """Return the assessment of each metric, or the error that prevented it."""
    results: dict[str, Assessment | RaftchaosError] = {}
    for subject in subjects:
        try:
            results[subject.metric] = assess(subject)
        except UsageError as error:
            results[subject.metric] = error
        except Exception as error:  # noqa: BLE001 - it is reported, and must not clear the other metrics' warnings
            results[subject.metric] = RaftchaosError(f"the analysis failed: {error!r}")
    return results


def assess(subject: Subject) -> Assessment:
    """Decompose and forecast a metric, and compare it with the limit that is most at risk.

    Raises:
        UsageError: No model can be fitted to the series.
    """
    series = subject.series
    forecast = forecast_metric(subject.metric, series, subject.now, min(HORIZON_SECONDS, len(series) * series.step))
    decomposition = decompose_metric(subject.metric, series, series)
    subject = dataclasses.replace(
        subject, baseline=subject.baseline.allowing_for(seasonal_at(decomposition, series.times))
    )
    forecasts = [forecast]
    if continued := extrapolate_recent_trend(
        subject.recent, decomposition, forecast.points, value_bounds(subject.metric)
    ):
        forecasts.append(replace(forecast, points=continued))
    candidates = [_compare(subject, candidate, limit) for candidate in forecasts for limit in subject.baseline.limits]
    insight = min(candidates, key=urgency_rank)
    return Assessment(wording.with_wording(insight), decomposition)


def urgency_rank(insight: Insight) -> int:
    """Return a sort key that puts the most urgent insight first."""
    return list(InsightStatus).index(insight.status)


def is_breached(series: Series, limit: Limit) -> bool:
    """Return whether the current level is beyond a limit by more than the noise of the readings explains.

    The noise is estimated from successive differences (von Neumann et al. 1941), which a trend hardly affects.
    """
    if limit.excess(current_value(series)) <= 0:
        return False
    readings = series.readings
    differences = np.abs(np.diff(readings))
    differences = np.minimum(differences, np.quantile(differences, _NOISE_QUANTILE))
    noise = math.sqrt(np.mean(differences**2) / 2)
    windows = (readings[-count:] for count in _BREACH_WINDOWS)
    return any(
        limit.excess(float(window.mean())) > _BREACH_STANDARD_ERRORS * noise / math.sqrt(len(window))
        for window in windows
    )


def _compare(subject: Subject, forecast: Forecast, limit: Limit) -> Insight:
    current = current_value(subject.recent)
    probability = _probability_beyond(forecast.points, limit)
    if not _may_warn_ahead(subject, forecast, limit):
        probability = min(probability, _WARNING_PROBABILITY)
    if is_breached(subject.recent, limit):
        status = InsightStatus.BREACHED
        probability = 1.0
    elif probability > _WARNING_PROBABILITY:
        status = InsightStatus.APPROACHING
    elif probability > _WATCH_PROBABILITY or limit.excess(current) > 0:
        status = InsightStatus.UNCERTAIN
    else:
        status = InsightStatus.OK
    last = forecast.points[-1]
    return Insight(
        metric=subject.metric,
        unit=forecast.unit,
        endpoints=subject.endpoints,
        status=status,
        made_at=forecast.points[0].at,
        due_at=last.at,
        step_seconds=forecast.step_seconds,
        horizon_seconds=len(forecast.points) * forecast.step_seconds,
        usual=subject.baseline.usual,
        current=current,
        predicted=last.value,
        low=last.low95,
        high=last.high95,
        limit=limit,
        crossing_probability=probability,
        crossing=None if status in (InsightStatus.OK, InsightStatus.BREACHED) else _crossing(forecast.points, limit),
    )


def _may_warn_ahead(subject: Subject, forecast: Forecast, limit: Limit) -> bool:
    """Return whether a predicted crossing is enough for a warning.

    Until a season has been seen twice, its flanks look like trends, and the forecast overstates the probability. The
    metric must therefore have left its usual range already. Falling traffic never qualifies, as it falls every evening.
    """
    if limit.side == "lower":
        return False
    baseline = subject.baseline
    # After a recovery, the forecast may lag behind the latest readings.
    level = min(forecast.points[0].value, float(subject.recent.readings[-_RECOVERED_READINGS:].max()))
    is_exceeded_at_usual_peaks = limit.excess(baseline.high) >= 0
    return is_exceeded_at_usual_peaks or baseline.used_headroom(level, limit) >= _MIN_USED_HEADROOM


def _probability_beyond(points: Sequence[ForecastPoint], limit: Limit) -> float:
    """Return the highest probability that the level is beyond the limit, by a normal approximation.

    A prediction interval is that of one reading. The level is an average of several, which removes most of their noise.
    That noise is taken to be the forecast's smallest variance.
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


def _crossing(points: Sequence[ForecastPoint], limit: Limit) -> Crossing | None:
    """Return when the nearer and the farther bound of the 80 % interval cross the limit."""

    def first_time_beyond(values: Iterable[float]) -> float | None:
        return next((point.at for point, value in zip(points, values, strict=True) if limit.excess(value) > 0), None)

    earliest = first_time_beyond(max(point.low80, point.high80, key=limit.excess) for point in points)
    latest = first_time_beyond(min(point.low80, point.high80, key=limit.excess) for point in points)
    return None if earliest is None else Crossing(earliest, latest)
