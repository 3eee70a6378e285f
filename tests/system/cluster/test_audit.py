"""Tests that the audit trail is the same on all real peers, also after a kill and after a snapshot."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from tests.data.writers.peer_files import take_snapshot
from tests.support.processes.cluster_driver import ApiError, Cluster, PeerProcess, wait_until


def trail(peer: PeerProcess) -> list[dict[str, Any]]:
    lines: list[dict[str, Any]] = peer.get("/api/v1/audit?limit=200")["lines"]
    return lines


def test_the_trail_is_the_same_on_all_peers(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    try:
        cluster.start(1)
        first = cluster["node-1"]
        first.post("/api/v1/nodes/node-1/drain")
        with pytest.raises(ApiError):
            first.post("/api/v1/nodes/nobody/drain")
        original_trail = trail(first)
        assert [line["outcome"]["code"] for line in original_trail] == ["ok", "not-found"]
        assert original_trail[0]["fields"] == {"name": "node-1", "drained": True}
        assert (
            original_trail[0]["by"]["authMethod"],
            original_trail[0]["by"]["role"],
            bool(original_trail[0]["by"]["name"]),
        ) == (
            "socket",
            "admin",
            True,
        )
        first.kill()
        first.start()
        cluster.wait_ready()
        assert trail(first) == original_trail
        first.stop()
        asyncio.run(take_snapshot(first.data))  # The peer does the same when its log has grown.
        first.start()
        cluster.wait_ready()
        newcomer = cluster.add("node-2", first)
        cluster.wait_ready()
        first.post("/api/v1/nodes/node-1/uncordon")
        uncordon_line = trail(first)[-1]
        assert uncordon_line["fields"] == {"name": "node-1", "drained": False}
        # Each peer answers from its own trail, and a follower applies an entry later than the leader.
        wait_until(lambda: trail(newcomer)[-1] == uncordon_line, 20, "the newcomer's trail has the same last line")
        assert trail(newcomer)[0]["gap"]["to"] >= original_trail[-1]["index"]
    finally:
        cluster.end()
