"""Seasonal decomposition: the detection of periods, the components, and series that cannot be decomposed."""

import numpy as np
import pytest

from raftchaos.analytics.forecasts.decomposition import decompose, periodic_season, periods_in_steps
from raftchaos.analytics.forecasts.imputation import resample
from raftchaos.analytics.forecasts.model import fit_model
from raftchaos.analytics.forecasts.results import to_decomposition
from raftchaos.analytics.forecasts.seasonality import find_periods
from raftchaos.analytics.series import Series
from raftchaos.common.errors import UsageError
from tests.support.analytics.autoregressive_series import ar1
from tests.support.analytics.seasonal_series import daily, hourly, wave
from tests.support.sweeps import sweep


def test_periods_are_found_by_the_calendar_and_by_the_periodogram() -> None:
    assert find_periods(hourly(daily(24 * 7))) == (24,)
    assert find_periods(Series.regular(0.0, 7.0, wave(130, 13) + 0.3 * ar1(130, 0.0, 9))) == (13,)
    assert find_periods(hourly(ar1(300, 0.9, 10))) == ()
    assert find_periods(hourly(np.ones(100))) == ()


@pytest.mark.parametrize(
    ("step", "count", "rho"), sweep([(3600.0, 336, 0.6), (60.0, 2880, 0.9)], quick=[(3600.0, 336, 0.6)])
)
def test_autocorrelation_is_not_mistaken_for_a_season(step: float, count: int, rho: float) -> None:
    periods = [find_periods(Series.regular(0.0, step, ar1(count, rho, seed))) for seed in range(20)]
    assert sum(map(bool, periods)) <= 1


def test_trend_and_season_are_recovered_and_an_outage_stays_in_the_remainder() -> None:
    count = 24 * 8
    growth = 0.1 * np.arange(count)
    values = daily(count) + growth
    values[100] -= 60
    components = decompose(hourly(values)).components
    assert list(components.seasonal) == [24]
    assert components.trend == pytest.approx(100 + growth, abs=2.5)
    assert components.seasonal[24] == pytest.approx(20 * wave(count, 24), abs=2.5)
    assert components.remainder[100] == pytest.approx(-60, abs=4)
    assert components.adjusted + components.seasonal[24] == pytest.approx(values)


def test_a_recurring_spike_that_has_moved_is_not_an_outlier() -> None:
    cycles = ar1(40 * 12, 0.0, 1).reshape(40, 12)
    cycles[:30, 2] += 100
    cycles[30:, 7] += 100
    last_cycle = decompose(hourly(cycles.ravel()), [12]).components.seasonal[12][-12:]
    assert last_cycle[7] - last_cycle[2] == pytest.approx(100, abs=10)


def test_a_day_and_a_week_are_separated() -> None:
    count = 24 * 28
    weekend = np.arange(count) // 24 % 7 >= 5
    components = decompose(hourly(daily(count) - 30 * weekend)).components
    assert list(components.seasonal) == [24, 168]
    weekly = components.seasonal[168]
    assert weekly[weekend].mean() - weekly[~weekend].mean() == pytest.approx(-30, abs=2)
    assert components.strengths[24] > 0.9


def test_a_long_season_does_not_absorb_the_noise_of_its_few_cycles() -> None:
    count = 2 * 1440 + 100
    season = 10 * wave(count, 1440)
    components = decompose(Series.regular(0.0, 60.0, season + ar1(count, 0.0, 1)), [1440]).components
    assert np.std(components.remainder) == pytest.approx(1.0, abs=0.1)


def test_a_periodic_season_repeats_and_leaves_the_trend_alone() -> None:
    season = 5 * wave(60, 24)
    assert periodic_season(season + 0.3 * np.arange(60), 24) == pytest.approx(season, abs=0.05)


def test_a_series_without_a_season_has_a_trend_and_keeps_its_gaps() -> None:
    values = np.arange(50.0) + ar1(50, 0.0, 11)
    values[[0, 20]] = np.nan
    series = hourly(values)
    result = to_decomposition("requests", decompose(series))
    assert result.seasons == ()
    assert result.start == series.times[1]
    assert result.trend == pytest.approx(np.arange(1.0, 50.0), abs=1.5)
    assert [index for index, value in enumerate(result.remainder) if value is None] == [19]
    assert result.observed[19] is None


def test_a_constant_series_is_all_trend() -> None:
    result = to_decomposition("errors", decompose(hourly(np.full(60, 7.0)), [24]))
    assert set(result.trend) == {7.0}
    assert set(result.seasons[0].values) == set(result.remainder) == {result.seasons[0].strength} == {0.0}


