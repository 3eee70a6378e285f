"""Tests that a sudden breach is announced while it lasts and not afterwards, on generated traffic."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from raftchaos import AdvancedAnalyticsEngine, ChaosAnalytics
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.views import Insight, InsightStatus
from tests.support.analytics.recorded import fit_only
from tests.support.analytics.traffic import START, Traffic, record_traffic
from tests.support.sweeps import sweep

HEALTHY = Traffic(requests=360, error_ratio=0.005)
OUTAGE = replace(HEALTHY, error_ratio=0.6)
ONSET_MINUTE = 50  # From the 45th minute on, the level comes from readings of a minute.


def warnings_by_second(
    metric: str, traffic_at: Callable[[float], Traffic], seconds: int, fault_seconds: int = 0
) -> dict[int, Insight]:
    """Assess a metric every ten seconds after the onset. `traffic_at` takes the seconds since the onset."""
    recording = record_traffic(ChaosAnalytics(), 0, ONSET_MINUTE, lambda _: HEALTHY)
    engine = AdvancedAnalyticsEngine(recording, objectives={"error_ratio": 0.04, "latency_p95": 300})
    if fault_seconds:
        engine.register_faults([KnownFault("a", START + 60 * ONSET_MINUTE, START + 60 * ONSET_MINUTE + fault_seconds)])
    warnings = {}
    for second in range(0, seconds, 10):
        if second % 240 == 0:
            fit_only(engine, lambda name: name == metric)
        engine.insights.refresh()
        (insight,) = engine.insights.current
        if insight.status.is_warning:
            assert engine.insights.may_change_suddenly() or insight.status is not InsightStatus.BREACHED
            warnings[second] = insight
        minute = ONSET_MINUTE + second / 60
        record_traffic(recording, minute, minute + 1 / 6, lambda now: traffic_at(round(60 * (now - ONSET_MINUTE))))
    return warnings


@pytest.mark.parametrize(
    ("metric", "degraded", "seconds"),
    sweep(
        [
            ("error_ratio", OUTAGE, 180),
            ("error_ratio", OUTAGE, 90),
            ("latency_p95", replace(HEALTHY, latency_p95=500), 180),
            ("requests", replace(HEALTHY, requests=2000), 180),
            ("requests", replace(HEALTHY, requests=0), 180),
        ],
        quick=[("error_ratio", OUTAGE, 90)],
    ),
)
def test_a_breach_is_announced_from_its_second_minute_until_its_repair(
    metric: str, degraded: Traffic, seconds: int
) -> None:
    warnings = warnings_by_second(metric, lambda second: degraded if second < seconds else HEALTHY, seconds + 330)
    assert set(range(70, seconds + 1, 10)) <= set(warnings) <= set(range(70, seconds + 50, 10))
    for second in range(70, seconds + 1, 10):
        assert warnings[second].status is InsightStatus.BREACHED
        assert warnings[second].current == pytest.approx(getattr(degraded, metric), rel=0.25)


@pytest.mark.simulation
def test_a_blip_of_half_a_minute_is_no_warning() -> None:
    assert warnings_by_second("error_ratio", lambda second: OUTAGE if second < 30 else HEALTHY, 240) == {}


@pytest.mark.simulation
def test_the_pauses_of_an_intermittent_failure_are_no_repair() -> None:
    warnings = warnings_by_second("error_ratio", lambda second: OUTAGE if second % 60 < 30 else HEALTHY, 480)
    assert set(range(300, 480, 10)) <= set(warnings)


@pytest.mark.simulation
def test_an_injected_fault_and_the_recovery_from_it_are_no_breach() -> None:
    assert warnings_by_second("error_ratio", lambda second: OUTAGE if second < 180 else HEALTHY, 300, 90) == {}
