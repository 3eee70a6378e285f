"""Detects gross increases of latency and traffic while the more sensitive detectors are still learning.

A few minutes cannot tell how rare a value is, but they can tell that it is several times the usual one. The test is
the modified z-score (Iglewicz & Hoaglin 1993) on logarithms, together with a minimum factor.
"""

import math
from statistics import median
from typing import Final

from raftchaos.analytics.anomalies.signal import Signal, ratio_severity
from raftchaos.analytics.results.views import AnomalyType
from raftchaos.analytics.series import MAD_TO_SIGMA

MIN_REQUESTS: Final = 10
"""A minute with fewer requests is too noisy to be judged or learned."""
_MINUTE: Final = 60.0
_MIN_BASELINE_MINUTES: Final = 4
_MAX_BASELINE_MINUTES: Final = 30
_RELEARN_AFTER_MINUTES: Final = 10  # The first minutes may have been the unusual ones, as before a load test.
_MIN_FACTOR: Final = 3.0
_MIN_Z_SCORE: Final = 3.5
_MIN_INCREASE: Final = 10.0  # In milliseconds or requests. A busy host alone adds a few milliseconds.


class WarmUpDetector:
    """Monitors one metric during its first `warm_up_minutes` minutes with traffic."""

    def __init__(self, anomaly_type: AnomalyType, metric: str, warm_up_minutes: int) -> None:
        self._type = anomaly_type
        self._metric = metric
        self._remaining_minutes = warm_up_minutes
        self._alarm_minutes = 0
        self._logarithms: list[float] = []

    def update(self, time: float, value: float, requests: float) -> Signal | None:
        """Process the minute that begins at `time`, in which `requests` requests ended."""
        if not (self._remaining_minutes and requests >= MIN_REQUESTS and value > 0):
            return None
        self._remaining_minutes -= 1
        baseline = self._logarithms[-_MAX_BASELINE_MINUTES:]
        if len(baseline) >= _MIN_BASELINE_MINUTES:
            center = median(baseline)
            spread = MAD_TO_SIGMA * median(abs(logarithm - center) for logarithm in baseline)
            usual = math.exp(center)
            if value > max(_MIN_FACTOR * usual, math.exp(center + _MIN_Z_SCORE * spread), usual + _MIN_INCREASE):
                self._alarm_minutes += 1
                if self._alarm_minutes > _RELEARN_AFTER_MINUTES:
                    self._logarithms.append(math.log(value))
                severity = ratio_severity(value / usual)
                return Signal(
                    type=self._type,
                    metric=self._metric,
                    time=time + _MINUTE,
                    severity=severity,
                    evidence=self._evidence(value, usual),
                    since=time,
                )
        self._alarm_minutes = 0
        self._logarithms.append(math.log(value))
        return None

    def _evidence(self, value: float, usual: float) -> dict[str, float | str]:
        """Return the evidence under the names that the more sensitive detector of this type uses."""
        if self._type is AnomalyType.LATENCY:
            return {
                "milliseconds": round(value, 3),
                "usualMilliseconds": round(usual, 3),
                "factor": round(value / usual, 3),
                "minutes": 1,
            }
        return {"count": value, "expected": round(usual, 3), "minutes": 1}
