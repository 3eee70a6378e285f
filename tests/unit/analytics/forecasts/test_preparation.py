"""Series with gaps, outages and breaks, and short ones: their periods, trends and forecasts."""

import numpy as np
import pytest
lazy from statsmodels.datasets import sunspots

from raftchaos.analytics.forecasts.decomposition import decompose
from raftchaos.analytics.forecasts.model import fit_model
from raftchaos.analytics.forecasts.preparation import prepare
from raftchaos.analytics.forecasts.results import to_decomposition
from raftchaos.analytics.series import Floats, Series
from raftchaos.analytics.trends.trend import find_trend
from tests.support.analytics.autoregressive_series import ar1
from tests.support.analytics.seasonal_series import wave
from tests.support.sweeps import sweep


def series(values: Floats, step: float = 60.0) -> Series:
    return Series.regular(0.0, step, values)


def forecast(values: Floats, horizon: int) -> Floats:
    return fit_model(series(values), horizon).predict(horizon).median


def rising_latency(count: int, step: float = 60.0, seed: int = 1) -> Floats:
    """Return latencies that rise by 1.5 ms a minute, with a season of five minutes."""
    return 100 + step * np.arange(count) / 40 + 30 * wave(count, round(300 / step)) + 3 * ar1(count, 0.0, seed)


# ---- periods


