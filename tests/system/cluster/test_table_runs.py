"""Tests of `raftchaos run` with a table, and of `raftchaos suite`, on real peers."""

import contextlib
import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from raftchaos.experiments.validation.cell import ACCEPTED_ANNOTATION
from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, injection_counts, wait_until
from tests.support.processes.table_files import cell_document, write

pytestmark = pytest.mark.timeout(300)

# A background job of a shell ignores Ctrl-C, and its children would inherit that.
RAFTCHAOS: Final = ["env", "--default-signal=INT", sys.executable, "-P", "-m", "raftchaos.cli.main"]
SHORT: Final = 2
ENDLESS: Final = 300


@contextlib.contextmanager
def started(peer: PeerProcess, *words: str | Path) -> Iterator[subprocess.Popen[str]]:
    command = [*RAFTCHAOS, *map(str, words), "--peer", f"127.0.0.1:{peer.api}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def finish(process: subprocess.Popen[str], exit_code: int) -> tuple[str, str]:
    """Wait for a command, check its exit code, and return its standard output and error."""
    output, errors = process.communicate(timeout=150)
    print(errors, output)
    assert process.returncode == exit_code
    return output, errors


def run(peer: PeerProcess, *words: str | Path, exit_code: int = 0) -> Any:
    """Run a command to its end, and return its JSON."""
    with started(peer, *words, "-o", "json") as process:
        return json.loads(finish(process, exit_code)[0])


def wait_for_fault(peer: PeerProcess, experiment: str) -> str:
    """Return the ID of an experiment's task, once its fault is active."""

    def task_with_fault() -> str | None:
        running = [cell for cell in peer.get("/api/v1/matrix")["running"] if cell["position"]["service"] == experiment]
        return running[0]["task"] if running and peer.injected_faults() else None

    return str(wait_until(task_with_fault, 90, f"the fault of {experiment} is active"))


def active_faults(peer: PeerProcess) -> list[Any]:
    return list(peer.get("/api/v1/faults/active")["faults"])


def verdicts(result: dict[str, Any]) -> list[str | None]:
    return [cell["verdict"] for cell in result["matrix"]]


def test_an_interrupted_table_is_reverted_reported_and_resumed(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    shop.start(1)
    peer = cluster["node-1"]
    folder = tmp_path / "chaos"
    report_file = tmp_path / "report.json"
    for service, seconds in (("a", SHORT), ("b", ENDLESS), ("c", SHORT)):
        write(folder, cell_document(shop, service, seconds=seconds))

    with started(peer, "run", folder, "--report", report_file) as process:
        wait_for_fault(peer, "b")
        process.send_signal(signal.SIGINT)
        table, notes = finish(process, 130)
    assert not active_faults(peer)
    assert "2 of 3: b (about " in notes
    assert "its faults are reverted" in notes
    assert "repeat the command with --resume" in notes
    assert "not run" in table
    partial = json.loads(report_file.read_text())
    assert verdicts(partial) == ["passed", "inconclusive", None]
    assert [report["task"]["status"] for report in partial["reports"]] == ["completed", "cancelled"]

    write(folder, cell_document(shop, "b", seconds=SHORT))
    resumed = run(peer, "run", folder, "--resume", "--report", report_file)
    assert verdicts(resumed) == ["passed"] * 3
    assert [task["name"] for task in resumed["tasks"]] == ["a", "b", "c"]
    assert resumed["tasks"][0]["id"] == partial["matrix"][0]["task"]
    assert len(json.loads(report_file.read_text())["reports"]) == 3


def test_a_timeout_ends_the_run_and_a_single_cell_waits_its_turn(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    shop.start(1)
    peer = cluster["node-1"]
    folder = tmp_path / "chaos"
    write(folder, cell_document(shop, "a", seconds=ENDLESS))
    write(folder, cell_document(shop, "b", seconds=SHORT))

    cancelled = run(peer, "run", folder, "--timeout", "3", exit_code=4)["details"]["task"]
    assert peer.get(f"/api/v1/tasks/{cancelled}")["status"] == "cancelled"
    assert not active_faults(peer)

    kept = run(peer, "run", folder, "--timeout", "1", "--keep-running", exit_code=4)["details"]["task"]
    assert wait_for_fault(peer, "a") == kept
    with started(peer, "run", folder / "b.json", "--wait") as process:
        assert process.stderr is not None
        assert any(f"Waiting for the task {kept}" in line for line in process.stderr)
        run(peer, "task", "cancel", kept)
        finish(process, 0)
    assert len(peer.get("/api/v1/tasks")["tasks"]) == 3

    accepted = cell_document(shop, "b", fails=True)
    accepted["metadata"]["annotations"][ACCEPTED_ANNOTATION] = "known"
    write(folder, accepted)
    with started(peer, "run", folder / "b.json", "--wait") as process:
        _, notes = finish(process, 0)
    assert "b has changed" in notes
    assert "is accepted: known" in notes


def test_a_saved_suite_runs_without_a_command(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    shop.start(1)
    peer = cluster["node-1"]
    folder = tmp_path / "chaos"
    write(folder, cell_document(shop, "a", seconds=SHORT))
    write(folder, cell_document(shop, "b", seconds=ENDLESS))
    write(folder, {"apiVersion": "raftchaos.io/v1", "kind": "ChaosSuite", "metadata": {"name": "weekly"}, "spec": {}})
    run(peer, "suite", "save", folder)
    run_id = run(peer, "suite", "start", "weekly")["suiteRun"]["id"]
    assert run(peer, "suite", "watch", run_id, "--timeout", "1", exit_code=4)["details"] == {"suiteRun": run_id}
    wait_for_fault(peer, "b")
    assert run(peer, "suite", "cancel", "weekly")["reverts"]["reverted"]
    assert not active_faults(peer)
    assert verdicts(run(peer, "suite", "watch", "weekly", exit_code=4)) == ["passed", "inconclusive"]

    write(folder, cell_document(shop, "b", fails=True))
    detached = run(peer, "run", folder, "--detach", "--resume")["suiteRun"]
    assert (detached["suite"], detached["isAttended"]) == ("weekly", False)
    assert verdicts(run(peer, "suite", "watch", detached["id"], exit_code=1)) == ["passed", "failed"]
    shown = run(peer, "suite", "show", "weekly", "--report", tmp_path / "junit.xml")
    assert (shown["suite"]["name"], shown["suiteRun"]["id"]) == ("weekly", detached["id"])
    assert "<failure" in (tmp_path / "junit.xml").read_text()


def test_a_run_survives_the_loss_of_the_leader_that_it_calls(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    shop.start(3)
    cluster.wait_ready()
    leader = cluster.leader()
    target = next(peer for peer in cluster.running() if peer is not leader)
    folder = tmp_path / "chaos"
    for service in "ab":
        write(folder, cell_document(shop, service, node=target.name, probed_node=target.name))
    with started(leader, "run", folder, "-o", "json") as process:
        wait_for_fault(target, "a")
        leader.kill()
        assert verdicts(json.loads(finish(process, 0)[0])) == ["passed", "passed"]
    assert set(injection_counts(cluster).values()) == {1}


def test_resuming_a_complete_run_tests_everything_again(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    shop.start(1)
    peer = cluster["node-1"]
    folder = tmp_path / "chaos"
    write(folder, cell_document(shop, "a", seconds=SHORT))
    write(folder, {"apiVersion": "raftchaos.io/v1", "kind": "ChaosSuite", "metadata": {"name": "weekly"}, "spec": {}})
    run(peer, "suite", "save", folder)
    first = run(peer, "suite", "start", "weekly", "--watch")
    with started(peer, "run", folder, "--resume", "-o", "json") as process:
        output, errors = finish(process, 0)
    second = json.loads(output)
    assert "so everything is tested" in errors
    assert (verdicts(first), verdicts(second), second["suiteRun"]["resumedRun"]) == (["passed"], ["passed"], None)
    assert second["matrix"][0]["task"] != first["matrix"][0]["task"]
    with started(peer, "suite", "list") as process:
        assert "1 of 1 (100" in finish(process, 0)[0]
