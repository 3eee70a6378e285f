"""The latest requests of an endpoint, as one bit for each in a number for each fault: what explains a failure?

Nothing here proves anything. It only chooses what is asked next.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import exp, log
from typing import Final

from raftchaos.model.weak_spots import Faults

_KEPT: Final = 1024  # requests, at least; twice as many at most
PRIOR: Final = (0.0, 0.15, 0.03, 0.004)
"""The odds that a set of this size is a weak spot, before anything is known."""
_SEVERITIES: Final = ((0.95, 0.7), (0.5, 0.2), (0.2, 0.1))  # share that a weak spot fails, share of such weak spots
UNREFUTED: Final = tuple(sum(weight * (1 - share) ** good for share, weight in _SEVERITIES) for good in range(32))
"""The share of weak spots that let this many requests in a row pass."""


class History:
    """Which faults touched each request, which proxies it reached, and whether it failed."""

    def __init__(self) -> None:
        self._count = 0
        self._touched: dict[int, int] = {}
        self._reached: dict[str, int] = {}
        self._bad = 0

    def add(self, touched: Faults, reached: Iterable[str], bad: bool) -> None:
        """One more request."""
        if self._count == 2 * _KEPT:
            self._count = _KEPT
            self._touched = {fault: bits >> _KEPT for fault, bits in self._touched.items()}
            self._reached = {proxy: bits >> _KEPT for proxy, bits in self._reached.items()}
            self._bad >>= _KEPT
        bit = 1 << self._count
        self._count += 1
        for fault in touched:
            self._touched[fault] = self._touched.get(fault, 0) | bit
        for proxy in reached:
            self._reached[proxy] = self._reached.get(proxy, 0) | bit
        if bad:
            self._bad |= bit

    def having(self, faults: Faults) -> int:
        """The requests that all of these touched."""
        bits = (1 << self._count) - 1
        for fault in faults:
            bits &= self._touched.get(fault, 0)
        return bits

    def without(self, sets: Iterable[Faults]) -> int:
        """The requests that none of these sets touched."""
        bits = self.having(())
        for faults in sets:
            bits &= ~self.having(faults)
        return bits

    def failed(self, requests: int) -> int:
        """How many of these failed."""
        return (requests & self._bad).bit_count()

    def reaching(self, requests: int, proxies: Iterable[str]) -> int:
        """How many of these reached all of the proxies."""
        for proxy in proxies:
            requests &= self._reached.get(proxy, 0)
        return requests.bit_count()

    def odds(self, faults: Faults, among: int, usual: float) -> float:
        """That this set is a weak spot, by these requests, if a share of `usual` (0 < usual < 0.9) fails otherwise."""
        requests = self.having(faults) & among
        bad = self.failed(requests)
        good = requests.bit_count() - bad
        return PRIOR[len(faults)] * sum(
            weight * exp(min(200.0, bad * log(share / usual) + good * log((1 - share) / (1 - usual))))
            for share, weight in _SEVERITIES
            if share > usual
        )
