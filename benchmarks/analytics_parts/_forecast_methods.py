"""The compared forecasting methods, each a function from a history to a mean and intervals."""

import warnings
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray
lazy from pmdarima import auto_arima as search
lazy from statsforecast.models import AutoARIMA, AutoETS, SeasonalNaive

lazy from raftchaos.analytics.forecasts.model import fit_model
lazy from raftchaos.analytics.series import Series

Values = NDArray[np.float64]
# The z-scores of the central 80 % and 95 % of a normal distribution.
Z80 = 1.2815516
Z95 = 1.9599640


@dataclass(frozen=True)
class Forecast:
    """A point forecast with the bounds of its 80 % and 95 % prediction intervals."""

    mean: Values
    lower80: Values
    upper80: Values
    lower95: Values
    upper95: Values


Method = Callable[[Values, int, int], Forecast]  # history, season, horizon


def raftchaos(history: Values, season: int, horizon: int) -> Forecast:
    """Forecast as `raftchaos analytics forecast` does when it is given the season."""
    return _raftchaos(history, 3600.0, horizon, periods=(season,) if season > 1 else ())


def raftchaos_detecting_seasons(history: Values, step: float, horizon: int) -> Forecast:
    """Forecast as `raftchaos analytics forecast FILE` does. `step` is in seconds."""
    return _raftchaos(history, step, horizon, periods=None)


def _raftchaos(history: Values, step: float, horizon: int, periods: tuple[int, ...] | None) -> Forecast:
    prediction = fit_model(Series.regular(0.0, step, history), horizon, periods).predict(horizon)
    return Forecast(prediction.median, *prediction.interval(0.8), *prediction.interval(0.95))


def _statsforecast(model: object, history: Values, horizon: int) -> Forecast:
    columns = model.forecast(y=history, h=horizon, level=[80, 95])  # type: ignore[attr-defined]
    return Forecast(columns["mean"], columns["lo-80"], columns["hi-80"], columns["lo-95"], columns["hi-95"])


def auto_arima(history: Values, season: int, horizon: int) -> Forecast:
    """Forecast with statsforecast's AutoARIMA."""
    return _statsforecast(AutoARIMA(season_length=season), history, horizon)


def auto_ets(history: Values, season: int, horizon: int) -> Forecast:
    """Forecast with statsforecast's AutoETS."""
    return _statsforecast(AutoETS(season_length=season), history, horizon)


def seasonal_naive(history: Values, season: int, horizon: int) -> Forecast:
    """Forecast the value of one season ago."""
    return _statsforecast(SeasonalNaive(season_length=season), history, horizon)


def pmdarima(history: Values, season: int, horizon: int) -> Forecast:
    """Forecast with pmdarima's `auto_arima`."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        model = search(history, seasonal=season > 1, m=season, suppress_warnings=True, error_action="ignore")
        mean, at80 = model.predict(horizon, return_conf_int=True, alpha=0.2)
        at95 = model.predict(horizon, return_conf_int=True, alpha=0.05)[1]
    return Forecast(np.asarray(mean), at80[:, 0], at80[:, 1], at95[:, 0], at95[:, 1])


METHODS: dict[str, Method] = {
    "raftchaos": raftchaos,
    "seasonal naive": seasonal_naive,
    "statsforecast AutoETS": auto_ets,
    "statsforecast AutoARIMA": auto_arima,
    "pmdarima auto_arima": pmdarima,
}
