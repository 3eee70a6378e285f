"""Tests of gradual rises of latency and errors: their anomalies, and their effect on the health score."""

import math
from collections.abc import Callable

import numpy as np
import pytest

from raftchaos import AdvancedAnalyticsEngine, ChaosAnalytics
from raftchaos.analytics.anomalies.drift import DriftDetector, ErrorRatio, Latency
from raftchaos.analytics.anomalies.incidents import IncidentTracker
from raftchaos.analytics.anomalies.signal import Signal
from raftchaos.analytics.health import MIN_HEALTHY_SCORE
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.views import Anomaly
from raftchaos.analytics.series import Floats
from tests.support.analytics.traffic import START, Traffic, record_traffic
from tests.support.sweeps import sweep

DAY = 1_440
SHAPES: dict[str, Callable[[Floats, float], Floats]] = {
    "linear": lambda progress, factor: 1 + (factor - 1) * progress,
    "stepwise": lambda progress, factor: 1 + (factor - 1) * np.ceil(4 * progress) / 4,
    "exponential": lambda progress, factor: factor**progress,
}


def rise(shape: str, begin: int, duration: int, factor: float) -> Floats:
    """Return the multiples of a healthy level that rises, stays high for an hour, and is healthy for another."""
    progress = np.minimum(np.arange(1, duration + 61) / duration, 1)
    return np.concatenate([np.ones(begin), SHAPES[shape](progress, factor), np.ones(60)])


def cycle(length: int, period: int, swing: float) -> Floats:
    """Return a cycle around 1 that starts at its lowest point."""
    return 1 - swing * np.cos(2 * np.pi * np.arange(length) / period)


def incidents(detector: DriftDetector, values: Floats, requests: float) -> list[Anomaly]:
    tracker = IncidentTracker()
    for minute, value in enumerate(values.tolist()):
        if signal := detector.update(60.0 * minute, value, requests):
            tracker.observe(signal)
    tracker.advance(60.0 * len(values))
    return tracker.since(0.0)


def latency_incidents(levels: Floats) -> list[Anomaly]:
    noise = np.random.default_rng(1).lognormal(0, 0.05, len(levels))
    return incidents(DriftDetector("latency_p95", Latency()), levels * noise, 100)


def error_incidents(shares: Floats, requests: int) -> list[Anomaly]:
    failed = np.random.default_rng(1).binomial(requests, shares)
    return incidents(DriftDetector("error_ratio", ErrorRatio()), failed / requests, requests)


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize(
    ("begin", "duration"), sweep([(17, 10), (17, 360), (300, 120), (DAY + 200, 360)], quick=[(17, 10), (300, 120)])
)
def test_a_gradual_rise_is_one_incident_that_ends_after_the_repair(shape: str, begin: int, duration: int) -> None:
    repair = begin + duration + 60
    latencies = 100 * rise(shape, begin, duration, 3)
    shares = 0.002 * rise(shape, begin, duration, 40)
    for found, minutes_to_close in (
        (latency_incidents(latencies * cycle(len(latencies), 3, 0.15)), 3),
        (error_incidents(shares, 1000), 3),
        (error_incidents(shares, 30), 20),
    ):
        (incident,) = found
        assert begin - 15 <= incident.opened_at / 60 <= begin + duration
        assert incident.closed_at is not None
        assert repair <= incident.closed_at / 60 <= repair + minutes_to_close


@pytest.mark.parametrize("period", [3, 15, 60, DAY])
def test_a_season_is_no_anomaly(period: int) -> None:
    levels = cycle(DAY + 600, period, 0.3)
    assert latency_incidents(100 * levels) == []
    assert error_incidents(0.03 * levels, 1000) == []


@pytest.mark.parametrize("period", [180, DAY])
def test_a_large_season_is_reported_only_when_it_is_first_seen(period: int) -> None:
    (incident,) = latency_incidents(100 * cycle(2 * DAY, period, 0.6))
    assert incident.updated_at / 60 <= period


def test_a_rise_in_the_trough_of_a_daily_cycle_is_found_although_it_stays_below_the_peak() -> None:
    levels = 100 * cycle(2 * DAY + 60, DAY, 0.5)
    levels[-180:] *= np.linspace(1, 2.5, 180)
    assert any(incident.opened_at / 60 > 2 * DAY - 130 for incident in latency_incidents(levels))


def test_a_new_level_is_one_incident_and_becomes_usual_after_a_day() -> None:
    (incident,) = latency_incidents(np.interp(np.arange(2 * DAY), [100, 160], [100, 300]))
    assert incident.closed_at is not None
    assert incident.closed_at / 60 == pytest.approx(DAY + 100, abs=90)


