"""Tests of trend analysis: direction, confidence, sparse and autocorrelated data, and change points."""

import re

import numpy as np
import pytest

from raftchaos.analytics.forecasts.decomposition import decompose
from raftchaos.analytics.forecasts.model import fit_model
from raftchaos.analytics.forecasts.preparation import prepare
from raftchaos.analytics.regression.autocorrelation import estimate_autocorrelation, whiten
from raftchaos.analytics.regression.regime import MAX_POINTS, downsample, find_regime
from raftchaos.analytics.regression.significance import least_squares, mann_kendall, regime_test
from raftchaos.analytics.series import Floats, Series
from raftchaos.analytics.trends.trend import find_trend
from tests.support.analytics.autoregressive_series import ar1
from tests.support.sweeps import sweep


def minutes(values: object) -> Series:
    return Series.regular(1_700_000_000.0, 60.0, values)  # type: ignore[arg-type]


@pytest.mark.parametrize(("slope", "direction"), [(0.1, "increasing"), (-0.1, "decreasing"), (0.0, "stable")])
def test_a_direction_is_reported_with_its_rate(slope: float, direction: str) -> None:
    trend = find_trend(minutes(100 + slope * np.arange(200) + ar1(200, 0.3, 3)), "latency")
    assert trend.direction == direction
    assert trend.rate_low <= 60 * slope <= trend.rate_high
    assert trend.confidence > 0.95
    assert "latency" in trend.summary


@pytest.mark.parametrize(
    ("step", "phrase"),
    [
        (1.0, "by 60 a minute ("),
        (60.0, "by 1 an hour ("),
        (3_600.0, "by 24 a day ("),
        (30.4375 * 86_400, "by 12 a year ("),
    ],
)
def test_the_unit_of_a_rate_fits_the_time_span(step: float, phrase: str) -> None:
    rise = {60.0: 1 / 60}.get(step, 1.0)
    series = Series.regular(1_700_000_000.0, step, 100 + rise * np.arange(100) + 1e-6 * ar1(100, 0.0, 3))
    assert phrase in find_trend(series, "sales").summary


def test_a_recorded_metric_is_described_with_its_name_and_unit() -> None:
    errors = minutes(0.002 + 0.0026 * np.maximum(np.arange(60) - 39, 0))
    assert find_trend(errors, "error_ratio", unit="ratio").summary == (
        "over 60 min, error rate went from 0.2 % to 5.4 %; "
        "for the last 21 min, it has been increasing by 0.26 percentage points a minute (99.99 % sure)"
    )


def test_the_confidence_follows_the_claim_that_it_refers_to() -> None:
    sentence = find_trend(minutes(100 + ar1(200, 0.3, 3)), "latency").summary
    assert "it varies by less than 30 % of its median (99.99 % sure)" in sentence


def test_a_series_that_swings_without_direction_is_volatile() -> None:
    assert find_trend(minutes(10 + 8 * ar1(200, 0.0, 2))).direction == "volatile"


def test_strong_autocorrelation_leaves_too_little_independent_data() -> None:
    trend = find_trend(minutes(np.cumsum(ar1(40, 0.0, 3))))
    assert trend.direction == "unknown"
    assert trend.confidence == 0
    assert "a longer time range is needed" in trend.summary


@pytest.mark.parametrize("values", [[], [1.0, 2.0], [float("nan")] * 30])
def test_too_few_readings_give_an_unknown_direction(values: list[float]) -> None:
    trend = find_trend(minutes(values))
    assert (trend.direction, trend.test) == ("unknown", "none")
    assert "not enough data" in trend.summary


def test_a_constant_is_stable_with_full_confidence() -> None:
    trend = find_trend(minutes(np.full(50, 7.0)))
    assert (trend.direction, trend.confidence, trend.rate_per_hour) == ("stable", 1.0, 0.0)


