"""Tests of `IncidentDetector` on a recording with gaps, clock steps, unusual names, and names that come and go."""

import math

import numpy as np
import pytest

from raftchaos.analytics.anomalies import cascade
from raftchaos.analytics.anomalies.cascade import CascadeDetector, RequestCounts
from raftchaos.analytics.anomalies.counts import CountDetector
from raftchaos.analytics.incident_detector import IncidentDetector
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.common import limits
from tests.support.analytics.arrivals import arrivals_in_a_minute
from tests.support.analytics.proxied_service import Conditions, ProxiedService, endpoint_name
from tests.support.analytics.traffic import Traffic, record_traffic
from tests.support.fakes.fake_clock import FakeClock
from tests.support.sweeps import sweep

START = 1_700_000_000 // 86_400 * 86_400


class DetectorHarness:
    """A recording and its incident detector, with fifty requests a minute by default."""

    def __init__(self) -> None:
        self.clock = FakeClock(START)
        self.analytics = ChaosAnalytics(self.clock)
        self.detector = IncidentDetector(self.analytics)
        self._random = np.random.default_rng(1)

    def record_minutes(
        self, minutes: int, *, mean: float = 50.0, endpoint: str = "/cart", error: bool = False
    ) -> list[str]:
        """Record traffic for `minutes`, and return the types of the open incidents that were detected meanwhile."""
        for _ in range(minutes):
            count = int(self._random.poisson(mean))
            at = self.clock.now + arrivals_in_a_minute(self._random, count)
            self.analytics.record_events(at, "request", endpoint=endpoint, latency_ms=40.0, error=error)
            self.clock.now += 60.0
        return [str(incident.type) for incident in self.detector.advance() if incident.closed_at is None]


@pytest.mark.simulation
def test_counts_are_still_checked_after_a_gap() -> None:
    harness = DetectorHarness()
    assert harness.record_minutes(90) == []
    harness.analytics.mark_gap()
    harness.clock.now += 600.0
    assert harness.record_minutes(10) == []
    assert "event_spike" in harness.record_minutes(3, mean=500)


def test_minutes_of_which_only_a_part_was_recorded_are_not_quiet() -> None:
    harness = DetectorHarness()
    harness.record_minutes(5)
    harness.clock.now += 15.0
    harness.analytics.record_events(harness.clock.now - np.arange(10.0), "request")
    harness.analytics.mark_gap()
    harness.clock.now += 600.0 + 30.0
    harness.analytics.record_events(harness.clock.now + np.arange(15.0), "request")
    harness.clock.now += 15.0
    harness.record_minutes(5)
    counts = harness.detector._count_detectors["total_events"]._counts
    assert len(counts) >= 8
    assert min(counts) > 25, "ten and fifteen are parts of minutes"


def test_a_few_events_after_a_quiet_hour_and_what_the_cluster_does_are_no_spike() -> None:
    harness = DetectorHarness()
    harness.analytics.record_events([harness.clock.now] * 4, ["request", "taskSubmitted", "taskStatus", "run_active"])
    harness.record_minutes(90, mean=0.0)
    harness.analytics.record_events(harness.clock.now + np.arange(3.0), "request")
    for kind in ("taskSubmitted", "taskStatus", "run_active"):
        harness.analytics.record_events(harness.clock.now + np.arange(30.0), kind)
    assert harness.record_minutes(2, mean=0.0) == []
    assert "event_spike" in harness.record_minutes(2, mean=20.0)


def test_a_missing_minute_does_not_change_the_expected_count() -> None:
    detector = CountDetector("total_events")
    random = np.random.default_rng(2)
    for minute in range(100):
        detector.update(60.0 * minute, float(random.poisson(50)))
    usual = detector.expected(6000.0)
    assert detector.update(6000.0, math.nan) is None
    assert detector.expected(6000.0) == usual


@pytest.mark.simulation
def test_detection_resumes_after_the_clock_was_far_ahead() -> None:
    harness = DetectorHarness()
    harness.record_minutes(90)
    harness.clock.now += 30 * 86_400
    harness.record_minutes(2, error=True)
    ahead = harness.detector.incidents.since(0.0)
    assert ahead
    harness.clock.now -= 30 * 86_400
    harness.record_minutes(5)
    open_incidents = [incident for incident in harness.detector.incidents.since(0.0) if incident.closed_at is None]
    assert all(incident.updated_at <= harness.clock.now for incident in open_incidents)
    harness.record_minutes(30)
    assert "high_error_rate" in harness.record_minutes(3, error=True)


def test_names_of_any_kind_are_watched() -> None:
    harness = DetectorHarness()
    assert harness.record_minutes(40, endpoint='GET "{x}"\n') == []
    harness.analytics.record_event("type {of=\"b\"} 'mine'")
    assert "high_error_rate" in harness.record_minutes(3, endpoint='GET "{x}"\n', error=True)


@pytest.mark.simulation
def test_the_number_of_detectors_stays_bounded_as_names_come_and_go() -> None:
    harness = DetectorHarness()
    for number in range(limits.MAX_LATENCY_ENDPOINTS + 5):
        harness.record_minutes(1, endpoint=f"/{number}")
        harness.clock.now += 3600.0  # Earlier traffic now counts half.
    incident_detector = harness.detector
    assert (
        len(incident_detector._error_detectors)
        == len(incident_detector._latency_detectors)
        == 1 + limits.MAX_LATENCY_ENDPOINTS
    )


