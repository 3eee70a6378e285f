"""An anytime-valid sequential test of whether a service exceeds its allowed share of bad (failed or slow) requests.

The method is *testing by betting* (Shafer, "Testing by betting", 2021). The null hypothesis is that the service meets
its expectation, such as "at most 1% of the requests fail". The test starts with a capital of 1 and repeatedly bets part
of it against the null hypothesis. If the hypothesis is true, no bet has a positive expected return, so the capital is
an *e-value*: the probability that it ever reaches 1/alpha is at most alpha (Ville's inequality; Ville, "Étude critique
de la notion de collectif", 1939).

The test may therefore be evaluated every second, for hours, without raising the rate of false alarms.
`benchmarks/verdicts.py` measures the rates of false alarms and the times to detection.

The capital is divided among several betting strategies, called *bettors*, and a *reserve* that is not bet yet. A
*block* is a group of consecutive seconds. `SequentialBreachTest` describes the strategies.
"""

from collections import deque
from itertools import accumulate
from math import exp, lgamma, log, log1p
from typing import Final

from raftchaos.probes.spec.resolved import DEFAULT_MAX_OUTAGE_SECONDS

ALPHA: Final = 0.01
"""The significance level: the probability of ever reporting a breach of an expectation that is met."""
BET_FRACTIONS: Final = (0.05, 0.3, 0.9)
"""For each block bettor, the fraction of its capital that it bets on a block.

Small fractions detect breaches in which the allowed share is only slightly exceeded.
"""
FULL_WEIGHT_REQUESTS: Final = 5
"""The number of requests at which a second has its full weight. Seconds with fewer requests count less."""
RESERVE_SPENDING_BLOCKS: Final = 100
"""The constant that controls how slowly the reserve is spent.

At the start of block n, the block bettors receive 1 / (`RESERVE_SPENDING_BLOCKS` + n) of the remaining reserve.
"""
_FAST_BETTOR_CAPITAL: Final = 0.5
"""The initial capital of the fast bettor, which bets on a breach that is present from the first second."""
_INITIAL_RESERVE_FRACTION: Final = 0.2
"""The part of the reserve that the block bettors receive at the start.

With a larger part, a single tolerated burst of failures could be reported as a breach.
"""


class SequentialBreachTest:
    """A sequential test of the null hypothesis that a service meets its expectation under a fault.

    The payoff of a second is `weight * (bad_share / allowed_share - 1)`, where the weight is below 1 if the second has
    few requests. The e-value is the sum of three kinds of capital.

    The *block bettors*, one for each of the `BET_FRACTIONS`, bet on blocks of `burst_seconds`. They reinvest their
    gains only at the end of a block, so a single burst of that length adds little evidence.

    The *fast bettor* reinvests every second, and so detects a severe breach quickly.

    The *reserve* is handed to the block bettors gradually, so that they can still detect a breach that begins late.
    """

    def __init__(
        self, allowed_share: float, alpha: float = ALPHA, burst_seconds: int = DEFAULT_MAX_OUTAGE_SECONDS
    ) -> None:
        """Start a test.

        Args:
            allowed_share: The share of bad requests that the expectation allows, strictly between 0 and 1.
            alpha: The significance level.
            burst_seconds: The length of a burst of failures that is tolerated.
        """
        self.rejected = False
        """Whether the null hypothesis has been rejected. A rejection is final."""
        self._allowed_share = allowed_share
        self._alpha = alpha
        self._burst_seconds = burst_seconds
        self._fast_bettor = _FastBettor(_FAST_BETTOR_CAPITAL, burst_seconds)
        self._reserve = 1 - _FAST_BETTOR_CAPITAL
        self._block_capital = [0.0] * len(BET_FRACTIONS)
        self._blocks = 0
        self._seconds_in_block = 0
        self._block_payoff = 0.0
        self._spend_reserve(_INITIAL_RESERVE_FRACTION)

    def observe(self, requests: float, bad: float) -> bool:
        """Record one second of traffic, and return whether the null hypothesis has been rejected."""
        if not self.rejected:
            bad_share = bad / requests if requests else 0.0
            self.rejected = self._update_e_value(requests, bad_share) >= 1 / self._alpha
        return self.rejected

    def _update_e_value(self, requests: float, bad_share: float) -> float:
        """Settle the bets on one second, and return the total capital."""
        if self._seconds_in_block == 0:
            self._blocks += 1
            self._spend_reserve(1 / (RESERVE_SPENDING_BLOCKS + self._blocks))
        weight = min(1.0, requests / FULL_WEIGHT_REQUESTS)
        payoff = weight * (min(bad_share / self._allowed_share, 1 / self._alpha) - 1)
        self._seconds_in_block += 1
        self._block_payoff += payoff / self._burst_seconds
        # An unfinished block is valued at the worst case for the bettors, in which no further request is bad.
        possible_loss = 1 - self._seconds_in_block / self._burst_seconds
        e_value = (
            self._reserve
            + self._fast_bettor.observe(payoff)
            + sum(self._capital_after(self._block_payoff - possible_loss))
        )
        if self._seconds_in_block == self._burst_seconds:
            self._block_capital = self._capital_after(self._block_payoff)
            self._seconds_in_block = 0
            self._block_payoff = 0.0
        return e_value

    def _spend_reserve(self, fraction: float) -> None:
        """Distribute a fraction of the reserve evenly among the block bettors."""
        self._block_capital = [
            capital + self._reserve * fraction / len(BET_FRACTIONS) for capital in self._block_capital
        ]
        self._reserve *= 1 - fraction

    def _capital_after(self, payoff: float) -> list[float]:
        """Return the capital that each block bettor would have after a block with this payoff."""
        return [
            capital * (1 + fraction * payoff)
            for capital, fraction in zip(self._block_capital, BET_FRACTIONS, strict=True)
        ]


class _FastBettor:
    """A bettor that reinvests its gains every second, and bets the largest of the `BET_FRACTIONS`.

    The largest gain that it has made in up to `burst_seconds - 1` consecutive seconds is disregarded. The bettor
    therefore tolerates one burst of `burst_seconds`, however severe, and quickly detects a longer one. While the
    service is healthy, the bettor soon loses its capital.
    """

    def __init__(self, capital: float, burst_seconds: int) -> None:
        self._log_capital = log(capital)
        self._log_burst_gain = 0.0
        self._recent_log_gains: deque[float] = deque(maxlen=burst_seconds - 1)

    def observe(self, payoff: float) -> float:
        """Settle the bet on a second with this payoff, and return the capital, excluding the disregarded gain."""
        log_gain = log1p(BET_FRACTIONS[-1] * payoff)
        self._recent_log_gains.appendleft(log_gain)
        self._log_capital += log_gain
        self._log_burst_gain = max([self._log_burst_gain, *accumulate(self._recent_log_gains)])
        return exp(self._log_capital - self._log_burst_gain)


def binomial_tail_bound(failure_probability: float, trials: float, failures: float) -> float:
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
