"""How many requests come to each endpoint at each node, and which share of them takes part."""

from __future__ import annotations

from collections.abc import Mapping
from math import ceil, exp, sqrt
from typing import Final

from raftchaos import limits

SILENT: Final = 0.05
"""Participants a second, with which an endpoint is not waited for at all."""
_MEMORY_MS: Final = 8_000
_REPORT_SECONDS: Final = 0.25
_MOST_PER_SECOND: Final = 300  # participants of all endpoints: more would cost the leader much, and save little time


class Rate:
    """Events a second, lately."""

    def __init__(self, now_ms: float) -> None:
        self._since_ms = now_ms - 1000 * _REPORT_SECONDS
        self._at_ms = now_ms
        self._count = 0.0

    def add(self, now_ms: float, count: int) -> None:
        """This many have happened since the last call."""
        self._count = self._count * exp((self._at_ms - now_ms) / _MEMORY_MS) + count
        self._at_ms = now_ms

    def per_second(self, now_ms: float) -> float:
        """It falls towards 0 while nothing is added."""
        count = self._count * exp((self._at_ms - now_ms) / _MEMORY_MS)
        return 1000 * count / (_MEMORY_MS * (1 - exp((self._since_ms - now_ms) / _MEMORY_MS)))


def shares(rates: Mapping[str, float], weights: Mapping[str, float], customers_share: float) -> dict[str, float]:
    """Which share of each endpoint's requests takes part: their numbers of participants are as their weights, all
    above 0, as far as their traffic allows."""
    left = min(_MOST_PER_SECOND, customers_share * sum(rates.values()))
    most = max(limits.EXPLORE_ENDPOINT_SHARE, customers_share)
    found, names = {}, sorted(rates, key=lambda name: rates[name] / weights[name])
    for done, name in enumerate(names):
        rate = max(rates[name], 1e-6)
        found[name] = min(most, left * weights[name] / sum(weights[one] for one in names[done:]) / rate)
        left = max(0.0, left - found[name] * rate)
    return found


def hand_size(per_second: float) -> int:
    """How many tickets mostly last until the next deal."""
    expected = per_second * _REPORT_SECONDS
    return ceil(expected + 1.3 * sqrt(expected) + 0.2)
