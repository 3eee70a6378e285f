"""The schedule of a fault that is switched on and off (`Pulse`) or repeated at intervals (`Every`).

A schedule is a sequence of *beats*, the periods during which the fault is active. The schedule begins when the run
starts.

A pulse is one run with one undo record. Each beat is injected under the lock and the lease, like the first. A beat that
is not permitted is skipped, and one that fails ends the run. The counters are saved after each beat, so they survive
the main process. Proxies know the schedule and switch by themselves, to the millisecond.
"""

import random
from collections.abc import Iterator
from typing import NamedTuple

from raftchaos.common.schema.fault_type import Every, Pulse


class Beat(NamedTuple):
    """A period during which a fault is active."""

    delay: float
    """Seconds from the end of the previous beat, or from the start of the run, to the start of this one."""
    duration: float
    """Seconds for which the fault is active. This is 0 for an instantaneous fault, such as killing a process."""


IMMEDIATE_BEAT = Beat(0.0, 0.0)


def beats(timing: Pulse | Every | None, seed: int) -> Iterator[Beat] | None:
    """Return an infinite iterator over the beats of a fault, or None if the fault is continuously active.

    The same seed gives the same random intervals.
    """
    if isinstance(timing, Pulse):
        return _pulse(timing)
    if isinstance(timing, Every):
        return _repetition(timing, random.Random(seed))
    return None


def _pulse(pulse: Pulse) -> Iterator[Beat]:
    yield Beat(pulse.initial_delay_seconds, pulse.active_seconds)
    while True:
        yield Beat(pulse.dormant_seconds, pulse.active_seconds)


def _repetition(every: Every, rng: random.Random) -> Iterator[Beat]:
    yield IMMEDIATE_BEAT
    while True:
        if every.mean_seconds is not None:
            yield Beat(rng.expovariate(1 / every.mean_seconds), 0.0)
        else:
            assert every.seconds is not None, "validation requires one of the two intervals"
            yield Beat(every.seconds, 0.0)
