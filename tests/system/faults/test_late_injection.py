"""Tests that a real peer tries a fault once more if its first injection takes too long."""

from pathlib import Path
from typing import Any

import pytest

from raftchaos.cluster.state.run_reasons import FIRST_ATTEMPT_LATE
from raftchaos.testing.chaos import Chaos
from raftchaos.testing.shared_peer import Member
from tests.support.processes.cluster_driver import Cluster, orchestration, wait_until
from tests.support.processes.http_traffic import Upstream


def write_slow_plugin(folder: Path) -> Path:
    """Write the plug-in `slow`, and return the folder of plug-ins. Each call adds a line to the file `calls`."""
    plugin = folder / "plugins" / "slow"
    plugin.mkdir(parents=True, mode=0o755)
    calls = folder / "calls"
    (plugin / "inject").write_text(f"#!/bin/sh\necho inject >> {calls}\ngrep -q revert {calls} || exec sleep 600\n")
    (plugin / "revert").write_text(f"#!/bin/sh\necho revert >> {calls}\necho '{{\"affected\": 1}}'\n")
    for script in plugin.iterdir():
        script.chmod(0o755)
    return plugin.parent


def begin_late_experiment(cluster: Cluster, upstream: Upstream, folder: Path) -> str:
    """Submit an experiment with a plug-in whose first injection hangs."""
    cluster.config["plugins"] = str(write_slow_plugin(folder))
    cluster.start(1)
    step = {"name": "slow", "scenario": "custom", "durationSeconds": 6, "parameters": {"plugin": "slow"}}
    probe: dict[str, Any] = {"name": "up", "type": "http", "parameters": {"url": f"http://127.0.0.1:{upstream.port}/"}}
    probe |= {"intervalSeconds": 0.5, "timeoutSeconds": 5}
    return cluster.submit(orchestration("parallel", [step], steadyState=[probe]))


def test_the_second_attempt_follows_the_revert_and_passes(cluster: Cluster, upstream: Upstream, tmp_path: Path) -> None:
    task = begin_late_experiment(cluster, upstream, tmp_path)
    view = cluster.wait_task(task, 110)
    assert view["verdict"] == "passed", view["reason"]
    assert (tmp_path / "calls").read_text().split() == ["inject", "revert", "inject", "revert"]
    (step,) = view["steps"]
    assert [run["status"] for run in step["runs"]] == ["failed", "succeeded"]
    assert (step["status"], step["effects"]) == ("succeeded", [{"affected": 1}])
    for report_format in ("markdown", "html", "json"):
        assert FIRST_ATTEMPT_LATE in cluster["node-1"].cli("report", task, "--format", report_format).stdout


def test_errors_of_the_service_prevent_the_second_attempt(cluster: Cluster, upstream: Upstream, tmp_path: Path) -> None:
    task = begin_late_experiment(cluster, upstream, tmp_path)
    wait_until((tmp_path / "calls").exists, 60, "the injection has begun")
    upstream.status = 503
    request_count = len(upstream.arrivals)
    wait_until(lambda: len(upstream.arrivals) > request_count + 1, 30, "a check has failed")
    upstream.status = 200
    view = cluster.wait_task(task, 60)
    assert view["verdict"] == "inconclusive"
    assert [reason["code"] for reason in view["reasons"]] == ["stepFailed", "tooManyErrors"]
    assert (tmp_path / "calls").read_text().split() == ["inject", "revert"]


def test_the_block_of_a_test_begins_with_the_second_attempt(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.config["plugins"] = str(write_slow_plugin(tmp_path))
    peer = cluster.start(1)["node-1"]
    monkeypatch.setattr("raftchaos.testing.injection.NODE_NAME", peer.name)  # The shared peer has no plug-ins.
    with Chaos(Member(f"127.0.0.1:{peer.api}", 1)).fault("custom", {"plugin": "slow"}):
        assert (tmp_path / "calls").read_text().split() == ["inject", "revert", "inject"]
