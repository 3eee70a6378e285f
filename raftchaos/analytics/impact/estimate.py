"""Estimates the impact of an experiment from its control group, or else from the time before and after the fault.

A fault can apply to a random sample of the requests. The other requests form the control group. Both groups run at the
same time, so any other influence affects both, and the difference between them is the fault's effect.

Without a control group, the metric is regressed on a constant, a linear trend, and indicators for "during" and "after"
the fault. This is an interrupted time series analysis (Bernal, Cummins & Gasparrini 2017, *Int. J. Epidemiology* 46).
The regression is fitted by generalized least squares with first-order autoregressive, or AR(1), errors. Their lag-1
autocorrelation is called ρ (rho).
"""

import math
from typing import Final, NamedTuple

import numpy as np
lazy from scipy.special import stdtrit

from raftchaos.analytics.impact.samples import RequestSample, error_ratio_change, quantile_change
from raftchaos.analytics.results.recorded_metrics import base_name
from raftchaos.analytics.results.views import Estimate, Impact
from raftchaos.analytics.series import Floats, Series
from raftchaos.common.errors import UsageError

_METRIC_LABELS: Final = {
    "latency_p50": "p50",
    "latency_p95": "p95",
    "latency_p99": "p99",
    "error_ratio": "share of errors",
}
MIN_READINGS_BEFORE: Final = 12
"""The minimum number of readings before the fault that the regression needs."""
MIN_READINGS_DURING: Final = 3
"""The minimum number of readings during the fault that the regression needs.

If either minimum is not met, the effect is a plain difference of means, without a confidence interval.
"""
_RHO_ITERATIONS: Final = 4
_MAX_RHO: Final = 0.98


def impact_by_control(faulted: RequestSample, control: RequestSample, seed: int) -> tuple[Impact, ...]:
    """Return the fault's effect on p50 and p95 latency (in ms) and on the error ratio (in percentage points)."""
    effects = [(f"latency_p{round(100 * q)}", "ms", quantile_change(control, faulted, q, seed)) for q in (0.50, 0.95)]
    error_ratio_effect = error_ratio_change(control, faulted, seed)
    effects.append(("error_ratio", "%", _scale_estimate(error_ratio_effect, 100.0)))
    return tuple(
        Impact(
            metric=metric,
            unit=unit,
            effect=effect,
            method="controlGroup",
            summary=describe_effect(metric, unit, effect),
        )
        for metric, unit, effect in effects
        if not math.isnan(effect.value)
    )


def impact_by_time(metric: str, unit: str, series: Series, start: float, end: float) -> Impact:
    """Estimate the effect on `metric` of a fault from `start` to `end`, and the effect that remained afterward.

    Times are in seconds since the epoch.

    Raises:
        UsageError: `end` is not after `start`, or there are no readings before or during the fault.
    """
    if not start < end:
        raise UsageError(f"end ({end}) must be after start ({start})")
    has_reading = ~np.isnan(series.values)
    times = series.times[has_reading]
    values = series.values[has_reading]
    if base_name(metric) == "error_ratio":  # Use percentage points, as `impact_by_control` does.
        unit = "%"
        values = 100 * values
    is_before = times < start
    is_during = (times >= start) & (times < end)
    if not is_before.any() or not is_during.any():
        raise UsageError(
            f"{metric} needs readings both before and during the fault, but has {is_before.sum()} before and "
            f"{is_during.sum()} during it"
        )
    is_after = times >= end
    if is_before.sum() < MIN_READINGS_BEFORE or is_during.sum() < MIN_READINGS_DURING:
        effect = Estimate(value=float(values[is_during].mean() - values[is_before].mean()))
        lasting_effect = (
            Estimate(value=float(values[is_after].mean() - values[is_before].mean())) if is_after.any() else None
        )
    else:
        fit = _fit_interrupted_series(times, values, is_during, is_after, series.step)
        effect = fit.during
        lasting_effect = fit.after
        if unit == "%":
            effect = _as_possible_change_of_share(effect)
            lasting_effect = lasting_effect and _as_possible_change_of_share(lasting_effect)
    return Impact(
        metric=metric,
        unit=unit,
        effect=effect,
        lasting_effect=lasting_effect,
        method="interruptedTimeSeries",
        summary=describe_effect(metric, unit, effect),
    )


