"""What a replica writes stays bounded, however long it lives."""

from __future__ import annotations

import contextlib
import re
from pathlib import Path

from tests.support.consensus.replica_cluster import RealCluster, write
from tests.support.waiting import until

KEPT = 128 * 1024  # bytes of entries after which a snapshot is due
SIZE = 2_000


async def test_the_raft_log_is_compacted_while_it_is_written(tmp_path: Path) -> None:
    cluster = RealCluster(tmp_path, bytes_before_snapshot=KEPT)
    replica = await cluster.found("a")
    folder = tmp_path / "a" / "raft"
    written = 0

    def size() -> int:
        with contextlib.suppress(FileNotFoundError):  # the new log takes the place of the old one
            return sum(file.stat().st_size for file in folder.glob("log*"))
        return 3 * KEPT

    for batch in range(20):
        await write(cluster, 50, prefix=f"w{batch}", size=SIZE)
        written += 50 * SIZE
        # A snapshot is written aside while more is added: on a slow disk the log is longer for a moment.
        await until(lambda: size() < 3 * KEPT)
        assert {re.split("[.-]", file.name)[0] for file in folder.iterdir()} <= {"log", "vote", "snapshot", "synced"}
    assert written > 10 * KEPT
    assert replica.node.state.journal.snapshot_index > 800
    await cluster.close()
    await cluster.restart("a")
    await cluster.settled()
    assert len(cluster.machines["a"].commands) == 1000
    await cluster.close()
