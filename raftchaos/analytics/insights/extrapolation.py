"""Continues the current regime of a metric into the future.

A model of the whole history gives a recent change little weight, and knows nothing of the readings since its fit. The
regime is found by the same method as a trend, so an insight agrees with `raftchaos analytics trend`.
"""

from dataclasses import dataclass
from statistics import NormalDist
from typing import Final

import numpy as np

from raftchaos.analytics.forecasts.results import widened_to_resolution
from raftchaos.analytics.insights.metric_model import MetricModel
from raftchaos.analytics.insights.thresholds import CURRENT_READINGS, Baseline
from raftchaos.analytics.regression.regime import Regime, find_regime
from raftchaos.analytics.regression.segmentation import Estimate
from raftchaos.analytics.results.views import ForecastPoint
from raftchaos.analytics.series import Floats, Series

_MIN_MOVING_SECONDS: Final = 180  # A briefer slope is more likely the flank of a spike, or a burst of errors.
_MAX_CONTINUATION_RATIO: Final = 3.0  # A change is continued for at most this many times as long as it has lasted.
_Z_80: Final = NormalDist().inv_cdf(0.9)
_Z_95: Final = NormalDist().inv_cdf(0.975)


@dataclass(frozen=True, kw_only=True)
class Extrapolation:
    """The present and the future of a metric if its current regime lasts."""

    level: Estimate
    """The value at the latest reading, with the seasons but without the noise."""
    is_moving: bool
    """Whether the regime is a clear rise or fall that has lasted long enough to be continued."""
    points: tuple[ForecastPoint, ...]


def extrapolate(model: MetricModel, recent: Series, times: Floats) -> Extrapolation:
    """Continue the current regime of `recent`, which has at least ten readings, to the future `times`."""
    reading_times = recent.times[np.isfinite(recent.values)]
    seasonal = model.long_range.seasons.at(reading_times)
    steps = np.round((reading_times - reading_times[0]) / recent.step)
    regime = find_regime(steps, recent.readings - seasonal)
    level = regime.line.level(steps[-1])
    is_moving = regime.is_moving and (steps[-1] - steps[regime.start]) * recent.step >= _MIN_MOVING_SECONDS
    if regime.is_moving and not is_moving:
        level = Estimate(float(np.median((recent.readings - seasonal)[-CURRENT_READINGS:])), level.error)
    remaining_steps = _remaining_steps(regime, model.baseline) if is_moving else 0.0

    # The first step may begin before the latest reading. The line is not followed backward for it.
    moving_steps = np.clip((times - reading_times[-1]) / recent.step, 0, remaining_steps)
    values = level.value + regime.slope.value * moving_steps + model.long_range.seasons.at(times)
    # The errors of the level and of the slope come from the same readings, so they add up.
    deviations = np.hypot(level.error + regime.slope.error * moving_steps, regime.line.noise[-1])
    bounds = model.descriptor.bounds
    rows = np.clip(values[:, np.newaxis] + np.outer(deviations, [0, -_Z_80, _Z_80, -_Z_95, _Z_95]), *bounds)
    naive = float(recent.readings[-1])
    points = (
        ForecastPoint(at=at, value=value, low80=low80, high80=high80, low95=low95, high95=high95, naive=naive)
        for at, (value, low80, high80, low95, high95) in zip(times.tolist(), rows.tolist(), strict=True)
    )
    return Extrapolation(
        level=Estimate(float(np.clip(level.value + seasonal[-1], *bounds)), level.error),
        is_moving=is_moving,
        points=tuple(widened_to_resolution(model.descriptor, point) for point in points),
    )


def _remaining_steps(regime: Regime, baseline: Baseline) -> float:
    """Return for how many more steps a rise or a fall is assumed to go on."""
    steps = regime.line.steps
    longest = _MAX_CONTINUATION_RATIO * float(steps[-1] - steps[regime.start])
    steps_to_usual = (baseline.usual - float(regime.line.fitted[-1])) / regime.slope.value
    if steps_to_usual > 0:
        return min(longest, steps_to_usual)  # A recovery ends at the usual value.
    # A latency that falls below its usual value does not go on to 0, and has no limit on that side.
    side = "upper" if regime.slope.value > 0 else "lower"
    is_toward_limit = any(limit.side == side for limit in baseline.limits)
    return longest if is_toward_limit or not baseline.limits else 0.0