def describe_effect(metric: str, unit: str, effect: Estimate) -> str:
    """Format an effect for a report, such as `+212 ms p95 (95 % CI: 180 to 240)`."""
    name = _METRIC_LABELS.get(metric, metric)
    number = f"{effect.value:+.3g}" if abs(effect.value) < 100 else f"{effect.value:+.0f}"
    effect_text = " ".join(word for word in (number, unit, name) if word)
    if effect.low is None or effect.high is None:
        return f"{effect_text} (too little independent data for an interval)"
    return f"{effect_text} (95 % CI: {effect.low:.3g} to {effect.high:.3g})"


class _Effects(NamedTuple):
    during: Estimate
    after: Estimate | None


def _fit_interrupted_series(
    times: Floats, values: Floats, during: np.ndarray, after: np.ndarray, step: float
) -> _Effects:
    """Fit the regression by iterated Prais-Winsten estimation, and return its effects with 95% intervals.

    All arrays have the shape (n,), and `during` and `after` are masks. The autocorrelation ρ is estimated from the
    residuals and corrected for its bias as ρ̂ + (1 + 4ρ̂)/n (Kendall 1954).
    """
    trend = (times - times[0]) / max(step, times[-1] - times[0])
    columns = [np.ones(len(times)), trend, during.astype(np.float64)]
    if after.any():
        columns.append(after.astype(np.float64))
    design = np.column_stack(columns)
    rho = 0.0
    coefficients = np.zeros(design.shape[1])
    for _ in range(_RHO_ITERATIONS):
        coefficients = np.linalg.lstsq(
            _prais_winsten(design, rho), _prais_winsten(values[:, None], rho)[:, 0], rcond=None
        )[0]
        residuals = values - design @ coefficients
        sum_of_squares = float(residuals @ residuals)
        rho = float(residuals[1:] @ residuals[:-1]) / sum_of_squares if sum_of_squares > 0 else 0.0
        rho = min(_MAX_RHO, max(0.0, rho + (1 + 4 * rho) / len(values)))
    whitened_design = _prais_winsten(design, rho)
    whitened_values = _prais_winsten(values[:, None], rho)[:, 0]
    coefficients = np.linalg.lstsq(whitened_design, whitened_values, rcond=None)[0]
    residuals = whitened_values - whitened_design @ coefficients
    degrees_of_freedom = len(values) - design.shape[1]
    covariance = float(residuals @ residuals) / degrees_of_freedom * np.linalg.pinv(whitened_design.T @ whitened_design)
    effective_degrees = max(2.0, degrees_of_freedom * (1 - rho) / (1 + rho))
    margins = float(stdtrit(effective_degrees, 0.975)) * np.sqrt(np.diag(covariance))
    _intercept, _trend, during_effect, *after_effect = (
        Estimate(value=float(coefficient), low=float(coefficient - margin), high=float(coefficient + margin))
        for coefficient, margin in zip(coefficients, margins, strict=True)
    )
    return _Effects(during_effect, after_effect[0] if after_effect else None)


def _prais_winsten(rows: Floats, rho: float) -> Floats:
    """Subtract ρ times the previous row from each row, which makes AR(1) errors independent (Prais & Winsten 1954)."""
    first_row = rows[:1] * math.sqrt(1 - rho * rho)
    later_rows = rows[1:] - rho * rows[:-1]
    return np.vstack([first_row, later_rows])


def _as_possible_change_of_share(estimate: Estimate) -> Estimate:
    """Limit an estimate from the regression, and its interval, to the 100 points by which a share can change."""
    value, low, high = np.clip(np.array([estimate.value, estimate.low, estimate.high], float), -100, 100).tolist()
    return Estimate(value=value, low=low, high=high)


def _scale_estimate(estimate: Estimate, factor: float) -> Estimate:
    low = estimate.low
    high = estimate.high
    return Estimate(
        value=estimate.value * factor,
        low=None if low is None else low * factor,
        high=None if high is None else high * factor,
    )
