"""Draws the path of a resource that runs out, from the trend of its peaks and its seasons, and reads its crossing.

Each of the estimate's times gives a line through the peaks. The model's seasons hang below that line, so a nightly job
reaches the limit at night. The crossing of the path can therefore be up to a cycle earlier or later than the estimate's
own time, on which a warning depends.
"""

from statistics import NormalDist
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts.blocks import DAY
from raftchaos.analytics.forecasts.depletion import MIN_RISE, NoEstimate, TimeLeft, estimate_time_left
from raftchaos.analytics.forecasts.long_range import MAX_SECONDS_AHEAD
from raftchaos.analytics.forecasts.path import HIGH_80, LOW_80, MEDIAN, ForecastPath, Seasons, Swing
from raftchaos.analytics.forecasts.peaks import high_water_marks
from raftchaos.analytics.results.recorded_metrics import FULL_PERCENT
from raftchaos.analytics.results.views import Crossing, Limit
from raftchaos.analytics.series import Floats

_HISTORY_SECONDS: Final = 15 * DAY  # The estimate was calibrated with this much, which is what a peer keeps.
_MODEL_SECONDS: Final = 3 * DAY  # By then, a model has no more weight in the path of a resource that runs out.
_MIN_CYCLES_OF_GROWTH: Final = 3  # Any two cycles differ in size.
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
    def trend_time(self) -> float:
        """The time at which the trend of the peaks reaches the limit, whatever the season."""
        return float(self.readings.times[-1]) + self.time_left.expected

    @property
    def room(self) -> float:
        """The distance of the last reading from the level at which the resource runs out."""
        return self.limit.direction * (_level_of_exhaustion(self.limit) - float(self.readings.values[-1]))

    def projected(self, seasons: Seasons) -> Projection:
        """Return a line through the peaks for each quantile of the time left, with the seasons below them."""
        earliest, expected, latest = self.time_left
        # The logarithm of the time is taken to be normal on each side, which gives the 95 % range.
        spreads = np.array([latest, latest, expected, earliest, earliest]) / expected
        exponents = np.abs(_Z_SCORES / _Z_SCORES[MEDIAN + 1])
        durations = expected * spreads**exponents
        if not seasons.cycles:
            return Projection(self, np.full(len(durations), self.room), self.room / durations, None)

        direction = self.limit.direction
        level = _level_of_exhaustion(self.limit)
        usages = direction * self.readings.values[np.isfinite(self.readings.values)]
        marks = high_water_marks(usages, direction * self.limit.value, direction * level)
        headroom = direction * level - float(marks[-1])
        swing = _fit_swing(self.readings, seasons, direction, headroom / expected)
        depth = -direction * float(swing.at(self.readings.times[-1:])[0])
        # The line may be ahead of the high-water mark, but only by what it has risen since the last peak.
        max_depth = self.room - headroom + headroom * seasons.longest_seconds / expected
        if depth > max_depth:
            swing = swing._replace(
                scale=swing.scale * max_depth / depth, growth_per_second=swing.growth_per_second * max_depth / depth
            )
            depth = max_depth
        room_of_peaks = self.room - depth
        headroom = max(headroom, room_of_peaks)
        # A slower line has gained less since the last peak.
        rooms = headroom - (headroom - room_of_peaks) * np.minimum(1, expected / durations)
        return Projection(self, rooms, headroom / durations, swing)


