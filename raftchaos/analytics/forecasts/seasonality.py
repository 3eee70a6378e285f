"""Detects the periods of a series, which seasonal decomposition (STL) needs as input.

Candidate periods come from the calendar, the periodogram and the autocovariance. Each must pass a significance test: an
F test detects a season that is a smooth curve, and a binomial test one that consists of a short event, such as a
nightly job. A pattern also repeats at every multiple of its period, so the shortest period that explains it is
reported: the *fundamental* period.
"""

import functools
import math
from typing import Final, NamedTuple

import numpy as np
lazy from scipy.special import betainc, fdtrc

from raftchaos.analytics.regression.autocorrelation import estimate_autocorrelation, whiten, without_group_offsets
from raftchaos.analytics.series import Floats, Series

MAX_BINS: Final = 48
"""The F test averages each cycle of a longer period into this many bins: one per half hour for a day."""

_CALENDAR_SECONDS: Final = (3_600.0, 86_400.0, 604_800.0, 31_557_600.0)  # hour, day, week, year
_ROUND_SECONDS: Final = (60.0, 300.0, *_CALENDAR_SECONDS)  # schedules tend to use multiples of these
PERIOD_TOLERANCE: Final = 0.01
"""The relative error allowed when a period is rounded to whole steps. A year can then be 12 months or 52 weeks."""
_ALPHA: Final = 1e-3  # the significance level; strict, because the question is asked again as a series grows
_MIN_STRENGTH: Final = 0.1  # a season must explain this fraction of the variance around the trend
_MIN_EXTRA_STRENGTH: Final = 0.5  # a weaker second season outside the calendar is usually a by-product of the first
_NEGLIGIBLE_SHARE: Final = 0.002  # of the variance of the largest season
_EQUIVALENT_SHARE: Final = 0.9  # a shorter period is preferred if it explains this fraction of what the best one does
_EQUIVALENT_DEVIANCE: Final = 9.0  # periods within three standard errors of the best one fit equally well
_MIN_CALENDAR_CYCLES: Final = 2
_MIN_OTHER_CYCLES: Final = 3  # a period outside the calendar needs more evidence
_MIN_READINGS: Final = 12  # with fewer readings, the tests have no statistical power
_MAX_ROUNDS: Final = 6  # each finds one season, or one more harmonic of a season
_MAX_PEAKS: Final = 3  # the number of the periodogram's peaks that are tested
_OVERSAMPLING: Final = 4  # of the periodogram, so that a peak keeps its height if the last cycle is incomplete
_MAX_HARMONIC: Final = 6
"""A pattern that repeats up to this many times per cycle is part of the shape of a season, unlike a day in a week."""
_MAX_NEIGHBORS: Final = 40  # the number of periods that are compared at a time to refine an estimate
_BACKFITTING_ROUNDS: Final = 8  # each roughly halves the error of the values that fill the gaps
_JUMP_THRESHOLD: Final = 4.0
"""A step-to-step change is a *jump* if it exceeds this many standard deviations of all changes. Noise rarely does."""
# The fraction of cycles that must have a jump at the same phase. If the jump occurs in fewer cycles, its true period is
# longer.
_MIN_JUMP_SHARE: Final = 0.75
_ROUNDING_ERROR: Final = 1e-12  # relative to a sum of squares


class ClassicalDecomposition(NamedTuple):
    """A moving average, and a season that is the same in every cycle. Both have the shape (n,) and no gaps."""

    trend: Floats
    season: Floats


class _Season(NamedTuple):
    period: int
    component: Floats
    variance: float
    """The variance that the season explains."""
    strength: float
    """`variance` as a fraction of the variance around the trend."""


