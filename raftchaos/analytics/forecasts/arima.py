"""Selects, fits and applies a non-seasonal ARIMA model with statsmodels.

The selection follows Hyndman & Khandakar 2008. KPSS stationarity tests decide how many times to difference the series.
The corrected Akaike information criterion (AICc) then chooses among models fitted by maximum likelihood. A short, fixed
list of orders replaces the stepwise search of that paper.

NaN marks a missing reading, which the Kalman filter skips.
"""

import contextlib
import math
import warnings
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt
lazy from scipy.stats import linregress

from raftchaos.analytics.forecasts.lazy_libraries import lazy_libraries
from raftchaos.analytics.forecasts.seasonality import interpolated
from raftchaos.analytics.regression.significance import drift_test, least_squares
from raftchaos.analytics.series import Floats

FEW_READINGS: Final = 20
"""Fewer readings, as after a structural break, say too little about their autocorrelation or their best scale."""

# A search among more orders is no more accurate on real series.
_ARMA_ORDERS: Final = ((0, 0), (1, 0), (0, 1), (1, 1), (2, 0), (2, 1))  # (p, q); AR(2) can describe cycles
_MAX_DIFFERENCES: Final = 2
_KPSS_ALPHA: Final = 0.05
_DRIFT_ALPHA: Final = 0.005  # strict, because a false drift grows with the horizon
_MIN_DRIFT_ERRORS: Final = 2.0  # in standard errors
_MIN_KPSS_READINGS: Final = 8  # fewer readings cannot reject stationarity at 5 %
_READINGS_PER_PARAMETER: Final = 4  # a model with fewer readings per parameter is not tried
_MAX_ITERATIONS: Final = 30  # if the optimizer needs more, the likelihood is nearly flat
_GRADIENT_TOLERANCE: Final = 1e-3  # further iterations would move a coefficient far less than its standard error
_DIFFUSE_VARIANCE: Final = 1e6  # of the initial state; a larger one causes rounding errors that mislead the optimizer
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

    @property
    def diffuse_states(self) -> int:
        """The number of readings that it takes to determine the level and the slope."""
        return self.d + self.constant


SMOOTHING_WITH_DRIFT: Final = Order(0, 1, 1, constant=True)
"""The equivalent of exponential smoothing with drift, which suits most series."""


class FitError(Exception):
    """A model of one order could not be estimated."""


@dataclass(frozen=True, eq=False)
class Arima:
    """The parameters of a fitted model.

    The constant is not one of them. It is part of the state, so that the Kalman filter estimates it from the readings
    and includes its uncertainty in each forecast. That uncertainty dominates the intervals of a short series.
    """

    order: Order
    ar: Floats
    ma: Floats
    sigma: float
    """The standard deviation of the innovations; 0 if the readings lie on a line."""
    aicc: float

    def predict(self, values: Floats, horizon: int) -> tuple[Floats, Floats]:
        """Forecast the readings after `values`. Return means and standard deviations, each of shape (horizon,)."""
        baseline, filtered = self._filter(values, horizon)
        mean = baseline + self.sigma * filtered.forecasts[0]
        return mean[-horizon:], self.sigma * np.sqrt(filtered.forecasts_error_cov[0, 0, -horizon:])

    def predict_from(self, values: Floats, origins: npt.NDArray[np.int_], horizon: int) -> tuple[Floats, Floats]:
        """Return means and standard deviations of shape (len(origins), horizon), each row from `values[:origin]` alone.

        The Kalman filter runs only once, and its states at all origins are then advanced together. The alternative,
        statsmodels' `get_prediction`, would filter the series again for every origin.
        """
        baseline, filtered = self._filter(values, horizon)
        states = filtered.predicted_state.T[origins]
        covariances = filtered.predicted_state_cov.T[origins]
        transition = filtered.transition[:, :, 0]
        innovation_covariance = filtered.selection[:, :, 0] @ filtered.selection[:, :, 0].T
        designs = np.broadcast_to(filtered.design[0].T, (len(baseline), len(transition)))
        means, variances = np.empty((2, len(origins), horizon))
        for step in range(horizon):
            design = designs[origins + step]
            means[:, step] = baseline[origins + step] + self.sigma * np.sum(design * states, axis=1)
            variances[:, step] = np.einsum("oi,oij,oj->o", design, covariances, design)
            states = states @ transition.T
            covariances = transition @ covariances @ transition.T + innovation_covariance
        return means, self.sigma * np.sqrt(variances)

    def is_drift_clear(self, values: Floats) -> bool:
        """Return whether the drift, which the model must have, is large compared with its standard error."""
        baseline, filtered = self._filter(values, horizon=0)
        drift = baseline[1] - baseline[0] + self.sigma * filtered.filtered_state[-1, -1]
        return bool(abs(drift) > _MIN_DRIFT_ERRORS * self.sigma * np.sqrt(filtered.filtered_state_cov[-1, -1, -1]))

    def _filter(self, values: Floats, horizon: int) -> tuple[Floats, Any]:
        """Run the Kalman filter up to the horizon. Return the baseline, and the results in units of `sigma` from it."""
        values = np.r_[values, np.full(horizon, np.nan)]
        baseline = _baseline(values, self.order)
        with _statsmodels_warnings_ignored():
            model = _state_space((values - baseline) / (self.sigma or 1.0), self.order, concentrate_scale=False)
            return baseline, model.filter(np.r_[self.ar, self.ma, 1.0], return_ssm=True)


