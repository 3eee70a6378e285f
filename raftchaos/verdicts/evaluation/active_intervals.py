"""The intervals in which faults were active, taking pulses into account.

A fault with a pulse waits for an initial delay, and then alternates between being active and *dormant*.
"""

from collections.abc import Iterable

from raftchaos.common.schema.fault_type import Pulse
from raftchaos.faults.spec.resolved import ResolvedStep

Interval = tuple[int, int]
"""The start and end of an interval in which a fault was active, in milliseconds."""


def merge_intervals(intervals: Iterable[Interval]) -> tuple[Interval, ...]:
    """Merge intervals that overlap or touch, and return them in ascending order."""
    merged: list[Interval] = []
    for active_from_ms, active_until_ms in sorted(intervals):
        if merged:
            last_from_ms, last_until_ms = merged[-1]
            if active_from_ms <= last_until_ms:
                merged[-1] = last_from_ms, max(active_until_ms, last_until_ms)
                continue
        merged.append((active_from_ms, active_until_ms))
    return tuple(merged)


def active_ms(elapsed_ms: int, pulse: Pulse | None) -> int:
    """Return how long a fault with this pulse was active in the first `elapsed_ms` after its start."""
    if pulse is None:
        return elapsed_ms
    delay_ms, active_period_ms, dormant_period_ms = pulse_timing_ms(pulse)
    cycles, remainder_ms = divmod(max(0, elapsed_ms - delay_ms), active_period_ms + dormant_period_ms)
    return cycles * active_period_ms + min(remainder_ms, active_period_ms)


def dormant_ms(elapsed_ms: int, pulse: Pulse | None) -> int:
    """Return how long a fault's current dormant period has lasted, `elapsed_ms` after the fault's start.

    Return 0 if the fault is active at that time, is still in its initial delay, or has no pulse.
    """
    if pulse is None:
        return 0
    delay_ms, active_period_ms, dormant_period_ms = pulse_timing_ms(pulse)
    if elapsed_ms <= delay_ms:
        return 0
    # The position runs from 1 to the cycle's length, so that the end of a cycle still belongs to that cycle.
    position_in_cycle = (elapsed_ms - delay_ms - 1) % (active_period_ms + dormant_period_ms) + 1
    return max(0, position_in_cycle - active_period_ms)


def common_pulse(step: ResolvedStep) -> Pulse | None:
    """Return the pulse shared by all faults of an experiment's step, or None if the faults do not share one."""
    pulses = [fault.common.pulse for fault in step.faults]
    return pulses[0] if all(pulse == pulses[0] for pulse in pulses) else None


def pulse_timing_ms(pulse: Pulse) -> tuple[int, int, int]:
    """Return a pulse's initial delay, active time and dormant time, in milliseconds."""
    return int(1000 * pulse.initial_delay_seconds), int(1000 * pulse.active_seconds), int(1000 * pulse.dormant_seconds)