class _Cycles:
    """Values with gaps, prepared so that they can be cut into cycles of many different periods."""

    def __init__(self, values: Floats) -> None:
        is_present = np.isfinite(values)
        self.filled = np.where(is_present, values, 0.0)
        """The values with 0 for each gap."""
        self.gaps = np.flatnonzero(~is_present)
        self.reading_count = len(values) - len(self.gaps)

    def phase_means(self, period: int) -> Floats:
        """Return the mean of each phase, or 0 for one without readings; shape (period,)."""
        cycle_count, rest = divmod(len(self.filled), period)
        sums = self.filled[: cycle_count * period].reshape(cycle_count, period).sum(axis=0)
        sums[:rest] += self.filled[cycle_count * period :]
        counts = cycle_count - np.bincount(self.gaps % period, minlength=period)
        counts[:rest] += 1
        return np.asarray(sums / np.maximum(counts, 1))

    def repeat(self, cycle: Floats) -> Floats:
        """Return a new array that repeats one cycle up to the length of the values."""
        return np.tile(cycle, len(self.filled) // len(cycle) + 1)[: len(self.filled)]


def find_periods(series: Series) -> tuple[int, ...]:
    """Return the fundamental periods of a series in steps, shortest first. The result may be empty.

    The season that explains the most is subtracted, and the search is repeated on the rest. The series may have gaps,
    but its outliers must have been removed; see `prepare`.

    A series that drifts has large spectral peaks at low frequencies, so a peak only suggests a period to the
    significance tests. A multiple of a period counts only if it is still significant after the shorter season has been
    subtracted.
    """
    positions = np.flatnonzero(np.isfinite(series.values))
    if len(positions) < _MIN_READINGS:
        return ()
    if (spacing := int(np.gcd.reduce(np.diff(positions)))) > 1:  # on the finer grid, each period has shorter aliases
        coarse = Series.regular(0.0, spacing * series.step, series.values[positions[0] :: spacing])
        return tuple(spacing * period for period in find_periods(coarse))
    residuals = detrended(series.values)
    if np.nanstd(residuals) <= _ROUNDING_ERROR * np.nanmax(np.abs(series.values)):
        return ()
    calendar = _in_steps(_CALENDAR_SECONDS, series.step)
    periods: list[int] = []
    min_variance = 0.0
    for _ in range(_MAX_ROUNDS):
        multiples = {period * factor for period in periods for factor in range(2, _MAX_HARMONIC + 1)}
        seasons = [
            season
            for season in _significant_seasons(residuals, series.step, multiples, periods)
            if season.variance > min_variance
            and (
                not periods
                or season.period in {*calendar, *multiples}
                or (season.strength >= _MIN_EXTRA_STRENGTH and _is_distinct(season.period, periods))
            )
        ]
        if not seasons:
            break
        chosen = _fundamental_season(residuals, seasons, calendar)
        periods.append(chosen.period)
        residuals = residuals - chosen.component
        min_variance = max(min_variance, _NEGLIGIBLE_SHARE * chosen.variance)
    return tuple(period for period in sorted(set(periods)) if not any(_is_harmonic(period, other) for other in periods))


def classical_decomposition(values: Floats, period: int) -> ClassicalDecomposition:
    """Decompose at least two cycles of values by a moving average and the mean of each phase.

    Unlike `seasonal_decompose` and `STL` of statsmodels, this accepts gaps. The two components are estimated in turn
    (backfitting), and the gaps are interpolated only while the season is subtracted.
    """
    phases = np.arange(len(values)) % period
    known_phases = np.flatnonzero(np.bincount(phases[np.isfinite(values)]))
    season = np.zeros(len(values))
    for _ in range(_BACKFITTING_ROUNDS if np.isnan(values).any() else 1):
        trend = _moving_average(interpolated(values - season) + season, period)
        means = seasonal_means(values - trend, period)[known_phases]
        season = np.interp(np.arange(period), known_phases, means, period=period)[phases]
    return ClassicalDecomposition(trend, season)


def interpolated(values: Floats) -> Floats:
    """Return the values with a straight line across each gap."""
    positions = np.flatnonzero(np.isfinite(values))
    return np.asarray(np.interp(np.arange(len(values)), positions, values[positions]))


def has_recurring_jump(values: Floats, period: int, shorter_period: int = 1, alpha: float = _ALPHA) -> bool:
    """Test whether the values jump at the same phase of most cycles, as they do when a scheduled job starts.

    The F test can miss such an event, because it has at most `MAX_BINS` bins per cycle. For periods of at most
    `MAX_BINS` steps, the F test suffices and this function returns False.

    If jumps came at random times, the number of jumps at one phase would be binomially distributed. The p-value is the
    probability that any phase would then get at least the highest observed count. The sum of the probabilities for the
    individual phases serves as an upper bound on it (Bonferroni).

    Args:
        values: Shape (n,); NaN marks a gap.
        period: The length of a cycle in steps.
        shorter_period: A period that is already known. Jumps that it explains are not evidence for `period`.
        alpha: The significance level.
    """
    changes = np.diff(values, prepend=np.nan)
    is_present = np.isfinite(changes)
    if period <= MAX_BINS or is_present.sum() < _MIN_CALENDAR_CYCLES * period:
        return False
    threshold = _JUMP_THRESHOLD * float(np.nanstd(changes))
    if threshold <= _ROUNDING_ERROR * float(np.nanmax(np.abs(values))):
        return False
    cycles_per_phase = np.nansum(by_cycle(is_present.astype(np.float64), period), axis=0)
    jump_masks = (changes > threshold, changes < -threshold)
    for is_jump in jump_masks:
        jumps = np.where(is_present, is_jump, np.nan)
        counts = np.nansum(by_cycle(jumps, period), axis=0)
        highest_count = np.max(counts, where=counts >= _MIN_JUMP_SHARE * cycles_per_phase, initial=0)
        if highest_count == 0:
            continue
        rates = seasonal_means(jumps, shorter_period)[:period]
        # The upper tail of the binomial distribution is an incomplete beta function.
        tails = betainc(highest_count, cycles_per_phase - highest_count + 1, rates)
        is_possible = cycles_per_phase >= highest_count
        probability_bound: float = np.where(is_possible, tails, 0.0).sum()
        if len(jump_masks) * probability_bound < alpha:
            return True
    return False


def by_cycle(values: Floats, period: int) -> Floats:
    """Return the values with one row per cycle, shape (cycles, period). The last row is padded with NaN."""
    padding = np.full(-len(values) % period, np.nan)
    return np.concatenate([values, padding]).reshape(-1, period)


def seasonal_means(values: Floats, period: int) -> Floats:
    """Return, for each value, the mean of all values at the same phase of the cycle, or 0 if these are all NaN."""
    cycles = _Cycles(values)
    return cycles.repeat(cycles.phase_means(period))


def detrended(values: Floats) -> Floats:
    """Return the values minus their least-squares line.

    NaN values remain NaN. If there are fewer than three readings, the values are returned unchanged.
    """
    is_present = np.isfinite(values)
    if is_present.sum() < 3:
        return values
    positions = np.arange(len(values), dtype=np.float64)
    slope, intercept = np.polyfit(positions[is_present], values[is_present], 1)
    return np.asarray(values - slope * positions - intercept)


def _in_steps(durations: tuple[float, ...], step: float) -> list[int]:
    """Convert those durations to steps that are a whole number of at least two steps."""
    lengths = [seconds / step for seconds in durations]
    return [round(steps) for steps in lengths if round(steps) > 1 and abs(round(steps) / steps - 1) < PERIOD_TOLERANCE]


def _is_harmonic(period: int, longer_period: int) -> bool:
    factor = round(longer_period / period)
    return 1 < factor <= _MAX_HARMONIC and abs(longer_period / factor - period) < 1


def _is_distinct(period: int, known_periods: list[int]) -> bool:
    """Return whether a period is too far from the known ones to be caused by cycles of varying length."""
    return all(round(max(period / known_period, known_period / period)) > 1 for known_period in known_periods)


def _fundamental_season(values: Floats, seasons: list[_Season], calendar: list[int]) -> _Season:
    """Return the shortest season that explains about as much as the best one, or is nested in it as a day in a week."""
    best = max(seasons, key=lambda season: season.variance)

    def is_eligible(season: _Season) -> bool:
        is_season_itself = season.period in calendar or season.strength >= _MIN_EXTRA_STRENGTH
        if is_season_itself and best.period % season.period == 0:
            return True
        return season.variance >= _EQUIVALENT_SHARE * best.variance and _is_distinct(season.period, [best.period])

    # A fraction of the best period may have just missed significance.
    factors = [factor for factor in range(2, min(best.period, _MAX_HARMONIC + 1)) if best.period % factor == 0]
    fractions = [_fit_season(values, best.period // factor) for factor in factors]
    equivalents = [season for season in fractions if season.variance >= _EQUIVALENT_SHARE * best.variance]
    return min([best, *equivalents, *filter(is_eligible, seasons)], key=lambda season: season.period)


def _significant_seasons(values: Floats, step: float, multiples: set[int], known_periods: list[int]) -> list[_Season]:
    """Test the periods of the calendar, the given multiples of known periods, and those that the values suggest."""
    calendar = _in_steps(_CALENDAR_SECONDS, step)

    @functools.cache
    def test(period: int) -> _Season | None:
        min_cycles = _MIN_CALENDAR_CYCLES if period in calendar else _MIN_OTHER_CYCLES
        if period in known_periods or len(values) < min_cycles * period:
            return None
        # A period that the values suggested is the best of all possible ones (Bonferroni).
        alpha = _ALPHA if period in calendar else _ALPHA / (len(values) // _MIN_OTHER_CYCLES)
        shorter_period = max((known_period for known_period in known_periods if period % known_period == 0), default=1)
        if has_recurring_jump(values, period, shorter_period, alpha):
            return _fit_season(values, period)
        if _p_value(values, period) >= alpha:
            return None
        season = _fit_season(values, period)
        return season if season.strength >= _MIN_STRENGTH else None

    seasons = [test(period) for period in (*calendar, *multiples)]
    for estimate in _estimate_periods(values):
        # If the period is no whole number of steps, a multiple of it may be.
        for factor in range(1, _MAX_HARMONIC + 1):
            if round(factor * estimate) > len(values) / _MIN_CALENDAR_CYCLES:
                break
            if season := test(_refine_period(values, estimate, factor, step)):
                seasons.append(season)
                break
    return [season for season in seasons if season]


def _fit_season(values: Floats, period: int) -> _Season:
    trend, season = classical_decomposition(values, period)
    count = int(np.isfinite(values).sum())
    total = float(np.nanvar(values - trend))
    unexplained = float(np.nanvar(values - trend - season)) * count / max(1, count - period)
    return _Season(period, season, total - unexplained, 1 - unexplained / total if total else 0.0)


def _estimate_periods(values: Floats) -> list[float]:
    """Return the periods of the highest peaks in the periodogram, and the lag with the highest autocovariance.

    Slow drift causes peaks at low frequencies, so most estimates come from the whitened series. Whitening also weakens
    a long, smooth season, so one comes from the series itself. The autocovariance finds a short event, which spreads
    over many equal peaks of the periodogram.
    """
    filled = interpolated(values)
    whitened = filled[1:] - max(0.0, estimate_autocorrelation(values).rho) * filled[:-1]
    size = 2 ** math.ceil(math.log2(_OVERSAMPLING * len(values)))
    estimates: list[float] = []
    for signal, peak_count in ((filled, 1), (whitened, _MAX_PEAKS)):
        power = np.abs(np.fft.rfft(signal - signal.mean(), size)) ** 2
        peaks = np.flatnonzero((power > np.r_[np.inf, power[:-1]]) & (power >= np.r_[power[1:], 0]))
        peaks = peaks[peaks * len(values) >= _MIN_CALENDAR_CYCLES * size]
        estimates.extend(size / peaks[np.argsort(-power[peaks])[:peak_count]])
    lags = np.arange(2, len(values) // _MIN_OTHER_CYCLES + 1)
    return [*estimates, float(lags[np.argmax(np.fft.irfft(power)[lags])])]


def _refine_period(values: Floats, estimate: float, factor: int, step: float) -> int:
    """Return the whole period near `factor` × `estimate` that fits best, or a rounder one that fits equally well.

    The preference keeps a season of five minutes from changing between 290 and 310 s as the series grows.
    """
    center = factor * estimate
    resolution = center * estimate / len(values) / 2
    nearby = range(max(2, round(center - resolution)), round(center + resolution) + 1)
    if len(nearby) == 1:
        return nearby[0]
    deviations = values - _moving_average(interpolated(values), round(center))

    misfit = functools.cache(functools.partial(_fourier_misfit, _Cycles(deviations)))

    remaining = nearby
    while (stride := len(remaining) // _MAX_NEIGHBORS) > 1:
        best = min(remaining[::stride], key=misfit)
        remaining = range(best - stride, best + stride + 1)
    best = min(remaining, key=misfit)
    effective_size = estimate_autocorrelation(deviations - seasonal_means(deviations, best)).effective_size
    for unit in reversed(_in_steps(_ROUND_SECONDS, step)):
        rounded = unit * round(best / unit)
        if rounded in nearby and effective_size * (misfit(rounded) - misfit(best)) <= _EQUIVALENT_DEVIANCE:
            return rounded
    return best


def _fourier_misfit(deviations: _Cycles, period: int) -> float:
    """Return the Bayesian information criterion, per reading, of the best Fourier series with this period."""
    means = deviations.phase_means(period)
    count = deviations.reading_count
    squares = deviations.repeat(means)
    squares -= deviations.filled
    squares *= squares
    squares[deviations.gaps] = 0.0
    power = 2 * np.abs(np.fft.rfft(means)[1:] / period) ** 2
    omitted_power = np.cumsum(power[::-1])[::-1] - power
    variances = squares.sum() / count + omitted_power + np.finfo(float).tiny
    return float(np.min(np.log(variances) + 2 * np.arange(1, len(power) + 1) * np.log(count) / count))


def _moving_average(values: Floats, period: int) -> Floats:
    """Return the centered average over one period, extrapolated to the ends. `values` must have no gaps."""
    sums = np.r_[0.0, np.cumsum(values - values[0])]
    means = values[0] + (sums[period:] - sums[:-period]) / period
    if period % 2 == 0:
        means = (means[1:] + means[:-1]) / 2
    return np.asarray(np.pad(means, period // 2, mode="reflect", reflect_type="odd"))


def _p_value(values: Floats, period: int) -> float:
    """Test whether a line with one offset per phase fits the values better than a line alone (F test).

    The test uses generalized least squares with AR(1) errors. With ordinary least squares, autocorrelation alone would
    be mistaken for a daily pattern in nearly every series that is two days long. That happened in all of 60 such
    series. Averaging a long cycle into bins makes the AR(1) model describe the slow drift that resembles a season,
    instead of the noise between adjacent readings.
    """
    bins_per_cycle = min(period, MAX_BINS)
    reading_indices = np.flatnonzero(np.isfinite(values))
    bins = reading_indices * bins_per_cycle // period
    counts = np.bincount(bins)
    sums = np.bincount(bins, values[reading_indices])
    divisors: Floats = np.where(counts > 0, counts, np.nan)
    means = sums / divisors
    positions = np.flatnonzero(counts)
    phases = positions % bins_per_cycle
    phase_numbers = np.cumsum(np.bincount(phases) > 0) - 1  # Phases without a reading get no offset.
    season_degrees = int(phase_numbers[-1])
    residual_degrees = len(positions) - season_degrees - 2
    if season_degrees < 1 or residual_degrees < season_degrees / 2:
        return 1.0
    # Subtracting the previous cycle removes a season of any shape, so the differences show the autocorrelation of the
    # noise.
    rho = max(0.0, estimate_autocorrelation(detrended(means[bins_per_cycle:] - means[:-bins_per_cycle])).rho)
    columns = np.column_stack([means[positions], positions / len(means), np.ones(len(positions))])
    steps = positions.astype(np.float64)
    rss_without_season = _residual_sum_of_squares(whiten(columns, steps, rho))
    # The offsets, which include the constant, can be fitted before the slope (the Frisch-Waugh-Lovell theorem).
    rss_with_season = _residual_sum_of_squares(without_group_offsets(columns[:, :2], phase_numbers[phases], steps, rho))
    if rss_with_season <= _ROUNDING_ERROR * rss_without_season:
        return 0.0
    statistic = max(0.0, rss_without_season / rss_with_season - 1) * residual_degrees / season_degrees
    return float(fdtrc(season_degrees, residual_degrees, statistic))


def _residual_sum_of_squares(columns: Floats) -> float:
    """Return the squared error that remains when the first column is regressed on the others."""
    target = columns[:, 0]
    design = columns[:, 1:]
    coefficients = np.linalg.lstsq(design.T @ design, design.T @ target, rcond=None)[0]
    return float(np.sum((target - design @ coefficients) ** 2))