@pytest.mark.parametrize(
    ("count", "periods", "message"),
    [
        (9, None, "it has 9 readings, and at least 10 are needed"),
        (1, None, "it has 1 reading, and"),
        (1, [24], "it has 1 reading, and"),
        (0, None, "it has 0 readings, and at least 10 are needed"),
        (48, [24], "period of 24 h: it has 48 readings, and at least 49 are needed"),
        (5, [24, 168], "period of 7 d: it has 5 readings, and at least 337 are needed"),
        (48, [1], "at least two steps"),
    ],
)
def test_a_short_series_is_refused_with_the_length_needed(count: int, periods: list[int] | None, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        decompose(hourly(np.arange(float(count))), periods)


def test_the_length_that_the_error_names_is_enough() -> None:
    assert list(decompose(hourly(daily(49)), [12, 24]).components.seasonal) == [12, 24]


def test_a_series_of_mostly_gaps_is_refused() -> None:
    values = np.full(60, np.nan)
    values[::5] = 1.0
    with pytest.raises(UsageError, match="at most two thirds"):
        decompose(hourly(values))


def test_irregular_readings_are_put_on_a_grid() -> None:
    series = resample([121.0, 0.0, 59.0, 59.0, 240.0], [3.0, 1.0, 1.0, 3.0, 5.0])
    assert series.step == 60.0
    np.testing.assert_array_equal(series.values, [1.0, 2.0, 3.0, np.nan, 5.0])
    assert resample([0.0, 60.0, 120.0], [1.0, 3.0, 5.0], step=120.0).values.tolist() == [2.0, 5.0]
    with pytest.raises(UsageError, match="more than 600,000 steps"):
        resample([0.0, 1.0, 2.0, 1e9], [1.0] * 4)


@pytest.mark.parametrize("jitter", [0.0, 1.0])
def test_readings_keep_their_times_when_the_rate_changes(jitter: float) -> None:
    times = np.concatenate([np.arange(0, 7 * 86_400, 300.0), np.arange(7 * 86_400, 8 * 86_400, 60.0)])
    times += np.random.default_rng(1).uniform(-jitter, jitter, len(times))
    series = resample(times.tolist(), times.tolist())
    assert series.step == 300.0
    assert series.values == pytest.approx(series.times, abs=150)


@pytest.mark.parametrize("step", [None, 60.0, 300.0])
@pytest.mark.parametrize("first_delay", [0.0, 29.0])
def test_jitter_moves_no_reading_into_another_step(step: float | None, first_delay: float) -> None:
    minutes = np.arange(3000.0)
    times = 60 * minutes + np.random.default_rng(1).uniform(-1, 1, len(minutes))
    times[0] += first_delay
    series = resample(times.tolist(), minutes.tolist(), step)
    assert series.values == pytest.approx(minutes.reshape(-1, round(series.step / 60)).mean(axis=1))


def test_months_and_a_slow_clock_have_only_their_real_gaps() -> None:
    months = np.arange("2000-01", "2020-01", dtype="datetime64[M]").astype("datetime64[s]").astype(np.float64)
    present = np.r_[0:100, 160:240]
    for times in (months, 60.4 * np.arange(240)):
        series = resample(times[present].tolist(), present.tolist())
        assert np.flatnonzero(np.isfinite(series.values)).tolist() == present.tolist()


@pytest.mark.parametrize("period", [288, 200])
def test_readings_at_irregular_times_keep_their_season(period: int) -> None:
    times = np.cumsum(np.random.default_rng(1).uniform(200, 400, 4000))
    values = 20 * np.sin(2 * np.pi * times / (300 * period)) + ar1(len(times), 0.0, 1)
    series = resample(times.tolist(), values.tolist())
    assert series.step == 300.0
    assert find_periods(series) == (period,)


def test_extra_readings_do_not_change_the_step() -> None:
    times = [3600.0 * hour for hour in range(100)] + [3600.0 * hour + 1000 for hour in range(0, 100, 10)]
    assert resample(times, times).step == 3600.0


@pytest.mark.parametrize(("minutes", "height"), sweep([(1, 1000), (5, 1000), (1, 15), (120, 100)], quick=[(1, 15)]))
def test_a_nightly_job_is_part_of_the_season(minutes: int, height: float) -> None:
    phase = np.arange(5 * 1440) % 1440
    job = height * ((phase >= 180) & (phase < 180 + minutes))
    components = decompose(Series.regular(0.0, 60.0, 100 + job + ar1(len(job), 0.0, 1))).components
    assert list(components.seasonal) == [1440]
    assert components.seasonal[1440] == pytest.approx(job - job.mean(), abs=2.5)


@pytest.mark.simulation
def test_a_nightly_job_is_forecast_although_it_adds_little_variance() -> None:
    job = 15.0 * (np.arange(4 * 1440) % 1440 == 10)
    model = fit_model(Series.regular(0.0, 60.0, 100 + job + ar1(len(job), 0.0, 1)), 30)
    assert model.predict(30).median == pytest.approx(100 + job[:30], abs=2.5)


def test_a_single_spike_in_two_cycles_stays_in_the_remainder() -> None:
    values = ar1(2 * 1440 + 100, 0.0, 1)
    values[500] += 1000
    assert decompose(Series.regular(0.0, 60.0, values), [1440]).components.remainder[500] > 900


@pytest.mark.simulation
def test_random_spikes_and_an_hourly_job_have_no_daily_season() -> None:
    count = 4 * 1440
    for seed in range(5):
        random = np.random.default_rng(seed)
        spikes = 100 * (random.random(count) < 0.01)
        job = random.normal(100, 20, count) * (np.arange(count) % 60 == 20)
        assert find_periods(Series.regular(0.0, 60.0, spikes + ar1(count, 0.0, seed))) == ()
        assert find_periods(Series.regular(0.0, 60.0, job + ar1(count, 0.0, seed))) == (60,)


@pytest.mark.parametrize("seconds", [np.nan, np.inf, -np.inf, -7200.0, 0.0, 5400.0, 9000.0])
def test_a_period_that_is_no_whole_number_of_steps_is_refused(seconds: float) -> None:
    with pytest.raises(UsageError, match="a period must be"):
        periods_in_steps([seconds], 3600.0)


def test_a_year_is_a_whole_number_of_months_or_weeks() -> None:
    assert periods_in_steps([365 * 86_400], 30.44 * 86_400) == [12]
    assert periods_in_steps([365 * 86_400], 7 * 86_400) == [52]
