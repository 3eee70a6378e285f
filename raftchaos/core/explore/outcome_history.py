"""A bitmap index of the latest trials at one endpoint, used to estimate which set of faults causes failures.

A *trial* is one request with a chosen set of faults. Each fault is injected by a proxy, and *touches* the trial if the
request reaches that proxy. A *weak spot* is a minimal set of faults that breaks the service.

A group of trials is represented as an integer *mask* with one bit for each trial. From these masks, the module computes
the Bayesian odds that a set is a weak spot. The odds only guide which set is tried next; they prove nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import exp, log
from typing import Final

from raftchaos.model.explore.findings import FaultSet

_KEPT_TRIALS: Final = 1024
"""The number of trials that the history keeps when it drops old ones. It does so at twice this size."""
PRIOR_ODDS: Final = (0.0, 0.15, 0.03, 0.004)
"""The prior odds that a set is a weak spot, indexed by its size."""
_SEVERITIES: Final = ((0.95, 0.7), (0.5, 0.2), (0.2, 0.1))
"""The prior distribution of a weak spot's failure rate, as pairs of (failure rate, probability)."""
STREAK_LIKELIHOOD: Final = tuple(
    sum(weight * (1 - rate) ** streak for rate, weight in _SEVERITIES) for streak in range(32)
)
"""At index n, the probability that n consecutive requests succeed although a weak spot's faults touch them."""
_MAX_LOG_LIKELIHOOD_RATIO: Final = 200.0  # This keeps `exp` from overflowing.


class OutcomeHistory:
    """The recent trials, each with the faults that touched it, the proxies that it reached, and whether it failed."""

    def __init__(self) -> None:
        self._count = 0
        self._touched: dict[int, int] = {}  # For each fault, the mask of the trials that it touched.
        self._reached: dict[str, int] = {}  # For each proxy, the mask of the trials that reached it.
        self._failed = 0  # The mask of the failed trials.

    def add(self, reached_faults: FaultSet, reached_proxies: Iterable[str], failed: bool) -> None:
        """Record a trial, and drop the older half of the history if it is full.

        `reached_faults` are the faults that touched the trial.
        """
        if self._count == 2 * _KEPT_TRIALS:
            self._count = _KEPT_TRIALS
            self._touched = {fault: mask >> _KEPT_TRIALS for fault, mask in self._touched.items()}
            self._reached = {proxy: mask >> _KEPT_TRIALS for proxy, mask in self._reached.items()}
            self._failed >>= _KEPT_TRIALS
        bit = 1 << self._count
        self._count += 1
        for fault in reached_faults:
            self._touched[fault] = self._touched.get(fault, 0) | bit
        for proxy in reached_proxies:
            self._reached[proxy] = self._reached.get(proxy, 0) | bit
        if failed:
            self._failed |= bit

    def touched_by(self, faults: FaultSet) -> int:
        """Return the mask of the trials that all of these faults touched. The empty set selects all trials."""
        mask = (1 << self._count) - 1
        for fault in faults:
            mask &= self._touched.get(fault, 0)
        return mask

    def untouched_by(self, sets: Iterable[FaultSet]) -> int:
        """Return the mask of the trials that `touched_by` selects for none of these sets."""
        mask = self.touched_by(())
        for faults in sets:
            mask &= ~self.touched_by(faults)
        return mask

    def count_failed(self, mask: int) -> int:
        """Return how many trials of a mask failed."""
        return (mask & self._failed).bit_count()

    def count_reaching(self, mask: int, proxies: Iterable[str]) -> int:
        """Return how many trials of a mask reached all of these proxies."""
        for proxy in proxies:
            mask &= self._reached.get(proxy, 0)
        return mask.bit_count()

    def posterior_odds(self, faults: FaultSet, mask: int, background_rate: float) -> float:
        """Return the posterior odds that a set is a weak spot.

        Args:
            faults: The set.
            mask: The trials to take into account.
            background_rate: The failure rate if the set is harmless, strictly between 0 and 0.9.
        """
        trials = self.touched_by(faults) & mask
        failures = self.count_failed(trials)
        successes = trials.bit_count() - failures

        def likelihood_ratio(rate: float) -> float:
            log_ratio = failures * log(rate / background_rate) + successes * log((1 - rate) / (1 - background_rate))
            return exp(min(_MAX_LOG_LIKELIHOOD_RATIO, log_ratio))

        bayes_factor = sum(weight * likelihood_ratio(rate) for rate, weight in _SEVERITIES if rate > background_rate)
        return PRIOR_ODDS[len(faults)] * bayes_factor
