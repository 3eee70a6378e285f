"""Tests of the analytics engine on known recordings, and of examples/analyze_events.py."""

import runpy
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from raftchaos import AdvancedAnalyticsEngine, ChaosAnalytics
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.common.errors import NotFound, UsageError
from tests.support.analytics.arrivals import arrivals_in_a_minute
from tests.support.sweeps import sweep

START = 1_700_000_000 // 3600 * 3600
BURSTS = np.repeat([0.0, 20.0, 40.0, 59.0], 15)
"""The offsets of sixty requests within a minute, for tests that only need whole minutes.

The requests come in bursts because recording takes time for each distinct second.
"""


def recorded(minutes: int, *, seed: int = 1, analytics: ChaosAnalytics | None = None, begin: int = 0) -> ChaosAnalytics:
    """Return a recording of about fifty requests a minute to /cart, of which one in a hundred fails."""
    analytics = analytics or ChaosAnalytics()
    generator = np.random.default_rng([seed, begin])
    for minute in range(begin, begin + minutes):
        count = int(generator.poisson(50))
        analytics.record_events(
            START + 60 * minute + arrivals_in_a_minute(generator, count),
            "request",
            endpoint="/cart",
            latency_ms=40 * np.exp(generator.normal(0, 0.3, count)),
            error=generator.random(count) < 0.01,
        )
    return analytics


def record_failures(analytics: ChaosAnalytics, begin: int, minutes: int) -> None:
    """Record minutes in which every request fails."""
    for minute in range(begin, begin + minutes):
        at = START + 60 * minute + np.arange(0.0, 60.0)
        analytics.record_events(at, "request", endpoint="/cart", latency_ms=40.0, error=True)
    analytics.record_event("request", at=START + 60 * (begin + minutes) + 10, endpoint="/cart", latency_ms=40.0)


def test_the_example_of_the_documentation_runs(capsys: pytest.CaptureFixture[str]) -> None:
    runpy.run_path(str(Path(__file__).parents[3] / "examples" / "analyze_events.py"))
    output = capsys.readouterr().out
    assert "high_error_rate error_ratio 1.00" in output
    assert "event rate never changed" in output
    assert 0 <= float(output.split()[-1]) <= 100


@pytest.mark.simulation
def test_a_quiet_recording_is_healthy_and_has_no_anomalies() -> None:
    engine = AdvancedAnalyticsEngine(recorded(120))
    assert engine.get_anomalies(START) == []
    health = engine.calculate_health_score()
    assert health is not None
    assert health.score is not None
    assert health.score > 85
    assert set(health.unmeasured_components) == {"availability", "waiting", "saturation", "revert"}
    trend = engine.analyze_trend("total_events", START, START + 7200)
    assert trend.direction == "stable"


def test_failing_requests_are_an_anomaly_and_cost_health() -> None:
    analytics = recorded(60)
    engine = AdvancedAnalyticsEngine(analytics, node="node-1")
    assert engine.get_anomalies(START) == []
    record_failures(analytics, 60, 3)
    anomalies = engine.get_anomalies(START)
    assert [anomaly.affected for anomaly in anomalies] == [("error_ratio", 'error_ratio{endpoint="/cart"}')]
    assert all(anomaly.node == "node-1" and not anomaly.expected for anomaly in anomalies)
    health = engine.calculate_health_score()
    assert health is not None
    assert health.score is not None
    assert health.score < 60
    assert [anomaly.id for anomaly in engine.get_anomalies(START)] == [anomaly.id for anomaly in anomalies]


def test_the_health_of_errors_is_the_share_of_requests_not_of_minutes() -> None:
    analytics = ChaosAnalytics()
    analytics.record_events(START + np.linspace(0, 59, 999), "request")
    analytics.record_event("request", at=START + 61.0, error=True)
    health = AdvancedAnalyticsEngine(analytics).calculate_health_score()
    assert health is not None
    assert health.score is not None
    assert {factor.component: factor.value for factor in health.factors}["errors"] == pytest.approx(0.001)


def test_anomalies_explained_by_a_fault_are_expected() -> None:
    analytics = recorded(60)
    engine = AdvancedAnalyticsEngine(analytics, node="node-1")
    engine.register_faults([KnownFault("t/1/0/node-1/1", START + 3590.0, None, frozenset({"node-1"}))])
    record_failures(analytics, 60, 3)
    anomalies = engine.get_anomalies(START)
    assert anomalies
    assert all(anomaly.expected and anomaly.explained_by == ("t/1/0/node-1/1",) for anomaly in anomalies)
    assert engine.max_severity() > 0.5
    assert engine.max_severity(expected=False) == 0.0


