"""Tests that real peers stop electing leaders that keep pausing, and tell the operator."""

from __future__ import annotations

import signal
import time

import pytest

from tests.support.processes.cluster_driver import Cluster

pytestmark = pytest.mark.timing

PAUSE_SECONDS = 0.8
"""Longer than the default election timeout, and shorter than four times its minimum."""


def pause_the_leader(cluster: Cluster, times: int) -> int:
    """Stop whoever leads for a moment, several times, and return the term afterwards."""
    for _ in range(times):
        leader = cluster.leader()
        leader.signal(signal.SIGSTOP)
        time.sleep(PAUSE_SECONDS)
        leader.signal(signal.SIGCONT)
        time.sleep(PAUSE_SECONDS)
    return int(cluster.leader().status()["term"])


def test_elections_end_although_each_leader_keeps_pausing(cluster: Cluster) -> None:
    cluster.start(3)
    term = pause_the_leader(cluster, times=8)
    assert pause_the_leader(cluster, times=4) == term
    for peer in cluster.running():
        assert "elections keep recurring" in peer.output()
    assert "elections have been recurring" in cluster.leader().cli("status").stdout
