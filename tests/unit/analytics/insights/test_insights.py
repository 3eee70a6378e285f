"""Tests of insights on generated traffic: limits, warnings, endpoints, and when they clear."""

import itertools
import math
import pickle
import subprocess
import sys
from collections.abc import Callable

import pytest

from raftchaos import AdvancedAnalyticsEngine, ChaosAnalytics
from raftchaos.analytics.insights.metric_model import fit_all
from raftchaos.analytics.insights.recorded import with_outcome
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.recorded_metrics import TRAFFIC_METRICS
from raftchaos.analytics.results.views import Insight, InsightStatus, Limit, NoInsightReason
from raftchaos.common.errors import UsageError
from raftchaos.node.config import peer_settings
from tests.support.analytics.traffic import START, Traffic, record_traffic
from tests.support.sweeps import sweep


def engine_after(
    minutes: int, traffic_at: Callable[[float], Traffic] = lambda minute: Traffic(), **objectives: float
) -> AdvancedAnalyticsEngine:
    return AdvancedAnalyticsEngine(record_traffic(ChaosAnalytics(), 0, minutes, traffic_at), objectives=objectives)


def warnings_of(engine: AdvancedAnalyticsEngine) -> list[Insight]:
    return [insight for insight in engine.generate_insights() if insight.status.is_warning]


def refreshed(engine: AdvancedAnalyticsEngine) -> dict[str, Insight]:
    engine.insights.refresh()
    return {insight.metric: insight for insight in engine.insights.current}


def outdated_metrics(engine: AdvancedAnalyticsEngine) -> set[str]:
    refreshed(engine)
    return {metric for metric, series in engine.insights.series.items() if series.is_outdated}


@pytest.mark.simulation
def test_steady_traffic_has_insights_after_six_minutes() -> None:
    engine = engine_after(4)
    assert engine.generate_insights() == []
    assert not outdated_metrics(engine)
    record_traffic(engine.analytics, 4, 6)
    assert outdated_metrics(engine)
    insights = engine.generate_insights()
    assert {insight.metric: insight.status for insight in insights} == dict.fromkeys(TRAFFIC_METRICS, InsightStatus.OK)
    assert all(insight.horizon_seconds <= 360 for insight in insights)
    assert engine.insights.missing["cpu_percent"] is NoInsightReason.TOO_FEW_READINGS
    assert engine.insights.unknown_resources == ["memory_percent", "disk_percent"]


def test_a_recording_without_requests_waits_for_no_insight_of_traffic() -> None:
    recording = ChaosAnalytics()
    engine = AdvancedAnalyticsEngine(recording)
    assert not engine.insights.missing.keys() & TRAFFIC_METRICS
    recording.record_reading(START, cpu_percent=5.0)
    recording.record_event("task_started", at=START)
    assert engine.generate_insights() == []
    assert "cpu_percent" in engine.insights.missing
    assert not engine.insights.missing.keys() & TRAFFIC_METRICS


def test_a_rise_toward_an_objective_is_announced_with_its_time() -> None:
    (warning,) = warnings_of(engine_after(60, lambda minute: Traffic(latency_p95=100 + 2 * minute), latency_p95=250))
    assert (warning.status, warning.limit) == (InsightStatus.APPROACHING, Limit(250, "upper", "objective"))
    assert warning.crossing is not None
    assert warning.crossing.latest is not None
    assert START + 60 * 62 < warning.crossing.earliest <= START + 60 * 75 <= warning.crossing.latest
    assert warning.summary.startswith(f"Act soon: the p95 latency is {warning.current:.0f} ms")
    assert "add capacity" in warning.recommendation


@pytest.mark.simulation
def test_a_rise_that_begins_after_hours_of_steady_traffic_is_announced() -> None:
    (warning,) = warnings_of(engine_after(200, lambda minute: Traffic(latency_p95=100 + 3 * max(0, minute - 180))))
    assert (warning.metric, warning.status) == ("latency_p95", InsightStatus.APPROACHING)


@pytest.mark.simulation
def test_a_step_to_a_new_level_within_the_limit_is_no_warning() -> None:
    assert warnings_of(engine_after(100, lambda minute: Traffic(latency_p95=100 if minute < 90 else 150))) == []


