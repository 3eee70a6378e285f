"""The sentence that summarizes a trend."""

import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftchaos.analytics.forecasts.wording import cleanup_count, duration, reading_count
from raftchaos.analytics.results.recorded_metrics import PER_MINUTE, format_number, format_quantity, metric_label
from raftchaos.analytics.results.views import Trend

_HOUR: Final = 3_600.0
_RATE_UNITS: Final = (
    (730 * 24, "a year", 365.25 * 24),
    (72, "a day", 24.0),
    (0.5, "an hour", 1.0),
    (0, "a minute", 1 / 60),
)
"""The units for rates, as (minimum length of the regime in hours, wording, hours per unit)."""
_MAX_CONFIDENCE: Final = 0.9999  # More would be rounded to 100 %.


class Change(NamedTuple):
    """Two readings that show a change. They were observed: a fitted line can have values that never occurred."""

    before: float
    after: float
    is_ongoing: bool
    """Whether the current regime is this change. Otherwise, the change led to the current regime."""


class Course(NamedTuple):
    """What a series with several regimes has done over the whole period."""

    levels: tuple[float, ...]
    """Readings in the order of time: at the start, at any peak or trough that stands out, and at the end."""
    slight_change: float
    """Levels that differ by less are about the same."""


class Outlier(NamedTuple):
    """A reading that was left out of a trend."""

    at: float
    value: float


@dataclass(frozen=True, kw_only=True)
class Context:
    """The facts that a summary mentions beside the fields of its trend."""

    unit: str
    seconds: float
    """The length of the current regime."""
    period_seconds: float
    """The length of the whole series."""
    course: Course | None
    """None if the series has only one regime."""
    change: Change | None
    cleanup_count: int
    is_seasonal: bool
    is_mostly_zero: bool
    is_too_correlated: bool
    """Whether the direction is unknown because the readings are far from independent."""
    outliers: Sequence[Outlier]
    """The most extreme comes first."""
    latest_reading_at: float
    volatility_threshold: float
    """The standard deviation, relative to the median, that separates stable from volatile."""


def summary(trend: Trend, context: Context) -> str:
    """Say what a metric has done over the whole period and where it is going now, and mention its outliers."""
    metric = metric_label(trend.metric)
    cleanups = f", apart from {cleanup_count(context.cleanup_count)}" if context.cleanup_count else ""
    if context.course is None:
        sentence = _direction(metric, "is", trend, context) + cleanups
    else:
        period = f"over {duration(context.period_seconds)}, {metric} {_course(context.course, context)}{cleanups}"
        sentence = f"{period}; {_latest_regime(trend, context.course, context)}"
    return sentence + _outlier_note(trend, context)


def _course(course: Course, context: Context) -> str:
    if context.cleanup_count:  # The levels have been shifted by the clean-ups, so only their difference is real.
        change = course.levels[-1] - course.levels[0]
        return f"{'rose' if change >= 0 else 'fell'} by {_difference(context.unit, abs(change))}"
    quantities = (_quantity(context.unit, level) for level in course.levels)
    first, *others = (quantity for quantity, _ in itertools.groupby(quantities))
    seasons = ", apart from its seasons" if context.is_seasonal else ""
    if not others:
        return f"stayed at about {first}{seasons}"
    return f"went from {first} to {', then to '.join(others)}{seasons}"


def _latest_regime(trend: Trend, course: Course, context: Context) -> str:
    """Describe the current regime, and the change that belongs to it unless the course has already shown that."""
    if context.seconds >= context.period_seconds:
        return f"on the whole, {_direction('it', 'is', trend, context)}"
    elapsed = duration(context.seconds)
    direction = _direction("it", "has been", trend, context)
    change = context.change
    if (
        change is None
        or context.is_seasonal  # The change includes the seasons, and would seem to contradict the course.
        or abs(change.before - course.levels[-2]) <= course.slight_change
        or _quantity(context.unit, change.before) == _quantity(context.unit, change.after)
    ):
        return f"for the last {elapsed}, {direction}"
    levels = _from_to(context.unit, change.before, change.after)
    if change.is_ongoing:
        return f"for the last {elapsed}, in which it went {levels}, {direction}"
    return f"for the last {elapsed}, since it went {levels}, {direction}"