def test_a_purely_seasonal_series_is_not_called_constant() -> None:
    trend = find_trend(Series.regular(0.0, 60.0, np.arange(700) % 7 + 40.0), "latency")
    assert (trend.direction, trend.summary) == ("stable", "latency only follows its seasonal pattern, around 43")


def test_autocorrelation_makes_no_trends() -> None:
    false_positives = sum(least_squares(np.arange(120.0), ar1(120, 0.6, seed)).p_value < 0.05 for seed in range(100))
    assert false_positives <= 15  # About 5 are expected. Ordinary least squares finds about 30.


def test_the_bias_of_the_first_autocorrelation_is_corrected() -> None:
    estimates = [estimate_autocorrelation(ar1(60, 0.6, seed) - ar1(60, 0.6, seed).mean()).rho for seed in range(100)]
    assert np.mean(estimates) == pytest.approx(0.6, abs=0.06)


def test_whitening_bridges_gaps() -> None:
    positions = np.array([0.0, 1.0, 3.0])
    whitened = whiten(np.array([1.0, 1.0, 1.0]), positions, 0.5)
    innovation_scale = np.sqrt(1 - 0.25)
    assert whitened == pytest.approx([innovation_scale, 0.5, 0.75 * innovation_scale / np.sqrt(1 - 0.25**2)])


def test_the_rank_test_finds_a_clear_slope_despite_an_outlier() -> None:
    positions = np.arange(60.0)
    values = 0.2 * np.arange(60.0) + ar1(60, 0.0, 4)
    values[50] = -500.0
    assert mann_kendall(positions, values).probability_rising > 0.999
    assert find_trend(minutes(values + 1_000)).direction == "increasing"


def test_heavy_tails_that_are_no_outliers_get_the_rank_test() -> None:
    errors = np.random.default_rng(1).random(300) < 0.08
    assert find_trend(minutes(errors)).test == "mannKendall"


def test_a_season_is_no_trend() -> None:
    day = 50 + 20 * np.sin(2 * np.pi * np.arange(60) / 24)
    trend = find_trend(Series.regular(0.0, 3_600.0, day + ar1(60, 0.0, 5)))
    assert trend.direction == "stable"


@pytest.mark.simulation
def test_variation_is_reported_apart_from_the_season() -> None:
    """A user who looks at the series sees larger swings than the stated variation."""
    hours = np.arange(4 * 24 * 12) / 12
    values = 100 + 60 * np.sin(2 * np.pi * hours / 24) + np.random.default_rng(1).normal(0, 3, len(hours))
    trend = find_trend(Series.regular(0.0, 300.0, values), "requests")
    assert trend.direction == "stable"
    assert "apart from its seasons it varies by less than 30 % of its median" in trend.summary


@pytest.mark.parametrize("days", sweep([2, 3], quick=[2]))
@pytest.mark.parametrize(("height", "length"), [(60.0, 8), (-60.0, 8), (30.0, 48)])
def test_a_bump_on_one_day_is_neither_a_season_nor_a_trend(days: int, height: float, length: int) -> None:
    """With two days, the season is their mean, so a bump in one day must not become a dip in the other."""
    positions = np.arange(288 * days)
    bump = 288 * (days - 1) + 130
    values = 100 + 40 * np.sin(2 * np.pi * positions / 288) + 2.5 * ar1(len(positions), 0.0, 7)
    values[bump : bump + length] += height
    trend = find_trend(Series.regular(0.0, 300.0, values))
    assert trend.direction == "stable"
    assert [change.at / 300 for change in trend.change_points] == pytest.approx([bump, bump + length], abs=1)
    assert trend.change_points[0].after - trend.change_points[0].before == pytest.approx(height, abs=4)
    bump_level = float(np.median(values[bump : bump + length]))
    assert [trend.change_points[0].after, trend.change_points[1].before] == pytest.approx(
        [bump_level, bump_level], abs=4
    )


