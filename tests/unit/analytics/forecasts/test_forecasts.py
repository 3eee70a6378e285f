"""Forecasts: agreement with statsmodels, model selection, intervals and limits."""

import subprocess
import sys

import numpy as np
import pytest
lazy from statsmodels.tsa.arima.model import ARIMA
lazy from statsmodels.tsa.forecasting.stl import STLForecast

from raftchaos.analytics.forecasts.arima import Order, differences_needed, fit_arima, select_arima
from raftchaos.analytics.forecasts.model import MAX_HISTORY, ForecastModel, StlArimaModel, fit_model, naive_forecast
from raftchaos.analytics.forecasts.prediction import Prediction
from raftchaos.analytics.forecasts.results import to_forecast
from raftchaos.analytics.forecasts.wording import model_name
from raftchaos.analytics.series import Floats, Series
from raftchaos.common.errors import UsageError
from tests.support.analytics.autoregressive_series import ar1
from tests.support.analytics.seasonal_series import HOUR, START, daily, hourly, wave
from tests.support.paths import REPOSITORY_ROOT


def forecast(values: Floats, horizon: int) -> Prediction:
    return fit_model(hourly(values), horizon).predict(horizon)


@pytest.fixture(scope="module")
def week() -> ForecastModel:
    """The model of the first seven of eight days."""
    return fit_model(hourly(daily(24 * 8)[:-24]), 24)


# ---- ARIMA


def test_the_parameters_of_an_autoregression_are_recovered_in_any_unit() -> None:
    values = 5e9 + 1e6 * ar1(800, 0.7, 1)
    model = fit_arima(values, Order(1, 0, 0, constant=True))
    assert model.ar == pytest.approx([0.7], abs=0.07)
    assert model.sigma == pytest.approx(1e6, rel=0.1)
    assert model.predict(values, 100)[0][-1] == pytest.approx(5e9, abs=5e5)


def test_noise_is_not_differenced_and_a_random_walk_is_differenced_once() -> None:
    assert differences_needed(ar1(200, 0.0, 5)) == 0
    assert differences_needed(np.cumsum(ar1(200, 0.0, 5))) == 1
    assert differences_needed(np.ones(20)) == 0


def test_a_random_walk_gets_a_drift_only_if_it_has_one() -> None:
    steps = ar1(100, 0.0, 5)
    walk = np.cumsum(steps + 1)
    assert np.diff(select_arima(walk).best.predict(walk, 20)[0])[-1] == pytest.approx(1.0, abs=0.3)
    assert select_arima(np.cumsum(steps - steps.mean())).best.order.constant is False


@pytest.mark.parametrize("order", [Order(1, 0, 1, True), Order(1, 1, 1, True), Order(0, 2, 1, False)])
def test_a_backtest_forecasts_as_statsmodels_does_from_the_same_readings(order: Order) -> None:
    values = 50 + ar1(120, 0.5, 2)
    for _ in range(order.d):
        values = np.cumsum(values)
    model = fit_arima(values, order)
    mean, deviation = model.predict(values[:90], 6)
    means, deviations = model.predict_from(values, np.array([90, 100]), 6)
    assert means[0] == pytest.approx(mean)
    assert deviations[0] == pytest.approx(deviation)


# ---- the whole model


@pytest.mark.filterwarnings("ignore:::statsmodels")
def test_one_season_is_forecast_as_by_stlforecast(week: ForecastModel) -> None:
    assert isinstance(week, StlArimaModel)
    values = week.history.series.values
    scaled = np.log(values) if week.log_scale else values
    reference = STLForecast(
        scaled, ARIMA, model_kwargs={"order": week.arima.order[:3]}, period=24, seasonal=11, seasonal_deg=0
    )
    expected = reference.fit(inner_iter=2).get_prediction(len(values), len(values) + 23)
    prediction = week.predict(24)
    assert prediction.location == pytest.approx(expected.predicted_mean, abs=0.2 * week.arima.sigma)
    assert prediction.deviation == pytest.approx(expected.se_mean, rel=0.05)


def test_the_next_day_is_forecast_within_its_intervals(week: ForecastModel) -> None:
    values = daily(24 * 8)
    prediction = week.predict(24)
    assert week.periods == (24,)
    assert np.abs(prediction.median - values[-24:]).mean() < 2.5
    low, high = prediction.interval(0.95)
    assert ((low <= values[-24:]) & (values[-24:] <= high)).mean() > 0.8
    assert prediction.times[0] == START + HOUR * 24 * 7
    assert naive_forecast(week, 24).tolist() == values[-48:-24].tolist()


