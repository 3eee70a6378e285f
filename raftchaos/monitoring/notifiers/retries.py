"""Decides when a notice is sent again to a receiver, and when it is abandoned.

- A receiver that asks for a pause gets no request until that is over.
- A notice that the receiver *rejects*, with a status that a repetition will not change, gets two more attempts.
- The notices with other failures share one exponential backoff, so a receiver that is down gets one retry a minute.

Only a pause delays a notice that has not been tried. Times are in seconds on the boot clock.
"""

import math
from collections.abc import Set
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final

from raftchaos.common.system.clock import Backoff
from raftchaos.monitoring.notifiers.notifier import DeliveryError

NOTICE_RETRY_DELAY: Final = 1.0
"""The first delay before a notice is sent again. It doubles after each failed attempt."""
_MAX_RETRY_DELAY_SECONDS: Final = 60.0
MAX_PAUSE_SECONDS: Final = 900.0
"""The longest `Retry-After` that is obeyed. A date from a wrong clock must not silence a receiver for good."""
REJECTION_DELAYS_SECONDS: Final = (60.0, 900.0)
"""The delays before the further attempts of a rejected notice.

The first outlasts a deployment of the receiver, and the second lets the alert about pending notifications fire.
"""
MAX_AGE_SECONDS: Final = 24 * 3600.0
"""An older notice is abandoned at its next failure, whatever the cause is."""


@dataclass(slots=True)
class _Failures:
    """The failed attempts of one notice."""

    rejection_count: int = 0
    retry_at: float | None = None
    """The time of the next attempt after a rejection, or None if the shared backoff applies."""


class RetrySchedule:
    """The times of the next attempts for one receiver. Notices are given by their IDs."""

    def __init__(self) -> None:
        self._failures: dict[str, _Failures] = {}
        self._backoff = Backoff(NOTICE_RETRY_DELAY, _MAX_RETRY_DELAY_SECONDS)
        self._backoff_until = -math.inf
        self._paused_until = -math.inf

    def due_at(self, notice: str) -> float:
        """Return the earliest time at which a notice may be sent."""
        failures = self._failures.get(notice)
        if failures is None:
            return self._paused_until
        return max(self._paused_until, self._backoff_until if failures.retry_at is None else failures.retry_at)

    def record_success(self) -> None:
        """End the backoff, since the receiver works."""
        self._backoff.reset()
        self._backoff_until = -math.inf

    def record_failure(self, notice: str, error: DeliveryError, *, age_seconds: float, now: float) -> bool:
        """Schedule the next attempt of a notice, and return False if there is to be none."""
        failures = self._failures.setdefault(notice, _Failures())
        if error.retry_after_seconds is not None:
            self._paused_until = now + min(error.retry_after_seconds, MAX_PAUSE_SECONDS)
        if error.is_rejection:
            if failures.rejection_count == len(REJECTION_DELAYS_SECONDS):
                return False
            failures.retry_at = now + REJECTION_DELAYS_SECONDS[failures.rejection_count]
            failures.rejection_count += 1
        else:
            failures.retry_at = None
            self._backoff_until = now + self._backoff.next()
            if error.status == HTTPStatus.TOO_MANY_REQUESTS and error.retry_after_seconds is None:
                self._paused_until = self._backoff_until
        return age_seconds < MAX_AGE_SECONDS

    def keep_only(self, notices: Set[str]) -> None:
        """Forget the notices that are no longer pending."""
        self._failures = {notice: failures for notice, failures in self._failures.items() if notice in notices}
