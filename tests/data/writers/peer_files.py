"""Runs a real peer, and saves what it has stored.

`log` is the data directory of a peer whose Raft log holds all entries, and `snapshot` is the same after a snapshot.
`cluster.backup` is the output of `raftchaos backup`, and `expected.json` holds what the peer's API has reported.
"""

import asyncio
import json
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.data_directory import DataDirectory
from raftchaos.raft.replica import Replica, ReplicaConfig
from tests.support.processes.cluster_driver import Cluster, Shop, wait_until
from tests.support.processes.http_traffic import Upstream

_EXCLUDED_FILES: Final = ("*.sock", "proxy", "main", "audit", "*.pysyncobj", "identity")
"""The folder "identity" holds keys, and a peer creates new ones."""

Scenario = Callable[[Cluster, Shop], dict[str, Any]]
"""A function that uses the peer "node-1" and its proxy "web", and returns the content of `expected.json`."""


def write_peer_files(target: Path, scenario: Scenario, *, omitted_files: tuple[str, ...] = ()) -> None:
    """Run a new peer through a scenario, and save its files in a new folder."""
    target.mkdir()
    with tempfile.TemporaryDirectory() as root:
        cluster = Cluster(Path(root))
        upstream = Upstream()
        shop = Shop(cluster, upstream)
        try:
            shop.start(1)
            peer = cluster["node-1"]
            expected = scenario(cluster, shop)
            shop.close()
            wait_until(lambda: not peer.status()["activeFaults"], 10, "nothing is on")
            peer.delete("/api/v1/proxies/web")  # Its ports would be taken when a test starts a peer on these files.
            expected["index"] = peer.status()["index"]
            backup = peer.cli("backup", str(target / "cluster.backup"))
            assert backup.returncode == 0, backup.stderr
            assert peer.stop() == 0, peer.output()
            peer.wait_childless()
        finally:
            shop.close()
            cluster.end()
            upstream.close()
        shutil.copytree(peer.data, target / "log", ignore=shutil.ignore_patterns(*_EXCLUDED_FILES, *omitted_files))
    (target / "expected.json").write_text(json.dumps(expected, indent=2, sort_keys=True) + "\n")
    shutil.copytree(target / "log", target / "snapshot")
    asyncio.run(take_snapshot(target / "snapshot"))


async def take_snapshot(data: Path) -> None:
    """Take a snapshot, as a peer does when its log has grown."""
    directory = DataDirectory(data)
    identity = directory.identity
    assert identity is not None
    machine = ReplicatedState()
    address = "127.0.0.1:0"
    config = ReplicaConfig(
        name=identity.name,
        cluster_id=identity.cluster,
        directory_id=identity.directory_id,
        incarnation=identity.incarnation,
        data_dir=data,
        listen=address,
        advertise=address,
        entries_before_snapshot=4,
    )
    replica = Replica.open(config, machine, clock=SystemClock())
    await replica.start()
    async with asyncio.timeout(60):
        await replica.waiters.until(
            lambda: replica.status().leader_ready and replica.node.state.journal.first_index > 1
        )
    await replica.close()
    directory.close()
    (data / "raft" / "snapshot.pysyncobj").unlink()
