"""The sentences in forecasts and decompositions."""

from collections.abc import Sequence
from typing import Final

from raftchaos.analytics.forecasts.arima import Order
from raftchaos.analytics.results.views import ForecastMethod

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


def aggregated_model_name(periods: Sequence[int], order: Order, *, has_drift: bool) -> str:
    """Name a model of hourly medians, for example `season(288) + hourly ARIMA(0,1,1) with drift`."""
    name = f"hourly {order_name(order._replace(constant=False))}"
    if periods:
        name = f"season({','.join(map(str, periods))}) + {name}"
    return f"{name} with drift" if has_drift else name


def method_name(method: ForecastMethod, model: str) -> str:
    """Name the method behind a path, given the name of the series' model."""
    return {
        ForecastMethod.MODEL: model,
        ForecastMethod.REGIME: f"the course of the latest readings, and then {model}",
        ForecastMethod.PEAKS: "the trend of the peaks",
        ForecastMethod.LEVEL: "the level of the newest readings",
        ForecastMethod.DATE: "the days until the date",
    }[method]


def reach_note(seconds: float) -> str:
    """Return a sentence that says why a forecast ends before the requested horizon."""
    return f"The readings support no forecast further ahead than {duration(seconds)}."


def cleanup_count(count: int) -> str:
    """Format a number of clean-ups: `1 clean-up`, `3 clean-ups`."""
    return "1 clean-up" if count == 1 else f"{count} clean-ups"


def cleanup_forecast_note(count: int) -> str:
    """Return a sentence that says that a forecast expects no further clean-up."""
    return f"The series had {cleanup_count(count)}. The forecast holds unless it is cleaned, as before."


def cleanup_trend_note(count: int) -> str:
    """Return a sentence that says which component holds the clean-ups."""
    return f"The trend includes {cleanup_count(count)}."


def short_history_note(seconds: float) -> str:
    """Return a sentence that says that the requested horizon is longer than the history."""
    return f"The history covers only {duration(seconds)}, so it supports no reliable forecast further ahead than that."


def gap_note(count: int) -> str:
    """Return a sentence that says how many readings are missing."""
    return "1 reading is missing." if count == 1 else f"{count} readings are missing."


def outlier_note(count: int) -> str:
    """Return a sentence that says how many readings were treated as outliers."""
    return f"The estimates ignore {reading_count(count)} far from the rest."
