"""The trend of a series: direction, rate, confidence and change points, at a cost that does not grow with its
length."""

from __future__ import annotations

import itertools
from typing import Literal, NamedTuple

import numpy as np
import numpy.typing as npt
from msgspec.structs import replace

from raftchaos.analytics.forecasts.seasonality import MAX_KNOTS, find_periods, seasonal_means
from raftchaos.analytics.forecasts.wording import duration, reading_count
from raftchaos.analytics.series import Floats, Series
from raftchaos.analytics.trends.changes import change_points
from raftchaos.analytics.trends.dependence import Dependence
from raftchaos.analytics.trends.seasons import without_season
from raftchaos.analytics.trends.significance import Verdict, drift, least_squares, mann_kendall
from raftchaos.model.api.analytics import ChangePoint, Direction, Trend

MOST_POINTS = 1_440  # a longer series is put together to this many means first
LEAST_READINGS = 10
LEAST_INDEPENDENT = 8.0  # with fewer, the test is wrong more often than it says
LEVEL = 0.05  # two-sided, of the test
LEAST_CHANGE = 1.0  # of a trend over the whole time, in deviations about it, told from their median
SWING = 0.3  # a standard deviation of this share of the median divides stable from volatile
_BETTER = 4.0  # times log n: by so much a level of its own describes readings better than a line, as of change points
_DRIFT = 1e-3  # two-sided, of a test that a series fails more easily than the others
_MAD = 1.4826
_STRAY = 10.0  # deviations
_FEW = 0.01  # of the readings
_HEAVY_TAILS = 3.0  # excess kurtosis of the residuals above which ranks decide
_HOUR = 3_600.0
_DAY = 86_400.0
_ROUNDING = 1e-9
_CLEAR = 0.3  # of the squares beside a line and a season: so much a step explains that may hide a season
_UNITS = (  # of rates, from so many hours on that the series is long
    (730 * 24, "a year", 365.25 * 24),
    (72, "a day", 24.0),
    (0.5, "an hour", 1.0),
    (0, "a minute", 1 / 60),
)
_Test = Literal["generalisedLeastSquares", "mannKendall"]


class _Rest(NamedTuple):
    """A series without its seasons."""

    periods: tuple[int, ...]
    values: Floats
    odd: npt.NDArray[np.bool_]
    """Which are far from their place in a season."""
    changes: list[int]
    """Where the readings changed, once condensed."""
    criterion: float
    """Schwarz's: how far the readings are from these levels, and how much it took to say so."""


