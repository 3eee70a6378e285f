"""The path of a forecast, from which its values, its ranges and its crossing of a limit are all read."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from raftchaos.analytics.results.views import Crossing, ForecastPoint, Limit, Prediction
from raftchaos.analytics.series import Floats

LOW_95, LOW_80, MEDIAN, HIGH_80, HIGH_95 = range(5)
"""The rows of `ForecastPath.quantiles`."""
_FADE_SECONDS: Final = 3 * 3600  # Without a refit, a departure from a model is assumed to last about this long.


@dataclass(frozen=True, eq=False)
class ForecastPath:
    """The median and the 80 % and 95 % ranges of a series at future times, which straight lines join."""

    times: Floats
    """Ascending seconds since the epoch; shape (n,), where n is at least 1."""
    quantiles: Floats
    """The values from `LOW_95` to `HIGH_95`; shape (5, n)."""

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
        return ForecastPath(times, np.array([np.interp(times, self.times, row) for row in self.quantiles]))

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
        return ForecastPath(self.times, self.quantiles + change)

    def clipped(self, bounds: tuple[float, float]) -> ForecastPath:
        """Return the path within the lowest and the highest value that its series can have."""
        return ForecastPath(self.times, np.clip(self.quantiles, *bounds))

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
        return ForecastPath(np.append(self.times, later.times), np.hstack([self.quantiles, later.quantiles]))

    def crossing(self, limit: Limit) -> Crossing | None:
        """Return when the median and each bound of the 80 % range first reach a limit, or None if none does."""
        nearer, farther = (HIGH_80, LOW_80) if limit.side == "upper" else (LOW_80, HIGH_80)
        earliest = self._first_time_at(limit, nearer)
        if earliest is None:
            return None
        return Crossing(
            earliest=earliest, expected=self._first_time_at(limit, MEDIAN), latest=self._first_time_at(limit, farther)
        )

    def _first_time_at(self, limit: Limit, row: int) -> float | None:
        excess = limit.direction * (self.quantiles[row] - limit.value)
        if excess.max() < 0:
            return None
        first = int(np.argmax(excess >= 0))
        segment = slice(max(0, first - 1), first + 1)
        return float(np.interp(0.0, excess[segment], self.times[segment]))
