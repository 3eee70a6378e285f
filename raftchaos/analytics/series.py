"""The equally spaced time series that all analytics modules exchange."""

import math
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from raftchaos.common import limits
from raftchaos.common.errors import UsageError

Floats = npt.NDArray[np.float64]
Mask = npt.NDArray[np.bool_]
Indices = npt.NDArray[np.intp]
MAD_TO_SIGMA = 1.4826
"""The factor that converts the median absolute deviation (MAD) of normal data to its standard deviation."""
MAX_MAGNITUDE = limits.MAX_READING_MAGNITUDE
"""An upper bound on the absolute values of a series, chosen so that their squares do not overflow."""
_STEP_TOLERANCE = 1e-6
"""The fraction of a step by which rounding may shift a timestamp."""


@dataclass(frozen=True, slots=True, eq=False)
class Series:
    """A time series with values at equal steps.

    `times` and `values` are float64 arrays of shape (n,). Each time is the start of the interval that its value
    describes, in seconds since the epoch, and times ascend by `step` seconds. A value of NaN marks a gap.

    Raises:
        UsageError: The shapes differ, or the times are not `step` seconds apart.
    """

    times: Floats
    values: Floats
    step: float

    def __post_init__(self) -> None:
        if self.times.ndim != 1 or self.times.shape != self.values.shape:
            raise UsageError(
                f"found times of shape {self.times.shape} and values of shape {self.values.shape}, "
                "expected two one-dimensional arrays of the same length"
            )
        if not (math.isfinite(self.step) and self.step > 0):
            raise UsageError(f"found a step of {self.step} s, expected a number above 0")
        step_errors = np.abs(np.diff(self.times) - self.step)
        if not np.isfinite(self.times).all() or (step_errors > _STEP_TOLERANCE * max(self.step, 1.0)).any():
            raise UsageError(f"the times must be equally spaced, {self.step} s apart")

    @classmethod
    def regular(cls, start: float, step: float, values: npt.ArrayLike) -> Series:
        """Create a series whose first interval begins at `start`."""
        numbers = np.asarray(values, dtype=np.float64)
        return cls(start + step * np.arange(len(numbers), dtype=np.float64), numbers, float(step))

    def __len__(self) -> int:
        return len(self.times)

    @property
    def end(self) -> float:
        """The end of the last interval. The series must not be empty."""
        return float(self.times[-1] + self.step)

    @property
    def readings(self) -> Floats:
        """The values without the gaps."""
        return self.values[np.isfinite(self.values)]

    @property
    def reading_count(self) -> int:
        """The number of values that are not gaps."""
        return len(self.readings)

    def optional_values(self) -> tuple[float | None, ...]:
        """Return the values with None for each gap, as JSON needs them."""
        return tuple(value if math.isfinite(value) else None for value in self.values.tolist())

    def bounded(self) -> Series:
        """Return the series with gaps for its infinite values, and the others limited to ±`MAX_MAGNITUDE`."""
        values = np.where(np.isfinite(self.values), np.clip(self.values, -MAX_MAGNITUDE, MAX_MAGNITUDE), np.nan)
        return Series(self.times, values, self.step)

    def between(self, start: float, end: float) -> Series:
        """Return the part of the series whose intervals begin in [start, end). It may be empty."""
        first, last = np.searchsorted(self.times, [start, end])
        return Series(self.times[first:last], self.values[first:last], self.step)


@dataclass(frozen=True, slots=True, eq=False)
class CompactSeries:
    """A series in a quarter of the memory, whose values have seven significant digits."""

    start: float
    step: float
    values: npt.NDArray[np.float32]

    @classmethod
    def of(cls, series: Series) -> CompactSeries:
        """Return a copy of a series that is not empty."""
        largest = np.finfo(np.float32).max
        return cls(float(series.times[0]), series.step, np.clip(series.values, -largest, largest).astype(np.float32))

    def series(self) -> Series:
        """Return the series with its times."""
        return Series.regular(self.start, self.step, self.values)


def closest_reading(readings: Floats, estimate: float) -> float:
    """Return the reading that is closest to an estimate, so that users are shown a value that was observed."""
    return float(readings[np.argmin(np.abs(readings - estimate))])
