"""Tests of the six anomaly types: each detector finds and measures a planted anomaly, and ignores normal data."""

import math

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
lazy from scipy import stats

from raftchaos.analytics.anomalies.cascade import CascadeDetector, RequestCounts
from raftchaos.analytics.anomalies.counts import CountDetector, lower_tail, upper_tail
from raftchaos.analytics.anomalies.errors import MAX_ACCEPTABLE_RATE, ErrorRateDetector, binomial_upper_tail
from raftchaos.analytics.anomalies.exhaustion import ExhaustionDetector
from raftchaos.analytics.anomalies.incidents import CLOSE_AFTER_SECONDS
from raftchaos.analytics.anomalies.latency import LatencyDetector
from raftchaos.analytics.anomalies.signal import Signal
from raftchaos.analytics.results.views import AnomalyType


@pytest.mark.simulation
@settings(max_examples=30, deadline=None)
@given(
    st.integers(min_value=0, max_value=200),
    st.floats(min_value=0.1, max_value=100),
    st.floats(min_value=0.01, max_value=2),
)
def test_tails_are_those_of_the_negative_binomial(count: int, mean: float, alpha: float) -> None:
    exact = stats.nbinom(1 / alpha, 1 / (1 + alpha * mean))
    assert upper_tail(count, mean, alpha) == pytest.approx(exact.sf(count - 1), rel=1e-6, abs=1e-12)
    assert lower_tail(count, mean, alpha) == pytest.approx(exact.cdf(count), rel=1e-6, abs=1e-12)
    assert upper_tail(count, mean, 0.0) == pytest.approx(stats.poisson.sf(count - 1, mean), rel=1e-6, abs=1e-12)
    assert lower_tail(count, mean, 0.0) == pytest.approx(stats.poisson.cdf(count, mean), rel=1e-6, abs=1e-12)


def count_signals(values: list[float]) -> list[Signal]:
    detector = CountDetector("total_events")
    signals = [detector.update(60.0 * minute, value) for minute, value in enumerate(values)]
    return [signal for signal in signals if signal is not None]


def quiet_counts(minutes: int, mean: float = 50.0) -> list[float]:
    usual = mean * (1 + 0.5 * np.sin(2 * np.pi * np.arange(minutes) / 1440))
    return np.random.default_rng(2).poisson(usual).astype(float).tolist()


def test_a_threefold_spike_is_found_within_two_minutes() -> None:
    values = quiet_counts(1600)
    assert count_signals(values) == []
    spike = count_signals([*values[:1500], *(3 * value for value in values[1500:1502])])
    assert {signal.type for signal in spike} == {AnomalyType.EVENT_SPIKE}
    assert spike[0].time <= 1502 * 60
    assert spike[0].severity == pytest.approx(2 / 3, abs=0.1)
    assert spike[0].evidence["count"] > 2 * float(spike[0].evidence["expected"])  # type: ignore[operator]


def test_traffic_after_a_silence_on_the_second_day_is_not_a_spike() -> None:
    counts = np.random.default_rng(3).poisson(60, 1_900).astype(np.float64)
    counts[1_700:1_715] = 0
    signals = count_signals(counts.tolist())
    assert {signal.type for signal in signals} == {AnomalyType.UNEXPECTED_QUIET}
    assert max(signal.time for signal in signals) <= 60.0 * 1_717  # The anomaly ends when the fault does.


def test_silence_is_found_and_is_as_severe_as_can_be() -> None:
    signals = count_signals([*quiet_counts(1500), *[0.0] * 3])
    assert {signal.type for signal in signals} == {AnomalyType.UNEXPECTED_QUIET}
    assert signals[0].severity > 0.5
    assert signals[-1].severity == 1.0


def test_overdispersed_counts_are_usual_where_they_always_are() -> None:
    rng = np.random.default_rng(4)
    values = rng.poisson(50 * rng.gamma(5, 0.2, 3000)).astype(float).tolist()
    assert len(count_signals(values)) <= 2
    detector = CountDetector("total_events")
    for minute, value in enumerate(values):
        detector.update(60.0 * minute, value)
    assert detector.dispersion(1) == pytest.approx(0.2 * 1.2, rel=0.25)


def test_a_metric_without_events_is_silent() -> None:
    assert count_signals([0.0] * 3000) == []


def test_latency_that_doubles_is_found_at_once_and_again_after_it() -> None:
    rng = np.random.default_rng(6)
    values = (100 * np.exp(rng.normal(0, 0.05, 400))).tolist()
    detector = LatencyDetector("latency_p95")
    for at in (300, 350):
        values[at : at + 10] = [2 * value for value in values[at : at + 10]]
    signals = [signal for minute, value in enumerate(values) if (signal := detector.update(60.0 * minute, value))]
    minutes = [int(signal.time / 60) - 1 for signal in signals]
    assert minutes[0] == 300
    assert 350 in minutes
    assert all(300 <= minute < 312 or 350 <= minute < 362 for minute in minutes)
    assert max(signal.severity for signal in signals) == pytest.approx(0.5, abs=0.1)
    assert signals[0].evidence["factor"] == pytest.approx(2, abs=0.3)


