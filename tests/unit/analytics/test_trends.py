"""Trends: the direction, its confidence, what too little data and autocorrelation do to it, and change points."""

from __future__ import annotations

import numpy as np
import pytest

from raftchaos.analytics.series import Series
from raftchaos.analytics.trends.autocorrelation import estimate_autocorrelation, whiten
from raftchaos.analytics.trends.changepoints import change_points, robust_rho
from raftchaos.analytics.trends.significance import least_squares, mann_kendall
from raftchaos.analytics.trends.trend import MAX_POINTS, downsample, find_trend
from tests.support.analytics.autoregressive_series import ar1


def minutes(values: object) -> Series:
    return Series.regular(1_700_000_000.0, 60.0, values)  # type: ignore[arg-type]


@pytest.mark.parametrize(("slope", "direction"), [(0.1, "increasing"), (-0.1, "decreasing"), (0.0, "stable")])
def test_a_direction_is_told_with_its_rate(slope: float, direction: str) -> None:
    found = find_trend(minutes(100 + slope * np.arange(200) + ar1(200, 0.3, 3)), "latency")
    assert found.direction == direction
    assert found.rate_low <= 60 * slope <= found.rate_high
    assert found.confidence > 0.95
    assert "latency" in found.sentence


@pytest.mark.parametrize(
    ("step", "told"),
    [
        (1.0, "by 60 a minute ("),
        (60.0, "by 1 an hour ("),
        (3_600.0, "by 24 a day ("),
        (30.4375 * 86_400, "by 12 a year ("),
    ],
)
def test_a_rate_is_told_in_a_unit_that_fits_the_time(step: float, told: str) -> None:
    rise = {60.0: 1 / 60}.get(step, 1.0)
    series = Series.regular(1_700_000_000.0, step, 100 + rise * np.arange(100) + 1e-6 * ar1(100, 0.0, 3))
    assert told in find_trend(series, "sales").sentence


def test_how_sure_it_is_is_said_of_what_it_is_sure_of() -> None:
    sentence = find_trend(minutes(100 + ar1(200, 0.3, 3)), "latency").sentence
    assert "it varies by less than 30 % of its median (99.99 % sure)" in sentence


def test_a_series_that_swings_without_direction_is_volatile() -> None:
    assert find_trend(minutes(10 + 8 * ar1(200, 0.0, 2))).direction == "volatile"


def test_neighbours_that_are_alike_leave_too_little_to_say() -> None:
    found = find_trend(minutes(np.cumsum(ar1(40, 0.0, 3))))
    assert found.direction == "unknown"
    assert found.confidence == 0
    assert "not enough independent data" in found.sentence


@pytest.mark.parametrize("values", [[], [1.0, 2.0], [float("nan")] * 30])
def test_too_few_readings_are_told(values: list[float]) -> None:
    found = find_trend(minutes(values))
    assert (found.direction, found.test) == ("unknown", "none")
    assert "not enough data" in found.sentence


def test_a_constant_is_stable_for_sure() -> None:
    found = find_trend(minutes(np.full(50, 7.0)))
    assert (found.direction, found.confidence, found.rate_per_hour) == ("stable", 1.0, 0.0)


def test_a_mere_rhythm_is_not_called_a_constant() -> None:
    found = find_trend(Series.regular(0.0, 60.0, np.arange(700) % 7 + 40.0), "latency")
    assert (found.direction, found.sentence) == ("stable", "latency only follows its seasonal pattern, around 43")


def test_autocorrelation_makes_no_trends() -> None:
    wrong = sum(least_squares(np.arange(120.0), ar1(120, 0.6, seed)).p_value < 0.05 for seed in range(100))
    assert wrong <= 15  # 5 are expected; ordinary least squares finds some 30


def test_the_bias_of_the_first_autocorrelation_is_corrected() -> None:
    found = [estimate_autocorrelation(ar1(60, 0.6, seed) - ar1(60, 0.6, seed).mean()).rho for seed in range(100)]
    assert np.mean(found) == pytest.approx(0.6, abs=0.06)


