"""The result of every forecasting model: a point forecast with its prediction intervals."""

from dataclasses import dataclass
from typing import Final

import numpy as np
lazy from scipy.special import stdtrit

from raftchaos.analytics.forecasts.calibration import Calibration
from raftchaos.analytics.series import Floats

Z_95: Final = 1.96
"""The standard deviations to each end of a 95 % interval."""
_MAX_EXPONENT: Final = 700.0  # exp() of this is still a finite float


@dataclass(frozen=True, eq=False)
class Prediction:
    """The distribution of the next readings. All arrays have the shape (horizon,)."""

    times: Floats
    """The start of each step, in seconds since the epoch."""
    step: float
    location: Floats
    """The predicted mean. It is a logarithm if `log_scale` is set."""
    deviation: Floats
    """The standard deviation, on the same scale as `location` and before calibration."""
    log_scale: bool
    degrees_of_freedom: int
    """Those of the estimate of `deviation`."""
    calibration: Calibration | None
    """None if the series is too short for a backtest, or has no noise."""
    trend_deviation: Floats | float = 0.0
    """The standard deviation of a further, independent error that the backtest cannot show, as of a drift."""

    @property
    def median(self) -> Floats:
        """The point forecast, in the unit of the series."""
        return self._in_original_unit(self.location)

    def interval(self, level: float) -> tuple[Floats, Floats]:
        """Return the lower and upper bounds that contain each reading with probability `level` (0 to 1)."""
        quantile = float(stdtrit(self.degrees_of_freedom, (1 + level) / 2))
        multipliers = np.full((2, 1), quantile)
        if self.calibration:
            multipliers = self.calibration.multipliers(level, quantile, len(self.times))
        noise_widths = multipliers * self.deviation
        trend_width = quantile * self.trend_deviation
        below, above = np.hypot(noise_widths, trend_width)
        return self._in_original_unit(self.location - below), self._in_original_unit(self.location + above)

    def _in_original_unit(self, values: Floats) -> Floats:
        if self.log_scale:
            return np.exp(np.clip(values, -_MAX_EXPONENT, _MAX_EXPONENT))
        return values
