"""Detects a lasting rise of latency or errors, however slowly it came about, with a CUSUM test.

The other detectors learn every minute that they do not report. A slow rise therefore becomes part of their baseline and
of its variance. This detector compares each minute with a *reference*, a set of minutes too old to contain the rise:

- the two hours around the same time of day, on each of the last seven days;
- without such minutes, the first hour of the recording and the hour before last, whichever gives the lower limit. A
  recording of less than two hours uses its older half. During an alarm, the reference ends where the rise began.

The *limit* lies well above the reference's usual value and its peaks. Each minute adds its log-likelihood ratio, of a
level above the limit against one below it, to a cumulative sum that never falls below 0 (E. Page, Biometrika 41, 1954).
The ratios are clipped (P. Huber, Annals of Mathematical Statistics 36, 1965), so that a short burst raises no alarm.
If longer bursts have raised alarms twice within a week, the threshold of the sum is raised above them.

An alarm lasts until the sum is back at 0. Meanwhile the limit is lower (hysteresis), so that a level near the limit is
one incident. A level that has lasted a day is part of the reference, which ends the alarm.

The limits are coarse, because on the first day a slow rise and a daily cycle look alike. A slow rise of latency may
then have to reach a factor of 2.3, and a larger cycle raises an alarm when it is first seen. For the same reason, an
earlier long rise hides a second one of the same size for the rest of the first day, and at the same time of day for up
to a week. `benchmarks/analytics.py synthetic --only gradual` measures this.

Traffic and resources have no such test. Traffic that doubles within hours is ordinary, and `exhaustion` already looks
twelve hours ahead.
"""

import math
from array import array
from bisect import bisect_left, bisect_right
from collections import deque
from dataclasses import dataclass
from statistics import median
from typing import Final, NamedTuple, Protocol

import numpy as np
from numpy.typing import NDArray

from raftchaos.analytics.anomalies.signal import Signal, ratio_severity
from raftchaos.analytics.results.views import AnomalyType
from raftchaos.analytics.series import Floats

_MINUTE: Final = 60
_HOUR_MINUTES: Final = 60
_DAY_MINUTES: Final = 1_440
_HISTORY_MINUTES: Final = 7 * _DAY_MINUTES + _HOUR_MINUTES
"""A week, so that a Monday is not compared with the weekend alone."""
_MIN_REFERENCE_MINUTES: Final = 8
_MIN_DAILY_REFERENCE_MINUTES: Final = 30
_REFRESH_MINUTES: Final = 10
"""After the first two hours, the reference changes slowly, and is computed only this often."""
_MAX_LOG_LIKELIHOOD_RATIO: Final = 2.0
_CURRENT_MINUTES: Final = 5
"""An alarm needs at least this many minutes above the limit. As many minutes give the current level."""
_ALARM_SUM: Final = _CURRENT_MINUTES * _MAX_LOG_LIKELIHOOD_RATIO
_MAX_BURST_SUM: Final = 30 * _MAX_LOG_LIKELIHOOD_RATIO
"""An alarm that ends after at most half an hour above the limit was a *burst*."""
_BURST_FACTOR: Final = 2.0
"""Where bursts recur, a rise must last this many times as long as they did.

On ten real series of CPU use, read as latencies, a fixed threshold added 1.3 alarms a day, and this one 0.2.
"""
_MAX_BURSTS: Final = 20
_PEAK_QUANTILE: Final = 0.9
_KNOWN_PEAK_FACTOR: Final = 1.25
"""On the first day, the limit is at least this multiple of the peaks in the older half of the recording."""
_DAILY_CHANGE_PER_HOUR: Final = 0.08
"""The steepest slope of a daily cycle of ±30 %. A reference from another time of day must allow for such a cycle."""
_MAX_DAILY_CHANGE: Final = 0.5
_SHORT_REFERENCE_MARGIN: Final = 2.0
"""A reference of n minutes may have missed the peaks of a short season, so its limit is higher by this share over n."""
_ONSET_FRACTION: Final = 0.25
"""A rise is dated from the time at which it had covered this part of the way from the usual value to the limit."""


