"""Tests that the days until a date are judged from their first reading, without a model."""

import pytest

from raftchaos.analytics.results.objectives import SeriesAnalysis
from raftchaos.analytics.results.views import InsightStatus, NoInsightReason
from tests.support.analytics.objectives import DAY, NOW, SimulatedObjectives, fit, history, line, objective, readings


def certificate_with_one_reading(days_left: float) -> SimulatedObjectives:
    tracker = SimulatedObjectives()
    tracker.set_objectives([objective("certificates", above=7, is_countdown=True)])
    tracker.add_readings(readings("certificates", {"shop": line(days_left, -1, noise=0)}, 0, 0))
    return tracker


def result(tracker: SimulatedObjectives, now: float = NOW) -> SeriesAnalysis:
    tracker.queue_refits(now)
    assert not fit(tracker, now)
    (series,) = tracker.get("certificates").analysis().series
    return series


@pytest.mark.parametrize(
    ("days_left", "status", "outlook"),
    [
        (80, InsightStatus.OK, "expires in 80 days"),
        (20, InsightStatus.UNCERTAIN, "expires in 20 days"),
        (1, InsightStatus.APPROACHING, "expires in 24 hours"),
        (-1, InsightStatus.BREACHED, "has expired"),
    ],
)
def test_the_first_reading_decides(days_left: float, status: InsightStatus, outlook: str) -> None:
    insight = result(certificate_with_one_reading(days_left)).insight
    assert insight is not None
    assert (insight.status, insight.outlook) == (status, f'certificates{{host="shop"}} {outlook}')
    assert insight.is_imminent == (days_left < 0)


def test_the_crossing_is_the_date() -> None:
    insight = result(certificate_with_one_reading(3), NOW + 50).insight
    assert insight is not None
    assert insight.crossing is not None
    assert {insight.crossing.earliest, insight.crossing.expected, insight.crossing.latest} == {NOW + 3 * DAY}


def test_a_renewal_ends_the_warning_and_is_no_anomaly() -> None:
    tracker = certificate_with_one_reading(3)
    for message in history("certificates", {"shop": line(3, -1, noise=0)}):
        tracker.add_readings(message)
    assert result(tracker).insight.is_alerting
    tracker.add_readings(readings("certificates", {"shop": line(90, -1, noise=0)}, 60, 60))
    renewed = result(tracker, NOW + 60)
    assert (renewed.insight.status, renewed.anomaly_severity) == (InsightStatus.OK, 0)


def test_the_last_warning_stays_when_the_readings_end() -> None:
    tracker = certificate_with_one_reading(3)
    result(tracker)
    stale = result(tracker, NOW + 1800)
    assert stale.missing is NoInsightReason.READINGS_DELAYED
    assert "expires in 3 days" in stale.last_warning


def test_a_date_that_passes_after_the_readings_have_ended_is_a_breach() -> None:
    tracker = certificate_with_one_reading(0.5)
    tracker.clock.now = NOW + DAY
    no_number = {"shop": line(float("nan"))}
    tracker.add_readings(readings("certificates", no_number, DAY, DAY, idle_series=({"host": "shop"},)))
    expired = result(tracker, NOW + DAY)
    assert (expired.current, expired.insight.outlook) == (None, 'certificates{host="shop"} has expired')
