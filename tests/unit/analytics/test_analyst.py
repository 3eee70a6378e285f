"""The analyst as a real process, from main's side: started on use, asked, frozen, replaced, never in the way."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.analytics.analyst.loop import encode_reply
from raftchaos.analytics.analyst.niceness import NICENESS
from raftchaos.analytics.analyst.protocol import FROM_MAIN, TO_MAIN, FaultUpdate, Query, QueryResult, TrafficUpdate
from raftchaos.analytics.analyst.service import AnalystService
from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.clock import SystemClock
from raftchaos.core.ports.analyst_report import AnalystReport
from raftchaos.core.stats.traffic_bucket import TrafficBucket
from raftchaos.errors import AnalystUnavailable, Busy, NotFound, TooLarge
from raftchaos.model.state.events import Event, EventType
from raftchaos.peer.analytics_feed import AnalyticsFeed
from raftchaos.peer.health import NodeHealth
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.records.frames import frame_receiver
from tests.support.fakes.fake_analyst import FakeAnalyst
from tests.support.fakes.fake_clock import FakeClock
from tests.support.waiting import until

START = 1_700_000_000.0 // 3600 * 3600


@pytest.fixture
async def analyst(tmp_path: Path) -> AsyncIterator[AnalystProcess]:
    """An analyst that is not wanted yet."""
    process = AnalystProcess(tmp_path, "node-1", SystemClock())
    running = asyncio.create_task(process.run())
    yield process
    running.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await running


def cell(clock: SystemClock) -> TrafficUpdate:
    return TrafficUpdate(TrafficBucket(int(clock.wall()), counts={"type": {"request": (10, 0)}}).encode())


async def metrics(analyst: AnalystProcess) -> list[str]:
    found: list[str] = json.loads(await analyst.query("metrics", timeout=60.0))["metrics"]
    return found


async def test_a_frozen_analyst_is_replaced_and_its_successor_answers(
    analyst: AnalystProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert analyst.pid is None
    assert "total_events" in await metrics(analyst)
    pid = analyst.pid
    assert pid is not None
    os.kill(pid, signal.SIGSTOP)
    with monkeypatch.context() as patch:
        patch.setattr(limits, "ANALYST_SILENCE_TIMEOUT", 3)
        patch.setattr(limits, "ANALYST_EXIT_TIMEOUT", 0.2)
        with pytest.raises(AnalystUnavailable, match="gone: the process was silent for 3 s"):
            await analyst.query("metrics")
    assert "total_events" in await metrics(analyst)
    assert analyst.restarts == 1
    assert analyst.pid != pid
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


async def test_it_stands_back_only_while_nobody_waits_for_an_answer(analyst: AnalystProcess) -> None:
    """On a busy machine it would else get too little to answer in time, though that is when it is asked."""
    await analyst.query("metrics", timeout=60.0)
    pid = analyst.pid
    own = os.nice(0)
    assert pid is not None

    def niceness() -> tuple[int, int]:
        group = Path(f"/proc/{pid}/autogroup")
        return os.getpriority(os.PRIO_PROCESS, pid) - own, int(group.read_text().split()[-1]) if group.exists() else 0

    privileged = os.geteuid() == 0
    back = min(NICENESS, 19 - own) if privileged else 1
    await until(lambda: niceness()[0] == back)
    os.kill(pid, signal.SIGSTOP)
    asked = asyncio.create_task(analyst.query("metrics", timeout=60.0))
    await until(lambda: niceness() == (0 if privileged else 1, 0))
    os.kill(pid, signal.SIGCONT)
    await asked
    await until(lambda: niceness()[0] == back)


async def test_it_is_told_and_asked_and_refuses_what_makes_no_sense(analyst: AnalystProcess) -> None:
    analyst.send(cell(SystemClock()))
    assert 'requests{node="node-1"}' in await metrics(analyst)
    with pytest.raises(NotFound, match="expected one of anomalies"):
        await analyst.query("nonsense")
    with pytest.raises(NotFound, match="no metric 'nonsense'"):
        await analyst.query("trend", metric="nonsense", start=0.0, end=1.0)
    with pytest.raises(AnalystUnavailable, match="within 0 s"):
        await analyst.query("metrics", timeout=0)


async def test_what_waits_for_it_is_bounded_and_what_is_dropped_is_counted(tmp_path: Path) -> None:
    analyst = AnalystProcess(tmp_path, "node-1", SystemClock())  # nothing runs it
    for _ in range(limits.MAX_ANALYST_QUEUE + 5):
        analyst.send(cell(SystemClock()))
    assert analyst.dropped == 5
    asked = [asyncio.create_task(analyst.query("metrics", timeout=0.5)) for _ in range(limits.MAX_ANALYST_QUERIES)]
    await asyncio.sleep(0)
    with pytest.raises(Busy, match=f"{limits.MAX_ANALYST_QUERIES} requests"):
        await analyst.query("metrics")
    assert all(isinstance(end, AnalystUnavailable) for end in await asyncio.gather(*asked, return_exceptions=True))


def test_a_question_that_nobody_waits_for_is_not_answered(tmp_path: Path) -> None:
    clock = SystemClock()
    desk = AnalystService(tmp_path, "node-1", clock)
    assert desk.handle_message(Query(1, clock.boot() - 1, "metrics", {})) is None
    assert desk.handle_message(Query(1, clock.boot() + 60, "metrics", {})) is not None


def go_on(desk: AnalystService, clock: FakeClock, minutes: int, *, error: bool = False) -> AnalystReport:
    """Fifty requests a minute; the last report."""
    for _ in range(minutes * 2):
        desk.handle_message(
            TrafficUpdate(TrafficBucket(int(clock.now), counts={"type": {"request": (25, 25 * error)}}).encode())
        )
        clock.now += 30.0
    return desk.tick()


def found(analyst: FakeAnalyst) -> list[dict[str, Any]]:
    told: list[dict[str, Any]] = json.loads(analyst.answer("anomalies", since=0.0))["anomalies"]
    return told


def test_what_a_fault_explains_is_expected_after_a_restart_too(tmp_path: Path) -> None:
    clock = FakeClock(START)
    analyst = FakeAnalyst(tmp_path, "node-1", clock)
    go_on(analyst.desk, clock, 40)
    analyst.desk.handle_message(FaultUpdate((KnownFault("run", clock.now - 5.0, nodes=frozenset({"node-1"})),)))
    go_on(analyst.desk, clock, 4, error=True)
    before = found(analyst)
    assert before
    assert all(one["explainedBy"] == ["run"] and one["expected"] for one in before)
    analyst.desk.save()
    again = FakeAnalyst(tmp_path, "node-1", clock)
    assert {one["id"]: one["expected"] for one in found(again)} == {one["id"]: True for one in before}


def test_what_a_clock_leaps_over_is_no_silence(tmp_path: Path) -> None:
    clock = FakeClock(START)
    analyst = FakeAnalyst(tmp_path, "node-1", clock)
    assert go_on(analyst.desk, clock, 24 * 60 + 30).max_severity == 0.0
    clock.now += 7200.0  # the machine slept
    assert go_on(analyst.desk, clock, 10).max_severity == 0.0
    assert found(analyst) == []
    for _ in range(20):  # but nothing in a time in which it was there is
        clock.now += 30.0
        analyst.desk.tick()
    assert [one["type"] for one in found(analyst)][:1] == ["unexpected_quiet"]


def test_a_sum_that_fails_does_not_end_the_recording(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = FakeClock(START)
    desk = AnalystService(tmp_path, "node-1", clock)
    before = go_on(desk, clock, 2)
    with monkeypatch.context() as patch:
        patch.setattr(desk._engine, "max_severity", lambda **_: 1 / 0)
        assert go_on(desk, clock, 1) is before
    assert (tmp_path / "recording").exists()
    assert go_on(desk, clock, 1) is not before


async def test_an_analyst_that_is_new_hears_which_faults_are_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And what main could not hand on is counted as not recorded."""
    monkeypatch.setattr(limits, "BUCKET_INTERVAL", 0.01)
    clock = SystemClock()
    analyst = AnalystProcess(tmp_path, "node-1", clock)
    proxy = ProxySupervisor(tmp_path / "proxy.sock", clock)
    proxy.dropped_buckets = 3
    health = NodeHealth("node-1", tmp_path, clock=clock, analyst=analyst, reverting=list)
    recorder = AnalyticsFeed(analyst, health, proxy, "node-1")
    for run in ("one", "two"):
        data = {"from": "granted", "to": "active"}
        recorder.on_event(Event(1, 0, EventType.RUN_STATUS, 5_000, node="node-1", run=run, data=data))
    data = {"from": "active", "to": "succeeded"}
    recorder.on_event(Event(2, 0, EventType.RUN_STATUS, 9_000, node="node-1", run="two", data=data))
    one, two = (KnownFault(run, 5.0, nodes=frozenset({"node-1"})) for run in ("one", "two"))
    assert faults_told(analyst) == [FaultUpdate((one,)), FaultUpdate((two,)), FaultUpdate((replace(two, end=9.0),))]
    running = asyncio.create_task(recorder.run())
    try:
        for pid, dropped in ((7, 0), (8, 0), (8, 1)):  # of one that is started, of its successor, of what that missed
            analyst.pid = pid
            analyst.dropped = dropped
            async with asyncio.timeout(10):
                await analyst._has_messages.wait()
            assert faults_told(analyst) == [FaultUpdate((one,), complete=True)]
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
    assert recorder.dropped == 3 + 1


