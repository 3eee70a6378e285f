"""Waiting for the rate limit of the scanned service, after it has refused a request with status 429 (RFC 6585).

A scan sends far more requests than a user does, so such a refusal says nothing about the service. But one that never
ends may be damage, such as a leaked slot. The wait is therefore given up after a while, unless a restart cannot help.
"""

import asyncio
import math
from collections.abc import Callable
from typing import Final

from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.results.progress import RateLimitReached, ScanEvent

_MIN_PAUSE_SECONDS: Final = 1.0
_MAX_BACKOFF_SECONDS: Final = 10.0
_MAX_REFUSAL_SECONDS: Final = 75.0
"""The time after which a refusal counts as lasting. It exceeds the common rate-limit window of one minute."""


class RateLimit:
    """Waits when the service refuses a request with status 429, and adds up the time of those waits.

    Args:
        budget_seconds: The time limit of the scan. A longer wait is of no use.
    """

    def __init__(
        self, budget_seconds: float = math.inf, on_event: Callable[[ScanEvent], None] = lambda event: None
    ) -> None:
        self._budget_seconds = budget_seconds
        self._on_event = on_event
        self._refused_since: dict[str, float] = {}
        self.is_only_remedy = False
        """Whether a restart cannot help, so that only the scan's time limit ends a wait."""
        self.waited_seconds = 0.0
        """The time during which any send has waited."""
        self._waited_until = -math.inf

    def clock(self) -> float:
        """Return the time on a clock that leaves out the waits."""
        return asyncio.get_running_loop().time() - self.waited_seconds

    async def wait(self, request: str, outcome: Outcome) -> bool:
        """Wait if a send that met no fault was refused, and return whether to send it again.

        The pause is that of `Retry-After`, or else doubles with each refusal in a row.
        """
        if not (outcome.is_rate_limited and outcome.kind is OutcomeKind.BAD_STATUS):
            self._refused_since.pop(request, None)
            return False
        refused_at = asyncio.get_running_loop().time()
        refused_seconds = refused_at - self._refused_since.setdefault(request, refused_at)
        seconds = max(outcome.retry_after_seconds or min(refused_seconds, _MAX_BACKOFF_SECONDS), _MIN_PAUSE_SECONDS)
        is_lasting = refused_seconds >= _MAX_REFUSAL_SECONDS and not self.is_only_remedy
        if is_lasting or refused_seconds + seconds > self._budget_seconds:
            return False
        self._on_event(RateLimitReached(request, seconds))
        await asyncio.sleep(seconds)
        self.waited_seconds += max(0.0, refused_at + seconds - max(refused_at, self._waited_until))
        self._waited_until = max(self._waited_until, refused_at + seconds)
        return True
