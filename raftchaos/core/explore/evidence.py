"""The evidence that one set of faults is harmless at one HTTP endpoint of a service.

A *trial* is one request with a chosen set of faults. Each fault is injected by a proxy. A set *touches* a request if
the request was assigned the set's faults and reached all of their proxies. A *coverage trial* gathers evidence about
all subsets of its faults at once. A *weak spot* is a minimal set of faults that breaks the service.

The *hold test* is a sequential statistical test of whether a set is harmless; see
`raftchaos.core.evaluation.paired_test`. A set *holds* (is proven harmless) when that test is significant and the set
has also passed a few *solo* trials, in which no other fault touched the request. Solo trials are needed because another
fault may mask the set's effect, or may be the only reason why requests reach the set's proxies.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from raftchaos.core.evaluation.paired_test import INITIAL_HOLD_E_VALUE, SUCCESS_FACTOR, e_value_after_failure
from raftchaos.model.explore.findings import UndecidedReason

SCREENING_TRIALS: Final = 8
"""The number of successful trials after which a set is unlikely to be a weak spot."""
_SOLO_SUCCESSES: Final = 3
"""The number of solo trials that a set must pass."""
_SOLO_SUCCESSES_WITH_GLOBAL_FAULT: Final = 12
_SOLO_TRIALS_BEGIN_AFTER: Final = 4 * SCREENING_TRIALS
"""The number of requests that a set must touch before it gets solo trials.

Until then, trials with many faults find weak spots sooner.
"""
_EXPECTED_TOUCHES_TO_RULE_OUT: Final = 5
"""A set counts as unreachable if it has touched no request although this many touches were expected."""

# A set gets no more trials, and remains undecided, when it exceeds one of these limits; see `reason_to_stop`. In the
# names, `TOUCHED` counts the requests that the set touched, and `ISSUED` counts all trials that included the set.
_MAX_TOUCHED: Final = 500
_MAX_TOUCHED_IF_NOISY: Final = 30
_EXTRA_TOUCHED_PER_EXPECTED_SUSPICIOUS: Final = 30
"""How much `_MAX_TOUCHED` is raised for each suspicious response that would be expected even without faults."""
_MAX_EXTRA_TOUCHED: Final = 1000
_MAX_FAILURES: Final = 20
_MAX_FAILURE_RATE: Final = 0.07
_MAX_SOLO_MISSES_PER_SUCCESS: Final = 40
_MAX_ISSUED: Final = 1000
_MAX_ISSUED_WITHOUT_TOUCH: Final = 40
_MAX_ISSUED_PER_TOUCH: Final = 7
_RARELY_REACHED_LIMIT_FACTOR: Final = 4
"""The factor by which the limits on issued trials and solo misses are raised for a set that is rarely reached.

