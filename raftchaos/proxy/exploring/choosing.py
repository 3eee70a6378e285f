"""`ParticipantSelector` chooses the requests that get a token. It enforces the document's limits, whatever an
assignment asks for.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from raftchaos import limits
from raftchaos.core.tickets import ANY, Hand, Ticket, families
from raftchaos.proxy.chance import Numbers

_MAX_BURST: Final = 2
"""The number of participants that can be saved up during a time without any."""
_MAX_REMEMBERED_ENDPOINTS: Final = 1_000
"""Beyond this number, the endpoint that has had no assignment for the longest time is forgotten."""
_EPSILON: Final = 1e-9
"""The tolerance for rounding errors: twenty times 0.05 must count as 1."""


class _Endpoint:
    """An endpoint's credit toward its next participant. It outlasts assignments, since a rare endpoint needs many."""

    __slots__ = ("due", "needs", "place", "share", "tickets")

    def __init__(self) -> None:
        self.share = 0.0
        self.tickets: deque[Ticket] = deque()
        self.due = 0.0
        """The participants that the endpoint's requests have earned and that it has not had yet."""
        self.needs = 0.0
        """The randomized credit at which the next participant is due, or 0 if it has not been chosen yet."""
        self.place = 0.0
        """The total credit at which the endpoint is next in line, or 0 if it is not waiting."""


class Choosing:
    """A two-level token bucket that selects the participants among the entry's requests.

    Each request earns credit for its endpoint, and for all endpoints together. A request takes part when both levels
    have earned a whole participant. Endpoints queue for the shared credit, so that a busy one cannot take all of it.
    """

    def __init__(self, customers_share: float, seed: int) -> None:
        self._share = customers_share
        self._most = max(customers_share, limits.EXPLORE_ENDPOINT_SHARE)
        self._chance: Callable[[], float] = Numbers(seed, "participants").next
        self._known: dict[str, _Endpoint] = {}
        self._dealt: dict[str, _Endpoint] = {}
        self._families = False
        self._requests = 0
        self._promised = 0.0

    def replace(self, assignments: Sequence[Hand]) -> list[int]:
        """Replace all trial tokens, and return the numbers of the old ones that were not used."""
        unused: list[int] = []
        for previous in self._dealt.values():
            unused += (token.number for token in previous.tickets)
            previous.tickets.clear()
        self._dealt = {}
        self._families = any(ANY in assignment.endpoint for assignment in assignments)
        for assignment in assignments:
            bucket = self._known.pop(assignment.endpoint, None) or _Endpoint()
            self._dealt[assignment.endpoint] = self._known[assignment.endpoint] = bucket
            bucket.share = min(assignment.share, self._most)
            bucket.tickets.extend(assignment.tickets)
        while len(self._known) > _MAX_REMEMBERED_ENDPOINTS:
            del self._known[next(iter(self._known))]
        return unused

    def ticket(self, name: str) -> Ticket | None:
        """Count a request to the named endpoint, and return its trial token if it takes part."""
        self._requests += 1
        bucket = self._dealt.get(name)
        if bucket is None and self._families:
            bucket = next(filter(None, map(self._dealt.get, families(name))), None)
        if bucket is None or not bucket.tickets:
            return None
        bucket.due = credit = min(bucket.due + bucket.share, 2.0)
        if credit + _EPSILON < 1:
            return None
        total_credit = self._requests * self._share + _EPSILON
        if not bucket.place:
            # Without jitter, every twentieth request might always be the same step of a cycle that clients repeat.
            bucket.needs = bucket.needs or 1 + (1 - bucket.share) * self._chance()
            if credit + _EPSILON < bucket.needs:
                return None
            bucket.place = self._promised = max(self._promised, total_credit - _MAX_BURST) + 1
        if total_credit < bucket.place:
            return None
        bucket.due -= 1
        bucket.needs = bucket.place = 0.0
        return bucket.tickets.popleft()
