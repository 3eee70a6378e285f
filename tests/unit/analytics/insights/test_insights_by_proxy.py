"""Tests that objectives, warnings, health and analyses are about each proxy, and not about the sum of all calls."""

from collections.abc import Callable

import pytest

from raftchaos import AdvancedAnalyticsEngine, ChaosAnalytics
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.recorded_metrics import base_name, parse_objectives
from raftchaos.analytics.results.views import Insight, InsightStatus, Limit, NoInsightReason
from raftchaos.common.errors import AnalystUnavailable, UsageError
from raftchaos.measurements.traffic_bucket import TrafficBucket
from tests.support.analytics.recorded import fit_only
from tests.support.analytics.traffic import START, Traffic, record_traffic

CACHE = Traffic(requests=6000, latency_p95=2)
WEB_ERRORS = 'error_ratio{proxy="web"}'


def service_with_cache(minutes: int, web_at: Callable[[float], Traffic]) -> ChaosAnalytics:
    """Return the recording of a service that makes 25 calls to Redis for each request."""
    recording = record_traffic(ChaosAnalytics(), 0, minutes, web_at, proxy="web")
    return record_traffic(recording, 0, minutes, lambda _: CACHE, endpoint="REDIS redis", proxy="redis", seed=1)


def insights_of(engine: AdvancedAnalyticsEngine, name: str) -> list[Insight]:
    """Return the insights of the metrics with this name. The others are not fitted, to save time."""
    fit_only(engine, lambda metric: base_name(metric) == name)
    return engine.insights.current


@pytest.mark.simulation
def test_calls_to_a_dependency_do_not_dilute_an_objective_or_the_health() -> None:
    recording = service_with_cache(10, lambda _: Traffic(error_ratio=0.1))
    engine = AdvancedAnalyticsEngine(recording, objectives={"error_ratio": 0.04})
    web, redis = insights_of(engine, "error_ratio")
    assert (web.metric, web.status, web.endpoints) == (WEB_ERRORS, InsightStatus.BREACHED, ("GET /cart",))
    assert web.summary.startswith("Act now: the error rate of proxy web is ")
    assert (redis.proxy, redis.status) == ("redis", InsightStatus.OK)
    assert web.limit == redis.limit == Limit(0.04, "upper", "objective")
    health = engine.calculate_health_score()
    assert health is not None
    assert (health.proxy, health.factors[0].component) == ("web", "errors")
    assert health.factors[0].value == pytest.approx(0.1, abs=0.03)


@pytest.mark.simulation
def test_an_objective_for_one_proxy_replaces_the_general_one() -> None:
    objectives = {"latency_p95": 300, 'latency_p95{proxy="redis"}': 1, 'latency_p95{proxy="typo"}': 5}
    engine = AdvancedAnalyticsEngine(service_with_cache(10, lambda _: Traffic()), objectives=objectives)
    assert [(insight.proxy, insight.limit.value, insight.status) for insight in insights_of(engine, "latency_p95")] == [
        ("redis", 1, InsightStatus.BREACHED),
        ("web", 300, InsightStatus.OK),
    ]
    assert engine.insights.missing['latency_p95{proxy="typo"}'] is NoInsightReason.UNKNOWN_PROXY
    assert "latency_p95" not in engine.insights.missing


@pytest.mark.parametrize("text", ['cpu_percent{proxy="a"}=5', 'error_ratio{proxy="a",endpoint="b"}=0.1'])
def test_an_objective_with_a_misplaced_proxy_is_refused(text: str) -> None:
    with pytest.raises(UsageError, match="expected"):
        parse_objectives([text])


@pytest.mark.simulation
@pytest.mark.parametrize(("objectives", "is_warned"), [({}, True), ({"latency_p95": 400}, False)])
def test_an_endpoint_is_not_held_to_more_than_the_objective(objectives: dict[str, float], is_warned: bool) -> None:
    def pay(minute: float) -> Traffic:
        return Traffic(requests=120, latency_p95=300 if minute >= 20 else 100)

    recording = record_traffic(ChaosAnalytics(), 0, 30, lambda _: Traffic(requests=6000), proxy="web")
    record_traffic(recording, 0, 30, pay, endpoint="POST /pay", proxy="web")
    insights = insights_of(AdvancedAnalyticsEngine(recording, objectives=objectives), "latency_p95")
    summaries = [insight.summary for insight in insights if insight.status.is_warning]
    assert len(summaries) == is_warned
    assert all("POST /pay at proxy web" in summary and "history-based limit" in summary for summary in summaries)


@pytest.mark.simulation
def test_analyses_without_a_label_describe_the_worst_proxy() -> None:
    engine = AdvancedAnalyticsEngine(service_with_cache(30, lambda minute: Traffic(latency_p95=100 + 5 * minute)))
    trend = engine.analyze_trend("latency_p95", START, START + 1800)
    assert (trend.metric, trend.direction) == ('latency_p95{proxy="web"}', "increasing")
    assert engine.decompose("latency_p95", START, START + 1800).metric == trend.metric
    assert engine.forecast("latency_p95").metric == trend.metric


@pytest.mark.simulation
def test_the_impact_of_a_fault_and_the_recovery_from_it_are_measured_at_each_proxy() -> None:
    recording = service_with_cache(25, lambda minute: Traffic(error_ratio=0.2 if 15 <= minute < 18 else 0))
    engine = AdvancedAnalyticsEngine(recording)
    engine.register_faults([KnownFault("a", START + 900, START + 960)])
    ((_, recovered_at),) = engine.history().excluded
    assert recovered_at == pytest.approx(START + 18 * 60, abs=10)
    effects = {impact.metric: impact.effect.value for impact in engine.impact(START + 900, START + 1080)}
    assert effects[WEB_ERRORS] == pytest.approx(20, abs=5)  # percentage points


@pytest.mark.simulation
def test_a_proxy_that_is_added_or_removed_causes_no_warning_about_its_traffic() -> None:
    recording = record_traffic(ChaosAnalytics(), 0, 80, proxy="web")
    record_traffic(recording, 68.9, 80, endpoint="GET /new", proxy="new")
    engine = AdvancedAnalyticsEngine(recording)
    statuses = {insight.proxy: insight.status for insight in insights_of(engine, "requests")}
    assert statuses == dict.fromkeys(("web", "new"), InsightStatus.OK)
    record_traffic(recording, 80, 86, proxy="web")
    assert [insight.proxy for insight in insights_of(engine, "requests") if insight.status.is_warning] == ["new"]
    recording.record_bucket(TrafficBucket(START + 86 * 60, endpoints_by_proxy={"web": []}))
    engine.insights.refresh()
    assert [insight.proxy for insight in engine.insights.current] == ["web"]


@pytest.mark.simulation
def test_a_warning_outlasts_a_fit_that_timed_out() -> None:
    engine = AdvancedAnalyticsEngine(service_with_cache(10, lambda _: Traffic(error_ratio=0.5)))
    insights_of(engine, "error_ratio")
    engine.insights.begin_round()
    while fit := engine.insight_tracker.next_fit():
        engine.insight_tracker.finish_fit(fit, AnalystUnavailable("the analysis took too long"))
    assert [(insight.proxy, insight.status) for insight in engine.insights.current] == [
        ("web", InsightStatus.BREACHED),
        ("redis", InsightStatus.OK),
    ]
