"""Forecasts from days of fine readings: seasons, drift, clean-ups and the time to a limit."""

import pickle

import numpy as np
import pytest

from raftchaos.analytics.forecasts.blocks import DAY
from raftchaos.analytics.forecasts.cleanups import find_cleanups
from raftchaos.analytics.forecasts.decomposition import decompose
from raftchaos.analytics.forecasts.long_range import LongRangeForecast, fit_long_range
from raftchaos.analytics.forecasts.model import fit_model
from raftchaos.analytics.forecasts.results import to_forecast
from raftchaos.analytics.results.views import Crossing, Limit
from raftchaos.analytics.series import Floats, Series
from raftchaos.analytics.trends.trend import find_trend
from tests.support.analytics.autoregressive_series import ar1

STEPS_PER_DAY = 288
DAYS = np.arange(-14 * STEPS_PER_DAY, 0) / STEPS_PER_DAY
"""The time of each reading. All series end at the time 0."""
NOISE = ar1(len(DAYS), 0.0, 1)
DAILY = np.sin(2 * np.pi * DAYS)
GROWING = 85 + 5 * DAYS + 0.03 * NOISE
CLEANED = GROWING + 25 * (DAYS < -4.3) + 22 * (DAYS < -8.1) + 10 * (DAYS < -11.7)
FULL = Limit(value=100, side="upper", source="objective")
EMPTY = Limit(value=0, side="lower", source="objective")


def series(values: Floats, step: float = 300) -> Series:
    return Series.regular(-step * len(values), step, values)


def long_range(values: Floats, step: float = 300) -> LongRangeForecast:
    return fit_long_range(series(values, step)).forecast


def days_left(forecast: LongRangeForecast, limit: Limit = FULL) -> float | None:
    crossing = forecast.path.crossing(limit)
    return None if crossing is None or crossing.expected is None else crossing.expected / DAY


def during(first_day: float, last_day: float) -> Floats:
    return np.asarray((first_day <= DAYS) & (last_day > DAYS), dtype=np.float64)


def with_gap(values: Floats, first_day: float, last_day: float) -> Floats:
    return np.where(during(first_day, last_day), np.nan, values)


# ---- seasons and levels


@pytest.mark.simulation
@pytest.mark.parametrize(
    ("signal", "periods"),
    [
        pytest.param(0 * DAYS, (), id="noise"),
        pytest.param(10 * DAILY, (288,), id="day"),
        pytest.param(10.0 * (np.arange(len(DAYS)) % 12 == 0), (12,), id="hourly job"),
        pytest.param(10 * np.sin(2 * np.pi * DAYS * 24 / 7), (84,), id="seven hours"),
        pytest.param(10 * DAILY - 15 * ((DAYS + 2) % 7 < 2), (288, 2016), id="week"),
    ],
)
def test_only_the_seasons_that_a_series_has_are_forecast(signal: Floats, periods: tuple[int, ...]) -> None:
    values = signal + NOISE
    model = fit_model(series(values[:-STEPS_PER_DAY]), STEPS_PER_DAY)
    prediction = model.predict(STEPS_PER_DAY)
    low, high = prediction.interval(0.95)
    future = values[-STEPS_PER_DAY:]
    assert model.periods == periods
    assert np.abs(prediction.median - signal[-STEPS_PER_DAY:]).mean() < 0.7
    assert np.mean((low <= future) & (future <= high)) > 0.9


def test_a_season_keeps_its_phase_across_gaps() -> None:
    values = with_gap(with_gap(10 * DAILY + 0.1 * NOISE, -6, -3.5), -0.3, 0)
    forecast = long_range(values)
    assert forecast.path.times[0] == 0
    assert forecast.path.at(DAY / 4).value == pytest.approx(10, abs=0.5)
    assert forecast.seasons.at(DAY * DAYS) == pytest.approx(10 * DAILY, abs=0.5)


def test_a_constant_is_continued_exactly() -> None:
    forecast = long_range(np.full(len(DAYS), 0.1))
    assert (forecast.path.quantiles == 0.1).all()


@pytest.mark.simulation
@pytest.mark.parametrize(
    "values",
    [
        pytest.param(80 + 15 * during(-0.5, 0) + 0.1 * NOISE, id="a step today"),
        pytest.param(50 + 30 * during(-0.5, 0) + 15 * (DAYS % 1) + 0.1 * NOISE, id="a step and a nightly job"),
        pytest.param(150 - 80 * during(-0.1, 0) + NOISE, id="just repaired"),
        pytest.param(70 + 10 * DAILY + 900 * during(-0.6, -0.4) + NOISE, id="an incident today"),
        pytest.param(500.0 * (NOISE > 2), id="mostly zero"),
        pytest.param(97 + 0.01 * (np.cumsum(NOISE) - NOISE.sum()), id="random walk"),
        pytest.param(95 + 5 * np.minimum(DAYS + 2, 0) + 0.03 * NOISE, id="growth has ended"),
    ],
)
def test_no_crossing_is_expected_without_growth(values: Floats) -> None:
    forecast = long_range(values)
    assert forecast.drift_per_second == 0
    assert days_left(forecast) is None