def constant(metric: str, value: float, unit: str, *, is_seasonal: bool) -> str:
    """Describe a metric whose seasonally adjusted readings are all equal."""
    if is_seasonal:
        return f"{metric_label(metric)} only follows its seasonal pattern, around {_quantity(unit, value)}"
    return f"{metric_label(metric)} never changed: it is {_quantity(unit, value)}"


def too_few_readings(count: int, needed: int) -> str:
    """Explain that a series is too short for a trend."""
    return f"not enough data: {reading_count(count)}, at least {needed} are needed"


def _direction(subject: str, verb: str, trend: Trend, context: Context) -> str:
    if context.is_too_correlated:
        return f"a longer time range is needed to tell whether {subject} has a trend"
    if trend.direction == "unknown":
        return f"it is too early to tell whether {subject} has a trend"
    confidence = f"{100 * min(trend.confidence, _MAX_CONFIDENCE):.4g} % sure"
    if trend.direction in ("increasing", "decreasing"):
        period, hours = next(
            (period, hours) for min_hours, period, hours in _RATE_UNITS if context.seconds >= min_hours * _HOUR
        )
        change = _difference(context.unit, abs(trend.rate_per_hour) * hours)
        if context.unit == PER_MINUTE:
            period = f"every {period.split()[-1]}"  # "3 per minute an hour" is hard to read.
        return f"{subject} {verb} {trend.direction} by {change} {period} ({confidence})"
    if context.is_mostly_zero:
        return f"{subject} {verb} {trend.direction}: no trend, and most of its readings are 0"
    comparison = "less" if trend.direction == "stable" else "more"
    qualifier = "apart from its seasons " if context.is_seasonal else ""
    variation = f"{qualifier}it varies by {comparison} than {100 * context.volatility_threshold:.0f} % of its median"
    return f"{subject} {verb} {trend.direction}: no trend, and {variation} ({confidence})"


def _outlier_note(trend: Trend, context: Context) -> str:
    """Return a clause about the outliers, if there are any: the latest reading, an outage, or the most extreme."""
    outliers = context.outliers
    if not outliers:
        return ""
    latest = max(outliers)
    if latest.at == context.latest_reading_at:
        return f"; the latest reading, {_quantity(context.unit, latest.value)}, does not fit, and was left out"
    changes = [change for change in trend.change_points if trend.since is None or change.at > trend.since]
    outages = [
        (begin, end)
        for begin, end in itertools.pairwise(changes)
        if (begin.after - begin.before) * (end.after - end.before) < 0
        and any(begin.at <= outlier.at < end.at for outlier in outliers)
    ]
    if outages:
        begin, end = max(outages, key=lambda outage: abs(outage[0].after - outage[0].before))
        return f"; it went {_from_to(context.unit, begin.before, begin.after)} for {duration(end.at - begin.at)}"
    subject = "1 reading is" if len(outliers) == 1 else f"{len(outliers)} readings are"
    return f"; {subject} far from the rest, such as {_quantity(context.unit, outliers[0].value)}"


def _from_to(unit: str, before: float, after: float) -> str:
    return f"from {_quantity(unit, before)} to {_quantity(unit, after)}"


def _difference(unit: str, value: float) -> str:
    """Format a change of a metric. That of a share is in percentage points, of which there may be over 100 an hour."""
    points_per_unit = {"%": 1, "ratio": 100}.get(unit)
    if points_per_unit is None:
        return _quantity(unit, value, digits=3)
    return f"{format_number(points_per_unit * value)} percentage points"


def _quantity(unit: str, value: float, digits: int = 4) -> str:
    """Format a value with its unit. A series without one may have any scale, and gets `digits`."""
    if unit:
        return format_quantity(value, unit)
    return format_number(value) if abs(value) >= 10 ** (digits - 1) else f"{value:.{digits}g}"
