"""A general-purpose anomaly detector for any single metric. It works online and in bounded memory.

Each reading gets three surprises (see `tail_score`), one for each way of being unusual:

- *season*: the reading is far from the median for this time of day, or for this time of week if the weekly median has
  been more accurate. The difference from that median is the *residual*. The last 2, 4 and 8 residuals are averaged, so
  a small, lasting shift counts as much as a large, brief one.
- *range*: the reading is outside the range of all earlier readings.
- *novelty*: the subsequences of the last 2 and the last 3 readings are far from their nearest neighbors among the
  earlier subsequences (distance-based outliers: E. Knorr & R. Ng, VLDB 1998). The readings are robustly scaled first.

An alarm is raised when the sum of the three surprises reaches a threshold. Each alarm increases the threshold for a
while, so that a permanent change is reported only once. Shortly after an alarm, only a reading that is clearly farther
from the median than all since then raises another.
"""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np

from raftchaos.analytics.anomalies.tail_score import DEFAULT_HISTORY_SIZE, TailSurprise
from raftchaos.analytics.anomalies.windows import DAY, WEEK, SeasonalMedian, SortedWindow
from raftchaos.analytics.series import MAX_MAGNITUDE, Floats

ALARM_SCORE: Final = 0.5
"""A score of at least this value is an alarm."""
SUPPRESSED_SCORE: Final = 0.4999
"""The score of a reading that would be an alarm, but belongs to the incident of the last one."""
_NORMAL_90_PERCENT_RANGE: Final = 3.3
"""The distance from the 5% to the 95% quantile of a normal distribution, in standard deviations."""


@dataclass(frozen=True, slots=True)
class DetectorConfig:
    """The parameters of the detector. The defaults suit every series; other values exist for benchmarks."""

    threshold: float = 3.9
    """The sum of surprises that raises an alarm."""
    cooldown_readings: int = 60
    """The number of readings after an alarm during which only an escalation raises another."""
    escalation_ratio: float = 1.25
    """How many times farther from the median than all readings since the last alarm an *escalation* is.

    With a ratio of 1, the noise within an incident would raise alarms.
    """
    threshold_boost: float = 0.35
    """The fraction by which an alarm increases the threshold. The increase is called the *boost*."""
    boost_decay_readings: float = 300.0
    """The number of readings after which the boost has decayed to 1/e of its size."""
    history_size: int = DEFAULT_HISTORY_SIZE
    """The number of past readings that are kept."""
    residual_windows: tuple[int, ...] = (2, 4, 8)
    """The window lengths, in readings, over which seasonal residuals are averaged."""
    subsequence_lengths: tuple[int, ...] = (2, 3)
    """The lengths of the subsequences that are compared with earlier ones."""


class Surprises(NamedTuple):
    """The three surprises of a reading."""

    season: float
    range: float
    novelty: float


class SeasonalResidual:
    """Computes the difference between a reading and the seasonal median for its time.

    The daily median covers the reading's quarter hour of the day and the two adjacent quarter hours, with the last 30
    readings of each. The weekly median covers the reading's hour of the week and the two adjacent hours, with the last
    48 readings of each. The weekly median is used while its mean absolute error over about the last 2,000 readings is
    at least 10% smaller than the daily median's. The residual is 0 until the daily median has 12 readings.
    """

    ERROR_DECAY_READINGS = 2_000
    MAX_WEEKLY_ERROR_RATIO = 0.9

    def __init__(self) -> None:
        self._daily = SeasonalMedian(DAY, bins=96, bin_capacity=30)
        self._weekly = SeasonalMedian(WEEK, bins=168, bin_capacity=48, min_readings=24)
        # The exponentially weighted absolute errors of the two medians.
        self._daily_error = 0.0
        self._weekly_error = 0.0

    def __call__(self, time: float, value: float) -> float:
        """Return the residual of a reading, and add the reading to the history."""
        daily_median = self._daily.expected(time)
        weekly_median = self._weekly.expected(time)
        self._daily.learn(time, value)
        self._weekly.learn(time, value)
        if daily_median is None:
            return 0.0
        if weekly_median is None:
            return value - daily_median
        use_weekly = self._weekly_error < self.MAX_WEEKLY_ERROR_RATIO * self._daily_error
        self._daily_error += abs(value - daily_median) - self._daily_error / self.ERROR_DECAY_READINGS
        self._weekly_error += abs(value - weekly_median) - self._weekly_error / self.ERROR_DECAY_READINGS
        return value - (weekly_median if use_weekly else daily_median)