def test_the_impact_of_an_outage_is_measured() -> None:
    analytics = recorded(40)
    record_failures(analytics, 40, 10)
    recorded(10, analytics=analytics, begin=51)
    engine = AdvancedAnalyticsEngine(analytics)
    (effect,) = engine.impact(START + 2400, START + 3000, ["error_ratio"])
    assert effect.effect.low is not None
    assert effect.effect.low > 0.8
    assert engine.impact(START - 9000, START - 8000) == []


@pytest.mark.parametrize("begin", sweep(range(300, 310), quick=[300, 309]))
def test_the_impact_of_a_short_fault_does_not_depend_on_when_it_began(begin: int) -> None:
    """A time step that the fault covers only briefly represents neither the fault nor the baseline."""
    analytics = ChaosAnalytics()
    for second in range(400):
        latency, request_count = (350.0, 2) if begin <= second < begin + 21 else (50.0, 5)
        analytics.record_events(
            START + second + np.arange(request_count) / request_count, "request", latency_ms=latency
        )
    (effect,) = AdvancedAnalyticsEngine(analytics).impact(START + begin, START + begin + 21, ["latency_p95"])
    assert effect.effect.value == pytest.approx(300, rel=0.05)


@pytest.mark.parametrize("fault_source", sweep(["by the recording", "by the cluster"], quick=["by the cluster"]))
def test_the_baseline_of_an_impact_excludes_other_faults(fault_source: str) -> None:
    """An outage a few minutes earlier would make a slow service look fast."""
    analytics = ChaosAnalytics()
    for second in range(1200):
        latency = 350.0 if 900 <= second < 930 else 5000.0 if 600 <= second < 800 else 50.0
        analytics.record_events(START + second + np.arange(4) / 4, "request", latency_ms=latency)
    engine = AdvancedAnalyticsEngine(analytics)
    outage = (START + 600.0, START + 800.0)
    own_fault = (START + 900.0, START + 930.0)
    if fault_source == "by the recording":
        engine.register_faults([KnownFault("a", *outage), KnownFault("b", *own_fault)])
    (effect,) = engine.impact(*own_fault, ["latency_p95"], [outage, own_fault])
    assert effect.effect.value == pytest.approx(300, rel=0.05)
    assert effect.lasting_effect is not None
    assert effect.lasting_effect.value == pytest.approx(0, abs=5)
    whole_baseline = [(START - 10.0, START + 899.0)]
    assert engine.impact(*own_fault, ["latency_p95"], whole_baseline) == [], "there was no time without a fault"


def test_a_recorded_metric_is_decomposed_in_whole_minutes() -> None:
    engine = AdvancedAnalyticsEngine(recorded(25))
    result = engine.decompose("requests", 0, START + 3600, step=60, periods=[600])
    assert (result.start, result.step_seconds, len(result.trend)) == (START + 60, 60, 23)
    assert [season.period_seconds for season in result.seasons] == [600]
    assert result.trend == pytest.approx([50] * 23, abs=8)
    with pytest.raises(UsageError, match="it has 23 readings, and at least 121 are needed"):
        engine.decompose("requests", 0, START + 3600, step=60, periods=[3600])


@pytest.mark.simulation
def test_a_forecast_ignores_a_past_fault() -> None:
    analytics = ChaosAnalytics()
    generator = np.random.default_rng(4)
    for minute in range(180):
        slowdown = 100.0 if 120 <= minute < 150 else 1.0
        latencies = 50 * slowdown * generator.lognormal(0, 0.2, 60)
        analytics.record_events(START + 60 * minute + BURSTS, "request", latency_ms=latencies)
    engine = AdvancedAnalyticsEngine(analytics)
    engine.register_faults([KnownFault("a", START + 120 * 60, START + 150 * 60)])
    forecast = engine.forecast("latency_p95", 10)
    assert all(40 < point.value < 100 for point in forecast.points)
    assert max(point.high95 for point in forecast.points) < 200


