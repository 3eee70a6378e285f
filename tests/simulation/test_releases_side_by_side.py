"""Test a cluster with two releases: a command waits until every peer runs a release that knows it."""

from collections.abc import Awaitable, Iterator
from typing import Any

import pytest

from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.errors import RaftchaosError, Refused
from tests.simulation.cluster import Cluster
from tests.simulation.peer import PeerProcess
from tests.simulation.script_actions import Actions, parse
from tests.simulation.world import World

OLD = "0.9.9"
NEW = "0.10.0"
LEADER = "n1"
OLDER = "n3"


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A cluster that n1 leads, and in which n3 runs the older release."""
    cluster = Cluster(World(request.node.name), 3)
    cluster.restart_after = (0.2, 0.5)
    for name, machine in cluster.machines.items():
        machine.version = OLD if name == OLDER else NEW
    with cluster:
        actions = Actions(cluster)
        until(cluster, actions.ready)
        actions.hand_over(LEADER)
        until(cluster, lambda: actions.leads(LEADER))
        yield cluster


def until(cluster: Cluster, condition: Any) -> None:
    """Run until the condition holds. Fail after a simulated minute or on a violation."""
    assert cluster.world.run(cluster.world.now + 60, lambda: bool(condition())), cluster.world.trace[-30:]


def peer_on(cluster: Cluster, name: str = LEADER) -> PeerProcess:
    """Return the main process of a machine."""
    process = cluster.machines[name].main
    assert process is not None
    return process


def call_leader(cluster: Cluster, work: Awaitable[Any]) -> Any:
    """Run a request on n1 and return its result or its error."""

    async def call() -> Any:
        try:
            return await work
        except RaftchaosError as error:
            return error

    task = peer_on(cluster).run(call())
    until(cluster, task.done)
    return task.result()


def start_as(cluster: Cluster, release: str) -> None:
    """Restart the older peer with this release."""
    machine = cluster.machines[OLDER]
    machine.version = release
    machine.kill_main()


def upgrade(cluster: Cluster) -> None:
    """Upgrade the older peer and wait until the registry shows it."""
    start_as(cluster, NEW)
    until(cluster, lambda: peer_on(cluster).state.state.nodes[OLDER].version == NEW)


def drain(cluster: Cluster) -> Any:
    """Request a drain of n2."""
    return call_leader(cluster, peer_on(cluster).services.execute(c.DrainNode("n2", True)))


def test_a_new_user_command_is_refused_until_all_peers_are_upgraded(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(c.DrainNode, "min_release", NEW)
    refused = drain(cluster)
    assert isinstance(refused, Refused)
    assert f"drainNode needs release {NEW}" in refused.message
    assert refused.message.endswith(f": {OLDER}")
    upgrade(cluster)
    assert drain(cluster).result["ok"]
    until(cluster, lambda: all(peer.state.state.nodes["n2"].drained for peer in cluster.peers()))


def test_a_new_leader_command_waits_until_all_peers_are_upgraded(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(c.PlanRuns, "min_release", NEW)
    orchestration = parse("t1", ["parallel", "burn:0.5"])
    assert call_leader(cluster, peer_on(cluster).services.submit("t1", orchestration)).result["ok"]
    cluster.world.run(cluster.world.now + 3)
    assert not peer_on(cluster).state.state.runs_of("t1")
    upgrade(cluster)
    until(cluster, lambda: all("t1" in peer.state.state.finished_tasks for peer in cluster.peers()))
    assert decode_summary(peer_on(cluster).state.state.finished_tasks["t1"]).verdict == "observed"
    assert not cluster.world.violations


def test_a_downgraded_peer_stops_before_its_state_diverges(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(c.DrainNode, "min_release", NEW)
    upgrade(cluster)
    drain(cluster)
    until(cluster, lambda: all(peer.state.state.nodes["n2"].drained for peer in cluster.peers()))
    start_as(cluster, OLD)
    assert not cluster.world.run(cluster.world.now + 60)
    (violation,) = cluster.world.violations
    assert f"{OLDER}: AssertionError: it ends without a reason" in violation
    assert "is unknown to this release: drainNode" in violation