def find_trend(series: Series, metric: str = "value") -> Trend:
    """The trend of a series.

    It is computed on the series as adjusted by STL for the detected seasons. What happened in one season only is a
    change, not a trend. A long series is reduced to at most 1440 means.

    *increasing* or *decreasing* where the slope differs from 0 at 5 % and comes to more than the readings vary about
    it, its confidence the probability of that sign; else *stable* or *volatile* by the deviation about the trend, its
    confidence the probability that the true deviation lies on this side of 30 % of the median. *unknown* with fewer
    than 10 readings, or with less information than 8 independent ones have.
    """
    series = _spaced(series)
    periods, rest, odd, found, _ = _without_seasons(series)
    times, values, step = condensed(series.times, np.where(odd, np.nan, rest), series.step)
    if len(values) < LEAST_READINGS:
        told = f"not enough data: {reading_count(len(values))}, at least {LEAST_READINGS} are needed"
        return _without(metric, "unknown", 0.0, len(values), told)
    if np.ptp(values) == 0:
        rhythm = np.nanmax(series.values) > np.nanmin(series.values)
        told = f"only follows its rhythm, around {values[0]:.4g}" if rhythm else f"never changed: it is {values[0]:g}"
        return _without(metric, "stable", 1.0, len(values), f"{metric} {told}")
    places = np.round((times - times[0]) / step)
    changes = _changes(series, rest, found)
    apart, moved = _apart(times, values, changes, metric)
    deciding = ranked = least_squares(places, values, apart)
    test: _Test = "generalisedLeastSquares"
    if apart is None or _says_little(deciding):
        moved, fitted, ranked = "", least_squares(places, values), mann_kendall(places, values)
        if _kurtosis(fitted.rest) > _HEAVY_TAILS:
            test = "mannKendall"
        deciding = ranked if test == "mannKendall" else fitted
        if ranked.rate * fitted.rate <= 0:  # as of errors, where most pairs of readings are both 0
            ranked = deciding
    if _says_little(deciding):
        steps = np.diff(values) / np.diff(places)
        leaps = _strays(steps)  # of a counter whose process was restarted
        going = drift(steps[~leaps])
        if going.p_value < _DRIFT and not _says_little(going):
            deciding, ranked, test = going, going, "generalisedLeastSquares"
            count = int(leaps.sum())
            moved = f"apart from {count} leap{'s' * (count > 1)}, " if count else ""
        elif changes and not periods and (latest := _latest(series, changes, metric)).direction != "unknown":
            return latest
    level = float(np.median(np.abs(values)))
    direction, confidence = _direction(deciding, level, abs(deciding.rate) * float(places[-1]))
    per_hour = _HOUR / step
    return Trend(
        metric=metric,
        direction=direction,
        confidence=confidence,
        rate_per_hour=ranked.rate * per_hour,
        rate_low=ranked.low * per_hour,
        rate_high=ranked.high * per_hour,
        p_value=min(1.0, deciding.p_value),
        test=test,
        swing=float(np.std(deciding.rest)) / level if level > 0 else 0.0,
        readings=len(values),
        independent=deciding.dependence.independent,
        change_points=changes,
        sentence=moved
        + _sentence(
            "it" if moved.endswith("that ") else metric,
            direction,
            confidence,
            deciding,
            ranked.rate * per_hour,
            float(np.ptp(times)),
            rhythm=bool(periods),
            mostly_none=level == 0,
        )
        + _of_strays(values, deciding.rest),
    )


def _says_little(verdict: Verdict) -> bool:
    return verdict.dependence.independent < LEAST_INDEPENDENT


def _apart(times: Floats, values: Floats, changes: tuple[ChangePoint, ...], metric: str) -> tuple[Floats | None, str]:
    """Where the readings had another level, for a while or for good, as ones among zeros, and what is said of it.

    None unless that describes them better than a straight line does: a deploy that makes all requests slower, or an
    outage, is no trend that continues.
    """
    line = np.polynomial.Polynomial.fit(times, values, 1)
    least, best, moved = float(np.sum((values - line(times)) ** 2)), None, ""
    least *= float(len(values)) ** (-_BETTER / len(values))  # so much better, n log of the squares, it has to be
    parts = [(change, later.at) for change, later in itertools.pairwise(changes)]
    for change, end in [*parts, *((change, np.inf) for change in changes)]:
        part = (times >= change.at) & (times < end)
        if part.all() or not part.any():
            continue
        square = sum(float(np.sum((values[side] - values[side].mean()) ** 2)) for side in (part, ~part))
        if square < least:
            least, best = square, part.astype(np.float64)
            passing = f" for {duration(end - change.at)}" if end < np.inf else ""
            moved = f"{metric} went from {change.before:.4g} to {change.after:.4g}{passing}; apart from that "
    return best, moved


def _without_seasons(series: Series) -> _Rest:
    """A level that changed for good hides the rhythm of a day, or looks like that of a week: the seasons are also
    looked for without it, and the better description counts."""
    first = _rest_of(series, np.zeros(len(series)))
    if (moved := _moved_for_good(series)) is None:
        return first
    second = _rest_of(series, moved)
    return second if second.periods and second.criterion < first.criterion else first


def _rest_of(series: Series, moved: Floats) -> _Rest:
    """`moved`: what is taken out before the seasons are looked for, and put back."""
    periods = find_periods(Series(series.times, series.values - moved, series.step))
    rest, odd = series.values - moved, np.zeros(len(series), dtype=np.bool_)
    for period in periods:
        rest, also = without_season(rest, period)
        odd |= also
    values = condensed(series.times, rest + moved, series.step)[1]
    found = change_points(values)
    square = sum(float(np.sum((part - part.mean()) ** 2)) for part in np.split(values, found) if len(part))
    parameters = _BETTER * len(found) + sum(min(period, MAX_KNOTS) for period in periods)
    criterion = len(values) * np.log(square + 1e-300) + parameters * np.log(len(values) + 1)
    return _Rest(periods, rest + moved, odd, found, float(criterion))


