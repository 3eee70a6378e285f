"""Describes the anomalies, the forecast, the trend and the decomposition of a series."""

import math
from collections.abc import Callable, Iterable, Iterator, Sequence

lazy from rich.console import RenderableType

from raftchaos.analytics.results.recorded_metrics import FULL_PERCENT
from raftchaos.analytics.results.views import Crossing, Decomposition, Forecast, Limit, SeriesAnomaly, Trend
from raftchaos.cli.timeparse import format_span
from raftchaos.cli.views.output import escape, format_utc, table
lazy from raftchaos.analytics.forecasts.path import ForecastPath

_MIN_RELATIVE_RANGE = 0.01
_MAX_FORECAST_ROWS = 24
_MAX_DECOMPOSITION_ROWS = 24  # This many rows fit on a screen.
_MAX_SHOWN_SCORE = 999  # In a series without noise, any change has a huge score.


def series_format(values: Iterable[float | None]) -> Callable[[float], str]:
    """Return a formatter that shows three digits of the range of `values`, whatever their unit and level."""
    finite_values = [value for value in values if value is not None and math.isfinite(value)] or [0.0]
    level = max(map(abs, finite_values))
    # The range of a nearly constant series is only rounding noise.
    scale = min(level, max(max(finite_values) - min(finite_values), _MIN_RELATIVE_RANGE * level)) or 1.0
    decimals = max(0, 2 - math.floor(math.log10(scale)))
    return lambda value: f"{value:z,.{decimals}f}"


def unit_note(unit: str) -> list[str]:
    """Return a line with the unit, if it is known."""
    return [f"Unit: {escape(unit)}"] if unit else []


def anomaly_table(anomalies: Sequence[tuple[str, SeriesAnomaly]], *, with_names: bool) -> RenderableType:
    """Return a table of incidents, each of which comes with the name of its series."""
    numbers = ("value", "usual", "score")
    rows = table(*(["series"] if with_names else []), "since", "until", "type", *numbers, right=numbers)
    for name, anomaly in anomalies:
        number = series_format((anomaly.value, anomaly.usual))
        until = "" if anomaly.end is None else format_utc(anomaly.end)
        rows.add_row(
            *([escape(name)] if with_names else []),
            format_utc(anomaly.start),
            "the last reading" if anomaly.ongoing else until,
            _anomaly_type(anomaly),
            number(anomaly.value),
            number(anomaly.usual),
            f"{anomaly.score:.1f}" if anomaly.score <= _MAX_SHOWN_SCORE else f">{_MAX_SHOWN_SCORE}",
        )
    return rows


def _anomaly_type(anomaly: SeriesAnomaly) -> str:
    direction = "rise" if anomaly.value > anomaly.usual else "drop"
    description = "level shift" if anomaly.type == "levelShift" else direction
    if not anomaly.important:
        description = f"minor {description}"
    return f"{description} during a fault" if anomaly.expected else description


def forecast_parts(prediction: Forecast, limits: Sequence[Limit]) -> list[RenderableType]:
    """Return a table of a forecast, its insight, when it crosses each of the limits, and its notes."""
    rows = table("time", "expected", "80 %", "95 %", "naive", right=("expected", "naive"))
    number = series_format(value for point in prediction.points for value in (point.low95, point.high95))
    stride = math.ceil(len(prediction.points) / _MAX_FORECAST_ROWS)
    for point in prediction.points[stride - 1 :: stride]:
        interval_80 = f"{number(point.low80)} to {number(point.high80)}"
        interval_95 = f"{number(point.low95)} to {number(point.high95)}"
        rows.add_row(format_utc(point.at), number(point.value), interval_80, interval_95, number(point.naive))
    failures = [f"{name} could not be fitted: {reason}" for name, reason in prediction.fit_errors.items()]
    notes = [escape(line) for line in (*prediction.notes, *failures, f"Model: {prediction.model}")]
    notes.append("The naive forecast, for comparison, repeats the last season or the last value.")
    if stride > 1:
        notes.append(f"These are {rows.row_count} of {len(prediction.points):,} steps. Use -o json for all.")
    summary = [] if prediction.insight is None else [escape(prediction.insight.summary)]
    crossings = [crossing_line(prediction, limit) for limit in limits]
    return [rows, *summary, *crossings, *notes, *unit_note(prediction.unit)]