class Measure(Protocol):
    """The statistical model of a metric. Its values are those of single minutes, with their numbers of requests."""

    anomaly_type: AnomalyType
    min_factor: float
    """The limit is at least this multiple of the reference's peaks."""
    min_increase: float
    """The limit exceeds the usual value by at least this much, in the unit of the metric."""

    def level(self, values: Floats, requests: Floats) -> float:
        """Return the typical value of some minutes."""

    def peak(self, values: Floats, requests: Floats) -> float:
        """Return the level that some minutes rarely exceed."""

    def log_likelihood_ratio(self, value: float, requests: float, limit: float) -> float:
        """Return a minute's evidence that the level is above `limit`. It is negative for evidence of the opposite."""

    def describe(self, level: float, usual: float) -> tuple[float, dict[str, float | str]]:
        """Return the severity and the evidence of a signal."""


class Latency:
    """A latency quantile in milliseconds. Its distribution is unknown, so only the side of the limit counts."""

    anomaly_type = AnomalyType.LATENCY
    min_factor = 1.5
    min_increase = 10.0  # A busy host alone adds a few milliseconds.
    _RESOLUTION_MS: Final = 0.001  # A recorded latency may be 0.

    def level(self, values: Floats, requests: Floats) -> float:
        """Return the median."""
        return float(median(values.tolist()))

    def peak(self, values: Floats, requests: Floats) -> float:
        """Return a high quantile."""
        return float(np.quantile(values, _PEAK_QUANTILE))

    def log_likelihood_ratio(self, value: float, requests: float, limit: float) -> float:
        """Return the ratio of a sign test."""
        return _MAX_LOG_LIKELIHOOD_RATIO if value > limit else -_MAX_LOG_LIKELIHOOD_RATIO

    def describe(self, level: float, usual: float) -> tuple[float, dict[str, float | str]]:
        """Return the severity and the evidence, as `LatencyDetector` defines them."""
        factor = level / max(usual, self._RESOLUTION_MS)
        return ratio_severity(factor), {
            "milliseconds": round(level, 3),
            "usualMilliseconds": round(usual, 3),
            "factor": round(factor, 3),
        }


class ErrorRatio:
    """The share of requests that failed, with a binomial model, so that a minute weighs as much as its requests."""

    anomaly_type = AnomalyType.HIGH_ERROR_RATE
    min_factor = 2.0
    min_increase = 0.015
    _BLOCK_REQUESTS: Final = 500  # The peaks of fewer requests would show chance, not changes of the rate.
    _ODDS_RATIOS: Final = (1 / 3, 2.15)  # The two hypotheses, relative to the limit, at which they are equally likely.

    def level(self, values: Floats, requests: Floats) -> float:
        """Return the share among all requests."""
        return float(values @ requests / requests.sum())

    def peak(self, values: Floats, requests: Floats) -> float:
        """Return a high quantile of blocks of minutes, but at least an upper confidence limit of the whole share."""
        blocks = (np.cumsum(requests) - requests) // self._BLOCK_REQUESTS
        starts = np.flatnonzero(np.diff(blocks, prepend=-1))
        shares = np.add.reduceat(values * requests, starts) / np.add.reduceat(requests, starts)
        # The last block is incomplete. Adding 1 to the square root of a Poisson count adds two standard deviations.
        block_peak = float(np.quantile(shares[:-1], _PEAK_QUANTILE)) if len(shares) > 1 else 0.0
        return max(block_peak, (math.sqrt(values @ requests + 1) + 1) ** 2 / float(requests.sum()))

    def log_likelihood_ratio(self, value: float, requests: float, limit: float) -> float:
        """Return the ratio of two binomial distributions, one on each side of the limit."""
        if limit >= 1:
            return -math.inf
        low, high = (factor * limit / (1 - limit) for factor in self._ODDS_RATIOS)
        return requests * (value * math.log(high / low) - math.log((1 + high) / (1 + low)))

    def describe(self, level: float, usual: float) -> tuple[float, dict[str, float | str]]:
        """Return the severity and the evidence, as `ErrorRateDetector` defines them."""
        severity = math.sqrt((level - usual) / (1 - usual)) if level > usual else 0.0
        return severity, {"share": round(level, 5), "usualShare": round(usual, 5)}


class Degradation(NamedTuple):
    """The level of a metric during the latest minutes of an alarm, and its usual value, in the metric's unit."""

    level: float
    usual: float


