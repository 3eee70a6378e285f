"""Removes a season from a series without changing its trend or the evidence for it."""

from __future__ import annotations

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.forecasts.decomposition import periodic_season
from raftchaos.analytics.forecasts.seasonality import detrended, seasonal_means
from raftchaos.analytics.series import Floats

_ODD = 4.0  # deviations from its place in the season
_MAD = 1.4826
_WAVES = 3  # that tell the shape of a season


def without_season(values: Floats, period: int) -> tuple[Floats, npt.NDArray[np.bool_]]:
    """Return the seasonally adjusted readings, and a mask of the outliers among them. Both have the shape of `values`.

    The season is estimated by STL, without the outliers: what happened in one cycle only is not part of it. A reading
    that is the only one at its phase says nothing about a trend and becomes NaN. The residuals about the trend line are
    scaled up for the degrees of freedom that the season has used, so that tests for a trend keep their error rate.
    """
    odd = odd_ones(detrended(values), period)
    known = np.isfinite(values) & ~odd
    phase = np.arange(len(values)) % period
    paired = known & (np.bincount(phase[known], minlength=period) > 1)[phase]
    if not paired.any():
        return values, odd
    places = np.arange(len(values), dtype=np.float64)
    places -= places[paired].mean()
    told, at = np.where(paired, values, np.nan), np.where(paired, places, np.nan)
    apart = at - seasonal_means(at, period)
    evidence = float(np.nansum(apart**2))
    # STL accepts no gaps. They get the values that a line and the means of their phases predict (Mundlak 1978).
    line = float(np.nansum(apart * told)) / evidence * places + np.nanmean(told)
    expected = line + seasonal_means(np.where(known, values - line, np.nan), period)
    adjusted = values - periodic_season(np.where(known, values, expected), period)
    line = np.polyval(np.polyfit(places[paired], adjusted[paired], 1), places)
    rest = adjusted - line
    count = int(paired.sum())
    widened = count / (count - len(np.unique(phase[paired]))) * float(np.nansum(at**2)) / evidence
    return np.where(odd, line + rest, np.where(paired, line + rest * np.sqrt(widened), np.nan)), odd


def odd_ones(rest: Floats, period: int) -> npt.NDArray[np.bool_]:
    """Which readings, of a series without a trend, are far from the others at their place in the season.

    Of two that differ it is the one that is further from the shape which the places about them have: a few waves.
    """
    cycles = -(-len(rest) // period)
    padded = np.full(cycles * period, np.nan)
    padded[: len(rest)] = rest
    rows = padded.reshape(cycles, period)
    there = np.isfinite(rows).sum(axis=0)
    middle = np.full(period, np.nan)
    middle[there > 1] = np.nanmedian(rows[:, there > 1], axis=0)
    silent = ~np.isfinite(rows).any(axis=1, keepdims=True)  # a day without any reading
    away = np.where(silent | (there < 2), 0.0, rows - middle)
    rows -= np.nanmedian(away, axis=1, keepdims=True)  # the line is told by all
    middle[there > 1] = np.nanmedian(rows[:, there > 1], axis=0)
    away = np.abs(rows - middle)
    odd = away > _ODD * _MAD * np.median(away[away > 0]) if (away > 0).any() else away > 0
    calm = (there > 1) & ~odd.any(axis=0)
    twos = np.flatnonzero((there == 2) & odd.any(axis=0))
    if calm.sum() <= period / 2:
        return np.zeros(len(rest), dtype=np.bool_)
    if len(twos):
        angles = 2 * np.pi * np.outer(np.arange(period) / period, np.arange(1, _WAVES + 1))
        waves = np.column_stack([np.ones(period), np.sin(angles), np.cos(angles)])
        shape = waves @ np.linalg.lstsq(waves[calm], middle[calm], rcond=None)[0]
        odd[np.nanargmin(np.abs(rows - shape)[:, twos], axis=0), twos] = False
    return np.asarray(odd.reshape(-1)[: len(rest)])
