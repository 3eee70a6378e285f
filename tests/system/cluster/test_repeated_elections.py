"""Tests that real peers stop electing leaders that keep pausing, and tell the operator."""

import signal
import time

import pytest

from tests.support.processes.cluster_driver import Cluster, wait_until

pytestmark = pytest.mark.timing

PAUSE_SECONDS = 0.8
"""Longer than the default election timeout, and shorter than four times its minimum."""
WARNING = "elections keep recurring"


def depose_the_leader(cluster: Cluster) -> None:
    """Stop the leader until the others have elected another one."""
    leader = cluster.leader()
    leader.signal(signal.SIGSTOP)
    try:
        cluster.leader(among=[peer for peer in cluster.running() if peer is not leader])
    finally:
        leader.signal(signal.SIGCONT)


def test_elections_end_although_each_leader_keeps_pausing(cluster: Cluster) -> None:
    def has_each_peer_doubled_its_timeout_twice() -> bool:
        depose_the_leader(cluster)
        return all(peer.output().count(WARNING) >= 2 for peer in cluster.running())

    cluster.start(3)
    wait_until(has_each_peer_doubled_its_timeout_twice, 60, "the timeouts are four times as long")
    leader = cluster.leader()
    term = leader.status()["term"]
    for _ in range(4):
        leader.signal(signal.SIGSTOP)
        time.sleep(PAUSE_SECONDS)
        leader.signal(signal.SIGCONT)
        time.sleep(PAUSE_SECONDS)
    assert cluster.leader().status()["term"] == term
    assert "elections have been recurring" in leader.cli("status").stdout
