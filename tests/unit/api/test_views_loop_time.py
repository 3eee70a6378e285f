"""Tests that the API builds its views of large tasks outside the event loop, which also sends Raft's heartbeats."""

from functools import partial

import aiohttp
import pytest

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.metrics.exposition import MetricsExporter
from tests.support.api.plain_http import API
from tests.support.callback_time import measure_cpu_time
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.fakes.fake_metrics_source import FakeMetricsSource, FixedClock
from tests.support.fakes.fake_peer import ServedPeers


def state_with(finished_tasks: int, steps: int) -> ClusterState:
    """Return a state with some finished tasks, and the task "t", which is in the last of its steps."""
    driver = StateMachineDriver(check_all=False)
    for number in range(finished_tasks):
        driver.accept(f"old-{number}", orchestration("parallel", step("one", 0.5)))
        driver.finish(f"old-{number}")
    driver.accept("t", orchestration("parallel", *(step(f"step-{number}", 0.5) for number in range(steps))))
    driver.pass_time(0.5 * (steps - 1))
    state: ClusterState = driver.state
    return state


@pytest.fixture(scope="module")
def small_and_large() -> tuple[ClusterState, ClusterState]:
    return state_with(1, 1), state_with(100, 80)


@pytest.mark.parametrize("path", [f"{API}/tasks/t", f"{API}/tasks?limit=200", "/metrics"])
async def test_the_extra_work_for_a_large_state_is_not_done_on_the_loop(
    served: ServedPeers,
    http: aiohttp.ClientSession,
    small_and_large: tuple[ClusterState, ClusterState],
    monkeypatch: pytest.MonkeyPatch,
    path: str,
) -> None:
    source = FakeMetricsSource()
    exporter = MetricsExporter(source, FixedClock(), PeerCounters())
    monkeypatch.setattr(served.peers[0], "capture", exporter.capture)

    async def fetch(state: ClusterState) -> None:
        served.peers[0].machine.state = state
        source.machine.state = state
        async with http.get(path) as response:
            assert response.status == 200
            await response.read()

    small, large = [await measure_cpu_time(partial(fetch, state)) for state in small_and_large]
    # What remains on the loop is the JSON encoder, which a thread would not help, and this test's client.
    assert large.longest_callback - small.longest_callback < (large.total - small.total) / 2
