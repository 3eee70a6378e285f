"""What the analyst reports of its own accord: forecasts beside what came, and how soon a fault was noticed."""

from __future__ import annotations

import json
import math
from pathlib import Path

import numpy as np

from raftchaos.analytics.analyst.desk import Desk
from raftchaos.analytics.analyst.protocol import Faults
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.core.foretold import FORETOLD, TOO_FEW
from raftchaos.core.measures.histogram import LogHistogram
from tests.support.fakes.fake_analyst import Analyst
from tests.support.fakes.fake_clock import SteppedClock

START = 1_700_000_000 // 3600 * 3600


def tell(desk: Desk, clock: SteppedClock, minutes: int, *, failing: bool = False) -> None:
    """So many minutes of some fifty requests each."""
    generator = np.random.default_rng(int(clock.now))
    for _ in range(minutes):
        for offset in np.sort(generator.uniform(0, 60, int(generator.poisson(50)))):
            at = clock.now + float(offset)
            desk._analytics.record_event("request", at=at, endpoint="/cart", latency_ms=40.0, error=failing)
        clock.now += 60.0


def test_a_forecast_is_reported_beside_what_came_and_so_is_one_that_failed(tmp_path: Path) -> None:
    clock = SteppedClock(START)
    desk = Desk(tmp_path, "node-1", clock)
    tell(desk, clock, 32)
    report = desk.look()
    assert report.predictions == len(report.open) == 3
    assert set(report.open) < set(FORETOLD)
    assert report.due == {}
    assert math.isnan(report.coverage)
    assert report.failed[TOO_FEW] == 3, "nobody has read the machine"
    assert report.components == {}, "a decomposition needs ten steps of five minutes"
    tell(desk, clock, 32)
    report = desk.look()
    assert set(report.components) == set(report.open)
    latest = report.components["total_events"]
    assert latest.observed > 0
    assert math.isclose(latest.observed, latest.trend + latest.seasonal + latest.remainder)
    due = report.due["total_events"]
    assert due.low < due.predicted < due.high
    assert due.actual is not None
    assert 0 < due.actual < 200
    assert 0 <= report.coverage <= 1


def test_the_time_from_a_fault_to_its_anomaly_is_reported(tmp_path: Path) -> None:
    clock = SteppedClock(START)
    desk = Desk(tmp_path, "node-1", clock)
    tell(desk, clock, 30)
    desk.look()
    began = clock.now
    desk.take(Faults((KnownFault("t/1/0/node-1/1", began, nodes=frozenset({"node-1"})),)))
    tell(desk, clock, 3, failing=True)
    clock.now += 5.0
    report = desk.look()
    assert any(kind == "high_error_rate" and expected for kind, _, expected, _ in report.anomalies)
    found = LogHistogram.unpacked(report.detections)
    assert found.count >= 1
    assert 0 < found.quantile(1.0) / 1000 <= 1.01 * (clock.now - began)


def test_an_anomaly_that_a_question_has_found_first_is_counted_too(tmp_path: Path) -> None:
    clock = SteppedClock(START)
    analyst = Analyst(tmp_path, "node-1", clock)
    tell(analyst.desk, clock, 30)
    assert analyst.desk.look().anomalies == ()
    tell(analyst.desk, clock, 3, failing=True)
    clock.now += 15.0
    found = json.loads(analyst.answer("anomalies", since=0.0))["anomalies"]
    assert found
    for _ in range(2):
        assert sum(count for *_, count in analyst.desk.look().anomalies) == len(found)