def test_whitening_bridges_gaps() -> None:
    places = np.array([0.0, 1.0, 3.0])
    white = whiten(np.array([1.0, 1.0, 1.0]), places, 0.5)
    keep = np.sqrt(1 - 0.25)
    assert white == pytest.approx([keep, 0.5, 0.75 * keep / np.sqrt(1 - 0.25**2)])


def test_both_tests_agree_on_a_clear_slope_and_ranks_bear_outliers() -> None:
    places = np.arange(60.0)
    values = 0.2 * np.arange(60.0) + ar1(60, 0.0, 4)
    values[50] = -500.0
    assert mann_kendall(places, values).probability_rising > 0.999
    assert find_trend(minutes(values + 1_000)).test == "mannKendall"
    assert find_trend(minutes(values + 1_000)).direction == "increasing"


def test_a_season_is_no_trend() -> None:
    day = 50 + 20 * np.sin(2 * np.pi * np.arange(60) / 24)
    found = find_trend(Series.regular(0.0, 3_600.0, day + ar1(60, 0.0, 5)))
    assert found.direction == "stable"


def test_how_much_it_varies_is_told_beside_its_rhythm() -> None:
    """Who looks at the series sees that it swings by more."""
    hours = np.arange(4 * 24 * 12) / 12
    values = 100 + 60 * np.sin(2 * np.pi * hours / 24) + np.random.default_rng(1).normal(0, 3, len(hours))
    found = find_trend(Series.regular(0.0, 300.0, values), "requests")
    assert found.direction == "stable"
    assert "apart from its seasons it varies by less than 30 % of its median" in found.sentence


@pytest.mark.parametrize("days", [2, 3])
@pytest.mark.parametrize(("height", "length"), [(60.0, 8), (-60.0, 8), (30.0, 48)])
def test_what_happened_on_one_day_is_neither_a_season_nor_a_trend(days: int, height: float, length: int) -> None:
    """Of two days the season is half what either had: a bump in one must not become a fall in the other."""
    places = np.arange(288 * days)
    bump = 288 * (days - 1) + 130
    values = 100 + 40 * np.sin(2 * np.pi * places / 288) + 2.5 * ar1(len(places), 0.0, 7)
    values[bump : bump + length] += height
    found = find_trend(Series.regular(0.0, 300.0, values))
    assert found.direction == "stable"
    assert [change.at / 300 for change in found.change_points] == pytest.approx([bump, bump + length], abs=1)
    assert found.change_points[0].after - found.change_points[0].before == pytest.approx(height, abs=4)
    there = float(np.median(values[bump : bump + length]))
    assert [found.change_points[0].after, found.change_points[1].before] == pytest.approx([there, there], abs=4)


@pytest.mark.parametrize(
    ("begin", "end", "told"),
    [(200, 300, "went from 50 to 80; apart from"), (200, 215, "went from 50 to 80 for 15 min; ")],
)
def test_another_level_is_a_change_and_no_trend(begin: int, end: int, told: str) -> None:
    """A deploy that makes requests slower for good, and an outage: neither goes on."""
    values = 50 + ar1(300, 0.0, 3) / 10_000
    values[begin:end] += 30
    found = find_trend(minutes(values), "latency")
    assert found.direction == "stable"
    assert told in found.sentence
    assert abs(found.rate_per_hour) < 0.01


@pytest.mark.parametrize("days", [2, 4])
@pytest.mark.parametrize("height", [50.0, 150.0])
def test_another_level_is_told_apart_from_the_rhythm_of_the_day(days: int, height: float) -> None:
    places = np.arange(288 * days)
    values = 100 + 30 * np.sin(2 * np.pi * places / 288) + 3 * ar1(len(places), 0.0, 3) + height * (places >= 400)
    found = find_trend(Series.regular(0.0, 300.0, values))
    assert found.direction == "stable"
    (change,) = found.change_points
    assert change.at / 300 == pytest.approx(400, abs=1)
    assert change.after - change.before == pytest.approx(height, abs=4)