class Selection(NamedTuple):
    """The best model, and the reason for each order that could not be fitted."""

    best: Arima
    failures: dict[Order, str]


def select_arima(values: Floats) -> Selection:
    """Fit each candidate order, and select the model with the lowest AICc.

    `values` has the shape (n,), at least three readings, and no seasons. A model is always found, because fitting
    ARIMA(0, d, 0) needs no optimizer and cannot fail.
    """
    has_drift = _has_drift(values)
    d = max(differences_needed(values), int(has_drift))
    # With d = 0, the model always has a constant. With d = 2 it never has one, as that would imply a quadratic trend.
    constant = d == 0 or (d == 1 and has_drift)
    simplest = fit_arima(values, Order(0, d, 0, constant))
    if simplest.sigma == 0:
        return Selection(simplest, {})
    count = int(np.isfinite(values).sum()) - d
    models = [simplest]
    failures = {}
    # The differences of a noisy line need an MA term. Without it, the drift would rest on the first and last readings.
    for order in (Order(p, d, q, constant) for p, q in _ARMA_ORDERS if q or not has_drift):
        if order == simplest.order or count < _READINGS_PER_PARAMETER * _parameter_count(order):
            continue
        try:
            models.append(fit_arima(values, order))
        except FitError as error:
            failures[order] = str(error)
    return Selection(min(models, key=lambda model: model.aicc), failures)


