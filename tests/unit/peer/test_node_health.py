"""The health of a node that main works out: nothing that this machine lacks for a moment ends the peer."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftchaos import limits
from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.core.stats.health import MIN_HEALTHY_SCORE
from raftchaos.core.stats.histogram import LogHistogram
from raftchaos.core.stats.traffic_bucket import TrafficBucket
from raftchaos.model.state.events import Event, EventType
from raftchaos.model.state.runs import RunStatus
from raftchaos.peer.health import NodeHealth
from tests.support.fakes.fake_clock import FakeClock


async def test_a_machine_that_has_no_file_left_to_open_leaves_its_fullness_unknown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = FakeClock()
    health = NodeHealth("n", tmp_path, clock=clock, analyst=AnalystProcess(tmp_path, "n", clock), reverting=list)

    def full() -> dict[str, float]:
        raise OSError(24, "Too many open files")

    monkeypatch.setattr(health._host_sampler, "read", full)
    counts = {"type": {"request": (10, 0)}}
    health.on_bucket(TrafficBucket(int(clock.now), counts=counts, latencies={"": LogHistogram({1: 10})}).encode())
    clock.now += limits.HEALTH_SAMPLE_SECONDS
    health.tick()
    assert (health.sample.number, health.sample.score) == (1, 100.0)
    found = health.score()
    assert found is not None
    assert "saturation" in found.unknown


async def test_what_goes_wrong_under_a_fault_is_explained_by_it(tmp_path: Path) -> None:
    clock = FakeClock()
    health = NodeHealth("n", tmp_path, clock=clock, analyst=AnalystProcess(tmp_path, "n", clock), reverting=list)

    def span(errors: int) -> None:
        counts = {"type": {"request": (10, errors)}}
        health.on_bucket(TrafficBucket(int(clock.now), counts=counts, latencies={"": LogHistogram({1: 10})}).encode())
        clock.now += limits.HEALTH_SAMPLE_SECONDS
        health.tick()

    def scores() -> list[float | None]:
        found = health.score(), health.score(unexplained=True)
        return [None if one is None else one.score for one in found]

    for status in (RunStatus.ACTIVE, RunStatus.SUCCEEDED):
        health.on_event(Event(1, 0, EventType.RUN_STATUS, 5_000, node="n", run="run", data={"to": status}))
        span(errors=10)  # the fault ends within the second one
    whole, unexplained = scores()
    assert whole is not None
    assert whole < MIN_HEALTHY_SCORE
    assert unexplained is None
    span(errors=10)
    span(errors=10)
    assert scores()[1] == scores()[0], "the service has not recovered"
