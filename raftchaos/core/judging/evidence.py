"""An anytime-valid sequential test of whether a service exceeds its allowed share of bad requests.

The method is *testing by betting* (Shafer, "Testing by betting", 2021). The null hypothesis is that the service meets
its objective, such as "at most 1% of the requests fail". The test starts with a capital of 1 and repeatedly bets part
of it against that hypothesis. If the hypothesis is true, no bet has a positive expected return, so the capital is an
*e-value*: the probability that it ever reaches 1/alpha is at most alpha (Ville's inequality; Ville, "Étude critique de
la notion de collectif", 1939).

The test may therefore be evaluated every second, for hours, without raising the rate of false alarms.
`docs/performance.md` has the measured rates of false alarms and the times to detection.
"""

from __future__ import annotations

from collections import deque
from itertools import accumulate
from math import exp, lgamma, log, log1p
from typing import Final

from raftchaos.model.resolved import HICCUP

RISK: Final = 0.01
"""The significance level: the probability of ever reporting a breach of an objective that is met."""
BETS: Final = (0.05, 0.3, 0.9)
"""The fraction of its capital that each block bettor risks. Small fractions detect small breaches."""
FULL: Final = 5
"""The number of requests at which a second has its full weight. Seconds with fewer requests count less."""
PATIENCE: Final = 100
"""Controls how slowly the reserve is spent: block n receives 1 / (this constant + n) of the remainder."""
_HASTY: Final = 0.5
"""The initial capital of the fast bettor, which bets on a breach that is present from the first second."""
_PATIENT: Final = 0.2
"""The part of the reserve that the block bettors receive at the start. With more, a burst would be a breach."""


class Breach:
    """A sequential test of the null hypothesis that a service meets its objective under a fault.

    The payoff of a second is `weight * (bad_share / allowed_share - 1)`, where the weight is below 1 if the second has
    few requests. The e-value is the sum of three kinds of capital.

    The *block bettors*, one for each of the `BET_FRACTIONS`, bet on blocks of `burst_seconds`. They reinvest their
    gains only at the end of a block, so a single burst of that length adds little evidence.

    The *fast bettor* reinvests every second, and so detects a severe breach quickly.

    The *reserve* is handed to the block bettors gradually, so that they can still detect a breach that begins late.
    """

    def __init__(self, allowed_share: float, alpha: float = RISK, burst_seconds: int = HICCUP) -> None:
        """Start a test.

        Args:
            allowed_share: The share of bad requests that the objective allows, strictly between 0 and 1.
            alpha: The significance level.
            burst_seconds: The length of a burst of failures that is tolerated.
        """
        self.refuted = False
        """Whether the null hypothesis has been rejected. A rejection is final."""
        self._promise = allowed_share
        self._risk = alpha
        self._hiccup = burst_seconds
        self._hasty = _Hasty(_HASTY, burst_seconds)
        self._reserve = 1 - _HASTY
        self._stakes = [0.0] * len(BETS)
        self._rounds = 0
        self._seconds = 0
        self._win = 0.0
        self._stake(_PATIENT)

    def see(self, requests: float, bad: float) -> bool:
        """Record one second of traffic, and return whether the null hypothesis has been rejected."""
        if not self.refuted:
            self.refuted = self._money(requests, bad / requests if requests else 0.0) >= 1 / self._risk
        return self.refuted

    def _money(self, requests: float, bad_share: float) -> float:
        """Settle the bets on one second, and return the total capital."""
        if self._seconds == 0:
            self._rounds += 1
            self._stake(1 / (PATIENCE + self._rounds))
        weight = min(1.0, requests / FULL)
        payoff = weight * (min(bad_share / self._promise, 1 / self._risk) - 1)
        self._seconds += 1
        self._win += payoff / self._hiccup
        # An unfinished block is valued at its worst case, in which no further request fails.
        possible_loss = 1 - self._seconds / self._hiccup
        e_value = self._reserve + self._hasty.see(payoff) + sum(self._worth(self._win - possible_loss))
        if self._seconds == self._hiccup:
            self._stakes = self._worth(self._win)
            self._seconds = 0
            self._win = 0.0
        return e_value

    def _stake(self, fraction: float) -> None:
        """Distribute a fraction of the reserve evenly among the block bettors."""
        self._stakes = [capital + self._reserve * fraction / len(BETS) for capital in self._stakes]
        self._reserve *= 1 - fraction

    def _worth(self, payoff: float) -> list[float]:
        """Return the capital that each block bettor would have after a block with this payoff."""
        return [capital * (1 + fraction * payoff) for capital, fraction in zip(self._stakes, BETS, strict=True)]


class _Hasty:
    """A bettor that reinvests its gains every second, at the largest of the `BET_FRACTIONS`.

    Of its most profitable `burst_seconds` consecutive seconds, only one counts. It therefore tolerates one burst of
    that length, however severe, and quickly detects anything longer. Healthy seconds soon exhaust its capital.
    """

    def __init__(self, capital: float, burst_seconds: int) -> None:
        self._all = log(capital)
        self._burst = 0.0
        self._last: deque[float] = deque(maxlen=burst_seconds - 1)

    def see(self, payoff: float) -> float:
        """Settle the bet on a second with this payoff, and return the capital without the gain of the burst."""
        log_gain = log1p(BETS[-1] * payoff)
        self._last.appendleft(log_gain)
        self._all += log_gain
        self._burst = max([self._burst, *accumulate(self._last)])
        return exp(self._all - self._burst)


def chance(failure_probability: float, trials: float, failures: float) -> float:
    """Return an upper bound on the probability of at least `failures` in independent trials.

    This is the p-value of a one-sided binomial test. The first term of the tail is exact, and a geometric series bounds
    the remaining terms. The result is 1 if there are no more failures than expected.
    """
    if failures <= failure_probability * trials:
        return 1.0
    if failure_probability <= 0:
        return 0.0
    successes = trials - failures
    log_binomial_coefficient = lgamma(trials + 1) - lgamma(failures + 1) - lgamma(successes + 1)
    term_ratio = successes * failure_probability / ((failures + 1) * (1 - failure_probability))
    return min(
        1.0,
        exp(log_binomial_coefficient + failures * log(failure_probability) + successes * log1p(-failure_probability))
        / (1 - term_ratio),
    )
