"""Detects spikes and unexpected quiet in event counts, with a seasonal negative binomial model.

The daily *profile* has one *bin* for each quarter hour of the day, which holds the usual count per minute. The *level*
is the ratio of the observed counts to the profile over the last two hours. The expected count of a minute is the
profile times the level.

A *window* consists of the last k minutes. If its expected total count is M, the variance of the total is M + α_k M².
Each window length k has its own *dispersion* α_k, because adjacent minutes are correlated. A Poisson model (α = 0)
assumes independent events, and would raise alarms all day on overdispersed counts.

Before a count updates the model, it is clipped (winsorized) at four standard deviations, so that a spike does not
inflate the model's estimates.
"""

import math
from collections import deque
from typing import Final, NamedTuple

lazy from scipy.special import betainc, gammainc, gammaincc

from raftchaos.analytics.anomalies.signal import Signal, ratio_severity
from raftchaos.analytics.results.views import AnomalyType

MINUTE: Final = 60.0
SPIKE_WINDOW_MINUTES: Final = (1, 2, 5, 15)
WINDOW_MINUTES: Final = (1, 2, 5, 15, 30, 60)
_FIRST_DAY_WINDOW_MINUTES: Final = (1, 2)
SPIKE_P_VALUE: Final = 2e-5
"""The p-value below which a window is a spike."""
QUIET_P_VALUE: Final = 1e-5
"""The p-value below which a window is unexpectedly quiet."""
STILL_QUIET_P_VALUE: Final = 1e-3
"""A quiet period is still going on if the p-value of the latest minutes is below this."""
_CURRENT_MINUTES: Final = 3
"""The number of latest minutes that decide whether the anomaly in a longer window is still going on."""
WARMUP_MINUTES: Final = 60
MIN_SPIKE_EVENTS: Final = 10
"""A window with fewer events than this is never a spike, however improbable its count is."""
PROFILE_BINS: Final = 96
"""The daily profile has one bin per quarter hour."""
_BIN_MINUTES: Final = 15
_BIN_SECONDS: Final = 900
DAY_MINUTES: Final = 1_440
LEVEL_MINUTES: Final = 120.0
"""The time constant of the level's exponentially weighted average."""
FIRST_DAY_LEVEL_MINUTES: Final = 30.0
"""The level's time constant on the first day. There is no profile yet, so the level must track the daily cycle."""
PROFILE_DAYS: Final = 7.0
"""The time constant of the profile's exponentially weighted averages."""
DISPERSION_MINUTES: Final = 1_440.0
"""The time constant of the exponentially weighted sums from which the dispersions are estimated."""
MIN_OVERDISPERSION: Final = 1e-4
"""Below this value of α × mean, the Poisson distribution is used, since the incomplete beta function loses precision.
"""
INTERPOLATION_VARIANCE_FACTOR: Final = 0.6
"""The typical variance of a value interpolated between two profile bins, relative to the variance of one bin."""
DISPERSION_SAFETY_FACTOR: Final = 1.1
"""Estimated dispersions are multiplied by this, since real tails are heavier than the negative binomial's."""
CLIP_DEVIATIONS: Final = 4.0
"""Counts are clipped at this many standard deviations before they update the model."""
_MAX_SQUARED_Z_SCORE: Final = 25
"""A window whose sum is more than five standard deviations from its mean does not update its dispersion."""
_MIN_MEAN: Final = 1e-3
"""The lower bound on expected counts. They must be positive, because they are used as divisors."""


def upper_tail(count: float, mean: float, alpha: float) -> float:
    """Return P(N >= count) for a negative binomial with the variance mean + alpha * mean² (Poisson if alpha is 0)."""
    if count <= 0:
        return 1.0
    if alpha * mean < MIN_OVERDISPERSION:
        return float(gammainc(count, mean))
    return float(betainc(count, 1 / alpha, alpha * mean / (1 + alpha * mean)))


def lower_tail(count: float, mean: float, alpha: float) -> float:
    """Return P(N <= count) for the same distribution as `upper_tail`."""
    if alpha * mean < MIN_OVERDISPERSION:
        return float(gammaincc(count + 1, mean))
    return float(betainc(1 / alpha, count + 1, 1 / (1 + alpha * mean)))


class _CountWindow(NamedTuple):
    """The test result for the last `minutes` minutes."""

    relative_p_value: float
    """The p-value divided by its threshold. A value below 1 is significant."""
    type: AnomalyType
    minutes: int
    total: float
    expected: float


