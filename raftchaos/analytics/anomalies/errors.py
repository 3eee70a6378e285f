"""Detects error rates that are unusually or unacceptably high, with one-sided binomial tests.

The first test compares the error rate with the usual rate p. Given k errors among n requests in the last 1, 5 or 15
minutes, the p-value is P(Binomial(n, p) >= k). Errors come in clusters, so k and n are first divided by the design
effect φ >= 1. The design effect is the mean of the χ² value (k - n p)² / (n p (1 - p)) over the minutes without an
anomaly (the Rao-Scott correction: J. Rao & A. Scott, Annals of Statistics 12, 1984).

The second test compares the error rate with a fixed limit, `MAX_ACCEPTABLE_RATE`.
"""

from collections import deque
from typing import Final, NamedTuple

lazy from scipy.special import betainc

from raftchaos.analytics.anomalies.signal import Signal
from raftchaos.analytics.results.views import AnomalyType

MINUTE: Final = 60.0
WINDOW_MINUTES: Final = (1, 5, 15)
CURRENT_MINUTES: Final = 3
"""The number of latest minutes that decide whether the errors in a longer window are still going on."""
P_VALUE_THRESHOLD: Final = 1e-6
"""The error rate counts as higher than usual if the p-value is below this threshold."""
MIN_REPORTED_RATE: Final = 0.01
"""An error rate below this value is never reported, however unusual it is."""
MAX_ACCEPTABLE_RATE: Final = 0.1
"""An error rate above this limit is reported even if it is the usual rate."""
LIMIT_P_VALUE_THRESHOLD: Final = 1e-3
"""The error rate counts as higher than `MAX_ACCEPTABLE_RATE` if the p-value is below this threshold."""
WARMUP_MINUTES: Final = 30
"""The history needed for a comparison with the usual rate. The fixed limit applies from the first minute."""
BASELINE_MINUTES: Final = 1_440.0
"""The time constant of the baseline: the exponentially weighted estimates of the usual rate and the design effect."""
MIN_USUAL_RATE: Final = 1e-4
_ANOMALOUS_MINUTE_WEIGHT: Final = 0.1
"""Anomalous minutes still affect the baseline a little, so that a permanent change eventually becomes usual."""
_MAX_CHI_SQUARED_FACTOR: Final = 25
"""A minute's χ² value is capped at this multiple of the design effect. The cap equals five standard deviations."""


def binomial_upper_tail(errors: float, requests: float, rate: float) -> float:
    """Return P(Binomial(requests, rate) >= errors). The incomplete beta function allows fractional counts."""
    if errors <= 0:
        return 1.0
    return float(betainc(errors, max(requests - errors, 0.0) + 1, rate))


def _sums(minutes: list[tuple[float, float]]) -> tuple[float, float]:
    """Return the total errors and the total requests, given one (errors, requests) pair per minute."""
    return sum(errors for errors, _ in minutes), sum(requests for _, requests in minutes)


class _ErrorWindow(NamedTuple):
    """The test result for the last `minutes` minutes."""

    relative_p_value: float
    """The smaller of the two tests' p-values, each divided by its threshold. A value below 1 is significant."""
    minutes: int
    errors: float
    requests: float
    p_value: float
    """The p-value of the comparison with the usual rate."""