def _moved_for_good(series: Series) -> Floats | None:
    """The one step that describes the readings best beside a line and the rhythm of a day, if it is a large one; 0
    before it. All places are tried at once: the sums from each to the end tell how much a step there explains."""
    count, day, known = len(series), round(_DAY / series.step), np.isfinite(series.values)
    period = day if 1 < day <= count / 2 else 1

    def since(column: Floats) -> Floats:
        return np.asarray(np.cumsum(column[::-1], axis=0)[::-1])

    line, target = (
        np.where(known, one - seasonal_means(np.where(known, one, np.nan), period), 0.0)
        for one in (np.arange(count, dtype=np.float64), series.values)
    )
    if not line.any() or not target.any():
        return None
    target = target - line * (line @ target) / (line @ line)
    there = np.zeros((-(-count // period), period))
    there.reshape(-1)[:count] = known
    beside = there * (1 - (2 * since(there) - 1) / np.maximum(there.sum(axis=0), 1))
    size = since(beside.reshape(-1)[:count]) - since(line) ** 2 / (line @ line)
    height = np.divide(since(target), size, out=np.zeros(count), where=size > _ROUNDING * count)
    less = height * since(target)
    if less.max() <= _CLEAR * float(target @ target):
        return None
    leap = np.nan_to_num(np.abs(np.diff(series.values, prepend=np.nan)))  # of two days either may have moved
    best = int(np.argmax(less / less.max() + leap / max(leap.max(), 1e-300) / 1_000))
    return np.where(np.arange(count) >= best, height[best], 0.0)


def _latest(series: Series, changes: tuple[ChangePoint, ...], metric: str) -> Trend:
    """The trend since the last change, for a series that has no single one: what continues now is what matters."""
    since = changes[-1].at
    found = find_trend(series.between(since, np.inf), metric)
    lasting = duration(float(series.times[-1]) + series.step - since)
    return replace(found, change_points=changes, sentence=f"since its last change, {lasting} ago: {found.sentence}")


def _spaced(series: Series) -> Series:
    """The means of as many steps each as readings are mostly apart: neighbours are needed to see how alike they are."""
    known = np.flatnonzero(np.isfinite(series.values))
    apart = int(np.median(np.diff(known))) if len(known) > 1 else 1
    if apart == 1:
        return series
    counts = np.bincount(known // apart)
    sums = np.bincount(known // apart, weights=series.values[known])
    means = np.divide(sums, counts, out=np.full(len(sums), np.nan), where=counts > 0)
    return Series.regular(float(series.times[0]), series.step * apart, means)


def condensed(times: Floats, values: Floats, step: float) -> tuple[Floats, Floats, float]:
    """Readings without gaps, and their step: if there are more than 1440, means of as many neighbours each as that
    takes."""
    known = np.isfinite(values)
    size = -(-len(values) // MOST_POINTS) if known.sum() > MOST_POINTS else 1
    if size == 1:
        return times[known], values[known], step
    block = np.arange(len(values)) // size
    counts = np.bincount(block[known], minlength=int(block[-1]) + 1)
    sums = np.bincount(block[known], weights=values[known], minlength=len(counts))
    full = counts > size // 2
    starts = times[0] + step * size * np.flatnonzero(full)
    return starts, sums[full] / counts[full], step * size


def _direction(verdict: Verdict, level: float, change: float) -> tuple[Direction, float]:
    """`change`: by how much the line rises or falls from the first reading to the last."""
    if _says_little(verdict):
        return "unknown", 0.0
    # of thousands of readings less differs from 0, but no day is like the one before, and nobody would call it a trend
    spread = _MAD * float(np.median(np.abs(verdict.rest - np.median(verdict.rest))))
    rising = verdict.rising if change > LEAST_CHANGE * spread else 0.5
    if rising > 1 - LEVEL / 2:
        return "increasing", rising
    if rising < LEVEL / 2:
        return "decreasing", 1 - rising
    calm = _calm(verdict.rest[~_strays(verdict.rest)], verdict.dependence, level)
    return ("stable", calm) if calm >= 0.5 else ("volatile", 1 - calm)


def _strays(rest: Floats) -> npt.NDArray[np.bool_]:
    """The few readings, if any, that are far from all others: a single one makes nothing volatile."""
    away = np.abs(rest - np.median(rest))
    far = away > _STRAY * _MAD * np.median(away)
    return far if far.mean() <= _FEW else np.zeros(len(rest), dtype=np.bool_)


def _calm(rest: Floats, found: Dependence, level: float) -> float:
    """Probability that the true deviation is below the limit: of (n σ̂²)/σ² as χ², with what AR(1) leaves of its
    degrees of freedom, (n − 2)(1 − ρ²)/(1 + ρ²) (Bayley & Hammersley 1946)."""
    from scipy.stats import chi2

    if level <= 0:
        return 0.0
    degrees = max(1.0, (found.count - 2) * (1 - found.rho**2) / (1 + found.rho**2))
    return float(chi2.sf(degrees * float(np.var(rest)) / (SWING * level) ** 2, degrees))


def _kurtosis(rest: Floats) -> float:
    """Excess of the fourth moment over that of a normal distribution."""
    largest = float(np.abs(rest).max())
    if largest == 0:
        return 0.0
    rest = rest / largest  # whose powers are numbers whatever the unit is
    return float(np.mean(rest**4)) / float(np.mean(rest**2)) ** 2 - 3


def _changes(series: Series, rest: Floats, found: list[int]) -> tuple[ChangePoint, ...]:
    """Where `rest`, the series without its seasons, changed. Both levels are told as in the season of the shorter part,
    so that they are values that people have seen."""
    times, values, _ = condensed(series.times, rest, series.step)
    seasons = condensed(series.times, series.values - rest, series.step)[1]
    bounds = [0, *found, len(values)]
    changes = []
    for begin, place, end in zip(bounds, found, bounds[2:], strict=False):
        shorter = slice(begin, place) if place - begin < end - place else slice(place, end)
        usual = np.median(seasons[shorter])
        parts = values[begin:place], values[place:end]
        levels = [float(np.median(part)) for part in parts]
        if levels[0] == levels[1]:  # as of errors, most of which are 0 before and after they begin
            levels = [float(np.mean(part)) for part in parts]
        before, after = (level + float(usual) for level in levels)
        changes.append(ChangePoint(at=float(times[place]), before=before, after=after))
    return tuple(changes)


def _of_strays(values: Floats, rest: Floats) -> str:
    if len(rest) != len(values) or not np.median(np.abs(values)) or not (far := _strays(rest)).any():
        return ""
    worst = values[int(np.argmax(np.abs(rest - np.median(rest))))]
    count = int(far.sum())
    return f"; {count} reading{' is' if count == 1 else 's are'} far from the rest, such as {worst:.7g}"


def _without(metric: str, direction: Direction, confidence: float, readings: int, sentence: str) -> Trend:
    return Trend(
        metric=metric,
        direction=direction,
        confidence=confidence,
        rate_per_hour=0.0,
        rate_low=0.0,
        rate_high=0.0,
        p_value=1.0,
        test="none",
        swing=0.0,
        readings=readings,
        independent=float(readings),
        sentence=sentence,
    )


def _sentence(
    metric: str,
    direction: Direction,
    confidence: float,
    verdict: Verdict,
    per_hour: float,
    seconds: float,
    *,
    rhythm: bool,
    mostly_none: bool,
) -> str:
    worth = verdict.dependence.independent
    if direction == "unknown":
        return f"not enough independent data: the {verdict.dependence.count} readings say as much as {worth:.0f} would"
    sure = f"{100 * min(confidence, 0.9999):.4g} % sure"
    if direction in ("increasing", "decreasing"):
        unit, hours = next((unit, hours) for least, unit, hours in _UNITS if seconds >= least * _HOUR)
        return f"{metric} is {direction} by {abs(per_hour) * hours:.3g} {unit} ({sure})"
    side = "less" if direction == "stable" else "more"
    told = f"{'apart from its seasons ' * rhythm}it varies by {side} than {100 * SWING:.0f} % of its median"
    if mostly_none:
        return f"{metric} is {direction}: no trend, and most of its readings are 0"
    return f"{metric} is {direction}: no trend, and {told} ({sure})"