class _Reference(NamedTuple):
    usual: float
    limit: float
    alarm_limit: float
    """The lower limit that applies during an alarm."""


@dataclass(slots=True)
class _Alarm:
    """An alarm that is going on. Its times are minutes since the epoch."""

    onset: int
    """When the rise began."""
    raised: int
    unbounded_sum: float
    """What the cumulative sum would be without the upper bound that it has during an alarm."""
    highest_sum: float
    """The maximum of `unbounded_sum`."""


class DriftDetector:
    """Monitors one metric minute by minute, in traffic that no injected fault has affected.

    It needs 16 minutes of history, of which the later half may already belong to the rise.
    """

    def __init__(self, metric: str, measure: Measure) -> None:
        self.metric = metric
        self._measure = measure
        # The history has one entry per minute with requests, in ascending order of the minutes since the epoch.
        self._minutes = array("i")
        self._values = array("f")
        self._requests = array("f")
        self._reference: _Reference | None = None
        self._reference_minute = 0
        self._sum = 0.0
        # A second cumulative sum, against a much lower limit, dates a rise: it began when that sum last left 0.
        self._onset_sum = 0.0
        self._onset = 0
        self._alarm: _Alarm | None = None
        self._bursts: deque[_Alarm] = deque(maxlen=_MAX_BURSTS)
        self.degradation: Degradation | None = None
        """The rise that is going on, if there is one."""

    def update(self, time: float, value: float, requests: float) -> Signal | None:
        """Process the minute that begins at `time`. `requests` is NaN if faults have left too little of it.

        A minute that cannot be judged changes nothing, so an alarm outlasts a fault or a short lull.
        """
        minute = int(time // _MINUTE)
        self._forget_outside_history(minute)
        if requests > 0 and math.isfinite(value):
            self._judge(minute, value, requests)
        elif not math.isnan(requests) and not (self._minutes and minute - self._minutes[-1] <= _CURRENT_MINUTES):
            self.degradation = None  # Nothing is claimed about a service without traffic.
        if self.degradation is None or self._alarm is None:
            return None
        severity, evidence = self._measure.describe(*self.degradation)
        return Signal(
            type=self._measure.anomaly_type,
            metric=self.metric,
            time=time + _MINUTE,
            severity=severity,
            evidence={**evidence, "minutes": _CURRENT_MINUTES},
            since=float(self._alarm.onset * _MINUTE),
            excludes_faults=True,
        )

    def _judge(self, minute: int, value: float, requests: float) -> None:
        """Add a minute to the history and to the cumulative sums, and update `degradation`."""
        self._minutes.append(minute)
        self._values.append(value)
        self._requests.append(requests)
        if len(self._minutes) <= 2 * _HOUR_MINUTES or abs(minute - self._reference_minute) >= _REFRESH_MINUTES:
            self._reference = self._choose_reference(minute)
            self._reference_minute = minute
        self.degradation = None
        reference = self._reference
        if reference is None:
            self._reset()
        elif self._alarm is None:
            self._test_for_rise(minute, value, requests, reference)
        else:
            self._test_for_end(self._alarm, self._clipped_ratio(value, requests, reference.alarm_limit))
        if reference is not None and self._alarm is not None and self._sum > _ALARM_SUM / 2:
            level = self._measure.level(*self._read(np.arange(-_CURRENT_MINUTES, 0)))
            self.degradation = Degradation(level, reference.usual)

    def _test_for_rise(self, minute: int, value: float, requests: float, reference: _Reference) -> None:
        if self._onset_sum == 0:
            self._onset = minute
        onset_limit = reference.usual + _ONSET_FRACTION * (reference.limit - reference.usual)
        self._onset_sum = _bounded(self._onset_sum + self._clipped_ratio(value, requests, onset_limit))
        self._sum = max(self._sum + self._clipped_ratio(value, requests, reference.limit), 0.0)
        if self._sum >= _ALARM_SUM and self._sum >= self._burst_threshold(minute):
            self._alarm = _Alarm(onset=self._onset, raised=minute, unbounded_sum=self._sum, highest_sum=self._sum)
            self._sum = _ALARM_SUM

    def _test_for_end(self, alarm: _Alarm, ratio: float) -> None:
        self._sum = _bounded(self._sum + ratio)
        alarm.unbounded_sum += ratio
        alarm.highest_sum = max(alarm.highest_sum, alarm.unbounded_sum)
        if self._sum == 0:
            if alarm.highest_sum <= _MAX_BURST_SUM:
                self._bursts.append(alarm)
            self._reset()

    def _reset(self) -> None:
        self._alarm = None
        self._sum = 0.0
        self._onset_sum = 0.0

    def _clipped_ratio(self, value: float, requests: float, limit: float) -> float:
        ratio = self._measure.log_likelihood_ratio(value, requests, limit)
        return min(max(ratio, -_MAX_LOG_LIKELIHOOD_RATIO), _MAX_LOG_LIKELIHOOD_RATIO)

    def _burst_threshold(self, minute: int) -> float:
        """Return a sum well above what the bursts of the last week have reached twice, or 0 without such bursts."""
        sums = sorted(burst.highest_sum for burst in self._bursts if minute - burst.raised <= _HISTORY_MINUTES)
        return _BURST_FACTOR * sums[-2] if len(sums) > 1 else 0.0

    def _choose_reference(self, minute: int) -> _Reference | None:
        """Return the reference for a minute, or None if the history is too short."""
        ages = minute - np.array(self._minutes)
        is_same_time_of_day = (ages + _HOUR_MINUTES) % _DAY_MINUTES <= 2 * _HOUR_MINUTES
        earlier_days = np.flatnonzero(is_same_time_of_day & (ages > _HOUR_MINUTES))
        if len(earlier_days) >= _MIN_DAILY_REFERENCE_MINUTES:
            return self._summarize(earlier_days, hours_apart=0.0)

        onset, raised = (minute, minute) if self._alarm is None else (self._alarm.onset, self._alarm.raised)
        before_rise = np.arange(bisect_left(self._minutes, onset))
        older_half = before_rise[: bisect_right(self._minutes, raised) // 2]
        if len(older_half) < _MIN_REFERENCE_MINUTES:
            return None
        hours = [older_half[:_HOUR_MINUTES]]
        if len(before_rise) > 2 * _HOUR_MINUTES:
            hours.append(before_rise[: len(ages) - _HOUR_MINUTES][-_HOUR_MINUTES:])
        usual, limit, alarm_limit = min(
            (self._summarize(hour, hours_apart=float(ages[hour].mean()) / _HOUR_MINUTES) for hour in hours),
            key=lambda reference: reference.limit,
        )
        # A single hour misses the peaks of a season that lasts a few hours.
        known_peak = self._measure.peak(*self._read(older_half))
        return _Reference(usual, max(limit, _KNOWN_PEAK_FACTOR * known_peak), alarm_limit)

    def _read(self, indexes: NDArray[np.intp]) -> tuple[Floats, Floats]:
        """Return the values and the numbers of requests at some positions of the history."""
        return (
            np.frombuffer(self._values, np.float32)[indexes].astype(np.float64),
            np.frombuffer(self._requests, np.float32)[indexes].astype(np.float64),
        )

    def _summarize(self, indexes: NDArray[np.intp], hours_apart: float) -> _Reference:
        """Return the limits that follow from some minutes of the history, which are `hours_apart` in time of day."""
        measure = self._measure
        values, requests = self._read(indexes)
        usual = measure.level(values, requests)
        peak = measure.peak(values, requests)
        margin = min(_DAILY_CHANGE_PER_HOUR * hours_apart, _MAX_DAILY_CHANGE) + _SHORT_REFERENCE_MARGIN / len(indexes)
        highest_normal = max(peak, usual * (1 + margin))
        limit = max(measure.min_factor * highest_normal, usual + measure.min_increase)
        return _Reference(usual, limit, alarm_limit=(peak + limit) / 2)

    def _forget_outside_history(self, minute: int) -> None:
        """Drop the minutes that are too old, and those from `minute` on, which exist after the clock was set back."""
        start = bisect_left(self._minutes, minute - _HISTORY_MINUTES)
        end = bisect_left(self._minutes, minute)
        for column in (self._minutes, self._values, self._requests):
            del column[end:]
            del column[:start]


def _bounded(cumulative_sum: float) -> float:
    """Bound a sum on both sides, so that it returns to 0 as quickly after a long rise as after a short one."""
    return min(max(cumulative_sum, 0.0), _ALARM_SUM)