def test_recurring_bursts_stop_raising_alarms_but_a_lasting_rise_still_does() -> None:
    levels = np.full(DAY, 100.0)
    for begin in range(200, 1200, 170):
        levels[begin : begin + 8] = 400
    assert len(latency_incidents(levels)) == 2
    levels[-40:] = 400
    assert len(latency_incidents(levels)) == 3


def test_a_few_milliseconds_or_a_few_errors_are_no_anomaly() -> None:
    assert latency_incidents(2 * rise("linear", 60, 30, 4)) == []
    assert error_incidents(0.0001 * rise("linear", 60, 30, 50), 10_000) == []


def test_an_alarm_outlasts_a_fault_but_not_the_traffic() -> None:
    detector = DriftDetector("latency_p95", Latency())
    incidents(detector, np.repeat([100.0, 300.0], 30), 100)
    assert all(detector.update(60.0 * minute, math.nan, math.nan) for minute in range(60, 90))
    assert detector.update(60.0 * 90, math.nan, 0) is None


def test_detection_starts_again_after_the_clock_was_set_back() -> None:
    detector = DriftDetector("latency_p95", Latency())
    for minute in range(60):
        detector.update(60.0 * (DAY + minute), 100.0 if minute < 30 else 300.0, 100)
    (incident,) = incidents(detector, np.repeat([100.0, 300.0], 30), 100)
    assert incident.opened_at == 30 * 60


def test_endpoints_whose_slow_rise_is_dated_differently_share_an_incident() -> None:
    tracker = IncidentTracker()
    for endpoint, onset_minute in (("", 100), ("/a", 102), ("/b", 110)):
        signal = Signal(Latency.anomaly_type, f'latency_p95{{endpoint="{endpoint}"}}', 9000, 0.5, {}, 60 * onset_minute)
        tracker.observe(signal, service=endpoint)
    assert len(tracker.since(0.0)) == 1


def score_of(engine: AdvancedAnalyticsEngine) -> float:
    health = engine.calculate_health_score()
    assert health is not None
    assert health.score is not None
    return health.score


def test_errors_that_creep_up_are_an_anomaly() -> None:
    recording = record_traffic(
        ChaosAnalytics(), 0, 40, lambda minute: Traffic(error_ratio=float(np.interp(minute, [17, 40], [0.002, 0.07])))
    )
    (anomaly,) = AdvancedAnalyticsEngine(recording).get_anomalies(START)
    assert anomaly.type == "high_error_rate"
    assert anomaly.opened_at < START + 25 * 60


@pytest.mark.simulation
def test_health_follows_an_early_rise_in_latency_between_faults_until_the_repair() -> None:
    def traffic_at(minute: float) -> Traffic:
        level = float(np.interp(minute, [17, 37], [100, 300])) if minute < 90 else 100.0
        return Traffic(latency_p95=level + (1000 if minute % 5 < 0.25 and minute < 30 else 0))

    recording = ChaosAnalytics()
    engine = AdvancedAnalyticsEngine(recording)
    engine.register_faults(KnownFault(str(start), start, start + 15) for start in range(START, START + 1800, 300))
    scores = {}
    recorded_until = 0
    for minute in (17, 28, 34, 42, 90, 100):
        record_traffic(recording, recorded_until, minute, traffic_at, latency_sigma=0.05)
        recorded_until = minute
        scores[minute] = score_of(engine)
    assert scores[17] > scores[28] > scores[34] > scores[42]
    assert scores[42] < MIN_HEALTHY_SCORE
    assert scores[90] == pytest.approx(scores[42], abs=5), "the slow latency has not become the usual one"
    assert scores[100] == 100
    (anomaly,) = (anomaly for anomaly in engine.get_anomalies(START) if not anomaly.expected)
    assert START + 17 * 60 <= anomaly.opened_at <= START + 25 * 60
    assert anomaly.closed_at is not None


def test_a_long_fault_is_no_slowdown() -> None:
    recording = record_traffic(
        ChaosAnalytics(), 0, 45, lambda minute: Traffic(latency_p95=500 if minute >= 30 else 100)
    )
    engine = AdvancedAnalyticsEngine(recording)
    assert AdvancedAnalyticsEngine(recording).slowdown() == pytest.approx(5, rel=0.1), "the fault is not known yet"
    engine.register_faults([KnownFault("latency", START + 30 * 60)])
    assert engine.slowdown() == 1
    assert [anomaly.expected for anomaly in engine.get_anomalies(START)] == [True]


@pytest.mark.simulation
def test_more_requests_to_a_slow_endpoint_are_no_slowdown() -> None:
    recording = record_traffic(ChaosAnalytics(), 0, 45)
    record_traffic(recording, 30, 45, lambda _: Traffic(latency_p95=900), endpoint="GET /report")
    assert AdvancedAnalyticsEngine(recording).slowdown() == 1
