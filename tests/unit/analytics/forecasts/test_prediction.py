"""Prediction intervals: their coverage on series that break ARIMA's assumptions, and forecasts after an excursion."""

import numpy as np
import pytest

from raftchaos.analytics.forecasts.decomposition import decompose
from raftchaos.analytics.forecasts.model import fit_model
from raftchaos.analytics.forecasts.prediction import Prediction
from raftchaos.analytics.series import Floats, Series
from tests.support.analytics.autoregressive_series import ar1
from tests.support.analytics.seasonal_series import hourly, wave
from tests.support.sweeps import sweep

CALM = np.full(34, 150.0)
RISE = np.linspace(158, 480, 40)


def coverage(prediction: Prediction, future: Floats, level: float) -> float:
    low, high = prediction.interval(level)
    return float(np.mean((low <= future) & (future <= high)))


def latency(levels: Floats, amplitude: float, seed: int) -> Series:
    """Return a reading every 30 s, with a season of three minutes and 4 % of noise."""
    values = (levels + amplitude * wave(len(levels), 6)) * (1 + 0.04 * ar1(len(levels), 0.0, seed))
    return Series.regular(0.0, 30.0, values)


# ---- calibration


@pytest.mark.simulation
def test_intervals_hold_although_a_season_of_few_cycles_fits_its_own_noise() -> None:
    shares = []
    for seed in range(12):
        values = 100 + 10 * wave(141, 40) + ar1(141, 0.0, seed)
        prediction = fit_model(hourly(values[:101]), 40, periods=(40,)).predict(40)
        shares.append([coverage(prediction, values[101:], level) for level in (0.8, 0.95)])
    in80, in95 = np.mean(shares, axis=0)
    assert 0.76 < in80 < 0.9
    assert 0.93 < in95 < 0.99


def test_the_interval_of_a_shop_is_wide_by_day_and_narrow_by_night() -> None:
    is_open = np.arange(24 * 40) % 24 >= 14
    orders = np.random.default_rng(1).poisson(np.where(is_open, 40, 0.3)).astype(np.float64)
    prediction = fit_model(hourly(orders[:720]), 24, periods=(24,)).predict(24)
    low, high = prediction.interval(0.95)
    assert np.mean((high - low)[16:22]) > 3 * np.mean((high - low)[2:12])
    assert coverage(prediction, orders[720:].reshape(-1, 24), 0.95) > 0.92


def test_spikes_that_recur_are_within_the_interval_on_their_side() -> None:
    values = ar1(900, 0.0, 1) + 30 * (np.random.default_rng(2).random(900) < 0.1)
    prediction = fit_model(hourly(values[:600]), 10, periods=()).predict(10)
    low, high = prediction.interval(0.95)
    assert coverage(prediction, values[600:].reshape(-1, 10), 0.95) > 0.93
    assert np.all(high - prediction.median > 1.5 * (prediction.median - low))


def test_the_interval_of_heavy_tails_is_narrower_than_the_normal_one_at_80_percent() -> None:
    values = np.random.default_rng(1).laplace(size=3_000) * np.random.default_rng(2).choice([0.5, 2], 3_000)
    prediction = fit_model(hourly(values[:1_000]), 10, periods=()).predict(10)
    assert coverage(prediction, values[1_000:].reshape(-1, 10), 0.8) == pytest.approx(0.8, abs=0.035)


@pytest.mark.simulation
def test_a_short_series_gets_about_the_intervals_of_its_noise() -> None:
    widths = []
    for seed in range(9):
        values = ar1(30, 0.0, seed)
        low, high = fit_model(hourly(values), 30).predict(30).interval(0.95)
        widths.append((high - low) / values.std(ddof=1))
    assert np.median(widths) == pytest.approx(2 * 2.08, rel=0.15)  # Student's interval for 30 readings


def test_a_forecast_may_reach_further_than_its_calibration() -> None:
    low, high = fit_model(hourly(np.cumsum(ar1(100, 0.0, 5))), 3).predict(500).interval(0.95)
    assert np.all(np.diff(high - low)[3:] > 0)


# ---- excursions


@pytest.mark.parametrize("amplitude", sweep([0, 22], quick=[0]))
@pytest.mark.parametrize(
    ("excursion", "level", "readings_after"),
    [
        pytest.param(RISE, 150, 2, id="just repaired"),
        pytest.param(RISE, 150, 8, id="repaired"),
        pytest.param(RISE, 150, 40, id="repaired 20 minutes ago"),
        pytest.param(np.r_[RISE, RISE[::-7]], 150, 6, id="repaired gradually"),
        pytest.param(RISE, 250, 8, id="repaired in part"),
        pytest.param(np.full(24, 475), 170, 2, id="plateau"),
        pytest.param(np.array([260, 370, 480, 480, 480, 370, 260]), 170, 8, id="bump"),
    ],
)
def test_an_excursion_that_has_ended_is_not_forecast(
    excursion: Floats, level: float, readings_after: int, amplitude: float
) -> None:
    series = latency(np.r_[CALM, excursion, np.full(readings_after, level)], amplitude, seed=1)
    prediction = fit_model(series, 60).predict(60)
    low, high = prediction.interval(0.95)
    assert prediction.median[-6:].mean() == pytest.approx(level, rel=0.15)
    assert low.min() > level / 2
    assert high.max() < 1.7 * level


def test_logarithms_do_not_make_an_interval_far_wider_than_all_readings() -> None:
    series = latency(np.r_[CALM, RISE, 400, 320, 240], amplitude=0, seed=1)
    assert fit_model(series, 60).predict(60).interval(0.95)[1].max() < 5 * RISE[-1]


@pytest.mark.parametrize("amplitude", [0, 22])
@pytest.mark.parametrize("length", sweep([20, 30, 40], quick=[20]))
def test_a_rise_that_goes_on_is_continued(length: int, amplitude: float) -> None:
    levels = np.r_[CALM, 150 + 8.5 * np.arange(1, length + 31)]
    for seed in range(4):
        series = latency(levels[:-30], amplitude, seed)
        assert fit_model(series, 30).predict(30).median[-6:].mean() == pytest.approx(levels[-6:].mean(), rel=0.15)


@pytest.mark.simulation
@pytest.mark.parametrize("amplitude", [0, 22])
@pytest.mark.parametrize("length", [20, 30])
def test_a_rise_that_goes_on_is_the_trend(length: int, amplitude: float) -> None:
    levels = np.r_[CALM, RISE[:length]]
    for seed in range(4):
        assert decompose(latency(levels, amplitude, seed)).components.trend[-1] == pytest.approx(levels[-1], rel=0.08)
