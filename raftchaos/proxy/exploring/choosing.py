"""Which requests of the entry take part: never more than the document allows, whatever a deal says."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from raftchaos import limits
from raftchaos.core.tickets import ANY, Hand, Ticket, families
from raftchaos.proxy.chance import Numbers

_SAVED: Final = 2  # participants that a time without any may leave over for later
_KNOWN: Final = 1_000  # endpoints that are remembered; then the one without a hand for longest is forgotten
_SLACK: Final = 1e-9  # twenty times 0.05 is to be 1


class _Endpoint:
    """How far an endpoint is on its way to its next participant; it outlasts deals, as rare ones need many."""

    __slots__ = ("due", "needs", "place", "share", "tickets")

    def __init__(self) -> None:
        self.share = 0.0
        self.tickets: deque[Ticket] = deque()
        self.due = 0.0
        """Participants that its requests have earned, and that it has not had."""
        self.needs = 0.0
        """How many of them make the next one come; 0: not drawn yet."""
        self.place = 0.0
        """Its place in the line for the share of all requests; 0: it is not in it."""


class Choosing:
    """Each request earns its endpoint a share of a participant, and all endpoints together another. A request takes
    part if both have earned a whole one. Endpoints wait in line for the second, or a busy one would take all."""

    def __init__(self, customers_share: float, seed: int) -> None:
        self._share = customers_share
        self._most = max(customers_share, limits.EXPLORE_ENDPOINT_SHARE)
        self._chance: Callable[[], float] = Numbers(seed, "participants").next
        self._known: dict[str, _Endpoint] = {}
        self._dealt: dict[str, _Endpoint] = {}
        self._families = False
        self._requests = 0
        self._promised = 0.0

    def replace(self, hands: Sequence[Hand]) -> list[int]:
        """Replace all tickets with those of `hands`, and return the numbers of the old ones that were not used."""
        unused: list[int] = []
        for previous in self._dealt.values():
            unused += (ticket.number for ticket in previous.tickets)
            previous.tickets.clear()
        self._dealt, self._families = {}, any(ANY in hand.endpoint for hand in hands)
        for hand in hands:
            endpoint = self._known.pop(hand.endpoint, None) or _Endpoint()
            self._dealt[hand.endpoint] = self._known[hand.endpoint] = endpoint
            endpoint.share = min(hand.share, self._most)
            endpoint.tickets.extend(hand.tickets)
        while len(self._known) > _KNOWN:
            del self._known[next(iter(self._known))]
        return unused

    def ticket(self, name: str) -> Ticket | None:
        """A request of this endpoint has come; its ticket, if it takes part."""
        self._requests += 1
        endpoint = self._dealt.get(name)
        if endpoint is None and self._families:
            endpoint = next(filter(None, map(self._dealt.get, families(name))), None)
        if endpoint is None or not endpoint.tickets:
            return None
        endpoint.due = due = min(endpoint.due + endpoint.share, 2.0)
        if due + _SLACK < 1:
            return None
        earned = self._requests * self._share + _SLACK
        if not endpoint.place:
            # every twentieth request might always be the same one of a round that clients make
            endpoint.needs = endpoint.needs or 1 + (1 - endpoint.share) * self._chance()
            if due + _SLACK < endpoint.needs:
                return None
            endpoint.place = self._promised = max(self._promised, earned - _SAVED) + 1
        if earned < endpoint.place:
            return None
        endpoint.due -= 1
        endpoint.needs = endpoint.place = 0.0
        return endpoint.tickets.popleft()
