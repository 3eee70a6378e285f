"""Tests of the estimate of when a resource runs out. The limit is 100, and the latest reading is at the time 0."""

import math

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftchaos.analytics.forecasts.depletion import NoEstimate, TimeLeft, estimate_time_left
from raftchaos.analytics.series import Floats

DAY = 86_400
DAYS = np.arange(1 - 14 * 288, 1) / 288
NOISE = np.random.default_rng(1).normal(0, 0.03, len(DAYS))
GROWING = 85 + 5 * DAYS + NOISE


def estimate(usages: Floats) -> TimeLeft | NoEstimate:
    return estimate_time_left(DAY * DAYS[-len(usages) :], usages, 100)


def during(first_day: float, last_day: float) -> Floats:
    return np.asarray((first_day <= DAYS) & (last_day > DAYS), dtype=np.float64)


def sawtooth(hours: float, top: float, phase: float) -> Floats:
    """Return a usage that rises from 30 to `top` again and again, and has now come `phase` of the way."""
    return 30 + (top - 30) * ((24 * DAYS / hours + phase) % 1) + 5 * NOISE


@pytest.mark.parametrize(
    "usages",
    [
        pytest.param(GROWING, id="steady"),
        pytest.param(85 + 5 * DAYS, id="no noise"),
        pytest.param(np.round(GROWING), id="rounded"),
        pytest.param(GROWING[-2 * 288 :], id="two days"),
        pytest.param(np.where(during(-8.2, -0.2), np.nan, GROWING), id="a gap of eight days"),
        pytest.param(GROWING - 40 * (DAYS < -0.5), id="one import"),
        pytest.param(GROWING - 5 * np.minimum(DAYS + 1.2, 0), id="since yesterday"),
        pytest.param(GROWING + 3 * during(-0.2, -0.15), id="a temporary file"),
        pytest.param(GROWING - 30 * (during(-0.5, -0.49) + during(-0.2, -0.19)), id="two dips"),
        pytest.param(GROWING + 40 * np.isin(np.arange(len(DAYS)), (3900, 4000)), id="two wrong readings"),
        pytest.param(GROWING + 15 * (DAYS < -0.1), id="just rescued"),
        pytest.param(GROWING + 5 * (DAYS < -1.1), id="just beyond a single clean-up"),
        pytest.param(GROWING + 20 * ((DAYS - 0.01) % 1) - 20, id="nightly job"),
        pytest.param(85 + 5 * np.floor(DAYS + 0.5) + NOISE, id="nightly import"),
    ],
)
def test_growth_runs_out_in_three_days(usages: Floats) -> None:
    time_left = estimate(usages)
    assert isinstance(time_left, TimeLeft)
    assert time_left.expected == pytest.approx(3 * DAY, rel=0.2)
    assert time_left.earliest < 3 * DAY < time_left.latest


@pytest.mark.parametrize(
    "usages",
    [
        pytest.param(np.full(len(DAYS), 50.0), id="constant"),
        pytest.param(99 + NOISE, id="almost full"),
        pytest.param(50 - DAYS + NOISE, id="falling"),
        pytest.param(np.full(len(DAYS), np.nan), id="no readings"),
        pytest.param(60 + 30 * (DAYS >= 0) + NOISE, id="a step just now"),
        pytest.param(60 + 30 * (DAYS > -0.5) + NOISE, id="a step today"),
        pytest.param(90 + 30 * np.clip(24 * DAYS + 0.5, -1, 0) + NOISE, id="a download has ended"),
        pytest.param(55 + 40 * np.sin(2 * np.pi * DAYS + 1) + NOISE, id="daily load"),
        pytest.param(np.where(DAYS < -2, sawtooth(9, 98, 0), 30 + NOISE), id="a leak has been fixed"),
    ],
)
def test_a_series_that_has_stopped_or_never_rose_has_no_estimate(usages: Floats) -> None:
    assert estimate(usages) is NoEstimate.NOT_RISING


