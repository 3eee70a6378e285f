"""The scenario that the data of every release has: tasks that have ended in different ways, and an unfinished one."""

from typing import Any, Final

from tests.support.processes.cluster_driver import Cluster, Shop, orchestration, outage, wait_until

_TASK_FIELDS: Final = ("id", "name", "status", "verdict", "reason")


def create_tasks(cluster: Cluster, shop: Shop) -> dict[str, Any]:
    """Create a completed, a cancelled, a halted and a paused task, and one without targets. Return their views."""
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
    views = peer.get("/api/v1/tasks")["tasks"]
    return {"tasks": [{key: view[key] for key in _TASK_FIELDS} for view in views]}
