"""`ParticipantSelector` chooses the requests that get a token. It enforces the document's limits, whatever an
assignment asks for.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from raftchaos import limits
from raftchaos.core.tickets import WILDCARD, EndpointAssignment, TrialToken, endpoint_families
from raftchaos.proxy.chance import RandomSequence

_MAX_BURST: Final = 2
"""The number of participants that can be saved up during a time without any."""
_MAX_REMEMBERED_ENDPOINTS: Final = 1_000
"""Beyond this number, the endpoint that has had no assignment for the longest time is forgotten."""
_EPSILON: Final = 1e-9
"""The tolerance for rounding errors: twenty times 0.05 must count as 1."""


class _EndpointBucket:
    """An endpoint's credit toward its next participant. It outlasts assignments, since a rare endpoint needs many."""

    __slots__ = ("credit", "queue_position", "required_credit", "share", "tokens")

    def __init__(self) -> None:
        self.share = 0.0
        self.tokens: deque[TrialToken] = deque()
        self.credit = 0.0
        """The participants that the endpoint's requests have earned and that it has not had yet."""
        self.required_credit = 0.0
        """The randomized credit at which the next participant is due, or 0 if it has not been chosen yet."""
        self.queue_position = 0.0
        """The total credit at which the endpoint is next in line, or 0 if it is not waiting."""


class ParticipantSelector:
    """A two-level token bucket that selects the participants among the entry's requests.

    Each request earns credit for its endpoint, and for all endpoints together. A request takes part when both levels
    have earned a whole participant. Endpoints queue for the shared credit, so that a busy one cannot take all of it.
    """

    def __init__(self, customers_share: float, seed: int) -> None:
        self._total_share = customers_share
        self._max_endpoint_share = max(customers_share, limits.MAX_ENDPOINT_SHARE)
        self._random: Callable[[], float] = RandomSequence(seed, "participants").next
        self._buckets: dict[str, _EndpointBucket] = {}
        self._assigned: dict[str, _EndpointBucket] = {}
        self._has_wildcards = False
        self._requests = 0
        self._last_queue_position = 0.0

    def replace(self, assignments: Sequence[EndpointAssignment]) -> list[int]:
        """Replace all trial tokens, and return the numbers of the old ones that were not used."""
        unused: list[int] = []
        for previous in self._assigned.values():
            unused += (token.number for token in previous.tokens)
            previous.tokens.clear()
        self._assigned = {}
        self._has_wildcards = any(WILDCARD in assignment.endpoint for assignment in assignments)
        for assignment in assignments:
            bucket = self._buckets.pop(assignment.endpoint, None) or _EndpointBucket()
            self._assigned[assignment.endpoint] = self._buckets[assignment.endpoint] = bucket
            bucket.share = min(assignment.share, self._max_endpoint_share)
            bucket.tokens.extend(assignment.tokens)
        while len(self._buckets) > _MAX_REMEMBERED_ENDPOINTS:
            del self._buckets[next(iter(self._buckets))]
        return unused

    def select(self, name: str) -> TrialToken | None:
        """Count a request to the named endpoint, and return its trial token if it takes part."""
        self._requests += 1
        bucket = self._assigned.get(name)
        if bucket is None and self._has_wildcards:
            bucket = next(filter(None, map(self._assigned.get, endpoint_families(name))), None)
        if bucket is None or not bucket.tokens:
            return None
        bucket.credit = credit = min(bucket.credit + bucket.share, 2.0)
        if credit + _EPSILON < 1:
            return None
        total_credit = self._requests * self._total_share + _EPSILON
        if not bucket.queue_position:
            # Without jitter, every twentieth request might always be the same step of a cycle that clients repeat.
            bucket.required_credit = bucket.required_credit or 1 + (1 - bucket.share) * self._random()
            if credit + _EPSILON < bucket.required_credit:
                return None
            bucket.queue_position = self._last_queue_position = (
                max(self._last_queue_position, total_credit - _MAX_BURST) + 1
            )
        if total_credit < bucket.queue_position:
            return None
        bucket.credit -= 1
        bucket.required_credit = bucket.queue_position = 0.0
        return bucket.tokens.popleft()
