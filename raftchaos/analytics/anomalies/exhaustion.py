"""Reports a resource that is almost used up, or that will be within hours.

The time comes from `forecasts.depletion`, as that of an insight does. An incident needs more evidence than a warning:
the resource must have come half of the way to its limit, and be at a *new high*. A level that was reached earlier in
the last 24 hours, such as a heap's usual peak before garbage collection, is therefore not reported.
"""

import math
from typing import Final

import numpy as np

from raftchaos.analytics.anomalies.signal import Signal
from raftchaos.analytics.forecasts.blocks import DAY, steps_in
from raftchaos.analytics.forecasts.depletion import MIN_RISE, TimeLeft, estimate_time_left
from raftchaos.analytics.results.views import IMMINENT_SECONDS, AnomalyType
from raftchaos.analytics.series import Floats

MINUTE: Final = 60.0
EXHAUSTED_FRACTION: Final = 0.97
"""Above this fraction of its limit, a resource counts as exhausted without a forecast."""
CONFIRMATION_MINUTES: Final = 3
"""A crossing must be predicted in this many consecutive minutes before it is reported."""
_MIN_STEPS: Final = 20
_MAX_SECONDS_LEFT: Final = DAY / 2


class ExhaustionDetector:
    """Monitors the usage of a resource against its limit, in steps of `step` seconds. It needs 20 steps of history."""

    def __init__(
        self, metric: str, limit: float = 100.0, *, step: float = MINUTE, exhausted_fraction: float = EXHAUSTED_FRACTION
    ) -> None:
        self.metric = metric
        self._limit = limit
        self._step = step
        self._exhausted_level = exhausted_fraction * limit
        self._history_steps = max(steps_in(DAY, step), _MIN_STEPS)
        self._usages: Floats = np.empty(0)
        self._consecutive_crossings = 0

    def set_history(self, usages: Floats) -> None:
        """Replace the history by these finite values, oldest first, without testing them."""
        self._usages = usages[-self._history_steps :]

    def update(self, time: float, usage: float) -> Signal | None:
        """Process the step that begins at `time`. `usage` is its mean, in the unit of the limit. NaN is ignored."""
        if not math.isfinite(usage):
            return None
        self.set_history(np.append(self._usages, usage))
        if len(self._usages) < _MIN_STEPS:
            return None
        if usage >= self._exhausted_level:
            return self._signal(time, usage, TimeLeft(0.0, 0.0, 0.0))
        time_left = self._time_left()
        self._consecutive_crossings = 0 if time_left is None else self._consecutive_crossings + 1
        if time_left is None or self._consecutive_crossings < CONFIRMATION_MINUTES:
            return None
        return self._signal(time, usage, time_left)

    def _time_left(self) -> TimeLeft | None:
        """Return the time until the limit, or None unless it is near and the usage is at a new high."""
        usages = self._usages
        times = self._step * np.arange(len(usages), dtype=np.float64)
        # An incident lasts with less evidence than it began with, or noise would split it into several.
        is_reported = self._consecutive_crossings >= CONFIRMATION_MINUTES
        time_left = estimate_time_left(times, usages, self._limit, min_rise=MIN_RISE if is_reported else 1.0)
        if not isinstance(time_left, TimeLeft) or time_left.expected > _MAX_SECONDS_LEFT:
            return None
        peak = float(usages.max())
        if is_reported and peak - usages[-1] < self._limit - peak:
            return time_left  # The setback is small beside what is left.
        # Because of noise, the latest value need not exceed those of the last minutes.
        earlier = usages[times < times[-1] - time_left.expected / 2]
        return time_left if usages[-1] > earlier.max(initial=-math.inf) else None

    def _signal(self, time: float, usage: float, time_left: TimeLeft) -> Signal:
        return Signal(
            type=AnomalyType.RESOURCE_EXHAUSTION,
            metric=self.metric,
            time=time + self._step,
            severity=0.5 + 0.5 * max(0.0, 1 - time_left.expected / IMMINENT_SECONDS),
            evidence={
                "used": round(usage, 4),
                "limit": self._limit,
                "secondsLeft": round(time_left.expected, 1),
                "secondsLeftAtLeast": round(time_left.earliest, 1),
                "secondsLeftAtMost": round(time_left.latest, 1),
            },
        )