def test_the_trend_of_a_count_names_its_unit() -> None:
    trend = find_trend(minutes(100 + 0.5 * np.arange(200) + ar1(200, 0.0, 3) / 1000), "requests", unit="per minute")
    assert trend.summary.startswith("request rate is increasing by 30 per minute every hour")


@pytest.mark.parametrize(
    ("begin", "end", "phrase"),
    [
        (200, 300, "over 5 h, latency went from 50 to 80; for the last 100 min, it has been stable"),
        (200, 215, "went from 50 to 80 for 15 min"),
    ],
)
def test_a_level_shift_is_a_change_point_and_not_a_trend(begin: int, end: int, phrase: str) -> None:
    """The cases are a deployment that slows requests permanently, and an outage. Neither is an ongoing trend."""
    values = 50 + ar1(300, 0.0, 3) / 10_000
    values[begin:end] += 30
    trend = find_trend(minutes(values), "latency")
    assert trend.direction == "stable"
    assert phrase in trend.summary
    assert abs(trend.rate_per_hour) < 0.01


@pytest.mark.simulation
@pytest.mark.parametrize("days", [2, 4])
@pytest.mark.parametrize("height", [50.0, 150.0])
def test_a_level_shift_is_distinguished_from_the_daily_season(days: int, height: float) -> None:
    positions = np.arange(288 * days)
    values = (
        100 + 30 * np.sin(2 * np.pi * positions / 288) + 3 * ar1(len(positions), 0.0, 3) + height * (positions >= 400)
    )
    trend = find_trend(Series.regular(0.0, 300.0, values))
    assert trend.direction == "stable"
    (change,) = trend.change_points
    assert change.at / 300 == pytest.approx(400, abs=1)
    assert change.after - change.before == pytest.approx(height, abs=4)


@pytest.mark.simulation
@pytest.mark.parametrize(("days", "height"), [(7, 20.0), (14, 8.0), (14, 100.0)])
def test_a_level_shift_is_distinguished_from_the_season_of_hourly_readings(days: int, height: float) -> None:
    """If two weeks differ by the shift, a weekly season could explain it away."""
    hours = np.arange(24 * days)
    position = 14 * days + 3
    values = 50 + 5 * np.sin(2 * np.pi * hours / 24) + ar1(len(hours), 0.0, 3) + height * (hours >= position)
    trend = find_trend(Series.regular(0.0, 3_600.0, values))
    assert trend.direction == "stable"
    assert [change.at / 3_600 for change in trend.change_points] == pytest.approx([position], abs=1)


def test_three_days_are_enough_to_recognize_a_season() -> None:
    hours = np.arange(72)
    values = 50 + 5 * np.sin(2 * np.pi * hours / 24 + 1) + ar1(72, 0.0, 3) / 4
    assert find_trend(Series.regular(0.0, 3_600.0, values)).direction == "stable"


@pytest.mark.parametrize(("before", "after"), [(50.0, 0.0), (0.0, 5.0)])
def test_a_service_that_stops_and_errors_that_begin_are_changes(before: float, after: float) -> None:
    """At least half of the readings are equal, so their median absolute deviation is 0."""
    values = np.where(np.arange(300) < 200, before, after) * (1 + ar1(300, 0.0, 3) / 50)
    (change,) = find_trend(minutes(values)).change_points
    assert (change.before, change.after) == pytest.approx((before, after), abs=0.1)


def test_a_few_errors_are_neither_changes_nor_compared_with_a_median_of_0() -> None:
    values = np.zeros(500)
    values[[30, 200, 444]] = 1
    trend = find_trend(minutes(values), "errors")
    assert not trend.change_points
    assert trend.summary == "number of errors is volatile: no trend, and most of its readings are 0"


def test_increasingly_frequent_errors_have_a_rate() -> None:
    """Most pairs of readings are equal, so the median of their slopes is 0."""
    chances = np.random.default_rng(3).random(300)
    trend = find_trend(minutes(np.where(chances < np.arange(300) / 300, 5.0, 0.0)), "errors")
    assert trend.direction == "increasing"
    assert 0 < trend.rate_low < 1 < trend.rate_high < 1.5


