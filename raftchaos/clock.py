"""The two clocks of a peer, injected everywhere so that a simulation can replace both, and pauses between tries.

Durations and leases use CLOCK_BOOTTIME: it never steps and counts the time that the machine was suspended.
Schedules and deadlines use the time that the leader puts into its commands: `core/log_clock.py`.
"""

from __future__ import annotations

import time
from functools import partial
from typing import Protocol


class Clock(Protocol):
    """What every part that measures time is given."""

    def boot(self) -> float:
        """Seconds since this machine started, suspends included. Comparable only on the same machine."""

    def wall(self) -> float:
        """Seconds since 1970-01-01 UTC. May step."""


class SystemClock:
    """The clocks of this machine."""

    boot = staticmethod(partial(time.clock_gettime, time.CLOCK_BOOTTIME))  # without a frame: asked for each read
    wall = staticmethod(time.time)


class Backoff:
    """The pauses between tries of something that fails: each twice as long as the one before, up to a limit.

    It only counts seconds. The caller waits, on a loop, in a `select` or on virtual time.
    """

    def __init__(self, first: float, longest: float) -> None:
        self._first = self._next = min(first, longest)
        self._longest = longest

    def next(self) -> float:
        """Seconds to wait after one more failure."""
        pause, self._next = self._next, min(2 * self._next, self._longest)
        return pause

    def reset(self) -> None:
        """Begin with the first pause again."""
        self._next = self._first
