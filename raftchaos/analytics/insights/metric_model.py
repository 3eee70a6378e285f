"""Fits the forecast and the seasons of a metric's whole history. This is the slow part, which needs statsmodels."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from raftchaos.analytics.forecasts.long_range import LongRangeForecast, fit_long_range
from raftchaos.analytics.forecasts.results import predict_metric
from raftchaos.analytics.insights.thresholds import DECISIVE_READINGS, Baseline
from raftchaos.analytics.results.analyst_report import LatestComponents
from raftchaos.analytics.results.metric_descriptor import MetricDescriptor
from raftchaos.analytics.results.views import HORIZON_SECONDS, Forecast
from raftchaos.analytics.series import CompactSeries, Series
from raftchaos.common.errors import RaftchaosError, UsageError

_DEFAULT_LIFETIME_SECONDS: Final = 600.0
MAX_LIFETIME_SECONDS: Final = 3600.0
"""A model of the host is replaced after this time, even if all readings have agreed with it."""
LIFETIME_PER_HISTORY: Final = 2.0
"""The longest time for which a model is used, as a multiple of the length of its history."""


@dataclass(frozen=True, kw_only=True)
class Subject:
    """A metric to model at the time `now`, with its fault-free `series`."""

    descriptor: MetricDescriptor
    series: Series
    baseline: Baseline
    now: float
    proxy: str | None = None
    endpoints: tuple[str, ...] = ()
    lifetime_seconds: float = _DEFAULT_LIFETIME_SECONDS
    """The time until the next model is ready. The short forecast is extended by this time."""

    @property
    def metric(self) -> str:
        """The name of the metric."""
        return self.descriptor.name


@dataclass(frozen=True, kw_only=True)
class MetricModel:
    """The forecast, seasons and limits of a metric, which every assessment uses until the next fit."""

    descriptor: MetricDescriptor
    forecast: Forecast
    """The short forecast, with a point for each step."""
    long_range: LongRangeForecast
    trend: float
    """The trend component of the last reading."""
    history_seconds: float
    history: CompactSeries | None
    """The readings to which the model was fitted, or None unless the metric is a resource that can run out."""
    baseline: Baseline
    proxy: str | None
    endpoints: tuple[str, ...]
    horizon_seconds: float
    """How far the short forecasts of the insights look ahead."""

    def components_at(self, time: float, observed: float) -> LatestComponents:
        """Split a reading from after the fit into trend, seasons and remainder."""
        seasonal = float(self.long_range.seasons.at(np.array([time]))[0])
        return LatestComponents(observed, self.trend, seasonal, observed - self.trend - seasonal)


def has_left_interval(forecast: Forecast, recent: Series) -> bool:
    """Return whether the latest readings are all above or all below the 95 % interval of a forecast.

    A reading from before the forecast is compared with its first step, as the model may have taken it for an outlier.
    """
    times = recent.times[np.isfinite(recent.values)][-DECISIVE_READINGS:]
    indices = np.clip((times - forecast.points[0].at) // forecast.step_seconds, 0, len(forecast.points) - 1)
    points = [forecast.points[int(index)] for index in indices]
    readings = recent.readings[-DECISIVE_READINGS:]
    is_above = readings > [point.high95 for point in points]
    is_below = readings < [point.low95 for point in points]
    return bool(is_above.all() or is_below.all())


def fit_all(subjects: Sequence[Subject]) -> dict[str, MetricModel | RaftchaosError]:
    """Return the model of each metric, or the error that prevented it."""
    results: dict[str, MetricModel | RaftchaosError] = {}
    for subject in subjects:
        try:
            results[subject.metric] = _fit(subject)
        except UsageError as error:
            results[subject.metric] = error
        except Exception as error:  # noqa: BLE001 - it is reported, and must not clear the other metrics' warnings
            results[subject.metric] = RaftchaosError(f"the analysis failed: {error!r}")
    return results


def _fit(subject: Subject) -> MetricModel:
    series = subject.series
    horizon_seconds = min(HORIZON_SECONDS, len(series) * series.step)
    forecast_seconds = horizon_seconds + min(subject.lifetime_seconds, LIFETIME_PER_HISTORY * len(series) * series.step)
    fit = fit_long_range(series)
    return MetricModel(
        descriptor=subject.descriptor,
        forecast=predict_metric(subject.descriptor, fit.model, series, subject.now, forecast_seconds),
        long_range=fit.forecast,
        trend=float(np.clip(fit.decomposed.components.trend[-1], *subject.descriptor.bounds)),
        history_seconds=len(series) * series.step,
        history=CompactSeries.of(series) if subject.descriptor.is_exhaustible else None,
        baseline=subject.baseline.allowing_for(fit.forecast.seasons.at(series.times)),
        proxy=subject.proxy,
        endpoints=subject.endpoints,
        horizon_seconds=horizon_seconds,
    )
