"""Tests that the faults of a frozen, cut-off or killed peer revert by themselves, measured at the proxy."""

import contextlib
import signal
import time

import psutil
import pytest

from raftchaos.common import limits
from tests.support.processes.cluster_driver import (
    Cluster,
    PeerProcess,
    Shop,
    command_line_of,
    orchestration,
    outage,
    wait_until,
)

MAX_REVERT_SECONDS = limits.LEASE_SECONDS + limits.REVERT_BUDGET
"""The time within which a fault is reverted (guarantee G1). A proxy fault ends with the lease itself."""


def fault_on(shop: Shop, name: str) -> bool:
    return bool(shop.samplers[name].samples) and shop.samplers[name].samples[-1][2] == 503


def assert_frozen_peer_reverts(cluster: Cluster, shop: Shop, victim: PeerProcess) -> None:
    others = [peer for peer in cluster.running() if peer is not victim]
    task = cluster.submit(orchestration("parallel", [outage("one", 25, continueOnFailure=True)]), others[0])
    for name in shop.ports:
        wait_until(lambda name=name: fault_on(shop, name), 15, f"the fault is on at {name}")
    victim.signal(signal.SIGSTOP)
    start = time.monotonic()
    try:
        wait_until(lambda: not fault_on(shop, victim.name), MAX_REVERT_SECONDS * 3, "the frozen peer's fault is off")
        assert time.monotonic() - start < MAX_REVERT_SECONDS + 1
        assert all(fault_on(shop, peer.name) for peer in others), "the others go on"
        nodes = lambda: {node["name"]: node["status"] for node in others[0].get("/api/v1/nodes")["nodes"]}  # noqa: E731
        wait_until(lambda: nodes()[victim.name] == "failed", 20, "the frozen peer is failed")
    finally:
        victim.signal(signal.SIGCONT)
    # After the peer resumes, its run does not continue.
    view = cluster.wait_task(task, 60, others[0])
    runs = {run["node"]: run["status"] for run in view["steps"][0]["runs"]}
    assert runs[victim.name] == "interrupted", view
    assert all(runs[peer.name] == "succeeded" for peer in others), view
    assert len(shop.gaps(victim.name)) == 1, "it was injected once"
    shop.wait_clean()


@pytest.mark.timing
def test_a_frozen_leader_reverts_its_fault_and_is_replaced(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    assert_frozen_peer_reverts(cluster, shop, cluster.leader())


@pytest.mark.timing
def test_a_frozen_follower_reverts_its_fault(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    leader = cluster.leader()
    assert_frozen_peer_reverts(cluster, shop, next(peer for peer in cluster.running() if peer is not leader))


@pytest.mark.timing
@pytest.mark.gate
def test_the_fault_of_a_killed_main_process_is_reverted(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    leader = cluster.leader()
    victim = next(peer for peer in cluster.running() if peer is not leader)
    cluster.submit(orchestration("parallel", [outage("one", 25, continueOnFailure=True)]), leader)
    wait_until(lambda: fault_on(shop, victim.name), 15, "the fault is on")
    victim.kill()
    wait_until(
        lambda: shop.clean(victim.name), MAX_REVERT_SECONDS * 3, "the dead peer's proxy relays again, without its fault"
    )


def test_killing_every_process_of_a_peer_leaves_nothing_after_its_restart(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    leader = cluster.leader()
    victim = next(peer for peer in cluster.running() if peer is not leader)
    task = cluster.submit(orchestration("parallel", [outage("one", 12, continueOnFailure=True)]), leader)
    wait_until(lambda: fault_on(shop, victim.name), 15, "the fault is on")
    children = victim.children()
    assert children
    victim.kill()
    for child in children:
        with contextlib.suppress(psutil.NoSuchProcess):  # Some helpers exit by themselves when the main process dies.
            child.kill()
    victim.start()
    cluster.wait_ready()
    assert shop.clean(victim.name)
    view = cluster.wait_task(task, 40, leader)
    runs = {run["node"]: run["status"] for run in view["steps"][0]["runs"]}
    assert runs[victim.name] == "interrupted", view
    assert len(shop.gaps(victim.name)) <= 2


def test_a_killed_proxy_process_keeps_its_port_and_its_fault(cluster: Cluster, shop: Shop) -> None:
    shop.start(1)
    task = cluster.submit(orchestration("parallel", [outage("one", 12)]))
    wait_until(lambda: fault_on(shop, "node-1"), 15, "the fault is on")
    proxy = next(
        child for child in cluster["node-1"].children() if "raftchaos.proxy" in " ".join(command_line_of(child))
    )
    proxy.kill()
    wait_until(lambda: fault_on(shop, "node-1"), 10, "a new proxy process serves the fault on the same port")
    view = cluster.wait_task(task, 30)
    assert view["verdict"] == "observed", view
    shop.wait_clean()


def test_a_killed_reaper_is_replaced(cluster: Cluster, shop: Shop) -> None:
    shop.start(1)
    peer = cluster["node-1"]
    reapers = lambda: [child for child in peer.children() if "raftchaos.faults.reaper.main" in command_line_of(child)]  # noqa: E731
    old = wait_until(reapers, 10, "a reaper runs")[0]
    old.kill()
    wait_until(lambda: [child for child in reapers() if child.pid != old.pid], 10, "another reaper runs")
    # The node is degraded, and refuses experiments, until the new reaper answers and the leader has heard of it.
    task = wait_until(lambda: cluster.submit(orchestration("parallel", [outage("one", 1)])), 30, "it is accepted")
    view = cluster.wait_task(task, 30)
    assert view["verdict"] == "observed", view