@pytest.mark.parametrize(("days", "height"), [(7, 20.0), (14, 8.0), (14, 100.0)])
def test_another_level_is_told_apart_from_the_rhythm_of_hourly_readings(days: int, height: float) -> None:
    """Of two weeks that differ by it, the rhythm of a week would explain it away."""
    hours = np.arange(24 * days)
    place = 14 * days + 3
    values = 50 + 5 * np.sin(2 * np.pi * hours / 24) + ar1(len(hours), 0.0, 3) + height * (hours >= place)
    found = find_trend(Series.regular(0.0, 3_600.0, values))
    assert found.direction == "stable"
    assert [change.at / 3_600 for change in found.change_points] == pytest.approx([place], abs=1)


def test_three_days_have_a_rhythm() -> None:
    hours = np.arange(72)
    values = 50 + 5 * np.sin(2 * np.pi * hours / 24 + 1) + ar1(72, 0.0, 3) / 4
    assert find_trend(Series.regular(0.0, 3_600.0, values)).direction == "stable"


@pytest.mark.parametrize(("before", "after"), [(50.0, 0.0), (0.0, 5.0)])
def test_a_service_that_stops_and_errors_that_begin_are_changes(before: float, after: float) -> None:
    """Most readings, or half of them, are the same number: their median deviation is 0."""
    values = np.where(np.arange(300) < 200, before, after) * (1 + ar1(300, 0.0, 3) / 50)
    (change,) = find_trend(minutes(values)).change_points
    assert (change.before, change.after) == pytest.approx((before, after), abs=0.1)


def test_a_few_errors_are_neither_changes_nor_compared_with_a_median_of_0() -> None:
    values = np.zeros(500)
    values[[30, 200, 444]] = 1
    found = find_trend(minutes(values), "errors")
    assert not found.change_points
    assert found.sentence == "errors is volatile: no trend, and most of its readings are 0"


def test_errors_that_become_more_have_a_rate() -> None:
    """Most pairs of readings are the same, so the median of their slopes is 0."""
    chances = np.random.default_rng(3).random(300)
    found = find_trend(minutes(np.where(chances < np.arange(300) / 300, 5.0, 0.0)), "errors")
    assert found.direction == "increasing"
    assert 0 < found.rate_low < 1 < found.rate_high < 1.5


@pytest.mark.parametrize("place", [150, 299])
def test_one_reading_makes_no_series_volatile(place: int) -> None:
    values = 50 + ar1(300, 0.0, 3)
    values[place] = 900
    found = find_trend(minutes(values))
    assert found.direction == "stable"
    assert not found.change_points
    assert found.sentence.endswith("; 1 reading is far from the rest, such as 900")


def test_a_counter_that_starts_again_rises() -> None:
    counted = np.cumsum(np.random.default_rng(3).poisson(30, 600)).astype(np.float64)
    counted[250:] -= counted[250]
    found = find_trend(minutes(counted), "requests_total")
    assert found.direction == "increasing"
    assert found.rate_low < 1800 < found.rate_high


def test_what_has_just_begun_is_told_with_its_level() -> None:
    up = np.ones(300)
    up[296:] = 0
    (change,) = find_trend(minutes(up)).change_points
    assert (change.at - 1_700_000_000) / 60 == 296
    assert (change.before, change.after) == (1.0, 0.0)


def test_what_never_falls_rises() -> None:
    found = find_trend(minutes(np.exp(np.arange(300) / 60)))
    assert found.direction == "increasing"


def test_what_goes_on_from_where_it_is_rises_for_sure() -> None:
    """A counter, a disk that fills: each reading is the last one and a little more."""
    found = find_trend(minutes(np.cumsum(np.random.default_rng(3).poisson(30, 500))))
    assert found.direction == "increasing"
    assert found.rate_low < 1800 < found.rate_high


def test_without_a_single_trend_it_is_told_what_goes_on_now() -> None:
    disk = 60 + np.maximum(np.arange(300) - 200, 0) * 0.35
    found = find_trend(minutes(disk + ar1(300, 0.0, 3) / 100), "disk")
    assert "since its last change, " in found.sentence
    assert "disk is increasing by 21 an hour" in found.sentence