def differences_needed(values: Floats) -> int:
    """Return how many times (0 to 2) the series must be differenced until the KPSS test accepts it as stationary."""
    with lazy_libraries():
        from statsmodels.tsa.stattools import kpss

    for d in range(_MAX_DIFFERENCES):
        differenced = np.diff(interpolated(values), d)[np.isfinite(values[d:])]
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

    `values` has the shape (n,), and at least three readings.

    Raises:
        FitError: The optimizer failed. This does not happen with p = q = 0.
    """
    is_present = np.isfinite(values)
    for exact_order in (Order(0, 0, 0, constant=True), Order(0, 1, 0, constant=True)):
        if _is_constant((values - _baseline(values, exact_order))[is_present], values):
            return Arima(exact_order, np.zeros(0), np.zeros(0), sigma=0.0, aicc=-math.inf)

    deviations = values - _baseline(values, order)
    scale = float(np.sqrt(np.mean(np.diff(deviations[is_present]) ** 2)))  # the filter expects innovations of about 1
    parameters = np.zeros(order.p + order.q)
    with _statsmodels_warnings_ignored():
        model = _state_space(deviations / scale, order, concentrate_scale=True)
        try:
            if len(parameters):
                parameters = model.fit(
                    parameters, maxiter=_MAX_ITERATIONS, pgtol=_GRADIENT_TOLERANCE, disp=False, return_params=True
                )
            result = model.filter(parameters, return_ssm=True)
        except (ValueError, IndexError, np.linalg.LinAlgError) as error:
            raise FitError(str(error)) from error
    if not (math.isfinite(result.llf) and result.scale > 0):
        raise FitError("the likelihood is not finite")

    ar, ma = np.split(parameters, [order.p])
    count = int(is_present.sum()) - order.diffuse_states
    aicc = _aicc(float(result.llf) - count * math.log(scale), count, _parameter_count(order))
    inverse_roots = np.roots(np.r_[1, -ar])
    if order.p and np.abs(inverse_roots).max() > _MAX_INVERSE_AR_ROOT:
        aicc = math.inf  # prevents this model from being selected
    return Arima(order, ar, ma, scale * math.sqrt(result.scale), aicc)


def _has_drift(values: Floats) -> bool:
    """Test whether the readings rise or fall steadily, either along a line or as a random walk."""
    positions = np.flatnonzero(np.isfinite(values))
    readings = values[positions]
    if _is_constant(readings, values):
        return False
    if len(readings) < FEW_READINGS:
        return bool(linregress(positions, readings / np.ptp(readings)).pvalue < _DRIFT_ALPHA)
    if drift_test(np.diff(readings) / np.diff(positions)).p_value < _DRIFT_ALPHA:
        return True
    if least_squares(positions.astype(np.float64), readings).p_value >= _DRIFT_ALPHA:
        return False
    # A level that wanders beneath noise also seems to follow a line. Exponential smoothing allows for the wandering.
    try:
        return fit_arima(values, SMOOTHING_WITH_DRIFT).is_drift_clear(values)
    except FitError:
        return False


def _baseline(values: Floats, order: Order) -> Floats:
    """Return the first reading as a constant, or the line from it to the last reading if the model can have a slope.

    Subtracting it does not change the model, but keeps the state near 0, as the filter's diffuse prior assumes.
    """
    if not order.diffuse_states:  # the mean of such a model is 0
        return np.zeros(len(values))
    first, last = np.flatnonzero(np.isfinite(values))[[0, -1]]
    slope = (values[last] - values[first]) / (last - first) if order.diffuse_states > 1 else 0.0
    return np.asarray(values[first] + slope * (np.arange(len(values)) - first))


def _state_space(values: Floats, order: Order, *, concentrate_scale: bool) -> Any:
    with lazy_libraries():
        from statsmodels.tsa.statespace.sarimax import SARIMAX

    model = SARIMAX(
        values,
        exog=np.arange(len(values), dtype=np.float64) ** order.d if order.constant else None,
        order=(order.p, order.d, order.q),
        mle_regression=False,
        concentrate_scale=concentrate_scale,
        initial_variance=_DIFFUSE_VARIANCE,
    )
    # By default, the likelihood leaves out the first steps, whether or not they have readings.
    model.loglikelihood_burn = int(np.flatnonzero(np.isfinite(values))[order.diffuse_states])
    return model


def _parameter_count(order: Order) -> int:
    return order.p + order.q + int(order.constant) + 1  # the extra parameter is the innovation variance


def _aicc(log_likelihood: float, readings: int, parameters: int) -> float:
    with lazy_libraries():
        from statsmodels.tools.eval_measures import aicc

    if readings <= parameters + 1:
        return math.inf
    return float(aicc(log_likelihood, readings, parameters))


def _is_constant(differenced: Floats, values: Floats) -> bool:
    return bool(np.ptp(differenced) <= max(_ROUNDING_ERROR * np.nanmax(np.abs(values)), _SMALLEST_VARIATION))


@contextlib.contextmanager
def _statsmodels_warnings_ignored() -> Iterator[None]:
    """Hide the expected warnings: poor starting values, an optimizer that stops early, and out-of-range p-values."""
    # The first import of statsmodels installs filters that enable these warnings, so it must precede the filter below.
    with lazy_libraries():
        import statsmodels.tsa.statespace.sarimax  # noqa: F401

    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        yield