# ---- the time to a limit


@pytest.mark.parametrize(
    "values",
    [
        pytest.param(GROWING, id="steady"),
        pytest.param(85 + 5 * DAYS, id="no noise"),
        pytest.param(np.round(GROWING), id="rounded"),
        pytest.param(GROWING[-3 * STEPS_PER_DAY :], id="three days"),
        pytest.param(with_gap(with_gap(GROWING, -9, -5.5), -0.2, 0), id="gaps"),
        pytest.param(GROWING - 40 * (DAYS < -5), id="one import"),
        pytest.param(GROWING - 5 * np.minimum(DAYS + 1, 0), id="since yesterday"),
        pytest.param(GROWING - 5 * np.minimum(DAYS + 1, 0) + 3 * during(-0.2, -0.15), id="and a temporary file"),
        pytest.param(GROWING - 4 * np.minimum(DAYS + 3, 0), id="sped up"),
        pytest.param(GROWING + 20 * (DAYS % 1) - 19, id="nightly job"),
        pytest.param(CLEANED, id="cleaned"),
        pytest.param(with_gap(CLEANED, -4.4, -4.2), id="cleaned in a gap"),
    ],
)
def test_used_and_free_space_run_out_in_three_days(values: Floats) -> None:
    assert days_left(long_range(values)) == pytest.approx(3, rel=0.1)
    assert days_left(long_range(1e10 * (100 - values)), EMPTY) == pytest.approx(3, rel=0.1)


@pytest.mark.simulation
@pytest.mark.parametrize("step", [60, 420, 900, 3_600])
def test_the_time_to_a_limit_does_not_depend_on_the_step(step: float) -> None:
    values = np.interp(np.arange(-7, 0, step / DAY), DAYS, CLEANED)
    forecast = long_range(values, step)
    assert days_left(forecast) == pytest.approx(3, rel=0.05)
    assert forecast.drift_per_second == pytest.approx(5 / DAY, rel=0.05)


def test_the_time_to_a_limit_has_a_range_and_counts_from_now() -> None:
    forecast = long_range(GROWING + 0.05 * (np.cumsum(NOISE) - NOISE.sum()))
    today = forecast.path.crossing(FULL)
    assert today is not None
    assert today.expected is not None
    assert today.latest is not None
    assert 2 * DAY < today.earliest < today.expected < today.latest < 5 * DAY
    assert forecast.path.between(DAY, 30 * DAY).crossing(FULL) == today
    assert forecast.path.between(10 * DAY, 30 * DAY).crossing(FULL) == Crossing(10 * DAY, 10 * DAY, 10 * DAY)


@pytest.mark.simulation
@pytest.mark.parametrize(("history_days", "days_ahead"), [(0.25, 0.25), (5, 11), (14, 30)])
def test_a_small_forecast_reaches_as_far_as_its_history_supports(history_days: float, days_ahead: float) -> None:
    forecast = long_range((GROWING + DAILY)[-history_days <= DAYS])
    assert forecast.path.end / DAY == pytest.approx(days_ahead, abs=0.01)
    assert len(pickle.dumps(forecast)) < 40_000


# ---- clean-ups


def test_a_cleanup_that_takes_half_an_hour_counts_once() -> None:
    (cleanup,) = find_cleanups(series(GROWING + np.interp(DAYS, [-4, -3.98], [30, 0])))
    assert (cleanup.before, cleanup.after) == pytest.approx((95, 65), abs=0.3)


@pytest.mark.parametrize(
    "values",
    [
        pytest.param(GROWING + 20 * during(-3.5, -3), id="temporary file"),
        pytest.param(GROWING + 20 * (DAYS % 1), id="nightly job"),
        pytest.param(GROWING - 50 * during(-3, -2.8) * (-2.8 - DAYS) / 0.2, id="outage with a slow recovery"),
        pytest.param(50 + 30 * (DAYS < -4) + 0.1 * NOISE, id="level shift"),
        pytest.param(30 * (DAYS % 0.13) + 0.001 * NOISE, id="garbage collector"),
    ],
)
def test_other_drops_are_no_cleanups(values: Floats) -> None:
    assert find_cleanups(series(values)) == ()


@pytest.mark.simulation
def test_cleanups_at_equal_distances_are_no_season_in_any_analysis() -> None:
    disk = series(60 + 5 * (DAYS % 3.3) + 0.03 * NOISE)
    fit = fit_long_range(disk)
    for decomposed in (decompose(disk), fit.decomposed):
        assert not decomposed.components.seasonal
        assert decomposed.components.trend == pytest.approx(disk.values, abs=0.3)
    assert "unless it is cleaned, as before" in to_forecast("disk", fit.model, fit.model.predict(1)).notes[-1]
    trend = find_trend(disk)
    assert trend.direction == "increasing"
    assert trend.rate_per_hour == pytest.approx(5 / 24, rel=0.02)
    assert [point.before for point in trend.change_points] == pytest.approx([76.5] * 4, abs=0.2)
    assert trend.summary.endswith("apart from 4 clean-ups")
