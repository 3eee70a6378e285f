"""Tests of `NodeHealth`, which the main process computes. A brief shortage of resources must not end the peer."""

from pathlib import Path

import pytest

from raftchaos.analytics.analyst.protocol import HostReading
from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.analytics.health import MIN_HEALTHY_SCORE
from raftchaos.analytics.results.analyst_report import AnalystReport, ProxyLatency
from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.common.events import Event, EventType
from raftchaos.common.runs import RunStatus
from raftchaos.measurements.traffic_bucket import PendingRequests, RequestTotals, TrafficBucket
from raftchaos.node.health.score import NodeHealth
from tests.support.fakes.fake_clock import FakeClock


def ten_requests(errors: int) -> bytes:
    totals = RequestTotals(10, errors, LogHistogram({1: 10}), PendingRequests())
    return TrafficBucket(1, proxies={"web": totals}).encode()


async def test_saturation_is_unknown_when_no_file_can_be_opened(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = FakeClock()
    health = NodeHealth("n", tmp_path, clock=clock, analyst=AnalystProcess(tmp_path, "n", clock), reverting=list)

    def fail_to_open() -> dict[str, float]:
        raise OSError(24, "Too many open files")

    monkeypatch.setattr(health._host_sampler, "read", fail_to_open)
    health.on_bucket(ten_requests(errors=0))
    clock.now += limits.HEALTH_SAMPLE_SECONDS
    health.tick()
    assert (health.sample.number, health.sample.score) == (1, 100.0)
    score = health.score()
    assert score is not None
    assert "saturation" in score.unmeasured_components


async def test_a_lasting_slowdown_that_the_analyst_reports_makes_the_node_unhealthy(tmp_path: Path) -> None:
    clock = FakeClock()
    analyst = AnalystProcess(tmp_path, "n", clock)
    health = NodeHealth("n", tmp_path, clock=clock, analyst=analyst, reverting=list)
    analyst._on_message(AnalystReport(latencies={"web": ProxyLatency(slowdown=4.0)}))
    health.on_bucket(ten_requests(errors=0))
    clock.now += limits.HEALTH_SAMPLE_SECONDS
    health.tick()
    assert health.sample.score is not None
    assert health.sample.score < MIN_HEALTHY_SCORE


async def test_errors_during_a_fault_are_explained_by_it(tmp_path: Path) -> None:
    clock = FakeClock()
    health = NodeHealth("n", tmp_path, clock=clock, analyst=AnalystProcess(tmp_path, "n", clock), reverting=list)

    def record_sample(errors: int) -> None:
        health.on_bucket(ten_requests(errors=errors))
        clock.now += limits.HEALTH_SAMPLE_SECONDS
        health.tick()

    def scores() -> list[float | None]:
        results = health.score(), health.score(exclude_faults=True)
        return [result.score if result and result.covers_service else None for result in results]

    for status in (RunStatus.ACTIVE, RunStatus.SUCCEEDED):
        health.on_event(Event(1, 0, EventType.RUN_STATUS, 5_000, node="n", run="run", data={"to": status}))
        record_sample(errors=10)  # The fault ends within the second sample.
    overall, unexplained = scores()
    assert overall is not None
    assert overall < MIN_HEALTHY_SCORE
    assert unexplained is None
    record_sample(errors=10)
    record_sample(errors=10)
    assert scores()[1] == scores()[0], "the service has not recovered"


async def test_the_score_of_the_host_covers_all_file_systems_but_never_reaches_a_probe(tmp_path: Path) -> None:
    clock = FakeClock()
    analyst = AnalystProcess(tmp_path, "n", clock)
    health = NodeHealth("n", tmp_path, clock=clock, analyst=analyst, reverting=list)
    analyst._on_message(AnalystReport(max_unexpected_severity=0.0))
    analyst.observe(HostReading(clock.wall(), {}, {"/var": 100.0}))
    clock.now += limits.HEALTH_SAMPLE_SECONDS
    health.tick()
    shown = health.score()
    assert shown is not None
    assert (shown.factors[0].component, shown.factors[0].points, shown.score) == ("saturation", 0, 90)
    assert not shown.covers_service
    assert (health.sample.number, health.sample.score) == (1, None)


@pytest.mark.parametrize(
    ("var_percent", "expected"), [(80.0, "cpu_percent"), (95.0, 'disk_percent{mountpoint="/var"}')]
)
async def test_the_score_names_the_most_used_resource(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, var_percent: float, expected: str
) -> None:
    clock = FakeClock()
    analyst = AnalystProcess(tmp_path, "n", clock)
    health = NodeHealth("n", tmp_path, clock=clock, analyst=analyst, reverting=list)
    readings = {"cpu_percent": 90.0, "memory_percent": 40.0, "disk_percent": 10.0}
    monkeypatch.setattr(health._host_sampler, "read", lambda: readings)
    analyst.observe(HostReading(clock.wall(), {}, {"/": 10.0, "/var": var_percent}))
    clock.now += limits.HEALTH_SAMPLE_SECONDS
    health.tick()
    shown = health.score()
    assert shown is not None
    assert shown.most_used_resource == expected


async def test_the_host_has_a_score_before_the_first_span_ends(tmp_path: Path) -> None:
    clock = FakeClock()
    health = NodeHealth("n", tmp_path, clock=clock, analyst=AnalystProcess(tmp_path, "n", clock), reverting=list)
    health.tick()
    shown = health.score()
    assert shown is not None
    assert shown.most_used_resource is not None
    assert health.sample.number == 0
