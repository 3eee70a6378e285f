"""Tests of the periodic report of `AnalystService`: forecasts with their outcomes, and detection delays."""

from __future__ import annotations

import json
import math
from pathlib import Path

import numpy as np

from raftchaos.analytics.analyst.protocol import FaultUpdate
from raftchaos.analytics.analyst.service import AnalystService
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.core.ports.analyst_report import FORECAST_METRICS, TOO_FEW_MINUTES
from raftchaos.core.stats.histogram import LogHistogram
from tests.support.analytics.arrivals import arrivals_in_a_minute
from tests.support.fakes.fake_analyst import FakeAnalyst
from tests.support.fakes.fake_clock import FakeClock

START = 1_700_000_000 // 3600 * 3600


def record_minutes(service: AnalystService, clock: FakeClock, minutes: int, *, failing: bool = False) -> None:
    """Record about fifty requests a minute for `minutes`."""
    generator = np.random.default_rng(int(clock.now))
    for _ in range(minutes):
        for offset in arrivals_in_a_minute(generator, int(generator.poisson(50))):
            at = clock.now + float(offset)
            service._analytics.record_event("request", at=at, endpoint="/cart", latency_ms=40.0, error=failing)
        clock.now += 60.0


def test_forecasts_are_reported_with_their_outcomes_and_failures(tmp_path: Path) -> None:
    clock = FakeClock(START)
    service = AnalystService(tmp_path, "node-1", clock)
    record_minutes(service, clock, 32)
    report = service.tick()
    assert report.predictions == len(report.pending_insights) == 3
    assert set(report.pending_insights) < set(FORECAST_METRICS)
    assert report.due_insights == {}
    assert math.isnan(report.forecast_coverage)
    assert report.forecast_failures[TOO_FEW_MINUTES] == 3, "there are no host readings"
    assert report.components == {}, "a decomposition needs ten steps of five minutes"
    record_minutes(service, clock, 32)
    report = service.tick()
    assert set(report.components) == set(report.pending_insights)
    latest = report.components["total_events"]
    assert latest.observed > 0
    assert math.isclose(latest.observed, latest.trend + latest.seasonal + latest.remainder)
    due = report.due_insights["total_events"]
    assert due.low < due.predicted < due.high
    assert due.actual is not None
    assert 0 < due.actual < 200
    assert 0 <= report.forecast_coverage <= 1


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
