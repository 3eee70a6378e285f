"""The evidence that one set of faults is harmless at one endpoint.

A *trial* is one request with a chosen set of faults. A set *touches* a request that carries the set and reaches the
proxies of all its faults. A *coverage trial* gathers evidence about all subsets of its faults at once. A *weak spot* is
a minimal set of faults that breaks the service.

A set *holds* (is proven harmless) when its hold test (`raftchaos.core.evaluation.paired_test`) is significant and it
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
_SOLO_SUCCESSES_WITH_GLOBAL_FAULT: Final = 12
_SOLO_TRIALS_BEGIN_AFTER: Final = 4 * SCREENING_TRIALS
"""The number of touched requests before a set gets solo trials. Until then, shared trials find weak spots sooner."""
_EXPECTED_TOUCHES_TO_RULE_OUT: Final = 5
"""A set counts as unreachable if it has touched no request although this many touches were expected."""

# A set remains undecided when it exceeds one of the following limits.
_MAX_TOUCHED: Final = 500
_MAX_TOUCHED_IF_NOISY: Final = 30
_EXTRA_TOUCHED_PER_EXPECTED_SUSPICIOUS: Final = 30
_MAX_EXTRA_TOUCHED: Final = 1000
_MAX_FAILURES: Final = 20
_MAX_FAILURE_RATE: Final = 0.07
_MAX_SOLO_MISSES_PER_SUCCESS: Final = 40
_MAX_ISSUED: Final = 1000
_MAX_ISSUED_WITHOUT_TOUCH: Final = 40
_MAX_ISSUED_PER_TOUCH: Final = 7
_CACHE_ALLOWANCE: Final = 4
"""The factor by which the limits on issued trials are raised if the set's proxies are rarely reached."""


class SetEvidence(Struct, array_like=True, gc=False):
    """The counts of the coverage trials that included a set, and the state of its hold test."""

    issued_count: int = 0
    """The number of evaluated trials that included the set, whether it touched their requests or not."""
    touched_count: int = 0
    """The number of those trials in which the request reached all of the set's proxies."""
    failed: int = 0
    suspicious: int = 0
    """The number of responses that looked like errors without being defined as failures."""
    streak: int = 0
    """The number of consecutive successes."""
    e_value: float = INITIAL_HOLD_E_VALUE
    observed_failures: int = 0
    """The number of failures that the hold test has observed."""
    is_significant: bool = False
    solo_successes: int = 0
    """The number of successful requests that this set touched and no other fault did."""
    solo_misses: int = 0
    """The number of trials with exactly this set in which the request failed or was not touched."""
    in_flight: int = 0
    """The number of unclosed trials that include the set."""
    solo_in_flight: int = 0
    """The number of unclosed trials that have exactly this set."""
    expected_suspicious: float = 0.0
    """The number of suspicious responses that would be expected without faults."""
    reach_probability: float = 1.0
    """The probability that a request reaches all of the set's proxies, assuming that they are reached independently.

    The value is below 1 only if one of the proxies is rarely reached whatever the faults are, as behind a cache.
    """
    has_global_fault: bool = False
    """Whether the set includes a fault that affects all requests.

    Masking cannot be observed for such a fault, so the set needs more solo trials.
    """

    def observe(self, failed: bool, threshold: float, baseline_rate: float = 0.0) -> None:
        """Update the hold test with a request that the set touched.

        Requests must be observed in the order in which their trials were issued. If they were observed in the order of
        completion, slow failures would be counted too late.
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
        """Whether the set rarely touches a request without help from another fault. Valid once trials have stopped."""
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
        allowance = _CACHE_ALLOWANCE if self.reach_probability < 1 else 1
        if self.is_significant:
            max_solo_misses = allowance * _MAX_SOLO_MISSES_PER_SUCCESS * (1 + self.solo_successes)
            return UndecidedReason.RARE if self.solo_misses > max_solo_misses else UndecidedReason.NONE

        failures = self.failed + max(0.0, self.suspicious - self.expected_suspicious)
        fails_too_often = (
            failures >= _MAX_FAILURES and failures >= _MAX_FAILURE_RATE * self.touched_count and self.e_value < 1
        )
        extra_touched = min(_MAX_EXTRA_TOUCHED, _EXTRA_TOUCHED_PER_EXPECTED_SUSPICIOUS * self.expected_suspicious)
        max_touched = _MAX_TOUCHED_IF_NOISY if is_noisy else _MAX_TOUCHED + extra_touched
        if self.touched_count >= max_touched or fails_too_often:
            return UndecidedReason.ERROR_TEXT if self.suspicious > self.failed else UndecidedReason.FAILS_SOMETIMES

        # A set that has touched no request gets more trials until bad luck is ruled out as the cause, provided that the
        # limit on issued trials allows enough of them.
        expected_touches = self.issued_count * self.reach_probability
        attainable_touches = allowance * _MAX_ISSUED * self.reach_probability
        if not self.touched_count and expected_touches < _EXPECTED_TOUCHES_TO_RULE_OUT <= attainable_touches:
            return UndecidedReason.NONE
        max_issued = allowance * min(
            _MAX_ISSUED, _MAX_ISSUED_WITHOUT_TOUCH + _MAX_ISSUED_PER_TOUCH * self.touched_count
        )
        return UndecidedReason.RARE if self.issued_count > max_issued else UndecidedReason.NONE
