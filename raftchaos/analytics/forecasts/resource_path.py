"""Draws the path of a resource that runs out, so that it reaches its limit exactly at the estimated times."""

from __future__ import annotations

from statistics import NormalDist
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts.blocks import DAY
from raftchaos.analytics.forecasts.depletion import MIN_RISE, NoEstimate, TimeLeft, estimate_time_left
from raftchaos.analytics.forecasts.long_range import MAX_SECONDS_AHEAD
from raftchaos.analytics.forecasts.path import MEDIAN, ForecastPath, Seasons
from raftchaos.analytics.results.recorded_metrics import FULL_PERCENT
from raftchaos.analytics.results.views import Crossing, Limit
from raftchaos.analytics.series import Floats

_HISTORY_SECONDS: Final = 15 * DAY  # The estimate was calibrated with this much, which is what a peer keeps.
_MODEL_SECONDS: Final = 3 * DAY  # By then, a model has no more weight in the path of a resource that runs out.
_Z_SCORES: Final = np.array([NormalDist().inv_cdf(share) for share in (0.025, 0.1, 0.5, 0.9, 0.975)])


class Readings(NamedTuple):
    """Values with NaN for gaps, at ascending times whose spacing may vary. The last one is no gap."""

    times: Floats
    values: Floats


class Depletion(NamedTuple):
    """The estimate of when a resource runs out, which counts from the last of its `readings`."""

    readings: Readings
    limit: Limit
    time_left: TimeLeft

    @property
    def crossing(self) -> Crossing:
        """The times of the estimate, in seconds since the epoch."""
        earliest, expected, latest = (float(self.readings.times[-1]) + seconds for seconds in self.time_left)
        is_exhaustion = _level_of_exhaustion(self.limit) != self.limit.value
        return Crossing(earliest=earliest, expected=expected, latest=latest, is_exhaustion=is_exhaustion)

    def per_second(self, seasons: Seasons) -> float:
        """Return the slope of the line through the expected peaks."""
        room = self._room - float(self._depths(seasons, self.readings.times[-1:])[0])
        return self.limit.direction * room / self.time_left.expected

    def path(self, seasons: Seasons, by_model: ForecastPath) -> ForecastPath:
        """Return the path from the last reading until the crossing's range has ended, or the model's path has.

        Each quantile has a straight line through its peaks. The seasons hang below that line, and fade in its last
        cycle. A model predicts the next day better than such a line, so each quantile begins as in `by_model`.
        """
        start = float(self.readings.times[-1])
        level = _level_of_exhaustion(self.limit)
        earliest, expected, latest = self.time_left
        # The logarithm of the time is taken to be normal on each side, which gives the 95 % range.
        spreads = np.array([latest, latest, expected, earliest, earliest]) / expected
        durations = (expected * spreads ** np.abs(_Z_SCORES / _Z_SCORES[MEDIAN + 1]))[:, np.newaxis]
        knots = start + np.array([0.0, durations.min(), *self.time_left])
        times = np.union1d(by_model.times[by_model.times > start], knots)

        depths = self._depths(seasons, times)
        room_of_peaks = self._room - depths[0]
        seconds_left = durations - (times - start)
        fading_seconds = np.minimum(durations, seasons.longest_seconds or np.inf)
        rooms = room_of_peaks * seconds_left / durations
        rooms += depths * np.clip(seconds_left / fading_seconds, 0, 1)
        model_rooms = self.limit.direction * (level - by_model.sampled(times).quantiles[:: self.limit.direction])
        model_seconds = np.minimum(durations, min(_MODEL_SECONDS, max(1.0, by_model.end - start)))
        model_weights = np.maximum(0, 1 - ((times - start) / model_seconds) ** 2)
        # The model must not bring a quantile to the limit before its time.
        rooms += model_weights * (np.maximum(model_rooms, rooms / 2) - rooms)
        rooms[MEDIAN:] = np.minimum.accumulate(rooms[MEDIAN:])
        rooms[MEDIAN::-1] = np.maximum.accumulate(rooms[MEDIAN::-1])
        values = level - self.limit.direction * rooms
        return ForecastPath(times, values[:: self.limit.direction])

    @property
    def _room(self) -> float:
        """The distance of the last reading from the level at which the resource runs out."""
        return self.limit.direction * (_level_of_exhaustion(self.limit) - float(self.readings.values[-1]))

    def _depths(self, seasons: Seasons, times: Floats) -> Floats:
        """Return how far the seasons are from their peak at `times`, of which the first is that of the last reading.

        The seasons are left out if less than a cycle is left, or if their peak contradicts the estimate.
        """
        cycle = times[0] + np.arange(0.0, seasons.longest_seconds + seasons.step, seasons.step)
        peak = (self.limit.direction * seasons.at(cycle)).max()
        depths = np.maximum(0, peak - self.limit.direction * seasons.at(times))
        is_drawn = seasons.longest_seconds < self.time_left.expected and depths[0] < self._room
        return np.asarray(depths) if is_drawn else np.zeros(len(times))


def find_depletion(readings: Readings, limit: Limit, min_rise: float = MIN_RISE) -> Depletion | NoEstimate:
    """Return when a resource reaches a limit, if that is within `MAX_SECONDS_AHEAD`. See `estimate_time_left`."""
    is_recent = readings.times >= readings.times[-1] - _HISTORY_SECONDS
    readings = Readings(readings.times[is_recent], readings.values[is_recent])
    time_left = estimate_time_left(
        readings.times,
        limit.direction * readings.values,
        limit.direction * limit.value,
        capacity=limit.direction * _level_of_exhaustion(limit),
        min_rise=min_rise,
    )
    if isinstance(time_left, NoEstimate):
        return time_left
    return Depletion(readings, limit, time_left) if time_left.expected <= MAX_SECONDS_AHEAD else NoEstimate.NOT_RISING


def short_of_limit(
    path: ForecastPath, limit: Limit, readings: Readings, *, current: float, earliest_end: float
) -> ForecastPath:
    """Return the path of a resource that is not expected to run out, as far as its readings support it.

    A model expects no clean-up, and continues a young rise for weeks. If it thus reaches the limit, its path ends
    halfway between the highest reading and that limit, or stays there until the time `earliest_end`.
    The `current` level stands in for a highest reading that was beyond the limit.
    """
    crossing = path.crossing(limit)
    if crossing is None or crossing.expected is None:
        return path
    excess_of_peak = float(np.nanmax(limit.direction * (readings.values - limit.value)))
    excess = (excess_of_peak if excess_of_peak < 0 else limit.excess(current)) / 2
    halfway = replace(limit, value=limit.value + limit.direction * excess)
    end = (path.crossing(halfway) or crossing).expected or crossing.expected
    path = path.between(float(path.times[0]), max(end, earliest_end))
    return path.shifted(-limit.direction * np.maximum(0, limit.direction * (path.median - halfway.value)))


def _level_of_exhaustion(limit: Limit) -> float:
    """Return the usage for which the remaining time is reported.

    This is the limit, or 100 % for a default limit, which only serves to leave time to act.
    """
    return FULL_PERCENT if limit.source == "default" else limit.value
