"""The `explore` fault, with which a proxy takes part in a search for weak spots.

Depending on the proxy, it runs the entry, which attaches trial tokens to requests, or the injector, which applies the
faults that tokens name, or both. It also activates the *global fault*, which affects all traffic, while an unexpired
assignment from the leader names one.
"""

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

_NOTED: Final = limits.CONTROL_FRAME // 16
"""The limit for all proxies together. A trial number takes at most 9 bytes."""

F = TypeVar("F", bound=Fault)


class Explore(Fault):
    """A composite fault whose parts do the work and count into its effect. Its only parameter is `exploration`."""

    type: ClassVar[str] = "explore"

    def __init__(self, parameters: ExploreParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._exploration = parameters.explored()
        self._entry: Entry | None = None
        self._obeying: Obeying | None = None
        self._tallies: dict[int, Tally] = {}  # These are the candidates of this proxy, by index.
        self._turn: int | None = None
        self._until = 0.0  # The global fault expires at this time.
        self._everybody: list[Fault] = []  # This is empty unless the global fault belongs to this proxy.

    def place(self, proxy: ProxySpec) -> None:
        exploration = self._exploration
        name = proxy.name if proxy.cluster is None else proxy.cluster.name
        codec = Member(exploration.header, self.seed)
        if name == exploration.entry:
            self._entry = self._part(Entry(exploration, codec, self.seed))
        local = {index: candidate for index, candidate in enumerate(exploration.candidates) if candidate.proxy == name}
        if not local:
            return
        for candidate in local.values():
            if candidate.everybody:
                # Build the faults once now, so that an invalid candidate is rejected before it is activated.
                for_everybody(candidate, self.seed)
        self._tallies = {index: Tally(index, self.effect) for index in local}
        faults = {
            index: per_request(candidate, self.seed + index, self._tallies[index])
            for index, candidate in local.items()
            if not (candidate.everybody or exploration.look_only)
        }
        is_third_party = proxy.upstream.startswith("https://") and self._entry is None
        max_trials = _NOTED // len({candidate.proxy for candidate in exploration.candidates})
        self._obeying = self._part(Obeying(name, faults, codec, strip_tokens=is_third_party, max_trials=max_trials))
        for request_faults in faults.values():
            for fault in filter(None, (request_faults.http, request_faults.grpc)):
                self._part(fault, request_faults.tally)

    def _part(self, fault: F, effect: Tally | None = None) -> F:
        """Make a fault count into `effect`, or else into this fault's effect, and return it."""
        fault.effect = effect or self.effect
        return fault

    def parts(self, now: float) -> Sequence[Fault]:
        permanent = [part for part in (self._entry, self._obeying) if part is not None]
        return [*permanent, *self._everybody] if now < self._until else permanent

    def next_switch(self, now: float) -> float:
        return self._until if self._everybody and now < self._until else NEVER

    def exchange(self, assignment: Deal | None, now: float, sent_at: float) -> Seen:
        """Apply a new assignment, if any, and return the report since the last call. This may change `parts`.

        Args:
            assignment: The leader's new assignment, or None to keep the current one.
            now: The current time.
            sent_at: When the main process sent the assignment. Its lifetime counts from then, even if this process has
                been frozen in between.
        """
        previous_fault = self._turn if now < self._until else None
        if assignment is not None:
            self._take_turn(assignment.turn, previous_fault)
            self._until = sent_at + limits.EXPLORE_TICKET_LIFE
        report = Seen() if self._entry is None else self._entry.exchange(assignment, now, sent_at)
        proxies = () if self._obeying is None else (self._obeying.report(),)
        injected = tuple(filter(None, map(Tally.take, self._tallies.values())))
        return structs.replace(report, proxies=proxies, injected=injected, turn=previous_fault)

    def _take_turn(self, index: int | None, previous_index: int | None) -> None:
        candidates = () if self._exploration.look_only else self._exploration.candidates
        if index is None or index >= len(candidates) or not candidates[index].everybody:
            self._turn = None
            self._everybody = []
        elif index != previous_index:
            faults = for_everybody(candidates[index], self.seed + index) if index in self._tallies else []
            self._turn = index
            self._everybody = [self._part(fault, self._tallies[index]) for fault in faults]

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        return None