@pytest.mark.simulation
@pytest.mark.parametrize(("faults", "minutes"), [((90, None), 95), ((90, 94), 95), ((40, 80), 90)])
def test_a_forecast_during_or_after_a_fault_starts_now_and_ignores_it(
    faults: tuple[int, int | None], minutes: int
) -> None:
    analytics = ChaosAnalytics()
    for minute in range(minutes):
        latency = 5000.0 if faults[0] <= minute < (faults[1] or minutes) else 50.0
        analytics.record_events(START + 60 * minute + BURSTS, "request", latency_ms=latency)
    engine = AdvancedAnalyticsEngine(analytics)
    start, end = (None if minute is None else START + 60.0 * minute for minute in faults)
    assert start is not None
    engine.register_faults([KnownFault("a", start, end)])
    points = engine.forecast("latency_p95", 10).points
    assert points[0].at == START + 60 * (minutes - 1)
    assert [point.value for point in points] == pytest.approx([50] * 10, rel=0.01)


@pytest.mark.simulation
def test_a_service_that_never_responds_has_a_health_score_of_zero() -> None:
    analytics = ChaosAnalytics()
    analytics.record_events(START + np.arange(1800.0), "request", latency_ms=50.0)
    for second in range(1800, 2400):
        analytics.record_reading(START + second, oldest_request_seconds=second - 1800.0)
    health = AdvancedAnalyticsEngine(analytics).calculate_health_score()
    assert health is not None
    assert health.score == 0


def test_the_usual_latency_excludes_periods_with_faults() -> None:
    analytics = ChaosAnalytics()
    for minute in range(60):
        latency = 500.0 if 15 <= minute < 50 else 50.0
        analytics.record_events(START + 60 * minute + BURSTS, "request", latency_ms=latency)
    engine = AdvancedAnalyticsEngine(analytics)
    engine.register_faults([KnownFault("a", START + 900, START + 3000)])
    assert engine.usual_latency() == pytest.approx(50, rel=0.02)


@pytest.mark.simulation
def test_data_older_than_an_hour_is_analyzed_in_minutes() -> None:
    analytics = recorded(40)
    record_failures(analytics, 40, 10)
    recorded(55, analytics=analytics, begin=51)
    engine = AdvancedAnalyticsEngine(analytics)
    (effect,) = engine.impact(START + 2400, START + 3000, ["error_ratio"])
    assert effect.effect.low is not None
    assert effect.effect.low > 0.8
    trend = engine.analyze_trend("latency_p50", START, START + 1800)
    assert (trend.readings, trend.direction) == (29, "unknown")  # the interval reaches 17 % an hour


def test_a_range_that_begins_long_before_the_recording_keeps_a_fine_resolution() -> None:
    engine = AdvancedAnalyticsEngine(recorded(65))
    assert engine.analyze_trend("total_events", 0, START + 3900).readings == 63, "the first and last minute are partial"
    assert len(engine.series("total_events", 0, START + 3900).values) == 65


@pytest.mark.parametrize("since", [datetime(2026, 1, 1, tzinfo=UTC), START * 1000.0, float("nan"), None, "2026-01-01"])
def test_an_invalid_timestamp_is_refused(since: Any) -> None:
    engine = AdvancedAnalyticsEngine(recorded(1))
    with pytest.raises(UsageError, match="expected seconds since the epoch"):
        engine.get_anomalies(since)
    with pytest.raises(UsageError, match="expected seconds since the epoch"):
        engine.analyze_trend("total_events", since, START + 60)


def test_invalid_queries_are_refused_with_an_explanation() -> None:
    engine = AdvancedAnalyticsEngine(recorded(4))
    with pytest.raises(NotFound, match="expected one of total_events"):
        engine.analyze_trend("nonsense", START, START + 60)
    with pytest.raises(UsageError, match="invalid range"):
        engine.analyze_trend("total_events", START + 60, START)
    with pytest.raises(UsageError, match="needs at least 30"):
        engine.forecast("total_events")


def test_an_empty_recording_has_no_health_anomalies_or_insights() -> None:
    engine = AdvancedAnalyticsEngine(ChaosAnalytics())
    assert engine.calculate_health_score() is None
    assert engine.get_anomalies(0.0) == []
    assert engine.generate_insights() == []


def test_a_clock_jump_discards_no_fault() -> None:
    """Otherwise the effects of the forgotten fault would appear unexplained."""
    analytics = recorded(5)
    engine = AdvancedAnalyticsEngine(analytics)
    engine.register_faults([KnownFault("t/1/0/node-1/1", START + 10.0, START + 70.0)])
    engine.register_faults([KnownFault("t/1/1/node-1/1", START + 40 * 86_400.0, START + 40 * 86_400.0 + 10)])
    analytics.record_event("request", at=START + 40 * 86_400.0)
    engine.register_faults([])
    assert [fault.id for fault in analytics.faults] == ["t/1/0/node-1/1", "t/1/1/node-1/1"]
