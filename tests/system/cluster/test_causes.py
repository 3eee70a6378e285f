"""Tests that the real cause of a failure reaches the user, together with its remedy."""

import contextlib
import signal
from pathlib import Path

import pytest

from tests.support.processes.cluster_driver import Cluster, Shop, orchestration, run_raftchaos, wait_until
from tests.support.processes.kept_alive import KeptAliveHttp, relaying_process
from tests.support.processes.stuck_plugin import write_stuck_plugin

LONG_MESSAGE = f"could not prepare {'a/long/path/' * 20}: the volume is locked; unlock it with `volume unlock`"


def test_a_proxy_fault_without_a_proxy_is_refused_with_the_remedy(cluster: Cluster) -> None:
    peer = cluster.start(1)["node-1"]
    for fault in ("latency", "postgresql_error", "connection_refused"):
        error = peer.cli("fault", "inject", fault, "--wait").stderr
        assert f"it has no proxy, and {fault} needs one" in error
        assert "raftchaos proxy add" in error


def test_the_reason_of_a_failed_step_is_complete(cluster: Cluster, tmp_path: Path) -> None:
    experiment = write_stuck_plugin(tmp_path)
    (tmp_path / "repaired").touch()
    (tmp_path / "plugins" / "stuck" / "inject").write_text(f"#!/bin/sh\necho '{LONG_MESSAGE}'\nexit 1\n")
    cluster.config["plugins"] = str(tmp_path / "plugins")
    task = cluster.start(1).wait_task(cluster.submit(experiment), 60)
    assert LONG_MESSAGE in task["reason"]
    assert "…" not in cluster["node-1"].cli("task", "show", task["id"], "-o", "json").stdout


@pytest.mark.timeout(300)
def test_commands_on_a_healthy_machine_name_the_failed_revert_of_another(cluster: Cluster, tmp_path: Path) -> None:
    experiment = write_stuck_plugin(tmp_path, "node-2", seconds=1)
    revert = tmp_path / "plugins" / "stuck" / "revert"
    revert.write_text(f"#!/bin/sh\n[ -e {tmp_path}/repaired ] && exit\necho '{LONG_MESSAGE}'\nexit 1\n")
    cluster.config["plugins"] = str(tmp_path / "plugins")
    healthy = cluster.start(2)["node-1"]
    try:
        assert cluster.wait_task(cluster.submit(experiment), 120)["status"] == "revertFailed"
        (reason,) = wait_until(lambda: healthy.get("/api/v1/nodes/node-2")["reasons"], 30, "the node is degraded")
        assert LONG_MESSAGE in reason
        revert_all = run_raftchaos("fault", "revert", "--all", "--data-dir", str(healthy.data))
        for result in (revert_all, healthy.cli("node", "uncordon", "node-2")):
            output = " ".join(result.stdout.split())
            assert (result.returncode, "node-2: the revert failed" in output) == (6, True), result
            assert "the volume is locked" in output
    finally:
        (tmp_path / "repaired").touch()
    assert healthy.stop() == 0
    revert_all = run_raftchaos("fault", "revert", "--all", "--data-dir", str(healthy.data))
    assert (revert_all.returncode, "the faults of node-2 are unknown" in revert_all.stdout) == (0, True), revert_all


@pytest.mark.timeout(300)
def test_a_verdict_names_a_frozen_proxy_on_another_node(shop: Shop) -> None:
    cluster = shop.start(2).cluster
    wait_until(lambda: cluster["node-1"].get("/api/v1/nodes/node-2")["recentlyUsedProxies"], 30, "the traffic is seen")
    with contextlib.closing(KeptAliveHttp(shop.ports["node-2"])) as client:
        assert client.ask() == 200
        proxy_process = relaying_process(client, cluster["node-2"].children())
    step = {"name": "slow", "scenario": "latency", "durationSeconds": 30, "parameters": {"latencyMs": 1}}
    url = f"http://127.0.0.1:{shop.ports['node-2']}/"
    # The frozen process is replaced after about five seconds, which the default would only sometimes tolerate.
    probe = {"name": "page", "type": "http", "timeoutSeconds": 1, "maxOutageSeconds": 2, "parameters": {"url": url}}
    task_id = cluster.submit(orchestration("parallel", [step], {"names": ["node-1"]}, steadyState=[probe]))
    wait_until(cluster["node-1"].injected_faults, 60, "the fault is active")
    proxy_process.send_signal(signal.SIGSTOP)
    task = cluster.wait_task(task_id, 120)
    assert task["verdict"] == "inconclusive", task["reason"]
    assert "raftchaos's own proxy on node-2" in task["reason"]
