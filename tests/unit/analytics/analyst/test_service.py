"""Tests of the periodic report of `AnalystService`: forecasts with their outcomes, and detection delays."""

import json
import math
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest

from raftchaos.analytics.analyst.protocol import FaultUpdate
from raftchaos.analytics.analyst.service import AnalystService
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.recorded_metrics import TRAFFIC_METRICS
from raftchaos.analytics.results.views import InsightStatus, NoInsightReason
from raftchaos.common.counters.histogram import LogHistogram
from tests.support.analytics import traffic
from tests.support.analytics.arrivals import arrivals_in_a_minute
from tests.support.analytics.traffic import record_traffic
from tests.support.fakes.fake_analyst import FakeAnalyst
from tests.support.fakes.fake_clock import FakeClock
from tests.support.processes.cluster_driver import wait_until

START = 1_700_000_000 // 3600 * 3600


def record_minutes(service: AnalystService, clock: FakeClock, minutes: int, *, failing: bool = False) -> None:
    """Record about fifty requests a minute for `minutes`."""
    generator = np.random.default_rng(int(clock.now))
    for _ in range(minutes):
        for offset in arrivals_in_a_minute(generator, int(generator.poisson(50))):
            at = clock.now + float(offset)
            service._recording.record_event("request", at=at, endpoint="/cart", latency_ms=40.0, error=failing)
        clock.now += 60.0


def report_after_update(service: AnalystService) -> AnalystReport:
    """Return the first report that has new insights."""
    earlier_count = service.tick().predictions
    wait_until(lambda: service.tick().predictions > earlier_count, 120, "the insights are updated")
    return service.tick()


@pytest.mark.simulation
def test_forecasts_are_reported_with_their_outcomes_and_failures(tmp_path: Path) -> None:
    clock = FakeClock(traffic.START + 6 * 60)
    with closing(AnalystService(tmp_path, "node-1", clock)) as service:
        record_traffic(service._recording, 0, 6)
        report = report_after_update(service)
        assert {insight.metric for insight in report.insights} == set(report.components) == set(TRAFFIC_METRICS)
        assert set(report.trends_per_hour) == set(TRAFFIC_METRICS)
        assert math.isnan(report.forecast_coverage)
        assert report.forecast_failures == {NoInsightReason.TOO_FEW_READINGS: 3}, "there are no host readings"
        latest = report.components["requests"]
        assert 200 < latest.trend < 280
        clock.now += 7 * 60
        record_traffic(service._recording, 6, 13)
        report = service.tick()
    due = next(insight for insight in service._engine.insights.past if insight.metric == "requests")
    assert due.low < due.predicted < due.high
    assert due.actual is not None
    assert 100 < due.actual < 400
    assert 0 <= report.forecast_coverage <= 1


@pytest.mark.simulation
def test_a_warning_is_back_at_once_after_a_restart(tmp_path: Path) -> None:
    clock = FakeClock(traffic.START + 10 * 60)
    with closing(AnalystService(tmp_path, "node-1", clock)) as service:
        record_traffic(service._recording, 0, 10)
        service.save()
    clock.now += 30
    with closing(AnalystService(tmp_path, "node-1", clock, {"latency_p95": 50})) as restarted:
        most_urgent = report_after_update(restarted).insights[0]
    assert (most_urgent.metric, most_urgent.status) == ("latency_p95", InsightStatus.BREACHED)


@pytest.mark.simulation
def test_the_time_from_a_fault_to_its_anomaly_is_reported(tmp_path: Path) -> None:
    clock = FakeClock(START)
    service = AnalystService(tmp_path, "node-1", clock)
    record_minutes(service, clock, 30)
    service.tick()
    fault_start = clock.now
    service.handle_message(FaultUpdate((KnownFault("t/1/0/node-1/1", fault_start, nodes=frozenset({"node-1"})),)))
    record_minutes(service, clock, 3, failing=True)
    clock.now += 5.0
    report = service.tick()
    service.close()
    assert any(kind == "high_error_rate" and expected for kind, _, expected, _ in report.anomalies)
    delays = LogHistogram.unpack(report.detection_delays)
    assert delays.count >= 1
    assert 0 < delays.quantile(1.0) / 1000 <= 1.01 * (clock.now - fault_start)


def test_an_anomaly_first_detected_by_a_query_is_also_counted(tmp_path: Path) -> None:
    clock = FakeClock(START)
    analyst = FakeAnalyst(tmp_path, "node-1", clock)
    record_minutes(analyst.desk, clock, 30)
    assert analyst.desk.tick().anomalies == ()
    record_minutes(analyst.desk, clock, 3, failing=True)
    clock.now += 15.0
    anomalies = json.loads(analyst.answer("anomalies", since=0.0))["anomalies"]
    assert anomalies
    for _ in range(2):
        assert sum(count for *_, count in analyst.desk.tick().anomalies) == len(anomalies)
    analyst.desk.close()


def test_a_restarted_analyst_counts_only_new_anomalies(tmp_path: Path) -> None:
    clock = FakeClock(START)
    with closing(AnalystService(tmp_path, "node-1", clock)) as service:
        record_minutes(service, clock, 30)
        service.handle_message(FaultUpdate((KnownFault("t/1/0/node-1/1", clock.now, nodes=frozenset({"node-1"})),)))
        record_minutes(service, clock, 3, failing=True)
        clock.now += 15.0
        assert LogHistogram.unpack(service.tick().detection_delays).count >= 1
        service.save()
    with closing(AnalystService(tmp_path, "node-1", clock)) as restarted:
        for _ in range(2):
            report = restarted.tick()
            assert report.max_severity > 0
            assert (report.anomalies, LogHistogram.unpack(report.detection_delays).count) == ((), 0)
        record_minutes(restarted, clock, 15)
        record_minutes(restarted, clock, 3, failing=True)
        assert any(kind == "high_error_rate" for kind, *_ in restarted.tick().anomalies)


def test_a_restarted_analyst_counts_dropped_events_from_zero(tmp_path: Path) -> None:
    clock = FakeClock(START)
    for _ in range(2):
        with closing(AnalystService(tmp_path, "node-1", clock)) as service:
            record_minutes(service, clock, 1)
            service._recording.record_event("request", at=clock.now + 3600)
            assert service.tick().dropped_events["ahead"] == 1
            service.save()


class RunningClock(FakeClock):
    """A clock that has advanced at each reading, like a real one."""

    def wall(self) -> float:
        self.now += 1e-6
        return super().wall()


def test_a_clock_that_is_set_back_before_the_recording_causes_no_error(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    clock = RunningClock(traffic.START + 6 * 60)
    with closing(AnalystService(tmp_path, "node-1", clock)) as service:
        record_traffic(service._recording, 0, 6)
        clock.now -= 86_400
        service.tick()
    assert not [record for record in caplog.records if record.exc_info]
