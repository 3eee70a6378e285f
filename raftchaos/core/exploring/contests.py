"""Duels under way: their tickets, the risk that each may take, and what they end in."""

from __future__ import annotations

from heapq import heappop, heappush
from statistics import median

from msgspec import Struct

from raftchaos.core.exploring.chance import Chance
from raftchaos.core.exploring.sets import minus
from raftchaos.core.exploring.table import Dealt, Purpose
from raftchaos.core.judging.duel import Duel
from raftchaos.core.tickets import Ended, Result
from raftchaos.model.weak_spots import Arm, Faults


class Numbers(Struct, array_like=True):
    """Each number stands for a part of the risk. A duel that wins has not used its part, and returns it."""

    taken: int = 0
    returned: list[int] = []

    def take(self) -> int:
        """The lowest that is free."""
        if self.returned:
            return heappop(self.returned)
        self.taken += 1
        return self.taken

    def give_back(self, number: int) -> None:
        """Its duel has won."""
        heappush(self.returned, number)


class Tally(Struct, array_like=True):
    """The counted requests of one arm."""

    faults: Faults
    requests: int = 0
    failed: int = 0
    late: int = 0
    times: list[int] = []

    def add(self, ended: Ended, failed: bool) -> None:
        """One more."""
        self.requests += 1
        self.failed += failed
        self.late += ended.result is Result.LATE
        self.times = [*self.times[-14:], round(ended.took_ms)]

    def arm(self) -> Arm:
        """As people read it."""
        return Arm(self.faults, self.requests, self.failed, self.late, float(median(self.times or [0])))


class Standing(Struct, array_like=True):
    """What outlives a leader of a contest."""

    endpoint: str
    number: int
    odd: bool
    """Responses that look like errors count as failures; it cannot end in a weak spot."""
    turn: int | None
    duel: Duel
    tallies: list[Tally]
    """The whole set, then each with a fault less."""

    @classmethod
    def begin(cls, endpoint: str, faults: Faults, number: int, odd: bool, turn: int | None, promise: float) -> Standing:
        """Before the first block."""
        tallies = [Tally(faults), *(Tally(minus(faults, fault)) for fault in faults)]
        return cls(endpoint, number, odd, turn, Duel.begin(len(faults) - (turn is not None), number, promise), tallies)


class Contest:
    """Deals the blocks of one duel and counts them in that order.

    A ticket that comes back unused or is lost is dealt again for the same seat, so no block is left out. If the set
    has a fault for everybody, the arm without that one has its requests afterwards, between the turns.
    """

    def __init__(self, standing: Standing, chance: Chance, at_once: int) -> None:
        self.standing = standing
        self.faults = standing.tallies[0].faults
        self._chance, self._at_once = chance, at_once
        turn = standing.turn
        self._arms = [one for one in standing.tallies if turn is None or turn in one.faults]
        self._check = next((one for one in standing.tallies if turn is not None and turn not in one.faults), None)
        self._blocks: list[list[tuple[Tally, Dealt | None]]] = []

    @property
    def turn(self) -> int | None:
        """In which turn it needs tickets."""
        return None if self.standing.duel.won else self.standing.turn

    @property
    def rate(self) -> float:
        """About which share of its blocks the whole set fails in."""
        return (self._arms[0].failed + 1) / (self.standing.duel.blocks + 1)

    @property
    def minor(self) -> bool:
        """Whether it is slow, or about a larger set than was asked for."""
        return self.rate < 0.2 or len(self.faults) > self._at_once

    def tickets(self, most: int) -> list[Dealt]:
        """Up to this many: for empty seats, then for as many new blocks as it may still need."""
        duel = self.standing.duel
        if self._check is not None and duel.won:
            arms, ahead = [self._check], duel.blocks - self._check.requests
        else:
            # blocks in which the whole set passes harm nobody
            arms, ahead = self._arms, min(int(duel.needed / max(0.25, self.rate)), 4 + 2 * duel.blocks)
        found: list[Dealt] = []
        for place in range(max(ahead, len(self._blocks))):
            if len(found) >= most:
                break
            if place == len(self._blocks):
                self._blocks.append([(arm, None) for arm in self._chance.shuffled(arms)])
            block = self._blocks[place]
            for seat, (arm, dealt) in enumerate(block):
                if len(found) < most and (dealt is None or (dealt.closed and (dealt.ended is None or dealt.void))):
                    found.append(Dealt(Purpose.DUEL, arm.faults))
                    block[seat] = arm, found[-1]
        return found

    def count(self) -> None:
        """Count the blocks that are complete, up to the first that is not."""
        duel = self.standing.duel
        while self._blocks and not duel.lost:
            seats = [(arm, one, one.ended) for arm, one in self._blocks[0] if one and one.closed and one.ended]
            if len(seats) < len(self._blocks[0]) or any(dealt.void for _, dealt, _ in seats):
                return
            del self._blocks[0]
            failed, touched = {}, False
            for arm, dealt, ended in seats:
                odd = ended.result is Result.LOOKS_WRONG
                failed[arm.faults] = self.standing.odd if odd else ended.result is not Result.SERVED
                touched |= dealt.touched == self.faults
                arm.add(ended, failed[arm.faults])
            if not duel.won:
                duel.see(failed[self.faults], [failed[arm.faults] for arm in self._arms[1:]], touched=touched)
                self._blocks = [] if self.standing.duel.won else self._blocks

    @property
    def won(self) -> bool:
        """Whether the set is proven to be the least that does it."""
        check, duel = self._check, self.standing.duel
        return duel.won and (check is None or (check.requests >= duel.blocks and not self._needless))

    @property
    def _needless(self) -> bool:
        """Whether the set fails without the fault for everybody, too."""
        return self._check is not None and self._check.failed > max(1, self._arms[0].failed / 3)

    @property
    def lost(self) -> bool:
        """Whether it is given up."""
        return self.standing.duel.lost or self._needless
