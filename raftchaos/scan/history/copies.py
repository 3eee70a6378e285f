"""The records of the trials in which the scan sends the same request more than once. Each send is a *copy*."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from http import HTTPStatus
from typing import Final

from raftchaos.scan.model.outcomes import Outcome

_BUSY_STATUSES: Final = (HTTPStatus.CONFLICT, HTTPStatus.LOCKED, HTTPStatus.TOO_EARLY, HTTPStatus.TOO_MANY_REQUESTS)


class SecondCopy(Enum):
    """The state of the second copy of a race at the time when the first one was released."""

    ENDED = auto()
    WAITING = auto()
    """It had made calls and then stopped, as at a lock that the first copy held."""
    NOT_STARTED = auto()
    """It had made no call, as in a service that handles one request at a time."""


@dataclass(frozen=True)
class Hold:
    """The end of the time for which the first copy was kept from making a call."""

    released_at: float
    second_copy: SecondCopy | None = None


def is_accepted(outcome: Outcome) -> bool:
    """Return whether a response gives its client no reason to send the request again."""
    return outcome.is_good or outcome.status == HTTPStatus.ACCEPTED


def is_server_error(outcome: Outcome) -> bool:
    """Return whether a request got a status of the class 5xx, or none at all."""
    return outcome.status is None or outcome.status >= HTTPStatus.INTERNAL_SERVER_ERROR


def is_temporary_failure(outcome: Outcome) -> bool:
    """Return whether a client may expect another result if it waits, and then tries again."""
    return is_server_error(outcome) or outcome.status in _BUSY_STATUSES