@pytest.mark.simulation
def test_a_service_that_has_always_failed_is_not_normal() -> None:
    (warning,) = warnings_of(engine_after(10, lambda minute: Traffic(error_ratio=0.5)))
    assert (warning.metric, warning.status) == ("error_ratio", InsightStatus.BREACHED)


@pytest.mark.parametrize(
    ("degraded", "metric", "side"),
    [
        (Traffic(latency_p95=500), "latency_p95", "upper"),
        pytest.param(Traffic(error_ratio=0.3), "error_ratio", "upper", marks=pytest.mark.simulation),
        pytest.param(Traffic(requests=1200), "requests", "upper", marks=pytest.mark.simulation),
        pytest.param(Traffic(requests=0), "requests", "lower", marks=pytest.mark.simulation),
    ],
)
def test_a_warning_is_listed_once_and_clears_with_its_cause(degraded: Traffic, metric: str, side: str) -> None:
    engine = engine_after(56, lambda minute: degraded if minute >= 50 else Traffic())
    (warning,) = warnings_of(engine)
    assert (warning.metric, warning.status, warning.limit.side) == (metric, InsightStatus.BREACHED, side)
    assert not outdated_metrics(engine)
    record_traffic(engine.analytics, 56, 60)
    assert outdated_metrics(engine)
    assert warnings_of(engine) == []


@pytest.mark.simulation
def test_an_active_fault_causes_no_warning_and_a_long_one_suspends_the_insights() -> None:
    broken = Traffic(latency_p95=5000, error_ratio=1)
    engine = engine_after(55, lambda minute: broken if minute >= 50 else Traffic())
    engine.register_faults([KnownFault("a", START + 3000)])
    assert {insight.status for insight in engine.generate_insights()} == {InsightStatus.OK}
    record_traffic(engine.analytics, 55, 65, lambda minute: broken)
    assert engine.generate_insights() == []
    assert engine.insights.missing["error_ratio"] is NoInsightReason.FAULT_ACTIVE


@pytest.mark.simulation
def test_a_degraded_endpoint_is_found_although_all_traffic_looks_healthy() -> None:
    recording = ChaosAnalytics()
    for minute in range(30):
        record_traffic(recording, minute, minute + 1, lambda _: Traffic(requests=3000))
        record_traffic(
            recording,
            minute,
            minute + 1,
            lambda now: Traffic(requests=60, latency_p95=900 if now >= 25 else 100),
            endpoint="POST /pay",
        )
    (warning,) = warnings_of(AdvancedAnalyticsEngine(recording))
    assert (warning.metric, warning.endpoints) == ('latency_p95{endpoint="POST /pay"}', ("POST /pay",))


def test_an_objective_for_an_unknown_endpoint_is_reported() -> None:
    metric = 'latency_p95{endpoint="GET /typo"}'
    engine = engine_after(1, lambda minute: Traffic(), **{metric: 300})
    engine.generate_insights()
    assert engine.insights.missing[metric] is NoInsightReason.UNKNOWN_ENDPOINT


@pytest.mark.simulation
def test_insights_are_compared_with_what_happened() -> None:
    engine = engine_after(6)
    engine.generate_insights()
    record_traffic(engine.analytics, 6, 13, lambda minute: Traffic(latency_p95=1000))
    engine.insights.refresh()
    past = {insight.metric: insight for insight in engine.insights.past}
    assert past["error_ratio"].error_ratio == 0
    latency = past["latency_p95"]
    assert latency.actual == pytest.approx(1000, rel=0.2)
    assert with_outcome(latency, latency.high).error_ratio == pytest.approx(1)
    assert with_outcome(latency, (latency.low + latency.predicted) / 2).error_ratio == pytest.approx(0.5)


def test_objectives_come_from_flags_or_the_config_file() -> None:
    expected = {"latency_p95": 300, 'error_ratio{endpoint="GET /cart"}': 0.01}
    flags = ("latency_p95=300", 'error_ratio{endpoint="GET /cart"}=0.01')
    assert peer_settings({"objective": flags}).objective == expected
    assert peer_settings({}, {"objective": expected}).objective == expected


@pytest.mark.parametrize(
    "text", ["latency=300", "latency_p95", "latency_p95=fast", "error_ratio=5", 'cpu_percent{endpoint="a"}=5']
)
def test_an_invalid_objective_is_refused(text: str) -> None:
    with pytest.raises(UsageError, match="expected"):
        peer_settings({"objective": (text,)})


