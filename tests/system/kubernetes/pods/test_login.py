"""Tests of the command line on a workstation that has only a kubeconfig."""

import json
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.errors import Forbidden
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.kubeconfigs import plug_in_user, write_kubeconfig
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import NAMESPACE, PodShop, pod_experiment

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(600, func_only=True)]

ANN = f"system:serviceaccount:{NAMESPACE}:ann"


@dataclass(frozen=True)
class Workstation:
    """Runs the command line with a kubeconfig, or else with that of the cluster's admin."""

    pods: PodCluster
    folder: Path
    kubeconfig: Path | None = None

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        variables = [f"XDG_CONFIG_HOME={self.folder}", *([f"KUBECONFIG={self.kubeconfig}"] if self.kubeconfig else [])]
        command = ["env", *variables, sys.executable, "-m", "raftchaos.cli.main", *line.split()]
        return self.pods.attempt(*command, folder=self.folder)

    def read(self, line: str) -> Any:
        result = self.attempt(f"{line} -o json")
        assert result.returncode == 0, result.stdout + result.stderr
        return json.loads(result.stdout)


@pytest.fixture
def admin(pods: PodCluster, tmp_path: Path) -> Workstation:
    return Workstation(pods, tmp_path)


@pytest.fixture
def ann(pods: PodCluster, shop: PodShop, tmp_path: Path) -> Iterator[Workstation]:
    """Provide a user with the two bindings of the guide, who logs in with a plug-in."""
    pods.kubectl("-n", NAMESPACE, "create", "serviceaccount", "ann")
    pods.kubectl("-n", NAMESPACE, "create", "rolebinding", "ann", "--clusterrole=raftchaos-edit", f"--user={ANN}")
    pods.kubectl("create", "clusterrolebinding", "ann", "--clusterrole=raftchaos-login", f"--user={ANN}")
    [entry] = json.loads(pods.kubectl("config", "view", "--minify", "--flatten", "-o", "json"))["clusters"]
    user = plug_in_user(pods.kubectl("-n", NAMESPACE, "create", "token", "ann").strip())
    yield Workstation(pods, tmp_path, write_kubeconfig(tmp_path / "kubeconfig", entry["cluster"], user, NAMESPACE))
    pods.kubectl("-n", NAMESPACE, "delete", "serviceaccount/ann", "rolebinding/ann", "clusterrolebinding/ann")


def write_pause(folder: Path, seconds: int, **spec: Any) -> None:
    step = {"name": "hang", "scenario": "process_pause", "durationSeconds": seconds}
    (folder / "pause.json").write_text(json.dumps(pod_experiment([step], **spec)))


def test_a_user_works_only_in_the_namespace_and_is_audited(admin: Workstation, ann: Workstation) -> None:
    write_pause(ann.folder, 1)
    [task] = ann.read("run pause.json --wait")["tasks"]
    assert task["status"] == "completed"
    assert ANN in {line["by"]["name"] for line in admin.read("audit show")["lines"] if line.get("by")}

    namespaces = {service["name"].partition("/")[0] for service in ann.read("discover --seconds 1")["services"]}
    assert namespaces == {NAMESPACE}
    assert len(admin.read("discover --seconds 1")["services"]) > len(admin.read("discover -n shop")["services"])

    write_pause(ann.folder, 1, targetPods={"namespace": "default", "selector": {"app": "web"}})
    for line in ("run pause.json", "task list -n default", "halt", "token list"):
        assert ann.attempt(line).returncode == Forbidden.spec.exit_code, line


def test_a_command_survives_the_loss_of_its_voter_and_of_its_login(
    pods: PodCluster, admin: Workstation, ann: Workstation
) -> None:
    write_pause(ann.folder, 50)
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(ann.read, "run pause.json --wait")
        wait_until(lambda: result.done() or admin.read("status")["nodesWithFaults"], 120, "the fault is active")
        pods.kubectl("-n", "raftchaos", "delete", "pod", "raftchaos-0")
        logins = [each for each in pods.read("csr")["items"] if each["spec"]["username"] == ANN]
        pods.kubectl("delete", "csr", *(login["metadata"]["name"] for login in logins))
        [task] = result.result()["tasks"]
    pods.wait_ready()
    assert task["status"] == "completed"
