"""Log time: a wall clock that does not jump while tasks run.

The leader uses log time for the timestamps in the Raft log, and for planning.

Every pong passes log time to the peer that may lead next. After a change of leader, it therefore stands still for no
longer than a pong took. Without a task or a suite run, the leader uses its wall clock, so a clock that was a day ahead
and was corrected delays nothing.

One limit remains: after the whole cluster restarts, a wall clock that is ahead ends tasks early.
"""

from typing import Final

from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.system.clock import Clock

MAX_DRIFT_SECONDS: Final = 1.0
"""The largest tolerated difference between the system clock and the time predicted from the boot clock.

A larger difference is taken to mean that the system clock was adjusted.
"""


class LogClock:
    """A wall clock that advances with the boot clock (CLOCK_BOOTTIME) if the system clock is adjusted during a task.

    Deadlines, delays and timeouts are compared with timestamps in the log. If the system clock jumped hours ahead for a
    few seconds, every task would miss its deadline. Log time ignores such jumps.

    Every peer tracks the leader's log time, so that a change of leader causes no jump either. A new leader continues
    from the tracked time, or from the newest timestamp in the log if that is later. Once all tasks have finished, the
    system clock is used again.
    """

    def __init__(self, clock: Clock, machine: ReplicatedState) -> None:
        self._machine = machine
        self._system_wall = clock.wall
        self.boot = clock.boot
        self._boot_offset: float | None = None
        """Log time minus this machine's boot clock, in seconds."""

    def wall(self) -> float:
        """Return log time in seconds since the Unix epoch."""
        now = self._system_wall()
        boot_seconds = self.boot()
        if self._machine.state.has_unfinished_work:
            if self._boot_offset is not None and abs(now - boot_seconds - self._boot_offset) > MAX_DRIFT_SECONDS:
                now = boot_seconds + self._boot_offset
            # Never return a time earlier than the newest timestamp in the log. The extra half millisecond guards
            # against rounding errors when the result is converted back to milliseconds.
            now = max(now, (self._machine.wall_ms + 0.5) / 1000)
        self._boot_offset = now - boot_seconds
        return now

    def sync_to_leader(self, wall_ms: int) -> None:
        """Adopt the leader's log time."""
        self._boot_offset = wall_ms / 1000 - self.boot()
