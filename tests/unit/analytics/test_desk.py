"""What the analyst reports of its own accord: forecasts beside what came, and how soon a fault was noticed."""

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
from tests.support.fakes.fake_analyst import FakeAnalyst
from tests.support.fakes.fake_clock import FakeClock

START = 1_700_000_000 // 3600 * 3600


def tell(desk: AnalystService, clock: FakeClock, minutes: int, *, failing: bool = False) -> None:
    """So many minutes of some fifty requests each."""
    generator = np.random.default_rng(int(clock.now))
    for _ in range(minutes):
        for offset in np.sort(generator.uniform(0, 60, int(generator.poisson(50)))):
            at = clock.now + float(offset)
            desk._analytics.record_event("request", at=at, endpoint="/cart", latency_ms=40.0, error=failing)
        clock.now += 60.0


def test_a_forecast_is_reported_beside_what_came_and_so_is_one_that_failed(tmp_path: Path) -> None:
    clock = FakeClock(START)
    desk = AnalystService(tmp_path, "node-1", clock)
    tell(desk, clock, 32)
    report = desk.tick()
    assert report.predictions == len(report.pending_insights) == 3
    assert set(report.pending_insights) < set(FORECAST_METRICS)
    assert report.due_insights == {}
    assert math.isnan(report.forecast_coverage)
    assert report.forecast_failures[TOO_FEW_MINUTES] == 3, "nobody has read the machine"
    assert report.components == {}, "a decomposition needs ten steps of five minutes"
    tell(desk, clock, 32)
    report = desk.tick()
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
    desk = AnalystService(tmp_path, "node-1", clock)
    tell(desk, clock, 30)
    desk.tick()
    began = clock.now
    desk.handle_message(FaultUpdate((KnownFault("t/1/0/node-1/1", began, nodes=frozenset({"node-1"})),)))
    tell(desk, clock, 3, failing=True)
    clock.now += 5.0
    report = desk.tick()
    assert any(kind == "high_error_rate" and expected for kind, _, expected, _ in report.anomalies)
    found = LogHistogram.unpack(report.detection_delays)
    assert found.count >= 1
    assert 0 < found.quantile(1.0) / 1000 <= 1.01 * (clock.now - began)


def test_an_anomaly_that_a_question_has_found_first_is_counted_too(tmp_path: Path) -> None:
    clock = FakeClock(START)
    analyst = FakeAnalyst(tmp_path, "node-1", clock)
    tell(analyst.desk, clock, 30)
    assert analyst.desk.tick().anomalies == ()
    tell(analyst.desk, clock, 3, failing=True)
    clock.now += 15.0
    found = json.loads(analyst.answer("anomalies", since=0.0))["anomalies"]
    assert found
    for _ in range(2):
        assert sum(count for *_, count in analyst.desk.tick().anomalies) == len(found)
