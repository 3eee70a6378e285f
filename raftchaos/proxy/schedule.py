"""`PulseSchedule` computes the times at which a pulse switches."""

from __future__ import annotations

from dataclasses import dataclass

from raftchaos.model.parameters import Pulse


@dataclass(frozen=True, slots=True)
class PulseSchedule:
    """A cycle of `active` seconds on and `dormant` seconds off, from `starts_at` (CLOCK_BOOTTIME seconds)."""

    starts_at: float
    active: float
    dormant: float

    def is_on(self, now: float) -> bool:
        """Return whether the pulse is on at this time. The moment of a switch belongs to the new state."""
        return now >= self.starts_at and self._current_cycle(now)[1] < self.active

    def next_switch_at(self, now: float) -> float:
        """Return the time of the next switch, which is always later than `now`."""
        if now < self.starts_at:
            return self.starts_at
        cycle_start, elapsed = self._current_cycle(now)
        if elapsed < self.active:
            return max(cycle_start + self.active, now + _MIN_SWITCH_DELAY_SECONDS)
        return max(cycle_start + self.active + self.dormant, now + _MIN_SWITCH_DELAY_SECONDS)

    def _current_cycle(self, now: float) -> tuple[float, float]:
        """Return the start of the current cycle, and the seconds that have elapsed since."""
        period = self.active + self.dormant
        elapsed = (now - self.starts_at) % period
        return now - elapsed, elapsed


_MIN_SWITCH_DELAY_SECONDS = 0.001  # This keeps rounding errors from making a timer fire repeatedly.


def pulse_schedule(pulse: Pulse | None, injected_at: float) -> PulseSchedule | None:
    """Return the schedule of a fault that was injected at `injected_at`, or None if it has no pulse."""
    if pulse is None:
        return None
    return PulseSchedule(injected_at + pulse.initial_delay_seconds, pulse.active_seconds, pulse.dormant_seconds)
