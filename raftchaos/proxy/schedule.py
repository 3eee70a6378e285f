"""`PulseSchedule` computes the times at which a pulse switches."""

from __future__ import annotations

from dataclasses import dataclass

from raftchaos.model.parameters import Pulse


@dataclass(frozen=True, slots=True)
class Schedule:
    """A cycle of `active` seconds on and `dormant` seconds off, from `starts_at` (CLOCK_BOOTTIME seconds)."""

    first: float
    active: float
    dormant: float

    def on(self, now: float) -> bool:
        """Return whether the pulse is on at this time. The moment of a switch belongs to the new state."""
        return now >= self.first and self._round(now)[1] < self.active

    def next_switch(self, now: float) -> float:
        """Return the time of the next switch, which is always later than `now`."""
        if now < self.first:
            return self.first
        cycle_start, elapsed = self._round(now)
        if elapsed < self.active:
            return max(cycle_start + self.active, now + _LEAST)
        return max(cycle_start + self.active + self.dormant, now + _LEAST)

    def _round(self, now: float) -> tuple[float, float]:
        """Return the start of the current cycle, and the seconds that have elapsed since."""
        period = self.active + self.dormant
        elapsed = (now - self.first) % period
        return now - elapsed, elapsed


_LEAST = 0.001  # This keeps rounding errors from making a timer fire repeatedly.


def schedule_of(pulse: Pulse | None, injected_at: float) -> Schedule | None:
    """Return the schedule of a fault that was injected at `injected_at`, or None if it has no pulse."""
    if pulse is None:
        return None
    return Schedule(injected_at + pulse.initial_delay_seconds, pulse.active_seconds, pulse.dormant_seconds)