class RobustScaler:
    """Standardizes readings by their median and by the distance between their 5% and 95% quantiles."""

    def __init__(self, history_size: int) -> None:
        self._history = SortedWindow(history_size)

    @property
    def median(self) -> float:
        """The median of the history, which must not be empty."""
        values = self._history.values
        return float(values[len(values) // 2])

    def __call__(self, value: float) -> float:
        """Add a reading to the history, and return it standardized."""
        self._history.add(value)
        values = self._history.values
        count = len(values)
        difference = value - self.median
        spread = (values[int(count * 0.95)] - values[int(count * 0.05)]) / _NORMAL_90_PERCENT_RANGE
        if spread > 0:
            return min(max(difference / spread, -MAX_MAGNITUDE), MAX_MAGNITUDE)
        return math.copysign(1.0, difference) if difference else 0.0


class NearestNeighborDistance:
    """Computes the Euclidean distance from the last k values to the most similar earlier subsequence, for several k.

    This is the left matrix profile of the stream, without z-normalization.
    """

    _SPARE_CAPACITY = 1_024  # Extra capacity, so that the history rarely has to be shifted.

    def __init__(self, history_size: int, lengths: tuple[int, ...]) -> None:
        self._history_size = history_size
        self._lengths = lengths
        self._longest = max(lengths)
        self._history = np.zeros(64)
        self._count = 0
        self._squares: deque[Floats] = deque(maxlen=max(lengths))
        # Reusable arrays for the squared differences and their sum, since allocation is slow.
        self._scratch = np.empty((max(lengths) + 1, 0))
        self._scratch_row = 0

    def __call__(self, value: float) -> list[float]:
        """Add a value. Return the distance divided by √k for each k, or 0 where the history is too short.

        Each value is compared with the history only once. The squared distance between two subsequences is a sum of k
        squared differences. Only the difference of their last values is new; the other terms are reused from earlier
        calls.
        """
        self._ensure_capacity()
        history = self._history
        position = self._count
        history[position] = value
        self._count += 1
        longest = self._longest
        squares = self._squared_differences(history[max(0, position - self._history_size) : position], value)
        # A candidate is an earlier subsequence that does not overlap the newest one. This is the number of candidates
        # of length 1. Each increase in length reduces the number by one.
        candidate_count = position - max(longest - 1, position - self._history_size)
        distances = []
        squared_distances = squares
        for length, terms in enumerate(self._squares, 1):
            count = candidate_count - length + 1
            stop = len(terms) - length + 1
            if count <= 0:
                break
            terms = terms[stop - count : stop]
            squared_distances = (
                terms if length == 1 else np.add(squared_distances[:count], terms, out=self._scratch[longest, :count])
            )
            if length in self._lengths:
                # Looking up the minimum with argmin() is three times as fast as min().
                distances.append(math.sqrt(squared_distances.item(squared_distances.argmin()) / length))
        return distances + [0.0] * (len(self._lengths) - len(distances))

    def _squared_differences(self, history: Floats, value: float) -> Floats:
        """Return the squared differences between `value` and each earlier value, and keep them for later calls."""
        count = len(history)
        if self._scratch.shape[1] < count:
            self._scratch = np.empty((len(self._scratch), min(2 * count, self._history_size)))
        self._scratch_row = (self._scratch_row + 1) % self._longest
        squares = np.subtract(history, value, out=self._scratch[self._scratch_row, :count])
        squares *= squares
        self._squares.appendleft(squares)
        return squares

    def _ensure_capacity(self) -> None:
        if self._count < len(self._history):
            return
        needed = self._history_size + self._longest
        if self._count < needed + self._SPARE_CAPACITY:
            growth = min(self._count, needed + self._SPARE_CAPACITY - self._count)
            self._history = np.concatenate([self._history, np.zeros(growth)])
        else:
            self._history[:needed] = self._history[-needed:].copy()
            self._count = needed


class Detector:
    """Scores readings one at a time, from 0 to 1. A score of `ALARM_SCORE` or more is an alarm.

    The score is 1 - 2^(-(S + R + N - B) / threshold), where S, R and N are the surprises for season, range and novelty,
    and B is the boost that recent alarms added to the threshold. A reading's score never depends on later readings.
    """

    def __init__(self, config: DetectorConfig | None = None) -> None:
        self._config = config or DetectorConfig()
        history_size = self._config.history_size
        windows = self._config.residual_windows
        lengths = self._config.subsequence_lengths
        self._residual = SeasonalResidual()
        self._recent_residuals: deque[float] = deque(maxlen=max(windows))
        self._season_tails = [(k, TailSurprise(history_size)) for k in windows]
        self._range_tail = TailSurprise(history_size)
        self._low = math.inf
        self._high = -math.inf
        self._scaler = RobustScaler(history_size)
        self._neighbor_distance = NearestNeighborDistance(history_size, lengths)
        self._novelty_tails = [TailSurprise(history_size) for _ in lengths]
        self._boost = 0.0
        self._readings_since_alarm = self._config.cooldown_readings
        self._peak_deviation = 0.0  # The largest distance from the median since the last alarm.
        self.surprises = Surprises(0.0, 0.0, 0.0)
        """The surprises of the last reading."""

    def update(self, time: float, value: float) -> float:
        """Return the score of a reading at `time`, in seconds since the epoch.

        A reading that is NaN or infinite scores 0 and is not added to the history.
        """
        if not math.isfinite(value):
            self.surprises = Surprises(0.0, 0.0, 0.0)
            return 0.0
        value = min(max(value, -MAX_MAGNITUDE), MAX_MAGNITUDE)
        self.surprises = Surprises(
            self._season_surprise(time, value), self._range_surprise(value), self._novelty_surprise(value)
        )
        config = self._config
        self._boost *= math.exp(-1 / config.boost_decay_readings)
        self._readings_since_alarm += 1
        deviation = abs(value - self._scaler.median)
        is_cooling_down = self._readings_since_alarm <= config.cooldown_readings
        is_escalation = is_cooling_down and deviation > config.escalation_ratio * self._peak_deviation
        self._peak_deviation = max(self._peak_deviation, deviation)
        boost = 0.0 if is_escalation else self._boost
        score: float = 1 - 0.5 ** (max(sum(self.surprises) - boost, 0.0) / config.threshold)
        if score < ALARM_SCORE or (is_cooling_down and not is_escalation):
            return min(score, SUPPRESSED_SCORE)
        if not is_escalation:
            self._boost += config.threshold_boost * config.threshold
        self._readings_since_alarm = 0
        self._peak_deviation = deviation
        return score

    def _season_surprise(self, time: float, value: float) -> float:
        self._recent_residuals.append(self._residual(time, value))
        residuals = list(self._recent_residuals)
        total = 0.0
        for window, tail in self._season_tails:
            recent = residuals[-window:]
            total += tail(abs(sum(recent)) / len(recent))
        return total / len(self._season_tails)

    def _range_surprise(self, value: float) -> float:
        if self._low <= value <= self._high:
            return self._range_tail(0.0)
        overshoot = max(value - self._high, self._low - value) if self._high >= self._low else 0.0
        self._low = min(self._low, value)
        self._high = max(self._high, value)
        return self._range_tail(overshoot)

    def _novelty_surprise(self, value: float) -> float:
        pairs = zip(self._novelty_tails, self._neighbor_distance(self._scaler(value)), strict=True)
        surprises = [tail(distance) for tail, distance in pairs]
        return sum(surprises) / len(surprises)
