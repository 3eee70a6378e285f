"""Tests of the analyst process as the main process sees it: lazy start, queries, replacement and priority."""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
import textwrap
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import psutil
import pytest
from msgspec.structs import replace

from raftchaos.analytics.analyst.loop import encode_reply
from raftchaos.analytics.analyst.niceness import NICENESS
from raftchaos.analytics.analyst.protocol import (
    FROM_MAIN,
    TO_MAIN,
    FaultUpdate,
    ObjectivesUpdate,
    Query,
    QueryResult,
    TrafficUpdate,
)
from raftchaos.analytics.analyst.saved_warnings import save_warnings
from raftchaos.analytics.analyst.service import AnalystService
from raftchaos.analytics.analyst.supervisor import MAX_ANALYST_QUERIES, MAX_ANALYST_QUEUE, AnalystProcess
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.views import InsightStatus
from raftchaos.common import limits
from raftchaos.common.errors import AnalystUnavailable, Busy, NotFound, TooLarge
from raftchaos.common.events import Event, EventType
from raftchaos.common.records.frames import frame_receiver
from raftchaos.common.system.clock import SystemClock
from raftchaos.measurements.traffic_bucket import TrafficBucket
from raftchaos.node.fanout import MAX_FANOUT_BYTES
from raftchaos.node.health.score import NodeHealth
from raftchaos.node.observation.analytics_feed import AnalyticsFeed
from raftchaos.node.observation.public_traffic import PublicTraffic
from raftchaos.proxy.control.supervisor import ProxySupervisor
from tests.support.analytics.insights import WARNING
from tests.support.analytics.objectives import line, objective, readings
from tests.support.fakes.fake_analyst import FakeAnalyst
from tests.support.fakes.fake_clock import FakeClock
from tests.support.waiting import until

START = 1_700_000_000.0 // 3600 * 3600


class ClockAhead(SystemClock):
    """A clock that keeps the analyst, whose own clock is real, from dropping a query because the machine is slow."""

    @staticmethod
    def boot() -> float:
        return SystemClock.boot() + 3600


@pytest.fixture
async def analyst(tmp_path: Path) -> AsyncIterator[AnalystProcess]:
    """An analyst whose process has not been started yet."""
    process = AnalystProcess(tmp_path, "node-1", ClockAhead())
    running = asyncio.create_task(process.run())
    yield process
    running.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await running


def traffic_update(clock: SystemClock) -> TrafficUpdate:
    return TrafficUpdate(TrafficBucket(int(clock.wall()), counts={"type": {"request": (10, 0)}}).encode())


async def metrics(analyst: AnalystProcess) -> list[str]:
    names: list[str] = json.loads(await analyst.query("metrics", timeout=60.0))["metrics"]
    return names


