"""The limits with which a metric is compared: its objective if it has one, and otherwise a default."""

from dataclasses import dataclass
from typing import Final

import numpy as np

from raftchaos.analytics.results.metric_descriptor import MetricDescriptor
from raftchaos.analytics.results.views import Limit
from raftchaos.analytics.series import Floats, Series
from raftchaos.analytics.spec.objective import ObjectiveKind

CURRENT_READINGS: Final = 5
"""The current value is the median of this many readings, so that one or two outliers do not move it."""
DECISIVE_READINGS: Final = CURRENT_READINGS // 2 + 1
"""This many readings at another level move the current value."""

_CAPACITY_PERCENT: Final = {"cpu": 90.0, "memory": 95.0, "disk": 95.0}
_DEGRADATION_FACTOR: Final = 2.0  # Twice as bad as usual is worth a warning.
_PEAK_FACTOR: Final = 1.5  # A limit stays this far above recurring peaks.
_MIN_LATENCY_INCREASE_MS: Final = 20.0
_MIN_ERROR_INCREASE: Final = 0.02
_MAX_ERROR_RATIO: Final = 0.1  # More errors are never normal, however long they have lasted.
_USUAL_RANGE_QUANTILES: Final = (0.1, 0.9)
_FIRST_READINGS: Final = ((30, 1.0), (12, 1.5), (5, 2.0))
"""Pairs of a number of first readings, and the factor by which later readings must exceed them to be a degradation."""
_TRAFFIC_RISE_FACTOR: Final = 3.0  # Traffic often doubles within an hour of the morning.
_TRAFFIC_DROP_FACTOR: Final = 5.0  # Traffic often halves in the evening, which is no reason for a warning.
_TRAFFIC_CHANGE_SECONDS: Final = 3600


@dataclass(frozen=True)
class Baseline:
    """The usual range and the limits of a metric, in the metric's unit."""

    usual: float
    low: float
    """The lower end of the usual range."""
    high: float
    """The upper end of the usual range."""
    limits: tuple[Limit, ...]
    """At most one limit for each side, the upper one first. A recorded metric always has an upper limit."""

    def allowing_for(self, seasonal: Floats) -> Baseline:
        """Return a copy whose history-based limits lie beyond the extremes of the `seasonal` component.

        A seasonal peak may be too brief to widen the usual range, and would otherwise cause a warning in each cycle.
        """
        limits = []
        for limit in self.limits:
            value = limit.value
            if limit.source == "history" and limit.side == "upper":
                value = max(value, _PEAK_FACTOR * (self.usual + float(seasonal.max())))
            elif limit.source == "history":
                value = min(value, (self.usual + float(seasonal.min())) / _TRAFFIC_DROP_FACTOR)
            if value > 0 or limit.source != "history":
                limits.append(Limit(value, limit.side, limit.source))
        return Baseline(self.usual, self.low, self.high, tuple(limits))

    def tolerating(self, objective: float | None) -> Baseline:
        """Return a copy whose upper limit is at least `objective`, if there is one.

        This keeps the limit of an endpoint from being stricter than the objective of its proxy.
        """
        upper, *others = self.limits
        if objective is None or objective < upper.value:
            return self
        return Baseline(self.usual, self.low, self.high, (Limit(objective, "upper", "objective"), *others))

    def used_headroom(self, value: float, limit: Limit) -> float:
        """Return how far a value has moved from the edge of the usual range (0) to a limit (1)."""
        edge = self.high if limit.side == "upper" else self.low
        # Coming close to a fixed limit, such as a full disk, is a risk even if it has happened before.
        headroom = -limit.excess(self.usual if limit.source == "default" else edge)
        if headroom <= 0:
            return float(limit.excess(value) > 0)
        return 1 + limit.excess(value) / headroom


def current_value(series: Series) -> float:
    """Return the present level of a series that has at least one reading."""
    return float(np.median(series.readings[-CURRENT_READINGS:]))


def baseline_with_limits(metric: MetricDescriptor, series: Series, limits: tuple[Limit, ...]) -> Baseline:
    """Return the usual range of a series with at least two readings, with exactly the given limits.

    A query gets no default limit, because its unit is unknown. A limit from its history would also alert for some of a
    thousand series every day.
    """
    readings = _reference_readings(metric.kind, series)
    low, high = np.quantile(readings, _USUAL_RANGE_QUANTILES).tolist()
    # Most readings of a low error ratio are 0, so their median would understate it. A winsorized mean does not.
    usual = np.mean(np.minimum(readings, high)) if metric.kind is ObjectiveKind.ERRORS else np.median(readings)
    return Baseline(float(usual), low, high, limits)


def find_baseline(metric: MetricDescriptor, series: Series, objective: float | None) -> Baseline:
    """Return the baseline of a recorded metric, whose known unit allows default limits, from at least two readings.

    Args:
        metric: One of `FORECAST_METRICS`, with or without a label.
        series: The metric's history.
        objective: The configured upper limit, if any.
    """
    usual_range = baseline_with_limits(metric, series, ())
    usual = usual_range.usual
    low = usual_range.low
    high = usual_range.high

    if objective is not None:
        upper = Limit(objective, "upper", "objective")
    elif metric.resource is not None:
        upper = Limit(_CAPACITY_PERCENT[metric.resource], "upper", "default")
    elif metric.kind is ObjectiveKind.ERRORS:
        upper = Limit(max(_DEGRADATION_FACTOR * high, usual + _MIN_ERROR_INCREASE), "upper", "history")
        if upper.value > _MAX_ERROR_RATIO:
            upper = Limit(_MAX_ERROR_RATIO, "upper", "default")
    elif metric.kind is ObjectiveKind.TRAFFIC:
        readings = _reference_readings(metric.kind, series)
        # Pauses say nothing about how much traffic the service is used to.
        busy_readings = readings[readings > 0] if readings.any() else series.readings.max()
        peak = float(np.quantile(busy_readings, _USUAL_RANGE_QUANTILES[1]))
        upper = Limit(_TRAFFIC_RISE_FACTOR * peak, "upper", "history")
    else:
        value = max(_DEGRADATION_FACTOR * usual, _PEAK_FACTOR * high, usual + _MIN_LATENCY_INCREASE_MS)
        upper = Limit(value, "upper", "history")

    if metric.kind is ObjectiveKind.TRAFFIC and low > 0:
        return Baseline(usual, low, high, (upper, Limit(low / _TRAFFIC_DROP_FACTOR, "lower", "history")))
    return Baseline(usual, low, high, (upper,))


def _reference_readings(kind: ObjectiveKind, series: Series) -> Floats:
    """Return the readings that define a metric's usual range.

    These are normally the older half of the series. If nearly all of the newer half is above the very first readings,
    only those first readings count, so that a slow or lasting degradation does not raise its own limit. Slow changes of
    traffic are normal, so for traffic only the last hour is left out, and any trailing time without requests.
    """
    readings = series.readings
    half = len(readings) // 2
    if kind is ObjectiveKind.TRAFFIC:
        older = readings[: max(half, len(readings) - int(_TRAFFIC_CHANGE_SECONDS // series.step))]
        return older[: len(np.trim_zeros(readings, "b"))] if readings.any() else older
    low_quantile, high_quantile = _USUAL_RANGE_QUANTILES
    newer_low = np.quantile(readings[half:], low_quantile)
    for count, factor in _FIRST_READINGS:
        first = readings[: min(half, count)]
        first_high = np.quantile(first, high_quantile)
        if newer_low > max(first_high, factor * first_high):
            return first
    return readings[:half]
