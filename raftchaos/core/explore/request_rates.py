"""Estimates the request rate of each endpoint of a service, and decides what share of its requests gets faults.

This module is part of the *search* for sets of faults that break a service. The search selects some live requests, the
*participants*, and assigns each a set of faults. A participant with its faults is a *trial*. The cluster's leader sends
trials to the nodes in batches called *assignments*.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import ceil, exp, sqrt
from typing import Final

from raftchaos import limits

MIN_PARTICIPANT_RATE: Final = 0.05
"""The search may finish without results for an endpoint that has fewer participants per second than this."""
_DECAY_TIME_MS: Final = 8_000
"""The time constant of `DecayingRate`: an event's weight falls by a factor of e in this time."""
_REPORT_INTERVAL_SECONDS: Final = 0.25
"""The interval at which a node reports its requests and gets a new assignment."""
_MAX_PARTICIPANTS_PER_SECOND: Final = 300
"""The limit for all endpoints together. More participants would burden the leader and save little time."""


class DecayingRate:
    """An exponentially weighted moving average of events per second.

    The average is corrected for its startup bias, so it is not too low while little time has passed.
    """

    def __init__(self, now_ms: float) -> None:
        # The first count covers the report interval that has just ended.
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
    """Return, for each endpoint, the share of its requests that become participants.

    The allocation uses weighted max-min fairness: each endpoint gets participants in proportion to its weight, and any
    that it lacks the traffic to use go to the other endpoints.

    Args:
        rates: The requests per second of each endpoint.
        weights: The weight of each endpoint, greater than 0.
        overall_share: The maximum share of all requests that become participants.
    """
    unallocated_rate = min(_MAX_PARTICIPANTS_PER_SECOND, overall_share * sum(rates.values()))
    max_share = max(limits.MAX_ENDPOINT_SHARE, overall_share)
    allocation = {}
    names = sorted(rates, key=lambda name: rates[name] / weights[name])
    for index, name in enumerate(names):
        rate = max(rates[name], 1e-6)  # The lower bound avoids a division by zero.
        remaining_weight = sum(weights[other] for other in names[index:])
        allocation[name] = min(max_share, unallocated_rate * weights[name] / remaining_weight / rate)
        unallocated_rate = max(0.0, unallocated_rate - allocation[name] * rate)
    return allocation


def trials_per_assignment(participants_per_second: float) -> int:
    """Return how many trials a node needs so that it rarely runs out before the next assignment.

    The number of participants between two assignments follows a Poisson distribution. The result approximates its 90th
    percentile, which is about 1.3 standard deviations above the mean.
    """
    expected = participants_per_second * _REPORT_INTERVAL_SECONDS
    return ceil(expected + 1.3 * sqrt(expected) + 0.2)
