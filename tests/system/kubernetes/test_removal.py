"""Tests of the chart's pre-delete hook, with its own rights, a real API server and a real peer."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.operator.removal import NODE_PEERS_PATH, OPERATORS_PATH
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.api_server import DEPLOY, RESOURCES, SUITES
from tests.support.real_kubernetes.control_plane import program
from tests.support.real_kubernetes.operator_driver import OperatorDriver

pytestmark = [pytest.mark.servers, pytest.mark.timeout(400)]

CHART = DEPLOY.parent / "helm" / "raftchaos"


@pytest.fixture(scope="module")
def hook(operator: OperatorDriver, tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """Create what the hook consists of, and provide the command of its pod with the token of its account."""
    render = [program("helm"), "template", CHART, "-n", "raftchaos", "--show-only", "templates/pre-delete.yaml"]
    resources = list(yaml.safe_load_all(subprocess.check_output(render, timeout=60)))
    assert {resource["metadata"]["annotations"]["helm.sh/hook"] for resource in resources} == {"pre-delete"}
    for resource in resources:
        operator.api.create(resource)
    (pod,) = (resource["spec"]["template"]["spec"] for resource in resources if resource["kind"] == "Job")
    account = tmp_path_factory.mktemp("account")
    shutil.copy(operator.api.account / "ca.crt", account)
    token = operator.kubectl("-n", "raftchaos", "create", "token", pod["serviceAccountName"], given={})
    (account / "token").write_text(token.strip())
    # The peer runs outside Kubernetes, so it cannot check that token.
    _, *words = (word for word in pod["containers"][0]["command"] if word != "--kubernetes-auth")
    server = ["--kubernetes", operator.api.url, "--service-account", str(account)]
    return [sys.executable, "-m", "raftchaos.cli.main", *words, *server]


def start(command: list[str], peer_port: int, log: Path) -> subprocess.Popen[bytes]:
    with log.open("wb") as file:
        environment = {**os.environ, "RAFTCHAOS_PEER": f"127.0.0.1:{peer_port}"}
        return subprocess.Popen(command, stdout=file, stderr=file, env=environment)


def wait_until_deleting(operator: OperatorDriver, path: str) -> None:
    wait_until(lambda: operator.api.get(path)["metadata"].get("deletionTimestamp"), 120, f"{path} is being deleted")


def test_no_fault_and_no_finalizer_outlives_the_hook(operator: OperatorDriver, hook: list[str], tmp_path: Path) -> None:
    api = operator.api
    peer = operator.peer
    operator.apply("yearly", schedule="0 0 1 1 *")
    operator.apply("long", seconds=600)
    operator.apply_suite("weekly", seconds=600, schedule="@weekly")
    operator.wait("yearly", "Scheduled")
    operator.wait("long", "Running")
    operator.wait_for_suite("weekly", lambda status: status.get("phase") == "Saved")
    api.merge(f"{RESOURCES}/yearly", {"metadata": {"finalizers": ["raftchaos.io/revert", "example.com/other"]}})
    peer.post("/api/v1/suites/default%2Fweekly/start", {})
    wait_until(lambda: peer.status()["activeFaults"], 60, "a fault is active")

    process = start(hook, peer.api, tmp_path / "hook.log")
    try:
        # The test stands in for the garbage collector and the kubelet.
        wait_until_deleting(operator, OPERATORS_PATH)
        operator.stop()
        api.merge(OPERATORS_PATH, {"metadata": {"finalizers": None}})
        wait_until_deleting(operator, NODE_PEERS_PATH)
        assert not peer.status()["activeFaults"]
        api.merge(NODE_PEERS_PATH, {"metadata": {"finalizers": None}})
        assert process.wait(60) == 0, (tmp_path / "hook.log").read_text()
    finally:
        process.kill()
        process.wait(10)

    assert (peer.get("/api/v1/suites")["suites"], peer.get("/api/v1/schedules")["schedules"]) == ([], [])
    assert [run["stopReason"] for run in peer.get("/api/v1/suite-runs")["runs"]] == ["cancelled"]
    assert operator.read("long")["status"]["phase"] == "Cancelled"
    assert operator.read("yearly")["metadata"]["finalizers"] == ["example.com/other"]
    status = api.get(f"{SUITES}/weekly")["status"]
    assert (status["phase"], status["message"]) == ("Waiting", "raftchaos was uninstalled")
    assert "nextRunTime" not in status
    api.merge(f"{RESOURCES}/yearly", {"metadata": {"finalizers": None}})
    operator.kubectl("delete", "raftchaos", "--all", "--timeout=10s", given={})


def test_a_broken_installation_can_be_removed(operator: OperatorDriver, hook: list[str], tmp_path: Path) -> None:
    """The workloads and a definition are gone, no peer answers, and a deletion already hangs."""
    api = operator.api
    operator.kill()
    for workload in (("raftchaos", "deployment/raftchaos-operator"), ("raftchaos-nodes", "daemonset/raftchaos-node")):
        operator.kubectl("delete", "--ignore-not-found", "-n", *workload, given={})
    operator.apply_suite("stuck")
    api.merge(f"{SUITES}/stuck", {"metadata": {"finalizers": ["raftchaos.io/revert"]}})
    api.ask("DELETE", f"{SUITES}/stuck")
    operator.kubectl("delete", "crd", "chaosorchestrations.raftchaos.io", "--timeout=60s", given={})

    process = start(hook, free_port(), tmp_path / "hook.log")
    try:
        assert process.wait(120) == 0, (tmp_path / "hook.log").read_text()
    finally:
        process.kill()
        process.wait(10)
    assert "the peers may keep schedules" in (tmp_path / "hook.log").read_text()
    assert api.get(SUITES)["items"] == []