@pytest.mark.parametrize("phase", [0.02, 0.5, 0.98])
@pytest.mark.parametrize("hours", [2, 9, 55])
def test_only_clean_ups_well_below_the_limit_excuse_a_rise(hours: float, phase: float) -> None:
    assert estimate(sawtooth(hours, 80, phase)) is NoEstimate.NOT_RISING
    time_left = estimate(sawtooth(hours, 100, phase))
    assert isinstance(time_left, TimeLeft)
    assert time_left.expected == pytest.approx(3600 * hours * (1 - phase), rel=0.4, abs=600)


def test_the_second_cycle_of_a_small_log_is_no_leak_until_it_outgrows_the_first() -> None:
    first_cycle = np.linspace(0, 20, 30)
    for length in range(1, 30):
        assert estimate(np.append(first_cycle, first_cycle[:length])) is NoEstimate.NOT_RISING
    assert isinstance(estimate(np.append(first_cycle, np.linspace(0, 45, 66))), TimeLeft)


def test_a_large_fall_from_almost_full_is_a_kill() -> None:
    assert isinstance(estimate(80 + 18 * ((24 * DAYS / 9 + 0.5) % 1) + NOISE), TimeLeft)


def test_a_large_jump_from_near_a_lower_limit_is_a_rescue() -> None:
    free_space = 120 - 18 * ((24 * DAYS / 9 + 0.5) % 1) + NOISE
    assert isinstance(estimate_time_left(DAY * DAYS, -free_space, -100), TimeLeft)


def test_the_records_that_noise_sets_in_a_short_history_are_no_rise() -> None:
    histories = np.random.default_rng(2).normal(65, 9, (200, 15))
    assert sum(isinstance(estimate(usages), TimeLeft) for usages in histories) <= 5


def test_a_rise_beyond_the_peaks_of_a_routine_is_continued() -> None:
    time_left = estimate(np.where(DAYS < -1.2, sawtooth(24, 80, 0.2), 90 + 50 * DAYS))
    assert isinstance(time_left, TimeLeft)
    assert time_left.expected == pytest.approx(0.2 * DAY, rel=0.1)


def test_a_fall_at_the_limit_is_a_rescue_even_if_the_capacity_is_higher() -> None:
    assert isinstance(estimate_time_left(DAY * DAYS, sawtooth(55, 95, 0.5), 95, capacity=100), TimeLeft)


def test_a_load_that_reaches_the_limit_every_day_is_left_to_its_forecast() -> None:
    assert estimate(70 + 35 * np.sin(2 * np.pi * DAYS) + 30 * NOISE) is NoEstimate.REACHES_LIMIT
    assert estimate(50 + 55 * ((DAYS + 0.5) % 1 < 0.1) + NOISE) is NoEstimate.REACHES_LIMIT
    assert estimate(97 + 100 * NOISE) is NoEstimate.REACHES_LIMIT


def test_little_headroom_lasts_until_the_next_nightly_import() -> None:
    time_left = estimate(99.5 + 5 * np.floor(DAYS + 0.25))
    assert isinstance(time_left, TimeLeft)
    assert time_left.expected == pytest.approx(0.75 * DAY, rel=0.2)


@pytest.mark.parametrize("seed", range(4))
def test_small_regular_falls_never_warn_of_a_limit_that_is_a_month_away(seed: int) -> None:
    random = np.random.default_rng(seed)
    for _ in range(100):
        room_after_a_month = 10 ** random.uniform(-1.5, 1.9)
        growth = random.choice([0, 10 ** random.uniform(-3, -0.3)])
        fall = 10 ** random.uniform(-1.5, 1)
        period = random.choice([1, 7, 10 ** random.uniform(-1.5, 0.8)])
        noise = random.choice([0, room_after_a_month / 10])
        teeth = fall * ((DAYS / period + random.random()) % 1 - 1)
        usages = 100 - room_after_a_month + growth * (DAYS - 30) + teeth + random.normal(0, min(noise, 0.1), len(DAYS))
        time_left = estimate(usages)
        case = f"{room_after_a_month=} {growth=} {fall=} {period=} {noise=}"
        assert isinstance(time_left, NoEstimate) or time_left.expected > 10 * DAY, case


