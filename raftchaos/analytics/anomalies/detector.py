"""A general-purpose anomaly detector for any single metric. It works online and in bounded memory.

Each reading gets three surprises (see `tail_score`), one for each way of being unusual:

- *season*: the reading is far from the median for this time of day, or for this time of week if the weekly median has
  been more accurate. The difference from that median is the *residual*. The last 2, 4 and 8 residuals are averaged, so
  a small, lasting shift counts as much as a large, brief one.
- *range*: the reading is outside the range of all earlier readings.
- *novelty*: the subsequences of the last 2 and the last 3 readings are far from their nearest neighbors among the
  earlier subsequences (distance-based outliers: E. Knorr & R. Ng, VLDB 1998). The readings are robustly scaled first.

Each of the three surprises fails on a different kind of series, which is why they are added. The detector needs to know
neither the range nor the length of a series in advance.

An alarm is raised when the sum of the three surprises reaches a threshold. Each alarm increases the threshold for a
while, so that a permanent change is reported only once. Shortly after an alarm, only a reading that is clearly farther
from the median than all since then raises another.

Readings arrive in batches, so that NumPy does most of the work. The scores do not depend on how a stream is divided.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.anomalies.nearest_neighbors import nearest_squared_distances
from raftchaos.analytics.anomalies.tail_score import DEFAULT_HISTORY_SIZE, sliding_surprises
from raftchaos.analytics.anomalies.wavelet_matrix import WaveletMatrix
from raftchaos.analytics.anomalies.windows import DAY, WEEK, RecentValues, SeasonalMedian
from raftchaos.analytics.series import MAX_MAGNITUDE, Floats

ALARM_SCORE: Final = 0.5
"""A score of at least this value is an alarm."""
SUPPRESSED_SCORE: Final = 0.4999
"""The score of a reading that would be an alarm, but belongs to the incident of the last one."""
_NORMAL_90_PERCENT_RANGE: Final = 3.3
"""The distance from the 5% to the 95% quantile of a normal distribution, in standard deviations."""
_MAX_BATCH_SIZE: Final = 50_000
"""Larger batches are divided, so that their time is linear in their size and their working memory is bounded."""


@dataclass(frozen=True, slots=True)
class DetectorConfig:
    """The parameters of the detector. The defaults suit every series; other values exist for benchmarks.

    The results hardly depend on them. Residual windows from 4 to 32, subsequences of 2 to 6 readings and shorter
    cooldowns all give similar results. Longer cooldowns and less weight for the range are worse.
    """

    threshold: float = 3.9
    """The sum of surprises that raises an alarm.

    It is lower than the best one for the series of the benchmark, so that an anomaly is also found when it occurs a
    second time.
    """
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
        self._history_size = history_size
        self._history = RecentValues(history_size)

    def __call__(self, values: Floats) -> tuple[Floats, Floats]:
        """Add readings to the history. Return their differences from the median, and the standardized readings."""
        first = len(self._history)
        history = WaveletMatrix(self._history.extend(values))
        stops = first + 1 + np.arange(len(values))
        counts = np.minimum(stops, self._history_size)
        low, median, high = (
            history.select(stops - counts, stops, (counts * level).astype(np.intp)) for level in (0.05, 0.5, 0.95)
        )
        differences = values - median
        spreads = (high - low) / _NORMAL_90_PERCENT_RANGE
        with np.errstate(over="ignore"):
            standardized = np.divide(differences, spreads, out=np.sign(differences), where=spreads > 0)
        return differences, np.clip(standardized, -MAX_MAGNITUDE, MAX_MAGNITUDE)


class NearestNeighborDistance:
    """Computes the Euclidean distance from the last k values to the most similar earlier subsequence, for several k.

    This is the left matrix profile of the stream, without z-normalization.
    """

    def __init__(self, history_size: int, lengths: tuple[int, ...]) -> None:
        self._history_size = history_size
        self._lengths = lengths
        self._history = RecentValues(history_size + max(lengths))

    def __call__(self, values: Floats) -> list[Floats]:
        """Add values. For each k, return their distances divided by √k, or 0 where the history is too short."""
        history = self._history.extend(values)
        first_end = max(self._lengths) - 1  # The subsequences of all lengths end at the same positions.
        query_count = min(len(values), len(history) - first_end)
        profiles = []
        for length in self._lengths:
            distances = np.zeros(len(values))
            if query_count > 0:
                subsequences = np.stack([history[first_end - lag : len(history) - lag] for lag in range(length)])
                squares = nearest_squared_distances(
                    subsequences,
                    first_query=subsequences.shape[1] - query_count,
                    min_lag=length,  # A neighbor must not overlap the subsequence.
                    max_lag=self._history_size,
                )
                distances[-query_count:] = np.where(np.isfinite(squares), np.sqrt(squares / length), 0.0)
            profiles.append(distances)
        return profiles


class MeanSurprise:
    """Computes the mean surprise of several features of each reading. Each feature has its own history."""

    def __init__(self, history_size: int, feature_count: int) -> None:
        self._history_size = history_size
        self._histories = [RecentValues(history_size) for _ in range(feature_count)]

    def __call__(self, features: Sequence[Floats]) -> Floats:
        """Add a batch of each feature to its history, and return the mean surprise of each reading."""
        surprises = []
        for history, values in zip(self._histories, features, strict=True):
            first = len(history)
            surprises.append(sliding_surprises(history.extend(values), first, self._history_size))
        return np.asarray(sum(surprises) / len(surprises))


class Detector:
    """Scores a stream of readings from 0 to 1. A score of `ALARM_SCORE` or more is an alarm.

    The score is 1 - 2^(-(S + R + N - B) / threshold), where S, R and N are the surprises for season, range and novelty,
    and B is the boost that recent alarms added to the threshold. A reading's score never depends on later readings.
    """

    def __init__(self, config: DetectorConfig | None = None) -> None:
        self._config = config or DetectorConfig()
        history_size = self._config.history_size
        windows = self._config.residual_windows
        lengths = self._config.subsequence_lengths
        self._residual = SeasonalResidual()
        self._recent_residuals = RecentValues(max(windows))
        self._season_surprise = MeanSurprise(history_size, len(windows))
        self._range_surprise = MeanSurprise(history_size, 1)
        self._low = math.inf
        self._high = -math.inf
        self._scaler = RobustScaler(history_size)
        self._neighbor_distance = NearestNeighborDistance(history_size, lengths)
        self._novelty_surprise = MeanSurprise(history_size, len(lengths))
        self._boost = 0.0
        self._boost_decay = math.exp(-1 / self._config.boost_decay_readings)
        self._readings_since_alarm = self._config.cooldown_readings
        self._peak_deviation = 0.0  # The largest distance from the median since the last alarm.

    def update(self, times: npt.ArrayLike, values: npt.ArrayLike) -> Floats:
        """Return the scores of the next readings. All shapes are (n,), and times are in seconds since the epoch.

        A reading that is NaN or infinite scores 0 and is not added to the history. Each call passes over the whole
        history, so large batches are much faster than small ones.
        """
        times = np.asarray(times, np.float64)
        values = np.asarray(values, np.float64)
        scores = np.zeros(len(values))
        present = np.flatnonzero(np.isfinite(values))
        for start in range(0, len(present), _MAX_BATCH_SIZE):
            batch = present[start : start + _MAX_BATCH_SIZE]
            scores[batch] = self._score_batch(times[batch], np.clip(values[batch], -MAX_MAGNITUDE, MAX_MAGNITUDE))
        return scores

    def _score_batch(self, times: Floats, values: Floats) -> list[float]:
        differences, standardized = self._scaler(values)
        surprises = (
            self._season_surprise(self._mean_residuals(times, values)),
            self._range_surprise([self._overshoots(values)]),
            self._novelty_surprise(self._neighbor_distance(standardized)),
        )
        return list(map(self._score, _precise_sum(surprises).tolist(), np.abs(differences).tolist(), strict=True))

    def _mean_residuals(self, times: Floats, values: Floats) -> list[Floats]:
        """Return, for each window length, the magnitude of the mean residual in the window that each reading ends."""
        first = len(self._recent_residuals)
        residuals = np.fromiter(map(self._residual, times.tolist(), values.tolist(), strict=True), np.float64)
        history = self._recent_residuals.extend(residuals)
        counts = first + 1 + np.arange(len(values))
        means = []
        for window in self._config.residual_windows:
            padded = np.concatenate([np.zeros(window - 1), history])[first:]
            sums = _precise_sum(padded[offset : offset + len(values)] for offset in range(window))
            means.append(np.abs(sums) / np.minimum(counts, window))
        return means

    def _overshoots(self, values: Floats) -> Floats:
        """Return how far each reading is outside the range of all earlier ones, or 0 if there are none."""
        lows = np.minimum.accumulate(np.r_[self._low, values])
        highs = np.maximum.accumulate(np.r_[self._high, values])
        self._low = float(lows[-1])
        self._high = float(highs[-1])
        above = values - highs[:-1]
        below = lows[:-1] - values
        overshoots: Floats = np.maximum(above, below)
        is_outside = np.isfinite(overshoots) & (overshoots > 0)
        return np.where(is_outside, overshoots, 0.0)

    def _score(self, surprise: float, deviation: float) -> float:
        """Return the score of the next reading, from its total surprise and its distance from the median."""
        config = self._config
        self._boost *= self._boost_decay
        self._readings_since_alarm += 1
        is_cooling_down = self._readings_since_alarm <= config.cooldown_readings
        is_escalation = is_cooling_down and deviation > config.escalation_ratio * self._peak_deviation
        self._peak_deviation = max(self._peak_deviation, deviation)
        boost = 0.0 if is_escalation else self._boost
        score: float = 1 - 0.5 ** (max(surprise - boost, 0.0) / config.threshold)
        if score < ALARM_SCORE or (is_cooling_down and not is_escalation):
            return min(score, SUPPRESSED_SCORE)
        if not is_escalation:
            self._boost += config.threshold_boost * config.threshold
        self._readings_since_alarm = 0
        self._peak_deviation = deviation
        return score


def _precise_sum(terms: Iterable[Floats]) -> Floats:
    """Add arrays with the compensation of rounding errors that Python's `sum` has (A. Neumaier, ZAMM 54, 1974).

    Equal terms in another order then almost always have the same sum, and thus the same rank.
    """
    total, *others = terms
    compensation = np.zeros_like(total)
    for term in others:
        rounded = total + term
        added = rounded - total
        compensation += (total - (rounded - added)) + (term - added)
        total = rounded
    return total + compensation