def faults_told(analyst: AnalystProcess) -> list[FaultUpdate]:
    """What waits for an analyst that nothing runs, of faults."""
    waiting: list[Any] = []
    hear = frame_receiver(FROM_MAIN, waiting.append, limits.MAX_ANALYST_MESSAGE_BYTES)
    while analyst._queue:
        hear(analyst._queue.popleft())
    analyst._has_messages.clear()
    return [message for message in waiting if isinstance(message, FaultUpdate)]


def test_a_fault_whose_end_was_missed_is_not_on_forever(tmp_path: Path) -> None:
    clock = FakeClock(START)
    desk = AnalystService(tmp_path, "node-1", clock)
    began = clock.now
    one, two = (KnownFault(name, began) for name in ("one", "two"))
    desk.handle_message(FaultUpdate((one, two)))
    clock.now += 60.0
    desk.handle_message(FaultUpdate((two,), complete=True))
    assert {fault.id: fault.end for fault in desk._analytics.faults} == {"one": began + 60.0, "two": None}


def test_an_answer_that_is_too_large_is_refused_and_ends_nothing() -> None:
    told: list[Any] = []
    hear = frame_receiver(TO_MAIN, told.append, limits.MAX_ANALYST_MESSAGE_BYTES)
    hear(encode_reply(QueryResult(7, b"[1.5]")))
    hear(encode_reply(QueryResult(7, bytes(limits.MAX_ANALYST_MESSAGE_BYTES))))
    answer, refused = told
    assert answer == QueryResult(7, b"[1.5]")
    assert (refused.number, refused.code) == (7, "usage")
    assert "use a shorter time range" in refused.message


async def test_a_question_that_is_too_large_is_refused(tmp_path: Path) -> None:
    analyst = AnalystProcess(tmp_path, "node-1", SystemClock())  # nothing runs it
    half = {"node-2": bytes(limits.MAX_FANOUT_BYTES)}
    with pytest.raises(TooLarge, match="'together' is too large"):
        await analyst.query("together", answers=[half, half])


def test_it_stands_back_before_it_imports_numbers() -> None:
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
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60, start_new_session=True
    )
    niceness = min(19, os.nice(0) + NICENESS)
    assert done.stdout.split() == ["False", str(niceness), str(NICENESS)]