Requests rarely reach a proxy that is behind a cache, for example.
"""


class SetEvidence(Struct, array_like=True, gc=False):
    """The counts of the coverage trials that included a set, and the state of its hold test."""

    issued_count: int = 0
    """The number of evaluated trials that included the set, whether it touched their requests or not."""
    touched_count: int = 0
    """The number of those trials in which the request reached all of the set's proxies."""
    failed: int = 0
    """The number of touched requests that failed."""
    suspicious: int = 0
    """The number of responses that looked like errors, but that the experiment does not define as failures."""
    streak: int = 0
    """The number of consecutive successes."""
    e_value: float = INITIAL_HOLD_E_VALUE
    """The evidence that the hold test has gathered. The test is significant once this value reaches a threshold."""
    observed_failures: int = 0
    """The number of failures that the hold test has observed, including suspicious responses."""
    is_significant: bool = False
    solo_successes: int = 0
    """The number of successful requests that this set touched and no other fault did."""
    solo_misses: int = 0
    """The number of trials with exactly this set in which the request failed or was not touched."""
    in_flight: int = 0
    """The number of unfinished trials that include the set."""
    solo_in_flight: int = 0
    """The number of unfinished trials that have exactly this set."""
    expected_suspicious: float = 0.0
    """The number of suspicious responses that would be expected without faults."""
    reach_probability: float = 1.0
    """The probability that a request reaches all of the set's proxies, assuming that they are reached independently.

    The value is below 1 only if requests rarely reach one of the proxies regardless of their faults, for example
    because a cache answers most of them.
    """
    has_global_fault: bool = False
    """Whether the set includes a *global fault*, which affects all requests.

    There is no way to observe whether another fault masks a global fault, so such a set needs more solo trials.
    """

    def observe(self, failed: bool, threshold: float, baseline_rate: float = 0.0) -> None:
        """Update the hold test with a request that the set touched.

        Requests must be observed in the order in which their trials were issued. If they were observed in the order of
        completion, slow failures would be counted too late.

        Args:
            failed: Whether the request failed or got a suspicious response.
            threshold: The e-value at which the test becomes significant.
            baseline_rate: For a suspicious response, the share of requests without faults that also get one.
        """
        if self.is_significant:
            return
        if failed:
            self.observed_failures += 1
            self.e_value = e_value_after_failure(self.e_value, self.observed_failures, baseline_rate)
        else:
            self.e_value *= SUCCESS_FACTOR
            self.is_significant = self.e_value >= threshold

    @property
    def _missing_solo_successes(self) -> int:
        required = _SOLO_SUCCESSES_WITH_GLOBAL_FAULT if self.has_global_fault else _SOLO_SUCCESSES
        return required - self.solo_successes

    @property
    def holds(self) -> bool:
        """Whether the hold test is significant, and the set has passed enough solo trials."""
        return self.is_significant and self._missing_solo_successes <= 0

    @property
    def needs_solo_trial(self) -> bool:
        """Whether the set's next trial should have no other faults."""
        return self.touched_count >= _SOLO_TRIALS_BEGIN_AFTER and self.solo_in_flight < self._missing_solo_successes

    @property
    def is_unreachable(self) -> bool:
        """Whether requests rarely reach all of the set's proxies unless another fault leads them there.

        The value is meaningful only after the set has stopped getting trials. If the set has touched requests without
        harm by then, it can only have been stopped because too few solo trials reached its proxies.
        """
        if not self.touched_count:
            return self.issued_count * self.reach_probability >= _EXPECTED_TOUCHES_TO_RULE_OUT
        return self.is_significant and not self.failed and self.suspicious <= 2 * self.expected_suspicious

    @property
    def weighted_trial_count(self) -> float:
        """The weighted number of the set's trials. A trial whose request the set did not touch has the weight 1/3."""
        return self.touched_count + self.in_flight + (self.issued_count - self.touched_count) / 3

    @property
    def has_capacity(self) -> bool:
        """Whether another trial may include the set.

        As in TCP's slow start, the number of trials in flight doubles with each round trip. A weak spot therefore
        causes only about one failed request before it is suspected, however fast requests arrive.
        """
        return self.in_flight <= self.touched_count - self.failed + (self.issued_count - self.touched_count) // 2

    def reason_to_stop(self, is_noisy: bool) -> UndecidedReason:
        """Return why more trials of the set are not worthwhile, or `UndecidedReason.NONE` if they are.

        Args:
            is_noisy: Whether too many of the endpoint's requests fail without any fault.
        """
        limit_factor = _RARELY_REACHED_LIMIT_FACTOR if self.reach_probability < 1 else 1
        if self.is_significant:
            max_solo_misses = limit_factor * _MAX_SOLO_MISSES_PER_SUCCESS * (1 + self.solo_successes)
            return UndecidedReason.RARE if self.solo_misses > max_solo_misses else UndecidedReason.NONE

        failures = self.failed + max(0.0, self.suspicious - self.expected_suspicious)
        fails_too_often = (
            failures >= _MAX_FAILURES and failures >= _MAX_FAILURE_RATE * self.touched_count and self.e_value < 1
        )
        extra_touched = min(_MAX_EXTRA_TOUCHED, _EXTRA_TOUCHED_PER_EXPECTED_SUSPICIOUS * self.expected_suspicious)
        max_touched = _MAX_TOUCHED_IF_NOISY if is_noisy else _MAX_TOUCHED + extra_touched
        if self.touched_count >= max_touched or fails_too_often:
            return UndecidedReason.ERROR_TEXT if self.suspicious > self.failed else UndecidedReason.FAILS_SOMETIMES

        # A set may have touched no request merely by chance. It gets more trials until enough touches are expected to
        # rule that out, unless this would take more trials than `_MAX_ISSUED` allows.
        expected_touches = self.issued_count * self.reach_probability
        attainable_touches = limit_factor * _MAX_ISSUED * self.reach_probability
        if not self.touched_count and expected_touches < _EXPECTED_TOUCHES_TO_RULE_OUT <= attainable_touches:
            return UndecidedReason.NONE
        max_issued = limit_factor * min(
            _MAX_ISSUED, _MAX_ISSUED_WITHOUT_TOUCH + _MAX_ISSUED_PER_TOUCH * self.touched_count
        )
        return UndecidedReason.RARE if self.issued_count > max_issued else UndecidedReason.NONE
