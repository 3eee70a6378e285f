"""Compare the HTTP redirects and client errors in the traffic through a proxy with those before the first fault.

Applications often report a lost dependency with 401, or with an HTTP redirect to their login page. Healthy traffic
contains such responses too, and a proxy cannot know which response a client should have got. It can only notice that
they have become more common than in the baseline.

The excess is measured with a token bucket. Each request earns a fraction of a token that is slightly above the
baseline's share of such responses, and each such response spends one token. A response that finds no token is in
excess. This is equivalent to a one-sided CUSUM test (Page, 1954).

Both a breach and a pass have to be proven, so there are two buckets. The generous one yields the *certain* excess,
which counts as failed requests. The strict one yields the *possible* excess, which prevents a pass.
"""

from collections import deque
from math import sqrt
from typing import Final, NamedTuple

from raftchaos.measurements.traffic_bucket import StatusCounts
from raftchaos.verdicts.evaluation.samples import ProbeSample

_BASELINE_SECONDS: Final = 100
"""The number of seconds with requests that form the baseline."""
_STATUS_CLASSES: Final = ("3xx", "4xx")
"""The status class of each field of `StatusCounts`."""
_CONFIDENCE_Z: Final = 3.0
"""The standard score of the upper confidence bound on the baseline's share. The true share exceeds it once in 700."""
_NATURAL_VARIATION: Final = 0.1
"""How much the share may vary with the mix of requests, in standard deviations of a single response.

For example, a share of 10% may rise to 13%, but a share of zero may not rise at all.
"""
_CAPACITY_FACTOR: Final = 4
"""A bucket holds this multiple of variance / margin in tokens, so chance empties it with a probability near e^-8."""


class StatusChange(NamedTuple):
    """The number of redirects and client errors beyond their usual share."""

    certain: int = 0
    """The excess that chance cannot explain."""
    possible: int = 0
    """The excess if the baseline was typical. It includes the certain excess."""
    status_class: str = ""
    """The class of the latest responses in excess, such as "4xx". Empty if there were none."""

    def plus(self, later: StatusChange) -> StatusChange:
        """Return the sum of this change and a later one."""
        return StatusChange(
            self.certain + later.certain, self.possible + later.possible, later.status_class or self.status_class
        )


NO_STATUS_CHANGE: Final = StatusChange()


class _TokenBucket:
    """Counts the responses of one status class that exceed `tolerated_share` of the requests."""

    def __init__(self, usual_share: float, tolerated_share: float) -> None:
        variance = usual_share * (1 - usual_share)
        self._tokens_per_request = tolerated_share + _NATURAL_VARIATION * sqrt(variance)
        margin = self._tokens_per_request - usual_share
        capacity = _CAPACITY_FACTOR * variance / margin if variance else 0.0
        # Sparse traffic needs several seconds to earn a whole token.
        self._capacity = max(capacity, 1.0) if self._tokens_per_request else 0.0
        self._tokens = self._capacity

    def count_excess(self, requests: int, responses: int) -> int:
        """Record one second of traffic, and return how many of its `responses` found no token."""
        available = self._tokens + self._tokens_per_request * requests
        tolerated = min(responses, int(available))
        self._tokens = min(available - tolerated, self._capacity)
        return responses - tolerated


class _StatusClassTest:
    """Measures the excess of one status class, given the baseline's numbers of requests and of such responses."""

    def __init__(self, status_class: str, requests: int, responses: int) -> None:
        self._status_class = status_class
        share = min(1.0, responses / requests) if requests else 0.0
        standard_error = sqrt(share * (1 - share) / requests) if requests else 0.0
        self._generous = _TokenBucket(share, _wilson_upper_bound(share, requests))
        self._strict = _TokenBucket(share, share + standard_error)

    def observe(self, requests: int, responses: int) -> StatusChange:
        certain = self._generous.count_excess(requests, responses)
        possible = max(certain, self._strict.count_excess(requests, responses))
        return StatusChange(certain, possible, self._status_class if possible else "")


class StatusBaseline:
    """Learns the usual statuses of one traffic probe before the first fault, and reports later changes."""

    def __init__(self) -> None:
        self._baseline: deque[tuple[int, StatusCounts]] = deque(maxlen=_BASELINE_SECONDS)
        """The number of requests and the statuses in each second."""
        self._tests: list[_StatusClassTest] = []

    def observe(self, end_ms: int, sample: ProbeSample, first_fault_ms: int) -> StatusChange:
        """Record the next second of traffic, which ended at `end_ms`, and return how it differs from the baseline."""
        requests, _ = sample.counts[0]
        if end_ms <= first_fault_ms:
            if requests:
                self._baseline.append((requests, sample.statuses))
            return NO_STATUS_CHANGE
        self._tests = self._tests or self._create_tests()
        change = NO_STATUS_CHANGE
        for test, responses in zip(self._tests, sample.statuses, strict=True):
            change = change.plus(test.observe(requests, responses))
        return change

    def _create_tests(self) -> list[_StatusClassTest]:
        total_requests = sum(requests for requests, _ in self._baseline)
        return [
            _StatusClassTest(status_class, total_requests, sum(statuses[index] for _, statuses in self._baseline))
            for index, status_class in enumerate(_STATUS_CLASSES)
        ]


def _wilson_upper_bound(share: float, trials: int) -> float:
    """Return the upper end of the Wilson score interval (Wilson, 1927) for an observed share, or 1 without trials."""
    if not trials:
        return 1.0
    weight = _CONFIDENCE_Z**2 / trials
    spread = _CONFIDENCE_Z * sqrt(share * (1 - share) / trials + weight / (4 * trials))
    return (share + weight / 2 + spread) / (1 + weight)