def test_latency_that_stays_longer_becomes_usual() -> None:
    rng = np.random.default_rng(6)
    detector = LatencyDetector("latency_p95")
    values = 100 * np.exp(rng.normal(0, 0.05, 700))
    values[300:] *= 2
    alarm_minutes = [minute for minute, value in enumerate(values.tolist()) if detector.update(60.0 * minute, value)]
    assert alarm_minutes[0] == 300
    assert max(alarm_minutes) < 500


def test_minutes_without_requests_give_no_signal() -> None:
    latency = LatencyDetector("latency_p95")
    errors = ErrorRateDetector("error_ratio")
    for minute in range(200):
        assert latency.update(60.0 * minute, math.nan) is None
        assert errors.update(60.0 * minute, 0, 0) is None


def error_signals(shares: list[float], requests: int = 200) -> list[tuple[int, Signal]]:
    rng = np.random.default_rng(8)
    detector = ErrorRateDetector("error_ratio")
    signals = []
    for minute, share in enumerate(shares):
        signal = detector.update(60.0 * minute, float(rng.binomial(requests, share)), requests)
        signals += [(minute, signal)] if signal else []
    return signals


def test_errors_in_the_first_minutes_are_severe_without_a_baseline() -> None:
    detector = ErrorRateDetector("error_ratio")
    assert detector.update(0.0, 0, 1) is None  # A user tries the service once and then injects a fault.
    for minute in (1, 2):
        signal = detector.update(60.0 * minute, 40, 200)
        assert signal is not None
        assert signal.severity == pytest.approx(0.2**0.5, abs=0.01)


def test_more_errors_than_usual_and_more_than_the_bound() -> None:
    assert error_signals([0.01] * 500) == []
    minute, signal = error_signals([0.01] * 100 + [0.08] * 5)[0]
    assert 100 <= minute <= 101
    assert signal.severity == pytest.approx(0.07**0.5, abs=0.1)
    assert float(signal.evidence["probability"]) < 1e-6
    assert error_signals([2 * MAX_ACCEPTABLE_RATE])[0][0] == 0
    # A rate above the bound never becomes normal.
    assert error_signals([2 * MAX_ACCEPTABLE_RATE] * 500)[-1][0] == 499
    assert error_signals([0.0] * 100 + [0.004] * 100) == []  # This is unusual, but below one percent.


def test_errors_that_stay_above_the_bound_stay_one_incident() -> None:
    """This also holds with few requests, and after the errors have become the norm."""
    alarm_minutes = [
        minute for minute, _ in error_signals([3 * MAX_ACCEPTABLE_RATE] * 500, requests=10) if minute >= 30
    ]
    assert 60 * max(np.diff(alarm_minutes)) <= CLOSE_AFTER_SECONDS


def test_errors_are_over_when_they_have_gone() -> None:
    """Otherwise the errors of a fault would outlast it and be reported as unexpected."""
    alarm_minutes = [minute for minute, _ in error_signals([0.003] * 100 + [0.4] * 15 + [0.003] * 30)]
    assert set(range(101, 115)) <= set(alarm_minutes)
    assert max(alarm_minutes) <= 116


def test_the_probability_is_that_of_the_binomial() -> None:
    assert binomial_upper_tail(12, 200, 0.02) == pytest.approx(stats.binom.sf(11, 200, 0.02))
    assert binomial_upper_tail(0, 200, 0.02) == 1.0
    assert binomial_upper_tail(5, 5, 0.5) == pytest.approx(0.5**5)


def test_exhaustion_is_reported_in_advance_with_rising_severity() -> None:
    rng = np.random.default_rng(10)
    detector = ExhaustionDetector("memory_percent")
    values = np.concatenate([np.full(100, 50.0), np.linspace(50, 100, 101)]) + rng.normal(0, 0.3, 201)
    signals = [
        (minute, signal)
        for minute, value in enumerate(values)
        if (signal := detector.update(60.0 * minute, min(value, 100)))
    ]
    assert 100 < signals[0][0] < 190
    minutes_left = float(signals[0][1].evidence["secondsLeft"]) / 60
    assert signals[0][0] + minutes_left == pytest.approx(200, abs=20)
    assert signals[-1][1].severity == 1.0
    assert signals[0][1].severity < 1.0