@pytest.mark.simulation
def test_the_components_follow_a_short_season_between_updates() -> None:
    def traffic_at(minute: float) -> Traffic:
        return Traffic(latency_p95=100 + 30 * math.sin(2 * math.pi * minute / 5))

    engine = engine_after(21, traffic_at)
    engine.generate_insights()
    assert engine.insights.latest_components()["latency_p95"].seasonal > 15
    record_traffic(engine.analytics, 21, 24, traffic_at)
    assert engine.insights.latest_components()["latency_p95"].seasonal < -15


def test_the_interval_of_a_constant_gauge_includes_its_next_rounded_value() -> None:
    recording = ChaosAnalytics()
    for second in range(0, 400, 10):
        recording.record_reading(START + second, disk_percent=34.3)
    (insight,) = AdvancedAnalyticsEngine(recording).generate_insights()
    assert 34.1 < insight.low < 34.2 < 34.4 < insight.high < 34.5


@pytest.mark.simulation
def test_a_breach_that_is_too_new_for_the_forecast_promises_no_recovery() -> None:
    engine = engine_after(54, lambda minute: Traffic(latency_p95=500 if minute >= 50 else 100))
    (warning,) = warnings_of(engine)
    assert warning.predicted == pytest.approx(500, rel=0.1)


@pytest.mark.simulation
def test_readings_that_leave_the_forecast_change_the_insight_without_a_new_model() -> None:
    engine = engine_after(50)
    engine.generate_insights()

    def rising(minute: float) -> Traffic:
        return Traffic(latency_p95=100 + 8 * (minute - 50))

    record_traffic(engine.analytics, 50, 58, rising)
    insight = refreshed(engine)["latency_p95"]
    assert insight.status is InsightStatus.APPROACHING
    assert insight.made_at == pytest.approx(START + 58 * 60, abs=10)
    readings = engine.series("latency_p95", START + 60 * 56, START + 60 * 58, round(insight.step_seconds)).values
    assert insight.current in readings
    assert outdated_metrics(engine) == {"latency_p95"}


@pytest.mark.parametrize("rise_minutes", sweep([3, 20], quick=[20]))
@pytest.mark.parametrize("minutes_since_repair", sweep([4, 20], quick=[4]))
@pytest.mark.parametrize("has_new_model", [False, True])
def test_a_rise_that_has_ended_is_not_extrapolated(
    rise_minutes: int, minutes_since_repair: int, has_new_model: bool
) -> None:
    engine = engine_after(50, lambda minute: Traffic(latency_p95=100 + 250 * max(0, 1 + (minute - 50) / rise_minutes)))
    engine.generate_insights()
    record_traffic(engine.analytics, 50, 50 + minutes_since_repair)
    if has_new_model:
        engine.generate_insights()
    insight = refreshed(engine)["latency_p95"]
    assert insight.status is InsightStatus.OK
    assert 50 < insight.low < insight.predicted < insight.high < 180


@pytest.mark.simulation
def test_a_recovery_is_continued_only_to_the_usual_value() -> None:
    engine = engine_after(62, lambda minute: Traffic(latency_p95=100 if minute < 50 else 400 - 20 * (minute - 50)))
    engine.generate_insights()
    assert refreshed(engine)["latency_p95"].predicted == pytest.approx(100, rel=0.1)


@pytest.mark.simulation
def test_the_flank_of_a_spike_is_not_extrapolated() -> None:
    def traffic_at(minute: float) -> Traffic:
        return Traffic(requests=3000, latency_p95=100 + 50 * max(0, minute - 13.5))

    insights = {insight.metric: insight for insight in engine_after(15, traffic_at).generate_insights()}
    assert not insights["latency_p95"].status.is_warning
    assert insights["latency_p95"].predicted < 200


@pytest.mark.simulation
def test_a_warning_lowers_the_health_although_a_restless_start_delays_the_anomaly() -> None:
    def traffic_at(minute: float) -> Traffic:
        return Traffic(latency_p95=300 if minute < 3 else 150 + 12 * max(0, minute - 9))

    engine = engine_after(28, traffic_at)
    assert engine.slowdown() == 1
    assert warnings_of(engine)
    assert engine.slowdown() == pytest.approx(2.4, abs=0.2)
    health = engine.calculate_health_score()
    assert health is not None
    assert health.factors[0].component == "slowdown"
    record_traffic(engine.analytics, 28, 35, lambda minute: Traffic(latency_p95=150))
    assert engine.slowdown() == 1


