"""What a peer tells its analyst of faults, when the events that it learns them from are not whole."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from raftchaos import limits
from raftchaos.analytics.analyst.protocol import FROM_MAIN, FaultUpdate
from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.clock import SystemClock
from raftchaos.core.stats.traffic_bucket import REQUEST, TrafficBucket
from raftchaos.model.state.events import Event, EventType
from raftchaos.peer.analytics_feed import AnalyticsFeed
from raftchaos.peer.health import NodeHealth
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.records.frames import frame_receiver


async def test_a_run_that_ended_while_this_peer_was_away_is_not_on_forever(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The peer got a snapshot in place of the part of the log that told the end."""
    monkeypatch.setattr(limits, "BUCKET_INTERVAL", 0.01)
    clock = SystemClock()
    analyst = AnalystProcess(tmp_path, "n", clock)
    proxy = ProxySupervisor(tmp_path / "proxy.sock", clock)
    late = ["one"]
    health = NodeHealth("n", tmp_path, clock=clock, analyst=analyst, reverting=lambda: late)
    recorder = AnalyticsFeed(analyst, health, proxy, "n")
    for run in ("one", "two"):
        data = {"from": "granted", "to": "active"}
        recorder.on_event(Event(1, 0, EventType.RUN_STATUS, 5_000, node="n", run=run, data=data))
    health.tick()
    assert bad_reverts(health) == 1
    late.clear()
    recorder.run_ended_at = {"one": 9.0}.get
    running = asyncio.create_task(recorder.run())
    told: list[Any] = []
    hear = frame_receiver(FROM_MAIN, told.append, limits.MAX_ANALYST_MESSAGE_BYTES)
    try:
        async with asyncio.timeout(20):
            while not ended(told):
                await analyst._has_messages.wait()
                analyst._has_messages.clear()
                while analyst._queue:
                    hear(analyst._queue.popleft())
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
    assert ended(told) == [("one", 9.0)]
    assert bad_reverts(health) == 0


def ended(told: list[Any]) -> list[tuple[str, float]]:
    """The faults whose end was told."""
    faults = [fault for message in told if isinstance(message, FaultUpdate) for fault in message.faults]
    return [(fault.id, fault.end) for fault in faults if fault.end is not None]


def bad_reverts(health: NodeHealth) -> int:
    """How many take from the score."""
    found = health.score()
    return 0 if found is None else sum(factor.component == "revert" for factor in found.factors)


async def test_seconds_without_traffic_start_no_analyst(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BUCKET_INTERVAL", 0.01)
    clock = SystemClock()
    analyst = AnalystProcess(tmp_path, "n", clock)
    proxy = ProxySupervisor(tmp_path / "proxy.sock", clock)
    quiet = TrafficBucket(1)
    asked = TrafficBucket(2, counts={"type": {REQUEST: (1, 0)}})
    cells = [cell.encode() for cell in (quiet, quiet, asked, quiet)]
    monkeypatch.setattr(proxy, "take_buckets", lambda: cells)
    recorder = AnalyticsFeed(
        analyst, NodeHealth("n", tmp_path, clock=clock, analyst=analyst, reverting=list), proxy, "n"
    )
    seen: list[tuple[bool, int]] = []
    told = asyncio.Event()

    def note(cell: bytes) -> None:
        seen.append((analyst.is_started, len(analyst._queue)))
        told.set()

    recorder.on_bucket = note
    running = asyncio.create_task(recorder.run())
    try:
        await asyncio.wait_for(told.wait(), 20)
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
    assert seen[:4] == [(False, 0), (False, 0), (True, 1), (True, 2)]
