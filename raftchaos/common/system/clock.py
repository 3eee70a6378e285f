"""The clocks of a peer, and exponential backoff.

Components receive a `Clock` as an argument, so that a simulation can replace it. Durations and timeouts use
CLOCK_BOOTTIME, which never jumps and keeps counting while the machine is suspended. The schedules and deadlines of
experiments instead use the time that the Raft leader writes into the log; see `raftchaos.node.log_clock`.
"""

import time
from functools import partial
from typing import Protocol

from raftchaos.common.system import portability


class Clock(Protocol):
    """A monotonic clock and a wall clock."""

    def boot(self) -> float:
        """Return the seconds since boot, including time spent suspended. Values are comparable only on one machine."""

    def wall(self) -> float:
        """Return the seconds since the Unix epoch. This clock may jump."""


class SystemClock:
    """The real clocks of this machine."""

    # `partial` avoids a Python stack frame, which matters because the clock is called for every socket read.
    boot = staticmethod(partial(time.clock_gettime, portability.BOOT_CLOCK))
    wall = staticmethod(time.time)


class Backoff:
    """Exponential backoff: each delay is twice the previous one, up to a limit.

    This class only computes delays. The caller does the waiting, on an event loop, in `select` or in virtual time.
    """

    def __init__(self, initial_delay: float, max_delay: float) -> None:
        self._initial_delay = self._next_delay = min(initial_delay, max_delay)
        self._max_delay = max_delay

    def next(self) -> float:
        """Return the seconds to wait after another failure."""
        delay = self._next_delay
        self._next_delay = min(2 * self._next_delay, self._max_delay)
        return delay

    def reset(self) -> None:
        """Start again from the initial delay."""
        self._next_delay = self._initial_delay
