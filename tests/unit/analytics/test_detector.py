"""Tests of the generic anomaly detector: what it detects, what it ignores, and that it never looks ahead."""

from __future__ import annotations

import math

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.analytics.anomalies.detector import ALARM_SCORE, Detector, DetectorConfig
from raftchaos.analytics.anomalies.tail_score import MAX_SURPRISE, TailSurprise
from raftchaos.analytics.anomalies.windows import DAY, SeasonalMedian, SortedWindow

STEP = 300.0


def scores(values: list[float], config: DetectorConfig | None = None) -> list[float]:
    detector = Detector(config)
    return [detector.update(STEP * row, value) for row, value in enumerate(values)]


def daily(days: int, seed: int = 1) -> np.ndarray:
    """Return a metric with a daily season and noise, with one reading every five minutes."""
    rows = np.arange(days * 288)
    return 100 + 30 * np.sin(2 * np.pi * rows / 288) + np.random.default_rng(seed).normal(0, 3, len(rows))


@pytest.mark.parametrize("change", ["spike", "shift"])
def test_a_spike_and_a_lasting_shift_are_found(change: str) -> None:
    values = daily(4)
    at = 3 * 288
    values[at : at + 1 if change == "spike" else None] += 60
    alarms = [row for row, score in enumerate(scores(values.tolist())) if score >= ALARM_SCORE]
    assert any(at <= row < at + 12 for row in alarms), alarms


def test_quiet_series_raise_few_alarms() -> None:
    assert sum(score >= ALARM_SCORE for score in scores(daily(5).tolist())) <= 3


def test_a_constant_series_and_ten_readings_score_zero() -> None:
    assert set(scores([5.0] * 500)) == {0.0}
    assert set(scores([float(value) for value in range(10)])) == {0.0}


def test_missing_readings_score_zero_and_change_nothing() -> None:
    values = daily(3).tolist()
    detector = Detector()
    with_gaps = []
    for row, value in enumerate(values):
        with_gaps.append(detector.update(STEP * row, value))
        for missing in (math.nan, math.inf, -math.inf):
            assert detector.update(STEP * row, missing) == 0.0
    assert with_gaps == scores(values)


@pytest.mark.parametrize("seed", range(8))
def test_an_alarm_hides_smaller_spikes_but_no_larger_one(seed: int) -> None:
    rng = np.random.default_rng(seed)
    values = rng.normal(100, 2, 400)
    first, smaller, larger = 300, 300 + rng.integers(1, 25), 300 + rng.integers(25, 60)
    height = rng.uniform(25, 50)
    values[[first, smaller, larger]] = 100 + height * np.array([1, 0.9, rng.choice([-1, 1]) * rng.uniform(1.5, 20)])
    alarms = [row for row, score in enumerate(scores(values.tolist())) if score >= ALARM_SCORE]
    assert [row for row in alarms if row >= first] == [first, larger]


@settings(max_examples=25, deadline=None)
@given(
    st.lists(st.floats(allow_nan=True, allow_infinity=True), min_size=1, max_size=40),
    st.integers(min_value=0, max_value=160),
)
def test_scores_do_not_depend_on_later_readings(pattern: list[float], cut: int) -> None:
    values = (pattern * 200)[:160]
    all_scores = scores(values, DetectorConfig(history_size=120))
    assert scores(values[:cut], DetectorConfig(history_size=120)) == all_scores[:cut]
    assert all(0.0 <= score <= 1.0 for score in all_scores)


def test_memory_is_bounded() -> None:
    config = DetectorConfig(history_size=200)
    short = Detector(config)
    long = Detector(config)
    rng = np.random.default_rng(5)
    for row, value in enumerate(rng.normal(size=3000)):
        if row < 1500:
            short.update(STEP * row, value)
        long.update(STEP * row, value)
    assert len(long._neighbor_distance._history) == len(short._neighbor_distance._history)
    assert len(long._scaler._history) == len(short._scaler._history) == 200
    assert len(long._range_tail._history) == 200


@settings(max_examples=50, deadline=None)
@given(st.lists(st.integers(min_value=-9, max_value=9), max_size=60), st.integers(min_value=1, max_value=20))
def test_a_sorted_window_keeps_the_latest_numbers_sorted(numbers: list[int], capacity: int) -> None:
    window = SortedWindow(capacity)
    for number in numbers:
        window.add(number)
    assert list(window.values) == sorted(numbers[-capacity:])


def test_the_surprise_of_a_tail_is_near_the_true_one() -> None:
    rng = np.random.default_rng(7)
    surprise = TailSurprise()
    for value in rng.exponential(size=20_000):
        surprise(value)
    for true_surprise in (1.0, 2.0, 3.0, 5.0):
        assert abs(surprise.score(true_surprise * math.log(10)) - true_surprise) < 0.25 * true_surprise
    assert surprise.score(1e9) == MAX_SURPRISE
    assert surprise.score(-1.0) == 0.0


def test_the_expected_reading_depends_on_the_time_of_day() -> None:
    season = SeasonalMedian(DAY, 24, 10)
    for row in range(24 * 8):
        season.learn(row * 3600.0, float(row % 24))
    assert season.expected(9 * DAY + 10 * 3600.0 + 5) == 10.0
    assert SeasonalMedian(DAY, 24, 10).expected(0.0) is None
