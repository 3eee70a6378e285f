"""Whether a set of faults breaks a service, or does not: bets that may be looked at at any time.

The money of a fair game reaches 1/r with a chance of at most r. `raftchaos/core/exploring/DESIGN.md` has the formulas.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil, log
from typing import Final

from msgspec import Struct

from raftchaos.model.weak_spots import HELD, RISK

STAKES: Final = (0.35, 0.95)
"""Half of the money is bet with each: the first wins beside noise, the second wins fast without."""
_SPREAD: Final = 8  # the first this many duels share half of the risk
_MOST_HOPE: Final = 5.0
_MOST_BLOCKS: Final = 300
FIRST_MONEY: Final = 0.5
"""What the bet that a set holds begins with. The other half is paid in after failures."""
GOOD: Final = 1 + 0.9 * HELD / (1 - HELD)
"""What a good request multiplies that money by."""


def enough(number: int) -> float:
    """The money that wins the duel with this number, from 1. The risks of all numbers add up to `RISK`."""
    return (number + _SPREAD) * (number + _SPREAD - 1) / _SPREAD / RISK


class Duel(Struct, array_like=True):
    """Requests with a set of faults beside requests with each smaller set, in blocks whose order is drawn.

    Whatever else goes wrong hits all arms of a block alike. If the set fails at most `promise` of the requests more
    than one of the smaller ones, it wins with a chance of at most 1 / `enough`. Blocks must be counted in the order in
    which they were drawn, and none may be left out for what happened in it.
    """

    enough: float
    promise: float
    money: list[list[float]]
    """Against each smaller set, with each stake."""
    blocks: int = 0
    hope: float = 0.0
    """Says when to give up, which needs no proof."""

    @classmethod
    def begin(cls, smaller: int, number: int, promise: float) -> Duel:
        """A duel against this many smaller sets."""
        return cls(enough(number), promise, [[1 / len(STAKES)] * len(STAKES) for _ in range(smaller)])

    def see(self, whole: bool, smaller: Sequence[bool], *, touched: bool = True) -> None:
        """Count a block: which arms failed, and whether the request with the whole set reached all of its proxies."""
        self.blocks += 1
        for money, failed in zip(self.money, smaller, strict=True):
            money[:] = self._after(money, whole - failed)
        if any(smaller):
            self.hope -= 1.0
        elif whole:
            self.hope = min(_MOST_HOPE, self.hope + 2.5)
        else:
            self.hope -= 0.27 if touched else 0.05

    def interrupt(self) -> None:
        """Blocks were under way, and nobody will learn how they ended. Slow failures are the likeliest to be among
        them, so the first one counts as lost."""
        for money in self.money:
            money[:] = self._after(money, -1)

    def _after(self, money: list[float], lead: int) -> list[float]:
        gain = (lead - self.promise) / (1 + self.promise)
        return [one * (1 + stake * gain) for one, stake in zip(money, STAKES, strict=True)]

    @property
    def won(self) -> bool:
        """Whether the set is proven to break the service, and to be the least that does."""
        return min(map(sum, self.money)) >= self.enough

    @property
    def lost(self) -> bool:
        """Whether there is nothing more to hope for."""
        return not self.won and (self.hope < -3 or self.blocks >= _MOST_BLOCKS)

    @property
    def needed(self) -> int:
        """How many more blocks it takes at least, up to 30."""
        money = self.money
        for blocks in range(30):
            if min(map(sum, money)) >= self.enough:
                return blocks
            money = [self._after(one, 1) for one in money]
        return 30


def lineup(shares: Sequence[float], drawn: int) -> float:
    """What money is multiplied by after a block of periods, of which one was drawn to have a fault; `shares` of the
    requests failed in each. If the fault changes nothing, that is 1 on average, however the shares came about."""
    total = sum(shares)
    return 1 - STAKES[-1] + STAKES[-1] * len(shares) * shares[drawn] / total if total else 1.0


def after_failure(money: float, failures: int, usual: float = 0.0) -> float:
    """The money of the bet that a set holds after its failure with this number, from 1. Another fault may have been
    the cause, so a new bet begins beside the old one; all of them together cost 1. `usual`: the share of requests
    that end like this one without faults; the bet is fair if `HELD` more do."""
    return money * (GOOD - (GOOD - 1) / (HELD + usual)) + (1 - FIRST_MONEY) / (failures * (failures + 1))


def good_needed(money: float, goal: float) -> int:
    """How many good requests in a row take that money to the goal."""
    return max(0, ceil(log(goal / money) / log(GOOD)))
