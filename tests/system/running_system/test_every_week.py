"""Tests that real peers keep the results of a table: through a stop, a change, a new leader and a schedule."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

import pytest

from raftchaos.experiments.validation.cell import ACCEPTED_ANNOTATION
from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, wait_until
from tests.support.processes.table_files import cell_document, write

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]

METRIC: Final = "raftchaos_cell_failing_since_timestamp_seconds{"


def start_run(peer: PeerProcess, *words: str) -> subprocess.Popen[str]:
    command = [
        sys.executable,
        "-m",
        "raftchaos.cli.main",
        "run",
        *words,
        "--peer",
        f"127.0.0.1:{peer.api}",
        "-o",
        "json",
    ]
    return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)


def run(peer: PeerProcess, *words: str, exit_code: int) -> dict[str, dict[str, Any]]:
    """Run a table to its end, and return its cells by experiment."""
    with start_run(peer, *words) as process:
        output, _ = process.communicate(timeout=300)
    assert process.returncode == exit_code, output
    return {cell["experiment"]: cell for cell in json.loads(output)["matrix"]}


def stored_cells(peer: PeerProcess) -> dict[str, dict[str, Any]]:
    """Return the cluster's cells by experiment, once each has the result of its latest task."""

    def judged_cells() -> dict[str, dict[str, Any]] | None:
        cells = {cell["experiment"]: cell for cell in peer.get("/api/v1/matrix?consistency=strong")["cells"]}
        are_judged = all(cell["latest"] and cell["latest"]["task"] == cell["task"] for cell in cells.values())
        return cells if are_judged else None

    return wait_until(judged_cells, 30, "every cell has its result")


def test_a_table_is_resumed_compared_and_accepted(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    shop.start(3)
    cluster.wait_ready()
    peer = cluster["node-2"]
    folder = tmp_path / "chaos"
    write(folder, cell_document(shop, "a"))
    write(folder, cell_document(shop, "b"))
    write(folder, cell_document(shop, "c"))

    with start_run(peer, str(folder)) as process:
        try:
            (running,) = wait_until(
                lambda: [cell for cell in peer.get("/api/v1/matrix")["running"] if cell["position"]["service"] == "b"],
                120,
                "the second experiment runs",
            )
        finally:
            process.kill()
    (first_run,) = peer.get("/api/v1/suite-runs")["runs"]
    peer.post(f"/api/v1/suite-runs/{first_run['id']}/cancel", {"keepTask": True})
    cells = run(peer, str(folder), "--resume", exit_code=0)
    assert cells["b"]["task"] == running["task"]
    assert len(peer.get("/api/v1/tasks")["tasks"]) == 3
    assert cells["b"]["earlier"] is None
    assert stored_cells(peer)["b"]["latest"]["outcome"] == cells["b"]["outcome"]

    failing = cell_document(shop, "b", fails=True)
    write(folder, failing)
    write(folder, cell_document(shop, "a-gone", node="gone"))
    resumed = run(peer, str(folder), "--resume", exit_code=1)
    assert resumed["a"]["task"] != cells["a"]["task"], "a complete run is not resumed"
    assert resumed["a-gone"]["error"]
    assert (resumed["b"]["verdict"], resumed["b"]["earlier"]["verdict"]) == ("failed", "passed")
    failing_since_ms = stored_cells(peer)["b"]["failingSinceMs"]
    assert failing_since_ms == resumed["b"]["endedMs"]
    leader = cluster.leader()
    wait_until(lambda: METRIC in leader.get("/metrics"), 10, "the leader exports the cell")
    assert [each for each in cluster.running() if METRIC in each.get("/metrics")] == [leader]

    scheduled = {**failing, "spec": {**failing["spec"], "schedule": "0 2 1 1 *"}}
    write(tmp_path / "scheduled", scheduled)
    assert peer.cli("run", str(tmp_path / "scheduled")).returncode == 0
    task = peer.post("/api/v1/schedules/b/trigger", {"id": "scheduled"})["id"]
    assert peer.cli("task", "cancel", task).returncode == 0
    cluster.wait_task(task, 60)
    cell = stored_cells(peer)["b"]
    assert (cell["task"], cell["latest"]["verdict"], cell["failingSinceMs"]) == (task, "inconclusive", failing_since_ms)

    (folder / "a-gone.json").unlink()
    failing["metadata"]["annotations"][ACCEPTED_ANNOTATION] = "known"
    write(folder, failing)
    assert run(peer, str(folder), "--resume", exit_code=0)["b"]["verdict"] == "failed"
    before = stored_cells(peer)
    assert METRIC not in leader.get("/metrics")

    leader.kill()
    assert stored_cells(cluster.leader()) == before
