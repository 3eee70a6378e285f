"""The interface through which the components of a peer read its lease."""

from typing import Protocol


class Lease(Protocol):
    """A read-only view of this peer's lease."""

    @property
    def end(self) -> float:
        """The expiry time, in seconds on `Clock.boot()`. It can be in the past, and is 0.0 before the first lease."""
        ...

    @property
    def confirmed_at(self) -> float:
        """When the latest answered ping was sent, in seconds on `Clock.boot()`, or 0.0 if none has been answered."""
        ...

    @property
    def epoch(self) -> int:
        """The lease's sequence number, or 0 before the first lease.

        An expired lease is never extended. It is replaced by a lease with a new epoch.
        """
        ...

    def age(self, now: float) -> float | None:
        """Return the seconds since the ping that last renewed the lease, or None if there was none since a rest."""
        ...

    def is_valid(self, now: float) -> bool:
        """Return whether a fault may be injected at `now`, a reading of `Clock.boot()`."""
        ...
