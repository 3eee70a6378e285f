"""Detects latency that is higher than usual for the time of day.

The detector works on logarithms, because changes in latency are multiplicative. A minute's *residual* is its log
latency minus the usual log latency. The usual value is the median for the same quarter hour of the day and the two
adjacent quarter hours, with the last 30 readings of each. On the first day, it is the median of the last hour instead.

The residuals are averaged over the last 1, 3 and 10 minutes. Each of these means gets a surprise (see `tail_score`).
The largest surprise decides whether there is an alarm.

The baseline consists of the usual latency and the history of the means. It is not updated during an alarm, so a second
incident is as surprising as the first. Once an alarm has lasted an hour, the detector starts to learn the new latency
as the usual one.
"""

import math
from collections import deque
from statistics import median
from typing import Final

from raftchaos.analytics.anomalies.signal import Signal, ratio_severity
from raftchaos.analytics.anomalies.tail_score import TailSurprise
from raftchaos.analytics.anomalies.windows import DAY, SeasonalMedian
from raftchaos.analytics.results.views import AnomalyType

MINUTE: Final = 60.0
WINDOW_MINUTES: Final = (1, 3, 10)
SURPRISE_THRESHOLD: Final = 5.3
"""The surprise needed for an alarm. If the tail model is accurate, one normal minute in 200,000 reaches it."""
EXPONENTIAL_PRIOR_WEIGHT: Final = 50
"""How strongly the tail model is biased toward an exponential distribution, as a number of extra observations.

The bias is needed because a model that is fitted to only a few values is unreliable. Its tail can be so heavy that no
value looks unusual.
"""
MIN_SLOWDOWN_FACTOR: Final = 1.2
"""The smallest ratio of latency to usual latency that can raise an alarm.

An alarm ends when the latest minute's residual falls below half the logarithm of this ratio.
"""
INITIAL_BASELINE_MINUTES: Final = 60
"""The number of recent minutes that define the usual latency during the first day."""
WARMUP_MINUTES: Final = 160
"""The minutes that are needed for the initial baseline, and then for a model of the residuals' tail."""
RELEARN_AFTER_MINUTES: Final = 60
"""Once an alarm has lasted this long, each further minute is added to the baseline."""


class LatencyDetector:
    """Monitors one latency quantile, in milliseconds, minute by minute.

    It can raise an alarm only after it has seen `WARMUP_MINUTES` minutes with requests.
    """

    def __init__(self, metric: str) -> None:
        self.metric = metric
        self._season = SeasonalMedian(DAY, bins=96, bin_capacity=30, min_readings=30)
        self._recent: deque[float] = deque(maxlen=INITIAL_BASELINE_MINUTES)
        self._residuals: deque[float] = deque(maxlen=max(WINDOW_MINUTES))
        self._tails = {length: TailSurprise(prior=EXPONENTIAL_PRIOR_WEIGHT) for length in WINDOW_MINUTES}
        self._first_time: float | None = None
        self._alarm_minutes = 0

    def update(self, time: float, latency: float) -> Signal | None:
        """Process the minute that begins at `time`. A minute without requests (NaN) is ignored."""
        if not (math.isfinite(latency) and latency > 0):
            return None
        log_latency = math.log(latency)
        usual_log_latency = self._usual_log_latency(time)
        if usual_log_latency is None:
            self._remember(time, log_latency)
            return None
        self._residuals.append(log_latency - usual_log_latency)
        residuals = list(self._residuals)
        means = {
            length: math.fsum(residuals[-length:]) / length for length in WINDOW_MINUTES if length <= len(residuals)
        }
        surprises = {length: self._tails[length].score(mean) for length, mean in means.items()}
        worst_length = max(surprises, key=lambda length: surprises[length])
        # The window's mean must reach the minimum log slowdown, and the latest residual must reach half of it. Doubling
        # that residual lets one comparison check both.
        log_slowdown = min(means[worst_length], 2 * residuals[-1])
        is_alarm = surprises[worst_length] >= SURPRISE_THRESHOLD and log_slowdown >= math.log(MIN_SLOWDOWN_FACTOR)
        if self._alarm_minutes and not is_alarm:
            # The alarm has ended. Drop the residuals from the alarm, so that they do not enter the baseline.
            self._residuals = deque(residuals[-1:], maxlen=max(WINDOW_MINUTES))
            means = {1: residuals[-1]}
        self._alarm_minutes = self._alarm_minutes + 1 if is_alarm else 0
        if not is_alarm or self._alarm_minutes > RELEARN_AFTER_MINUTES:
            for length, mean in means.items():
                self._tails[length].learn(mean)
            self._remember(time, log_latency)
        if not is_alarm:
            return None
        evidence: dict[str, float | str] = {
            "milliseconds": round(latency, 3),
            "usualMilliseconds": round(math.exp(usual_log_latency), 3),
            "factor": round(math.exp(means[worst_length]), 3),
            "minutes": worst_length,
            "surprise": round(surprises[worst_length], 2),
        }
        severity = ratio_severity(math.exp(means[worst_length]))
        since = time - (worst_length - 1) * MINUTE
        return Signal(
            type=AnomalyType.LATENCY,
            metric=self.metric,
            time=time + MINUTE,
            severity=severity,
            evidence=evidence,
            since=since,
        )

    def _usual_log_latency(self, time: float) -> float | None:
        has_full_day = self._first_time is not None and time - self._first_time >= DAY
        seasonal_median = self._season.expected(time) if has_full_day else None
        if seasonal_median is not None:
            return seasonal_median
        return median(self._recent) if len(self._recent) == INITIAL_BASELINE_MINUTES else None

    def _remember(self, time: float, log_latency: float) -> None:
        self._first_time = time if self._first_time is None else self._first_time
        self._recent.append(log_latency)
        self._season.learn(time, log_latency)
