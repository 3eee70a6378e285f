"""Tests of `AnalyticsFeed`: what it sends to the analyst when events are missing, and when it starts the analyst."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from raftchaos.analytics.analyst.protocol import FROM_MAIN, FaultUpdate
from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.common import limits
from raftchaos.common.events import Event, EventType
from raftchaos.common.records.frames import frame_receiver
from raftchaos.common.system.clock import SystemClock
from raftchaos.measurements.traffic_bucket import REQUEST, TrafficBucket
from raftchaos.node.health.score import NodeHealth
from raftchaos.node.observation.analytics_feed import AnalyticsFeed
from raftchaos.node.observation.public_traffic import PublicTraffic
from raftchaos.proxy.control.supervisor import ProxySupervisor


async def test_a_run_that_ended_while_this_peer_was_away_is_reported_as_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The peer received a snapshot instead of the log entries that ended the run."""
    monkeypatch.setattr("raftchaos.node.observation.analytics_feed.BUCKET_INTERVAL", 0.01)
    monkeypatch.setattr(limits, "HEALTH_SAMPLE_SECONDS", 0.0)  # There is no score before the first sample.
    clock = SystemClock()
    analyst = AnalystProcess(tmp_path, "n", clock)
    proxy = ProxySupervisor(tmp_path / "proxy.sock", clock)
    reverting_runs = ["one"]
    health = NodeHealth("n", tmp_path, clock=clock, analyst=analyst, reverting=lambda: reverting_runs)
    feed = AnalyticsFeed(analyst, health, proxy, PublicTraffic(lambda: proxy.traffic, 0), "n")
    for run in ("one", "two"):
        data = {"from": "granted", "to": "active"}
        feed.on_event(Event(1, 0, EventType.RUN_STATUS, 5_000, node="n", run=run, data=data))
    health.tick()
    assert count_revert_factors(health) == 1
    reverting_runs.clear()
    feed.run_ended_at = {"one": 9.0}.get
    running = asyncio.create_task(feed.run())
    messages: list[Any] = []
    receive = frame_receiver(FROM_MAIN, messages.append, limits.MAX_ANALYST_MESSAGE_BYTES)
    try:
        async with asyncio.timeout(20):
            while not ended_faults(messages):
                await analyst._has_messages.wait()
                analyst._has_messages.clear()
                while analyst._queue:
                    receive(analyst._queue.popleft())
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
    assert ended_faults(messages) == [("one", 9.0)]
    assert count_revert_factors(health) == 0


def ended_faults(messages: list[Any]) -> list[tuple[str, float]]:
    """Return the ID and end time of each fault that was reported as ended."""
    faults = [fault for message in messages if isinstance(message, FaultUpdate) for fault in message.faults]
    return [(fault.id, fault.end) for fault in faults if fault.end is not None]


def count_revert_factors(health: NodeHealth) -> int:
    """Return the number of revert factors that lower the health score."""
    score = health.score()
    assert score is not None
    return sum(factor.component == "revert" for factor in score.factors)


async def test_seconds_without_traffic_start_no_analyst(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.node.observation.analytics_feed.BUCKET_INTERVAL", 0.01)
    clock = SystemClock()
    analyst = AnalystProcess(tmp_path, "n", clock)
    proxy = ProxySupervisor(tmp_path / "proxy.sock", clock)
    quiet = TrafficBucket(1)
    busy = TrafficBucket(2, counts={"type": {REQUEST: (1, 0)}})
    buckets = [bucket.encode() for bucket in (quiet, quiet, busy, quiet)]
    monkeypatch.setattr(proxy, "take_buckets", lambda: buckets)
    health = NodeHealth("n", tmp_path, clock=clock, analyst=analyst, reverting=list)
    feed = AnalyticsFeed(analyst, health, proxy, PublicTraffic(lambda: proxy.traffic, 0), "n")
    analyst_states: list[tuple[bool, int]] = []
    received = asyncio.Event()

    def record_state(bucket: bytes, public_bucket: bytes) -> None:
        analyst_states.append((analyst.is_started, len(analyst._queue)))
        received.set()

    feed.on_bucket = record_state
    running = asyncio.create_task(feed.run())
    try:
        await asyncio.wait_for(received.wait(), 20)
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
    assert analyst_states[:4] == [(False, 0), (False, 0), (True, 1), (True, 2)]
