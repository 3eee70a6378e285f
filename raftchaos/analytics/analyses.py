"""The analyses of a recorded metric that need statsmodels.

They are functions of plain data, so that the analyst can run them in another process.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.forecasts.decomposition import decompose, requested_periods
from raftchaos.analytics.forecasts.model import fit_model
from raftchaos.analytics.forecasts.results import to_decomposition, to_forecast
from raftchaos.analytics.series import Series
from raftchaos.model.api.analytics import Decomposition, Forecast
from raftchaos.model.recorded_metrics import unit_of, value_bounds

MIN_FORECAST_READINGS: Final = 30
MIN_FORECAST_STEP: Final = 10
"""The shortest step that is chosen for a forecast, in seconds. The first forecast therefore needs five minutes."""


def forecast_metric(
    metric: str, series: Series, start: float, seconds: float, periods: Sequence[float] = ()
) -> Forecast:
    """Forecast a metric for `seconds`, from the step that contains `start`.

    The series may end earlier, as it does during a fault. The intervals then widen with the time since its end.
    `periods` are the lengths of the seasons in seconds; by default they are detected.

    Raises:
        UsageError: See `fit_model`.
    """
    skipped_steps = max(0, int((start - series.end) // series.step))
    horizon = skipped_steps + math.ceil(seconds / series.step)
    model = fit_model(series, horizon, requested_periods(series, periods))
    forecast = to_forecast(metric, model, model.predict(horizon), value_bounds(metric))
    return replace(forecast, expected=forecast.expected[skipped_steps:], unit=unit_of(metric))


def decompose_metric(metric: str, series: Series, raw: Series, periods: Sequence[float] = ()) -> Decomposition:
    """Estimate the trend and the seasons from `series`, and report them beside the `raw` values of the same steps.

    The effects of faults, which only `raw` contains, thus appear in the remainder.

    Raises:
        UsageError: See `decompose`.
    """
    result = to_decomposition(metric, decompose(series, requested_periods(series, periods)))
    observed = raw.between(result.start, result.start + len(result.trend) * series.step)
    remainder = observed.values - result.trend
    for season in result.seasons:
        remainder -= season.values
    return replace(
        result,
        observed=observed.optional_values(),
        remainder=Series(observed.times, remainder, observed.step).optional_values(),
        unit=unit_of(metric),
    )