def test_a_sawtooth_and_a_resource_that_is_not_used_are_no_exhaustion() -> None:
    sawtooth = ExhaustionDetector("memory_percent")
    idle = ExhaustionDetector("open_files", 1024)
    for minute in range(600):
        sawtooth_signal = sawtooth.update(60.0 * minute, 50 + minute % 60 * 0.7)
        assert sawtooth_signal is None or minute <= 60
        assert idle.update(60.0 * minute, 3.0) is None


def cascade_signals(onsets: dict[str, int], seed: int = 11, steps: int = 150) -> list[Signal]:
    """Return the cascade signals for six services, of which some fail half of their requests for 20 steps."""
    rng = np.random.default_rng(seed)
    detector = CascadeDetector("error_ratio", 10.0)
    signals = []
    for step in range(steps):
        counts = {}
        for name in ("web", "api", "db", "cache", "queue", "mail"):
            is_failing = name in onsets and onsets[name] <= step < onsets[name] + 20
            counts[name] = RequestCounts(rng.binomial(60, 0.5 if is_failing else 0.005), 60)
        signals.append(detector.update(10.0 * step, counts))
    return [signal for signal in signals if signal is not None]


def test_a_cascade_is_a_path_with_its_lags() -> None:
    signals = cascade_signals({"db": 100, "api": 103, "web": 105})
    assert signals[-1].affected == ("db", "api", "web")
    assert signals[-1].evidence["path"] == "db → api → web"
    assert signals[-1].evidence["lags"] == "db → 30 s → api → 20 s → web"
    assert signals[-1].severity == pytest.approx(2 / 3)
    assert signals[-1].since == 1000.0


@pytest.mark.parametrize("onsets", [{}, {"db": 100}, {"db": 100, "api": 103}, {"db": 60, "api": 90, "web": 120}])
def test_too_few_or_too_distant_failures_are_not_a_cascade(onsets: dict[str, int]) -> None:
    assert cascade_signals(onsets) == []


@pytest.mark.simulation
def test_single_failures_of_services_with_little_traffic_are_no_cascade() -> None:
    rng = np.random.default_rng(0)
    detector = CascadeDetector("error_ratio")
    for step in range(1080):
        requests = rng.poisson(0.4, 20)
        failed = rng.binomial(requests, 0.02)
        counts = {f"service {index}": RequestCounts(failed[index], requests[index]) for index in range(20)}
        assert detector.update(10.0 * step, counts) is None


@pytest.mark.parametrize("every", [3, 4, 5, 8])
def test_a_cascade_begins_with_the_first_failure_also_where_the_second_comes_late(every: int) -> None:
    """The service that fails first is called once in `every` steps, and the others in each step."""
    detector = CascadeDetector("error_ratio", 10.0)
    signals = []
    onsets = {"db": 400, "api": 401, "web": 402}
    for step in range(460):
        failing = {name: RequestCounts(20 * (step >= onset), 20) for name, onset in onsets.items()}
        if (step - onsets["db"]) % every:
            del failing["db"]
        signals.append(detector.update(10.0 * step, failing))
    paths = [signal.evidence["path"] for signal in signals if signal]
    assert set(paths) == {"db → api → web"}


def test_services_may_come_late_and_have_gaps() -> None:
    detector = CascadeDetector("error_ratio")
    for step in range(80):
        counts = {"a": RequestCounts(step % 3, 4)} if step < 40 else {"a": RequestCounts(), "b": RequestCounts(0, 5)}
        assert detector.update(10.0 * step, counts) is None


@pytest.mark.parametrize("ramp_steps", [1, 24])
def test_services_that_fail_together_are_no_cascade_although_the_busiest_shows_it_first(ramp_steps: int) -> None:
    rng = np.random.default_rng(1)
    detector = CascadeDetector("error_ratio")
    for step in range(130):
        share = 0.3 * np.clip((step - 90) / ramp_steps, 0, 1)
        counts = {f"{size}": RequestCounts(rng.binomial(size, share), size) for size in (1000, 100, 10, 2)}
        assert detector.update(10.0 * step, counts) is None


def test_a_leak_that_accelerates_is_reported_before_the_memory_is_full() -> None:
    detector = ExhaustionDetector("memory_percent")
    usage = 40 + 55 * (np.maximum(np.arange(51) - 20, 0) / 30) ** 1.5
    signals = [detector.update(60.0 * minute, value) for minute, value in enumerate(usage.tolist())]
    assert not any(signals[:30])
    assert all(signals[-5:])


def test_the_onset_of_errors_allows_for_minutes_without_requests() -> None:
    detector = ErrorRateDetector("error_ratio")
    signals = [detector.update(600.0 * number, errors=1, requests=1) for number in range(1, 6)]
    assert signals[-1] is not None
    assert signals[-1].since == 600.0
