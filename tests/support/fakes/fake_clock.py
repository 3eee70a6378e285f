"""A clock that tests set."""

from __future__ import annotations


class SteppedClock:
    """Wall clock and boot clock show `now`."""

    def __init__(self, now: float = 1000.0) -> None:
        self.now = now

    def boot(self) -> float:
        return self.now

    def wall(self) -> float:
        return self.now
