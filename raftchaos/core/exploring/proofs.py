"""The evidence that one set of faults is harmless at one endpoint.

A set *touches* a request that carries it and reaches the proxies of all its faults. The set *holds* when its hold test
(`raftchaos.core.judging.duel`) is significant and it has also passed in a few *solo* trials, which no other fault
touched. Solo trials are needed because another fault may mask the set's effect, or be the only way to its proxies.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from raftchaos.core.judging.duel import FIRST_MONEY, GOOD, after_failure
from raftchaos.model.weak_spots import Doubt

SWEPT: Final = 8
"""The number of successful trials after which a set is unlikely to be a weak spot."""
_SOLO_SUCCESSES: Final = 3
_SOLO_SUCCESSES_WITH_GLOBAL_FAULT: Final = 12
_SOLO_TRIALS_BEGIN_AFTER: Final = 4 * SWEPT
"""The number of touched requests before a set gets solo trials. Until then, full trials find weak spots sooner."""
_EXPECTED_TOUCHES_TO_RULE_OUT: Final = 5
"""If a set should have touched this many requests by chance and has touched none, it is assumed that it never will."""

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
"""The factor on the limits for issued trials if few requests reach the set's proxies, as behind a cache."""


class Proof(Struct, array_like=True, gc=False):
    """The counts of the coverage trials that included a set, and the state of its hold test."""

    drawn: int = 0
    """The number of evaluated trials that included the set, whether it touched their requests or not."""
    touched: int = 0
    failed: int = 0
    odd: int = 0
    """The number of suspicious responses."""
    streak: int = 0
    """The number of consecutive successes."""
    money: float = FIRST_MONEY
    falls: int = 0
    won: bool = False
    alone: int = 0
    """The number of successful requests that this set touched and no other fault did."""
    missed: int = 0
    """The number of trials with exactly this set that failed, or that it did not touch."""
    out: int = 0
    """The number of unclosed trials that include the set."""
    out_alone: int = 0
    usual: float = 0.0
    """The number of suspicious responses that would be expected without faults."""
    reach: float = 1.0
    """The probability that a request reaches all of the set's proxies, assuming that they are independent. It is below
    1 only if few requests reach one of them whatever their faults are, as behind a cache.
    """
    unseen: bool = False
    """Whether the set includes a global fault. It cannot be observed whether other faults keep a request from that one.
    """

    def bet(self, failed: bool, threshold: float, baseline_rate: float = 0.0) -> None:
        """Update the hold test with a request that the set touched.

        Requests must be observed in the order in which their trials were issued. In order of completion, slow failures
        would be counted too late.
        """
        if self.won:
            return
        if failed:
            self.falls += 1
            self.money = after_failure(self.money, self.falls, baseline_rate)
        else:
            self.money *= GOOD
            self.won = self.money >= threshold

    @property
    def _lacking(self) -> int:
        required = _SOLO_SUCCESSES_WITH_GLOBAL_FAULT if self.unseen else _SOLO_SUCCESSES
        return required - self.alone

    @property
    def held(self) -> bool:
        """Whether the hold test is significant, and the set has passed enough solo trials."""
        return self.won and self._lacking <= 0

    @property
    def wanted_alone(self) -> bool:
        """Whether the set's next trial should have no other faults."""
        return self.touched >= _SOLO_TRIALS_BEGIN_AFTER and self.out_alone < self._lacking

    @property
    def apart(self) -> bool:
        """Whether the set hardly touches a request without help from another fault. Valid once trials have stopped."""
        if not self.touched:
            return self.drawn * self.reach >= _EXPECTED_TOUCHES_TO_RULE_OUT
        return self.won and not self.failed and self.odd <= 2 * self.usual

    @property
    def examined(self) -> float:
        """The number of trials that the set has had, in which a trial that it did not touch counts as a third."""
        return self.touched + self.out + (self.drawn - self.touched) / 3

    @property
    def ready(self) -> bool:
        """Whether another trial may include the set.

        As in TCP's slow start, the number of trials in flight doubles with each round trip. A weak spot therefore fails
        about once before it is suspected, however fast requests arrive.
        """
        return self.out <= self.touched - self.failed + (self.drawn - self.touched) // 2

    def doubt(self, noisy: bool) -> Doubt:
        """Return why more trials of the set are not worthwhile, or `Doubt.NONE` if they are.

        Args:
            noisy: Whether too many of the endpoint's requests fail without any fault.
        """
        allowance = _CACHE_ALLOWANCE if self.reach < 1 else 1
        if self.won:
            max_solo_misses = allowance * _MAX_SOLO_MISSES_PER_SUCCESS * (1 + self.alone)
            return Doubt.RARE if self.missed > max_solo_misses else Doubt.NONE

        failures = self.failed + max(0.0, self.odd - self.usual)
        fails_too_often = failures >= _MAX_FAILURES and failures >= _MAX_FAILURE_RATE * self.touched and self.money < 1
        extra_touched = min(_MAX_EXTRA_TOUCHED, _EXTRA_TOUCHED_PER_EXPECTED_SUSPICIOUS * self.usual)
        max_touched = _MAX_TOUCHED_IF_NOISY if noisy else _MAX_TOUCHED + extra_touched
        if self.touched >= max_touched or fails_too_often:
            return Doubt.ERROR_TEXT if self.odd > self.failed else Doubt.FAILS_SOMETIMES

        # A set that has touched nothing continues until chance is ruled out, if that is possible within the limit.
        expected_touches = self.drawn * self.reach
        attainable_touches = allowance * _MAX_ISSUED * self.reach
        if not self.touched and expected_touches < _EXPECTED_TOUCHES_TO_RULE_OUT <= attainable_touches:
            return Doubt.NONE
        max_issued = allowance * min(_MAX_ISSUED, _MAX_ISSUED_WITHOUT_TOUCH + _MAX_ISSUED_PER_TOUCH * self.touched)
        return Doubt.RARE if self.drawn > max_issued else Doubt.NONE
