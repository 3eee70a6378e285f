"""Selects, fits and applies a non-seasonal ARIMA model with statsmodels.

The selection follows Hyndman & Khandakar 2008. KPSS stationarity tests decide how many times to difference the series.
The corrected Akaike information criterion (AICc) then chooses among models fitted by maximum likelihood. A short, fixed
list of orders replaces the stepwise search of that paper.
"""

from __future__ import annotations

import contextlib
import math
import warnings
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.series import Floats

MAX_READINGS: Final = 1_000
"""Only this many of the latest readings are used. More would slow down a fit without improving the estimates."""

_ARMA_ORDERS: Final = ((0, 0), (1, 0), (0, 1), (1, 1), (2, 0), (2, 1))  # (p, q); AR(2) can describe cycles
_MAX_DIFFERENCES: Final = 2
_KPSS_ALPHA: Final = 0.05
_MIN_KPSS_READINGS: Final = 8  # fewer readings cannot reject stationarity at 5 %
_READINGS_PER_PARAMETER: Final = 4  # a model with fewer readings per parameter is not tried
_MAX_ITERATIONS: Final = 30  # if the optimizer needs more, the likelihood is nearly flat
# Above this, an inverse AR root is so close to the unit circle that the likelihood is numerically unreliable.
_MAX_INVERSE_AR_ROOT: Final = 0.999
_ROUNDING_ERROR: Final = 1e-12  # relative to the largest reading
_SMALLEST_VARIATION: Final = 1e-150  # the square of anything smaller underflows


class Order(NamedTuple):
    """The structure of an ARIMA(p, d, q) model."""

    p: int
    d: int
    q: int
    constant: bool
    """Whether the model includes a constant: the mean of the differenced series. With d = 1 this is a drift."""


class FitError(Exception):
    """A model of one order could not be estimated."""


@dataclass(frozen=True, eq=False)
class Arima:
    """The parameters of a fitted model. It holds no readings, so it can be applied to a series that has grown."""

    order: Order
    mean: float
    """The mean of the differenced series."""
    ar: Floats
    ma: Floats
    sigma: float
    """The standard deviation of the innovations; 0 if the differenced series is constant."""
    aicc: float

    def predict(self, values: Floats, horizon: int) -> tuple[Floats, Floats]:
        """Forecast the readings after `values`. Return means and standard deviations, each of shape (horizon,)."""
        values = values[-MAX_READINGS:]
        with _statsmodels_warnings_ignored():
            forecast = self._filter(values).get_forecast(horizon)
        baseline = self._baseline(values, len(values) + np.arange(horizon))
        return baseline + self._scale * forecast.predicted_mean, self.sigma * forecast.se_mean

    def predict_from(self, values: Floats, origins: npt.NDArray[np.int_], horizon: int) -> Floats:
        """Return forecasts of shape (len(origins), horizon), where row i is based on `values[:origins[i]]` alone.

        The Kalman filter runs only once, and its states at all origins are then advanced together. The alternative,
        statsmodels' `get_prediction`, would filter the series again for every origin.
        """
        with _statsmodels_warnings_ignored():
            filtered = self._filter(values).filter_results
        states = filtered.predicted_state[:, origins]
        forecasts = np.empty((len(origins), horizon))
        for step in range(horizon):
            forecasts[:, step] = filtered.design[0, :, 0] @ states
            states = filtered.transition[:, :, 0] @ states
        return self._baseline(values, origins[:, None] + np.arange(horizon)) + self._scale * forecasts

    def impulse_response(self, horizon: int) -> Floats:
        """Return the effect of a unit innovation on the next `horizon` readings (the ψ weights), starting with 1."""
        from statsmodels.tsa.arima_process import arma2ma

        response = arma2ma(np.r_[1, -self.ar], np.r_[1, self.ma], lags=horizon)
        for _ in range(self.order.d):
            response = np.cumsum(response)
        return np.asarray(response, dtype=np.float64)

    @property
    def _scale(self) -> float:
        return self.sigma or 1.0

    def _baseline(self, values: Floats, positions: npt.NDArray[np.int_]) -> Floats:
        """Return the deterministic part of the model at `positions`.

        It is a constant if d = 0, and otherwise a polynomial of degree d that passes through the first reading.
        """
        if self.order.d == 0:
            return np.full(positions.shape, self.mean)
        growth = positions.astype(np.float64) ** self.order.d / math.factorial(self.order.d)
        return np.asarray(values[0] + self.mean * growth)

    def _filter(self, values: Floats) -> Any:
        """Run the Kalman filter on standardized values.

        The filter's diffuse prior assumes that the values start near 0 and that the innovations have a variance of 1.
        """
        from statsmodels.tsa.statespace.sarimax import SARIMAX

        standardized = (values - self._baseline(values, np.arange(len(values)))) / self._scale
        model = SARIMAX(standardized, order=(self.order.p, self.order.d, self.order.q))
        return model.filter(np.r_[self.ar, self.ma, 1.0], cov_type="none")


class Selection(NamedTuple):
    """The best model, and the reason for each order that could not be fitted."""

    best: Arima
    failures: dict[Order, str]


