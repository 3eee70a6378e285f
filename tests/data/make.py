#!/usr/bin/env python3
"""Write this release's data directories, which later releases must be able to open.

`python tests/data/make.py` writes tests/data/VERSION. It replaces that folder only as long as the changelog marks the
version as unreleased.

`log` is the data directory of a peer whose Raft log holds all entries, and `snapshot` is the same after a snapshot.
`cluster.backup` is the output of `raftchaos backup`, and `expected.json` holds the tasks as the peer reported them.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[2]))

from raftchaos._version import VERSION
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.data_directory import DataDirectory
from raftchaos.raft.replica import Replica, ReplicaConfig
from tests.support.processes.cluster_driver import Cluster, Shop, orchestration, outage, wait_until
from tests.support.processes.http_traffic import Upstream

TASK_FIELDS = ("id", "name", "status", "verdict", "reason")
EXCLUDED_FILES = (
    "*.sock",
    "proxy",
    "main",
    "audit",
    "*.pysyncobj",
    "identity",
)  # "identity" holds keys, and a peer creates new ones.


def create_tasks(cluster: Cluster, shop: Shop) -> None:
    """Create a completed, a cancelled, a halted and a paused task, and one without targets."""
    peer = cluster["node-1"]
    targets = {"names": ["node-1"]}
    cluster.wait_task(cluster.submit(orchestration("parallel", [outage("one", 1)], targets), id="done"), 30)
    long_experiment = orchestration("sequential", [outage("long", 300)], targets)
    cluster.submit(long_experiment, id="cancelled")
    wait_until(lambda: peer.get("/api/v1/tasks/cancelled")["status"] == "running", 10, "it runs")
    peer.post("/api/v1/tasks/cancelled/cancel", {"reason": "enough"})
    cluster.wait_task("cancelled", 30)
    cluster.submit(long_experiment, id="halted")
    peer.post("/api/v1/tasks/halted/pause")
    peer.post("/api/v1/halt", {"reason": "smoke", "id": "smoke"})
    cluster.wait_task("halted", 30)
    peer.post("/api/v1/resume", {})
    without_targets = orchestration(
        "leaderAssigned", [outage("one", 1)], {"selector": {"no": "node"}, "onNoTargets": "skip"}
    )
    cluster.wait_task(cluster.submit(without_targets, id="nobody"), 30)
    cluster.submit(orchestration("peerToPeer", [outage("one", 5)], safety={"deadlineSeconds": 60}), id="paused")
    peer.post("/api/v1/tasks/paused/pause")
    shop.close()
    wait_until(lambda: not peer.status()["activeFaults"], 10, "nothing is on")
    peer.delete("/api/v1/proxies/web")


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


def make(root: Path, target: Path) -> None:
    """Run a peer and save its files in `target`."""
    cluster = Cluster(root)
    upstream = Upstream()
    shop = Shop(cluster, upstream)
    try:
        shop.start(1)
        create_tasks(cluster, shop)
        peer = cluster["node-1"]
        views: list[dict[str, Any]] = peer.get("/api/v1/tasks")["tasks"]
        expected = {
            "index": peer.status()["index"],
            "tasks": [{key: view[key] for key in TASK_FIELDS} for view in views],
        }
        arguments = ("-m", "raftchaos.cli.main", "backup", str(target / "cluster.backup"))
        subprocess.run([sys.executable, *arguments, "--peer", f"127.0.0.1:{peer.api}"], check=True)
        assert peer.stop() == 0, peer.output()
    finally:
        cluster.end()
        upstream.close()
    (target / "expected.json").write_text(json.dumps(expected, indent=2, sort_keys=True) + "\n")
    shutil.copytree(peer.data, target / "log", ignore=shutil.ignore_patterns(*EXCLUDED_FILES))
    shutil.copytree(target / "log", target / "snapshot")
    asyncio.run(take_snapshot(target / "snapshot"))


def main() -> None:
    """Write the data of this release. The data of a published release must never change."""
    target = Path(__file__).parent / VERSION
    changelog = (Path(__file__).parents[2] / "CHANGELOG.md").read_text()
    if target.exists() and f"## {VERSION} (unreleased)" not in changelog:
        sys.exit(
            f"{VERSION} has been released, so its data must stay. Add a migration to "
            "raftchaos/common/records/migrations.py."
        )
    with tempfile.TemporaryDirectory() as root:
        new_data = Path(root) / VERSION
        new_data.mkdir()
        make(Path(root), new_data)
        if target.exists():
            shutil.rmtree(target)
        shutil.move(new_data, target)


if __name__ == "__main__":
    main()
