"""The time in which faults were active, pulses considered."""

from __future__ import annotations

from collections.abc import Iterable

from raftchaos.model.parameters import Pulse
from raftchaos.model.resolved import ResolvedStep

Window = tuple[int, int]
"""Begin and end of a time in which a fault was active, ms."""


def apart(spans: Iterable[Window]) -> tuple[Window, ...]:
    """The same time without overlaps, in order."""
    found: list[Window] = []
    for on_ms, off_ms in sorted(spans):
        if found and on_ms <= found[-1][1]:
            found[-1] = found[-1][0], max(off_ms, found[-1][1])
        else:
            found.append((on_ms, off_ms))
    return tuple(found)


def active_ms(lasted_ms: int, pulse: Pulse | None) -> int:
    """How much of its time a fault with this pulse is active."""
    if pulse is None:
        return lasted_ms
    delay, active, dormant = beat_of(pulse)
    beats, rest = divmod(max(0, lasted_ms - delay), active + dormant)
    return beats * active + min(rest, active)


def dormant_ms(lasted_ms: int, pulse: Pulse | None) -> int:
    """For how long a fault with this pulse has been dormant at the end of its time; 0 if it never was active."""
    if pulse is None:
        return 0
    delay, active, dormant = beat_of(pulse)
    return max(0, (lasted_ms - delay - 1) % (active + dormant) + 1 - active) if lasted_ms > delay else 0


def pulse_of(step: ResolvedStep) -> Pulse | None:
    """That of its faults; None if any is always active, or they have different ones."""
    pulses = [fault.common.pulse for fault in step.faults]
    return pulses[0] if all(pulse == pulses[0] for pulse in pulses) else None


def beat_of(pulse: Pulse) -> tuple[int, int, int]:
    """Milliseconds until its first beat, and for which it is active and dormant in each."""
    return int(1000 * pulse.initial_delay_seconds), int(1000 * pulse.active_seconds), int(1000 * pulse.dormant_seconds)