def crossing_of(prediction: Forecast, limit: Limit) -> Crossing | None:
    """Return when a forecast reaches a limit. Its insight knows that time even beyond the horizon."""
    insight = prediction.insight
    if insight is not None and insight.limit is not None and insight.crossing is not None:
        level = FULL_PERCENT if insight.crossing.is_exhaustion else insight.limit.value
        if (level, insight.limit.side) == (limit.value, limit.side):
            return insight.crossing
    return ForecastPath.of(prediction.points).crossing(limit)


def crossing_line(prediction: Forecast, limit: Limit) -> str:
    """Return a sentence that says when a forecast crosses a limit."""
    crossing = crossing_of(prediction, limit)
    beyond = f"{'above' if limit.side == 'upper' else 'below'} {limit.value:g}"
    end = format_utc(prediction.points[-1].at)
    if crossing is None:
        return f"The 80 % interval does not go {beyond} by {end}."
    if crossing.expected is None:
        return f"It is not expected to be {beyond} by {end}, but may be from {format_utc(crossing.earliest)}."
    until = "beyond the horizon" if crossing.latest is None else format_utc(crossing.latest)
    interval = f"{format_utc(crossing.earliest)} to {until}"
    return f"It is expected to be {beyond} at {format_utc(crossing.expected)} (80 %: {interval})."


def trend_parts(estimate: Trend, unit: str) -> list[RenderableType]:
    """Return the summary of a trend, its change points, and a table of its statistics."""
    rows = table(
        "since", "direction", "confidence", "per hour", "95 % CI", "p", "readings", "independent", right=("confidence",)
    )
    interval = "unknown" if estimate.rate_low is None else f"{estimate.rate_low:.4g} to {estimate.rate_high:.4g}"
    rows.add_row(
        "" if estimate.since is None else format_utc(estimate.since),
        estimate.direction,
        f"{100 * estimate.confidence:.1f} %",
        f"{estimate.rate_per_hour:.4g}",
        interval,
        f"{estimate.p_value:.2g}",
        str(estimate.readings),
        f"{estimate.effective_sample_size:.0f}",
    )
    changes = [
        f"changed at {format_utc(change.at)}: {change.before:.4g} before, {change.after:.4g} after"
        for change in estimate.change_points
    ]
    return [*map(escape, (estimate.summary, *changes)), *([] if estimate.test == "none" else [rows]), *unit_note(unit)]


def decomposition_parts(result: Decomposition) -> list[RenderableType]:
    """Return a table of the last steps of a decomposition, and a summary."""
    columns = _column_names(result)
    rows = table("time", *columns, right=columns)
    number = series_format(result.observed)
    steps = list(_decomposition_steps(result))
    for timestamp, values in steps[-_MAX_DECOMPOSITION_ROWS:]:
        rows.add_row(format_utc(timestamp), *("" if value is None else number(value) for value in values))
    summary = [
        f"The trend went from {number(result.trend[0])} to {number(result.trend[-1])} "
        f"since {format_utc(result.start)}.",
        *(
            f"The season of {format_span(season.period_seconds)} ranges from {number(min(season.values))} to "
            f"{number(max(season.values))}; its strength is {season.strength:.2f} of 1."
            for season in result.seasons
        ),
        *result.notes,
    ]
    if len(steps) > _MAX_DECOMPOSITION_ROWS:
        summary.append(
            f"These are the last {_MAX_DECOMPOSITION_ROWS} of {len(steps):,} steps. Use --output-file "
            "or -o json for all."
        )
    return [rows, *map(escape, summary), *unit_note(result.unit)]


def decomposition_csv(result: Decomposition) -> str:
    """Return all steps of a decomposition as CSV."""
    lines = [",".join(("timestamp", *_column_names(result)))]
    for timestamp, values in _decomposition_steps(result):
        lines.append(",".join((f"{timestamp:.15g}", *("" if value is None else repr(value) for value in values))))
    return "\n".join(lines) + "\n"


def _column_names(result: Decomposition) -> tuple[str, ...]:
    seasons = (f"season_{format_span(season.period_seconds)}" for season in result.seasons)
    return ("observed", "trend", *seasons, "remainder")


def _decomposition_steps(result: Decomposition) -> Iterator[tuple[float, tuple[float | None, ...]]]:
    """Yield the time of each step, and its values in the order of `_column_names`."""
    columns = (result.observed, result.trend, *(season.values for season in result.seasons), result.remainder)
    yield from zip(result.step_times(), zip(*columns, strict=True), strict=True)