@pytest.mark.parametrize(
    ("position", "note"),
    [
        (150, "1 reading is far from the rest, such as 900"),
        (299, "the latest reading, 900, does not fit, and was left out"),
    ],
)
def test_one_reading_makes_no_series_volatile(position: int, note: str) -> None:
    values = 50 + ar1(300, 0.0, 3)
    values[position] = 900
    trend = find_trend(minutes(values))
    assert trend.direction == "stable"
    assert not trend.change_points
    assert trend.summary.endswith(f"; {note}")


@pytest.mark.simulation
def test_a_counter_with_a_reset_is_increasing() -> None:
    counter = np.cumsum(np.random.default_rng(3).poisson(30, 600)).astype(np.float64)
    counter[250:] -= counter[250]
    trend = find_trend(minutes(counter), "requests_total")
    assert (trend.direction, trend.since) == ("increasing", pytest.approx(minutes(counter).times[250], abs=60))
    assert trend.rate_low < 60 * np.diff(counter[250:]).mean() < trend.rate_high


def test_a_very_recent_change_is_reported_with_its_level() -> None:
    up = np.ones(300)
    up[296:] = 0
    (change,) = find_trend(minutes(up)).change_points
    assert (change.at - 1_700_000_000) / 60 == 296
    assert (change.before, change.after) == (1.0, 0.0)


def test_a_monotonic_series_is_increasing() -> None:
    trend = find_trend(minutes(np.exp(np.arange(300) / 60)))
    assert trend.direction == "increasing"


def test_a_cumulative_series_is_increasing() -> None:
    """Examples are a counter or a filling disk: each reading is the previous one plus a little."""
    trend = find_trend(minutes(np.cumsum(np.random.default_rng(3).poisson(30, 500))))
    assert trend.direction == "increasing"
    assert trend.rate_low < 1800 < trend.rate_high


def test_a_rise_after_a_calm_is_reported_with_its_start() -> None:
    disk = minutes(60 + np.maximum(np.arange(300) - 200, 0) * 0.35 + ar1(300, 0.0, 3) / 100)
    trend = find_trend(disk, "disk")
    assert trend.since == disk.times[200]
    assert trend.summary == (
        "over 5 h, disk went from 60 to 94.66; "
        "for the last 100 min, it has been increasing by 21 an hour (99.99 % sure)"
    )


@pytest.mark.parametrize("sign", [1, -1])
@pytest.mark.parametrize("seed", sweep(range(10), quick=[0, 1]))
def test_a_brief_and_slight_turn_leaves_the_direction_of_the_period(seed: int, sign: int) -> None:
    rng = np.random.default_rng(seed)
    turn_length = rng.integers(15, 28)
    levels = np.r_[np.linspace(0, 10, 300 - turn_length), np.linspace(10, rng.uniform(9.5, 9.9), turn_length)]
    series = minutes(300 + sign * levels + rng.normal(0, 0.01, 300))
    trend = find_trend(series, "used")
    assert (trend.direction, trend.since) == ("increasing" if sign > 0 else "decreasing", series.times[0])
    assert trend.rate_per_hour == pytest.approx(sign * levels[-1] / 5, rel=0.02)
    assert re.match(rf"over 5 h, used went from 300 to [\d.]+; on the whole, it is {trend.direction} by", trend.summary)


