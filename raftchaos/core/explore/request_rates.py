"""Estimates the request rates of endpoints, and divides the participants among the endpoints.

*Participants* are the requests that the search for weak spots (sets of faults that break a service) turns into
*trials*, by giving each a set of faults. The leader sends trials to the nodes in batches called *assignments*.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import ceil, exp, sqrt
from typing import Final

from raftchaos import limits

MIN_PARTICIPANT_RATE: Final = 0.05
"""The search does not wait for an endpoint with fewer participants per second than this."""
_DECAY_TIME_MS: Final = 8_000
_REPORT_INTERVAL_SECONDS: Final = 0.25
_MAX_PARTICIPANTS_PER_SECOND: Final = 300
"""The limit for all endpoints together. More participants would burden the leader and save little time."""


class DecayingRate:
    """An exponentially weighted event rate, corrected for the short history after its creation."""

    def __init__(self, now_ms: float) -> None:
        self._started_ms = now_ms - 1000 * _REPORT_INTERVAL_SECONDS
        self._updated_ms = now_ms
        self._count = 0.0

    def add(self, now_ms: float, count: int) -> None:
        """Record the number of events since the previous call."""
        self._count = self._count * exp((self._updated_ms - now_ms) / _DECAY_TIME_MS) + count
        self._updated_ms = now_ms

    def per_second(self, now_ms: float) -> float:
        """Return the current rate, which decays toward 0 while no events are added."""
        count = self._count * exp((self._updated_ms - now_ms) / _DECAY_TIME_MS)
        return 1000 * count / (_DECAY_TIME_MS * (1 - exp((self._started_ms - now_ms) / _DECAY_TIME_MS)))


def allocate_shares(rates: Mapping[str, float], weights: Mapping[str, float], overall_share: float) -> dict[str, float]:
    """Return the share of each endpoint's requests that become participants, by weighted max-min fairness.

    Each endpoint gets participants in proportion to its weight, as far as its traffic allows.

    Args:
        rates: The requests per second of each endpoint.
        weights: The weight of each endpoint, greater than 0.
        overall_share: The share of all requests that may become participants.
    """
    unallocated = min(_MAX_PARTICIPANTS_PER_SECOND, overall_share * sum(rates.values()))
    max_share = max(limits.MAX_ENDPOINT_SHARE, overall_share)
    allocation = {}
    names = sorted(rates, key=lambda name: rates[name] / weights[name])
    for index, name in enumerate(names):
        rate = max(rates[name], 1e-6)  # The lower bound avoids a division by zero.
        remaining_weight = sum(weights[other] for other in names[index:])
        allocation[name] = min(max_share, unallocated * weights[name] / remaining_weight / rate)
        unallocated = max(0.0, unallocated - allocation[name] * rate)
    return allocation


def trials_per_assignment(participants_per_second: float) -> int:
    """Return how many trials a node needs so that it rarely runs out before the next assignment.

    This is about the 90th percentile of a Poisson distribution: its mean plus 1.3 standard deviations.
    """
    expected = participants_per_second * _REPORT_INTERVAL_SECONDS
    return ceil(expected + 1.3 * sqrt(expected) + 0.2)
