"""The records of the trials that compare a service after a fault with the same service before it."""

from __future__ import annotations

from dataclasses import dataclass

from raftchaos.scan.model.outcomes import Outcome


@dataclass(frozen=True)
class ChangedResponse:
    """A request that no longer gets the response that it got before a fault."""

    request: str
    outcome: Outcome
    changed_values: int


@dataclass(frozen=True)
class SkippedWork:
    """A send that succeeded, but with another status than usual and without some of its usual calls."""

    outcome: Outcome
    missing_calls: tuple[tuple[str, str], ...]
    """The dependency and the name of each."""
    lock_dependency: str | None = None
    """The dependency at which it made only some of its writes to one place, as if it could not take a lock there."""


@dataclass(frozen=True)
class IdleAftermath:
    """The differences that remained when the scan stopped waiting after a fault of the idle service."""

    lost_subscriptions: tuple[str, ...] = ()
    stopped_calls: tuple[str, ...] = ()
    changed_responses: tuple[ChangedResponse, ...] = ()

    @property
    def is_as_before(self) -> bool:
        return self == IdleAftermath()


@dataclass(frozen=True)
class RepeatedFailures:
    """The totals of a trial in which a call fails many times."""

    failed_calls: int
    added_connections: int
    """How many more connections to the dependency were open afterwards."""
    is_exhaustive: bool
    """Whether the call failed as often as planned, or until the service stopped making it."""