@pytest.mark.parametrize("step", sweep([10, 30, 60], quick=[60]))
def test_the_fundamental_period_is_steady_as_a_series_grows(step: int) -> None:
    values = rising_latency(240 * 60 // step, step)
    for minutes in (*range(15, 40), 119, 120, 121, 240):
        assert prepare(series(values[: minutes * 60 // step], step)).periods == (300 // step,), minutes


def test_sunspots_have_a_cycle_of_eleven_years() -> None:
    assert prepare(series(sunspots.load_pandas().data["SUNACTIVITY"], 365.25 * 86_400)).periods == (11,)


@pytest.mark.simulation
@pytest.mark.parametrize(
    ("step", "waves", "periods"),
    [(600, (6, 144, 1008), (6, 144, 1008)), (60, (5, 60), (5, 60)), (3600, (8, 12, 24), (24,)), (60, (58,), (58,))],
)
def test_nested_seasons_are_reported_but_harmonics_are_not(
    step: int, waves: tuple[int, ...], periods: tuple[int, ...]
) -> None:
    count = 4 * max(waves)
    values = sum(10 * wave(count, period) for period in waves) + ar1(count, 0.0, 1)
    assert prepare(series(values, step)).periods == periods


@pytest.mark.simulation
@pytest.mark.parametrize("length", [1, 10, 150])
def test_an_outage_hides_no_season_and_stays_in_the_observed_values(length: int) -> None:
    values = 100 + 30 * wave(2016, 288) + 3 * ar1(2016, 0.0, 1)
    values[1000 : 1000 + length] = 5000
    result = to_decomposition("latency", decompose(series(values, 300)))
    assert [season.period_seconds for season in result.seasons] == [86_400]
    assert result.seasons[0].strength > 0.95
    assert result.observed == tuple(values)
    assert result.trend == pytest.approx(np.full(2016, 100), abs=3)


@pytest.mark.simulation
@pytest.mark.parametrize("period", [7, 20, 100])
def test_a_recurring_peak_is_no_outlier(period: int) -> None:
    values = 100 + 80 * (np.arange(8 * period) % period == 3) + ar1(8 * period, 0.0, 1)
    values[2 * period] = 5000
    prepared = prepare(series(values))
    assert prepared.periods == (period,)
    assert np.flatnonzero(prepared.outliers).tolist() == [2 * period]


def test_two_outages_define_no_period() -> None:
    values = 100 + 5 * wave(540, 52) + 0.3 * ar1(540, 0.0, 1)
    values[np.r_[40:42, 280:285, 425:430]] = 0
    values[133:142] = np.nan
    assert prepare(series(values, 7)).periods == (52,)


def test_the_readings_between_late_outages_of_a_rising_series_are_kept() -> None:
    values = 30 + np.arange(101.0) ** 3 / 14_000
    values[[93, 94, 97, 98]] = [490, 490, 0, 0]
    assert np.flatnonzero(prepare(series(values)).outliers).tolist() == [93, 94, 97, 98]


# ---- gaps


@pytest.mark.simulation
@pytest.mark.parametrize(("every", "length"), [(14, 2), (14, 7), (10, 3), (2, 1)])
def test_periodic_gaps_change_neither_period_nor_trend_nor_forecast(every: int, length: int) -> None:
    values = rising_latency(100, 30)
    values[np.arange(100) % every >= every - length] = np.nan
    history = series(values[:84], 30)
    model = fit_model(history, 16)
    assert model.periods == (10,)
    assert np.nanmean(np.abs(model.predict(16).median - values[84:])) < 5
    assert find_trend(history).direction == "increasing"


def test_a_forecast_starts_after_a_final_gap_and_is_less_certain_for_it() -> None:
    walk = np.cumsum(ar1(80, 0.0, 5))
    prediction = fit_model(series(np.r_[walk, np.full(10, np.nan)]), 1).predict(1)
    assert prediction.times[0] == 90 * 60
    assert prediction.deviation[0] == pytest.approx(fit_model(series(walk), 11).predict(11).deviation[-1], rel=0.01)


# ---- the end of a series


@pytest.mark.parametrize("amplitude", sweep([0, 20], quick=[20]))
@pytest.mark.parametrize("length", sweep([5, 12, 40], quick=[5]))
@pytest.mark.parametrize(("jump", "slope"), [(400, 0), (-60, 0), (0, 15)])
def test_a_lasting_change_is_followed(jump: int, slope: int, length: int, amplitude: int) -> None:
    elapsed = np.maximum(0, np.arange(130) - 119 + length)
    signal = 100 + amplitude * wave(130, 10) + jump * (elapsed > 0) + slope * elapsed
    assert forecast(signal[:120] + ar1(120, 0.0, 2), 10) == pytest.approx(signal[120:], rel=0.1, abs=5)


@pytest.mark.simulation
@pytest.mark.parametrize(("start", "end"), [(0, 3), (99, 100), (97, 100), (85, 98), (50, 90)])
def test_an_outage_that_is_brief_or_over_is_not_forecast(start: int, end: int) -> None:
    values = 100 + ar1(100, 0.0, 2)
    values[start:end] *= 5
    assert forecast(values, 10) == pytest.approx(np.full(10, 100), abs=2)


def test_errors_that_have_begun_are_forecast() -> None:
    assert forecast(np.r_[np.zeros(60), 0.5 + 0.1 * ar1(6, 0.0, 1)], 10)[-1] == pytest.approx(0.5, abs=0.1)


def test_occasional_errors_are_no_outliers() -> None:
    assert not prepare(series(0.02 * np.random.default_rng(1).poisson(0.15, 100))).outliers.any()


# ---- short series


@pytest.mark.simulation
def test_thirty_readings_get_a_drift_only_if_they_rise() -> None:
    for seed in range(8):
        noise = 100 + ar1(30, 0.0, seed)
        assert forecast(noise, 30)[-1] == pytest.approx(100, abs=1.5)
        assert forecast(noise + 0.25 * np.arange(30), 30)[-1] == pytest.approx(114.75, abs=3)


@pytest.mark.simulation
@pytest.mark.parametrize(("count", "step"), [(13, 60), (14, 60), (60, 1)])
def test_the_start_of_a_rise_is_not_called_stable(count: int, step: int) -> None:
    for seed in range(10):
        values = 100 + step * np.arange(count) / 40 + 20 * ar1(count, 0.0, seed)
        assert find_trend(series(values, step)).direction in ("unknown", "increasing")


def test_a_wide_interval_means_that_it_is_too_early_to_tell() -> None:
    trend = find_trend(series(100 + 10 * ar1(60, 0.0, 1), 1), "latency")
    assert (trend.direction, trend.confidence) == ("unknown", 0)
    assert trend.summary == "it is too early to tell whether latency has a trend"