@pytest.mark.parametrize(
    ("levels", "beginning"),
    [
        (
            np.r_[np.linspace(290, 300, 200), np.linspace(300, 299.5, 100)],
            "over 5 h, used went from 290 to 299.5; for the last 10. min, in which it went from 300 to 299.5, it has",
        ),
        (
            np.r_[np.linspace(290, 300, 280), np.linspace(300, 295, 20)],
            "over 5 h, used went from 290 to 300, then to 295; for the last 2. min, it has",
        ),
    ],
    ids=["long", "brief and deep"],
)
def test_a_turn_that_matters_is_described_after_the_period(levels: Floats, beginning: str) -> None:
    trend = find_trend(minutes(levels + ar1(300, 0.0, 3) / 1_000), "used")
    assert trend.direction == "decreasing"
    assert re.match(f"{beginning} been decreasing", trend.summary), trend.summary


def test_a_level_at_the_start_belongs_to_the_period() -> None:
    values = np.where(np.arange(300) < 60, 20.0, 50.0) + ar1(300, 0.0, 3) / 1_000
    assert find_trend(minutes(values), "used").summary.startswith("over 5 h, used went from 20 to 50; for the last 4 h")


def test_a_steep_curve_is_increasing_although_its_residuals_are_correlated() -> None:
    memory = 40 * 2.25 ** (np.maximum(np.arange(40) - 19, 0) / 20)
    trend = find_trend(minutes(memory + 0.3 * ar1(40, 0.0, 22)))
    assert trend.effective_sample_size < 8
    assert trend.direction == "increasing"


@pytest.mark.simulation
@pytest.mark.parametrize("noise", [0.03, 0.3])
@pytest.mark.parametrize("partway", [[], [69.0]], ids=["between two readings", "within a reading"])
@pytest.mark.parametrize("minutes_since", [5, 9])
def test_a_freed_leak_is_a_step_between_observed_values(noise: float, partway: list[float], minutes_since: int) -> None:
    leak = np.minimum(40 + 2.4 * np.arange(27), 98.7)
    levels = np.r_[np.full(19, 40.0), leak, partway, np.full(minutes_since, 40.0)]
    memory = np.round(levels + noise * ar1(len(levels), 0.0, 1), 1)
    trend = find_trend(minutes(memory), "memory_percent", unit="%")
    assert trend.direction in ("stable", "unknown")
    quoted = re.match(
        r"over 5\d min, memory usage went from ([\d.]+) % to ([\d.]+) %, then to ([\d.]+) %;", trend.summary
    )
    assert quoted is not None, trend.summary
    assert float(quoted[1]) in memory[:20]
    assert float(quoted[2]) in memory[43:46]
    assert float(quoted[3]) in memory[-minutes_since:]
    assert find_regime(np.arange(len(memory), dtype=float), memory).line.fitted[-1] == pytest.approx(40, abs=1)


def with_noise(levels: Floats, seed: int, amplitude: float = 0.0) -> Series:
    """Add a season of six steps, and 4 % of noise."""
    return minutes(
        (levels + amplitude * np.sin(np.arange(len(levels)) * np.pi / 3)) * (1 + ar1(len(levels), 0, seed) / 25)
    )


ELAPSED = np.maximum(np.arange(74.0) - 34, 0)
RISES = {
    "linear": 150 + 8.5 * ELAPSED,
    "exponential": 150 * 1.03**ELAPSED,
    "repeated jumps": 150 + 70 * np.ceil(ELAPSED / 10),
}


@pytest.mark.parametrize("seed", sweep(range(3), quick=[1]))
@pytest.mark.parametrize("amplitude", [0, 22])
@pytest.mark.parametrize("shape", RISES)
def test_a_rise_of_any_shape_is_one_regime(shape: str, amplitude: float, seed: int) -> None:
    series = with_noise(RISES[shape], seed, amplitude)
    trend = find_trend(series)
    assert trend.direction == "increasing"
    assert trend.since == pytest.approx(series.times[35], abs=6 * series.step)


@pytest.mark.simulation
@pytest.mark.parametrize("shape", RISES)
@pytest.mark.parametrize("level", [150, 480], ids=["repaired", "lasting"])
def test_a_rise_that_has_ended_is_no_trend(shape: str, level: float) -> None:
    series = with_noise(np.r_[RISES[shape], np.full(60, level)], seed=1)
    trend = find_trend(series)
    assert trend.direction == "stable"
    assert trend.since == pytest.approx(series.times[74], abs=5 * series.step)


