"""The path of a forecast, from which its values, its ranges and its crossing of a limit are all read."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.forecasts.blocks import blocks, row_medians
from raftchaos.analytics.forecasts.decomposition import DecomposedSeries
from raftchaos.analytics.results.views import Crossing, ForecastPoint, Limit, Prediction
from raftchaos.analytics.series import Floats

LOW_95, LOW_80, MEDIAN, HIGH_80, HIGH_95 = range(5)
"""The rows of `ForecastPath.quantiles`."""
_FADE_SECONDS: Final = 3 * 3600  # Without a refit, a departure from a model is assumed to last about this long.


class Seasons(NamedTuple):
    """One cycle of each season of a series, in steps of `step` seconds from the time `start`."""

    cycles: tuple[Floats, ...]
    start: float
    step: float

    @classmethod
    def of(cls, decomposed: DecomposedSeries) -> Seasons:
        """Return the median cycles of a decomposition."""
        seasonal = decomposed.components.seasonal
        cycles = tuple(row_medians(blocks(season, period).T) for period, season in seasonal.items())
        return cls(cycles, decomposed.prepared.series.end, decomposed.prepared.series.step)

    @property
    def longest_seconds(self) -> float:
        """The length of the longest season, or 0 if there is none."""
        return self.step * max(map(len, self.cycles), default=0)

    def steps(self, first: float, last: float) -> Floats:
        """Return the times of the steps from the last one before `first` to the first one after `last`."""
        positions = np.arange((first - self.start) // self.step, (last - self.start) // self.step + 2)
        return np.asarray(self.start + self.step * positions)

    def at(self, times: Floats) -> Floats:
        """Return the sum of the seasons at past or future `times`."""
        positions = np.round((times - self.start) / self.step).astype(int)
        return sum((cycle[positions % len(cycle)] for cycle in self.cycles), np.zeros(len(times)))


class Swing(NamedTuple):
    """The seasons of a series as seen from their peak, in a size that may grow with time."""

    seasons: Seasons
    peak: float
    """The sum of the seasons where it is nearest to a limit."""
    scale: float = 1.0
    """The factor of the seasons at their `start`."""
    growth_per_second: float = 0.0
    """The change of that factor."""

    def at(self, times: Floats) -> Floats:
        """Return the difference from the peak at `times`. Straight lines join the steps, as in a chart."""
        start, step = self.seasons.start, self.seasons.step
        earlier_steps = start + step * np.floor((times - start) / step)
        earlier_values = self.seasons.at(earlier_steps)
        changes = self.seasons.at(earlier_steps + step) - earlier_values
        values = earlier_values + changes * (times - earlier_steps) / step
        scales: Floats = self.scale + self.growth_per_second * (times - start)
        offsets_from_peak: Floats = values - self.peak
        return offsets_from_peak * np.maximum(0.0, scales)


@dataclass(frozen=True, eq=False)
class ForecastPath:
    """The median and the 80 % and 95 % ranges of a series at future times."""

    times: Floats
    """Ascending seconds since the epoch; shape (n,), where n is at least 1."""
    quantiles: Floats
    """The values from `LOW_95` to `HIGH_95`; shape (5, n)."""
    seasons: Seasons | Swing | None = None
    """The seasons that the path follows between its times. Without them, straight lines join its values."""
    bounds: tuple[float, float] = (-np.inf, np.inf)
    """The lowest and the highest value that the path can have."""

    @classmethod
    def of(cls, points: Sequence[ForecastPoint]) -> ForecastPath:
        """Return the path through the points of a forecast."""
        rows = [(point.low95, point.low80, point.value, point.high80, point.high95) for point in points]
        return cls(np.array([point.at for point in points]), np.array(rows).T)

    @property
    def end(self) -> float:
        """The last time about which the path says anything."""
        return float(self.times[-1])

    @property
    def median(self) -> Floats:
        """The expected value at each of `times`."""
        return np.asarray(self.quantiles[MEDIAN])

    def sampled(self, times: Floats) -> ForecastPath:
        """Return the path at other times. Before its start and after its end, it keeps the nearest values."""
        quantiles = np.array([np.interp(times, self.times, row) for row in self.quantiles])
        if self.seasons is not None:
            inner_times = np.clip(times, self.times[0], self.end)
            quantiles += self.seasons.at(inner_times) - np.interp(times, self.times, self.seasons.at(self.times))
        return replace(self, times=times, quantiles=np.clip(quantiles, *self.bounds))

    def at(self, time: float) -> Prediction:
        """Return the median and the 95 % range at one time."""
        low, _, value, _, high = self.sampled(np.array([time])).quantiles[:, 0].tolist()
        return Prediction(at=time, value=value, low=low, high=high)

    def points(self, naive: Sequence[float]) -> tuple[ForecastPoint, ...]:
        """Return a point for each of `times`, given the naive forecast for each."""
        rows = zip(self.times.tolist(), self.quantiles.T.tolist(), naive, strict=True)
        return tuple(
            ForecastPoint(at=at, value=value, low80=low80, high80=high80, low95=low95, high95=high95, naive=naive_value)
            for at, (low95, low80, value, high80, high95), naive_value in rows
        )

    def shifted(self, change: Floats | float) -> ForecastPath:
        """Return the path with one change, or one for each time, added to all of its values."""
        return replace(self, quantiles=self.quantiles + change)

    def clipped(self, bounds: tuple[float, float]) -> ForecastPath:
        """Return the path within the lowest and the highest value that its series can have."""
        return replace(self, quantiles=np.clip(self.quantiles, *bounds), bounds=bounds)

    def between(self, start: float, end: float) -> ForecastPath:
        """Return the part from `start` to `end`."""
        inner_times = self.times[(self.times > start) & (self.times < end)]
        return self.sampled(np.unique([start, *inner_times, end]))

    def followed_by(self, longer: ForecastPath) -> ForecastPath:
        """Return the path, continued by the later part of a longer one. The distance between the two fades."""
        is_later = longer.times > self.end
        later = ForecastPath(longer.times[is_later], longer.quantiles[:, is_later])
        distance = self.median[-1] - longer.at(self.end).value
        later = later.shifted(distance * np.exp((self.end - later.times) / _FADE_SECONDS))
        times = np.append(self.times, later.times)
        return replace(longer, times=times, quantiles=np.hstack([self.quantiles, later.quantiles]))

    def crossing(self, limit: Limit) -> Crossing | None:
        """Return when the median and each bound of the 80 % range first reach a limit, or None if none does."""
        nearer, farther = (HIGH_80, LOW_80) if limit.side == "upper" else (LOW_80, HIGH_80)
        path = self
        seasons = self.seasons.seasons if isinstance(self.seasons, Swing) else self.seasons
        if seasons is not None and seasons.cycles:
            steps = np.arange(seasons.start, self.end, seasons.step)
            path = self.sampled(np.union1d(self.times, steps[steps > self.times[0]]))
        earliest, expected, latest = (path._first_time_at(limit, row) for row in (nearer, MEDIAN, farther))
        return None if earliest is None else Crossing(earliest=earliest, expected=expected, latest=latest)

    def _first_time_at(self, limit: Limit, row: int) -> float | None:
        excess = limit.direction * (self.quantiles[row] - limit.value)
        if excess.max() < 0:
            return None
        first = int(np.argmax(excess >= 0))
        segment = slice(max(0, first - 1), first + 1)
        return float(np.interp(0.0, excess[segment], self.times[segment]))
