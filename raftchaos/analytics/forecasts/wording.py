"""The sentences in forecasts, decompositions and insights. An *insight* is a forecast with a recommendation."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftchaos.analytics.forecasts.arima import Order
from raftchaos.model.api.analytics import Insight

# A recommendation becomes more urgent as the probability of exceeding a limit passes each of these thresholds.
_POSSIBLE: Final = 0.1
_LIKELY: Final = 0.5
_ALMOST_CERTAIN: Final = 0.95

_DURATION_UNITS: Final = (("d", 86_400.0), ("h", 3_600.0), ("min", 60.0))

NO_SEASON: Final = "No season was detected. A season can be detected once the series covers more than two cycles."
CONSTANT_SERIES: Final = "The series never changed."


def duration(seconds: float) -> str:
    """Format a duration in the largest unit that gives a value of at least 2: `90 s`, `15 min`, `24 h`, `12 d`."""
    for unit, size in _DURATION_UNITS:
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} s" if seconds >= 1 else f"{seconds:.2g} s"


def reading_count(count: int) -> str:
    """Format a number of readings: `1 reading`, `9 readings`."""
    return "1 reading" if count == 1 else f"{count} readings"


def order_name(order: Order) -> str:
    """Format an ARIMA order, for example `ARIMA(1,1,0) with drift`."""
    name = f"ARIMA({order.p},{order.d},{order.q})"
    if order.constant and order.d > 0:
        return f"{name} with drift"
    return name


def model_name(periods: Sequence[int], order: Order, *, log_scale: bool) -> str:
    """Name a model, for example `STL(24) + ARIMA(1,0,0) on a log scale`."""
    name = order_name(order)
    if periods:
        method = "STL" if len(periods) == 1 else "MSTL"
        name = f"{method}({','.join(map(str, periods))}) + {name}"
    if log_scale:
        return f"{name} on a log scale"
    return name


def gap_note(count: int) -> str:
    """Return a sentence that says how many readings are missing."""
    return "1 reading is missing." if count == 1 else f"{count} readings are missing."


def outlier_note(count: int) -> str:
    """Return a sentence that says how many readings were treated as outliers."""
    return f"The estimates ignore {reading_count(count)} far from the rest."


def recommendation(insight: Insight, bounds: tuple[float, float]) -> str:
    """Return the recommendation for an insight. `bounds` are the lowest and highest possible values of its metric."""
    if insight.limit is None or insight.crossing_probability is None:
        return _expected_range(insight, bounds)
    metric = insight.metric
    limit = f"{insight.limit:g}"
    probability = insight.crossing_probability
    if probability < _POSSIBLE or insight.crossing_at is None:
        return f"No action needed: {metric} should stay below {limit} ({_percent(1 - probability)})."
    if insight.crossing_at <= insight.made_at and probability >= _LIKELY:
        return f"Act now: {metric} is already above {limit} ({_percent(probability)})."
    outlook = f"exceed {limit} in about {duration(insight.crossing_at - insight.made_at)} ({_percent(probability)})"
    if probability >= _ALMOST_CERTAIN:
        return f"Act now: {metric} will {outlook}."
    if probability >= _LIKELY:
        return f"Plan ahead: {metric} is likely to {outlook}."
    return f"Watch {metric}: it may {outlook}."


def _expected_range(insight: Insight, bounds: tuple[float, float]) -> str:
    """Return the recommendation for a metric without a limit: its predicted value, and which values are unexpected."""
    horizon = duration(insight.horizon_seconds)
    lowest_possible, highest_possible = bounds
    unexpected_ranges = []
    if insight.low > lowest_possible:
        unexpected_ranges.append(f"below {insight.low:.4g}")
    if insight.high < highest_possible:
        unexpected_ranges.append(f"above {insight.high:.4g}")
    if not unexpected_ranges:
        return f"{insight.metric} varies too much to be predicted {horizon} ahead."
    unexpected_description = "different" if insight.low == insight.high else " or ".join(unexpected_ranges)
    return (
        f"No action needed: {insight.metric} should be about {insight.predicted:.4g} in {horizon}. "
        f"If it turns out {unexpected_description}, check its anomalies and recent changes."
    )


def _percent(probability: float) -> str:
    if probability > 0.99:
        return "probability above 99 %"
    return f"probability {100 * probability:.0f} %"
