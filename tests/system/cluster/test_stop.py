"""Tests of graceful shutdown: the peer reverts its faults, informs the cluster and leaves no process."""

import signal
import time

import pytest

from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, orchestration, outage, wait_until
from tests.support.secure_cluster import ca_keys


@pytest.mark.parametrize("who", ["leader", "follower"])
def test_sigterm_in_the_middle_of_a_step(cluster: Cluster, shop: Shop, who: str) -> None:
    shop.start(3)
    leader = cluster.leader()
    victim = leader if who == "leader" else next(peer for peer in cluster.running() if peer is not leader)
    other_peer = next(peer for peer in cluster.running() if peer is not victim)
    task = cluster.submit(orchestration("parallel", [outage("one", 8, continueOnFailure=True)]), other_peer)
    wait_until(
        lambda: [sample for sample in shop.samplers[victim.name].samples if sample[2] == 503], 15, "the fault is on"
    )
    assert victim.stop() == 0, victim.output()
    victim.wait_childless()
    # The other peer may lag behind the victim's last write. A strong read needs a leader, which may have just changed.
    view = wait_until(lambda: other_peer.get(f"/api/v1/tasks/{task}?consistency=strong"), 15, "a leader is known")
    runs = {run["node"]: run for run in view["steps"][0]["runs"]}
    assert runs[victim.name]["status"] == "interrupted", "its last words were taken"
    assert runs[victim.name]["effects"][0]["affected"] > 0
    view = cluster.wait_task(task, 30, other_peer)
    assert {run["status"] for run in view["steps"][0]["runs"]} == {"interrupted", "succeeded"}, view
    victim.start()
    cluster.wait_ready()
    shop.wait_clean()


@pytest.mark.parametrize("seconds", [0.6, 0.8, 1.0])
def test_sigterm_while_it_starts_leaves_no_process(cluster: Cluster, seconds: float) -> None:
    peer = cluster.add("node-1")
    time.sleep(seconds)  # The signal must be handled at any moment of the startup.
    peer.signal(signal.SIGTERM)
    assert peer.wait_exit(15) in (0, -signal.SIGTERM), peer.output()
    assert "Traceback" not in peer.output()
    peer.wait_childless()


def test_sigterm_while_it_waits_to_join(cluster: Cluster) -> None:
    cluster.start(3)
    wait_until(lambda: all(map(ca_keys, cluster.running())), 30, "each voter can admit a node")
    cluster.leader().kill()
    cluster.running()[0].kill()
    survivor: PeerProcess = cluster.running()[0]
    joiner = cluster.add("node-4", survivor)
    wait_until(joiner.data.exists, 15, "it has begun")
    wait_until((joiner.data / "identity.msgpack").exists, 15, "it asks")
    joiner.signal(signal.SIGTERM)
    assert joiner.wait_exit() == 0, joiner.output()
    joiner.wait_childless()