@pytest.mark.simulation
def test_a_warning_ahead_needs_two_readings_that_support_it() -> None:
    recording = ChaosAnalytics()
    engine = AdvancedAnalyticsEngine(recording, objectives={"error_ratio": 0.05})
    statuses = []
    errors_by_minute = [*[0, 1, 0, 0, 0, 1, 1, 0, 0, 0] * 9, 1, 0, 1, 2, 3, 0, 0]
    for minute, errors in enumerate(errors_by_minute):
        recording.record_events([START + 60 * minute] * 120, "request", error=[index < errors for index in range(120)])
        recording.record_reading(START + 60 * minute + 90, oldest_request_seconds=0.0)
        if minute == 89:
            engine.generate_insights()
        elif minute > 89:
            statuses.append(refreshed(engine)["error_ratio"].status)
    assert InsightStatus.UNCERTAIN in statuses
    assert not any(status.is_warning for status in statuses)


@pytest.mark.simulation
def test_creeping_errors_are_announced_before_their_objective() -> None:
    def creeping(minute: float) -> Traffic:
        return Traffic(requests=360, error_ratio=0.002 + 0.0026 * max(0, minute - 60))

    (warning,) = warnings_of(engine_after(75, creeping, error_ratio=0.05))
    assert (warning.metric, warning.status) == ("error_ratio", InsightStatus.APPROACHING)


def test_enough_readings_without_a_model_are_not_called_too_few() -> None:
    engine = engine_after(10)
    assert refreshed(engine) == {}
    assert engine.insights.missing["requests"] is NoInsightReason.MODEL_PENDING


@pytest.mark.simulation
def test_an_insight_is_withdrawn_when_its_readings_have_stopped() -> None:
    engine = engine_after(20, lambda minute: Traffic(error_ratio=0.5))
    assert warnings_of(engine)
    record_traffic(engine.analytics, 20, 32, lambda minute: Traffic(requests=0))
    assert "error_ratio" not in refreshed(engine)
    assert engine.insights.missing["error_ratio"] is NoInsightReason.NO_RECENT_READINGS


@pytest.mark.simulation
def test_after_days_of_recording_a_warning_still_comes_and_goes_within_minutes() -> None:
    recording = ChaosAnalytics()
    engine = AdvancedAnalyticsEngine(recording)
    for minute in range(3005):
        recording.record_reading(START + 60 * minute, cpu_percent=20 if minute < 2998 else 99)
    (warning,) = warnings_of(engine)
    assert warning.step_seconds == 300
    for minute in range(3005, 3010):
        recording.record_reading(START + 60 * minute, cpu_percent=20)
    assert not refreshed(engine)["cpu_percent"].status.is_warning
    assert warnings_of(engine) == []


DEGRADATIONS: dict[str, Callable[[float], Traffic]] = {
    "slow rise": lambda minute: Traffic(latency_p95=100 + 0.7 * (minute - 30)),
    "latency": lambda minute: Traffic(latency_p95=500),
    "errors": lambda minute: Traffic(error_ratio=0.04),
    "no traffic": lambda minute: Traffic(requests=0),
}


@pytest.mark.simulation
@pytest.mark.parametrize("degradation", DEGRADATIONS)
def test_a_lasting_degradation_does_not_become_usual(degradation: str) -> None:
    degraded_at = DEGRADATIONS[degradation]
    (warning,) = warnings_of(engine_after(220, lambda minute: degraded_at(minute) if minute >= 30 else Traffic()))
    assert warning.status is InsightStatus.BREACHED


@pytest.mark.simulation
def test_a_brief_peak_that_recurs_is_no_warning() -> None:
    hourly_job = Traffic(requests=900, latency_p95=400)
    assert warnings_of(engine_after(336, lambda minute: hourly_job if 30 <= minute % 60 < 35 else Traffic())) == []


@pytest.mark.simulation
def test_a_regression_is_noticed_across_a_long_pause() -> None:
    engine = engine_after(30)
    engine.analytics.mark_gap()
    record_traffic(engine.analytics, 900, 915, lambda minute: Traffic(latency_p95=500))
    assert [warning.metric for warning in warnings_of(engine)] == ["latency_p95"]