@pytest.mark.simulation
async def test_delivered_readings_are_analyzed_until_their_objective_is_removed(analyst: AnalystProcess) -> None:
    now = int(SystemClock().wall() // 300 * 300)
    message = readings("disks", {"a": line(50), "b": line(60)}, -7200, 0, 300, now=now, completes_history=True)
    with pytest.raises(NotFound):
        await analyst.deliver(message)
    await analyst.deliver(ObjectivesUpdate((objective("disks", below=90),)))
    await analyst.deliver(message)
    await until(lambda: "disks" in analyst.objectives and len(analyst.objectives["disks"].insights) == 2, 100)
    await analyst.deliver(ObjectivesUpdate(()))
    await until(lambda: not analyst.objectives, 60)


async def test_a_frozen_analyst_is_replaced_and_its_successor_answers(
    analyst: AnalystProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert analyst.pid is None
    assert "total_events" in await metrics(analyst)
    pid = analyst.pid
    assert pid is not None
    os.kill(pid, signal.SIGSTOP)
    with monkeypatch.context() as patch:
        patch.setattr("raftchaos.analytics.analyst.supervisor.ANALYST_SILENCE_TIMEOUT", 3)
        patch.setattr("raftchaos.analytics.analyst.supervisor.ANALYST_EXIT_TIMEOUT", 0.2)
        with pytest.raises(AnalystUnavailable, match="gone: the process was silent for 3 s"):
            await analyst.query("metrics")
    assert "total_events" in await metrics(analyst)
    assert analyst.restarts == 1
    assert analyst.pid != pid
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


@pytest.mark.simulation
async def test_a_silent_analyst_that_computes_is_kept_until_it_has_used_up_its_cpu_time(
    analyst: AnalystProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.analytics.analyst.supervisor.ANALYST_SILENCE_TIMEOUT", 3)
    monkeypatch.setattr("raftchaos.analytics.analyst.supervisor.MAX_SILENT_CPU_SECONDS", 0.3)
    slow_computation = textwrap.dedent("""
        import time
        while True:
            end = time.process_time() + 0.02
            while time.process_time() < end:
                pass
            time.sleep(0.2)
    """)
    monkeypatch.setattr(analyst, "_command", [sys.executable, "-c", slow_computation])
    started_at = asyncio.get_running_loop().time()
    analyst.request_report()
    await until(lambda: analyst.restarts, 60)
    assert asyncio.get_running_loop().time() - started_at > 5


async def test_an_analyst_that_stops_reporting_is_stuck_and_keeps_its_warnings(tmp_path: Path) -> None:
    clock = FakeClock(WARNING.made_at)
    save_warnings(tmp_path, [WARNING])
    analyst = AnalystProcess(tmp_path, "node-1", clock)
    analyst.start()
    assert analyst.report.insights == (WARNING,)
    states = [(analyst.is_down, analyst.report.is_stuck)]
    clock.now += 180
    states.append((analyst.is_down, analyst.report.is_stuck))
    analyst._on_process_lost("it was replaced")
    states.append((analyst.is_down, analyst.report.is_stuck))
    assert states == [(False, False), (True, True), (True, True)]
    assert analyst.report.insights == (WARNING,)


@pytest.mark.simulation
async def test_the_analyst_has_low_priority_only_while_no_query_is_pending(analyst: AnalystProcess) -> None:
    """Otherwise, on a busy machine, which is when it is queried, it would get too little CPU to answer in time."""
    await analyst.query("metrics", timeout=60.0)
    pid = analyst.pid
    own_niceness = os.nice(0)
    assert pid is not None

    def niceness() -> tuple[int, int]:
        group = Path(f"/proc/{pid}/autogroup")
        return os.getpriority(os.PRIO_PROCESS, pid) - own_niceness, int(
            group.read_text().split()[-1]
        ) if group.exists() else 0

    privileged = os.geteuid() == 0
    idle_niceness = min(NICENESS, 19 - own_niceness) if privileged else 1
    await until(lambda: niceness()[0] == idle_niceness)
    os.kill(pid, signal.SIGSTOP)
    query = asyncio.create_task(analyst.query("metrics", timeout=60.0))
    # Linux may refuse another user's change of the autogroup, because it limits the rate of those.
    await until(lambda: niceness() == (0, 0) if privileged else niceness()[0] == 1)
    os.kill(pid, signal.SIGCONT)
    await query
    await until(lambda: niceness()[0] == idle_niceness)


@pytest.mark.simulation
async def test_the_analyst_records_traffic_answers_queries_and_refuses_invalid_ones(analyst: AnalystProcess) -> None:
    analyst.send(traffic_update(SystemClock()))
    assert 'requests{node="node-1"}' in await metrics(analyst)
    with pytest.raises(NotFound, match="expected one of anomalies"):
        await analyst.query("nonsense")
    with pytest.raises(NotFound, match="no metric 'nonsense'"):
        await analyst.query("trend", metric="nonsense", start=0.0, end=1.0)
    with pytest.raises(AnalystUnavailable, match="within 0 s"):
        await analyst.query("metrics", timeout=0)


@pytest.mark.simulation
async def test_a_forecast_that_does_not_end_blocks_no_other_query(analyst: AnalystProcess) -> None:
    now = int(SystemClock().wall())
    for second in range(now - 600, now, 5):
        analyst.send(TrafficUpdate(TrafficBucket(second, counts={"type": {"request": (second % 7, 0)}}).encode()))
    await metrics(analyst)
    assert analyst.pid is not None
    process = psutil.Process(analyst.pid)
    await until(lambda: analyst.report.predictions > 0 and not process.children(), 120)
    forecast = asyncio.create_task(analyst.query("forecast", metric="requests", timeout=300.0))
    await until(process.children, 60)
    (fitting,) = process.children()
    fitting.suspend()
    try:
        await analyst.query("insights", timeout=60.0)
        await analyst.query("anomalies", since=0.0, timeout=60.0)
        await analyst.query("trend", metric="requests", start=now - 600.0, end=float(now), timeout=60.0)
        assert not forecast.done()
    finally:
        fitting.resume()
    assert json.loads(await forecast)["forecast"]["points"]


async def test_the_queues_are_bounded_and_dropped_messages_are_counted(tmp_path: Path) -> None:
    analyst = AnalystProcess(tmp_path, "node-1", SystemClock())  # It is never started.
    for _ in range(MAX_ANALYST_QUEUE + 5):
        analyst.send(traffic_update(SystemClock()))
    assert analyst.dropped == 5
    queries = [asyncio.create_task(analyst.query("metrics", timeout=0.5)) for _ in range(MAX_ANALYST_QUERIES)]
    await asyncio.sleep(0)
    with pytest.raises(Busy, match=f"{MAX_ANALYST_QUERIES} requests"):
        await analyst.query("metrics")
    assert all(
        isinstance(outcome, AnalystUnavailable) for outcome in await asyncio.gather(*queries, return_exceptions=True)
    )


def test_an_expired_query_is_not_answered(tmp_path: Path) -> None:
    clock = SystemClock()
    service = AnalystService(tmp_path, "node-1", clock)
    assert service.handle_message(Query(1, clock.boot() - 1, "metrics", {})) is None
    assert service.handle_message(Query(1, clock.boot() + 60, "metrics", {})) is not None


def record_minutes(service: AnalystService, clock: FakeClock, minutes: int, *, error: bool = False) -> AnalystReport:
    """Record fifty requests a minute for `minutes`, and return the report at the end."""
    for _ in range(minutes * 2):
        service.handle_message(
            TrafficUpdate(TrafficBucket(int(clock.now), counts={"type": {"request": (25, 25 * error)}}).encode())
        )
        clock.now += 30.0
    return service.tick()


def anomalies_of(analyst: FakeAnalyst) -> list[dict[str, Any]]:
    anomalies: list[dict[str, Any]] = json.loads(analyst.answer("anomalies", since=0.0))["anomalies"]
    return anomalies


@pytest.mark.simulation
def test_anomalies_explained_by_a_fault_stay_expected_after_a_restart(tmp_path: Path) -> None:
    clock = FakeClock(START)
    analyst = FakeAnalyst(tmp_path, "node-1", clock)
    record_minutes(analyst.desk, clock, 40)
    analyst.desk.handle_message(FaultUpdate((KnownFault("run", clock.now - 5.0, nodes=frozenset({"node-1"})),)))
    record_minutes(analyst.desk, clock, 4, error=True)
    before = anomalies_of(analyst)
    assert before
    assert all(anomaly["explainedBy"] == ["run"] and anomaly["expected"] for anomaly in before)
    analyst.desk.save()
    restarted = FakeAnalyst(tmp_path, "node-1", clock)
    assert {anomaly["id"]: anomaly["expected"] for anomaly in anomalies_of(restarted)} == {
        anomaly["id"]: True for anomaly in before
    }


@pytest.mark.simulation
async def test_the_warnings_of_a_restarted_peer_are_unknown_until_its_models_are_fitted(tmp_path: Path) -> None:
    clock = FakeClock(SystemClock().wall() - 40 * 60)
    with contextlib.closing(AnalystService(tmp_path, "node-1", clock)) as predecessor:
        record_minutes(predecessor, clock, 40, error=True)
        predecessor.save()
    analyst = AnalystProcess(tmp_path, "node-1", ClockAhead())
    assert not analyst.is_down  # A temporary peer may never start its analyst.
    running = asyncio.create_task(analyst.run())
    try:
        analyst.request_report()
        await until(lambda: not analyst.is_down, 120)
        assert analyst.report.insights[0].status is InsightStatus.BREACHED
    finally:
        running.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await running


async def test_the_first_analyst_of_a_new_peer_is_not_down_while_it_fits_its_first_models(tmp_path: Path) -> None:
    analyst = AnalystProcess(tmp_path, "node-1", FakeClock(START))
    analyst.start()
    analyst._on_message(AnalystReport(is_restoring=True))
    assert not analyst.is_down
    analyst._on_process_lost("it was replaced")
    analyst._on_message(AnalystReport(is_restoring=True))
    assert analyst.is_down


def test_an_analyst_without_a_recording_has_nothing_to_restore(tmp_path: Path) -> None:
    assert not AnalystService(tmp_path, "node-1", FakeClock(START)).tick().is_restoring


@pytest.mark.simulation
def test_a_clock_jump_is_not_mistaken_for_missing_traffic(tmp_path: Path) -> None:
    clock = FakeClock(START)
    analyst = FakeAnalyst(tmp_path, "node-1", clock)
    assert record_minutes(analyst.desk, clock, 24 * 60 + 30).max_severity == 0.0
    clock.now += 7200.0  # The machine was suspended.
    assert record_minutes(analyst.desk, clock, 10).max_severity == 0.0
    assert anomalies_of(analyst) == []
    for _ in range(20):  # A period without traffic while the analyst is running does count.
        clock.now += 30.0
        analyst.desk.tick()
    assert [anomaly["type"] for anomaly in anomalies_of(analyst)][:1] == ["unexpected_quiet"]


def test_a_failed_computation_does_not_end_the_recording(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = FakeClock(START)
    service = AnalystService(tmp_path, "node-1", clock)
    before = record_minutes(service, clock, 2)
    with monkeypatch.context() as patch:
        patch.setattr(service._engine, "max_severity", lambda **_: 1 / 0)
        assert record_minutes(service, clock, 1) is before
    assert (tmp_path / "recording").exists()
    assert record_minutes(service, clock, 1) is not before


async def test_a_new_analyst_is_sent_the_active_faults(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """In addition, data that the main process could not forward is counted as dropped."""
    monkeypatch.setattr("raftchaos.node.observation.analytics_feed.BUCKET_INTERVAL", 0.01)
    clock = SystemClock()
    analyst = AnalystProcess(tmp_path, "node-1", clock)
    proxy = ProxySupervisor(tmp_path / "proxy.sock", clock)
    proxy._dropped_buckets = 3
    health = NodeHealth("node-1", tmp_path, clock=clock, analyst=analyst, reverting=list)
    feed = AnalyticsFeed(analyst, health, proxy, PublicTraffic(lambda: proxy.traffic, 0), "node-1")
    for run in ("one", "two"):
        data = {"from": "granted", "to": "active"}
        feed.on_event(Event(1, 0, EventType.RUN_STATUS, 5_000, node="node-1", run=run, data=data))
    data = {"from": "active", "to": "succeeded"}
    feed.on_event(Event(2, 0, EventType.RUN_STATUS, 9_000, node="node-1", run="two", data=data))
    first_fault, second_fault = (KnownFault(run, 5.0, nodes=frozenset({"node-1"})) for run in ("one", "two"))
    assert queued_fault_updates(analyst) == [
        FaultUpdate((first_fault,)),
        FaultUpdate((second_fault,)),
        FaultUpdate((replace(second_fault, end=9.0),)),
    ]
    running = asyncio.create_task(feed.run())
    try:
        # The cases are a new analyst, its successor, and a dropped message.
        for pid, dropped in ((7, 0), (8, 0), (8, 1)):
            analyst.pid = pid
            analyst.dropped = dropped
            async with asyncio.timeout(10):
                await analyst._has_messages.wait()
            assert queued_fault_updates(analyst) == [FaultUpdate((first_fault,), complete=True)]
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
    assert feed.dropped == 3 + 1


def queued_fault_updates(analyst: AnalystProcess) -> list[FaultUpdate]:
    """Drain the queue of an analyst that is not running, and return the fault updates in it."""
    messages: list[Any] = []
    receive = frame_receiver(FROM_MAIN, messages.append, limits.MAX_ANALYST_MESSAGE_BYTES)
    while analyst._queue:
        receive(analyst._queue.popleft())
    analyst._has_messages.clear()
    return [message for message in messages if isinstance(message, FaultUpdate)]


def test_a_fault_whose_end_was_missed_is_ended_by_a_complete_update(tmp_path: Path) -> None:
    clock = FakeClock(START)
    service = AnalystService(tmp_path, "node-1", clock)
    began = clock.now
    first_fault, second_fault = (KnownFault(name, began) for name in ("one", "two"))
    service.handle_message(FaultUpdate((first_fault, second_fault)))
    clock.now += 60.0
    service.handle_message(FaultUpdate((second_fault,), complete=True))
    assert {fault.id: fault.end for fault in service._recording.faults} == {"one": began + 60.0, "two": None}


def test_an_answer_that_is_too_large_is_refused_and_ends_nothing() -> None:
    replies: list[Any] = []
    receive = frame_receiver(TO_MAIN, replies.append, limits.MAX_ANALYST_MESSAGE_BYTES)
    receive(encode_reply(QueryResult(7, b"[1.5]")))
    receive(encode_reply(QueryResult(7, bytes(limits.MAX_ANALYST_MESSAGE_BYTES))))
    answer, refused = replies
    assert answer == QueryResult(7, b"[1.5]")
    assert (refused.query_id, refused.code) == (7, "usage")
    assert "use a shorter time range" in refused.message


async def test_a_query_that_is_too_large_is_refused(tmp_path: Path) -> None:
    analyst = AnalystProcess(tmp_path, "node-1", SystemClock())  # It is never started.
    half = {"node-2": bytes(MAX_FANOUT_BYTES)}
    with pytest.raises(TooLarge, match="'together' is too large"):
        await analyst.query("together", answers=[half, half])


def test_the_analyst_lowers_its_priority_before_it_imports_numpy() -> None:
    code = """
import sys
from raftchaos.analytics.analyst import __main__ as analyst
analyst.prepare()
import os
print("numpy" in sys.modules, os.nice(0), end=" ")
try:
    print(open("/proc/self/autogroup").read().split()[-1])
except OSError:
    print(10)
"""
    process_result = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60, start_new_session=True
    )
    has_numpy, process_niceness, group_niceness = process_result.stdout.split()
    is_privileged = os.geteuid() == 0
    assert has_numpy == "False"
    assert int(process_niceness) == min(19, os.nice(0) + (NICENESS if is_privileged else 1))
    if is_privileged:  # Linux limits the rate at which other users change autogroups.
        assert int(group_niceness) == NICENESS


def test_the_analyst_of_a_calm_host_does_not_load_scipy() -> None:
    program = textwrap.dedent(f"""
        import sys
        import raftchaos.analytics.analyst.loop
        from raftchaos import AdvancedAnalyticsEngine, ChaosAnalytics
        recording = ChaosAnalytics()
        for minute in range(26 * 60):
            recording.record_reading({START} + 60 * minute, cpu_percent=10 + minute % 7, memory_percent=40)
        print(AdvancedAnalyticsEngine(recording).get_anomalies(0), "scipy" in sys.modules)
    """)
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "[] False\n"