def select_arima(values: Floats) -> Selection:
    """Fit each candidate order, and select the model with the lowest AICc.

    `values` has the shape (n,), and must have neither gaps nor seasonality. A model is always found, because fitting
    ARIMA(0, d, 0) needs no optimizer and cannot fail.
    """
    values = values[-MAX_READINGS:]
    d = differences_needed(values)
    simplest = fit_arima(values, Order(0, d, 0, constant=d < _MAX_DIFFERENCES))
    if simplest.sigma == 0:
        return Selection(simplest, {})
    # With d = 0, the model always has a constant. With d = 2 it never has one, as that would imply a quadratic trend.
    constant_options = {0: (True,), 1: (False, True), 2: (False,)}[d]
    models = [simplest]
    failures = {}
    for order in (Order(p, d, q, constant) for p, q in _ARMA_ORDERS for constant in constant_options):
        if order == simplest.order or len(values) - d < _READINGS_PER_PARAMETER * _parameter_count(order):
            continue
        try:
            models.append(fit_arima(values, order))
        except FitError as error:
            failures[order] = str(error)
    return Selection(min(models, key=lambda model: model.aicc), failures)


def differences_needed(values: Floats) -> int:
    """Return how many times (0 to 2) the series must be differenced until the KPSS test accepts it as stationary."""
    from statsmodels.tsa.stattools import kpss

    for d in range(_MAX_DIFFERENCES):
        differenced = np.diff(values, d)
        if len(differenced) < _MIN_KPSS_READINGS or _is_constant(differenced, values):
            return d
        lags = int(3 * math.sqrt(len(differenced)) / 13)  # the formula of `ndiffs` in R's forecast package
        with _statsmodels_warnings_ignored():
            p_value = kpss(differenced, nlags=lags)[1]
        if p_value >= _KPSS_ALPHA:
            return d
    return _MAX_DIFFERENCES


def fit_arima(values: Floats, order: Order) -> Arima:
    """Fit a model of the given order by maximizing the exact likelihood with statsmodels' `SARIMAX`.

    `values` has the shape (n,), and must have no gaps.

    Raises:
        FitError: The optimizer failed. This does not happen with p = q = 0.
    """
    from statsmodels.tsa.statespace.sarimax import SARIMAX

    values = values[-MAX_READINGS:]
    differenced = np.diff(values, order.d)
    center = float(differenced.mean()) if order.constant else 0.0
    if _is_constant(differenced, values):
        exact_order = Order(0, order.d, 0, constant=True)
        return Arima(exact_order, float(np.median(differenced)), np.zeros(0), np.zeros(0), sigma=0.0, aicc=-math.inf)

    scale = float(np.sqrt(np.mean((differenced - center) ** 2)))  # the optimizer expects parameters of about 1
    has_coefficients = order.p + order.q > 0
    # If p = q = 0, no intercept is needed, because `center` already estimates the constant.
    has_intercept = order.constant and has_coefficients
    with _statsmodels_warnings_ignored():
        model = SARIMAX(
            (differenced - center) / scale,
            order=(order.p, 0, order.q),
            trend="c" if has_intercept else "n",
            concentrate_scale=True,
        )
        try:
            parameters = model.fit(maxiter=_MAX_ITERATIONS, disp=False, return_params=True) if has_coefficients else []
            result = model.filter(parameters, cov_type="none")
        except (ValueError, IndexError, np.linalg.LinAlgError) as error:
            raise FitError(str(error)) from error
    if not (math.isfinite(result.llf) and result.scale > 0):
        raise FitError("the likelihood is not finite")

    ar = -result.polynomial_ar[1:]
    if has_intercept and ar.sum() < 1:
        center += scale * float(parameters[0]) / (1 - float(ar.sum()))
    count = len(differenced)
    log_likelihood = float(result.llf) - count * math.log(scale)
    aicc = _aicc(log_likelihood, count, _parameter_count(order))
    if order.p and np.abs(np.roots(result.polynomial_ar)).max() > _MAX_INVERSE_AR_ROOT:
        aicc = math.inf  # prevents this model from being selected
    return Arima(order, center, ar, result.polynomial_ma[1:], scale * math.sqrt(result.scale), aicc)


def _parameter_count(order: Order) -> int:
    return order.p + order.q + int(order.constant) + 1  # the extra parameter is the innovation variance


def _aicc(log_likelihood: float, readings: int, parameters: int) -> float:
    from statsmodels.tools.eval_measures import aicc

    if readings <= parameters + 1:
        return math.inf
    return float(aicc(log_likelihood, readings, parameters))


def _is_constant(differenced: Floats, values: Floats) -> bool:
    return bool(np.ptp(differenced) <= max(_ROUNDING_ERROR * np.abs(values).max(), _SMALLEST_VARIATION))


@contextlib.contextmanager
def _statsmodels_warnings_ignored() -> Iterator[None]:
    """Hide the expected warnings: poor starting values, an optimizer that stops early, and out-of-range p-values."""
    # The first import of statsmodels installs filters that enable these warnings, so it must precede the filter below.
    import statsmodels.tsa.statespace.sarimax  # noqa: F401

    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        yield
