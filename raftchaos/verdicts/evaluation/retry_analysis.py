"""Detect retry storms and circuit breakers from the rate of requests that reach a proxy.

The rate under the faults is compared with the baseline at the same proxy, so retries do not have to be recognized
individually. A higher rate means that clients retry. A pause without any request means that their circuit breaker has
opened.
"""

from collections.abc import Sequence
from itertools import dropwhile
from math import ceil
from statistics import mean, median
from typing import Final, NamedTuple

from raftchaos.experiments.reasons.assertions import (
    AssertionReason,
    BaselineRateTooLow,
    FaultsTooShortForBreaker,
    NoBaselineRate,
    NoRateDuringFaults,
    RequestsContinued,
    RequestsNotCountable,
    RequestsStopped,
    RetryAmplification,
)
from raftchaos.experiments.reasons.observations import TooFewBaselineRequests
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.samples import ProbeSample

_MAX_STORED_SECONDS: Final = 6 * 3600
"""The maximum number of seconds that a series stores. Later seconds are ignored."""
_MIN_BASELINE_REQUESTS: Final = 20
"""The number of requests that the baseline needs to establish the usual rate."""
_MIN_BASELINE_SECONDS: Final = 5
"""The number of seconds that the baseline needs to establish the usual rate."""
_BASELINE_TIMEOUT_MS: Final = 60_000
"""The longest wait for a sufficient baseline."""
_MIN_EVIDENCE_SECONDS: Final = 3
"""The minimum length of a pause in the requests, and the minimum time under faults that can be evaluated."""
_MIN_MISSED_REQUESTS: Final = 5
"""A pause counts only if at least this many requests would have arrived during it at the usual rate.

The probability that a pause of this length occurs by chance is below 1%.
"""
MAX_BREAKER_PAUSE_SECONDS: Final = 5
"""The upper limit on the pause length that is required as evidence of an open circuit breaker.

The lower the usual rate, the longer a pause must be. If the required length exceeds this limit, the result is unknown.
"""


class AssertionFinding(NamedTuple):
    """The result of evaluating one assertion, with its reason."""

    reason: AssertionReason
    passed: bool | None = None
    """Whether the assertion held, or None if that is unknown."""


class FaultPeriod(NamedTuple):
    """The intervals in which the faults of an experiment were active."""

    intervals: tuple[tuple[int, int], ...]
    """The start and end of each interval in milliseconds, in chronological order. There is at least one."""
    granted_ms: int = 0
    """The time at which the first run was granted, or 0 if unknown. A fault can act before it is reported active."""

    @property
    def start_ms(self) -> int:
        """The time at which the first fault began."""
        return self.intervals[0][0]

    @property
    def end_ms(self) -> int:
        """The time at which the last fault ended."""
        return self.intervals[-1][1]

    @property
    def duration_seconds(self) -> float:
        """The time from the start of the first fault to the end of the last."""
        return (self.end_ms - self.start_ms) / 1000


