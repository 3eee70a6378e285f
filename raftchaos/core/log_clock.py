"""The time in the log, by which the leader also plans: a wall clock that does not jump while tasks run."""

from __future__ import annotations

from typing import Final

from raftchaos.clock import Clock
from raftchaos.core.machine import ReplicatedState

STEP: Final = 1.0  # seconds: if the wall clock is further off than this, somebody has set it


class LogClock:
    """A clock whose `wall` follows CLOCK_BOOTTIME if somebody sets the wall clock during a task.

    Deadlines, delays and the time to ask for a run are compared with stamps in the log. If the wall clock were hours
    ahead for some seconds, every task would miss its deadline. So every peer knows the leader's time, and continues
    from it if it leads next, or from the newest stamp in the log if that is later. Once no task is left, the wall clock
    counts again.
    """

    def __init__(self, clock: Clock, machine: ReplicatedState) -> None:
        self._machine = machine
        self._wall = clock.wall
        self.boot = clock.boot
        self._expected: float | None = None
        """The wall clock in the log minus the boot clock here."""

    def wall(self) -> float:
        """Seconds since 1970-01-01 UTC, as the leader stamps them."""
        now = self._wall()
        boot = self.boot()
        if self._machine.state.tasks:
            if self._expected is not None and abs(now - boot - self._expected) > STEP:
                now = boot + self._expected
            now = max(now, (self._machine.wall_ms + 0.5) / 1000)  # half: else rounding could give the stamp before it
        self._expected = now - boot
        return now

    def follow(self, wall_ms: int) -> None:
        """Take over the leader's `wall`."""
        self._expected = wall_ms / 1000 - self.boot()