@pytest.mark.simulation
def test_a_small_endpoint_that_has_been_slow_for_hours_is_found_despite_an_objective() -> None:
    recording = ChaosAnalytics()
    for minute in range(150):
        latencies = [100] * 500 + [100 if minute < 20 else 900] * 10
        endpoints = ["/cart"] * 500 + ["/pay"] * 10
        recording.record_events([START + 60 * minute] * 510, "request", endpoint=endpoints, latency_ms=latencies)
    (warning,) = warnings_of(AdvancedAnalyticsEngine(recording, objectives={"latency_p95": 300}))
    assert warning.metric == 'latency_p95{endpoint="/pay"}'


def test_a_long_fault_does_not_hide_a_full_disk() -> None:
    engine = AdvancedAnalyticsEngine(ChaosAnalytics())
    for minute in range(90):
        engine.analytics.record_reading(START + 60 * minute, disk_percent=97)
    engine.register_faults([KnownFault("a", START + 3000)])
    assert [warning.metric for warning in warnings_of(engine)] == ["disk_percent"]


@pytest.mark.simulation
def test_a_brief_outage_does_not_end_the_warning_about_a_rise() -> None:
    def traffic_at(minute: float) -> Traffic:
        latency = 100 + 3 * max(0, minute - 50)
        return Traffic(requests=600, latency_p95=5 * latency if 75 <= minute < 77 else latency)

    engine = engine_after(75, traffic_at)
    engine.generate_insights()
    for minute in range(75, 84):
        record_traffic(engine.analytics, minute, minute + 1, traffic_at)
        insight = refreshed(engine)["latency_p95"]
        assert insight.status.is_warning
        assert insight.predicted > insight.limit.value


@pytest.mark.simulation
def test_a_falling_metric_is_not_predicted_to_cross_the_limit_that_it_has_just_left() -> None:
    recording = ChaosAnalytics()
    for minute in range(3000):
        recording.record_reading(START + 60 * minute, cpu_percent=20)
    engine = AdvancedAnalyticsEngine(recording)
    engine.generate_insights()
    for minute in range(16):
        recording.record_reading(START + 60 * (3000 + minute), cpu_percent=min(99, 99 - 6 * (minute - 10)))
    insight = refreshed(engine)["cpu_percent"]
    assert insight.step_seconds == 300
    assert insight.current < insight.limit.value
    assert not insight.status.is_warning


def test_a_refresh_loads_no_library_for_statistics() -> None:
    engine = engine_after(20, lambda minute: Traffic(latency_p95=100 + 8 * minute))
    models = fit_all([engine.insights.series[metric].subject() for metric in TRAFFIC_METRICS])
    program = """
import pickle, sys
from raftchaos import AdvancedAnalyticsEngine, ChaosAnalytics
from tests.support.analytics.traffic import record_traffic
from tests.support.sweeps import sweep
engine = AdvancedAnalyticsEngine(record_traffic(ChaosAnalytics(), 0, 20))
loaded = set(sys.modules)
models = pickle.load(sys.stdin.buffer)
engine.insights.begin_round()
while fit := engine.insight_tracker.next_fit():
    engine.insight_tracker.finish_fit(fit, models[fit.subject.metric])
added = [name for name in sys.modules.keys() - loaded if name.startswith("scipy")]
print(len(engine.insights.current), *added, *{"statsmodels"} & sys.modules.keys())
"""
    result = subprocess.run(
        [sys.executable, "-c", program], input=pickle.dumps(models), capture_output=True, check=True
    )
    assert result.stdout.split() == [b"3"]


@pytest.mark.simulation
def test_the_warning_about_a_noisy_rise_does_not_come_and_go() -> None:
    def record(since_minute: int, until_minute: int) -> None:
        record_traffic(engine.analytics, since_minute, until_minute, rising, latency_sigma=0.4, seed=4)

    def rising(minute: float) -> Traffic:
        return Traffic(requests=120, latency_p95=100 + 2 * max(0, minute - 40))

    engine = AdvancedAnalyticsEngine(ChaosAnalytics())
    record(0, 48)
    engine.generate_insights()
    has_warning = []
    for minute in range(48, 75):
        record(minute, minute + 1)
        has_warning.append(refreshed(engine)["latency_p95"].status.is_warning)
    assert [is_on for is_on, _ in itertools.groupby(has_warning)] == [False, True]