class RequestRateSeries:
    """The number of requests and connections that reached one proxy in each second, summed over all nodes."""

    def __init__(self, proxy: str, since_ms: int) -> None:
        """Create an empty series that ignores the seconds before `since_ms`."""
        self._proxy = proxy
        self._since_ms = since_ms
        self._counts_by_second: dict[int, tuple[int, int]] = {}

    def on_sample(self, sample: ProbeSample) -> None:
        """Add one node's numbers of requests and connections for one second.

        Here `sample.at_ms` is the start of the second, whereas in other traffic samples it is the end.
        """
        if sample.at_ms < self._since_ms:
            return
        second = sample.at_ms // 1000
        requests, connections = sample.counts[0]
        if second in self._counts_by_second or len(self._counts_by_second) < _MAX_STORED_SECONDS:
            other_requests, other_connections = self._counts_by_second.get(second, (0, 0))
            self._counts_by_second[second] = (other_requests + requests, other_connections + connections)

    def baseline_status(self, now_ms: int, waiting_since_ms: int) -> ExpectationStatus:
        """Return whether the baseline is sufficient for the first fault to begin.

        The result is undecided while the baseline is too small. It becomes negative once `_BASELINE_TIMEOUT_MS` has
        passed since `waiting_since_ms`.
        """
        shortage = self._baseline_shortage(self._baseline_rates(FaultPeriod(((now_ms, now_ms),))))
        if shortage and now_ms - waiting_since_ms > _BASELINE_TIMEOUT_MS:
            return ExpectationStatus(False, shortage, is_measurable=False)
        return ExpectationStatus(None, shortage) if shortage else ExpectationStatus(True)

    def evaluate_amplification(self, period: FaultPeriod, max_factor: float) -> AssertionFinding:
        """Evaluate whether the request rate under the faults stayed below `max_factor` times the baseline."""
        baseline_rates = self._baseline_rates(period)
        fault_rates = self._fault_rates(period)
        if reason := self._incomparable_reason(baseline_rates, fault_rates):
            return AssertionFinding(reason)
        if not any(requests for requests, _ in self._counts_by_second.values()):
            return AssertionFinding(RequestsNotCountable(self._proxy))
        baseline_rate = mean(baseline_rates)
        fault_rate = mean(fault_rates)
        factor = fault_rate / baseline_rate
        return AssertionFinding(
            RetryAmplification(self._proxy, factor, baseline_rate, fault_rate, max_factor), factor < max_factor
        )

    def evaluate_breaker(self, period: FaultPeriod, limit_seconds: float) -> AssertionFinding:
        """Evaluate whether the requests paused within `limit_seconds` after the first fault began."""
        baseline_rates = self._baseline_rates(period)
        fault_rates = self._fault_rates(period)
        if reason := self._incomparable_reason(baseline_rates, fault_rates):
            return AssertionFinding(reason)
        baseline_rate = mean(baseline_rates)
        fault_rate = mean(fault_rates)
        pause_seconds = max(_MIN_EVIDENCE_SECONDS, ceil(_MIN_MISSED_REQUESTS / baseline_rate))
        if pause_seconds > MAX_BREAKER_PAUSE_SECONDS:
            return AssertionFinding(BaselineRateTooLow(self._proxy, baseline_rate))
        first_second = period.start_ms // 1000
        last_second = period.end_ms // 1000
        quiet_seconds = {second for second, counts in self._counts_by_second.items() if not any(counts)}
        for start in range(first_second, last_second - pause_seconds + 1):
            if quiet_seconds.issuperset(range(start, start + pause_seconds)):
                delay_seconds = start - first_second
                return AssertionFinding(
                    RequestsStopped(self._proxy, delay_seconds, limit_seconds), delay_seconds <= limit_seconds
                )
        if period.duration_seconds < limit_seconds + pause_seconds:
            return AssertionFinding(FaultsTooShortForBreaker(self._proxy, fault_rate, period.duration_seconds))
        return AssertionFinding(RequestsContinued(self._proxy, fault_rate, limit_seconds), False)

    # A second's rate is the larger of its request and connection counts, because a connection may break before its
    # request is seen.

    def _baseline_rates(self, period: FaultPeriod) -> Sequence[int]:
        """Return the rate in each second before the first fault.

        The seconds in which the traffic was still ramping up are omitted. So are the first and the last second, which
        may be incomplete.
        """
        last_second = period.start_ms // 1000 - 1
        rates = [max(counts) for second, counts in sorted(self._counts_by_second.items()) if second < last_second]
        rates_since_first_request = [*dropwhile(lambda rate: not rate, rates)]
        typical_rate = median(rates_since_first_request) if rates_since_first_request else 0
        rates_after_ramp_up = [*dropwhile(lambda rate: rate < typical_rate / 2, rates_since_first_request)]
        return rates_after_ramp_up[1:]

    def _fault_rates(self, period: FaultPeriod) -> Sequence[int]:
        """Return the rate in each second that lies entirely under the faults."""
        seconds = (
            second
            for active_from_ms, active_until_ms in period.intervals
            for second in range(active_from_ms // 1000 + 1, active_until_ms // 1000)
        )
        return [max(self._counts_by_second[second]) for second in seconds if second in self._counts_by_second]

    def _baseline_shortage(self, baseline_rates: Sequence[int]) -> TooFewBaselineRequests | None:
        """Return how many requests and seconds the baseline has if they are too few, and otherwise None."""
        requests = sum(baseline_rates)
        if len(baseline_rates) >= _MIN_BASELINE_SECONDS and requests >= _MIN_BASELINE_REQUESTS:
            return None
        return TooFewBaselineRequests(
            self._proxy, requests, len(baseline_rates), _MIN_BASELINE_REQUESTS, _MIN_BASELINE_SECONDS
        )

    def _incomparable_reason(
        self, baseline_rates: Sequence[int], fault_rates: Sequence[int]
    ) -> NoBaselineRate | NoRateDuringFaults | None:
        """Return why the rates before and under the faults cannot be compared, or None if they can."""
        if shortage := self._baseline_shortage(baseline_rates):
            return NoBaselineRate(shortage)
        if len(fault_rates) < _MIN_EVIDENCE_SECONDS:
            return NoRateDuringFaults(self._proxy)
        return None
