"""Finds the current regime of a series: the latest stretch in which it has kept rising, falling or level.

The regime normally begins at the last break of the segmented regression. A rise that gets steeper, or that comes in
repeated jumps, has several breaks, and is one regime from the first of them. A single jump is no trend, so a jump that
is far larger than the rise before it begins a new regime.
"""

import math
from dataclasses import dataclass
from typing import Final

import numpy as np

from raftchaos.analytics.regression.segmentation import Break, BreakKind, Estimate, SegmentedLine, SegmentedRegression
from raftchaos.analytics.series import Floats

MAX_POINTS: Final = 1_440
"""A series with more readings is downsampled to at most this many points, by averaging adjacent readings."""
_MIN_T_STATISTIC: Final = 3.0  # A change of this many standard errors is clear, although its start was chosen to fit.
_MAX_PAUSE_RATIO: Final = 1.5  # Repeated jumps have ended once the next one is overdue by this factor.
_MAX_JUMP_RATIO: Final = 5.0  # Jumps that differ more in size do not repeat each other.


@dataclass(frozen=True, eq=False)
class Regime:
    """The current regime of a series."""

    start: int
    """The index of its first reading."""
    slope: Estimate
    """Its present change per step. For repeated jumps, this is their average."""
    line: SegmentedLine
    """The line through the whole series."""

    @property
    def is_moving(self) -> bool:
        """Whether the slope is clear enough to be extrapolated."""
        return _direction(self.slope) != 0


def find_regime(steps: Floats, values: Floats) -> Regime:
    """Return the current regime of at least ten seasonally adjusted `values`, whose step numbers are `steps`."""
    regression = SegmentedRegression(steps, values)
    line = regression.fit(regression.find_breaks())
    starts = sorted({0, *(position for position, _ in line.breaks)})
    ends = [*starts[1:], len(steps)]
    # The last segment gets a slope of its own, even if the search found no need for one.
    line_with_own_slope = regression.fit(list({*line.breaks, Break(starts[-1], BreakKind.BEND)}))
    slope = line_with_own_slope.slope(steps[starts[-1]], steps[-1])
    if _direction(line.slope(steps[starts[-1]], steps[-1])) and not _direction(slope):
        line = line_with_own_slope  # Otherwise the line would carry an earlier slope on across a jump.

    def slope_direction(segment: int) -> int:
        return _direction(line.slope(steps[starts[segment]], steps[ends[segment] - 1]))

    def jump(segment: int) -> float:
        if Break(starts[segment], BreakKind.JUMP) not in line.breaks:
            return 0.0
        return float(line.fitted[starts[segment]] - line.fitted[starts[segment] - 1])

    def jump_direction(segment: int) -> int:
        return int(np.sign(jump(segment)))

    def rise(segment: int) -> float:
        return float(line.fitted[ends[segment] - 1] - line.fitted[starts[segment]])

    def duration(segment: int) -> float:
        return float(steps[ends[segment] - 1] - steps[starts[segment]] + 1)

    last = len(starts) - 1
    direction = _direction(slope) or jump_direction(last)
    first = last
    while direction and first > 0 and jump_direction(first) != -direction:
        is_repeated_jump = (
            jump_direction(first) == jump_direction(first - 1) == direction != -slope_direction(first - 1)
            and 1 / _MAX_JUMP_RATIO <= jump(first) / jump(first - 1) <= _MAX_JUMP_RATIO
        )
        is_sudden = abs(jump(first)) > _MAX_JUMP_RATIO * abs(rise(first - 1))
        is_continued_slope = slope_direction(first - 1) == direction and not is_sudden
        if not (is_repeated_jump or is_continued_slope):
            break
        first -= 1
    if first < last and not _direction(slope):
        usual_pause = max(map(duration, range(first, last)))
        if duration(last) > _MAX_PAUSE_RATIO * usual_pause:
            return Regime(starts[last], slope, line)
        slope = line.slope(steps[starts[first]], steps[starts[last]])
    return Regime(starts[first], slope, line)


def downsample(times: Floats, values: Floats, step: float) -> tuple[Floats, Floats, float]:
    """Drop the gaps from a series and downsample it if it is long. Return the new times, values and step.

    If there are more than `MAX_POINTS` readings, they are averaged in blocks of equal length. A block is dropped unless
    it has more than half as many readings as is usual.
    """
    has_reading = np.isfinite(values)
    block_size = math.ceil(len(values) / MAX_POINTS) if has_reading.sum() > MAX_POINTS else 1
    if block_size == 1:
        return times[has_reading], values[has_reading], step
    block = np.arange(len(values)) // block_size
    counts = np.bincount(block[has_reading], minlength=int(block[-1]) + 1)
    sums = np.bincount(block[has_reading], weights=values[has_reading], minlength=len(counts))
    is_usable = counts > np.median(counts[counts > 0]) / 2
    starts = times[0] + step * block_size * np.flatnonzero(is_usable)
    return starts, sums[is_usable] / counts[is_usable], step * block_size


def _direction(slope: Estimate) -> int:
    """Return 1 for a clear rise, -1 for a clear fall, and otherwise 0."""
    if abs(slope.value) <= _MIN_T_STATISTIC * slope.error:
        return 0
    return 1 if slope.value > 0 else -1