class ErrorRateDetector:
    """Monitors the error rate minute by minute.

    The comparison with the usual rate needs 30 minutes of history. The comparison with the fixed limit needs no
    history.
    """

    def __init__(self, metric: str) -> None:
        self.metric = metric
        self._recent: deque[tuple[float, float]] = deque(maxlen=max(WINDOW_MINUTES))
        self._recent_times: deque[float] = deque(maxlen=max(WINDOW_MINUTES))
        # These four are exponentially weighted sums.
        self._errors = 0.0
        self._requests = 0.0
        self._chi_squared = 0.0
        self._chi_squared_weight = 0.0
        self._minutes = 0

    def update(self, time: float, errors: float, requests: float) -> Signal | None:
        """Process the minute that begins at `time`. A minute without requests is ignored."""
        if requests <= 0:
            return None
        self._recent.append((errors, requests))
        self._recent_times.append(time)
        # During the warm-up there are too few requests to estimate the usual rate.
        usual_rate = self.usual_rate() if self._minutes >= WARMUP_MINUTES else MIN_USUAL_RATE
        windows = [self._test_window(minutes, usual_rate) for minutes in WINDOW_MINUTES if minutes <= len(self._recent)]
        significant = [window for window in windows if window.relative_p_value < 1]
        self._learn(errors, requests, is_normal=not significant)
        if not significant:
            return None
        return self._signal(time, min(significant, key=lambda window: window.relative_p_value), usual_rate)

    def usual_rate(self) -> float:
        """Return the error rate of about the last day, but at least `MIN_USUAL_RATE`."""
        # Adding 0.5 errors and 1 request applies the Jeffreys prior.
        return max(MIN_USUAL_RATE, (self._errors + 0.5) / (self._requests + 1)) if self._minutes else MIN_USUAL_RATE

    def design_effect(self) -> float:
        """Return the variance of the error count in minutes without an anomaly, divided by the binomial variance."""
        return max(1.0, self._chi_squared / self._chi_squared_weight) if self._chi_squared_weight > 0 else 1.0

    def _test_window(self, minutes: int, usual_rate: float) -> _ErrorWindow:
        """Test the last `minutes` minutes against the usual rate and against the fixed limit."""
        recent = list(self._recent)
        errors, requests = _sums(recent[-minutes:])
        rate = errors / requests
        current_errors, current_requests = _sums(recent[-min(minutes, CURRENT_MINUTES) :])
        current_rate = current_errors / current_requests

        # The errors must still be going on. The first test therefore requires the latest minutes to show at least half
        # of the window's increase over the usual rate. The second requires at least half of the window's rate.
        p_value = 1.0
        is_elevated = self._minutes >= WARMUP_MINUTES and rate >= MIN_REPORTED_RATE and rate > usual_rate
        if is_elevated and current_rate - usual_rate >= (rate - usual_rate) / 2:
            design_effect = self.design_effect()
            p_value = binomial_upper_tail(errors / design_effect, requests / design_effect, usual_rate)
        limit_p_value = 1.0
        if rate > MAX_ACCEPTABLE_RATE and current_rate >= rate / 2:
            limit_p_value = binomial_upper_tail(errors, requests, MAX_ACCEPTABLE_RATE)
        relative_p_value = min(p_value / P_VALUE_THRESHOLD, limit_p_value / LIMIT_P_VALUE_THRESHOLD)
        return _ErrorWindow(relative_p_value, minutes, errors, requests, min(p_value, 1.0))

    def _signal(self, time: float, window: _ErrorWindow, usual_rate: float) -> Signal:
        rate = window.errors / window.requests
        evidence: dict[str, float | str] = {
            "errors": window.errors,
            "requests": window.requests,
            "share": round(rate, 5),
            "usualShare": round(usual_rate, 5),
            "minutes": window.minutes,
            "probability": window.p_value,
        }
        severity = max(0.0, (rate - usual_rate) / (1 - usual_rate)) ** 0.5
        since = self._recent_times[-window.minutes]
        return Signal(
            type=AnomalyType.HIGH_ERROR_RATE,
            metric=self.metric,
            time=time + MINUTE,
            severity=severity,
            evidence=evidence,
            since=since,
        )

    def _learn(self, errors: float, requests: float, *, is_normal: bool) -> None:
        """Update the usual rate with a minute, and the design effect too if the minute was normal."""
        weight = 1.0 if is_normal else _ANOMALOUS_MINUTE_WEIGHT
        rate = self.usual_rate()
        if is_normal and self._minutes >= WARMUP_MINUTES // 2:
            chi_squared = (errors - requests * rate) ** 2 / (requests * rate * (1 - rate))
            decay = 1 - 1 / BASELINE_MINUTES
            self._chi_squared = self._chi_squared * decay + min(
                chi_squared, _MAX_CHI_SQUARED_FACTOR * self.design_effect()
            )
            self._chi_squared_weight = self._chi_squared_weight * decay + 1
        decay = 1 - weight / BASELINE_MINUTES
        self._errors = self._errors * decay + weight * errors
        self._requests = self._requests * decay + weight * requests
        self._minutes += 1
