"""Which faults the next request of an endpoint gets: the least examined open set, and whatever is safe beside it."""

from __future__ import annotations

from collections import deque
from heapq import heapify, heappop, heappush
from math import inf
from typing import Final

from raftchaos.core.exploring.baseline import SAMPLES
from raftchaos.core.exploring.chance import Chance
from raftchaos.core.exploring.endpoint import Endpoint
from raftchaos.core.exploring.history import PRIOR, UNREFUTED
from raftchaos.core.exploring.proofs import SWEPT, Proof
from raftchaos.core.exploring.sets import Bans, parts, plus
from raftchaos.model.weak_spots import Faults

_MOST_RISK: Final = 0.3  # that a ticket fails, by what is known of its faults and pairs
_MOST_TIME: Final = 0.8  # of what a request may take, by what each of its faults adds
_MOST_WAITING: Final = 40  # sets that are not ready, before a deal stops looking

_Entry = tuple[float, int, Faults]


class Drawing:
    """The open sets of an endpoint, in a queue for each turn."""

    def __init__(self, endpoint: Endpoint, chance: Chance) -> None:
        self.endpoint = endpoint
        self._chance = chance
        self._plans = -1
        self._queues: dict[int | None, list[_Entry]] = {}
        self._shunned = Bans()
        self._parked: list[_Entry] = []  # they contain a shunned set
        self._waiting: list[_Entry] = []  # too many tickets with them are out
        self._count = 0
        self.returned: deque[Faults] = deque(maxlen=32)
        """Draws that came back unused."""

    def prepare(self, shunned: set[Faults]) -> None:
        """Call before a deal, with the sets that are suspected."""
        endpoint = self.endpoint
        back, self._waiting = self._waiting, []
        if shunned != set(self._shunned.sets):
            self._shunned = Bans(sorted(shunned))
            back, self._parked = back + self._parked, []
        for entry in back:
            heappush(self._queues[endpoint.field.turn_of(entry[2])], entry)
        if self._plans != endpoint.plans:
            self._plans, self._queues, self._parked = endpoint.plans, {}, []
            for faults, proof in endpoint.proofs.items():
                if endpoint.is_open(faults, proof):
                    self._queues.setdefault(endpoint.field.turn_of(faults), []).append(self._entry(faults, proof))
            for queue in self._queues.values():
                heapify(queue)

    def _entry(self, faults: Faults, proof: Proof) -> _Entry:
        return self._rank(faults, proof), len(faults) << 20 | self._chance.below(1 << 20), faults

    def _rank(self, faults: Faults, proof: Proof, more: int = 0) -> float:
        """Sets that break a fallback, or whose delays add up to too much, are the likeliest weak spots."""
        endpoint, examined = self.endpoint, proof.examined + more
        if len(faults) == 1 or proof.streak >= SWEPT:
            return examined
        took_ms = endpoint.baseline.usual_ms + sum(endpoint.extra_ms.get(fault, 0.0) for fault in faults)
        slow = took_ms > _MOST_TIME * (endpoint.field.exploration.late_ms or inf)
        return examined / 6 if slow or not all(endpoint.routes.lead((), fault) for fault in faults) else examined

    def open(self, turn: int | None) -> bool:
        """Whether any set needs tickets in this turn."""
        queue, endpoint = self._queues.get(turn, []), self.endpoint
        while queue and not self._is_open(queue[0][2]):
            heappop(queue)
        aside = (faults for _, _, faults in (*self._waiting, *self._parked))
        return bool(queue) or any(endpoint.field.turn_of(one) == turn and self._is_open(one) for one in aside)

    def _is_open(self, faults: Faults) -> bool:
        proof = self.endpoint.proofs.get(faults)
        return proof is not None and self.endpoint.is_open(faults, proof)

    def least(self, turn: int | None) -> float:
        """About how often the least examined open set of this turn was met."""
        queue = self._queues.get(turn)
        return queue[0][0] if queue else 0.0

    def swept(self, turn: int | None) -> bool:
        """Whether no weak spot is likely to be left among the sets of this turn."""
        endpoint = self.endpoint
        return not any(
            proof.touched < SWEPT and endpoint.field.turn_of(faults) == turn and endpoint.is_open(faults, proof)
            for faults, proof in endpoint.proofs.items()
        )

    def draw(self, turn: int | None, blank_every: int) -> Faults:
        """The faults of a ticket, with that of the turn. One in `blank_every` has no others."""
        endpoint, nothing = self.endpoint, () if turn is None else (turn,)
        self._count += 1
        if self._chance.below(blank_every) == 0:
            return nothing
        while self.returned:
            faults = self.returned.popleft()
            if endpoint.field.turn_of(faults) == turn and self._allowed(faults) and self._ready(faults):
                return faults
        if self._count % 8 == 0 and (faults := self._unmeasured(turn)):
            return faults
        faults = self._wanted(turn)
        if not faults or any(fault not in endpoint.extra_ms for fault in faults) or endpoint.field.odd.hit(faults):
            return faults or nothing
        return faults if endpoint.proofs[faults].wanted_alone else self._filled(faults)

    def _allowed(self, faults: Faults) -> bool:
        return not self._shunned.hit(faults) and not self.endpoint.field.broken.hit(faults)

    def _ready(self, faults: Faults) -> bool:
        proofs = self.endpoint.proofs
        return all(proofs[part].ready for part in parts(faults, 3 if len(faults) == 3 else 2) if part in proofs)

    def _unmeasured(self, turn: int | None) -> Faults:
        """A fault that has been alone too seldom, with what leads to it."""
        endpoint = self.endpoint
        sets = (
            plus(routes[0], fault)
            for proxy, routes in endpoint.routes.to.items()
            for fault in endpoint.field.at[proxy]
            if len(endpoint.baseline.alone.get(fault, ())) < SAMPLES
        )
        few = [faults for faults in sets if faults in endpoint.proofs and endpoint.field.turn_of(faults) == turn]
        faults = few[self._chance.below(len(few))] if few else ()
        return faults if self._allowed(faults) and self._ready(faults) else ()

    def _wanted(self, turn: int | None) -> Faults:
        queue = self._queues.get(turn, [])
        while queue and len(self._waiting) < _MOST_WAITING:
            entry = rank, _, faults = heappop(queue)
            if not self._is_open(faults):
                continue
            proof = self.endpoint.proofs[faults]
            if self._rank(faults, proof) > rank * 1.1 + 0.1:  # other tickets had it meanwhile
                heappush(queue, self._entry(faults, proof))
            elif self._shunned.hit(faults):
                self._parked.append(entry)
            elif not self._ready(faults):
                self._waiting.append(entry)
            else:
                heappush(queue, (self._rank(faults, proof, 1), entry[1], faults))
                return faults
        return ()

    def _filled(self, faults: Faults) -> Faults:
        """These, and one after another the fault that adds most open pairs."""
        endpoint, field = self.endpoint, self.endpoint.field
        if field.exploration.at_once == 1:
            return faults
        extra, late_ms = endpoint.extra_ms, field.exploration.late_ms or inf
        time = _MOST_TIME * late_ms - endpoint.baseline.usual_ms - sum(extra[fault] for fault in faults)
        risk = _MOST_RISK - sum(_risk(part, endpoint.proofs.get(part)) for part in parts(faults, 2))
        offers = {}
        for fault in extra:
            proof = endpoint.proofs.get((fault,))
            if fault not in field.everybody and (proof is None or self._harmless(proof)):
                offers[fault] = 0.0, _risk((fault,), proof)
        for fault in faults:
            offers = self._beside(offers, fault)
        while len(faults) < int(endpoint.suspects.room):
            best, most = None, 0.0
            for fault, (gain, danger) in offers.items():
                if gain > most and danger <= risk and extra[fault] <= max(time, 0.02 * late_ms if time > 0 else -1):
                    best, most = fault, gain
            if best is None:
                break
            danger = offers.pop(best)[1]
            banned = any(bans.completes(faults, best) for bans in (field.broken, self._shunned, field.odd))
            if not banned and endpoint.routes.lead(faults, best):
                faults, risk, time = plus(faults, best), risk - danger, time - extra[best]
                offers = self._beside(offers, best)
        return faults

    def _harmless(self, proof: Proof) -> bool:
        """Whether a set may go with others: it neither fails often, nor does one of its faults hide the other."""
        if proof.streak >= SWEPT:
            return proof.ready
        often = proof.failed >= 3 and proof.failed > proof.touched * (0.1 + 2 * self.endpoint.baseline.failing)
        return proof.ready and not often and proof.drawn < 4 + 8 * proof.touched

    def _beside(self, offers: dict[int, tuple[float, float]], chosen: int) -> dict[int, tuple[float, float]]:
        """What each fault would gain and risk once this one is chosen, too."""
        proofs, proxy = self.endpoint.proofs, self.endpoint.field.proxy
        found = {}
        for fault, (gain, danger) in offers.items():
            pair = (fault, chosen) if fault < chosen else (chosen, fault)
            proof = proofs.get(pair)
            if proof is None or proof.won:
                if proxy[fault] != proxy[chosen]:
                    found[fault] = gain, danger
            elif self._harmless(proof):
                found[fault] = gain + 1 / (1 + proof.examined), danger + _risk(pair, proof)
        return found


def _risk(faults: Faults, proof: Proof | None) -> float:
    if proof is None or proof.streak >= len(UNREFUTED):
        return 0.0
    return PRIOR[len(faults)] * UNREFUTED[proof.streak]