class Projection(NamedTuple):
    """The course of a resource that runs out, from which both its crossing and its path are read.

    The arrays have one line through the peaks for each quantile, from the slowest to the fastest.
    """

    depletion: Depletion
    rooms: Floats
    """The distance of each line from the limit at the last reading."""
    paces: Floats
    """The part of that distance that each line covers in a second."""
    swing: Swing | None

    @property
    def crossing(self) -> Crossing:
        """The times at which the path reaches the limit. With a deep season, each is during a peak."""
        start = float(self.depletion.readings.times[-1])
        earliest, expected, latest = (start + self._seconds_to_limit(row) for row in (HIGH_80, MEDIAN, LOW_80))
        is_exhaustion = _level_of_exhaustion(self.depletion.limit) != self.depletion.limit.value
        return Crossing(earliest=earliest, expected=expected, latest=latest, is_exhaustion=is_exhaustion)

    @property
    def per_second(self) -> float:
        """The slope of the line through the expected peaks."""
        return self.depletion.limit.direction * float(self.paces[MEDIAN])

    def path(self, by_model: ForecastPath, bounds: tuple[float, float]) -> ForecastPath:
        """Return the path from the last reading until the crossing's range has ended, or the model's path has.

        A model predicts the next day better than a line, so each quantile begins as in `by_model`.
        """
        limit = self.depletion.limit
        start = float(self.depletion.readings.times[-1])
        level = _level_of_exhaustion(limit)
        durations = np.array([self._seconds_to_limit(row) for row in range(len(self.paces))])
        model_seconds = np.minimum(durations, min(_MODEL_SECONDS, max(1.0, by_model.end - start)))
        times = np.union1d(by_model.times, start + np.append(0.0, durations[LOW_80:]))
        if self.swing is not None:  # The model's seasons differ from the swing, so their mixture needs every step.
            times = np.union1d(times, self.swing.seasons.steps(start, start + model_seconds.max()))
        times = times[times >= start]

        rooms = self._rooms_at(times)
        model_rooms = limit.direction * (level - by_model.sampled(times).quantiles[:: limit.direction])
        model_weights = np.maximum(0, 1 - ((times - start) / model_seconds[:, np.newaxis]) ** 2)
        # The model must not bring a quantile to the limit before its time.
        rooms += model_weights * (np.maximum(model_rooms, rooms / 2) - rooms)
        rooms[MEDIAN:] = np.minimum.accumulate(rooms[MEDIAN:])
        rooms[MEDIAN::-1] = np.maximum.accumulate(rooms[MEDIAN::-1])
        values = level - limit.direction * rooms
        # The bounds apply when the path is sampled. A peak that is cut off here would pull its troughs down.
        return ForecastPath(times, values[:: limit.direction], self.swing, bounds)

    def _rooms_at(self, times: Floats) -> Floats:
        """Return the distance of each quantile from the limit; shape (5, n)."""
        rooms = self.rooms[:, np.newaxis] - np.outer(self.paces, times - self.depletion.readings.times[-1])
        if self.swing is not None:
            rooms = rooms - self.depletion.limit.direction * self.swing.at(times)
        return np.asarray(rooms)

    def _seconds_to_limit(self, row: int) -> float:
        """Return when a quantile first reaches the limit, which is within a cycle after its line does."""
        seconds_of_line = max(0.0, float(self.rooms[row] / self.paces[row]))
        if self.swing is None:
            return seconds_of_line
        start = float(self.depletion.readings.times[-1])
        seasons = self.swing.seasons
        steps = seasons.steps(start + seconds_of_line, start + seconds_of_line + seasons.longest_seconds)
        times = np.maximum(start, steps)
        rooms = self._rooms_at(times)[row]
        # Seasons whose lengths are no multiples of each other may not reach their common peak in this cycle.
        first = int(np.argmax(rooms <= max(0.0, rooms.min())))
        segment = slice(max(0, first - 1), first + 1)
        return float(np.interp(0.0, -rooms[segment], times[segment] - start))


def _fit_swing(readings: Readings, seasons: Seasons, direction: int, pace: float) -> Swing:
    """Return the seasons below their peak. They grow if the peaks have risen faster than the troughs.

    A decomposition gives the median cycle. Its present size and growth come from a least-squares fit of the readings
    to a line plus that cycle times another line. The growth is limited to the `pace` of the peaks, so no trough sinks.
    """
    end = float(readings.times[-1])
    cycle = direction * seasons.at(seasons.steps(end, end + seasons.longest_seconds))
    swing = Swing(seasons, direction * float(cycle.max()))
    is_known = np.isfinite(readings.values)
    known_times = readings.times[is_known]
    if end - known_times[0] < _MIN_CYCLES_OF_GROWTH * seasons.longest_seconds or not np.ptp(cycle):
        return swing
    # One reading counts for each step, or the latest hour, which has more of them, would outweigh the rest.
    _, kept = np.unique((known_times - seasons.start) // seasons.step, return_index=True)
    cycles = (known_times[kept] - seasons.start) / seasons.longest_seconds
    shape = swing.at(known_times[kept])
    terms = np.column_stack([np.ones(len(kept)), cycles, shape, cycles * shape])
    _, _, scale, growth_per_cycle = np.linalg.lstsq(terms, readings.values[is_known][kept])[0].tolist()
    if min(scale, growth_per_cycle) <= 0:
        return swing
    growth = min(growth_per_cycle / seasons.longest_seconds, pace / float(np.ptp(cycle)))
    return swing._replace(scale=scale, growth_per_second=growth)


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