@pytest.mark.simulation
def test_a_long_series_with_two_seasons_is_forecast_from_its_latest_part() -> None:
    count = MAX_HISTORY + 500
    signal = 5 * wave(count, 60) + 20 * wave(count, 1440)
    model = fit_model(Series.regular(0.0, 60.0, (signal + ar1(count, 0.0, 8))[:-60]), 60, periods=(60, 1440))
    assert model.periods == (60, 1440)
    assert len(model.history.series) == MAX_HISTORY
    assert model.predict(60).median == pytest.approx(signal[-60:], abs=1.5)


def test_a_period_that_the_series_does_not_have_is_ignored() -> None:
    assert fit_model(hourly(ar1(80, 0.0, 3)), 3, periods=(4, 60)).periods == ()


@pytest.mark.simulation
def test_growth_by_a_share_is_modeled_on_a_log_scale() -> None:
    steps = np.random.default_rng(5).normal(0.02, 0.05, 150)
    assert forecast(np.exp(3 + np.cumsum(steps)), 1).log_scale
    assert not forecast(10 + np.arange(150) + ar1(150, 0.0, 5), 1).log_scale


def test_the_first_errors_of_a_metric_do_not_make_its_intervals_endless() -> None:
    values = np.zeros(500)
    values[400:] = np.random.default_rng(1).poisson(0.5, 100)
    low, high = forecast(values, 30).interval(0.95)
    assert low.min() > -10
    assert high.max() < 10


def test_ten_readings_with_a_gap_are_enough() -> None:
    values = ar1(11, 0.0, 12)
    values[3] = np.nan
    model = fit_model(hourly(values), 3)
    result = to_forecast("requests", model, model.predict(3))
    assert result.notes == ("1 reading is missing.",)
    assert len(result.points) == 3
    assert all(step.low95 < step.low80 < step.value < step.high80 < step.high95 for step in result.points)


@pytest.mark.parametrize("slope", [0.0, 0.1])
def test_a_series_without_noise_is_continued_exactly(slope: float) -> None:
    values = 5 + slope * np.arange(23)
    prediction = forecast(values[:20], 3)
    for bound in prediction.interval(0.95):
        assert bound == pytest.approx(values[20:])


def test_noise_too_small_to_square_counts_as_none() -> None:
    assert not forecast(1e-200 * ar1(20, 0.0, 1), 3).deviation.any()


@pytest.mark.parametrize(
    ("count", "horizon", "message"), [(9, 3, "at least 10"), (20, 0, "horizon of 0"), (20, 10**6, "horizon of")]
)
def test_an_impossible_forecast_is_refused(count: int, horizon: int, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        forecast(np.ones(count), horizon)


@pytest.mark.simulation
def test_the_first_fit_of_a_process_writes_no_warnings() -> None:
    """Importing statsmodels switches its warnings on, and an earlier test may already have imported it here."""
    code = (
        "from tests.support.analytics.autoregressive_series import ar1;"
        "from raftchaos.analytics.forecasts.arima import select_arima;"
        "select_arima(50 + ar1(20, 0.0, 1))"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=REPOSITORY_ROOT, capture_output=True, timeout=100, check=True
    )
    assert not done.stderr


# ---- bounds


def test_impossible_values_are_not_predicted() -> None:
    model = fit_model(hourly(np.random.default_rng(13).poisson(1.0, 60).astype(np.float64)), 20)
    prediction = model.predict(20)
    assert prediction.interval(0.95)[0].min() < 0
    result = to_forecast("total_events", model, prediction, (0.0, np.inf))
    assert min(step.low95 for step in result.points) == 0.0


def test_a_single_past_outage_does_not_make_another_likely() -> None:
    errors = np.zeros(300)
    errors[200:215] = 0.5
    assert forecast(errors, 30).interval(0.8)[1].max() < 0.1


def test_the_names_of_models() -> None:
    assert model_name((), Order(1, 0, 0, constant=True), log_scale=False) == "ARIMA(1,0,0)"
    name = model_name((24, 168), Order(0, 1, 1, constant=True), log_scale=True)
    assert name == "MSTL(24,168) + ARIMA(0,1,1) with drift on a log scale"
