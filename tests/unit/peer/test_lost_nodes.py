"""Who ends the faults of Kubernetes that a lost node has left."""

from __future__ import annotations

import asyncio

import pytest

from raftchaos.kubernetes import NODE_LABEL
from raftchaos.model.state.nodes import Node, NodeStatus
from raftchaos.peer import orphan_cleanup
from tests.support.waiting import until


async def test_a_peer_that_is_cut_off_takes_nobody_for_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    here = Node("here", 1, "", "", "", labels={NODE_LABEL: "worker-1"})
    gone = Node("gone", 1, "", "", "", labels={NODE_LABEL: "worker-2"}, status=NodeStatus.FAILED)
    looks = []
    reverted = []
    leased = False

    def lease() -> bool:
        looks.append(leased)
        return leased

    monkeypatch.setattr(orphan_cleanup, "_POLL_INTERVAL_SECONDS", 0.01)
    monkeypatch.setattr(orphan_cleanup, "_revert", lambda there: reverted.append(there) or {})
    looking = asyncio.create_task(
        orphan_cleanup.revert_for_lost_nodes("here", lambda: {"here": here, "gone": gone}, lease)
    )
    await until(lambda: len(looks) > 2)
    assert not reverted
    leased = True
    await until(lambda: reverted)
    looking.cancel()
    assert reverted[0] == {"here"}