def test_a_flat_hour_with_ordinary_noise_is_stable() -> None:
    directions = [find_trend(minutes(150 + 12 * ar1(50, 0.0, seed))).direction for seed in range(10)]
    assert directions.count("stable") >= 8


def test_earlier_readings_tell_the_flank_of_a_season_from_a_trend() -> None:
    series = minutes(100 + 30 * np.sin(2 * np.pi * (np.arange(500) + 10) / 120) + ar1(500, 0.0, 2))
    start = series.times[-50]
    assert find_trend(series.between(start, np.inf)).direction == "increasing"
    trend = find_trend(series, start=start)
    assert (trend.direction, trend.since, trend.readings) == ("stable", start, 50)


def test_a_rise_does_not_hide_a_season() -> None:
    steps = np.arange(100)
    values = 100 + 20 * np.sin(2 * np.pi * steps / 15) + 4 * np.maximum(0, steps - 60) + 5 * ar1(100, 0.0, 1)
    assert prepare(minutes(values)).periods == (15,)


@pytest.mark.simulation
def test_a_significant_slope_that_is_smaller_than_the_noise_is_not_a_trend() -> None:
    trend = find_trend(minutes(100 + 3 * ar1(1440, 0.0, 8) - np.arange(1440) / 1440))
    assert trend.p_value < 0.05
    assert trend.direction == "stable"


@pytest.mark.simulation
@pytest.mark.parametrize("missing", [0.0, 0.6])
# The second step comes from a sampler that is slightly late each time.
@pytest.mark.parametrize("step", [600.0, 600.003])
def test_a_season_takes_nothing_from_a_trend(step: float, missing: float) -> None:
    positions = np.arange(350)
    values = 100 + 30 * np.sin(2 * np.pi * positions / 144) + positions / 6 + 3 * ar1(350, 0.0, 5)
    values[np.random.default_rng(5).random(350) < missing] = np.nan
    trend = find_trend(Series.regular(0.0, step, values))
    assert trend.direction == "increasing"
    assert trend.rate_low < 1 < trend.rate_high
    assert trend.rate_per_hour == pytest.approx(1, abs=0.1)
    assert not trend.change_points


def test_a_day_without_any_reading_is_no_trouble() -> None:
    hours = np.arange(24 * 7)
    values = 50 + 20 * np.sin(2 * np.pi * hours / 24) + ar1(len(hours), 0.0, 5)
    values[72:96] = np.nan
    assert find_trend(Series.regular(0.0, 3_600.0, values)).direction == "stable"


def test_a_series_of_which_most_is_missing_has_a_trend_too() -> None:
    values = 100 + 0.1 * np.arange(600) + ar1(600, 0.0, 6)
    values[np.random.default_rng(6).random(600) < 0.6] = np.nan
    trend = find_trend(minutes(values))
    assert trend.direction == "increasing"
    assert trend.rate_per_hour == pytest.approx(6, rel=0.05)


def test_gaps_do_no_harm() -> None:
    values = 100 + 0.1 * np.arange(300) + ar1(300, 0.3, 6)
    values[40:90] = np.nan
    assert find_trend(minutes(values)).direction == "increasing"


def test_a_long_series_is_downsampled() -> None:
    times, values, step = downsample(np.arange(1e5), np.arange(1e5), 1.0)
    assert len(values) <= MAX_POINTS
    assert step == 70
    assert values[0] == pytest.approx(times[0] + 34.5)


