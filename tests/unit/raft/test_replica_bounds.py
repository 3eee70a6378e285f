"""Tests that the files of a replica stay bounded, however long it runs."""

import contextlib
import re
from pathlib import Path

from tests.support.consensus.replica_cluster import RealCluster, write
from tests.support.waiting import until

BYTES_BEFORE_SNAPSHOT = 128 * 1024
COMMAND_BYTES = 2_000


async def test_the_raft_log_is_compacted_while_it_is_written(tmp_path: Path) -> None:
    cluster = RealCluster(tmp_path, bytes_before_snapshot=BYTES_BEFORE_SNAPSHOT)
    replica = await cluster.found("a")
    folder = tmp_path / "a" / "raft"
    written = 0

    def size() -> int:
        with contextlib.suppress(FileNotFoundError):  # Compaction may be replacing the log.
            return sum(file.stat().st_size for file in folder.glob("log*"))
        return 3 * BYTES_BEFORE_SNAPSHOT

    for batch in range(20):
        await write(cluster, 50, prefix=f"w{batch}", size=COMMAND_BYTES)
        written += 50 * COMMAND_BYTES
        # Entries are appended while a snapshot is written, so on a slow disk the log is briefly longer.
        await until(lambda: size() < 3 * BYTES_BEFORE_SNAPSHOT)
        assert {re.split("[.-]", file.name)[0] for file in folder.iterdir()} <= {"log", "vote", "snapshot", "synced"}
    assert written > 10 * BYTES_BEFORE_SNAPSHOT
    assert replica.node.state.journal.snapshot_index > 800
    await cluster.close()
    await cluster.restart("a")
    await cluster.settled()
    assert len(cluster.machines["a"].commands) == 1000
    await cluster.close()
