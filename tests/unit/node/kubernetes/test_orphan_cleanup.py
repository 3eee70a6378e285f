"""Tests of the cleanup of Kubernetes faults that a lost node has left behind."""

import asyncio

import pytest

from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.common.errors import NoQuorum
from raftchaos.common.node_selection import NODE_LABEL
from raftchaos.node.kubernetes import orphan_cleanup
from tests.support.waiting import until


async def test_a_peer_without_a_quorum_reverts_nothing_for_other_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    own_node = Node("here", 1, "dir-here", "", "", labels={NODE_LABEL: "worker-1"})
    lost_node = Node("gone", 1, "dir-gone", "", "", labels={NODE_LABEL: "worker-2"}, status=NodeStatus.FAILED)
    reads = []
    reverted = []
    has_quorum = False

    async def read_barrier(*, timeout: float) -> None:
        reads.append(timeout)
        if not has_quorum:
            raise NoQuorum("no majority answers")

    monkeypatch.setattr(orphan_cleanup, "_POLL_INTERVAL_SECONDS", 0.01)
    monkeypatch.setattr(orphan_cleanup, "_revert", lambda directories: reverted.append(directories) or {})
    cleanup = asyncio.create_task(
        orphan_cleanup.revert_for_lost_nodes("here", lambda: {"here": own_node, "gone": lost_node}, read_barrier)
    )
    await until(lambda: len(reads) > 2)
    assert not reverted
    has_quorum = True
    await until(lambda: reverted)
    cleanup.cancel()
    assert reverted[0] == {"dir-here"}