def test_less_than_readings_vary_is_no_trend_however_sure_it_is() -> None:
    found = find_trend(minutes(100 + 3 * ar1(1440, 0.0, 8) - np.arange(1440) / 1440))
    assert found.p_value < 0.05
    assert found.direction == "stable"


@pytest.mark.parametrize("missing", [0.0, 0.6])
@pytest.mark.parametrize("step", [600.0, 600.003])  # the second is read by who is a little late each time
def test_a_season_takes_nothing_from_a_trend(step: float, missing: float) -> None:
    places = np.arange(350)
    values = 100 + 30 * np.sin(2 * np.pi * places / 144) + places / 6 + 3 * ar1(350, 0.0, 5)
    values[np.random.default_rng(5).random(350) < missing] = np.nan
    found = find_trend(Series.regular(0.0, step, values))
    assert found.direction == "increasing"
    assert found.rate_low < 1 < found.rate_high
    assert found.rate_per_hour == pytest.approx(1, abs=0.1)
    assert not found.change_points


def test_a_day_without_any_reading_is_no_trouble() -> None:
    hours = np.arange(24 * 7)
    values = 50 + 20 * np.sin(2 * np.pi * hours / 24) + ar1(len(hours), 0.0, 5)
    values[72:96] = np.nan
    assert find_trend(Series.regular(0.0, 3_600.0, values)).direction == "stable"


def test_a_series_of_which_most_is_missing_has_a_trend_too() -> None:
    values = 100 + 0.1 * np.arange(600) + ar1(600, 0.0, 6)
    values[np.random.default_rng(6).random(600) < 0.6] = np.nan
    found = find_trend(minutes(values))
    assert found.direction == "increasing"
    assert found.rate_per_hour == pytest.approx(6, rel=0.05)


def test_gaps_do_no_harm() -> None:
    values = 100 + 0.1 * np.arange(300) + ar1(300, 0.3, 6)
    values[40:90] = np.nan
    assert find_trend(minutes(values)).direction == "increasing"


def test_a_long_series_is_put_together() -> None:
    times, values, step = downsample(np.arange(1e5), np.arange(1e5), 1.0)
    assert len(values) <= MAX_POINTS
    assert step == 70
    assert values[0] == pytest.approx(times[0] + 34.5)


def test_a_step_is_found_where_it_is_and_a_slope_has_none() -> None:
    level = np.where(np.arange(300) < 180, 0.0, 6.0)
    assert change_points(level + ar1(300, 0.2, 7)) == [pytest.approx(180, abs=2)]
    assert change_points(0.05 * np.arange(300) + ar1(300, 0.2, 8)) == []
    assert change_points(np.zeros(100)) == []
    found = find_trend(minutes(20 + level + ar1(300, 0.2, 7)))
    assert found.change_points[0].before == pytest.approx(20, abs=0.5)
    assert found.change_points[0].after == pytest.approx(26, abs=0.5)


def test_rho_is_told_beside_a_step() -> None:
    values = ar1(3_000, 0.5, 9) + np.where(np.arange(3_000) < 1_500, 0.0, 50.0)
    assert robust_rho(values) == pytest.approx(0.5, abs=0.1)


def test_a_trend_is_the_same_in_any_unit() -> None:
    values = 20 + np.random.default_rng(3).standard_t(2, 120) + np.linspace(0, 9, 120)
    found = find_trend(Series.regular(0.0, 60.0, values))
    for unit in (1e-90, 1e120):
        other = find_trend(Series.regular(0.0, 60.0, unit * values))
        assert (other.direction, other.test) == (found.direction, found.test)
        assert other.p_value == pytest.approx(found.p_value)


def test_readings_far_apart_are_neighbours_all_the_same() -> None:
    """A machine is read every ten seconds, and the last hour told in steps of one second."""
    told = 0
    for seed in range(30):
        values = np.full(3_600, np.nan)
        values[::10] = 50 + ar1(360, 0.9, seed)
        told += find_trend(Series.regular(0.0, 1.0, values)).direction in ("increasing", "decreasing")
    assert told <= 6  # 5 % are to be; 22 were while none had a neighbour
