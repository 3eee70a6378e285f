"""The engine over a recording: what docs/analytics.md prints, and that each part says what is true of known data."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from raftchaos import AdvancedAnalyticsEngine, ChaosAnalytics
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.errors import NotFound, UsageError

START = 1_700_000_000 // 3600 * 3600
BURSTS = np.repeat([0.0, 20.0, 40.0, 59.0], 15)
"""When sixty requests of a minute come, for what looks at whole minutes: recording takes its time for each second."""


def recorded(minutes: int, *, seed: int = 1, analytics: ChaosAnalytics | None = None, begin: int = 0) -> ChaosAnalytics:
    """Some fifty requests a minute of /cart, one in a hundred fails."""
    analytics = analytics or ChaosAnalytics()
    generator = np.random.default_rng([seed, begin])
    for minute in range(begin, begin + minutes):
        count = int(generator.poisson(50))
        analytics.record_events(
            START + 60 * minute + np.sort(generator.uniform(0, 60, count)),
            "request",
            endpoint="/cart",
            latency_ms=40 * np.exp(generator.normal(0, 0.3, count)),
            error=generator.random(count) < 0.01,
        )
    return analytics


def fail(analytics: ChaosAnalytics, begin: int, minutes: int) -> None:
    """Every request fails."""
    for minute in range(begin, begin + minutes):
        at = START + 60 * minute + np.arange(0.0, 60.0)
        analytics.record_events(at, "request", endpoint="/cart", latency_ms=40.0, error=True)
    analytics.record_event("request", at=START + 60 * (begin + minutes) + 10, endpoint="/cart", latency_ms=40.0)


def test_the_example_of_the_documentation_runs(capsys: pytest.CaptureFixture[str]) -> None:
    text = (Path(__file__).parents[3] / "docs" / "analytics.md").read_text(encoding="utf-8")
    (code,) = re.findall(r"^## From Python\n.*?```python\n(.*?)```", text, re.MULTILINE | re.DOTALL)
    exec(compile(code, "analytics.md", "exec"), {})
    told = capsys.readouterr().out
    assert "high_error_rate error_ratio 1.00" in told
    assert "total_events never changed" in told
    assert 0 <= float(told.split()[-1]) <= 100


def test_a_quiet_recording_is_well_and_has_no_anomalies() -> None:
    engine = AdvancedAnalyticsEngine(recorded(120))
    assert engine.get_anomalies(START) == []
    health = engine.calculate_health_score()
    assert health is not None
    assert health.score is not None
    assert health.score > 85
    assert set(health.unknown) == {"availability", "waiting", "saturation", "revert"}
    trend = engine.analyze_trend("total_events", START, START + 7200)
    assert trend.direction == "stable"


def test_failing_requests_are_an_anomaly_and_cost_health() -> None:
    analytics = recorded(60)
    engine = AdvancedAnalyticsEngine(analytics, node="node-1")
    assert engine.get_anomalies(START) == []
    fail(analytics, 60, 3)
    found = engine.get_anomalies(START)
    assert {one.metric for one in found if one.type == "high_error_rate"} == {
        "error_ratio",
        'error_ratio{endpoint="/cart"}',
    }
    assert all(one.node == "node-1" and not one.expected for one in found)
    health = engine.calculate_health_score()
    assert health is not None
    assert health.score is not None
    assert health.score < 60
    assert [one.id for one in engine.get_anomalies(START)] == [one.id for one in found]


def test_the_health_of_errors_is_the_share_of_requests_not_of_minutes() -> None:
    analytics = ChaosAnalytics()
    analytics.record_events(START + np.linspace(0, 59, 999), "request")
    analytics.record_event("request", at=START + 61.0, error=True)
    health = AdvancedAnalyticsEngine(analytics).calculate_health_score()
    assert health is not None
    assert health.score is not None
    assert {factor.component: factor.value for factor in health.factors}["errors"] == pytest.approx(0.001)


def test_what_a_fault_explains_is_expected() -> None:
    analytics = recorded(60)
    engine = AdvancedAnalyticsEngine(analytics, node="node-1")
    engine.register_faults([KnownFault("t/1/0/node-1/1", START + 3590.0, None, frozenset({"node-1"}))])
    fail(analytics, 60, 3)
    found = engine.get_anomalies(START)
    assert found
    assert all(one.expected and one.explained_by == ("t/1/0/node-1/1",) for one in found)
    assert engine.max_severity() > 0.5
    assert engine.max_severity(expected=False) == 0.0


def test_insights_come_due_and_say_how_right_they_were() -> None:
    analytics = recorded(35)
    engine = AdvancedAnalyticsEngine(analytics)
    made = engine.generate_insights()
    assert {one.metric for one in made} == {"total_events", "error_ratio", "latency_p95"}
    assert "cpu_percent" in engine.failures
    assert all(one.actual is None for one in engine.insights())
    recorded(32, analytics=analytics, begin=35)
    due = {one.metric: one for one in engine.insights()}
    assert due["total_events"].actual is not None
    assert due["total_events"].error_ratio is not None
    assert engine.forecast("total_events", 5).expected[0].at >= START + 60 * 66


def test_impact() -> None:
    analytics = recorded(40)
    fail(analytics, 40, 10)
    recorded(10, analytics=analytics, begin=51)
    engine = AdvancedAnalyticsEngine(analytics)
    (effect,) = engine.impact(START + 2400, START + 3000, ["error_ratio"])
    assert effect.effect.low is not None
    assert effect.effect.low > 0.8
    assert engine.impact(START - 9000, START - 8000) == []


@pytest.mark.parametrize("begin", range(300, 310))
def test_the_impact_of_a_short_fault_does_not_hang_on_when_it_began(begin: int) -> None:
    """A step in which it was on for a moment only says nothing of it, nor of the time before."""
    analytics = ChaosAnalytics()
    for second in range(400):
        latency, asked = (350.0, 2) if begin <= second < begin + 21 else (50.0, 5)
        analytics.record_events(START + second + np.arange(asked) / asked, "request", latency_ms=latency)
    (effect,) = AdvancedAnalyticsEngine(analytics).impact(START + begin, START + begin + 21, ["latency_p95"])
    assert effect.effect.value == pytest.approx(300, rel=0.05)


@pytest.mark.parametrize("told", ["by the recording", "by the cluster"])
def test_an_impact_is_not_told_against_the_time_of_another_fault(told: str) -> None:
    """An outage a few minutes before would make a slow service look quick."""
    analytics = ChaosAnalytics()
    for second in range(1200):
        slow = 350.0 if 900 <= second < 930 else 5000.0 if 600 <= second < 800 else 50.0
        analytics.record_events(START + second + np.arange(4) / 4, "request", latency_ms=slow)
    engine = AdvancedAnalyticsEngine(analytics)
    outage = (START + 600.0, START + 800.0)
    own = (START + 900.0, START + 930.0)
    if told == "by the recording":
        engine.register_faults([KnownFault("a", *outage), KnownFault("b", *own)])
    (effect,) = engine.impact(*own, ["latency_p95"], [outage, own])
    assert effect.effect.value == pytest.approx(300, rel=0.05)
    assert effect.lasting is not None
    assert effect.lasting.value == pytest.approx(0, abs=5)
    everything = [(START - 10.0, START + 899.0)]
    assert engine.impact(*own, ["latency_p95"], everything) == [], "there was no time without a fault"


def test_a_recorded_metric_is_decomposed_in_whole_minutes() -> None:
    engine = AdvancedAnalyticsEngine(recorded(25))
    result = engine.decompose("requests", 0, START + 3600, periods=[600])
    assert (result.start, result.step_seconds, len(result.trend)) == (START + 60, 60, 23)
    assert [season.period_seconds for season in result.seasons] == [600]
    assert result.trend == pytest.approx([50] * 23, abs=8)
    with pytest.raises(UsageError, match="it has 23 readings, and at least 121 are needed"):
        engine.decompose("requests", 0, START + 3600, periods=[3600])


def test_the_latest_components_leave_out_a_metric_whose_readings_have_stopped() -> None:
    analytics = recorded(60)
    for minute in range(60, 72):
        analytics.record_event("connection", at=START + 60 * minute)
    assert set(AdvancedAnalyticsEngine(analytics).latest_components()) == {"total_events"}


def test_a_forecast_does_not_expect_the_fault_of_before() -> None:
    analytics = ChaosAnalytics()
    generator = np.random.default_rng(4)
    for minute in range(180):
        slow = 100.0 if 120 <= minute < 150 else 1.0
        latencies = 50 * slow * generator.lognormal(0, 0.2, 60)
        analytics.record_events(START + 60 * minute + BURSTS, "request", latency_ms=latencies)
    engine = AdvancedAnalyticsEngine(analytics)
    engine.register_faults([KnownFault("a", START + 120 * 60, START + 150 * 60)])
    foretold = engine.forecast("latency_p95", 10)
    assert all(40 < point.value < 100 for point in foretold.expected)
    assert max(point.high95 for point in foretold.expected) < 200


@pytest.mark.parametrize(("faults", "minutes"), [((90, None), 95), ((90, 94), 95), ((40, 80), 90)])
def test_there_is_no_forecast_through_a_fault(faults: tuple[int, int | None], minutes: int) -> None:
    """It would go on with the fault, or between 0 and anything."""
    analytics = ChaosAnalytics()
    for minute in range(minutes):
        latency = 5000.0 if faults[0] <= minute < (faults[1] or minutes) else 50.0
        analytics.record_events(START + 60 * minute + BURSTS, "request", latency_ms=latency)
    engine = AdvancedAnalyticsEngine(analytics)
    start, end = (None if minute is None else START + 60.0 * minute for minute in faults)
    assert start is not None
    engine.register_faults([KnownFault("a", start, end)])
    with pytest.raises(UsageError, match=r"latency_p95: faults affected \d+ of \d+ minutes"):
        engine.forecast("latency_p95", 10)
    assert engine.generate_insights() == []


def test_a_service_that_answers_nobody_has_no_health() -> None:
    analytics = ChaosAnalytics()
    analytics.record_events(START + np.arange(1800.0), "request", latency_ms=50.0)
    for second in range(1800, 2400):
        analytics.record_reading(START + second, oldest_request_seconds=second - 1800.0)
    found = AdvancedAnalyticsEngine(analytics).calculate_health_score()
    assert found is not None
    assert found.score == 0


def test_what_is_usual_is_told_from_the_time_without_faults() -> None:
    analytics = ChaosAnalytics()
    for minute in range(60):
        latency = 500.0 if 15 <= minute < 50 else 50.0
        analytics.record_events(START + 60 * minute + BURSTS, "request", latency_ms=latency)
    engine = AdvancedAnalyticsEngine(analytics)
    engine.register_faults([KnownFault("a", START + 900, START + 3000)])
    assert engine.usual_latency() == pytest.approx(50, rel=0.02)


def test_what_is_more_than_an_hour_ago_is_seen_in_minutes() -> None:
    analytics = recorded(40)
    fail(analytics, 40, 10)
    recorded(55, analytics=analytics, begin=51)
    engine = AdvancedAnalyticsEngine(analytics)
    (effect,) = engine.impact(START + 2400, START + 3000, ["error_ratio"])
    assert effect.effect.low is not None
    assert effect.effect.low > 0.8
    trend = engine.analyze_trend("latency_p50", START, START + 1800)
    assert (trend.readings, trend.direction) == (30, "stable")


def test_a_range_that_begins_long_before_the_recording_is_not_told_in_days() -> None:
    engine = AdvancedAnalyticsEngine(recorded(65))
    assert engine.analyze_trend("total_events", 0, START + 3900).readings == 65
    assert len(engine.series("total_events", 0, START + 3900).values) == 65


@pytest.mark.parametrize("since", [datetime(2026, 1, 1, tzinfo=UTC), START * 1000.0, float("nan"), None, "2026-01-01"])
def test_what_is_no_time_is_refused_and_finds_not_nothing(since: Any) -> None:
    engine = AdvancedAnalyticsEngine(recorded(1))
    with pytest.raises(UsageError, match="expected seconds since the epoch"):
        engine.get_anomalies(since)
    with pytest.raises(UsageError, match="expected seconds since the epoch"):
        engine.analyze_trend("total_events", since, START + 60)


def test_bad_questions_are_answered_with_what_is_known() -> None:
    engine = AdvancedAnalyticsEngine(recorded(5))
    with pytest.raises(NotFound, match="expected one of total_events"):
        engine.analyze_trend("nonsense", START, START + 60)
    with pytest.raises(UsageError, match="invalid range"):
        engine.analyze_trend("total_events", START + 60, START)
    with pytest.raises(UsageError, match="needs at least 30"):
        engine.forecast("total_events")


def test_an_empty_recording_has_no_health_and_nothing_to_say() -> None:
    engine = AdvancedAnalyticsEngine(ChaosAnalytics())
    assert engine.calculate_health_score() is None
    assert engine.get_anomalies(0.0) == []
    assert engine.generate_insights() == []
    assert engine.insights() == []


def test_a_clock_that_leaps_forgets_no_fault() -> None:
    """What it has done would seem to have no reason."""
    analytics = recorded(5)
    engine = AdvancedAnalyticsEngine(analytics)
    engine.register_faults([KnownFault("t/1/0/node-1/1", START + 10.0, START + 70.0)])
    engine.register_faults([KnownFault("t/1/1/node-1/1", START + 40 * 86_400.0, START + 40 * 86_400.0 + 10)])
    analytics.record_event("request", at=START + 40 * 86_400.0)
    engine.register_faults([])
    assert [fault.id for fault in analytics.faults] == ["t/1/0/node-1/1", "t/1/1/node-1/1"]
