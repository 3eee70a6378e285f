"""What the requests of one endpoint have shown of one set."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from raftchaos.core.judging.duel import FIRST_MONEY, GOOD, after_failure
from raftchaos.model.weak_spots import Doubt

SWEPT: Final = 8
"""After this many good requests a set is unlikely to be a weak spot."""
_ALONE: Final = 3  # good requests
_DUE: Final = 5  # requests that would have met a set by chance: if none has, none does


class Proof(Struct, array_like=True, gc=False):
    """Counts of the tickets that were drawn with a set, and the bet that it holds."""

    drawn: int = 0
    touched: int = 0
    failed: int = 0
    odd: int = 0
    """Responses that looked like errors."""
    streak: int = 0
    """Good requests since the last other one."""
    money: float = FIRST_MONEY
    falls: int = 0
    won: bool = False
    alone: int = 0
    """Good requests that no other fault touched: one may hide what the set does, or lead to its proxies."""
    missed: int = 0
    """The other requests that had drawn nothing else."""
    out: int = 0
    """Tickets with it that are not closed."""
    out_alone: int = 0
    usual: float = 0.0
    """How many would have looked like errors without faults."""
    reach: float = 1.0
    """Below 1 if few requests reach some of its proxies, whatever they have drawn, as behind caches: the share that
    would reach them all, if they had nothing to do with each other."""
    unseen: bool = False
    """It has a fault for everybody: nobody sees whether the others of a ticket keep a request from that."""

    def bet(self, bad: bool, goal: float, usual: float = 0.0) -> None:
        """Count a request that it touched. They must come in the order in which they were dealt: failures that end
        late would be counted too late."""
        if self.won:
            return
        if bad:
            self.falls += 1
            self.money = after_failure(self.money, self.falls, usual)
        else:
            self.money *= GOOD
            self.won = self.money >= goal

    @property
    def _lacking(self) -> int:
        return _ALONE * (4 if self.unseen else 1) - self.alone

    @property
    def held(self) -> bool:
        """Whether the bet is won, and not only thanks to other faults."""
        return self.won and self._lacking <= 0

    @property
    def wanted_alone(self) -> bool:
        """Whether its next ticket is to have no other faults. Not at first: full tickets find weak spots sooner."""
        return self.touched >= 4 * SWEPT and self.out_alone < self._lacking

    @property
    def apart(self) -> bool:
        """Whether requests hardly meet it without the help of another fault, once there is a `doubt`."""
        if not self.touched:
            return self.drawn * self.reach >= _DUE
        return self.won and not self.failed and self.odd <= 2 * self.usual

    @property
    def examined(self) -> float:
        """The open set with the least of this is drawn next."""
        return self.touched + self.out + (self.drawn - self.touched) / 3

    @property
    def ready(self) -> bool:
        """Whether another ticket may have it. What is out doubles with each round trip, so that a weak spot fails
        once before it is suspected, however fast requests come."""
        return self.out <= self.touched - self.failed + (self.drawn - self.touched) // 2

    def doubt(self, noisy: bool) -> Doubt:
        """Why more tickets are not worth it, if so. `noisy`: too many requests fail without any fault."""
        patience = 4 if self.reach < 1 else 1
        if self.won:
            return Doubt.RARE if self.missed > patience * 40 * (1 + self.alone) else Doubt.NONE
        bad = self.failed + max(0.0, self.odd - self.usual)
        most = 30 if noisy else 500 + min(1000, 30 * self.usual)
        if self.touched >= most or (bad >= 20 and bad >= 0.07 * self.touched and self.money < 1):
            return Doubt.ERROR_TEXT if self.odd > self.failed else Doubt.FAILS_SOMETIMES
        if not self.touched and self.drawn * self.reach < _DUE <= patience * 1000 * self.reach:
            return Doubt.NONE
        return Doubt.RARE if self.drawn > patience * min(1000, 40 + 7 * self.touched) else Doubt.NONE