def test_a_step_is_found_where_it_is_and_a_slope_has_none() -> None:
    level = np.where(np.arange(300) < 180, 0.0, 6.0)
    assert not find_trend(minutes(0.05 * np.arange(300) + ar1(300, 0.2, 8))).change_points
    trend = find_trend(minutes(20 + level + ar1(300, 0.2, 7)))
    assert [(change.at - 1_700_000_000) / 60 for change in trend.change_points] == [pytest.approx(180, abs=2)]
    assert trend.change_points[0].before == pytest.approx(20, abs=0.5)
    assert trend.change_points[0].after == pytest.approx(26, abs=0.5)


def test_autocorrelation_is_estimated_despite_a_step() -> None:
    values = ar1(3_000, 0.5, 9) + np.where(np.arange(3_000) < 1_500, 0.0, 50.0)
    test = regime_test(find_regime(np.arange(3_000.0), values), values)
    assert test.autocorrelation.rho == pytest.approx(0.5, abs=0.1)


def test_a_trend_is_the_same_in_any_unit() -> None:
    values = 20 + np.random.default_rng(3).standard_t(2, 120) + np.linspace(0, 9, 120)
    trend = find_trend(Series.regular(0.0, 60.0, values))
    for unit in (1e-90, 1e120):
        other = find_trend(Series.regular(0.0, 60.0, unit * values))
        assert (other.direction, other.test) == (trend.direction, trend.test)
        assert other.p_value == pytest.approx(trend.p_value)


@pytest.mark.simulation
def test_sparse_readings_are_still_corrected_for_autocorrelation() -> None:
    """A host is sampled every ten seconds, while the last hour is returned in steps of one second."""
    false_trends = 0
    for seed in range(30):
        values = np.full(3_600, np.nan)
        values[::10] = 50 + ar1(360, 0.9, seed)
        false_trends += find_trend(Series.regular(0.0, 1.0, values)).direction in ("increasing", "decreasing")
    assert false_trends <= 6  # About 5 % are expected. There were 22 when no reading counted as having a neighbor.


@pytest.mark.parametrize("levels", [(100, 105, 205), (100, 200, 205)])
def test_a_large_jump_and_a_tiny_one_are_no_trend(levels: tuple[float, ...]) -> None:
    series = minutes(np.repeat(levels, 80) + ar1(240, 0.0, 1))
    trend = find_trend(series)
    assert (trend.direction, trend.since) == ("stable", series.times[160])


@pytest.mark.simulation
@pytest.mark.parametrize("amplitude", [0, 22])
@pytest.mark.parametrize(
    ("latest", "slope"),
    [
        (150 + 8.5 * np.arange(20), 8.5),
        (150 + 45 * np.ceil(np.arange(1, 21) / 5), 9.0),
        (np.full(20, 300), 0.0),
        (np.minimum(150 + 8.5 * np.arange(60), 320), 0.0),
    ],
    ids=["rise", "repeated jumps", "step", "plateau"],
)
def test_trend_decomposition_and_forecast_agree_after_a_long_calm(latest: Floats, slope: float, amplitude: int) -> None:
    series = with_noise(np.r_[np.full(240, 150.0), latest], 1, amplitude)
    assert find_trend(series).rate_per_hour / 60 == pytest.approx(slope, abs=2)
    trend = decompose(series).components.trend
    assert trend[-1] == pytest.approx(latest[-1], rel=0.08)
    assert (trend[-1] - trend[-13]) / 12 == pytest.approx(slope, abs=2.5)
    forecast = fit_model(series, 13).predict(13).median
    assert (forecast[-1] - forecast[0]) / 12 == pytest.approx(slope, abs=3.5)


def test_the_decomposition_follows_a_rise_that_is_much_shorter_than_its_season() -> None:
    steps = np.arange(1_000)
    levels = 150 + 8.5 * np.maximum(0, steps - 975)
    series = minutes(levels + 20 * np.sin(2 * np.pi * steps / 200) + 5 * ar1(1_000, 0.0, 1))
    assert decompose(series, [200]).components.trend[-1] == pytest.approx(levels[-1], rel=0.1)
