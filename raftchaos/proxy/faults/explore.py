"""explore: a proxy takes part in a search for weak spots, as its entry or as the proxy of some candidates."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar, Final, TypeVar

from msgspec import structs

from raftchaos import limits
from raftchaos.core.proxied import ProxySpec
from raftchaos.core.tickets import Deal, Seen
from raftchaos.model.proxy_faults.explore import ExploreParameters
from raftchaos.proxy.delayline import NEVER
from raftchaos.proxy.exploring.candidates import Tally, for_everybody, per_request
from raftchaos.proxy.exploring.entry import Entry
from raftchaos.proxy.exploring.member import Member
from raftchaos.proxy.exploring.obeying import Obeying
from raftchaos.proxy.toxic import Client, Fault, Toxic

_NOTED: Final = limits.CONTROL_FRAME // 16  # tickets of all proxies in one report, each of at most 9 bytes

F = TypeVar("F", bound=Fault)


class Explore(Fault):
    """`exploration`. It does nothing itself: its parts do, and they all count into its effect."""

    type: ClassVar[str] = "explore"

    def __init__(self, parameters: ExploreParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._exploration = parameters.explored()
        self._entry: Entry | None = None
        self._obeying: Obeying | None = None
        self._tallies: dict[int, Tally] = {}  # of the candidates of this proxy
        self._turn: int | None = None
        self._until = 0.0  # when the turn expires
        self._everybody: list[Fault] = []  # the faults of the turn, if it is at this proxy

    def place(self, proxy: ProxySpec) -> None:
        exploration = self._exploration
        name = proxy.name if proxy.cluster is None else proxy.cluster.name
        member = Member(exploration.header, self.seed)
        if name == exploration.entry:
            self._entry = self._part(Entry(exploration, member, self.seed))
        own = {place: one for place, one in enumerate(exploration.candidates) if one.proxy == name}
        if not own:
            return
        for place in (place for place, one in own.items() if one.everybody):
            for_everybody(own[place], self.seed)  # what is wrong with it is told now, not in its turn
        self._tallies = tallies = {place: Tally(place, self.effect) for place in own}
        drawn = [place for place, one in own.items() if not (one.everybody or exploration.look_only)]
        faults = {place: per_request(own[place], self.seed + place, tallies[place]) for place in drawn}
        stranger = proxy.upstream.startswith("https://") and self._entry is None
        noted = _NOTED // len({one.proxy for one in exploration.candidates})
        self._obeying = self._part(Obeying(name, faults, member, stranger=stranger, noted=noted))
        for one in faults.values():
            for fault in filter(None, (one.http, one.grpc)):
                self._part(fault, one.tally)

    def _part(self, fault: F, tally: Tally | None = None) -> F:
        fault.effect = tally or self.effect
        return fault

    def parts(self, now: float) -> Sequence[Fault]:
        always = [part for part in (self._entry, self._obeying) if part is not None]
        return [*always, *self._everybody] if now < self._until else always

    def next_switch(self, now: float) -> float:
        return self._until if self._everybody and now < self._until else NEVER

    def exchange(self, deal: Deal | None, now: float, dealt: float) -> Seen:
        """Take a new deal, if there is one; returns what was seen since the last call. Its `parts` may change. `dealt`
        is when main sent the deal: it expires relative to that instant, even if this process was frozen since."""
        had = self._turn if now < self._until else None
        if deal is not None:
            self._take_turn(deal.turn, had)
            self._until = dealt + limits.EXPLORE_TICKET_LIFE
        seen = Seen() if self._entry is None else self._entry.exchange(deal, now, dealt)
        proxies = () if self._obeying is None else (self._obeying.report(),)
        injected = tuple(filter(None, map(Tally.take, self._tallies.values())))
        return structs.replace(seen, proxies=proxies, injected=injected, turn=had)

    def _take_turn(self, turn: int | None, had: int | None) -> None:
        candidates = () if self._exploration.look_only else self._exploration.candidates
        if turn is None or turn >= len(candidates) or not candidates[turn].everybody:
            self._turn, self._everybody = None, []
        elif turn != had:
            here = for_everybody(candidates[turn], self.seed + turn) if turn in self._tallies else []
            self._turn, self._everybody = turn, [self._part(fault, self._tallies[turn]) for fault in here]

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        return None
