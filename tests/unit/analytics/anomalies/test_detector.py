"""Tests of the generic anomaly detector: what it detects, what it ignores, and that it never looks ahead."""

import math

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.analytics.anomalies.detector import ALARM_SCORE, Detector, DetectorConfig
from raftchaos.analytics.anomalies.nearest_neighbors import nearest_squared_distances
from raftchaos.analytics.anomalies.tail_score import MAX_SURPRISE, TailSurprise, sliding_surprises
from raftchaos.analytics.anomalies.wavelet_matrix import WaveletMatrix
from raftchaos.analytics.anomalies.windows import DAY, SeasonalMedian, SortedWindow

STEP = 300.0


def scores(values: list[float], config: DetectorConfig | None = None) -> list[float]:
    return list(Detector(config).update(STEP * np.arange(len(values)), values).tolist())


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
    with_gaps = [reading for value in values for reading in (value, math.nan, math.inf, -math.inf)]
    by_time = Detector().update(STEP * np.arange(len(values)).repeat(4), with_gaps).reshape(-1, 4)
    assert not by_time[:, 1:].any()
    assert by_time[:, 0].tolist() == scores(values)


def test_scores_do_not_depend_on_the_batches() -> None:
    config = DetectorConfig(history_size=150)
    values = daily(3).round()
    times = STEP * np.arange(len(values))
    detector = Detector(config)
    batches = np.split(np.arange(len(values)), [0, 1, 2, 3, 7, 120, 150, 151, 152, 500, 501])
    in_batches = np.concatenate([detector.update(times[batch], values[batch]) for batch in batches])
    assert in_batches.tolist() == scores(values.tolist(), config)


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
    values = rng.normal(size=3000)
    short.update(STEP * np.arange(1500), values[:1500])
    long.update(STEP * np.arange(3000), values)
    assert len(long._neighbor_distance._history) == len(short._neighbor_distance._history)
    assert len(long._scaler._history) == len(short._scaler._history) == 200
    assert len(long._range_surprise._histories[0]) == 200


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
        surprise.learn(value)
    for true_surprise in (1.0, 2.0, 3.0, 5.0):
        assert abs(surprise.score(true_surprise * math.log(10)) - true_surprise) < 0.25 * true_surprise
    assert surprise.score(1e9) == MAX_SURPRISE
    assert surprise.score(-1.0) == 0.0


def _awkward_values(kind: str, count: int) -> np.ndarray:
    noise = np.random.default_rng(3).normal(size=count)
    return {"noise": noise, "ties": noise.round(), "walk": noise.cumsum(), "constant": np.ones(count)}[kind]


KINDS = pytest.mark.parametrize("kind", ["noise", "ties", "walk", "constant"])


@KINDS
def test_sliding_surprises_are_those_of_a_stream(kind: str) -> None:
    values = _awkward_values(kind, 1200)
    stream = TailSurprise(history_size=300)
    expected = []
    for value in values.tolist():
        expected.append(stream.score(value))
        stream.learn(value)
    assert sliding_surprises(values, 50, 300) == pytest.approx(expected[50:], rel=1e-14)


@KINDS
def test_a_wavelet_matrix_agrees_with_sorting(kind: str) -> None:
    values = _awkward_values(kind, 200)
    rng = np.random.default_rng(4)
    starts = rng.integers(0, 200, 100)
    stops = rng.integers(starts + 1, 201)
    positions = rng.integers(0, 200, 100)
    ranks = rng.integers(0, stops - starts)
    matrix = WaveletMatrix(values)
    counts = matrix.count_smaller(starts, stops, positions)
    selected = matrix.select(starts, stops, ranks)
    for query in range(100):
        window = np.sort(values[starts[query] : stops[query]])
        assert counts[query] == np.searchsorted(window, values[positions[query]])
        assert selected[query] == window[ranks[query]]


@KINDS
@pytest.mark.parametrize("max_lag", [5, 400])
def test_the_nearest_neighbor_is_that_of_a_full_search(kind: str, max_lag: int) -> None:
    points = _awkward_values(kind, 3 * 900).reshape(3, -1)
    expected = []
    for query in range(1, 900):
        window = points[:, max(0, query - max_lag) : max(0, query - 2)]
        expected.append(((window - points[:, [query]]) ** 2).sum(axis=0).min(initial=np.inf))
    assert nearest_squared_distances(points, first_query=1, min_lag=3, max_lag=max_lag).tolist() == expected


def test_the_expected_reading_depends_on_the_time_of_day() -> None:
    season = SeasonalMedian(DAY, 24, 10)
    for row in range(24 * 8):
        season.learn(row * 3600.0, float(row % 24))
    assert season.expected(9 * DAY + 10 * 3600.0 + 5) == 10.0
    assert SeasonalMedian(DAY, 24, 10).expected(0.0) is None
