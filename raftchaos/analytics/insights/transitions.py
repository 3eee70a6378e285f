"""Recognizes the start and the end of a breach within a minute, from readings of ten seconds.

The level of a metric comes from several readings of up to a minute, so it follows a sudden change minutes late. As in a
multiwindow alert (Google, *The Site Reliability Workbook*, chapter 5), a short window decides whether a breach is
going on right now. These *short readings* are noisy and not normally distributed, so a run test judges them: the newest
must all be on one side of a threshold, in a run that would be unlikely given the readings before it. The readings that
give the level are called *long readings* here.

Without the short window, the median of five minutes would announce an outage of three minutes only after its repair. A
shorter level would be too noisy for gradual changes, so the short window overrides the level only after a jump.
"""

import itertools
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import numpy as np

from raftchaos.analytics.results.metric_descriptor import MetricDescriptor
from raftchaos.analytics.results.views import Limit
from raftchaos.analytics.series import Floats, Mask, Series

SHORT_STEP: Final = 10
"""The seconds per reading of a recorded metric's short window."""
DECISIVE_SHORT_READINGS: Final = 3
"""This many short readings give the present value after a sudden change."""

_BREACH_SECONDS: Final = 60  # A briefer breach is left to the anomaly detectors.
_CPU_BREACH_SECONDS: Final = 120  # Any build or backup keeps the processors busy for a minute.
_CONTEXT_STEPS: Final = 30  # A run is compared with the other readings of this many steps.
_MAX_RUN_PROBABILITY: Final = 0.001
_MIN_KNOWN_SHARE: Final = 2 / 3  # Sparse traffic and faults leave gaps, in which nothing is known about a breach.
_CLEAR_CHANGE_DEVIATIONS: Final = 5.0  # A sudden change exceeds the noise of the long readings by this factor.
_EARLIER_LEVEL_READINGS: Final = 11  # The median of these ignores a change until the level itself has followed it.
_READINGS_AFTER_BREACH: Final = 3  # This many long readings within the limit show that a breach has ended.
_NOISE_QUANTILE: Final = 0.9  # Larger differences between consecutive readings are clipped to estimate the noise.


def reading_noise(readings: Floats) -> float:
    """Return the standard deviation of at least two readings around their level.

    It is estimated from successive differences (von Neumann et al. 1941), which a trend hardly affects.
    """
    differences = np.abs(np.diff(readings))
    differences = np.minimum(differences, np.quantile(differences, _NOISE_QUANTILE))
    return math.sqrt(np.mean(differences**2) / 2)


@dataclass(frozen=True)
class ShortWindow:
    """The newest fault-free readings of a metric, in the shortest steps that it has."""

    metric: MetricDescriptor
    read: Callable[[int], Series]
    """A function that returns the readings of the last N seconds. It is called on demand, as latencies load slowly."""
    step: int = SHORT_STEP
    """The seconds per reading."""

    def _context(self) -> Floats:
        return self.read(_CONTEXT_STEPS * self.step).readings

    def newest_readings(self) -> Floats:
        """Return the last few readings, whose mean is the value after a sudden change. There may be none."""
        return self._context()[-DECISIVE_SHORT_READINGS:]

    def shows_breach(self, limit: Limit, recent: Series, *, was_breached: bool) -> bool:
        """Return whether the metric has jumped beyond a limit, and is still there.

        Args:
            limit: The limit.
            recent: The long readings, which give the level before the jump and its noise.
            was_breached: Whether the breach has been announced. It then lasts although single readings are within the
                limit.
        """
        seconds = _CPU_BREACH_SECONDS if self.metric.resource == "cpu" else _BREACH_SECONDS
        seconds = max(seconds, DECISIVE_SHORT_READINGS * self.step)
        readings = self.read(seconds).readings
        if len(readings) < _MIN_KNOWN_SHARE * seconds / self.step:
            return False
        excess = limit.excess(float(readings.mean()))
        earlier_excess = limit.excess(float(np.median(recent.readings[-_EARLIER_LEVEL_READINGS:])))
        if excess <= 0 or excess - earlier_excess <= _CLEAR_CHANGE_DEVIATIONS * reading_noise(recent.readings):
            return False
        if was_breached:
            return limit.excess(float(readings[-DECISIVE_SHORT_READINGS:].mean())) > 0
        if (_excesses(limit, readings) <= 0).any():
            return False
        return _ends_with_unlikely_run(_excesses(limit, self._context()) > 0)

    def shows_recovery(self, limit: Limit, breach_value: float, usual: float) -> bool:
        """Return whether the metric is back within a limit, after it was at `breach_value`."""
        excesses = _excesses(limit, self._context())
        # The noise of a healthy service may cross the limit, but rarely comes halfway to a large breach.
        is_better = excesses <= max(0.0, limit.excess((usual + breach_value) / 2))
        since_breach = is_better[np.argmin(is_better) :] if len(is_better) else is_better
        return _ends_with_unlikely_run(since_breach) and float(excesses[-DECISIVE_SHORT_READINGS:].mean()) <= 0

    def without_ended_breaches(self, limit: Limit, recent: Series, usual: float) -> Series:
        """Return the long readings with gaps in place of the breaches that have ended abruptly.

        A line that is fitted through such a breach would predict that the breach continues or returns.
        """
        positions = np.flatnonzero(np.isfinite(recent.values))
        readings = recent.readings
        excesses = _excesses(limit, readings)
        min_change = _CLEAR_CHANGE_DEVIATIONS * reading_noise(readings)
        values = recent.values.copy()
        for is_beyond, indices in itertools.groupby(range(len(readings)), key=lambda index: excesses[index] > 0):
            run = list(indices)
            following = excesses[run[-1] + 1 :][:_READINGS_AFTER_BREACH]
            if not is_beyond or (following > 0).any():
                continue
            breach_value = float(np.median(readings[run]))
            if len(following):
                change = limit.excess(breach_value) - following.mean()
                if excesses[run[-2:]].max() - following[0] < abs(breach_value - usual) / 2:
                    continue  # A gradual recovery is a trend like any other.
            else:
                # Only a jump is removed here. The remaining start of a gradual rise would pass for the present.
                change = excesses[run[:2]].max() - excesses[max(0, run[0] - 1)]
            if change > min_change and (
                len(following) == _READINGS_AFTER_BREACH or self.shows_recovery(limit, breach_value, usual)
            ):
                values[positions[run]] = np.nan
        return Series(recent.times, values, recent.step)


def _excesses(limit: Limit, readings: Floats) -> Floats:
    return np.array([limit.excess(reading) for reading in readings.tolist()])


def _ends_with_unlikely_run(flags: Mask) -> bool:
    """Return whether the trailing run of true flags is too long for the share of true flags before it.

    That share is estimated by Laplace's rule of succession, so that it is never 0.
    """
    earlier = np.trim_zeros(~flags, "b")
    run_length = len(flags) - len(earlier)
    share = (np.count_nonzero(~earlier) + 1) / (len(earlier) + 2)
    return bool(share**run_length < _MAX_RUN_PROBABILITY)