class CountDetector:
    """Monitors the count of one kind of event, minute by minute.

    It needs an hour of history. During the first day it detects only spikes, in windows of one and two minutes.
    """

    def __init__(self, metric: str) -> None:
        self.metric = metric
        self._minutes = 0
        self._profile = [0.0] * PROFILE_BINS
        self._days_observed = [0.0] * PROFILE_BINS
        self._counts: deque[float] = deque(maxlen=max(WINDOW_MINUTES))
        self._means: deque[float] = deque(maxlen=max(WINDOW_MINUTES))
        # The level is the ratio of these two exponentially weighted sums.
        self._count_sum = 0.0
        self._profile_sum = 0.0
        # For each window length, two exponentially weighted sums: of the variance in excess of the Poisson variance,
        # and of the squared mean.
        self._moments = dict.fromkeys(WINDOW_MINUTES, (0.0, 0.0))

    def update(self, time: float, count: float) -> Signal | None:
        """Process the minute that begins at `time`. A minute that was not recorded (NaN) is ignored."""
        if not math.isfinite(count):
            return None
        mean = self.expected(time)
        self._counts.append(count)
        self._means.append(mean)
        signal = self._test_windows(time) if self._minutes >= WARMUP_MINUTES else None
        self._learn(time, count, mean)
        return signal

    def expected(self, time: float) -> float:
        """Return the expected count of the minute that begins at `time`."""
        level = self._count_sum / self._profile_sum if self._profile_sum > 0 else 1.0
        return max(level * self._profile_at(time), _MIN_MEAN)

    def dispersion(self, length: int) -> float:
        """Return α for sums of `length` minutes: the method-of-moments estimate times a safety factor."""
        extra_variance, squared_mean = self._moments[length]
        return DISPERSION_SAFETY_FACTOR * max(0.0, extra_variance / squared_mean) if squared_mean > 0 else 0.0

    def _profile_variance(self, time: float) -> float:
        """Return the relative variance of the profile's estimate at `time`. Each day gives a bin 15 observations."""
        days = min(self._days_observed[int(time // _BIN_SECONDS) % PROFILE_BINS], PROFILE_DAYS)
        if self._minutes < DAY_MINUTES or not days:
            return 0.0
        bin_mean = _BIN_MINUTES * self.expected(time)
        return INTERPOLATION_VARIANCE_FACTOR * (1 / bin_mean + self.dispersion(_BIN_MINUTES)) / days

    def _profile_at(self, time: float) -> float:
        """Return the profile at `time`, interpolated linearly between bin centers. It is 1 during the first day."""
        if self._minutes < DAY_MINUTES:
            return 1.0
        position = time / _BIN_SECONDS - 0.5
        whole_bins = math.floor(position)
        fraction = position - whole_bins
        earlier_bin = whole_bins % PROFILE_BINS
        later_bin = (whole_bins + 1) % PROFILE_BINS
        if not (self._days_observed[earlier_bin] and self._days_observed[later_bin]):
            return max(self._profile[earlier_bin], self._profile[later_bin], _MIN_MEAN)
        return max((1 - fraction) * self._profile[earlier_bin] + fraction * self._profile[later_bin], _MIN_MEAN)

    def _test_windows(self, time: float) -> Signal | None:
        """Return a signal for the most significant window whose anomaly is still going on, if there is one."""
        counts = list(self._counts)
        means = list(self._means)
        has_profile = self._minutes >= DAY_MINUTES
        profile_variance = self._profile_variance(time)
        lengths = WINDOW_MINUTES if has_profile else _FIRST_DAY_WINDOW_MINUTES
        most_significant: _CountWindow | None = None
        for length in lengths:
            if length > len(counts):
                break
            total = math.fsum(counts[-length:])
            mean = math.fsum(means[-length:])
            alpha = self.dispersion(length) + profile_variance * min(1.0, _BIN_MINUTES / length)
            z_score = (total - mean) / math.sqrt(mean + alpha * mean * mean)
            if z_score > 2 and length in SPIKE_WINDOW_MINUTES and total >= MIN_SPIKE_EVENTS:
                anomaly_type = AnomalyType.EVENT_SPIKE
                relative_p_value = upper_tail(total, mean, alpha) / SPIKE_P_VALUE
            elif z_score < -1 and has_profile:
                anomaly_type = AnomalyType.UNEXPECTED_QUIET
                relative_p_value = lower_tail(total, mean, alpha) / QUIET_P_VALUE
            else:
                continue
            is_most_significant = relative_p_value < (
                1 if most_significant is None else most_significant.relative_p_value
            )
            if is_most_significant and self._is_ongoing((total - mean) / mean, length):
                most_significant = _CountWindow(relative_p_value, anomaly_type, length, total, mean)
        return None if most_significant is None else self._signal(time, most_significant)

    def _is_ongoing(self, relative_deviation: float, length: int) -> bool:
        """Return whether the latest minutes still deviate at least half as much as the whole window does.

        `relative_deviation` is the window's (total - expected) / expected, and `length` is its length in minutes.

        For a long quiet window, the latest minutes must also be significantly quiet on their own, because three minutes
        with low counts often occur by chance within an hour.
        """
        count = sum(list(self._counts)[-_CURRENT_MINUTES:])
        mean = sum(list(self._means)[-_CURRENT_MINUTES:])
        current_deviation = count / mean - 1
        if relative_deviation > 0:
            return current_deviation >= relative_deviation / 2
        is_still_low = current_deviation <= relative_deviation / 2
        if not is_still_low:
            return False
        return length <= _CURRENT_MINUTES or lower_tail(count, mean, self.dispersion(2)) < STILL_QUIET_P_VALUE

    def _signal(self, time: float, window: _CountWindow) -> Signal:
        is_spike = window.type is AnomalyType.EVENT_SPIKE
        evidence: dict[str, float | str] = {
            "count": window.total,
            "expected": round(window.expected, 3),
            "minutes": window.minutes,
            "probability": window.relative_p_value * (SPIKE_P_VALUE if is_spike else QUIET_P_VALUE),
            "dispersion": round(self.dispersion(window.minutes), 5),
        }
        ratio = window.total / window.expected
        severity = ratio_severity(ratio) if is_spike else 1 - ratio
        since = time - (window.minutes - 1) * MINUTE
        return Signal(
            type=window.type, metric=self.metric, time=time + MINUTE, severity=severity, evidence=evidence, since=since
        )

    def _learn(self, time: float, count: float, mean: float) -> None:
        """Update the level and the profile with the clipped count, and the dispersions if the count is normal."""
        is_warming_up = self._minutes < WARMUP_MINUTES
        standard_deviation = math.sqrt(mean + self.dispersion(1) * mean * mean)
        is_normal = is_warming_up or abs(count - mean) <= CLIP_DEVIATIONS * max(standard_deviation, 1.0)
        clipped = (
            count
            if is_warming_up
            else min(
                max(count, mean - CLIP_DEVIATIONS * standard_deviation), mean + CLIP_DEVIATIONS * standard_deviation
            )
        )
        if is_normal and self._minutes >= WARMUP_MINUTES // 2:
            self._learn_dispersions()

        bin_index = int(time // _BIN_SECONDS) % PROFILE_BINS
        self._days_observed[bin_index] += 1 / _BIN_MINUTES
        # After the first day, an abnormal minute is weighted as if its bin already had `PROFILE_DAYS` days of data. It
        # therefore has little effect on a bin with less data.
        days = PROFILE_DAYS
        if is_normal or self._minutes < DAY_MINUTES:
            days = min(self._days_observed[bin_index], PROFILE_DAYS)
        weight = 1 / (_BIN_MINUTES * days)
        self._profile[bin_index] += weight * (clipped - self._profile[bin_index])

        self._minutes += 1
        if self._minutes == DAY_MINUTES:
            # From now on the level is relative to the profile, so the sums from the first day no longer apply.
            self._count_sum = self._profile_sum = 0.0
        decay = 1 - 1 / (LEVEL_MINUTES if self._minutes >= DAY_MINUTES else FIRST_DAY_LEVEL_MINUTES)
        self._count_sum = self._count_sum * decay + clipped
        self._profile_sum = self._profile_sum * decay + self._profile_at(time)

    def _learn_dispersions(self) -> None:
        counts = list(self._counts)
        means = list(self._means)
        decay = 1 - 1 / DISPERSION_MINUTES
        for length in WINDOW_MINUTES:
            if length > len(counts):
                break
            total = math.fsum(counts[-length:])
            mean = math.fsum(means[-length:])
            difference = total - mean
            if difference * difference > _MAX_SQUARED_Z_SCORE * (mean + (self.dispersion(length) + 1e-3) * mean * mean):
                continue
            extra_variance, squared_mean = self._moments[length]
            self._moments[length] = (
                extra_variance * decay + difference * difference - mean,
                squared_mean * decay + mean * mean,
            )
