"""Which requests of the entry take part: never more than the document allows, whatever a deal says."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from raftchaos import limits
from raftchaos.core.tickets import ANY, Hand, Ticket, families
from raftchaos.proxy.chance import Numbers
from raftchaos.proxy.ledger import Ledger

_SAVED: Final = 2  # participants that a time without any may leave over for later
_KNOWN: Final = 1_000  # endpoints that are remembered; then the one without a hand for longest is forgotten
_SLACK: Final = 1e-9  # twenty times 0.05 is to be 1


class _Endpoint:
    """How far an endpoint is on its way to its next participant; it outlasts deals, as rare ones need many."""

    __slots__ = ("counter", "due", "needs", "place", "share", "tickets")

    def __init__(self) -> None:
        self.share = 0.0
        self.tickets: Sequence[Ticket] = ()
        self.counter = ""
        """The key under which the ledger has how many of them are gone, in all processes."""
        self.due = 0.0
        """Participants that its requests have earned, and that it has not had."""
        self.needs = 0.0
        """How many of them make the next one come; 0: not drawn yet."""
        self.place = 0.0
        """Its place in the line for the share of all requests; 0: it is not in it."""


class Choosing:
    """Each request earns its endpoint a share of a participant, and all endpoints together another. A request takes
    part if both have earned a whole one. Endpoints wait in line for the second, or a busy one would take all."""

    def __init__(self, customers_share: float, seed: int, ledger: Ledger) -> None:
        self._ledger = ledger
        self._share = customers_share
        self._most = max(customers_share, limits.EXPLORE_ENDPOINT_SHARE)
        self._chance: Callable[[], float] = Numbers(seed, "participants").next
        self._known: dict[str, _Endpoint] = {}
        self._dealt: dict[str, _Endpoint] = {}
        self._families = False
        self._requests = 0
        self._promised = 0.0

    def replace(self, hands: Sequence[Hand], dealt: float) -> list[int]:
        """These are the tickets from now on; returns the numbers of those that nobody had, unless another process has.
        `dealt` tells this deal from all others, and is the same in all processes."""
        unused = [
            one.number for endpoint in self._dealt.values() for one in self._take(endpoint, len(endpoint.tickets))
        ]
        self._dealt, self._families = {}, any(ANY in hand.endpoint for hand in hands)
        for hand in hands:
            endpoint = self._known.pop(hand.endpoint, None) or _Endpoint()
            self._dealt[hand.endpoint] = self._known[hand.endpoint] = endpoint
            endpoint.share, endpoint.counter = min(hand.share, self._most), f"{dealt} {hand.endpoint}"
            endpoint.tickets = (*endpoint.tickets, *hand.tickets)
        while len(self._known) > _KNOWN:
            del self._known[next(iter(self._known))]
        return unused

    def _take(self, endpoint: _Endpoint, count: int) -> Sequence[Ticket]:
        """Its next tickets, as far as there are any."""
        with self._ledger.lock:
            counter = self._ledger.of(endpoint.counter, 0)
            gone, counter[0] = int(counter[0]), counter[0] + count
        tickets = endpoint.tickets
        if gone + count >= len(tickets):
            endpoint.tickets = ()
        return tickets[gone : gone + count]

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
        if earned < endpoint.place or not (taken := self._take(endpoint, 1)):
            return None
        endpoint.due -= 1
        endpoint.needs = endpoint.place = 0.0
        return taken[0]