def test_services_that_are_gone_are_evicted_from_the_cascade_detector() -> None:
    detector = CascadeDetector("error_ratio")
    for step in range(cascade.HISTORY_STEPS + 1):
        detector.update(10.0 * step, {"new" if step else "old": RequestCounts(0, 1)})
    assert list(detector._services) == ["new"]


@pytest.mark.parametrize("requests_per_second", [2, 6])
def test_a_cascade_is_found_among_the_usual_errors(requests_per_second: float) -> None:
    onsets = np.array([405, 345, 375])

    def conditions_at(second: int) -> Conditions:
        return Conditions(
            requests_per_second=np.full(3, requests_per_second),
            error_ratio=np.where(second >= onsets, 0.5, 0.005),
            median_latency_ms=np.full(3, 50.0),
        )

    anomalies = ProxiedService(conditions_at, has_dependency=True, seed=1).run_until(480)
    paths = [anomaly.affected for anomaly in anomalies if anomaly.type == "cascading_failure"]
    assert paths == [tuple(map(endpoint_name, (1, 2, 0)))]


def test_steady_calls_to_a_dependency_do_not_hide_a_spike_of_requests() -> None:
    recording = record_traffic(ChaosAnalytics(), 0, 13, lambda _: Traffic(requests=1200), endpoint="TCP db", proxy="db")
    record_traffic(recording, 0, 13, lambda minute: Traffic(requests=240 if minute < 10 else 1000), proxy="web")
    (incident,) = IncidentDetector(recording).advance()
    assert (incident.type, incident.metric) == ("event_spike", 'requests{proxy="web"}')


def test_calls_to_a_dependency_do_not_dilute_errors_that_are_spread_over_many_endpoints() -> None:
    def conditions_at(second: int) -> Conditions:
        return Conditions(
            requests_per_second=np.full(150, 0.02),
            error_ratio=np.full(150, 0.25 if second >= 120 else 0.0),
            median_latency_ms=np.full(150, 50.0),
        )

    (incident,) = ProxiedService(conditions_at, has_dependency=True, seed=1).run_until(240, bucket_seconds=60)
    assert (incident.type, incident.metric) == ("high_error_rate", 'error_ratio{proxy="web"}')


@pytest.mark.simulation
def test_a_lasting_slowdown_is_attributed_to_its_proxy() -> None:
    calls = Traffic(requests=1200, latency_p95=2)
    recording = record_traffic(ChaosAnalytics(), 0, 30, lambda _: calls, endpoint="TCP db", proxy="db")
    record_traffic(recording, 0, 30, lambda minute: Traffic(latency_p95=100 if minute < 20 else 300), proxy="web")
    detector = IncidentDetector(recording)
    detector.advance()
    assert detector.latency_degradation("web") == pytest.approx((300, 100), rel=0.1)
    assert detector.latency_degradation("db") is None


def test_a_minute_waits_for_late_buckets() -> None:
    harness = DetectorHarness()
    harness.record_minutes(2)
    harness.clock.now += 8.0
    harness.detector.advance()
    late = harness.clock.now - 8.5
    harness.analytics.record_events([late] * 1000, "request", latency_ms=40.0)
    harness.clock.now += 4.0
    harness.detector.advance()
    assert harness.detector._count_detectors["total_events"]._counts[-1] > 1000


@pytest.mark.parametrize(
    ("degraded", "anomaly_type"),
    [
        (Traffic(latency_p95=500), "latency_anomaly"),
        (Traffic(requests=1000), "event_spike"),
        (Traffic(error_ratio=0.3), "high_error_rate"),
    ],
)
@pytest.mark.parametrize("onset_minute", sweep([6, 170], quick=[6]))
def test_a_gross_anomaly_is_one_incident_from_the_first_minutes_on(
    degraded: Traffic, anomaly_type: str, onset_minute: int
) -> None:
    recording = record_traffic(
        ChaosAnalytics(), 0, onset_minute + 3, lambda minute: degraded if minute >= onset_minute else Traffic()
    )
    (incident,) = IncidentDetector(recording).advance()
    assert incident.type == anomaly_type


@pytest.mark.simulation
@pytest.mark.parametrize("requests", [2, 60, 600])
def test_noisy_seasonal_traffic_raises_no_alarm_during_the_warm_up(requests: int) -> None:
    def traffic_at(minute: float) -> Traffic:
        swing = math.sin(2 * math.pi * minute / 15)
        return Traffic(requests=requests * (1 + 0.5 * swing), latency_p95=100 + 30 * swing)

    recording = record_traffic(ChaosAnalytics(), 0, 55, traffic_at, latency_sigma=0.8)
    assert IncidentDetector(recording).advance() == []


def test_a_lasting_incident_of_one_endpoint_does_not_hide_a_new_one_of_another() -> None:
    recording = record_traffic(ChaosAnalytics(), 0, 20, lambda _: Traffic(error_ratio=1), endpoint="/old")
    record_traffic(recording, 0, 20, lambda minute: Traffic(error_ratio=float(minute >= 15)), endpoint="/new")
    assert [incident.affected for incident in IncidentDetector(recording).advance()] == [
        ("error_ratio", 'error_ratio{endpoint="/old"}'),
        ('error_ratio{endpoint="/new"}',),
    ]