def test_a_nearly_full_disk_that_rotates_its_logs_runs_out_with_the_trend_of_its_peaks() -> None:
    time_left = estimate(97.2 + 0.8 * DAYS + 0.5 * ((DAYS + 0.5) % 1))
    assert isinstance(time_left, TimeLeft)
    assert time_left.expected == pytest.approx(3 * DAY, rel=0.2)


def test_a_small_fall_from_the_limit_itself_is_no_routine() -> None:
    assert isinstance(estimate(np.minimum(100, 96 + 5 * ((DAYS / 2 + 0.3) % 1))), TimeLeft)


@pytest.mark.parametrize("growth", [0, 1])
@pytest.mark.parametrize("offset_minutes", range(5))
def test_a_nightly_peak_warns_only_if_it_grows(growth: int, offset_minutes: int) -> None:
    nights, minutes = np.divmod(np.round(1440 * DAYS) + 600 + offset_minutes, 1440)
    job = np.where(minutes < 60, (32.5 + growth * nights) * minutes / 60, 0)
    time_left = estimate(63.5 + job + NOISE)
    assert (isinstance(time_left, TimeLeft) and time_left.expected < 7 * DAY) is bool(growth)


@pytest.mark.parametrize("step", [10, 60, 300])
@pytest.mark.parametrize("min_rise", [1 / 5, 1 / 3])
def test_a_rise_that_has_receded_gradually_is_not_continued(step: int, min_rise: float) -> None:
    means = [6, 15, 18, 21, 24, 29, 28, 27, 24, 25, 25, 25, 21, 18]
    times = np.arange(0.0, 300 * len(means) - 299, step)
    usages = np.interp(times, 300 * np.arange(len(means)), means)
    for end in range(2700, 3901, 300):
        is_past = times <= end
        assert estimate_time_left(times[is_past], usages[is_past], 95, capacity=100, min_rise=min_rise) is (
            NoEstimate.NOT_RISING
        )


def test_one_more_burst_keeps_the_pace_of_the_earlier_ones() -> None:
    nights, hours = np.divmod(24 * DAYS + 0.9, 24)
    time_left = estimate(80 + 5 * (nights + np.minimum(hours, 1)) + NOISE)
    assert isinstance(time_left, TimeLeft)
    assert time_left.expected == pytest.approx(3 * DAY, rel=0.2)


@pytest.mark.parametrize("earlier_pace", [0, 2.5, 10, 50])
def test_a_steady_pace_that_has_changed_replaces_the_earlier_one(earlier_pace: float) -> None:
    time_left = estimate(GROWING + (earlier_pace - 5) * np.minimum(DAYS + 2, 0))
    assert isinstance(time_left, TimeLeft)
    assert time_left.expected == pytest.approx(3 * DAY, rel=0.1)


def test_the_time_in_which_a_host_was_off_does_not_count() -> None:
    usages = np.where(during(-8, -0.01), np.nan, GROWING + 5 * 7.99 * (DAYS < -8))
    time_left = estimate(usages)
    assert isinstance(time_left, TimeLeft)
    assert time_left.expected == pytest.approx(3 * DAY, rel=0.1)


@given(
    st.lists(st.floats(-1e100, 1e100) | st.floats(0, 100) | st.just(math.nan), max_size=40),
    st.floats(-1e100, 1e100) | st.just(100.0),
    st.booleans(),
)
def test_every_estimate_is_an_ordered_range_in_the_future(usages: list[float], limit: float, is_sorted: bool) -> None:
    values = np.sort(usages) if is_sorted else np.array(usages)
    time_left = estimate_time_left(60.0 * np.arange(len(usages)), values, limit)
    if isinstance(time_left, TimeLeft):
        assert 0 < time_left.earliest < time_left.expected < time_left.latest < math.inf
