"""Tests of a peer whose analyst runs only when it is needed: what ends a pause, and what survives one."""

import asyncio
import json
import math
import os
import random
import threading
from pathlib import Path

import psutil
import pytest

from raftchaos.analytics.analyst.backlog import MAX_BACKLOG, save_backlog
from raftchaos.analytics.analyst.protocol import ClusterEvent, HostReading, TrafficUpdate
from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.analytics.recording import storage
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.recorded_metrics import RECORDING_FILE_NAME, with_mountpoint
from raftchaos.analytics.results.views import InsightStatus
from raftchaos.common.system.clock import SystemClock
from raftchaos.measurements.traffic_bucket import TrafficBucket
from tests.support.analytics.simulated_host import DISK, START, SimulatedHost, Usage
from tests.support.waiting import until

MINUTE = 60
HOUR = 3600


def noisy_cpu(elapsed: float) -> float:
    """Return a usage that changes its level every few minutes, and varies around it."""
    level = random.Random(elapsed // 150).choice([5, 5, 30, 60, 75])
    return level + random.Random(elapsed).uniform(0, 10)


def filling(start: float, seconds: float) -> Usage:
    """Return a usage that rises from 20 % to 98 % within `seconds`."""
    return lambda elapsed: 20 + 78 * min(1.0, max(0.0, (elapsed - start) / seconds))


def is_warning(host: SimulatedHost) -> bool:
    insight = host.insight()
    return insight is not None and insight.is_alerting


def recorded_events(host: SimulatedHost) -> int:
    host.supervisor.request_report()
    host.work()
    assert host.service is not None
    return host.service._recording.counts(START, host.clock.now + 1)["type"]["task_submitted"]


@pytest.mark.simulation
def test_a_host_with_irregular_cpu_usage_is_fitted_ever_more_rarely_and_then_hourly(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {"cpu": noisy_cpu})
    host.run(3 * HOUR)
    assert [time / MINUTE for time in host.fit_times] == pytest.approx([5, 15, 45, 105, 165], abs=2)
    assert host.start_count < 20
    assert host.running_seconds < 5 * MINUTE


def test_the_insights_follow_the_readings_and_the_time_during_a_pause(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {"disk": lambda elapsed: 20 if elapsed < 7 * MINUTE else 23})
    host.run(6 * MINUTE)
    fitted = host.insight()
    assert fitted is not None
    host.run(7 * MINUTE)
    insight = host.insight()
    assert insight is not None
    assert host.start_count == 1
    assert not host.supervisor.is_down
    assert insight.made_at == host.clock.now
    assert insight.due_at == fitted.due_at + 7 * MINUTE
    assert (insight.current, insight.predicted) == pytest.approx((23, 23))
    assert "23 %" in insight.summary


@pytest.mark.parametrize(
    ("start", "seconds"),
    [
        (8 * MINUTE, 1),
        pytest.param(20 * MINUTE, 10 * MINUTE, marks=pytest.mark.simulation),
        pytest.param(50 * MINUTE, 1, marks=pytest.mark.simulation),
        pytest.param(50 * MINUTE, HOUR, marks=pytest.mark.simulation),
        pytest.param(2 * HOUR, 4 * HOUR, marks=pytest.mark.simulation),
    ],
)
def test_a_filling_disk_is_announced_as_soon_as_without_pauses(tmp_path: Path, start: float, seconds: float) -> None:
    announced_at = {}
    for may_pause in (True, False):
        folder = tmp_path / str(may_pause)
        folder.mkdir()
        host = SimulatedHost(folder, {"disk": filling(start, seconds)}, may_pause=may_pause)
        host.run(start - 10)
        assert host.supervisor.is_running is not may_pause
        host.run(seconds + HOUR, until=lambda host=host: is_warning(host))  # type: ignore[misc]
        assert is_warning(host)
        announced_at[may_pause] = host.elapsed
    assert announced_at[True] <= announced_at[False]


@pytest.mark.simulation
def test_a_disk_that_fills_within_two_minutes_is_announced_before_it_is_full(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {"disk": filling(20 * MINUTE, 2 * MINUTE)})
    host.run(22 * MINUTE, until=lambda: is_warning(host))
    assert is_warning(host)


@pytest.mark.simulation
def test_a_lasting_breach_needs_no_analyst_until_it_ends(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {"disk": lambda elapsed: 96 if elapsed < 30 * MINUTE else 94})
    host.run(29 * MINUTE)
    breach = host.insight()
    assert breach is not None
    assert (breach.status, breach.made_at) == (InsightStatus.BREACHED, host.clock.now)
    assert not host.supervisor.is_running
    host.run(3 * MINUTE)
    assert not is_warning(host)


@pytest.mark.simulation
def test_inodes_that_run_out_are_announced_although_the_blocks_are_free(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {"inodes": filling(10 * MINUTE, 20 * MINUTE)})
    host.run(25 * MINUTE)
    insight = host.insight(with_mountpoint("/var", "inode_percent"))
    assert insight is not None
    assert insight.status is InsightStatus.APPROACHING
    assert "inode" in insight.summary
    assert "du --inodes" in insight.recommendation
    assert not is_warning(host)


@pytest.mark.simulation
def test_after_a_long_gap_a_disk_is_unknown_and_still_watched_during_a_pause(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {"disk": filling(12 * HOUR + 20 * MINUTE, 1)})
    host.run(2 * HOUR)
    host.clock.now += 10 * HOUR
    host.run(19 * MINUTE)
    assert host.insight("cpu_percent") is not None
    assert host.insight() is None
    assert not host.supervisor.is_running
    host.run(3 * MINUTE)
    assert is_warning(host)


@pytest.mark.simulation
def test_a_cpu_that_stays_busy_is_announced_after_two_minutes(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {"cpu": lambda elapsed: 5 if elapsed < 20 * MINUTE else 100})
    host.run(22.5 * MINUTE)
    insight = host.insight("cpu_percent")
    assert insight is not None
    assert insight.status is InsightStatus.BREACHED


@pytest.mark.simulation
def test_a_disk_that_has_left_its_forecast_is_fitted_again(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {"disk": lambda elapsed: 70 if elapsed < 50 * MINUTE else 30})
    host.run(60 * MINUTE)
    assert [time for time in host.fit_times if time > 50 * MINUTE]
    assert not host.supervisor.is_running


def test_readings_events_and_counters_survive_a_pause(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {"memory": lambda elapsed: 40 + elapsed / HOUR})
    host.run(7 * MINUTE)
    host.supervisor.observe(ClusterEvent("task_submitted", host.clock.now, "node-1"))
    host.run(3 * MINUTE)
    assert not host.supervisor.is_running
    assert recorded_events(host) == 1
    assert host.service is not None
    assert host.service._recording.series("memory_percent", START, host.clock.now + 1, 10).reading_count == 60
    assert host.service._recording.snapshot()["spans"] == [[START + 10, host.clock.now]]
    assert len(host.fit_times) == 1
    assert host.supervisor.report.predictions == 3


def test_a_restart_loses_no_saved_observation_and_repeats_none(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {})
    host.run(MINUTE)
    host.supervisor.observe(ClusterEvent("task_submitted", host.clock.now, "node-1"))
    assert recorded_events(host) == 1
    assert host.service is not None
    host.service.save()  # The main process does not learn of this.
    host.supervisor.observe(ClusterEvent("task_submitted", host.clock.now + 1, "node-1"))
    save_backlog(tmp_path, tuple(host.supervisor._backlog.observations))
    assert recorded_events(SimulatedHost(tmp_path, {}, now=host.clock.now + 5)) == 2


def test_an_analyst_that_cannot_save_its_recording_does_not_pause(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {})
    host.supervisor.request_report()
    host.work()
    (tmp_path / RECORDING_FILE_NAME).mkdir()
    host.run(3 * MINUTE)
    assert host.supervisor.is_running
    (tmp_path / RECORDING_FILE_NAME).rmdir()
    host.run(90)
    assert not host.supervisor.is_running
    assert storage.load(tmp_path).start_time == START + 10


def test_traffic_that_arrives_after_the_request_to_pause_cancels_it(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {})
    host.supervisor.request_report()
    host.work()
    host.clock.now += 2 * MINUTE
    host.supervisor._on_message(AnalystReport(can_pause=True))
    bucket = TrafficBucket(int(host.clock.now), counts={"type": {"request": (10, 0)}})
    host.supervisor.send(TrafficUpdate(bucket.encode()))
    host.deliver()
    assert host.supervisor.is_running


def test_many_events_or_a_changed_mount_end_a_pause(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {})
    host.run(10)
    for _ in range(MAX_BACKLOG // 2):
        assert not host.supervisor.is_running
        host.supervisor.observe(ClusterEvent("task_submitted", host.clock.now, "node-1"))
    host.run(10)
    assert (host.start_count, host.supervisor.is_running) == (1, False)
    host.supervisor.observe(HostReading(host.clock.now, {}, {"/var": 20.0, "/srv": 1.0}))
    assert host.supervisor.is_running


def test_the_time_that_a_host_was_suspended_is_a_gap(tmp_path: Path) -> None:
    host = SimulatedHost(tmp_path, {})
    host.run(MINUTE)
    host.clock.now += HOUR
    host.run(10)
    assert math.isnan(storage.load(tmp_path).series("requests", START + 600, START + 660).values[0])


@pytest.mark.simulation
async def test_a_real_analyst_exits_for_a_pause_and_a_query_brings_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.analytics.analyst.supervisor.LINGER_SECONDS", 0.0)
    clock = SystemClock()
    analyst = AnalystProcess(tmp_path, "node-1", clock)
    running = asyncio.create_task(analyst.run())
    try:
        analyst.observe(HostReading(clock.wall(), {"cpu_percent": 5.0}, {"/var": 20.0}))
        for _ in range(2):
            assert DISK in json.loads(await analyst.query("metrics", timeout=60.0))["metrics"]
            pid = analyst.pid
            assert pid is not None
            await until(lambda: analyst.pid is None, 100)
            assert not psutil.pid_exists(pid)
        assert (analyst.restarts, analyst.is_down) == (0, False)
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


def test_an_analyst_that_starts_because_of_a_filling_disk_has_normal_priority_until_it_reports(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = SimulatedHost(tmp_path, {})
    host.run(7 * MINUTE)
    assert not host.supervisor.is_running
    is_low: list[bool] = []
    host.supervisor.pid = os.getpid()
    monkeypatch.setattr("raftchaos.analytics.analyst.supervisor.set_priority", lambda _, low: is_low.append(low))
    while not host.supervisor.is_running:
        host.clock.now += 10
        host.supervisor.observe(HostReading(host.clock.now, {}, {"/var": 98.0}))
    host.supervisor._on_tick()
    assert is_low == [False]
    host.work()
    assert is_low == [False, True]


async def test_readings_go_on_after_the_host_could_not_start_a_thread(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr("raftchaos.analytics.analyst.supervisor.HOST_READING_INTERVAL_SECONDS", 0.01)
    analyst = AnalystProcess(tmp_path, "node-1", SystemClock())
    analyst.start()
    running = asyncio.create_task(analyst.run())
    try:
        with monkeypatch.context() as patch:
            patch.setattr(threading.Thread, "start", refuse)
            await until(lambda: "can't start new thread" in caplog.text)
        await until(lambda: analyst.disk_percents)
        assert not running.done()
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
